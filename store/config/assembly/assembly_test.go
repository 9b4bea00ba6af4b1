package assembly

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/source"
)

var env = map[string]string{"A": "a", "EMPTY": "", "REF": "${env:A}", "DOLLAR": "$", "BRACE": "{x}", "LATIN": "\xe9", "TOLLGATE_TOKEN": "hunter2"}

func inMemory(files map[string]string) ConfigMap {
	c := ConfigMap{}
	for name, text := range files {
		c[name] = overlay.File{Name: name, Text: []byte(text)}
	}
	return c
}

func assemble(text string, files Files) (*File, error) {
	return Assemble(overlay.File{Name: DefaultName, Text: []byte(text)}, env, files)
}

func TestEntries(t *testing.T) {
	f, err := assemble(`
x-common: &common {backend: "http://${env:A}", title: "${env:UNUSED}"}
products:
  all: {apis: "*"}
apis:
  shop: {<<: *common, title: 007, openapi: "${env:A}.yaml", requestHeaders: {openapi: "${env:A}"}}
  chat: {openapi: {info: {title: "${x}"}}, respond: {body: ["${file:./a.yaml}"]}}
`, inMemory(map[string]string{"a.yaml": "a: [0x1F, '${x}']\n"}))
	var got []string
	for _, e := range f.Entries {
		got = append(got, fmt.Sprint(e.Name, " ", e.Product, " ", string(e.Text)))
	}
	want := `shop false {"apis":{"shop":{"backend":"http://a","title":"007","openapi":{"a":[31,"${x}"]},"requestHeaders":{"openapi":"a"}}}}
chat false {"apis":{"chat":{"openapi":{"info":{"title":"${x}"}},"respond":{"body":["a: [0x1F, '$${x}']"]}}}}
all true {"products":{"all":{"apis":"*"}}}`
	if err != nil || strings.Join(got, "\n") != want || len(f.Named) != 1 {
		t.Errorf("%v, named %d\n%s", err, len(f.Named), strings.Join(got, "\n"))
	}
}

func TestReferences(t *testing.T) {
	files := inMemory(map[string]string{"two": "a\n\n", "windows": "\ufeffa\r\n", "wide": "\xff\xfea\x00\n\x00", "binary": "a\xffb"})
	for text, want := range map[string]string{
		"x${env:A}y${env:A}":        "xaya",
		"${env:UNSET:-http://h:1}":  "http://h:1",
		"${env:UNSET:-}":            "",
		"${env:EMPTY:-b}":           "b",
		"${env:EMPTY}":              "",
		"${env:A:-b}":               "a",
		"$${env:A} $ $$ $$${":       "$${env:A} $ $$ $$${",
		"${env:REF}":                "$${env:A}",
		"${env:DOLLAR}{x}":          "$${x}",
		"${env:DOLLAR}$${x}":        "$$${x}",
		"${env:DOLLAR}${env:BRACE}": "$${x}",
		"${env:A} ${secret:b}":      "a ${secret:b}",
		"${file:two}":               "a\n",
		"${file:windows}":           "a",
		"${file:wide}":              "a",
	} {
		f, err := assemble("apis: {a: {title: "+source.Quote(text)+"}}", files)
		if want := `{"apis":{"a":{"title":` + source.Quote(want) + `}}}`; err != nil || string(f.Entries[0].Text) != want {
			t.Errorf("%s: got %+v, %v", text, f, err)
		}
	}
	for text, want := range map[string]string{
		"${env:UNSET}":             "UNSET is not set",
		"${env:TOLLGATE_TOKEN}":    "admin token",
		"${env:TOLLGATE_X:-a}":     "admin token",
		"${env:A:b}":               "not the name",
		"${env:LATIN}":             "UTF-8",
		"${A}":                     "write ${env:A}",
		"${file:}":                 "not a reference",
		"${env:A":                  "closing }",
		"${env:B:-${env:A}}":       "inside another",
		"${env:DOLLAR}${secret:a}": "literal text",
		"${file:none}":             "cannot read none",
		"${file:binary}":           "not a text file",
	} {
		f, err := assemble("apis:\n  a:\n    title: "+source.Quote(text), files)
		if got := fmt.Sprint(err); !strings.HasPrefix(got, "tollgate.yaml:3: apis.a.title: ") || !strings.Contains(got, want) || f.Entries != nil {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestProblems(t *testing.T) {
	files := inMemory(map[string]string{"broken.json": "{\n\"a\"}", "text": "a.json", "big": strings.Repeat("a", 1<<20)})
	for text, want := range map[string]string{
		"apis: {a: {}}\nproduts: {}":           "tollgate.yaml:2: produts: is unknown; did you mean products?",
		"apis:\nshop: {}":                      "tollgate.yaml:1: apis: has no value",
		"apis: [a]":                            "tollgate.yaml:1: apis: must be a map",
		"apis: {}\nx-a: 1":                     "tollgate.yaml:1: declares no API",
		"apis: {a: {}}\nproducts:\n  a: {}":    "tollgate.yaml:3: products.a: is the name of both",
		"apis:\n  a: {}\n  b: {}\n  a: {}":     "tollgate.yaml:4: apis.a: is a duplicate key",
		"apis:\n  a:\n    cors: *":             "tollgate.yaml:3: invalid YAML",
		"apis:\n  a: {openapi: none}":          "tollgate.yaml:2: apis.a.openapi: cannot read none",
		"apis:\n  a: {openapi: 'https://h/a'}": "tollgate.yaml:2: apis.a.openapi: must be a file name",
		"apis:\n  a: {openapi: text}":          "tollgate.yaml:2: apis.a.openapi: text is not an OpenAPI document",
		"apis:\n  a: {openapi: broken.json}":   "broken.json:2: not JSON",
		"apis:\n  a: {title: '" + strings.Repeat("${file:big}", 10_000) + "'}": "tollgate.yaml:2: apis.a.title: makes its API or product too large",
	} {
		if _, err := assemble(text, files); !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("%.60q: got %.200v, want %s", text, err, want)
		}
	}
}

func TestLocate(t *testing.T) {
	f, err := assemble(`x-a: &a
  limts: 1/s
apis:
  shop:
    <<: *a
    openapi: openapi.json
    routes:
      POST /order: {}
`, inMemory(map[string]string{"openapi.json": "{\n\"paths\": {\n\"/x\": 1}}"}))
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"$.apis.shop.limts":                 "tollgate.yaml:2: apis.shop.limts",
		"$.apis['other-name'].limts":        "tollgate.yaml:2: apis.shop.limts",
		"$.apis.shop.backend":               "tollgate.yaml:4: apis.shop.backend",
		"$":                                 "tollgate.yaml:4: apis.shop",
		"$.apis.shop.openapi":               "tollgate.yaml:6: apis.shop.openapi",
		"$.apis.shop.openapi.paths['/x']":   "openapi.json:3: apis.shop.openapi.paths['/x']",
		"$.apis.shop.routes['POST /order']": "tollgate.yaml:8: apis.shop.routes['POST /order']",
		"?note":                             "?note",
	} {
		if got := f.Entries[0].Locate([]config.Problem{{Path: path, Message: "m"}}).Error(); got != want+": m" {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

// TestDirectory checks that ${file:…} stays in its directory, which is laid out like a mounted ConfigMap.
func TestDirectory(t *testing.T) {
	top := t.TempDir()
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.MkdirAll(filepath.Join(top, "mount", "..2026"), 0o700))
	must(os.WriteFile(filepath.Join(top, "mount", "..2026", "ca.pem"), []byte("inside"), 0o600))
	must(os.WriteFile(filepath.Join(top, "outside"), []byte("{}"), 0o600))
	for link, target := range map[string]string{
		"link": "mount", "mount/..data": "..2026", "mount/ca.pem": "..data/ca.pem", "mount/absolute": filepath.Join(top, "mount", "ca.pem"),
		"mount/escape": "../outside", "mount/up": "..",
	} {
		must(os.Symlink(target, filepath.Join(top, link)))
	}
	dir := Directory(filepath.Join(top, "link"))
	for _, name := range []string{"ca.pem", "absolute", "..data/ca.pem"} {
		if f, err := dir.Read(name, true); string(f.Text) != "inside" {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, name := range []string{"../outside", "../none", "escape", "up/outside", filepath.Join(top, "outside")} {
		if _, err := assemble("apis: {a: {title: '${file:"+name+"}'}}", dir); !strings.Contains(fmt.Sprint(err), "outside the directory") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := assemble("apis: {a: {openapi: ../outside}}", dir); err != nil {
		t.Errorf("an OpenAPI file may be anywhere: %v", err)
	}
	if f, err := assemble("apis: {a: {openapi: none.json, title: '${file:..data}'}}", dir); err == nil || len(f.Named) != 1 {
		t.Errorf("a missing file must be watched, but not a directory: %+v, %v", f, err)
	}
}

func FuzzAssemble(f *testing.F) {
	f.Add("x-a: &a {title: '$${a} ${env:REF} ${file:a}'}\napis: {a: {<<: *a, openapi: a}}\nproducts: {b: }")
	f.Fuzz(func(t *testing.T, text string) {
		file, _ := assemble(text, inMemory(map[string]string{"a": "{}"}))
		for _, e := range file.Entries {
			e.Locate([]config.Problem{{Path: "$.apis.a.openapi.x"}})
			again, err := assemble(string(e.Text), ConfigMap{})
			if err != nil || string(again.Entries[0].Text) != string(e.Text) {
				t.Fatalf("assembling %s again: %v", e.Text, err)
			}
		}
	})
}

func TestReferencesInKeys(t *testing.T) {
	f, err := assemble(`apis:
  shop-${env:A}:
    ${env:UNSET:-title}: x
    routes:
      /${env:A}/${id}: {}
      GET /${file:path}/**:
        auth: ${env:A}
      /$${env:A}: {}
`, inMemory(map[string]string{"path": "staff\n"}))
	const want = `{"apis":{"shop-a":{"title":"x","routes":{"/a/${id}":{},"GET /staff/**":{"auth":"a"},"/$${env:A}":{}}}}}`
	if err != nil || f.Entries[0].Name != "shop-a" || string(f.Entries[0].Text) != want {
		t.Fatalf("got %+v, %v", f, err)
	}
	if got := f.Entries[0].Locate([]config.Problem{{Path: "$.apis['shop-a'].routes['GET /staff/**'].auth"}}); got[0].Line != 7 {
		t.Errorf("the problem is located at %v", got)
	}
	for text, want := range map[string]string{
		"apis: {a: {routes: {'/${secret:x}': {}}}}":           "appear in logs",
		"apis: {'${secret:x}': {}}":                           "appear in logs",
		"apis: {a: {routes: {'/${env:UNSET}': {}}}}":          "UNSET is not set",
		"apis: {a: {routes: {'/${env:TOLLGATE_TOKEN}': {}}}}": "admin token",
		"apis: {a: {routes: {'/${env:A': {}}}}":               "closing }",
		"apis: {a: {routes: {'/${env:REF}': {}}}}":            "another reference",
		"apis: {a: {routes: {'/${env:A}': {}, /a: {}}}}":      "duplicate key",
		"apis: {a: {}, '${env:A}': {}}":                       "duplicate key",
		"apis: {a: {}}\nproducts: {'${env:A}': {apis: [a]}}":  "both an API and a product",
	} {
		if _, err := assemble(text, ConfigMap{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

// TestTooLargeInTotal checks that no document is built for a file that will be rejected anyway.
func TestTooLargeInTotal(t *testing.T) {
	files := inMemory(map[string]string{"big": `{"a":"` + strings.Repeat("a", 500_000) + `"}`})
	for _, settings := range []string{"{respond: {body: '${file:big}'}}", "{openapi: big}"} {
		text := "apis:\n"
		for i := range 3000 {
			text += fmt.Sprintf("  a%d: %s\n", i, settings)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f, err := assemble(text, files)
		runtime.ReadMemStats(&after)
		if !strings.Contains(fmt.Sprint(err), "320 MiB") || len(f.Entries) > 0 || after.TotalAlloc-before.TotalAlloc > maxTotalBytes/4 {
			t.Errorf("%s: got %d entries, %d bytes allocated and %.200v", settings, len(f.Entries), after.TotalAlloc-before.TotalAlloc, err)
		}
	}
}
