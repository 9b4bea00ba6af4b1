package jsonscan

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/config/jsonpointer"
	_ "github.com/tollgate/tollgate/store/testutil/seeded"
)

// lookedFor has pointers of every kind: into lists, through names with escapes, and two of which
// one leads through the other.
var lookedFor = [][]string{{"/usage/a", "/m/usage/a"}, {"/usage/b"}, {"/a~1b/0", "/é/1/a"}, {"/usage"}, {"/a", "/𝄞"}}

const lookedForText = "/m/model"

var spec = NewSpec(lookedFor, lookedForText)

// finding is what a body has, as text.
type finding [len("12345") + 1]string

func (r *Reader) finding() (f finding) {
	for i := range lookedFor {
		if n, ok := r.Number(i); ok {
			f[i] = strconv.FormatUint(uint64(n), 10)
		}
	}
	f[len(lookedFor)] = string(r.Text())
	return f
}

// add finds the obvious way: it reads the whole value, then follows each pointer.
func (f *finding) add(t *rapid.T, value string) {
	var v any
	d := json.NewDecoder(strings.NewReader(value))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		t.Fatalf("%q: %v", value, err)
	}
	if list, ok := v.([]any); ok {
		for _, item := range list {
			f.addValue(item)
		}
		return
	}
	f.addValue(v)
}

func (f *finding) addValue(v any) {
	for i, at := range lookedFor {
		for _, p := range at {
			n, ok := numberAt(v, p)
			if !ok {
				continue
			}
			exact, _ := new(big.Rat).SetString(n.String())
			exact.Mul(exact, big.NewRat(billion, 1))
			whole := new(big.Int).Quo(exact.Num(), exact.Denom())
			if whole.Cmp(big.NewInt(maxNumber)) > 0 {
				whole.SetInt64(maxNumber)
			}
			if n.String()[0] != '-' {
				f[i] = whole.String()
			}
		}
	}
	if text, _ := follow(v, lookedForText).(string); text != "" && len(text) <= MaxText {
		f[len(lookedFor)] = text
	}
}

// numberAt is the number at a pointer, also in quotation marks.
func numberAt(v any, p string) (json.Number, bool) {
	switch n := follow(v, p).(type) {
	case json.Number:
		return n, true
	case string:
		_, err := strconv.ParseFloat(n, 64)
		return json.Number(n), err == nil
	}
	return "", false
}

func follow(v any, p string) any {
	for _, step := range jsonpointer.Steps(p) {
		switch in := v.(type) {
		case map[string]any:
			v = in[step]
		case []any:
			i, err := strconv.Atoi(step)
			if err != nil || i >= len(in) {
				return nil
			}
			v = in[i]
		default:
			return nil
		}
	}
	return v
}

// inPieces gives a body to a reader, cut where rapid likes.
func inPieces(t *rapid.T, r *Reader, body []byte) {
	for len(body) > 0 {
		n := rapid.IntRange(1, min(len(body), 9)).Draw(t, "piece")
		piece := bytes.Clone(body[:n])
		r.Write(piece)
		clear(piece) // the reader must not have kept it
		body = body[n:]
	}
}

// values draws JSON in which the pointers often lead somewhere. No two members have one number
// of lookedFor: the last of several depends on their order.
func values(t *rapid.T, depth int) any {
	kind := rapid.IntRange(0, 9).Draw(t, "kind")
	if depth == 0 {
		kind = max(kind, 4)
	}
	switch {
	case kind < 3:
		object := map[string]any{}
		names := []string{"usage", "a", "b", "m", "a/b", "é", "x\"\\\n", "model"}
		for range rapid.IntRange(1, 4).Draw(t, "members") {
			object[rapid.SampledFrom(names).Draw(t, "name")] = values(t, depth-1)
		}
		return object
	case kind == 3:
		list := []any{}
		for range rapid.IntRange(0, 3).Draw(t, "items") {
			list = append(list, values(t, depth-1))
		}
		return list
	case kind == 4:
		return nil
	case kind == 5:
		return texts.Draw(t, "text")
	}
	number := rapid.SampledFrom([]string{
		"0", "7", "-1", "1000000000", "1000000001", "0.5", "1.4e-05", "12E+2", "0.0000000019", "99999999999999999999999", "1e300", "3.00", strings.Repeat("9", 50), "2." + strings.Repeat("3", 50), "123456789.123456789123",
	}).Draw(t, "number")
	if rapid.IntRange(0, 9).Draw(t, "quoted") == 0 {
		return number
	}
	return json.Number(number)
}

var texts = rapid.SampledFrom([]string{
	"", "large", `"`, `\`, "𝄞\u2028<é>", `{"usage":{"a":7}}`, strings.Repeat("m", MaxText), strings.Repeat("m", MaxText+1),
})

// ambiguous: two pointers of one number lead to numbers, and which of them is last depends on the
// order of members.
func ambiguous(v any) bool {
	list, ok := v.([]any)
	if !ok {
		list = []any{v}
	}
	for _, item := range list {
		for _, at := range lookedFor {
			n := 0
			for _, p := range at {
				if _, ok := numberAt(item, p); ok {
					n++
				}
			}
			if n > 1 {
				return true
			}
		}
	}
	return false
}

func drawBody(t *rapid.T) string {
	v := values(t, 4)
	if object, ok := v.(map[string]any); ok && rapid.Bool().Draw(t, "with a model") {
		object["m"] = map[string]any{"model": texts.Draw(t, "model")}
	}
	if list, ok := v.([]any); ok && len(list) > 0 {
		if _, nested := list[0].([]any); nested || ambiguous(v) {
			return "{}"
		}
	}
	if ambiguous(v) {
		return "{}"
	}
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	if rapid.Bool().Draw(t, "spaces") {
		var b bytes.Buffer
		if err := json.Indent(&b, text, "", " \t"); err != nil {
			t.Fatal(err)
		}
		text = b.Bytes()
	}
	return string(text)
}

// TestJSON compares the reader with encoding/json, however the body is cut.
func TestJSON(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var want finding
		body := ""
		for range rapid.IntRange(1, 3).Draw(t, "values") { // as in lines of JSON
			value := drawBody(t)
			want.add(t, value)
			body += value + "\n"
		}
		var r Reader
		r.Start(spec, false)
		inPieces(t, &r, []byte(body))
		if got := r.finding(); got != want {
			t.Fatalf("%s\n%q, want %q", body, got, want)
		}
	})
}

// TestEvents: the same for server-sent events with each end of line, data in several lines,
// comments, and other fields.
func TestEvents(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		end := rapid.SampledFrom([]string{"\n", "\r\n", "\r"}).Draw(t, "end of line")
		body := rapid.SampledFrom([]string{"", orderMark}).Draw(t, "mark")
		var want finding
		for range rapid.IntRange(0, 4).Draw(t, "events") {
			body += rapid.SampledFrom([]string{"", ": " + `{"usage":{"a":5}}` + end, "event: x" + end, "dat" + end, "datas: 1" + end, end}).Draw(t, "before")
			value := drawBody(t)
			want.add(t, value)
			field := rapid.SampledFrom([]string{"data:", "data: "}).Draw(t, "field")
			for line := range strings.SplitSeq(value, "\n") {
				body += field + line + end
			}
			body += rapid.SampledFrom([]string{"", "id: 3" + end}).Draw(t, "behind") + end
		}
		done := rapid.Bool().Draw(t, "done")
		if done {
			body += "data: [DONE]" + end + end
		}
		var r Reader
		r.Start(spec, true)
		inPieces(t, &r, []byte(body))
		if got := r.finding(); got != want || r.Done() != done {
			t.Fatalf("%q\n%q, want %q; done: %v, want %v", body, got, want, r.Done(), done)
		}
	})
}

// FuzzCuts: bytes of any kind give the same in one piece and in two, and do no harm.
func FuzzCuts(f *testing.F) {
	f.Add([]byte(`{"usage":{"a":12,"b":1e3},"m":{"model":"l\u00e9\ud834\udd1e"}}`), 9, false)
	f.Add([]byte("data: {\"usage\":\ndata: {\"a\":12}}\r\n\r\ndata: [DONE]\r\r"), 16, true)
	f.Add([]byte(`[[[{"usage":{"a":1}}]],{"a/b":[3]}`), 3, false)
	f.Fuzz(func(t *testing.T, body []byte, at int, events bool) {
		at = min(max(at, 0), len(body))
		var whole, cut Reader
		whole.Start(spec, events)
		whole.Write(body)
		cut.Start(spec, events)
		cut.Write(body[:at])
		cut.Write(body[at:])
		if whole.finding() != cut.finding() || whole.Done() != cut.Done() {
			t.Errorf("%q at %d: %q and %q", body, at, whole.finding(), cut.finding())
		}
	})
}

// TestSum: decimal weights are exact, and only the sum is rounded.
func TestSum(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		numbers []string
		weights []Weight
		times   Weight
		want    int64
	}{
		{nil, nil, 1e6, 0},
		{[]string{"30"}, []Weight{100_000}, 1e6, 3}, // 0.1 has no exact binary form
		{[]string{"31"}, []Weight{100_000}, 1e6, 4},
		{[]string{"100", "40"}, []Weight{1e6, -900_000}, 1e6, 64}, // cached tokens
		{[]string{"1", "40"}, []Weight{1e6, -1e6}, 1e6, 0},
		{[]string{"1", "1"}, []Weight{500_000, 500_000}, 1e6, 1},
		{[]string{"7"}, []Weight{4e6}, 10e6, 280},
		{[]string{"0.00014"}, []Weight{1e12}, 1e6, 140}, // dollars as millionths
		{[]string{"1000000000", "1000000000"}, []Weight{1e12, 1e12}, 1e12, MaxUnits},
	} {
		var s Sum
		for i, text := range c.numbers {
			n, ok := parseNumber([]byte(text))
			if !ok {
				t.Fatal(text)
			}
			s.Add(n, c.weights[i])
		}
		if got := s.Units(c.times); got != c.want {
			t.Errorf("%v times %v: %d, want %d", c.numbers, c.weights, got, c.want)
		}
	}
}

// TestAllocations: a stream costs none, however many pieces it has.
func TestAllocations(t *testing.T) {
	var r Reader
	event := []byte("data: {\"choices\":[{\"delta\":{\"content\":\"\\\"word\"}}],\"usage\":{\"a\":12,\"x\":null},\"m\":{\"model\":\"large\"}}\n\n")
	if n := testing.AllocsPerRun(100, func() {
		r.Start(spec, true)
		for i := range event {
			r.Write(event[i : i+1])
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkReader shows what an event costs, and a long body.
func BenchmarkReader(b *testing.B) {
	event := []byte(`data: {"id":"chatcmpl-1","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,"delta":{"content":" word"},"finish_reason":null}]}` + "\n\n")
	long := fmt.Appendf(nil, `{"messages":[{"content":%q}],"usage":{"a":1}}`, strings.Repeat(`say "no" to long lines of text, `, 2000))
	for name, body := range map[string][]byte{"event": event, "64 KB": long} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(body)))
			b.ReportAllocs()
			var r Reader
			r.Start(spec, name == "event")
			for b.Loop() {
				r.Write(body)
			}
		})
	}
}

// TestExtra: the event with the usage is taken out, and all other bytes go on as they came,
// however the stream is cut.
func TestExtra(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		end := rapid.SampledFrom([]string{"\n", "\r\n", "\r"}).Draw(t, "end of line")
		body, want := "", ""
		for range rapid.IntRange(0, 5).Draw(t, "events") {
			event := rapid.SampledFrom([]string{
				`data: {"choices":[{"delta":{"content":"a"}}],"usage":null}`, `data: {"choices":[],"usage":null}`, `data: {"choices":[]}`,
				`data: {"usage":{"a":1},"x":[]}`, ": []", "event: x\ndata: [DONE]", "data: []", "data: {", `data: {"choices":[{}],"usage":{"a":[]}}`, "",
			}).Draw(t, "event")
			event = strings.ReplaceAll(event, "\n", end) + end + end
			body += event
			want += event
			if rapid.Bool().Draw(t, "extra") {
				extra := rapid.SampledFrom([]string{`data: {"choices":[],"usage":{"a":1}}`, "id: 1\ndata: {\"choices\":[],\ndata:\"usage\":{}}"}).Draw(t, "usage")
				body += strings.ReplaceAll(extra, "\n", end) + end + end
			}
		}
		rest := rapid.SampledFrom([]string{"", "data: x", `data: {"choices":[],"usage":{"a":1}}`}).Draw(t, "rest")
		body, want = body+rest, want+rest
		var x UsageFilter
		var got []byte
		for left := []byte(body); len(left) > 0; {
			n := rapid.IntRange(1, min(len(left), 40)).Draw(t, "piece")
			got = append(got, x.Pass(left[:n])...)
			left = left[n:]
		}
		got = append(got, x.Rest()...)
		if end == "\r\n" { // an LF that comes behind its CR can be left over: it is an empty line
			got, want = bytes.ReplaceAll(got, []byte("\n"), nil), strings.ReplaceAll(want, "\n", "")
		}
		if string(got) != want {
			t.Fatalf("%q\n became %q\n not %q", body, got, want)
		}
	})
}

// TestLongEvents: an event that is too long to be held passes as it comes, and the next one is
// looked at again.
func TestLongEvents(t *testing.T) {
	t.Parallel()
	var x UsageFilter
	long := "data: {\"choices\":[],\"usage\":{\"a\":\"" + strings.Repeat("x", 2*MaxEvent)
	on, most := 0, 0
	for i := 0; i < len(long); i += 1000 {
		p := long[i:min(i+1000, len(long))]
		on += len(x.Pass([]byte(p)))
		most = max(most, i+len(p)-on)
	}
	if on != len(long) || most > MaxEvent {
		t.Errorf("%d of %d bytes were forwarded, and up to %d were held", on, len(long), most)
	}
	if got := string(x.Pass([]byte("\"}}\n\ndata: {\"choices\":[],\"usage\":{}}\n\ndata: 1\n\n"))); got != "\"}}\n\ndata: 1\n\n" {
		t.Errorf("then %q went on", got)
	}
}

// TestAskForUsage: a request that streams asks for the usage, unless it says whether it wants it.
func TestAskForUsage(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		`{"stream":true}`: `{"stream_options":{"include_usage":true},"stream":true}`,
		` {"a":[{"stream":false}], "stream" : true}`:               ` {"stream_options":{"include_usage":true},"a":[{"stream":false}], "stream" : true}`,
		`{"stream_options": null ,"stream":true}`:                  `{"stream_options": {"include_usage":true} ,"stream":true}`,
		`{"stream":true,"stream_options":{"a": [1]}}`:              `{"stream":true,"stream_options":{"a":[1],"include_usage":true}}`,
		`{"stream":true,"stream_options":{"include_usage":null}}`:  `{"stream":true,"stream_options":{"include_usage":true}}`,
		`{"stream":true,"stream_options":{"include_usage":false}}`: "", `{"stream":true,"stream_options":{"include_usage":true}}`: "",
		`{"stream":true,"stream_options":7}`: "", `{"stream":false}`: "", `{}`: "", `[]`: "", ``: "", `{"stream":true`: "", `{"stream":"true"}`: "",
	} {
		if got := string(bytes.Join(AskForUsage([]byte(body)), nil)); got != want {
			t.Errorf("%s became %s, want %s", body, got, want)
		}
	}
}

// FuzzExtra: nothing that a backend sends breaks the filter, which adds no byte.
func FuzzExtra(f *testing.F) {
	f.Add([]byte("data: {\"choices\":[],\"usage\":{}}\r\n\r\ndata: 1\n\n"), 31)
	f.Fuzz(func(t *testing.T, body []byte, at int) {
		at = min(max(at, 0), len(body))
		var x UsageFilter
		got := bytes.Clone(x.Pass(body[:at]))
		got = append(append(got, x.Pass(body[at:])...), x.Rest()...)
		if len(got) > len(body) || !bytes.Contains(body, emptyList) && !bytes.Equal(got, body) {
			t.Errorf("%q at %d: %q", body, at, got)
		}
		AskForUsage(body)
	})
}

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
				t.Errorf("%s: number %d is %d (found: %v), want %d", body, i, n/billion, ok, w)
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
		t.Errorf("got %d, want the largest integer", n/billion)
	}
}
