package jsonscan

import "testing"

func readInPieces(spec *Spec, body string) *Reader {
	r := new(Reader)
	r.Start(spec, false)
	for i := range len(body) {
		r.Write([]byte(body[i : i+1]))
	}
	return r
}

// TestSumOverList: a star in a pointer adds up the items of a list. -1 means that nothing is found.
func TestSumOverList(t *testing.T) {
	spec := NewSpec([][]string{{"/n", "/l/*/n"}, {"/l/0/n"}, {"/l/*/m/*"}}, "")
	for body, want := range map[string][3]int64{
		`{"l":[{"n":1},{"x":{"n":50}},{"n":null},7,{"n":"2"}]}`: {3, 1, -1},
		`{"l":[{"n":4},{"n":2}],"n":2}`:                         {6, 4, -1},
		`{"n":9,"l":[{"n":4}]}`:                                 {9, 4, -1},
		`{"n":2,"l":[]}`:                                        {2, -1, -1},
		`{"l":[{"n":4},{"n":2}]} {"l":[{"n":4},{"n":3}]}`:       {7, 4, -1},
		`{"l":[{"n":4},{"n":2}]} {"l":null} {"l":[]}`:           {6, 4, -1},
		`{"l":[{"m":[1,2]},{"m":[3]}]}`:                         {-1, -1, 6},
		`{"l":{"*":{"n":5},"other":{"n":1}}}`:                   {5, -1, -1}, // in an object, a star is an ordinary name
		`{"l":[{"n":1e9},{"n":1e9}]}`:                           {1e9, 1e9, -1},
	} {
		r := readInPieces(spec, body)
		for i, w := range want {
			if n, ok := r.Number(i); ok != (w >= 0) || ok && n != Whole(w) {
				t.Errorf("%s: number %d is %d (found: %v), want %d", body, i, n/one, ok, w)
			}
		}
	}
}

// TestRepeatedFields: a client cannot show the gateway one value and the backend another.
func TestRepeatedFields(t *testing.T) {
	spec := NewRequestSpec([][]string{{"/n"}}, "/a/model")
	for body, want := range map[string]bool{
		`{"a":{"model":"x","b":{"model":"y"}},"model":"z"}`: false,
		`{"a":{"model":"x","model":"x"}}`:                   true,
		`{"a":{"model":"x","mod\u0065l":null}}`:             true,
		`{"a":{"Model":"x"}}`:                               true,
		`{"a":{"model":"x"},"a":{}}`:                        true,
		`{"a":{"model":"x"}} [{"a":{"model":"y"}}]`:         true,
	} {
		if got := readInPieces(spec, body).Ambiguous(); got != want {
			t.Errorf("%s: ambiguous is %v", body, got)
		}
	}
	if n, _ := readInPieces(spec, `{"n":900,"n":1000.5,"n":1}`).Number(0); n != Whole(900) {
		t.Errorf("got %d, want the largest integer", n/one)
	}
}
