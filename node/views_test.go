package node_test

import (
	"strings"
	"testing"
)

const (
	acmePath    = "/v1/domains/maps/consumers/acme"
	explainAcme = `{"method":"GET","url":"/geo/x","consumer":"acme"}`
)

func TestViewsFollowAdjustmentsAndPlans(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":"10/24h by consumer","plans":{"pro":{"limits":"20/24h"}}`)
	n := c.Nodes[0]
	key := issueKey(t, n, acmeKeys, "").Key

	adjust := func(add string) {
		body := `{"window":86400,"by":"consumer","caller":"acme","add":` + add + `}`
		api(t, n, "POST", "/v1/domains/maps/quota/adjust", body).is(t, 200)
	}
	shows := func(limit, left, explained string) {
		t.Helper()
		api(t, n, "POST", "/v1/explain", explainAcme).saysNatively(t, 200, limit+" per 24 hours", explained)
		api(t, n, "GET", "/v1/domains/maps/quota?caller=acme", "").includes(t, `"windowMax":`+limit, `"pool":`+left)
	}

	admits(t, c, key, 4, 200)
	adjust("-5")
	shows("5", "0", "is exhausted")

	adjust("15")
	admits(t, c, key, 15, 429)
	shows("20", "0", "is exhausted")

	api(t, n, "PUT", acmePath, `{"plan":"pro"}`).is(t, 200)
	shows("30", "10", "a real request counts")
	with(t, n, "/geo/usage", "X-Api-Key", key).saysNatively(t, 200, `"max":30`, `"remaining":10`)
}

func TestUsageAfterLeavingAnUnlimitedPlan(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":"2/24h by consumer","plans":{"top":{"limits":"unlimited/24h"}}`)
	n := c.Nodes[0]
	key := issueKey(t, n, acmeKeys, "").Key

	api(t, n, "PUT", acmePath, `{"plan":"top"}`).is(t, 200)
	admits(t, c, key, 3, 200)
	api(t, n, "PUT", acmePath, `{"plan":""}`).is(t, 200)

	r := with(t, n, "/geo/usage", "X-Api-Key", key)
	if r.status != 200 || strings.Contains(r.body, `"top"`) || strings.Contains(r.body, `"max"`) {
		t.Errorf("got %v, want no limit until the window ends", r)
	}
	admits(t, c, key, 3, 200)
}

func TestRejectionNamesTheTeam(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":["9/24h by consumer","2/24h by label:team"]`)
	n := c.Nodes[0]
	api(t, n, "PUT", acmePath, `{"labels":{"team":"red"}}`).is(t, 200)
	key := issueKey(t, n, acmeKeys, "").Key

	admits(t, c, key, 1, 200)
	for range 2 { // the log rejects the first, and the replica the second
		with(t, n, "/geo/x", "X-Api-Key", key).saysNatively(t, 429,
			`"detail":"Usage quota exceeded"`, `"limit":"2 requests per 24 hours, shared by your team"`)
	}

	c.Deploy(newChatProvider(t).api(`"limits":["$1/24h by consumer","$0.01/24h by label:team"],`, "", ""))
	chat{model: "plain"}.wants(t, n, newKey(t, n, "ai", "kim"), 429, "your team's shared limit of $0.01")
}
