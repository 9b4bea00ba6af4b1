package proxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"

	"github.com/tollgate/tollgate/proxy/testutil/cpubench"
)

// idp is an identity provider with one key.
type idp struct {
	*httptest.Server
	key  *ecdsa.PrivateKey
	keys []byte // its JWK set
}

func startProvider(t testing.TB) *idp {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	p := &idp{key: key}
	if p.keys, err = json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "1"}}}); err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, p.URL, p.URL+"/keys")
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(p.keys) })
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

// token is one that is good for an hour, with more claims.
func (p *idp) token(t testing.TB, more map[string]any) string {
	t.Helper()
	claims := jwt.MapClaims{"iss": p.URL, "aud": "shop", "exp": time.Now().Add(time.Hour).Unix()}
	for name, value := range more {
		claims[name] = value
	}
	token := jwt.NewWithClaims(jwt.SigningMethodES256, claims)
	token.Header["kid"] = "1"
	text, err := token.SignedString(p.key)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// pem is the provider's key as a document has it.
func (p *idp) pem(t testing.TB) string {
	t.Helper()
	der, err := x509.MarshalPKIXPublicKey(p.key.Public())
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestProviderTokens: keys come from discovery, a URL or the document, and tokens from where the
// document says.
func TestProviderTokens(t *testing.T) {
	t.Parallel()
	up, p, other := startRecorder(t, says(ok200)), startProvider(t), startProvider(t)
	g := startGateway(t, nil,
		parsed(t, "issuer", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"audience":["shop"]}`, p.URL), "GET /a"),
		parsed(t, "url", up.url(), fmt.Sprintf(`"JWT":{"jwksUrl":%q}`, p.URL+"/keys"), "GET /a"),
		parsed(t, "set", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"keys":%s}`, p.URL, p.keys), "GET /a"),
		parsed(t, "pem", up.url(), fmt.Sprintf(`"JWT":{"keys":%s}`, p.pem(t)), "GET /a"),
		parsed(t, "both", up.url(), fmt.Sprintf(`"JWT":{"providers":[{"issuer":%q},{"issuer":%q,"audience":["shop"]}]}`, other.URL, p.URL), "GET /a"),
		parsed(t, "header", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"from":"header:X-Token"}`, p.URL), "GET /a"),
		parsed(t, "cookie", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"from":"cookie:session"}`, p.URL), "GET /a"))
	good, foreign := p.token(t, nil), other.token(t, nil)
	long := p.token(t, map[string]any{"fill": strings.Repeat("x", 8<<10)})
	for _, c := range []struct {
		target, fields string
		status         int
	}{
		{"/issuer/a", "Authorization: Bearer " + good, 200}, {"/issuer/a", "Authorization: Bearer " + long, 200},
		{"/issuer/a", "Authorization: Bearer " + foreign, 401}, {"/issuer/a", "Authorization: Bearer " + p.token(t, map[string]any{"aud": "x"}), 401},
		{"/url/a", "Authorization: " + good, 200}, {"/set/a", "Authorization: " + good, 200}, {"/pem/a", "Authorization: " + good, 200},
		{"/set/a", "Authorization: " + foreign, 401}, {"/pem/a", "Authorization: " + foreign, 401},
		{"/both/a", "Authorization: " + good, 200}, {"/both/a", "Authorization: " + foreign, 200},
		{"/header/a", "X-Token: " + good, 200}, {"/header/a", "x-token: Bearer " + good, 200}, {"/header/a", "Authorization: " + good, 401},
		{"/header/a", "X-Token: " + good + "\r\nX-Token: " + foreign, 401},
		{"/cookie/a", "Cookie: a=b; session=" + good, 200}, {"/cookie/a", `Cookie: session="` + good + `"`, 200}, {"/cookie/a", "Cookie: Session=" + good, 401},
		{"/cookie/a", "Cookie: session=" + good + "; session=" + foreign, 401}, {"/cookie/a", "Cookie: session=" + good + "; session=" + good, 200},
		{"/cookie/a", "Cookie: session=", 401},
	} {
		if a := ask(t, g.addr, withFields(c.target, c.fields+"\r\n")); a == nil || a.StatusCode != c.status {
			t.Errorf("%s %.60s: %+v, want %d", c.target, c.fields, a, c.status)
		}
	}
	if age := g.metric(t, "tollgate_proxy_key_set_age_seconds", p.URL); age <= 0 || age > timeout.Seconds() {
		t.Errorf("the keys are %v s old", age)
	}
	g.deploy(t, 2, parsed(t, "url", up.url(), "", "GET /a"))
	if age := g.metric(t, "tollgate_proxy_key_set_age_seconds"); age != 0 {
		t.Errorf("nobody needs the keys, and they are %v s old", age)
	}
}

// TestClaimHeaders: the backend gets claims, and never what a client says in their headers.
func TestClaimHeaders(t *testing.T) {
	t.Parallel()
	up, p := startRecorder(t, says(ok200)), startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", up.url(), fmt.Sprintf(`"JWT":{"issuer":%q,"claimHeaders":{"X-User":"sub","X-Roles":"/realm_access/roles","X-Forwarded-Email":"email"}}`, p.URL), "GET /a"))
	token := p.token(t, map[string]any{"sub": "kim", "realm_access": map[string]any{"roles": []string{"a", "b,admin", "c"}}})
	forged := "X-USER: eve\r\nX-Roles: admin\r\nx-forwarded-email: eve@x\r\nX-Other: 1\r\nAuthorization: Bearer " + token + "\r\n"
	for range 2 { // the second token is known
		if a := ask(t, g.addr, withFields("/c/a", forged)); a == nil || a.StatusCode != 200 {
			t.Fatalf("%+v", a)
		}
	}
	for _, got := range up.requests() {
		if !strings.Contains(got, "X-Roles: a,c\r\nX-User: kim\r\n") || !strings.Contains(got, "X-Other: 1\r\n") ||
			strings.Contains(got, "eve") || strings.Contains(got, "X-Roles: admin") {
			t.Errorf("the backend gets %q", got)
		}
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": token, "X-User": "eve"}})
	if e.Request == nil || e.Request.SetHeaders["X-User"] != "kim" {
		t.Errorf("explained as %+v", e)
	}
}

// TestExplainToken: Explain names the check that fails, and fetches no keys.
func TestExplainToken(t *testing.T) {
	t.Parallel()
	p := startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", "http://up.example", fmt.Sprintf(`"JWT":{"issuer":%q,"audience":["shop"]}`, p.URL), "GET /a"))
	eventually(t, "the gateway has the keys", func() bool {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": p.token(t, nil)}})
		return e.Response == nil
	})
	for _, c := range []struct {
		claims map[string]any
		want   string
	}{
		{map[string]any{"aud": "x"}, "the token is for another audience"},
		{map[string]any{"iss": "x"}, "the token is of another issuer"},
		{map[string]any{"nbf": time.Now().Add(time.Hour).Unix()}, "the token is not valid yet"},
	} {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": p.token(t, c.claims)}})
		if e.Plugins[0].Reason != c.want || e.Response == nil || e.Response.Status != 401 {
			t.Errorf("%v: %+v, want %s", c.claims, e.Plugins[0], c.want)
		}
	}
}

// TestExplainNoKeys: Explain says why there are no keys, here that the issuer lacks a slash.
func TestExplainNoKeys(t *testing.T) {
	t.Parallel()
	p := startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", "http://up.example", fmt.Sprintf(`"JWT":{"issuer":%q}`, p.URL+"/"), "GET /a"))
	token := p.token(t, map[string]any{"iss": p.URL + "/"})
	eventually(t, "the reason is said", func() bool {
		e := g.Explain(ExplainRequest{Method: "GET", URL: "/c/a", Headers: map[string]string{"Authorization": token}})
		return e.Response != nil && e.Response.ResultCode == 50302 && strings.Contains(e.Plugins[0].Reason, "did not match the issuer URL returned by provider")
	})
}

// TestTokenAllocations: a token that was checked before costs no allocation, also where headers
// need its claims.
func TestTokenAllocations(t *testing.T) {
	p := startProvider(t)
	g := startGateway(t, nil, parsed(t, "c", blunt(t), fmt.Sprintf(`"JWT":{"issuer":%q,"claimHeaders":{"X-User":"sub"}}`, p.URL), "GET /a"))
	request := "GET /c/a HTTP/1.1\r\nAuthorization: Bearer " + p.token(t, map[string]any{"sub": "kim"}) + "\r\n" + usual[len(" HTTP/1.1\r\n"):]
	wantNoAllocations(t, cpubench.Dial(t, g.addr), "token", request, "\r\n\r\nok")
}
