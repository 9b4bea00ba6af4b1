package limits

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
)

const (
	acmePath    = "/v1/domains/maps/consumers/acme"
	explainAcme = `{"method":"GET","url":"/geo/x","consumer":"acme"}`
)

func TestViewsFollowAdjustmentsAndPlans(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":"10/24h by consumer","plans":{"pro":{"limits":"20/24h"}}`)
	n := c.Nodes[0]
	key := e2e.IssueKey(t, n, acmeKeys, "").Key

	adjust := func(add string) {
		body := `{"window":86400,"by":"consumer","caller":"acme","add":` + add + `}`
		e2e.Admin(t, n, "POST", "/v1/domains/maps/quota/adjust", body).WantStatus(t, 200)
	}
	shows := func(limit, left, explained string) {
		t.Helper()
		e2e.Admin(t, n, "POST", "/v1/explain", explainAcme).WantNative(t, 200, limit+" per 24 hours", explained)
		e2e.Admin(t, n, "GET", "/v1/domains/maps/quota?caller=acme", "").WantBody(t, `"windowMax":`+limit, `"pool":`+left)
	}

	admits(t, c, key, 4, 200)
	adjust("-5")
	shows("5", "0", "is exhausted")

	adjust("15")
	admits(t, c, key, 15, 429)
	shows("20", "0", "is exhausted")

	e2e.Admin(t, n, "PUT", acmePath, `{"plan":"pro"}`).WantStatus(t, 200)
	shows("30", "10", "a real request counts")
	e2e.Get(t, n, "/geo/usage", "X-Api-Key", key).WantNative(t, 200, `"max":30`, `"remaining":10`)
}

func TestUsageAfterLeavingAnUnlimitedPlan(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":"2/24h by consumer","plans":{"top":{"limits":"unlimited/24h"}}`)
	n := c.Nodes[0]
	key := e2e.IssueKey(t, n, acmeKeys, "").Key

	e2e.Admin(t, n, "PUT", acmePath, `{"plan":"top"}`).WantStatus(t, 200)
	admits(t, c, key, 3, 200)
	e2e.Admin(t, n, "PUT", acmePath, `{"plan":""}`).WantStatus(t, 200)

	r := e2e.Get(t, n, "/geo/usage", "X-Api-Key", key)
	if r.Status != 200 || strings.Contains(r.Body, `"top"`) || strings.Contains(r.Body, `"max"`) {
		t.Errorf("got %v, want no limit until the window ends", r)
	}
	admits(t, c, key, 3, 200)
}

func TestRejectionNamesTheTeam(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":["9/24h by consumer","2/24h by label:team"]`)
	n := c.Nodes[0]
	e2e.Admin(t, n, "PUT", acmePath, `{"labels":{"team":"red"}}`).WantStatus(t, 200)
	key := e2e.IssueKey(t, n, acmeKeys, "").Key

	admits(t, c, key, 1, 200)
	for range 2 { // the log rejects the first, and the replica the second
		e2e.Get(t, n, "/geo/x", "X-Api-Key", key).WantNative(t, 429,
			`"detail":"Usage quota exceeded"`, `"limit":"2 requests per 24 hours, shared by your team"`)
	}

	c.Deploy(e2e.NewChatProvider(t).API(`"limits":["$1/24h by consumer","$0.01/24h by label:team"],`, "", ""))
	e2e.Chat{Model: "plain"}.Want(t, n, e2e.NewKey(t, n, "ai", "kim"), 429, "your team's shared limit of $0.01")
}
