package native_test

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
)

func withKeys(keys string) []byte { return []byte("apis: {shop: {backend: 'http://h', " + keys + "}}") }

func TestSecretsStayOutOfOtherValues(t *testing.T) {
	for keys, want := range map[string]string{
		"responseHeaders: {A: {ifAbsent: '${secret:a}'}}":                  "only allowed in",
		"requestHeaders: {A: b}, respond: {headers: {A: '${secret:a}'}}":   "only allowed in",
		"respond: {body: {a: ['${secret:a}']}}":                            "only allowed in",
		"maintenance: {body: '${secret:a}'}":                               "only allowed in",
		"errors: {body: {a: '${secret:a}'}}":                               "only allowed in",
		"auth: {jwt: {secretKey: '${secret:a}', issuer: '${secret:a}'}}":   "only allowed in",
		"routes: {/a: {backend: 'http://h/${secret:a}'}}":                  "only allowed in",
		"requestHeaders: {A: {remove: '${secret:a}'}}":                     "must be a string",
		"requestHeaders: {A: '${secret:}'}":                                "NAME must be",
		"requestHeaders: {A: '${secret:a'}":                                "NAME must be",
		"requestHeaders: {A: '${secret:" + strings.Repeat("a", 65) + "}'}": "NAME must be",
		"requestHeaders: {A: \"${secret:a}\\n\"}":                          "control character",
	} {
		if _, err := native.Parse(withKeys(keys), reader.Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", keys, err, want)
		}
	}
}

// The values reach the signing keys and inherited headers, even after the document has been exported and imported.
func TestSecretsResolve(t *testing.T) {
	for _, tc := range []struct{ method, key, exported, want string }{
		{"hmac", "${secret:a}", "${secret:a}", "${secret:b}"},
		{"jwt", "x${secret:a}", "********", "x${secret:b}"},
		{"jwt", "$${secret:a}", "********", "${secret:a}"},
	} {
		first, err := native.Parse(withKeys("auth: {"+tc.method+": {secretKey: '"+tc.key+"'}}, requestHeaders: {A: {ifAbsent: '${secret:b}'}}, routes: {/r: {requestHeaders: {B: '${secret:b}-${secret:b}'}}}"), reader.Options{})
		if err != nil {
			t.Fatal(err)
		}
		export, _ := native.Export(first.JSON, false)
		doc, err := native.Parse([]byte(export), reader.Options{Stored: func(string) []byte { return first.JSON }})
		if err != nil || !strings.Contains(export, `"secretKey":"`+tc.exported+`"`) {
			t.Fatalf("%s: %v", export, err)
		}
		if _, err := doc.API.WithSecrets(map[string]string{"a": "one"}); err == nil {
			t.Error("a missing value is accepted")
		}
		if _, err := doc.API.WithSecrets(map[string]string{"a": "old", "b": "old"}); err != nil {
			t.Fatal(err)
		}
		d, err := doc.API.WithSecrets(map[string]string{"a": "${secret:b}", "b": "two"})
		if err != nil {
			t.Fatal(err)
		}
		key := ""
		if tc.method == "hmac" {
			key = d.Plugins.HMAC.SecretKey
		} else {
			key = d.Plugins.JWT.SecretKey
		}
		h := d.Endpoints[len(d.Endpoints)-1].Plugins.Header
		if key != tc.want || h.RequestHeaders["B"] != "two-two" || *h.RequestEdits["A"].IfAbsent != "two" {
			t.Errorf("%s: got the key %q and %+v", tc.key, key, h)
		}
	}
}
