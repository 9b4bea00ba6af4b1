package limits

import (
	"strings"
	"testing"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
)

const setOverride, unsetOverride = "/v1/domains/maps/quota/set", "/v1/domains/maps/quota/unset"

func TestOverride(t *testing.T) {
	t.Parallel()
	const limits = `"limits":"2/month by consumer","plans":{"pro":{"limits":"3/month"}}`
	c, client := sellMaps(t, 3, limits)
	n := c.Nodes[0]
	e2e.Admin(t, n, "PUT", "/v1/domains/maps/consumers/acme", `{"plan":"pro"}`).WantStatus(t, 200)
	key := e2e.IssueKey(t, n, acmeKeys, "").Key
	admits(t, c, key, 3, 429)
	acme := adminapi.OverrideTarget{By: "consumer", Caller: "acme", Window: "month"}
	if _, err := client.SetOverride(t.Context(), "maps", adminapi.Override{OverrideTarget: acme, Max: 5}); err != nil {
		t.Fatal(err)
	}
	n.Spread()
	saved := e2e.Backup(t, n)
	c.Deploy(`{"products":{"maps":{"apis":"geo","usagePath":"/usage","keyLifetime":"90d",` + limits + `}}}`)
	admits(t, c, key, 2, 429)
	e2e.Get(t, n, "/geo/usage", "X-Api-Key", key).WantNative(t, 200, `"max":5`)
	e2e.Admin(t, n, "GET", "/v1/audit", "").WantNative(t, 200, `"action":"quota.set"`, `"consumer":"acme","detail":"5/month"`)

	e2e.Admin(t, n, "POST", setOverride, `{"by":"consumer","caller":"acme","unlimited":true}`).WantStatus(t, 200)
	admits(t, c, key, 10, 200)
	e2e.Admin(t, n, "GET", "/v1/domains/maps/quota?caller=acme", "").WantBody(t, `"used":16`, `"override":true,"unlimited":true`)
	if removed, err := client.UnsetOverride(t.Context(), "maps", acme); err != nil || !removed.Unlimited {
		t.Fatalf("got %+v, %v", removed, err)
	}
	n.Spread()
	admits(t, c, key, 0, 429)
	e2e.Admin(t, n, "POST", unsetOverride, `{"by":"consumer","caller":"acme"}`).WantNative(t, 404, "no such individual limit")

	e2e.Restore(t, n, saved, "?confirm=true").WantStatus(t, 200)
	if list, err := client.Overrides(t.Context(), "maps"); err != nil || len(list) != 1 || list[0] != (adminapi.Override{OverrideTarget: acme, Max: 5}) {
		t.Errorf("after a restore, the overrides are %+v, %v", list, err)
	}
	admits(t, c, key, 2, 429)

	e2e.Admin(t, n, "DELETE", "/v1/domains/maps/consumers/acme", "").WantStatus(t, 200)
	if list, err := client.Overrides(t.Context(), "maps"); err != nil || list != nil {
		t.Errorf("the deleted consumer leaves the overrides %+v, %v", list, err)
	}
	c.Digest()
}

func TestOverrideOfLabelAndBucket(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":["2/month by label:team",{"max":1,"per":"24h","burst":3,"by":"consumer"}]`)
	n := c.Nodes[0]
	e2e.Admin(t, n, "PUT", "/v1/domains/maps/consumers/acme", `{"labels":{"team":"red"}}`).WantStatus(t, 200)
	e2e.Admin(t, n, "POST", setOverride, `{"by":"label:team","caller":"red","max":100}`).WantStatus(t, 200)
	e2e.Admin(t, n, "POST", setOverride, `{"by":"consumer","caller":"acme","window":86400,"max":2,"burst":6}`).WantStatus(t, 200)
	admits(t, c, e2e.IssueKey(t, n, acmeKeys, "").Key, 6, 429)
	e2e.Admin(t, n, "GET", "/v1/domains/maps/quota?caller=acme", "").WantBody(t, `"windowMax":100`, `"burst":6`, `"by":"label:team","caller":"red","window":"month","max":100`)
	e2e.Admin(t, n, "GET", "/v1/audit", "").WantNative(t, 200, `"label":"team=red"`)
}

func TestOverrideIsChecked(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":["2/day by consumer","9/month by consumer","9/month by key","unlimited/month by label:team"]`)
	for _, want := range []struct {
		body   string
		status int
		text   string
	}{
		{`{"by":"consumer","caller":"acme","max":5}`, 422, "day, month"},
		{`{"by":"consumer","caller":"acme","window":"week","max":5}`, 404, "has no limit by consumer"},
		{`{"by":"consumer","caller":"acme","window":"day","max":5,"burst":5}`, 404, "has no limit by consumer"},
		{`{"by":"consumer","caller":"acne","window":"day","max":5}`, 404, "has no consumer"},
		{`{"by":"key","caller":"tg_missing","max":5}`, 404, "no API key"},
		{`{"by":"label:team","caller":"red","max":5}`, 422, "meter"},
		{`{"by":"consumer","caller":"acme","window":"day"}`, 422, "$.max"},
		{`{"by":"consumer","caller":"acme","window":"day","max":5,"unlimited":true}`, 422, "$.unlimited"},
		{`{"by":"consumer","window":"day","max":5}`, 422, "$.caller"},
		{`{"caller":"acme","window":"day","max":5}`, 422, "$.by"},
	} {
		e2e.Admin(t, c.Nodes[0], "POST", setOverride, want.body).WantNative(t, want.status, want.text)
	}
}

func TestUsageShowsOverrideOfLabel(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":["9/month by consumer","2/month by label:team"]`)
	n := c.Nodes[0]
	e2e.Admin(t, n, "PUT", "/v1/domains/maps/consumers/acme", `{"labels":{"team":"red"}}`).WantStatus(t, 200)
	key := e2e.IssueKey(t, n, acmeKeys, "").Key
	if r := e2e.Get(t, n, "/geo/usage", "X-Api-Key", key); r.Status != 200 || strings.Contains(r.Body, "label:team") {
		t.Errorf("without an override, the report is %v", r)
	}
	e2e.Admin(t, n, "POST", setOverride, `{"by":"label:team","caller":"red","max":100}`).WantStatus(t, 200)
	e2e.Get(t, n, "/geo/usage", "X-Api-Key", key).WantNative(t, 200, `"max":100`, `"by":"label:team","override":true`)
}
