package toast

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// TestNeeds checks that only settings unknown to older releases require a feature level.
func TestNeeds(t *testing.T) {
	for plugins, want := range map[string]uint32{
		`"HTTP_PROXY":{"targets":[{"url":"http://a","weight":0},{"url":"http://b"}]}`:                                                                         4,
		`"HTTP_PROXY":{"targets":[{"url":"http://a","weight":1},{"url":"http://b"}]}`:                                                                         0,
		`"HTTP_PROXY":{"url":"http://a"},"FORWARD_AUTH":{"isUse":false}`:                                                                                      4,
		`"HTTP_PROXY":{"url":"http://a"},"ERRORS":{}`:                                                                                                         4,
		`"HTTP_PROXY":{"url":"http://a"},"VALIDATE":{}`:                                                                                                       4,
		`"HTTP_PROXY":{"url":"http://a"},"CONCURRENCY":{"limits":[{"max":1}]}`:                                                                                6,
		`"HTTP_PROXY":{"url":"http://a"},"USAGE_QUOTA":{"usageQuotaBeans":[{"meter":true,"resetTimeSeconds":3600}]}`:                                          6,
		`"HTTP_PROXY":{"url":"http://a"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"period":{"unit":"day","timeZone":"UTC"},"regions":{"eu":1}}]}`: 6,
	} {
		doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k","paths":{"/a":{"get":{}}},
			"x-toastcloud-apigw":{"plugins":{`+plugins+`}}}`), reader.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if doc.Needs != want {
			t.Errorf("%s needs rules %d, want %d", plugins, doc.Needs, want)
		}
	}
	doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k","paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"}}}}`), reader.Options{})
	if err != nil || doc.Needs != 4 {
		t.Errorf("an endpoint with HTTP_PROXY needs rules %d, want 4; %v", doc.Needs, err)
	}
}

// TestNeedsOfCost checks the feature level of the newer USAGE_COST fields.
func TestNeedsOfCost(t *testing.T) {
	t.Parallel()
	for cost, want := range map[string]uint32{
		`"units":1`: 0, `"units":1,"settleHeader":"X-Units"`: 0, `"units":1,"maxUnits":2`: 4,
		`"units":1,"settleFrom":[{"at":["/a"]}]`: 4, `"units":1,"maxUnits":2,"unitsPerByte":1`: 4,
	} {
		doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k","paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":
			{"USAGE_COST":{`+cost+`}}}}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"}}}}`), reader.Options{})
		if err != nil || doc.Needs != want {
			t.Errorf("%s: %v; want the rules %d", cost, err, want)
		}
	}
}

// TestListSumNeedsLevel7 guards against undercharging, since an older node would find nothing at a wildcard
// pointer.
func TestListSumNeedsLevel7(t *testing.T) {
	for at, want := range map[string]uint32{"/usage/iterations/*/n": 7, "/usage/a*": 4} {
		doc, err := Parse([]byte(`{"swagger":"2.0","info":{"title":"T"},"basePath":"/k",
			"paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"USAGE_COST":{"units":1,"settleFrom":[{"at":["`+at+`"]}]}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":9,"resetTimeSeconds":60}]}}}}`), reader.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := doc.Draft().Needs; got != want {
			t.Errorf("%s needs level %d, want %d", at, got, want)
		}
	}
}

// TestSingleUseWarns checks that an import explains how clients can keep two requests in the same second
// distinct.
func TestSingleUseWarns(t *testing.T) {
	doc := mustParse(t, strings.Replace(minimal(""), `"plugins":{`, `"plugins":{"HMAC":{"secretKey":"k","clockSkew":60,"singleUse":true},`, 1), reader.Options{})
	if len(doc.Warnings) != 1 || !strings.Contains(doc.Warnings[0].Message, "unique fractional timestamps") {
		t.Errorf("%v", doc.Warnings)
	}
}

// the example public key from RFC 8037, A.2
const (
	jwk    = `{"kty":"OKP","crv":"Ed25519","kid":"1","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}`
	jwkPEM = `"-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n-----END PUBLIC KEY-----\n"`
)

// parseJWT parses an API with the given JWT settings and extra operation fields.
func parseJWT(object, operation string) (*reader.Document, error) {
	return Parse(fmt.Appendf(nil, `{"swagger":"2.0","info":{"title":"x"},"basePath":"/x","paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{%s}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://h"},"JWT":%s}}}`, operation, object), reader.Options{Advise: true, Target: func(u *url.URL) error {
		if u.Host == "admin" {
			return errors.New("is not for clients")
		}
		return nil
	}})
}

// TestJWT checks the key sources and their messages. An expected message without a colon is a warning on the
// plugin itself.
func TestJWT(t *testing.T) {
	const https, open = `"issuer":"https://idp.example"`, "has no audience"
	for _, c := range []struct{ object, want string }{
		{`{"secretKey":"s"}`, ""},
		{`{"secretKey":"s","issuer":"me","audience":["a"],"from":"cookie:t","claimHeaders":{"X-User":"sub"}}`, ""},
		{`{` + https + `,"audience":["a"]}`, ""},
		{`{"issuer":"https://idp.example/","audience":["a"]}`, ""},
		{`{"issuer":"any text","audience":["a"],"jwksUrl":"https://idp.example/keys?p=1"}`, ""},
		{`{"audience":["a"],"keys":{"keys":[` + jwk + `]}}`, ""},
		{`{"audience":["a"],"keys":` + jwkPEM + `}`, ""},
		{`{"providers":[{` + https + `,"audience":["a"]},{"issuer":"me","audience":["a"],"keys":` + jwkPEM + `}],"from":"header:X-Token"}`, ""},
		{`{"issuer":"http://localhost:8080/realms/shop","audience":["a"]}`, ""},

		{`{` + https + `}`, "warning: JWT: " + open},
		{`{"providers":[{` + https + `}]}`, "warning: JWT.providers[0]: " + open},
		{`{"issuer":"http://idp.example","audience":["a"]}`, "warning: JWT.issuer: is fetched without TLS"},

		{`{}`, "JWT.secretKey: is missing"},
		{`{"issuer":"me"}`, `JWT.issuer: "me" must start with "http://" or "https://"`},
		{`{"issuer":"https://idp.example?a=b"}`, "JWT.issuer: \"https://idp.example?a=b\" has a query"},
		{`{"issuer":"https://admin"}`, "JWT.issuer: \"https://admin\" is not for clients"},
		{`{"jwksUrl":"https://admin"}`, "JWT.jwksUrl: \"https://admin\" is not for clients"},
		{`{"secretKey":"s","jwksUrl":"https://h"}`, "JWT.jwksUrl: cannot be combined with secretKey"},
		{`{"secretKey":"s","providers":[{` + https + `}]}`, "JWT.providers: cannot be combined with secretKey"},
		{`{"jwksUrl":"https://h","keys":` + jwkPEM + `}`, "JWT.jwksUrl: cannot be combined with keys"},
		{`{` + https + `,"providers":[{` + https + `}]}`, "JWT.issuer: cannot be combined with providers"},
		{`{"providers":[]}`, "JWT.providers: has 0 providers"},
		{`{"providers":[` + strings.Repeat(`{},`, 8) + `{}]}`, "JWT.providers: has 9 providers"},
		{`{"providers":[{` + https + `},{` + https + `}]}`, "JWT.providers[1].issuer: is already another provider's issuer"},
		{`{"providers":[{"issuer":"","keys":` + jwkPEM + `}]}`, "JWT.providers[0].issuer: is empty"},
		{`{"providers":[{"issuer":"https://h","secretKey":"s"}]}`, "JWT.providers[0].secretKey: is unknown"},
		{`{` + https + `,"audience":[]}`, "JWT.audience: has 0 values"},
		{`{` + https + `,"audience":[""]}`, "JWT.audience[0]: is empty"},
		{`{"keys":{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}}`, "JWT.keys: has no key that can verify signatures"},
		{`{"keys":{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo","d":"nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A"}]}}`, "JWT.keys: contains a private key"},
		{`{"keys":1}`, "JWT.keys: must be a JWK set"},
		{`{"secretKey":"s","from":"X-Token"}`, `JWT.from: must be "header:NAME" or "cookie:NAME"`},
		{`{"secretKey":"s","from":"header:Host"}`, "JWT.from: does not name a header"},
		{`{"secretKey":"s","from":"cookie:a b"}`, `JWT.from: must be`},
		{`{"secretKey":"s","claimHeaders":{"Authorization":"sub"}}`, "JWT.claimHeaders.Authorization: has a special meaning"},
		{`{"secretKey":"s","claimHeaders":{"X_User":"sub"}}`, "JWT.claimHeaders.X_User: has an underscore"},
		{`{"secretKey":"s","claimHeaders":{"X-User":"sub","x-user":"sub"}}`, "JWT.claimHeaders.x-user: duplicates another header"},
		{`{"secretKey":"s","claimHeaders":{"X-User":""}}`, "JWT.claimHeaders.X-User: must be a claim name"},
		{`{"secretKey":"s","claimHeaders":{"X-User":"/a~2"}}`, "JWT.claimHeaders.X-User: is not a valid JSON Pointer"},
		{`{"secretKey":"s","scopeClaims":["roles"]}`, "warning: $['x-toastcloud-apigw']: has scopeClaims in JWT, which have no effect"},
		{`{"secretKey":"s","scopeClaims":[]}`, "JWT.scopeClaims: has 0 claims"},
		{`{"secretKey":"s","scopeClaims":"roles"}`, "JWT.scopeClaims: must be a list of 1 to 8 claims"},
		{`{"secretKey":"s","scopeClaims":["roles",""]}`, "JWT.scopeClaims[1]: must be a claim name"},
		{`{"secretKey":"s","scopeClaims":["/a~2"]}`, "JWT.scopeClaims[0]: is not a valid JSON Pointer"},
	} {
		doc, err := parseJWT(c.object, "")
		got := ""
		var problems config.Problems
		if errors.As(err, &problems) {
			got = problems[0].Path + ": " + problems[0].Message
		} else if len(doc.Warnings) > 0 {
			got = "warning: " + doc.Warnings[0].Path + ": " + doc.Warnings[0].Message
		}
		got = strings.ReplaceAll(strings.ReplaceAll(got, "$['x-toastcloud-apigw'].plugins.", ""), "['X-User']", ".X-User")
		got = strings.NewReplacer("['x-user']", ".x-user", "['X_User']", ".X_User").Replace(got)
		if !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: %q, want %q", c.object, got, c.want)
		}
	}
}

// TestJWTNeeds checks that only the newer JWT fields require a feature level.
func TestJWTNeeds(t *testing.T) {
	quota := func(by string) string {
		return `"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":1,"by":"claim:` + by + `"}]}`
	}
	for _, c := range []struct {
		object, operation string
		needs             uint32
	}{
		{`{"secretKey":"s","issuer":"me","clockSkew":1}`, quota("sub"), 0},
		{`{"secretKey":"s"}`, quota("/realm/tier"), 4},
		{`{"secretKey":"s","audience":["a"]}`, "", 4},
		{`{"secretKey":"s","from":"cookie:a"}`, "", 4},
		{`{"secretKey":"s","claimHeaders":{"X-A":"a"}}`, "", 4},
		{`{"issuer":"https://idp.example"}`, "", 4},
		{`{"secretKey":"s","scopeClaims":["roles"]}`, "", 6},
		{`{"keys":{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}}`, "", 4},
		{`{"keys":{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo","x5t":"a"}]}}`, "", 6},
	} {
		doc, err := parseJWT(c.object, c.operation)
		if err != nil || doc.Needs != c.needs {
			t.Errorf("%s %s: %v, %v, want %d", c.object, c.operation, doc, err, c.needs)
		}
	}
	for object, want := range map[string]int64{
		`{"secretKey":"s"}`: 0, `{"issuer":"https://idp.example"}`: 60, `{"issuer":"https://idp.example","clockSkew":0}`: 0, `{"issuer":"https://idp.example","clockSkew":5}`: 5,
	} {
		if doc, err := parseJWT(object, ""); err != nil || doc.API.Plugins.JWT.ClockSkew != want {
			t.Errorf("%s: %v, %v, want a clockSkew of %d", object, doc, err, want)
		}
	}
	if _, err := parseJWT(`{"secretKey":"s","claimHeaders":{"X-User":"sub"}}`, `"HEADER":{"requestHeaders":{"x-user":"me"}}`); err == nil || !strings.Contains(err.Error(), "is also in claimHeaders") {
		t.Errorf("HEADER sets a header of claims: %v", err)
	}
}
