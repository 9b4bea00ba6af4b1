package proxy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/catalog"
)

// selfSecured is a domain whose document says which credentials each endpoint needs.
func selfSecured(t *testing.T, url string, endpoints map[string]string) *catalog.Domain {
	t.Helper()
	var paths []string
	for path, security := range endpoints {
		paths = append(paths, fmt.Sprintf(`%q:{"get":{"security":%s}}`, path, security))
	}
	doc, err := catalog.Parse(fmt.Appendf(nil, `{"openapi":"3.0.3","info":{"title":"t"},"servers":[{"url":"/k"}],
		"x-toastcloud-apigw":{"security":"document","plugins":{"HTTP_PROXY":{"url":%q},
			"JWT":{"secretKey":"s","claimHeaders":{"X-User":"sub"},"scopeClaims":["scope","scp","permissions"]},"API_KEY":{}}},
		"components":{"securitySchemes":{"token":{"type":"http","scheme":"bearer"},"key":{"type":"apiKey","in":"header","name":"X-Api-Key"}}},
		"paths":{%s}}`, url, strings.Join(paths, ",")), catalog.ParseOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return doc.Domain
}

func TestSecurityOfTheDocument(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.Keys = consumers{} }, selfSecured(t, up.url(), map[string]string{
		"/public": `[]`, "/token": `[{"token":[]}]`, "/optional": `[{},{"token":[]}]`, "/any": `[{}]`,
		"/either": `[{"token":["write"]},{"key":[]}]`, "/both": `[{"token":[],"key":[]}]`,
	}))
	issue := func(secret string, claims map[string]any) string {
		token, err := jwtauth.Issue(secret, "", time.Hour, time.Now(), claims)
		if err != nil {
			t.Fatal(err)
		}
		return "Authorization: Bearer " + token + "\r\n"
	}
	const key, wrongKey = "X-Api-Key: tg_kim\r\n", "X-Api-Key: nobody\r\n"
	reader := issue("s", map[string]any{"sub": "me", "scope": "read"})
	writer := issue("s", map[string]any{"sub": "me", "scp": []string{"read", "write"}})
	permitted := issue("s", map[string]any{"sub": "me", "scope": "openid", "permissions": []string{"write"}}) // as Auth0 does
	forged := issue("other", map[string]any{"sub": "me", "scope": "write"})
	const bearer, apiKey = `Bearer realm="k"`, `ApiKey realm="k", header="X-Api-Key"`
	for _, tc := range []struct {
		path, fields string
		code         int
		challenge    string // its beginning
	}{
		{"/public", "", 0, ""},
		{"/public", forged + wrongKey, 0, ""}, // nobody looks at them
		{"/token", "", 20002, bearer},
		{"/token", key, 20002, bearer},
		{"/token", forged, 20002, bearer + `, error="invalid_token"`},
		{"/token", reader, 0, ""},
		{"/optional", "", 0, ""},
		{"/optional", reader, 0, ""},
		{"/optional", forged, 20002, bearer + `, error="invalid_token"`},
		{"/any", "", 0, ""},
		{"/any", key, 0, ""},
		{"/any", wrongKey, 40100, apiKey},
		{"/either", "", 20002, bearer + ", " + apiKey},
		{"/either", key, 0, ""},
		{"/either", key + forged, 0, ""},
		{"/either", writer, 0, ""},
		{"/either", permitted, 0, ""},
		{"/either", reader, 40302, bearer + `, error="insufficient_scope", scope="write"`},
		{"/either", wrongKey, 40100, apiKey},
		{"/both", key, 20002, bearer},
		{"/both", reader, 40100, apiKey},
		{"/both", reader + key, 0, ""},
	} {
		t.Run(tc.path+" "+fmt.Sprint(tc.code), func(t *testing.T) {
			up.requests() // of before
			a := ask(t, g.addr, withFields("/k"+tc.path, "X-User: forged\r\nX-Consumer-Id: forged\r\n"+tc.fields))
			if a.code() != tc.code || !strings.HasPrefix(a.Header.Get("WWW-Authenticate"), tc.challenge) {
				t.Errorf("got %d, %s; want %d, %s", a.code(), a.Header.Get("WWW-Authenticate"), tc.code, tc.challenge)
			}
			got := up.requests()
			if tc.code != 0 {
				if len(got) > 0 {
					t.Errorf("the backend got a request that was refused")
				}
				return
			}
			if len(got) != 1 || strings.Contains(got[0], "forged") || strings.Contains(got[0], "X-Api-Key") {
				t.Errorf("the backend got %q", got)
			}
			if said := strings.Contains(got[0], "X-User: me"); said != (tc.fields == reader || tc.fields == writer || tc.fields == permitted || tc.fields == reader+key) {
				t.Errorf("the backend learns the user: %v", said)
			}
			e := g.Explain(ExplainRequest{Method: "GET", URL: "/k" + tc.path, Headers: headersOf(tc.fields)})
			if e.Response != nil {
				t.Errorf("explain: %+v", e.Plugins)
			}
		})
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/k/either", Headers: headersOf(reader)})
	if e.Response == nil || e.Response.ResultCode != 40302 || !strings.Contains(e.Plugins[0].Reason, "write") {
		t.Errorf("explain of a missing scope: %+v", e)
	}
}

func headersOf(fields string) map[string]string {
	headers := map[string]string{}
	for line := range strings.Lines(fields) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		headers[name] = value
	}
	return headers
}
