package toast

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// TestSecurityAdvice: an import warns of security that nobody checks, and of endpoints that are not public.
func TestSecurityAdvice(t *testing.T) {
	t.Parallel()
	const jwt = `,"JWT":{"secretKey":"s"}`
	for _, tc := range []struct{ extension, plugins, security, want string }{
		{"", "", `[{"token":[]}]`, "checks nothing of it"},
		{"", "", `[]`, ""},
		{"", "", `[{},{"token":[]}]`, ""},
		{"", jwt, `[{"token":[]}]`, ""},
		{"", jwt, `[{"token":["read"]}]`, `write "security":"document"`},
		{"", jwt, `[{"key":[]}]`, "checks nothing of it"},
		{"", jwt, `[]`, "demand credentials all the same"},
		{"", jwt, `[{},{"token":[]}]`, "demand credentials all the same"},
		{`"security":"document",`, jwt, `[]`, ""},
		{"", `,"HMAC":{"secretKey":"s","clockSkew":1}`, `[{"key":[]}]`, ""}, // documents have no type for it
		{`"security":"document",`, jwt, `[{"token":["read"]}]`, ""},
	} {
		doc, err := Parse(fmt.Appendf(nil, `{"openapi":"3.1.0","info":{"title":"t"},"servers":[{"url":"/k"}],"paths":{"/a":{"get":{"security":%s}}},
			"components":{"securitySchemes":{"token":{"type":"http","scheme":"bearer"},"key":{"type":"apiKey","in":"header","name":"X-Key"}}},
			"x-toastcloud-apigw":{%s"plugins":{"HTTP_PROXY":{"url":"http://a"}%s}}}`, tc.security, tc.extension, tc.plugins), ParseOptions{Advise: true})
		if err != nil {
			t.Fatal(err)
		}
		got := config.Problems(doc.Warnings).Error()
		if (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s with %q: warned %q, want %q", tc.security, tc.plugins, got, tc.want)
		}
	}
}
