package toast

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// The warning about an unenforced security scheme names the actual cause, and never asks for a plugin that the API
// already has.
func TestSecurityWarningNamesCause(t *testing.T) {
	for _, c := range []struct{ plugins, scheme, want string }{
		{`"API_KEY":{}`, `{"type":"apiKey","in":"header","name":"X-Token"}`, `"X-Token" header, but the API_KEY plugin reads the X-Api-Key header`},
		{`"API_KEY":{}`, `{"type":"apiKey","in":"query","name":"key"}`, `in the "key" query parameter`},
		{`"API_KEY":{}`, `{"type":"http","scheme":"bearer"}`, `needs the JWT plugin`},
		{`"API_KEY":{}`, `{"type":"http","scheme":"basic"}`, `"http basic", which the gateway cannot check`},
		{`"JWT":{"secretKey":"s"}`, `{"type":"apiKey","in":"header","name":"X-Token"}`, `needs the API_KEY plugin`},
	} {
		doc, err := Parse([]byte(`{"openapi":"3.0.3","info":{"title":"t"},"servers":[{"url":"/k"}],"security":[{"auth":[]}],"paths":{"/x":{"get":{}}},
			"components":{"securitySchemes":{"auth":`+c.scheme+`}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"},`+c.plugins+`}}}`), reader.Options{Advise: true})
		if err != nil {
			t.Fatal(err)
		}
		if got := config.Problems(doc.Warnings).Error(); !strings.Contains(got, c.want) || strings.Contains(got, "API_KEY, JWT or HMAC") {
			t.Errorf("%s with %s: got %q, want %q", c.scheme, c.plugins, got, c.want)
		}
	}
}

// TestSecurityAdvice checks the warnings about unenforced security and about public endpoints that are still
// protected.
func TestSecurityAdvice(t *testing.T) {
	t.Parallel()
	const jwt = `,"JWT":{"secretKey":"s"}`
	for _, tc := range []struct{ extension, plugins, security, want string }{
		{"", "", `[{"token":[]}]`, "does not enforce"},
		{"", "", `[]`, ""},
		{"", "", `[{},{"token":[]}]`, ""},
		{"", jwt, `[{"token":[]}]`, ""},
		{"", jwt, `[{"token":["read"]}]`, `add "security":"document"`},
		{"", jwt, `[{"key":[]}]`, "does not enforce"},
		{"", jwt, `[]`, "still require credentials"},
		{"", jwt, `[{},{"token":[]}]`, "still require credentials"},
		{`"security":"document",`, jwt, `[]`, ""},
		{"", `,"HMAC":{"secretKey":"s","clockSkew":1}`, `[{"key":[]}]`, ""}, // OpenAPI has no security scheme type for it
		{`"security":"document",`, jwt, `[{"token":["read"]}]`, ""},
	} {
		doc, err := Parse(fmt.Appendf(nil, `{"openapi":"3.1.0","info":{"title":"t"},"servers":[{"url":"/k"}],"paths":{"/a":{"get":{"security":%s}}},
			"components":{"securitySchemes":{"token":{"type":"http","scheme":"bearer"},"key":{"type":"apiKey","in":"header","name":"X-Key"}}},
			"x-toastcloud-apigw":{%s"plugins":{"HTTP_PROXY":{"url":"http://a"}%s}}}`, tc.security, tc.extension, tc.plugins), reader.Options{Advise: true})
		if err != nil {
			t.Fatal(err)
		}
		got := config.Problems(doc.Warnings).Error()
		if (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s with %q: warned %q, want %q", tc.security, tc.plugins, got, tc.want)
		}
	}
}
