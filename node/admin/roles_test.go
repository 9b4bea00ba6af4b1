package admin

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/console"
	"github.com/tollgate/tollgate/proxy"
)

// admitted says which scoped tokens may send a request.
type admitted int

const (
	noScope    admitted = iota // only unscoped tokens
	ownScope                   // also tokens whose scope includes shop
	everyScope                 // all of them, with a filtered response
)

// rights lists each request with the role that it requires and the scopes that may send it. Every route needs a row.
var rights = []struct {
	do, body string
	least    Role
	scopes   admitted
}{
	{"GET /v1/cluster", "", RoleRead, noScope},
	{"HEAD /v1/cluster", "", RoleRead, noScope},
	{"GET /v1/cluster?clocks=true", "", RoleRead, noScope},
	{"GET /v1/whoami", "", RoleMetrics, everyScope},
	{"GET /v1/cluster/self", "", RoleRead, everyScope},
	{"POST /v1/cluster/join", joinBody, RoleAdmin, noScope},
	{"POST /v1/cluster/leave", `{"id":"n1"}`, RoleAdmin, noScope},
	{"POST /v1/cluster/transfer", "", RoleAdmin, noScope},
	{"GET /v1/domains", "", RoleRead, everyScope},
	{"GET /v1/products", "", RoleRead, everyScope},
	{"GET /v1/usage?domain=shop", "", RoleRead, ownScope},
	{"POST /v1/domains", shop, RoleDeploy, ownScope},
	{"POST /v1/domains?deploy=true", shop, RoleDeploy, ownScope},
	{"POST /v1/domains?dryRun=false", shop, RoleDeploy, ownScope},
	{"POST /v1/domains?dryRun=true", shop, RoleRead, ownScope},
	{"POST /v1/domains?deploy=true&dryRun=true", shop, RoleRead, ownScope},
	{"POST /v1/apply", "{}", RoleDeploy, everyScope},
	{"POST /v1/apply?dryRun=true", "{}", RoleRead, everyScope},
	{"GET /v1/domains/shop", "", RoleRead, ownScope},
	{"GET /v1/domains/shop?deployed=true&secrets=false", "", RoleRead, ownScope},
	{"GET /v1/domains/shop?secrets=true", "", RoleAdmin, ownScope},
	{"HEAD /v1/domains/shop?secrets=true", "", RoleAdmin, ownScope},
	{"PUT /v1/domains/shop", shop, RoleDeploy, ownScope},
	{"PUT /v1/domains/shop?dryRun=true", shop, RoleRead, ownScope},
	{"DELETE /v1/domains/shop?confirm=shop", "", RoleAdmin, ownScope},
	{"POST /v1/domains/shop/deploy", "", RoleDeploy, ownScope},
	{"POST /v1/domains/shop/clone", `{"key":"shop2"}`, RoleDeploy, ownScope},
	{"GET /v1/domains/shop/quota", "", RoleRead, ownScope},
	{"POST /v1/domains/shop/quota/reset", `{"window":60}`, RoleSupport, ownScope},
	{"POST /v1/domains/shop/quota/refund", `{"caps":true}`, RoleSupport, ownScope},
	{"POST /v1/domains/shop/quota/adjust", `{"window":"month","add":5}`, RoleSupport, ownScope},
	{"POST /v1/domains/shop/quota/set", `{"by":"consumer","caller":"kim","max":5}`, RoleSupport, ownScope},
	{"POST /v1/domains/shop/quota/unset", `{"by":"consumer","caller":"kim"}`, RoleSupport, ownScope},
	{"GET /v1/domains/shop/consumers", "", RoleRead, ownScope},
	{"POST /v1/domains/shop/consumers", `{"consumers":[{"id":"kim"}]}`, RoleSupport, ownScope},
	{"POST /v1/domains/shop/consumers?dryRun=true", `{"consumers":[{"id":"kim"}]}`, RoleSupport, ownScope},
	{"POST /v1/domains/shop/move", `{"to":"partners"}`, RoleSupport, ownScope},
	{"GET /v1/domains/shop/consumers/kim", "", RoleRead, ownScope},
	{"PUT /v1/domains/shop/consumers/kim", `{"plan":"pro"}`, RoleSupport, ownScope},
	{"DELETE /v1/domains/shop/consumers/kim", "", RoleSupport, ownScope},
	{"POST /v1/domains/shop/consumers/kim/keys", "", RoleSupport, ownScope},
	{"POST /v1/domains/shop/consumers/kim/keys/rotate", "", RoleSupport, ownScope},
	{"PUT /v1/domains/shop/consumers/kim/keys/tg_12345678", `{"name":"ci"}`, RoleSupport, ownScope},
	{"DELETE /v1/domains/shop/consumers/kim/keys/tg_12345678", "", RoleSupport, ownScope},
	{"GET /v1/domains/shop/consumers/kim/balance", "", RoleRead, ownScope},
	{"POST /v1/domains/shop/consumers/kim/balance", `{"id":"invoice-1","amount":5}`, RoleSupport, ownScope},
	{"POST /v1/domains/shop/consumers/kim/balance/refund", "", RoleSupport, ownScope},
	{"GET /v1/domains/shop/balances", "", RoleRead, ownScope},
	{"POST /v1/domains/shop/balances/refund", "", RoleSupport, ownScope},
	{"GET /v1/consumers?search=kim", "", RoleRead, everyScope},
	{"GET /v1/domains/shop/consumers/kim/status", "", RoleRead, ownScope},
	{"GET /v1/domains/shop/summary", "", RoleRead, ownScope},
	{"GET /v1/domains/shop/statement", "", RoleRead, ownScope},
	{"GET /v1/domains/shop/diff", "", RoleRead, ownScope},
	{"GET /v1/domains/shop/revisions", "", RoleRead, ownScope},
	{"GET /v1/domains/shop/revisions/2", "", RoleRead, ownScope},
	{"GET /v1/domains/shop/revisions/2?secrets=true", "", RoleAdmin, ownScope},
	{"POST /v1/domains/shop/deploy", `{"revision":2}`, RoleDeploy, ownScope},
	{"GET /v1/domains/shop/stats?step=60", "", RoleRead, ownScope},
	{"GET /v1/domains/shop/rejections?caller=kim", "", RoleRead, ownScope},
	{"GET /v1/regions", "", RoleRead, noScope},
	{"DELETE /v1/regions/ap", "", RoleAdmin, noScope},
	{"GET /v1/audit", "", RoleRead, everyScope},
	{"GET /v1/secrets", "", RoleRead, noScope},
	{"PUT /v1/secrets/openai", `{"value":"x"}`, RoleAdmin, noScope},
	{"DELETE /v1/secrets/openai", "", RoleAdmin, noScope},
	{"GET /v1/backup", "", RoleAdmin, noScope},
	{"POST /v1/restore?confirm=true", backupFile, RoleAdmin, noScope},
	{"GET /v1/overview", "", RoleRead, everyScope},
	{"GET /v1/certificates", "", RoleRead, everyScope},
	{"GET /v1/events/recent", "", RoleRead, everyScope},
	{"POST /v1/explain", `{"method":"GET","url":"/shop/x"}`, RoleRead, ownScope},
	{"GET /metrics", "", RoleMetrics, everyScope},
	{"GET /v1/events", "", RoleRead, everyScope},
}

// included spells out which roles each role includes, independently of Role.allows.
var included = map[Role][]Role{
	RoleMetrics: {RoleMetrics},
	RoleRead:    {RoleMetrics, RoleRead},
	RoleSupport: {RoleMetrics, RoleRead, RoleSupport},
	RoleDeploy:  {RoleMetrics, RoleRead, RoleDeploy},
	RoleAdmin:   {RoleMetrics, RoleRead, RoleSupport, RoleDeploy, RoleAdmin},
}

// sendAs sends a request with a token of kim's, given the first word of its line in the token file.
func sendAs(t *testing.T, cfg Config, grant, do, body string) *httptest.ResponseRecorder {
	t.Helper()
	tokens, err := ParseTokens(grant + " kim " + token)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Tokens = func() *Tokens { return tokens }
	method, target, _ := strings.Cut(do, " ")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if target == api.EventsPath { // the stream would never end
		cancel()
	}
	r := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+token)
	w := httptest.NewRecorder()
	New(cfg).ServeHTTP(w, r)
	return w
}

// TestRoles sends every request, under both of its paths, with every role and scope. It must either succeed, or have
// no effect and get a 403 that says what the token lacks.
func TestRoles(t *testing.T) {
	scopes := map[string]admitted{"": noScope, ":shop*,partners": ownScope, ":*": ownScope, ":other-*,sho,hop": everyScope}
	for _, right := range rights {
		for _, do := range slices.Compact([]string{right.do, strings.Replace(right.do, api.DomainsPath, apisPath, 1)}) {
			for _, role := range roles {
				for scope, needs := range scopes {
					fake := newFake()
					fake.explanation = shopExplained
					control := Control(fake)
					if strings.HasSuffix(do, "/quota/set") || strings.HasSuffix(do, "/quota/unset") {
						control = overriding{fake}
					}
					w := sendAs(t, Config{Control: control, Gatherer: prometheus.NewRegistry()}, string(role)+scope, do, right.body)
					hasRole, hasScope := slices.Contains(included[role], right.least), right.scopes >= needs
					got := w.Body.String()
					lacks := func(needed Role) bool {
						return got == failed(40300, fmt.Sprintf("this requires the %s role, but kim's token has the %s role", needed, role))
					}
					// An import is first checked against the dry run's role, so the error may name the lesser one.
					explained := !hasRole && (lacks(right.least) || role == RoleMetrics && lacks(RoleRead)) ||
						!hasScope && strings.Contains(got, "but kim's token is limited to "+scope[1:])
					// Only explain has to ask the node which API a request is about.
					asked := slices.DeleteFunc(fake.calls, func(call string) bool { return hasRole && strings.HasPrefix(call, "explain ") })
					if hasRole && hasScope && w.Code != http.StatusOK || !(hasRole && hasScope) && (w.Code != http.StatusForbidden || !explained || len(asked) > 0) {
						t.Errorf("%s by %s%s: %d %s, asked %v", do, role, scope, w.Code, got, asked)
					}
				}
			}
		}
	}
}

var shopExplained = proxy.Explanation{API: &proxy.ExplainedAPI{Key: "shop"}}

// TestEveryRouteHasRights fails if a route that needs a token is missing from the rights table.
func TestEveryRouteHasRights(t *testing.T) {
	mux := New(Config{Control: newFake(), Gatherer: prometheus.NewRegistry()}).(*server).mux
	seen := map[string]bool{}
	for _, right := range rights {
		method, target, _ := strings.Cut(right.do, " ")
		_, pattern := mux.Handler(httptest.NewRequest(method, target, nil))
		seen[method+" "+pattern] = true
	}
	public := []string{api.HealthPath, api.ReadyPath, console.Path}
	for _, c := range Calls() {
		if !seen[c.Method+" "+c.Path] && !slices.Contains(public, c.Path) {
			t.Errorf("%s %s is not listed in rights", c.Method, c.Path)
		}
	}
}

func TestUnknownRolesAllowNothing(t *testing.T) {
	for _, needed := range roles {
		if Role("").allows(needed) || roleNode.allows(needed) || Role("root").allows(needed) {
			t.Errorf("a caller without a role may do what requires %s", needed)
		}
	}
}

func TestScopes(t *testing.T) {
	for _, bad := range []string{"deploy:", "deploy:a,", "deploy:,a", "deploy:a:b", "deploy:shop/*", "deploy:sh?p", ":shop", "root:shop"} {
		if _, err := ParseTokens(bad + " kim " + token); err == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
	w := sendAs(t, Config{Control: newFake()}, "support:shop-*,cart", "GET /v1/whoami", "")
	if want := `{"name":"kim","role":"support","scope":"shop-*,cart"}`; w.Body.String() != want {
		t.Errorf("got %s, want %s", w.Body, want)
	}
	for name, want := range map[string]bool{
		"shop-eu": true, "shop-": true, "cart": true, "a-test": true, "shop-*": true, "shop-*-v2": true, "*-test": true,
		"shop": false, "Shop-eu": false, "carts": false, "": false, "*": false, "shop*": false, "cart*": false, "*-test*": false, "ratelimit~a-test": false,
	} {
		if got := Scope("shop-*,cart,*-test").Includes(name); got != want {
			t.Errorf("includes %q: %t", name, got)
		}
	}
}
