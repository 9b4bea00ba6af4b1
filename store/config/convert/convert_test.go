package convert_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/convert"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/toast"
)

// readBack assembles and parses the files of a result, as tollgate apply would.
func readBack(t *testing.T, result *convert.Result, env map[string]string) (docs []*reader.Document) {
	t.Helper()
	files := assembly.ConfigMap{}
	for _, f := range result.Specs {
		files[f.Name] = overlay.File{Name: f.Name, Text: f.Text}
	}
	file, err := assembly.Assemble(overlay.File{Name: assembly.DefaultName, Text: result.YAML}, env, files)
	if err != nil {
		t.Fatalf("%v\n%s", err, result.YAML)
	}
	for _, e := range file.Entries {
		doc, err := native.Parse(e.Text, reader.Options{})
		if err != nil {
			t.Fatalf("%v\n%s", err, result.YAML)
		}
		docs = append(docs, doc)
	}
	return docs
}

// TestEveryDocumentConverts converts the valid documents among the TOAST reader's tests, and checks that the
// written files have the same counters.
func TestEveryDocumentConverts(t *testing.T) {
	files, _ := filepath.Glob("../toast/testdata/*.txt")
	converted := 0
	for _, file := range files {
		raw, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		input, _, _ := strings.Cut(string(raw), "\n-- ")
		for strings.HasPrefix(input, "#") {
			_, input, _ = strings.Cut(input, "\n")
		}
		doc, err := toast.Parse([]byte(input), reader.Options{New: true})
		if err != nil {
			continue
		}
		converted++
		t.Run(filepath.Base(file), func(t *testing.T) {
			result, err := convert.Write([]*reader.Document{doc}, convert.Options{})
			if err != nil {
				t.Fatal(err)
			}
			before, after := doc.API.AllLimits(), readBack(t, result, nil)[0].API.AllLimits()
			if len(before) != len(after) {
				t.Fatalf("%d limits became %d", len(before), len(after))
			}
			for i := range before {
				if before[i].Name() != after[i].Name() || before[i].Max != after[i].Max {
					t.Errorf("%+v became %+v", before[i], after[i])
				}
			}
		})
	}
	if converted < 25 {
		t.Errorf("only %d documents were valid", converted)
	}
}

func TestWrite(t *testing.T) {
	doc, err := toast.Parse([]byte(`{"swagger":"2.0","info":{"title":"shop"},"basePath":"/shop","schemes":["https"],"paths":{
		"/files/**":{"get":{"x-toastcloud-apigw":{"plugins":{"PRE_API":{"method":"GET","url":"http://check"},"HEADER":{"requestHeaders":{"X-A":"${a}"}}}}}},
		"/files/index":{"get":{}},"/other":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://b"},"JWT":{"secretKey":"********"},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":100,"resetTimeSeconds":60}]}}}}`), reader.Options{KeepPlaceholders: true})
	if err != nil {
		t.Fatal(err)
	}
	result, err := convert.Write([]*reader.Document{doc}, convert.Options{})
	if err != nil {
		t.Fatal(err)
	}
	want := native.SchemaComment + `apis:
  shop:
    openapi: shop.openapi.json
    backend: http://b
    errors: toast
    auth:
      jwt:
        secretKey: ${env:SHOP_JWT_SECRET}
    limits:
      - max: 100
        per: m
        beforeAuth: true
        countRejected: true
    rateLimitHeaders: false
    routes:
      GET /files/**:
        preCheck: http://check
        requestHeaders:
          X-A: $${a}
      GET /files/index:
        preCheck: none
`
	if string(result.YAML) != want {
		t.Errorf("got:\n%s\nwant:\n%s", result.YAML, want)
	}
	for _, note := range []string{"Set SHOP_JWT_SECRET", "httpsOnly: true", "also serves HEAD", "errors: toast"} {
		if !strings.Contains(result.Report, note) {
			t.Errorf("the report lacks %q:\n%s", note, result.Report)
		}
	}
	if got := readBack(t, result, map[string]string{"SHOP_JWT_SECRET": "s"})[0].API.Plugins.JWT.SecretKey; got != "s" {
		t.Errorf("the secret is %q", got)
	}
	if _, err := convert.Write([]*reader.Document{doc, doc}, convert.Options{}); err == nil {
		t.Error("two documents with one name were accepted")
	}
}
