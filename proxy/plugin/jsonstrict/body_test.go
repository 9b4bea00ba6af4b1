package jsonstrict

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	method = iota
	params
	name
	second
	task
)

var spec = NewSpec("/method", "/params", "/params/name", "/list/1", "/task")

// split cuts text into pieces of the given size.
func split(text string, size int) [][]byte {
	return slices.Collect(slices.Chunk([]byte(text), size))
}

func TestRejectsWhatBackendsMayReadDifferently(t *testing.T) {
	padding := strings.Repeat("x", 100_000)
	for _, c := range []struct{ body, want string }{
		{``, "is empty"},
		{` [{"method":"a"}]`, "is an array"},
		{`"a"`, "must be a JSON object"},
		{"\xef\xbb\xbf{}", "byte order mark"},
		{"\xff\xfe{\x00}\x00", "byte order mark"},
		{"{\x00}\x00", "not valid JSON at byte 2"},
		{`{"method":"a"}{"method":"b"}`, "not valid JSON at byte 15"},
		{`{"method":"a",}`, "not valid JSON"},
		{`{"method":"a"/*,"method":"b"*/}`, "not valid JSON"},
		{`{'method':"a"}`, "not valid JSON"},
		{`{"a":01}`, "not valid JSON"},
		{`{"a":NaN}`, "not valid JSON"},
		{"{\"a\":\"\n\"}", "not valid JSON"},
		{`{"a":"\x41"}`, "not valid JSON"},
		{`{"method":"a"`, "ends before"},
		{"{\"a\":\"\xbf\",\"method\":\"b\"}", "not valid UTF-8 at byte 7"},
		{"{\"a\":\"\xc0\xa2\"}", "not valid UTF-8"},
		{`{"method":"a","method":"a"}`, "/method twice"},
		{`{"method":null,"\u006dethod":"a"}`, "/method twice"},
		{`{"params":{"name":"a","x":"` + padding + `","name":"b"}}`, "/params/name twice"},
		{`{"params":{},"params":{"name":"b"}}`, "/params twice"},
		{`{"method":"a","Method":"b"}`, "mistaken for /method"},
		{`{"METHOD":"b"}`, "mistaken for /method"},
		{`{"paramſ":{}}`, "mistaken for /params"},
		{`{"tas\u212a":{}}`, "mistaken for /task"},
		{`{"lıst":[]}`, "mistaken for /list"},
		{`{"method\u0000` + padding + `":"b"}`, "mistaken for /method"},
		{`{"a":` + strings.Repeat("[", 1_000_000), "levels deep"},
	} {
		for _, size := range []int{1, 3, 1 << 20} {
			if _, err := spec.Read(split(c.body, size)); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%.50q in pieces of %d: got %v, want %q", c.body, size, err, c.want)
			}
		}
	}
}

func TestReadsOnlyTheNamedFields(t *testing.T) {
	const text = ` {"x":1,"x":{"method":"no","Method":2},"methods":3,"list":[0,-1.5e+3,2],
		"params":{"arguments":{"name":"no","name":"no"},"n\u0061me" : "caf\u00e9 😀"},"method":"tools/call"} `
	for size := 1; size <= len(text); size++ {
		b, err := spec.Read(split(text, size))
		if err != nil {
			t.Fatalf("pieces of %d: %v", size, err)
		}
		gotMethod, _ := b.Text(method)
		gotName, _ := b.Text(name)
		if gotMethod != "tools/call" || gotName != "café 😀" || string(b.Raw(second)) != "-1.5e+3" ||
			b.Kind(params) != Object || b.Kind(second) != Number || b.Kind(task) != Missing || b.Raw(task) != nil {
			t.Fatalf("pieces of %d: method %q, name %q, second item %q", size, gotMethod, gotName, b.Raw(second))
		}
	}
}

func TestTextRejectsUnclearStrings(t *testing.T) {
	for _, value := range []string{`1`, `null`, `["a"]`, `"a\u0000b"`, `"a\n"`, `"\ud800"`, `"` + strings.Repeat("a", MaxText+1) + `"`} {
		b, err := spec.Read(split(`{"method":`+value+`}`, 7))
		if err != nil {
			t.Fatal(err)
		}
		if text, ok := b.Text(method); ok {
			t.Errorf("%.20s was read as %.20q", value, text)
		}
	}
}

func TestSetChangesNothingElse(t *testing.T) {
	for _, c := range []struct{ body, want string }{
		{` { } `, ` { "method":"new","task":{}} `},
		{`{"a":{}}`, `{"a":{},"method":"new","task":{}}`},
		{`{"task" : null, "a":1.0, "method":"\u0041" }`, `{"task" : {}, "a":1.0, "method":"new" }`},
	} {
		b, err := spec.Read(split(c.body, 2))
		if err != nil {
			t.Fatal(err)
		}
		b.Set(method, []byte(`"first"`))
		b.Set(method, []byte(`"new"`))
		b.Set(task, []byte(`{}`))
		if got := bytes.Join(b.Pieces(), nil); string(got) != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
		b.Set(method, nil)
		b.Set(task, nil)
		if got := bytes.Join(b.Pieces(), nil); string(got) != c.body {
			t.Errorf("after undoing: got %s, want %s", got, c.body)
		}
	}
}

// FuzzRead compares the reader with encoding/json, which ignores letter case and keeps the last of two fields.
func FuzzRead(f *testing.F) {
	for _, seed := range []string{
		`{"method":"tools/call","params":{"name":"a\u00e9","arguments":[1,-2.5e3,true,null]}}`,
		`{"params":{"name":"a","NAME":"b"}}`, `{"list":[{},"é\ud83d\ude00"],"method":1}`, `[]`, `{}`,
	} {
		f.Add(seed, uint8(2))
	}
	f.Fuzz(func(t *testing.T, text string, size uint8) {
		valid := json.Valid([]byte(text)) && utf8.ValidString(text) && strings.TrimLeft(text, " \t\r\n")[0] == '{'
		if _, err := NewSpec().Read(split(text, int(size)+1)); (err == nil) != valid && !errors.Is(err, errDepth) {
			t.Fatalf("valid: %v, error: %v", valid, err)
		}
		b, err := spec.Read(split(text, int(size)+1))
		if err != nil {
			return
		}
		var top struct{ Method, Params json.RawMessage }
		var inner struct{ Name json.RawMessage }
		if err := json.Unmarshal([]byte(text), &top); err != nil {
			t.Fatal(err)
		}
		_ = json.Unmarshal(top.Params, &inner) // params may be anything
		if !bytes.Equal(b.Raw(method), top.Method) || !bytes.Equal(b.Raw(name), inner.Name) {
			t.Fatalf("read %s and %s, want %s and %s", b.Raw(method), b.Raw(name), top.Method, inner.Name)
		}
		b.Set(method, []byte(`"new"`))
		pieces := b.Pieces()
		if err := json.Unmarshal(bytes.Join(pieces, nil), &top); err != nil || string(top.Method) != `"new"` {
			t.Fatalf("after Set: %q: %v", pieces, err)
		}
		if slices.ContainsFunc(pieces, func(p []byte) bool { return len(p) == 0 }) {
			t.Fatalf("an empty piece in %q", pieces)
		}
	})
}

func BenchmarkRead(b *testing.B) {
	text := `{"messages":[` + strings.Repeat(`{"role":"user","content":"`+strings.Repeat(`Some words, née \"quoted\".\n`, 70)+`"},`, 1000) + `0],"method":"a"}`
	pieces := split(text, 64<<10)
	b.SetBytes(int64(len(text)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := spec.Read(pieces); err != nil {
			b.Fatal(err)
		}
	}
}
