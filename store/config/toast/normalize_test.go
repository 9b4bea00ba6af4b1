package toast

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// TestStoredForAllReleases checks that constructs the first releases reject are stored under names they ignore,
// and that an export restores them.
func TestStoredForAllReleases(t *testing.T) {
	const document = `{"openapi":"3.2.0","info":{"title":"Pets"},"servers":[{"url":"/pets"}],"paths":{` +
		`"/a":{"get":{},"query":{"responses":{}},"additionalOperations":{"COPY":{}}},` +
		`"/b":{"$ref":"#/components/pathItems/b~1c","summary":"own"}},` +
		`"components":{"pathItems":{"b/c":{"summary":"shared","get":{"description":"b"},"query":{}}}}` +
		`,"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://h"}}}}`
	doc := mustParse(t, document, reader.Options{New: true})
	var endpoints []string
	for _, e := range doc.API.Endpoints {
		endpoints = append(endpoints, e.ID())
	}
	if want := []string{"GET /a", "GET /b"}; !reflect.DeepEqual(endpoints, want) {
		t.Errorf("it has %v, want %v", endpoints, want)
	}
	paths := source.Value{Raw: string(doc.JSON)}
	for _, item := range source.Find([]source.Value{paths}, []string{"paths"}, nil) {
		for _, m := range item.Fields() {
			if m.Kind() == source.KindObject && m.Key != "get" && !strings.HasPrefix(m.Key, "x-") {
				t.Errorf("%s is stored, which the first releases reject", m.Path)
			}
		}
	}
	if version := source.Find([]source.Value{paths}, []string{"openapi"})[0].Text(); !strings.HasPrefix(version, "3.1.") {
		t.Errorf("openapi is stored as %s, which the first releases reject", version)
	}
	export, _ := exported(doc.JSON, true)
	if export != document {
		t.Errorf("exported as\n%s\nwant\n%s", export, document)
	}
	again := mustParse(t, export, reader.Options{New: true})
	if string(again.JSON) != string(doc.JSON) {
		t.Errorf("imported again it is\n%s\nand was\n%s", again.JSON, doc.JSON)
	}
	// The first releases export the stored form unchanged.
	old := mustParse(t, string(doc.JSON), reader.Options{New: true})
	if !reflect.DeepEqual(old.API, doc.API) {
		t.Error("the export of an older release is a different API")
	}
}

// TestReferencesAreBounded checks that inlining path items cannot blow up a small document.
func TestReferencesAreBounded(t *testing.T) {
	item := `{"get":{"description":"` + strings.Repeat("a", 1<<20) + `"}}`
	var paths strings.Builder
	for i := range 200 {
		paths.WriteString(`"/` + strings.Repeat("x", i) + `":{"$ref":"#/components/pathItems/a"},`)
	}
	document := `{"openapi":"3.1.0","info":{"title":"t"},"servers":[{"url":"/k"}],"paths":{` + paths.String() + `"/z":{"get":{}}},"components":{"pathItems":{"a":` + item + `}}}`
	found := problemsOf(t, document, reader.Options{New: true, Backend: "http://h"})
	if !strings.Contains(found.Error(), "once its") {
		t.Errorf("%.1000s", found.Error())
	}
}

// TestServerBeside checks the backend path when the import supplies the backend.
func TestServerBeside(t *testing.T) {
	swagger := func(base, more string) string {
		return `{"swagger":"2.0","info":{"title":"t"},"basePath":"` + base + `","paths":{"/users":{"get":{}}}` + more + `}`
	}
	const openapi = `{"openapi":"3.0.0","info":{"title":"t"},"servers":[{"url":"https://x/v1"}],"paths":{"/users":{"get":{}}}}`
	own := `,"` + source.Extension + `":{"plugins":{"HTTP_PROXY":{"url":"http://own/base"}}}`
	quota := `,"` + source.Extension + `":{"plugins":{"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":1}]}}}`
	before := `,"` + source.Extension + `":{"endpointServer":"http://backend"}` // as an earlier release stored it
	for name, c := range map[string]struct {
		document, key, given, stored string
		want, warned                 string
	}{
		"the path is the key":              {swagger("/v1", ""), "", "http://backend", "", "GET /v1/users → http://backend/v1/users", ""},
		"the path of a server is the key":  {openapi, "", "http://backend/", "", "GET /v1/users → http://backend/v1/users", ""},
		"another key":                      {openapi, "shop", "http://backend", "", "GET /shop/users → http://backend/v1/users", ""},
		"given with the path":              {openapi, "shop", "http://backend/v1", "", "GET /shop/users → http://backend/v1/users", ""},
		"given with the path and a slash":  {openapi, "", "http://backend/api/v1/", "", "GET /v1/users → http://backend/api/v1/users", ""},
		"a host like the path":             {openapi, "shop", "http://v1", "", "GET /shop/users → http://v1/v1/users", ""},
		"its own HTTP_PROXY":               {swagger("/v1", own), "", "http://backend", "", "GET /v1/users → http://backend/users", ""},
		"made for the gateway":             {swagger("/v1", quota), "", "http://backend", "", "GET /v1/users → http://backend/users", ""},
		"served without the path before":   {swagger("/v1", ""), "", "http://new", swagger("/v1", before), "GET /v1/users → http://new/users", "http://new/v1"},
		"the same, given with the path":    {swagger("/v1", ""), "", "http://new/v1", swagger("/v1", before), "GET /v1/users → http://new/v1/users", ""},
		"an export of the release before":  {swagger("/v1", before), "", "http://new", "", "GET /v1/users → http://new/users", ""},
		"the same with another key":        {swagger("/v1", before), "shop", "http://new", "", "GET /shop/users → http://new/v1/users", ""},
		"served under another path before": {swagger("/v1", ""), "", "http://new", swagger("/v2", before), "GET /v1/users → http://new/v1/users", ""},
		"served with the path before":      {swagger("/v1", ""), "", "http://new", swagger("/v1", strings.Replace(before, "backend", "backend/v1", 1)), "GET /v1/users → http://new/v1/users", ""},
	} {
		opts := reader.Options{New: true, Key: c.key, Backend: c.given}
		if c.stored != "" {
			opts.Stored = func(string) []byte { return []byte(c.stored) }
		}
		doc := mustParse(t, c.document, opts)
		if got := doc.API.Example(); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		if (c.warned != "") != (len(doc.Warnings) == 1) || c.warned != "" && !strings.Contains(doc.Warnings[0].Message, c.warned) {
			t.Errorf("%s: warned of %v", name, doc.Warnings)
		}
		// Both fields contain the full URL, for readers of an export and for other releases.
		url := doc.API.Plugins.HTTPProxy.URL
		if !strings.Contains(string(doc.JSON), `"endpointServer":"`+url+`"`) || !strings.Contains(string(doc.JSON), `"HTTP_PROXY":{"url":"`+url+`"}`) {
			t.Errorf("%s: stored as %s", name, doc.JSON)
		}
		stored := mustParse(t, string(doc.JSON), reader.Options{})
		if !reflect.DeepEqual(stored.API, doc.API) {
			t.Errorf("%s: the stored document goes to %s", name, stored.API.Example())
		}
		// Importing an export with another backend keeps the path.
		moved := mustParse(t, string(Export(doc.JSON, true)), reader.Options{New: true, Backend: "http://other"})
		_, path, _ := strings.Cut(c.want, "http://")
		_, path, _ = strings.Cut(path, "/")
		if got := moved.API.Example(); !strings.HasSuffix(got, " → http://other/"+strings.TrimPrefix(path, "api/")) {
			t.Errorf("%s: the export goes to %s", name, got)
		}
	}
}

// TestLargeDocumentsWait checks that a document too large for older releases requires a feature level.
func TestLargeDocumentsWait(t *testing.T) {
	many := func(n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, `,"/%d":{"get":{}}`, i)
		}
		return strings.Replace(minimal(""), `"paths":{}`, `"paths":{`+b.String()[1:]+`}`, 1)
	}
	long := func(n int) string {
		return minimal(`,"x-fill":"` + strings.Repeat("a", n-len(minimal(`,"x-fill":""`))) + `"`)
	}
	for name, c := range map[string]struct {
		document string
		needs    uint32
	}{
		"8 MiB": {long(8 << 20), 0}, "a byte more": {long(8<<20 + 1), 4},
		"20,000 endpoints": {many(20_000), 0}, "one more": {many(20_001), 4},
	} {
		draft := mustParse(t, c.document, reader.Options{}).Draft()
		if draft.Needs != c.needs {
			t.Errorf("%s: it needs the rules %d, want %d", name, draft.Needs, c.needs)
		}
	}
}

// TestPlaceholders checks that a leading placeholder in the first server represents the backend, and that a
// path variable without a default is reported.
func TestPlaceholders(t *testing.T) {
	document := func(server string) string {
		return "openapi: 3.0.3\ninfo:\n  title: |\n    Shop\n  version: '1'\nservers:\n- " + server + "\npaths:\n  /a: {get: {}}\n"
	}
	opts := reader.Options{New: true, Key: "shop", Backend: "http://127.0.0.1:3000"}
	for server, want := range map[string]string{
		`url: "{{baseUrl}}"`:              "http://127.0.0.1:3000",
		`url: "{{base_url}}/v1/"`:         "http://127.0.0.1:3000/v1",
		`url: "https://{{host}}/v1"`:      "http://127.0.0.1:3000/v1",
		`url: "https://{tenant}.shop/v1"`: "http://127.0.0.1:3000/v1",
	} {
		doc, err := Parse([]byte(document(server)), opts)
		if err != nil {
			t.Errorf("%s: %v", server, err)
			continue
		}
		if got := doc.API.Plugins.HTTPProxy.URL; got != want || doc.Title != "Shop" {
			t.Errorf("%s: %s with the title %q, want %s", server, got, doc.Title, want)
		}
		if warned := strings.Contains(config.Problems(doc.Warnings).Error(), "$.servers[0].url: \"{{"); warned != strings.HasPrefix(server, `url: "{{`) {
			t.Errorf("%s: warnings are %v", server, doc.Warnings)
		}
		if export := string(ExportYAML(doc.JSON, true)); !strings.Contains(export, strings.Trim(server[5:], `"`)) || strings.Contains(export, kept) {
			t.Errorf("%s is exported as\n%s", server, export)
		}
	}
	const missing = `$.servers[0].url: has the variable {tenant}, which has no default: add one, as in variables: {tenant: {default: v1}}`
	for _, given := range []reader.Options{opts, {New: true, Backend: opts.Backend}} {
		if _, err := Parse([]byte(document(`url: "https://shop.example/{tenant}"`)), given); err == nil || err.Error() != missing {
			t.Errorf("%v\nwant %s", err, missing)
		}
	}
}
