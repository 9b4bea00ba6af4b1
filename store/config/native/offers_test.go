package native_test

import (
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/overlay"
)

const sellersFile = `apis:
  geo:
    backend: http://127.0.0.1:3000
    auth: apiKey
    routes:
      GET /export: {scopes: export}
      POST /login: {auth: none, limits: {max: 5, per: 15m, by: ip, statuses: 401}}
products:
  maps:
    apis: geo
    exclusive: true
    limits:
      - {max: 1000, per: month, by: consumer, statuses: 2xx}
      - {max: 10, per: s, burst: 10, by: key, wait: 2s}
    plans:
      pro: {limits: unlimited/month, scopes: export}
`

func TestSellersFile(t *testing.T) {
	if err := native.ValidateYAML(t, native.CompileSchema(t), sellersFile); err != nil {
		t.Error(err)
	}
	file, err := assembly.Assemble(overlay.File{Name: assembly.DefaultName, Text: []byte(sellersFile)}, nil, assembly.ConfigMap{})
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range file.Entries {
		doc := native.MustParse(t, string(e.Text))
		draft := doc.Draft()
		if err := draft.Check(); err != nil || doc.Warnings != nil || draft.Needs != 8 || !draft.NeedsLevel8() {
			t.Errorf("%s needs level %d, and has the error %v and the warnings %v", draft.Key, draft.Needs, err, doc.Warnings)
		}
	}
}

func TestPlanNames(t *testing.T) {
	d := native.MustParse(t, `products: {p: {apis: a, limits: [1/m by key, {max: 1, per: h, by: "claim:sub", planClaim: tier}], concurrency: 1 by consumer,
  plans: {d: {limits: 2/m, scopes: x}, c: {concurrency: 2}, b: {keyLifetime: 1d}, a: {scopes: x}, byClaim: {limits: 2/h}}}}`).API
	if got := d.PlanNames(); !slices.Equal(got, []string{"a", "b", "c", "d"}) {
		t.Errorf("got %v", got)
	}
}

func TestCostKeepsItsStatuses(t *testing.T) {
	d := native.MustParse(t, `apis: {a: {backend: "http://127.0.0.1:1", cost: {reserve: 5, statuses: 2xx}, routes: {
  GET /big: {cost: 20}, GET /one: {cost: 1}, GET /own: {cost: {reserve: 2, statuses: [2xx, 404]}}, /mcp: {mcp: {tools: {t: {cost: 3}}}}, /**: {}}}}`).API
	want := map[string]string{"/big": "2xx", "/one": "2xx", "/own": "2xx, 404", "/mcp": "2xx", "/**": "2xx"}
	for _, e := range d.Endpoints {
		cost := e.Plugins.UsageCost
		if e.Plugins.MCP != nil {
			cost = e.Plugins.MCP.Tools[0].UsageCost
		}
		if cost == nil || cost.Statuses.String() != want[e.Pattern] {
			t.Errorf("%s has the cost %+v, want the statuses %s", e.Pattern, cost, want[e.Pattern])
		}
	}
}
