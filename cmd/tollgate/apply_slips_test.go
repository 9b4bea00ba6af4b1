package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
)

const mapsWithPlans = `
apis:
  geo:
    backend: http://127.0.0.1:1
    auth: apiKey
    respond: {body: ok}
    cost: 2
    limits: {max: 500, per: day, by: ip}
    routes: {GET /export: {scopes: export}}
  tiles: {backend: "http://127.0.0.1:1", auth: apiKey, urls: /t}
products:
  maps:
    apis: [geo, tiles]
    limits: [{max: 10, per: month, by: consumer}, 5/s by consumer, 900/day by label:org, 70/day by key]
    plans: {pro: {limits: [99/month, 50/s], scopes: [export]}, basic: {limits: 20/month}}
`

// edited returns the -f flag for mapsWithPlans with some replacements.
func (s mapsShop) edited(oldNew ...string) string {
	return " -f " + writeFile(s.t, "maps.yaml", strings.NewReplacer(oldNew...).Replace(mapsWithPlans))
}

func newShopWithPlans(t *testing.T) mapsShop {
	s := newMapsShop(t, 1)
	s.do("apply --strict"+s.edited(), 0)
	s.do("consumers import maps "+writeFile(t, "list.csv", "id,plan,label:org\nacme,pro,a\nkim,basic,k\n"), 0, "!warning")
	return s
}

func TestSlipsInDeploys(t *testing.T) {
	s := newShopWithPlans(t)
	s.get(s.do("keys add maps acme", 0), 1, 200)
	for want, edit := range map[string][]string{
		`deleting "maps" also deletes its 2 consumers`:           {"maps:", "atlas:"},
		`1 consumer of "maps" out of GET /export`:                {"[export]", "[exprot]"},
		`the plan pro lacks the scope exprot (affected: acme)`:   {"scopes: export", "scopes: exprot"},
		`locks 2 consumers out of APIs that "maps" no longer`:    {"[geo, tiles]", "geo"},
		`takes away the API "geo" from 2 consumers`:              {"geo", "places"},
		`it counts requests instead of their cost`:               {"by: consumer}", "by: consumer, counts: requests}"},
		`per IP address": it counts requests instead`:            {"by: ip}", "by: ip, counts: requests}"},
		`leaves 1 consumer with the base limit of 5/s`:           {", 50/s", ""},
		`it becomes unlimited`:                                   {"70/day", "unlimited/day"},
		`it no longer counts requests to tiles`:                  {"by: consumer}", "by: consumer, except: tiles}"},
		`it no longer counts successful requests`:                {"by: consumer}", "by: consumer, statuses: 5xx}"},
		`makes 2 consumers of "maps" pay from a prepaid balance`: {"    plans:", "    prepaid: true\n    plans:"},
		`ignore the header X-Api-Key`:                            {"apiKey,", "{apiKey: {header: X-Key}},"},
	} {
		s.refused(" --prune"+s.edited(edit...), want)
	}

	renamedScope := []string{"[export]", "[bulk]", "scopes: export", "scopes: bulk"}
	for _, edit := range [][]string{nil, {"99/", "1/", "max: 10,", "max: 7,"}, {"tiles", "squares"}, renamedScope} {
		s.do("apply --strict --prune --dry-run"+s.edited(edit...), 0, "!warning")
	}
	s.do("keys add maps acme --scope export", 0)
	s.refused(s.edited(renamedScope...), "locks narrowed keys of 1 consumer")

	s.do("apply"+s.edited("[export]", "[exprot]"), 0, "locks 1 consumer")
	s.do("apply --strict"+s.edited("[export]", "[exprot]"), 0)
	s.do("rollback maps 1", 0, "!locks")
	s.do("deploy maps", 0, "locks 1 consumer")
	s.do("delete tiles --confirm tiles", 0, `takes away the API "tiles"`)
	s.do("delete maps --confirm maps", 0, "deletes its 2 consumers")
}

func TestSlipsAroundLimits(t *testing.T) {
	s := newShopWithPlans(t)
	s.refused(s.edited("urls: /t", "urls: /t, cost: 0"), `exempts /** on the API "tiles"`)
	signed := "{require: apiKey and hmac, apiKey: {}, hmac: {secretKey: " + strings.Repeat("k", 32) + "}},"
	s.refused(s.edited("apiKey,", signed), "no longer enough")
	s.do("apply --strict"+s.edited("urls: /t", "urls: /t, routes: {GET /health: {cost: 0}}"), 0)

	const limited = "urls: /t, limits: [5/month by consumer, {max: 3, per: m, by: ip, beforeAuth: true, statuses: 401}]"
	s.do("apply --strict"+s.edited("urls: /t", limited), 0)
	s.refused(" --prune"+s.edited("urls: /t", limited, "tiles", "squares"), "start without their counts")
	for _, slip := range []string{strings.Replace(limited, "401", "410", 1), strings.Replace(limited, "true", "false", 1)} {
		s.refused(s.edited("urls: /t", slip), "no longer counts failed logins")
	}
}

func TestSlipsInImports(t *testing.T) {
	s := newShopWithPlans(t)
	again := "consumers import maps " + writeFile(t, "keys.csv", "id,suspended,sha256\nlee,false,"+strings.Repeat("ab", 32))
	s.do(again, 0, "!warning")
	s.do(again, 0, "!warning")
	s.do("keys delete maps lee sha256-abababab", 0)
	s.do("consumers put maps lee --suspended", 0, "!warning")
	s.do(again+" --dry-run", 0, "adds an API key to 1 consumer", "lifts the suspension")
	s.do(again, 0, "adds an API key to 1 consumer", "(affected: lee)")

	s.do("quota set maps --by consumer --caller kim 30/month", 0)
	s.do("consumers import maps "+writeFile(t, "list.csv", "id,plan\nacme,\nkim,pro\n"), 0,
		`removes the plan "pro"`, "out of GET /export", "an individual limit of 30/month")
}

func TestSlipsInEdits(t *testing.T) {
	s := newShopWithPlans(t)
	s.do("quota set maps --by consumer --caller kim 30/month", 0)
	s.do("consumers put maps kim --plan pro", 0, "the new plan's 99/month, because an individual limit of 30/month")
	s.do("consumers put maps kim --plan pro --label org=other", 0, "!warning")
	s.do("consumers put maps kim --label org=", 0, "share one counter")

	n := s.c.Nodes[0]
	e2e.Admin(t, n, "PUT", api.ConsumerPath("maps", "kim"), `{"plan":null}`).WantNative(t, 200, "null leaves the field plan")
	e2e.Admin(t, n, "POST", api.ConsumersPath("maps"), `{"consumers":[{"id":"kim","plan":null}]}`).
		WantNative(t, 200, "null leaves the field plan")

	first := s.do("keys add maps kim --expires 2h", 0)[:11]
	s.do("keys rotate maps kim --expires 3h --overlap 0s", 0, "!warning")
	s.do("keys rotate maps kim", 0, "valid for 3h, with one that never expires")
	limited := s.do("keys rotate maps kim", 0, "!warning")[:11]
	s.do("keys put maps kim "+first+" --expires never", 0, "valid again")

	s.do("quota set maps --by key --caller "+limited+" 5/day", 0)
	s.do("keys add maps kim", 0, "!warning")
	s.do("keys rotate maps kim", 0, "doesn't pass to the new key")
}

func TestSlipsInMoves(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.edited("{max: 500, per: day, by: ip}",
		"50/month by consumer\n    plans: {gold: {limits: 80/month, scopes: export}}"), 0)
	s.do("consumers import geo "+writeFile(t, "list.csv", "id,plan\nacme,gold\nkim,\n"), 0)
	s.do("quota set geo --by consumer --caller kim 60/month", 0)
	s.do("consumers move geo maps", 0, `no plan "gold"`, "out of GET /export", "to the 10/month", "individual limits of 1 consumer")
	s.do("consumers move geo maps", 0, "!warning")
}

func TestReportFromLateMeter(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.file("limits: 99/month by consumer"), 0)
	s.do("apply"+s.file("limits: [99/month by consumer, unlimited/day by consumer]"), 0)
	s.do("consumers put maps kim", 0)
	s.get(s.do("keys add maps kim", 0), 1, 200)
	s.do("usage maps --running --window day", 0, "was only added at")
	s.do("usage maps --window day", 0, "was only added at")
	s.do("usage maps --running --window month", 0, "!warning")
	s.do("usage maps --window day --month 2020-01", 0, "!warning")
}

// TestSimultaneousApplies checks that the cluster ends up with one of two configurations, rather than a mixture.
func TestSimultaneousApplies(t *testing.T) {
	s := newMapsShop(t, 3)
	document := func(name, title string) string {
		return fmt.Sprintf("  %s: {backend: \"http://127.0.0.1:1\", title: %s}\n", name, title)
	}
	byCommand := func(node int, documents ...string) {
		file := writeFile(t, "apis.yaml", "apis:\n"+strings.Join(documents, ""))
		env := []string{client.EnvAdminURL + "=" + s.c.Nodes[node].AdminURL()}
		command{args: words("apply --prune --yes -f " + file), env: env}.run(t.Context())
	}
	byRoute := func(node int, documents ...string) {
		apply := api.Apply{Prune: true}
		for _, text := range documents {
			apply.Documents = append(apply.Documents, api.ApplyDocument{Content: []byte("apis:\n" + text)})
		}
		body, _ := json.Marshal(apply)
		if r := e2e.Admin(t, s.c.Nodes[node], "POST", api.ApplyPath, string(body)); r.Status != http.StatusOK {
			t.Error(r)
		}
	}

	a, b := document("a", "old"), document("b", "old")
	for _, apply := range []func(int, ...string){byCommand, byRoute, byCommand, byRoute} {
		for _, rivals := range [][2][]string{
			{{document("a", "changed"), b}, {a, document("b", "changed")}},
			{{a, b, document("c", "changed")}, {a, b, document("d", "changed")}},
		} {
			apply(0, a, b)
			var wg sync.WaitGroup
			for i, documents := range rivals {
				wg.Go(func() { apply(i+1, documents...) })
			}
			wg.Wait()
			if list := s.do("apis", 0); strings.Count(list, "changed") != 1 {
				t.Fatalf("the result matches neither apply:\n%s", list)
			}
		}
	}
}

func TestSlipsInRestores(t *testing.T) {
	s := newShopWithPlans(t)
	s.do("consumers put maps gone", 0)
	s.do("quota set maps --by consumer --caller acme unlimited/month", 0)
	file := filepath.Join(t.TempDir(), "backup")
	s.do("backup -o "+file, 0)
	s.do("restore --confirm "+file, 0, "!warning")

	s.do("apply"+s.edited("99/", "200/", ", scopes: [export]", "", "70/day", "70/week", "[geo, tiles]", "geo"), 0)
	s.do("consumers put maps kim --plan pro", 0)
	s.do("consumers put maps new", 0)
	s.do("consumers delete maps gone", 0)
	s.do("quota unset maps --by consumer --caller acme", 0)
	s.do("quota set maps --by consumer --caller kim 30/month", 0)
	prefix := s.do("keys add maps kim", 0)[:11]
	s.do("quota set maps --by key --caller "+prefix+" 3/week", 0)
	wanted := []string{
		prefix + "… of kim (3/week)",
		"back to 99/month", `from "pro" back to "basic"`, "deletes 1 consumer", "brings back 1 consumer",
		"access to GET /export", `access to the API "tiles"`, `brings back the limit "70 per`,
		"consumer acme (unlimited/month)", "consumer kim (30/month)",
	}
	s.do("restore "+file, cli.Failed, wanted...)
	s.do("restore --confirm "+file, 0, wanted...)
}

// TestMovedKeyKeepsItsName checks that a node's cached names don't confuse a moved consumer with its namesake.
func TestMovedKeyKeepsItsName(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.edited("by: ip", "by: key"), 0)
	s.do("consumers put geo kim", 0)
	key := s.do("keys add geo kim", 0)
	s.get(key, 1, 200)
	s.do("quota geo --top 5", 0, key[:11])

	s.do("consumers move geo maps", 0)
	s.do("consumers put geo kim", 0)
	s.do("quota geo --top 5", 0, key[:11])
}
