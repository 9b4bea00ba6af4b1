package admin

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// examples runs the files in testdata/native against a cluster. A local server stands in for every backend and
// identity provider that they name.
type examples struct {
	nodes   []*nodetest.Node
	server  string
	signing ed25519.PrivateKey
	// sent counts the requests, which go to the nodes in turn.
	sent int
}

const exampleRealm = "/realms/shop"

func newExamples(t *testing.T, c *nodetest.Cluster) *examples {
	public, private, _ := ed25519.GenerateKey(nil)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case exampleRealm + "/.well-known/openid-configuration":
			fmt.Fprintf(w, `{"issuer":"http://%s%s","jwks_uri":"http://%[1]s/keys"}`, r.Host, exampleRealm)
		case "/keys":
			fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k","x":%q}]}`, base64.RawURLEncoding.EncodeToString(public))
		case "/v1/chat/completions":
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"auth":%q,"usage":{"prompt_tokens":100,"completion_tokens":100}}`, r.Header.Get("Authorization"))
		default:
			fmt.Fprintf(w, "%s %s %s", r.Method, r.RequestURI, r.Header.Get("X-User"))
		}
	}))
	t.Cleanup(s.Close)
	c.Raised()
	return &examples{nodes: c.Nodes, server: s.URL, signing: private}
}

var exampleServer = regexp.MustCompile(`http://(127\.0\.0\.1|10\.0\.0\.\d):\d+|https://(models|login)\.example`)

// deploy deploys a file's entries, and deletes them when the test ends.
func (e *examples) deploy(t *testing.T, name string, at *nodetest.Node) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", "native", name))
	if err != nil {
		t.Fatal(err)
	}
	seen := 0
	text = exampleServer.ReplaceAllFunc(text, func([]byte) []byte {
		seen++
		if name == "plugins.yaml" { // targets must differ
			return fmt.Appendf(nil, "%s/%d", e.server, seen)
		}
		return []byte(e.server)
	})
	file, err := assembly.Assemble(overlay.File{Name: name, Text: text}, map[string]string{"PROVIDER_KEY": "secret"}, assembly.Directory("testdata/native"))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range file.Entries {
		var saved struct{ Key string }
		e2e.Admin(t, at, "POST", "/v1/domains?deploy=true", string(entry.Text)).Into(t, &saved)
		t.Cleanup(func() {
			e2e.Admin(t, at, "DELETE", "/v1/domains/"+saved.Key+"?confirm="+saved.Key, "").WantStatus(t, 200)
		})
	}
}

// key creates a consumer and returns its API key.
func (e *examples) key(t *testing.T, of, consumer, fields string) string {
	t.Helper()
	var made struct{ Key string }
	path := "/v1/domains/" + of + "/consumers/" + consumer
	e2e.Admin(t, e.nodes[0], "PUT", path, fields).WantStatus(t, 200)
	e2e.Admin(t, e.nodes[0], "POST", path+"/keys", "").Into(t, &made)
	return made.Key
}

// token returns an Authorization value.
func (e *examples) token(t *testing.T, audience, scope string) string {
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
		"iss": e.server + exampleRealm, "aud": audience, "sub": "kim", "scope": scope, "exp": time.Now().Add(time.Hour).Unix(),
	})
	token.Header["kid"] = "k"
	signed, err := token.SignedString(e.signing)
	if err != nil {
		t.Fatal(err)
	}
	return "Bearer " + signed
}

// want sends a request such as "GET /a" or "POST /a BODY", and checks the status and part of the body.
func (e *examples) want(t *testing.T, request string, status int, part string, headers ...string) (r e2e.Response) {
	t.Helper()
	e.sent++
	words := append(strings.SplitN(request, " ", 3), "")
	poll.Until(t, "the keys and regions are ready", func() error {
		rq, err := http.NewRequest(words[0], "http://"+e.nodes[e.sent%len(e.nodes)].ProxyAddr()+words[1], strings.NewReader(words[2]))
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(headers); i += 2 {
			rq.Header.Set(headers[i], headers[i+1])
		}
		rq.Host = rq.Header.Get("Host")
		if r, err = e2e.Send(e2e.Client, rq); err != nil {
			t.Fatal(err)
		}
		return poll.That(r.Status != http.StatusServiceUnavailable, r)
	})
	if r.Status != status || !strings.Contains(r.Body, part) {
		t.Errorf("%s: got %v, want %d %s", request, r, status, part)
	}
	return r
}

func TestNativeExamples(t *testing.T) {
	t.Parallel()
	e := newExamples(t, nodetest.Start(t, 3))
	run := func(name string, check func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			e.deploy(t, name+".yaml", e.nodes[1])
			check(t)
		})
	}
	run("start", func(t *testing.T) {
		e.want(t, "POST /shop/orders", 201, "ordered")
		e.want(t, "POST /shop/orders/", 201, "ordered")
		if r := e.want(t, "POST /shop/orders", 429, "20004"); r.Header.Get("Retry-After") == "" {
			t.Error("Retry-After is missing")
		}
		e.want(t, "POST /shop/ORDERS", 400, "40000")
		e.want(t, "POST /shop/orders;a", 400, "40000")
		e.want(t, "PROPFIND /shop/orders", 200, "PROPFIND /orders")
	})
	run("publish", func(t *testing.T) {
		for range 100 {
			e.want(t, "GET /orders/orders/7", 200, "GET /orders/7")
		}
		if r := e.want(t, "GET /orders/orders/8", 429, "20004"); r.Header.Get("RateLimit") == "" {
			t.Errorf("the RateLimit header is missing: %v", r.Header)
		}
		e.want(t, "GET /orders/orders", 200, "GET /orders")
		e.want(t, "GET /orders/chat", 200, "GET /chat")
		e.want(t, "GET /orders/other", 404, "40401")
	})
	run("quotas", func(t *testing.T) {
		e.want(t, "GET /reports/daily", 200, "GET /daily")
		e.want(t, "HEAD /reports/daily", 200, "")
		e.want(t, "HEAD /reports/daily/", 429, "")
		e.want(t, "GET /reports/weekly", 404, "40401")
	})
	run("products", func(t *testing.T) {
		kim, lee := e.key(t, "partners", "kim", `{"labels":{"organisation":"a"}}`), e.key(t, "partners", "lee", `{"plan":"team"}`)
		e.want(t, "GET /shop/a", 401, "40100")
		for i, status := range []int{200, 200, 200, 429} {
			path := []string{"GET /shop/a", "GET /chat/a"}[i%2]
			e.want(t, path, status, "", "X-Api-Key", kim)
			e.want(t, path, 200, "GET /a", "X-Api-Key", lee)
		}
	})
	run("budgets", func(t *testing.T) {
		key := []string{"X-Api-Key", e.key(t, "chat", "kim", `{}`), "Content-Type", "application/json"}
		const complete = `POST /chat/v1/chat/completions {"max_tokens":100}`
		e.want(t, `POST /chat/v1/chat/completions {}`, 429, "20004", key...) // the default reservation exceeds the budget
		e.want(t, complete, 200, "Bearer secret", key...)
		e.want(t, complete, 200, "Bearer secret", key...)
		e.want(t, `POST /chat/v1/chat/completions {"max_tokens":50}`, 429, "20004", key...)
		e.want(t, "GET /chat/v1/models", 404, "40401", key...)
	})
	run("existing", func(t *testing.T) {
		const host = "api.shop.example"
		for range 3 { // the limit is only a shadow
			e.want(t, "GET /v1", 200, "GET /v1 ", "Host", host, "Authorization", e.token(t, "shop-api", ""))
		}
		e.want(t, "GET /v1/a", 401, "20002", "Host", host, "Authorization", e.token(t, "other", ""))
		e.want(t, "GET /shop/a", 404, "40400")
	})
	run("clients", func(t *testing.T) {
		key := e.key(t, "members", "kim", `{}`)
		e.want(t, "GET /members/health", 200, "GET /health")
		e.want(t, "GET /members/a", 401, "")
		e.want(t, "GET /members/a", 200, "GET /a", "X-Shop-Key", key)
		e.want(t, "GET /members/orders/7", 401, "", "X-Shop-Key", key)
		e.want(t, "GET /members/Orders/7", 400, "40000", "X-Shop-Key", key)
		e.want(t, "GET /members/orders/7", 403, "40302", "Authorization", e.token(t, "shop-api", ""))
		e.want(t, "GET /members/orders/7", 200, "GET /orders/7 kim", "Authorization", e.token(t, "shop-api", "orders:read"))
	})
}

// TestNativeRegionsExample runs the example that shares a limit between three regions.
func TestNativeRegionsExample(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts five nodes")
	}
	regions := e2e.StartRegions(t, map[string]int{"eu": 3, "us": 1, "ap": 1}, func(cfg *nodetest.Config) {
		cfg.TrustedProxies = []string{"127.0.0.0/8"}
	})
	e := newExamples(t, regions["eu"])
	for _, c := range regions {
		c.Raised()
		e.deploy(t, "plugins.yaml", c.Nodes[0])
	}
	allowed := []string{"X-Api-Key", e.key(t, "world", "kim", `{}`), "X-Forwarded-For", "192.0.2.7", "Origin", "https://app.example"}
	e.want(t, "GET /world/a", 403, "40300", allowed[:2]...)
	e.want(t, "GET /world/a", 401, "40100", allowed[2:]...)
	for range 3 {
		r := e.want(t, "GET /world/reports/daily", 200, "GET /3/daily", allowed...)
		if r.Header.Get("Cache-Control") != "no-store" || r.Header.Get("Access-Control-Allow-Origin") != "https://app.example" {
			t.Errorf("got the headers %v", r.Header)
		}
	}
	e.want(t, "GET /world/a", 200, "/a", allowed...)
	e.want(t, "OPTIONS /world/a", 200, "", "Origin", "https://app.example", "Access-Control-Request-Method", "PROPFIND")
}
