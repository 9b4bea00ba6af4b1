package proxy

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// seller is a gateway whose consumers come from a real catalog. Each consumer's key is tg_ and its ID.
type seller struct {
	*gateway
	t     *testing.T
	state *catalog.State
	api   *config.API
	// serial is the latest product's serial number. The API is never deployed again.
	serial uint64
}

type catalogKeys struct{ *catalog.Callers }

func (k catalogKeys) Caller(domain string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	return k.ByKey(domain, key)
}

func (k catalogKeys) CallerByClaim(domain, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess) {
	return k.ByClaim(domain, issuer, claim, value)
}

const (
	keyOrToken = "auth: {apiKey: {}, jwt: {secretKey: s}, require: apiKey or jwt}"
	mapsPlans  = "scopes: read, plans: {pro: {scopes: export}}"
)

// startSeller serves the API geo with the given keys, and the product maps. The consumers free and pro belong to the
// product, and own and staff to the API.
func startSeller(t *testing.T, backend string, keys ...string) *seller {
	s := &seller{t: t, state: catalog.NewState(), api: nativeAPI(t, "geo", backend, keys...)}
	s.gateway = startGateway(t, func(c *Config) { c.Keys = catalogKeys{s.state.Callers()} })
	s.store(config.Draft{Key: "geo", Document: []byte("{}")})
	s.sell(mapsPlans)
	for _, c := range []catalog.ConsumerCommand{
		{Owner: "maps", ID: "free", Claim: "free"}, {Owner: "maps", ID: "pro", Plan: "pro", Claim: "pro"}, {Owner: "maps", ID: "guest", Plan: "staff"},
		{Owner: "geo", ID: "own", Plan: "pro"}, {Owner: "geo", ID: "staff", Plan: "staff"},
	} {
		s.put(c)
		s.change(catalog.ConsumerCommand{Op: catalog.AddKey, Owner: c.Owner, ID: c.ID, Prefix: "tg_", Digest: sha256.Sum256([]byte("tg_" + c.ID))})
	}
	return s
}

func (s *seller) store(d config.Draft) {
	s.t.Helper()
	if _, err := s.state.Apply(catalog.Put(d, true), 1); err != nil {
		s.t.Fatal(err)
	}
}

func (s *seller) put(c catalog.ConsumerCommand) {
	s.t.Helper()
	c.Op = catalog.PutConsumer
	s.change(c)
}

func (s *seller) change(c catalog.ConsumerCommand) {
	s.t.Helper()
	if err := s.state.ApplyConsumer(c, 1, false); err != nil {
		s.t.Fatal(err)
	}
}

// storeProduct deploys the product in the catalog only, as on a node whose routes lag behind.
func (s *seller) storeProduct(keys string) *config.API {
	s.t.Helper()
	doc, err := native.Parse([]byte("products: {maps: {apis: geo, consumerClaim: {issuer: idp, claim: client_id}, "+keys+"}}"), reader.Options{})
	if err != nil {
		s.t.Fatal(err)
	}
	s.store(doc.Draft())
	return doc.API
}

func (s *seller) sell(keys string) {
	s.t.Helper()
	s.serial++
	if err := s.Publish([]Deployment{{API: s.api, Serial: 1}, {API: s.storeProduct(keys), Serial: s.serial}}); err != nil {
		s.t.Fatal(err)
	}
}

func keyOfConsumer(id string) string { return "X-Api-Key: tg_" + id + "\r\n" }

// accessCase is a request, and its error code or 0.
type accessCase struct {
	path, fields string
	want         int
}

// want checks the requests' responses, and that explain agrees.
func (s *seller) want(cases ...accessCase) {
	s.t.Helper()
	for i, c := range cases {
		raw := withFields("/geo"+c.path, c.fields)
		if a := ask(s.t, s.addr, raw); a.code() != c.want || a.StatusCode != cmp.Or(c.want/100, http.StatusOK) && c.want > 40000 {
			s.t.Errorf("case %d, %s with %.40q: got %s, want error %d", i, c.path, c.fields, a.raw, c.want)
		}
		request, _ := pretended(raw)
		if e := s.Explain(request); (e.Response == nil) != (c.want == 0) || e.Response != nil && e.Response.ResultCode != c.want {
			s.t.Errorf("case %d, %s with %.40q: explained as %+v, want error %d", i, c.path, c.fields, e.Plugins, c.want)
		}
	}
}

func TestScopesOfKeys(t *testing.T) {
	t.Parallel()
	s := startSeller(t, requestLineBackend(t), keyOrToken, "plans: {staff: {scopes: export}}", "routes:",
		"  /read: {scopes: read}", "  /export: {scopes: export}", "  /all: {scopes: [read, export]}",
		"  /key: {auth: apiKey, scopes: export}", "  /token: {auth: jwt, scopes: export}", "  /both: {auth: apiKey and jwt, scopes: export}")
	free, pro := keyOfConsumer("free"), keyOfConsumer("pro")
	plain, scoped := tokenOf(t, "idp", "stranger"), tokenOf(t, "idp", "stranger", "scope", "export")
	s.want([]accessCase{
		{"/", free, 0}, {"/read", free, 0}, {"/export", free, 40302}, {"/all", free, 40302}, {"/all", pro, 0}, {"/export", "", 40100},
		// Each owner's plans apply only to its own consumers.
		{"/export", keyOfConsumer("staff"), 0}, {"/export", keyOfConsumer("guest"), 40302}, {"/export", keyOfConsumer("own"), 40302}, {"/read", keyOfConsumer("own"), 40302},
		{"/export", scoped, 0}, {"/export", plain, 40302}, {"/export", free + scoped, 0}, {"/export", pro + plain, 0},
		{"/key", free + scoped, 40302}, {"/token", pro + plain, 40302},
		{"/both", free + scoped, 0}, {"/both", pro + plain, 40302},
		// A token that stands in for a key gets its consumer's scopes, unless the rule needs the token itself.
		{"/key", tokenOf(t, "idp", "pro"), 0}, {"/export", tokenOf(t, "idp", "pro"), 0}, {"/key", tokenOf(t, "idp", "free", "scope", "export"), 40302},
		{"/both", tokenOf(t, "idp", "pro"), 40302}, {"/token", tokenOf(t, "idp", "pro"), 40302},
	}...)
	for fields, want := range map[string]string{free: "", tokenOf(t, "idp", "free"): `Bearer realm="geo", error="insufficient_scope", scope="export"`} {
		if got := ask(t, s.addr, withFields("/geo/export", fields)).Header.Get("WWW-Authenticate"); got != want {
			t.Errorf("with %.20q, the challenge is %q", fields, got)
		}
	}
	request, _ := pretended(withFields("/geo/export", free))
	if text := fmt.Sprint(s.Explain(request).Plugins); !strings.Contains(text, "which has no plan, is not granted the scope export") {
		t.Errorf("explained as %s", text)
	}

	s.sell("scopes: export")
	s.want(accessCase{"/export", free, 0}, accessCase{"/read", pro, 40302})
	if _, err := s.state.Apply(catalog.Move("geo", "maps"), 1); err != nil {
		t.Fatal(err)
	}
	s.sell(mapsPlans)
	s.want(accessCase{"/export", keyOfConsumer("staff"), 40302}, accessCase{"/export", keyOfConsumer("own"), 0})
}

func TestScopesOfNarrowedKeys(t *testing.T) {
	t.Parallel()
	s := startSeller(t, requestLineBackend(t), keyOrToken, "routes:",
		"  /read: {scopes: read}", "  /export: {scopes: export}", "  /admin: {scopes: admin}", "  /both: {auth: apiKey and jwt, scopes: export}")
	s.change(catalog.ConsumerCommand{
		Op: catalog.AddKey, Owner: "maps", ID: "pro", Prefix: "tg_n", Digest: sha256.Sum256([]byte("tg_narrow")),
		Key: catalog.KeySettings{Scopes: []string{"admin", "read"}},
	})
	narrow, scoped := keyOfConsumer("narrow"), tokenOf(t, "idp", "pro", "scope", "export")
	s.want([]accessCase{
		{"/", narrow, 0}, {"/read", narrow, 0}, {"/export", narrow, 40302}, {"/admin", narrow, 40302}, {"/export", keyOfConsumer("pro"), 0},
		{"/export", narrow + tokenOf(t, "idp", "pro"), 40302}, {"/both", narrow + scoped, 40302}, {"/both", keyOfConsumer("pro") + scoped, 0},
	}...)
}

func TestScopesKeepSignatures(t *testing.T) {
	t.Parallel()
	s := startSeller(t, requestLineBackend(t), "auth: {apiKey: {}, hmac: {secretKey: s, clockSkew: none}, require: apiKey and hmac}", "scopes: export")
	const stamp = "2026-01-01T00:00:00Z"
	signed := "X-TC-Timestamp: " + stamp + "\r\nAuthorization: " + hmacsign.Sign("s", "GET", "/geo/x", stamp) + "\r\n"
	s.want([]accessCase{{"/x", keyOfConsumer("pro") + signed, 0}, {"/x", keyOfConsumer("pro"), 20001}, {"/x", keyOfConsumer("free") + signed, 40302}, {"/x", signed, 40100}}...)
}

func TestScopesOfTools(t *testing.T) {
	t.Parallel()
	const tools = "mcp: {tools: {search: {}, dump: {scopes: export}}}"
	s := startSeller(t, requestLineBackend(t), keyOrToken,
		"routes: {/**: {serve: false}, /any: {"+tools+"}, /key: {auth: apiKey, "+tools+"}, /token: {auth: jwt, "+tools+"}, /both: {auth: apiKey and jwt, "+tools+"}}")
	free, pro := keyOfConsumer("free"), keyOfConsumer("pro")
	plain, scoped := tokenOf(t, "idp", "stranger"), tokenOf(t, "idp", "stranger", "scope", "export")
	for i, c := range []accessCase{
		{"/any", pro, 0}, {"/any", free, 40302}, {"/any", scoped, 0}, {"/any", plain, 40302}, {"/any", tokenOf(t, "idp", "pro"), 0},
		{"/key", pro, 0}, {"/key", free + scoped, 40302}, {"/key", tokenOf(t, "idp", "free", "scope", "export"), 40302},
		{"/token", tokenOf(t, "idp", "pro"), 40302}, {"/both", pro + plain, 40302}, {"/both", free + scoped, 0},
	} {
		for tool, want := range map[string]int{"search": 0, "dump": c.want} {
			body := toolCall(tool)
			a := ask(t, s.addr, fmt.Sprintf("POST /geo%s HTTP/1.1\r\nHost: h\r\n%sContent-Length: %d\r\n\r\n%s", c.path, c.fields, len(body), body))
			if a.code() != want || (a.Header.Get("X-Got") != "") != (want == 0) {
				t.Errorf("case %d, %s at %s: got %s", i, tool, c.path, a.raw)
			}
		}
	}
}

func TestExclusiveProduct(t *testing.T) {
	t.Parallel()
	s := startSeller(t, requestLineBackend(t), keyOrToken, "routes: {/open: {auth: none}, /optional: {auth: apiKey or none}}")
	own := keyOfConsumer("own")
	s.want(accessCase{"/", own, 0})
	s.storeProduct("exclusive: true") // it applies before the routes are rebuilt
	s.want([]accessCase{
		{"/", own, 40306}, {"/optional", own, 40306}, {"/open", own, 0}, {"/optional", "", 0},
		{"/", keyOfConsumer("free"), 0}, {"/", tokenOf(t, "idp", "stranger"), 0},
	}...)
	s.sell("exclusive: false")
	s.want(accessCase{"/", own, 0})
}

func TestStreamsEndWithTheirAccess(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		consumer string
		change   func(*seller)
	}{
		"downgrade":  {"pro", func(s *seller) { s.put(catalog.ConsumerCommand{Owner: "maps", ID: "pro"}) }},
		"lost grant": {"pro", func(s *seller) { s.sell("scopes: read") }},
		"exclusive":  {"staff", func(s *seller) { s.sell(mapsPlans + ", exclusive: true") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startSeller(t, echoServer(t).URL, "auth: apiKey", "plans: {staff: {scopes: export}}", "routes: {/export: {scopes: export}, /read: {scopes: read}}")
			open := func(path, consumer string) *websocket.Conn {
				conn, _, err := websocket.Dial(t.Context(), "ws://"+s.addr+"/geo"+path, &websocket.DialOptions{HTTPHeader: http.Header{"X-Api-Key": {"tg_" + consumer}}})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = conn.CloseNow() })
				echo(t, conn, "hello")
				return conn
			}
			unaffected := open("/read", "pro") // first, so that it is also verified first
			open("/export", c.consumer)
			c.change(s)
			poll.Until(t, "a tunnel has ended", func() error {
				got := s.metric(t, "tollgate_proxy_upgraded_connections")
				return poll.That(got < 2, got)
			})
			echo(t, unaffected, "still here")
		})
	}
}
