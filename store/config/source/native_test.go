package source

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/tollgate/tollgate/store/config"
)

const shop = "apis:\n  shop:\n"

func TestNativeScalars(t *testing.T) {
	for _, c := range []struct{ yaml, want string }{
		{`requestHeaders: {a: 007, b: 1.10, c: 0x1F, d: 1_000, e: True, f: on, g: 2026-01-02, h: true, i: ~, j: null, k: , l: NULL, m: "1", n: !!str 2, o: +1, p: .5}`,
			`{"requestHeaders":{"a":"007","b":1.10,"c":"0x1F","d":"1_000","e":"True","f":"on","g":"2026-01-02","h":true,"i":null,"j":null,"k":null,"l":"NULL","m":"1","n":"2","o":"+1","p":".5"}}`},
		{`limits: [100/s, 10/s by header:X-Tenant, 80%, orders-*, {url: http://h:80}, {scopes: orders:read}]`,
			`{"limits":["100/s","10/s by header:X-Tenant","80%","orders-*",{"url":"http://h:80"},{"scopes":"orders:read"}]}`},
		{"routes:\n      /**:\n      GET /{id:[0-9]+}:\n      POST /v1/{name}:cancel:", `{"routes":{"/**":null,"GET /{id:[0-9]+}":null,"POST /v1/{name}:cancel":null}}`},
		{`openapi: {a: 0x1F, b: [True]}`, `{"openapi":{"a":31,"b":[true]}}`},
		{`openapi: 0x1F`, `{"openapi":"0x1F"}`},
		{`respond: {body: 0x1F, headers: {body: 0x1F}}`, `{"respond":{"body":"0x1F","headers":{"body":"0x1F"}}}`},
		{`maintenance: {body: [0x1F]}`, `{"maintenance":{"body":[31]}}`},
		{`routes: {/a: {respond: {body: {a: True, a: 1}}}}`, `{"routes":{"/a":{"respond":{"body":{"a":true,"a":1}}}}}`},
		{`auth: {jwt: {keys: {a: True}, providers: [{keys: [True], issuer: True}]}}`, `{"auth":{"jwt":{"keys":{"a":true},"providers":[{"keys":[true],"issuer":"True"}]}}}`},
		{`plans: {body: {limits: 0x1F}, keys: {limits: 0x1F}, openapi: {limits: 0x1F}}`, `{"plans":{"body":{"limits":"0x1F"},"keys":{"limits":"0x1F"},"openapi":{"limits":"0x1F"}}}`},
		{"title: Prix\u00a0fixe\n    a: \"\u00a0\\/\"\n---\n# the end", "{\"title\":\"Prix\u00a0fixe\",\"a\":\"\u00a0/\"}"},
	} {
		got, err := nativeToJSON([]byte(shop + "    " + c.yaml + "\n"))
		if want := `{"apis":{"shop":` + c.want + `}}`; got != want {
			t.Errorf("%s: %v\n got %s\nwant %s", c.yaml, err, got, want)
		}
	}
}

func TestNativeAnchorsFollowTheirUse(t *testing.T) {
	got, err := nativeToJSON([]byte("x-a: &a {n: 0x1F}\napis:\n  openapi:\n    requestHeaders: {<<: *a, m: 1}\n    respond: {body: *a}\n"))
	if want := `"apis":{"openapi":{"requestHeaders":{"n":"0x1F","m":1},"respond":{"body":{"n":31}}}}}`; !strings.HasSuffix(got, want) {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestNativeSyntaxErrors(t *testing.T) {
	const inBrackets = "quote the value, or put it on its own line"
	for _, c := range []struct {
		yaml string // begins on line 4
		line int
		want string
	}{
		{"    routes: {GET /items/{id}: {limits: 1/s}}", 4, inBrackets},
		{"    requestHeaders: {A: Bearer ${env:K}}", 4, inBrackets},
		{"    preCheck: {url: http://h/c?x=1}", 4, inBrackets},
		{"    urls: [\n      /a,\n      /b/{id},\n    ]", 6, inBrackets},
		{"    urls: [/a[1]]", 4, inBrackets},
		{"    cors: *", 4, "quote the value"},
		{"    cors: *.example", 4, "quote the value"},
		{"    cors: [*]", 4, "quote the value"},
		{"    cors: *example", 4, "quote the value"},
		{"    routes:\n      * /a: {}", 5, "quote the value"},
		{"    title: %1", 4, "quote the value"},
		{"    title: @a", 4, "quote the value"},
		{"    allowIps: [::1]", 4, "quote the value"},
		{"    allowIps:\n      - [::1]", 5, "quote the value"},
		{"    title: a: b", 4, "quote the value"},
		{"    rewrite:\n      to: {name}/x", 5, "quote the value"},
		{"    title: {{name}}", 4, "quote the value"},
		{"    title: !important", 4, "quote the value"},
		{"    title: \"a\n    limits: 1/s", 4, "never closed"},
		{"    limits: [1/s\n    title: a", 4, "close the bracket"},
		{"    limits:1/s\n    title: a", 4, "space after the colon"},
		{"    cors:\n      origins:a\n      maxAge: 1s", 5, "space after the colon"},
		{"    title: \"\\d\"", 4, "single quotes"},
		{"   limits: 1/s", 4, "indentation"},
		{"     limits: 1/s", 4, "indentation"},
		{"\tlimits: 1/s", 4, "tab"},
		{"    \tlimits: 1/s", 4, "tab"},
		{"    cors:\n\t\t\torigins: a", 5, "tab"},
		{"\u00a0\u00a0\u00a0\u00a0limits: 1/s", 4, "non-breaking space"},
		{"    \u00a0limits: 1/s", 4, "non-breaking space"},
		{"    limits:\u00a01/s", 4, "non-breaking space"},
		{"    limits: 1/s\u00a0by ip", 4, "non-breaking space"},
		{"\u3000limits: 1/s", 4, "U+3000"},
		{"    title: caf\xe9", 4, "UTF-8"},
		{"    # a\u2028    auth: none", 4, "U+2028"},
		{"\x1a", 4, "U+001A"},
		{"---\napis: {}", 4, "second YAML document"},
		{"    backend: b", 4, "duplicate"},
		{"    <<: {a: 1}\n    <<: {a: 2}", 5, "duplicate"},
		{"    <<: [{a: 1, a: 2}]", 4, "duplicate"},
		{"    a: &a [*a]", 4, "its own anchor"},
		{"    a: " + strings.Repeat("[", 200) + strings.Repeat("]", 200), 4, "nested too deeply"},
		{"    a: " + strings.Repeat("[", 20000), 4, "nested too deeply"},
	} {
		for _, ending := range []string{"\n", "\r\n", "\r"} {
			text := []byte(strings.ReplaceAll(shop+"    backend: http://h\n"+c.yaml+"\n", "\n", ending))
			_, err := ReadNative(text)
			message := fmt.Sprint(err)
			_, rest, _ := strings.Cut(message, "line ")
			var line int
			_, _ = fmt.Sscanf(rest, "%d", &line)
			if line != c.line || !strings.Contains(message, c.want) || strings.Contains(message, "Swagger") || !IsNative(text) {
				t.Errorf("%.80q: got %s, want line %d and %q; native: %v", c.yaml, message, c.line, c.want, IsNative(text))
				break
			}
		}
	}
}

func encodeWide(text string, width int, order binary.AppendByteOrder) (b []byte) {
	if width == 4 {
		for _, r := range text {
			b = order.AppendUint32(b, uint32(r))
		}
		return b
	}
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return b
}

func TestNativeEncodings(t *testing.T) {
	const want = `{"apis":{"shop":{"title":"é😀\nb\n"}}}`
	for _, plain := range []string{shop + "    title: |\n      é😀\n      b\n", "{\"apis\":\n{\"shop\":{\"title\":\"\\u00e9😀\\nb\\n\"}}}"} {
		for _, text := range []string{plain, "\ufeff" + plain, strings.ReplaceAll(plain, "\n", "\r\n"), strings.ReplaceAll(plain, "\n", "\r")} {
			files := [][]byte{[]byte(text)}
			for _, width := range []int{2, 4} {
				files = append(files, encodeWide(text, width, binary.LittleEndian), encodeWide(text, width, binary.BigEndian))
			}
			for i, raw := range files {
				f, err := ReadNative(raw)
				if err != nil || f.JSON != want || !IsNative(raw) || f.Line(strings.Index(want, `"shop"`)) != 2 {
					t.Errorf("%q: got %+v, %v", raw, f, err)
				}
				if _, err := ReadNative(raw[:len(raw)-1]); i > 0 && !strings.Contains(fmt.Sprint(err), "save it as UTF-8") {
					t.Errorf("%q without its last byte: %v", raw, err)
				}
			}
		}
	}
}

func TestNativeSizeLimits(t *testing.T) {
	bomb := func(level string) string {
		text := "x-0: &a0 {k: v}\n"
		for i := 1; i < 30; i++ {
			text += fmt.Sprintf("x-%d: &a%d "+level+"\n", i, i, strings.Repeat(fmt.Sprintf("*a%d,", i-1), 9))
		}
		return text + "<<: *a29\napis: {}\n"
	}
	for _, text := range []string{bomb("[%s]"), bomb("{<<: [%s]}"), shop + strings.Repeat("#", config.MaxDocumentBytes),
		"{apis: [" + strings.Repeat("a,", maxValues) + "]}"} {
		var err error
		allocations := testing.AllocsPerRun(1, func() { IsNative([]byte(text)); _, err = ReadNative([]byte(text)) })
		if !strings.Contains(fmt.Sprint(err), "too large") || allocations > 10_000 {
			t.Errorf("%.40q: %v after %v allocations", text, err, allocations)
		}
	}
}

func TestIsNative(t *testing.T) {
	for text, want := range map[string]bool{
		"apis:":                           true,
		"# a\n---\nproducts: {}":          true,
		"  'apis': {}\n  x-a: 1":          true,
		"apis:\n  a:\n    openapi: b":     true,
		"apis:\n\ta:\n\t\topenapi: b":     true,
		"```yaml\napis: {}\n```":          true,
		"{apis: {a: {openapi: it's}}}":    true,
		"{apis: {a: {openapi: *}}}":       true,
		"x-a: &a {apis: {}}\n<<: *a":      true,
		`{"apis":{"a":{"openapi":{}}}}`:   true,
		`{"x-a":"\"}","\u0061pis":{`:      true,
		"// a\n{\"apis\":{},}":            true,
		"":                                false,
		"{":                               false,
		"[apis]":                          false,
		"- apis: a":                       false,
		"plugins:\n  apis: a":             false,
		"apis: [a]\nproduct: b":           false,
		"apis: [a]\n<<: {swagger: '2.0'}": false,
		"{apis: [a], descriptors: []}":    false,
		`{"apis":["a"],"product":"b"}`:    false,
		`{"a":"apis","b":{"apis":1}}`:     false,
	} {
		if got := IsNative([]byte(text)); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
	stored := []byte(`{"apis":{"a":{"openapi":[` + strings.Repeat(`{"a":"b"},`, 1000) + `1]}}}`)
	if n := testing.AllocsPerRun(1, func() { IsNative(stored) }); n > 2 {
		t.Errorf("a stored document took %v allocations", n)
	}
}

const awkward = `{"apis":{"a":{"h":{"<<":"007","b":1.10,"c":"1.10","d":"True","e":"null","f":null,"g":"a\u00a0b","i":"a\u2028\u0085","j":"*","k":"a\n b\n","l":"","m":1e400},"openapi":{"a":"0x1F","b":"1_0"}}}}`

func TestNativeToYAML(t *testing.T) {
	stored, _ := nativeToJSON([]byte(awkward))
	exported := ToYAML(stored)
	if again, err := nativeToJSON(exported); again != stored || !strings.HasPrefix(string(exported), "apis:\n") {
		t.Errorf("%v\n got %s\nwant %s\nfrom %s", err, again, stored, exported)
	}
}

func FuzzReadNative(f *testing.F) {
	for _, seed := range []string{awkward, "x-a: &a {b: 007}\n" + shop + "    <<: *a\n    respond: {body: [0x1F, \"\\/\"]}\n", shop + "\ta: {b: ${c}}", "\xff\xfea\x00:\x00"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		IsNative(raw)
		file, err := ReadNative(raw)
		if err != nil {
			return
		}
		if !json.Valid([]byte(file.JSON)) {
			t.Fatalf("invalid JSON: %s", file.JSON)
		}
		file.Line(len(file.JSON) - 1)
		if !IsNative([]byte(file.JSON)) {
			return
		}
		if again, err := nativeToJSON(ToYAML(file.JSON)); again != file.JSON {
			t.Fatalf("%s became %s, %v", file.JSON, again, err)
		}
	})
}
