package toast

import (
	"bytes"
	"errors"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

func TestExport(t *testing.T) {
	stored := `{"swagger":"2.0","info":{"title":"t<>"},"basePath":"/k","paths":{"/a":{"get":{"x-own":[],"x":{},"n":1.50}}},"secretKey":"kept","x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://h"},"HMAC":{"secretKey":"hunter2","clockSkew":0}}}}`
	mustParse(t, stored, reader.Options{})
	want := `{
  "swagger": "2.0",
  "info": {
    "title": "t<>"
  },
  "basePath": "/k",
  "paths": {
    "/a": {
      "get": {
        "x-own": [],
        "x": {},
        "n": 1.50
      }
    }
  },
  "secretKey": "kept",
  "x-toastcloud-apigw": {
    "plugins": {
      "HTTP_PROXY": {
        "url": "http://h"
      },
      "HMAC": {
        "secretKey": "SECRET",
        "clockSkew": 0
      }
    }
  }
}
`
	before := strings.Clone(stored)
	for secret, secrets := range map[string]bool{"hunter2": true, config.SecretPlaceholder: false} {
		if got := string(Export([]byte(stored), secrets)); got != strings.Replace(want, "SECRET", secret, 1) {
			t.Errorf("secrets %t:\n%s", secrets, got)
		}
	}
	if stored != before {
		t.Error("Export changed its input")
	}
	problems := problemsOf(t, string(Export([]byte(stored), false)), reader.Options{})
	wantOne(t, problems, "$['x-toastcloud-apigw'].plugins.HMAC.secretKey", "export with secrets")
}

// TestExportHidesEverySecret checks that redaction works even for spellings that no stored document uses.
func TestExportHidesEverySecret(t *testing.T) {
	for _, text := range []string{
		`{"x-cloudtoast-apigw":{"plugins":{"JWT":{"secretKey":"hunter2"}}}}`,
		`{"paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"NEW":{"list":[{"SecretKey":"hunter2"}]}}}}}}}`,
		`{"x-toastcloud-apigw":{"plugins":{"JWT":{"secret\u004bey":"hunter2","secretKey":["hunter2"]}}},"x-toastcloud-apigw":{"plugins":{"HMAC":{"secretKey":{"a":"hunter2"}}}}}`,
	} {
		if got := string(Export([]byte(text), false)); !strings.Contains(got, config.SecretPlaceholder) || strings.Contains(got, "hunter2") {
			t.Errorf("%s became %s", text, got)
		}
	}
	for _, broken := range []string{"", `{"x-toastcloud-apigw":`, "\xff", `{"a":1} x`} {
		if got := Export([]byte(broken), false); got != nil {
			t.Errorf("%q was exported as %q", broken, got)
		}
	}
}

func TestRename(t *testing.T) {
	stored := []byte(`{"swagger":"2.0","info":{"x":{"title":"kept"},"title":"t"},"title":"kept","basePath":"/k","paths":{},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://h"},"JWT":{"secretKey":"s"}}},"a":{"basePath":"/kept"}}`)
	before := bytes.Clone(stored)
	got, err := Rename(stored, "New.Key", `"Ä" <&>`)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.NewReplacer(`"title":"t"`, `"title":"\"Ä\" <&>"`, `"basePath":"/k"`, `"basePath":"/New.Key"`).Replace(string(stored))
	if string(got) != want || !bytes.Equal(stored, before) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	doc := mustParse(t, string(got), reader.Options{})
	if doc.API.Key != "New.Key" || doc.API.Name != `"Ä" <&>` || doc.API.Plugins.JWT.SecretKey != "s" {
		t.Errorf("%+v", doc.API)
	}

	_, err = Rename(stored, "a/b", "")
	var problems config.Problems
	if !errors.As(err, &problems) || len(problems) != 2 || problems[0].Path != "$.key" || problems[1].Path != "$.name" {
		t.Errorf("want problems with key and name, got %v", err)
	}
	for _, bad := range [][2]string{{"", "n"}, {"..", "n"}, {strings.Repeat("a", 65), "n"}, {"k\xff", "n"}, {"k", "\xff"}, {"k", "a\x00"}} {
		if _, err := Rename(stored, bad[0], bad[1]); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	if _, err := Rename([]byte("{"), "k", "n"); err == nil {
		t.Error("no document was renamed")
	}
}

// TestRenameKeepsTheWay checks that a clone uses the same backend path, wherever the API's key comes from.
func TestRenameKeepsTheWay(t *testing.T) {
	for raw, opts := range map[string]reader.Options{
		"openapi: 3.0.0\ninfo: {title: t}\nservers: [{url: https://h/a/}]\npaths: {}\n":                                               {Backend: "http://up"},
		"openapi: 3.0.0\ninfo: {title: t}\nservers: [{url: 'https://h/{v}', variables: {v: {default: a}}}]\npaths: {}\n":              {Backend: "http://up"},
		"openapi: 3.0.0\ninfo: {title: t}\nservers: [{url: https://h/a}]\npaths: {}\n":                                                {Backend: "http://up", Key: "b"},
		"openapi: 3.0.0\ninfo: {title: t}\npaths: {}\n":                                                                               {Backend: "http://up", Key: "b"},
		"swagger: 2.0\ninfo: {title: t}\nbasePath: /a\npaths: {}\n":                                                                   {Backend: "http://up", Key: "b", Name: "n"},
		"swagger: 2.0\ninfo: {title: t}\nbasePath: /a\npaths: {}\nx-toastcloud-apigw: {key: a, name: n, endpointServer: http://up}\n": {},
		"swagger: 2.0\ninfo: {title: t}\nbasePath: /a/b\npaths: {}\n":                                                                 {Backend: "http://up", Key: "b"},
	} {
		doc := mustParse(t, raw, opts)
		renamed, err := Rename(doc.JSON, "other", "Other")
		if err != nil {
			t.Fatal(err)
		}
		clone := mustParse(t, string(renamed), reader.Options{})
		if d := clone.API; d.Key != "other" || d.Name != "Other" || d.Plugins.HTTPProxy.URL != doc.API.Plugins.HTTPProxy.URL {
			t.Errorf("%s\nbecame %s\nof key %s, name %s, at %s", doc.JSON, renamed, d.Key, d.Name, d.Plugins.HTTPProxy.URL)
		}
	}
	doc := mustParse(t, "swagger: 2.0\ninfo: {title: t}\nbasePath: /a\npaths: {}\n", reader.Options{Backend: "http://up", Key: "b"})
	if _, err := Rename(doc.JSON, "a", "t"); err == nil || !strings.Contains(err.Error(), "choose another") {
		t.Errorf("a clone whose key is the document's own path: %v", err)
	}
}

// TestSecretFieldsAreDeclared checks that every plugin field named like a secret is in secretFields, so that
// exports hide it.
func TestSecretFieldsAreDeclared(t *testing.T) {
	looks := regexp.MustCompile(`(?i)secret|password|passphrase|token|credential$|private|key$`)
	seen := map[string]bool{}
	var walk func(at, owner string, typ reflect.Type)
	walk = func(at, owner string, typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			walk(at, owner, typ.Elem())
		case reflect.Struct:
			for f := range typ.Fields() {
				name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				if name == "" {
					name = f.Name
				}
				seen[name], seen[owner+"."+name] = true, true
				if looks.MatchString(name) && !IsSecret(owner, name) && f.Type != reflect.TypeFor[*config.APIKey]() { // the plugin itself, whose keys don't appear in documents
					t.Errorf("%s.%s is named like a secret: put it among secretFields", at, name)
				}
				walk(at+"."+name, name, f.Type)
			}
		}
	}
	walk("domain", "", reflect.TypeFor[config.APIPlugins]())
	walk("endpoint", "", reflect.TypeFor[config.EndpointPlugins]())
	for _, name := range secretFields {
		if !seen[name] {
			t.Errorf("%s is among secretFields, and no plugin has such a field", name)
		}
	}
}

// TestOnlyDeclaredSecretsAreRead checks that a plugin cannot read a secret that exports would reveal.
func TestOnlyDeclaredSecretsAreRead(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("a field outside secretFields is read as a secret")
		}
	}()
	(&object{}).secret("another")
}
