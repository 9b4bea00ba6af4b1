package overlay

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"

	"github.com/theory/jsonpath"
)

// FuzzQuery checks that we accept the same queries as the library, and select the same values.
func FuzzQuery(f *testing.F) {
	const document = `{"a":[1,"b",{"a":[2,3],"b":"?@$]\"'"},[true,null]],"b":{"a":1,"b":{"a":[]},"c":"b"},"c":"x\ry"}`
	for _, text := range []string{"$..a[::-1]", "$..[?@.a == $.b.a || !@['b']]", "$[?count(@..*) > 2, ?length(@) == 3]", "$..[?search(@, 'x.y|^b')]", "$[?@[?match(@, $.b.c)]]"} {
		f.Add(text)
	}
	var plain any
	if err := json.Unmarshal([]byte(document), &plain); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, text string) {
		q, err := parseQuery(text)
		if _, isLimit := errors.AsType[limitError](err); isLimit {
			return
		}
		path, libraryErr := jsonpath.Parse(text)
		if (err == nil) != (libraryErr == nil) {
			t.Fatalf("got %v, want %v", err, libraryErr)
		}
		if err != nil {
			return
		}
		from, err := read(File{Text: []byte(document)})
		if err != nil {
			t.Fatal(err)
		}
		e := evaluation{root: root(from)}
		found := e.run(q, e.root)
		if e.err != nil {
			return
		}
		var got, want []string
		for _, n := range found {
			b, _ := json.Marshal(n.value())
			got = append(got, string(b))
		}
		for _, v := range path.Select(plain) {
			b, _ := json.Marshal(v)
			want = append(want, string(b))
		}
		slices.Sort(got)
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}
