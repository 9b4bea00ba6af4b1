package limits

import (
	"fmt"
	"slices"
	"testing"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestNamesakesHaveSeparateCounters reuses an ID twice after its consumer has moved to a product.
func TestNamesakesHaveSeparateCounters(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	c.Deploy(e2e.NativeAPI("shop", `,"auth":"apiKey","limits":"5/24h by consumer"`))
	for _, product := range []string{"first", "second"} {
		c.Deploy(`{"products":{"` + product + `":{"apis":["shop"],"limits":"100/24h by consumer"}}}`)
	}
	const shop = "/v1/domains/shop"
	spend := func(key string, requests int) {
		t.Helper()
		for range requests {
			e2e.Get(t, n, "/shop/x", "X-Api-Key", key).WantStatus(t, 200)
		}
	}
	first := e2e.NewKey(t, n, "shop", "kim")
	spend(first, 5)
	e2e.Admin(t, n, "POST", shop+"/move", `{"to":"first"}`).WantStatus(t, 200)
	second := e2e.NewKey(t, n, "shop", "kim")
	spend(second, 3)
	e2e.Admin(t, n, "POST", shop+"/move", `{"to":"second"}`).WantStatus(t, 200)
	const third = "the-key-of-the-third-kim"
	e2e.Admin(t, n, "POST", shop+"/consumers", `{"consumers":[{"id":"kim","sha256":["`+e2e.KeyDigest(third)+`"]}]}`).WantStatus(t, 200)
	spend(third, 1)
	e2e.Admin(t, n, "POST", shop+"/consumers", `{"consumers":[{"id":"kim","name":"Kim"}]}`).WantStatus(t, 200)
	e2e.Admin(t, n, "PUT", shop+"/consumers/kim", `{"name":"Third"}`).WantStatus(t, 200)
	spend(third, 1)
	e2e.Get(t, n, "/shop/x", "X-Api-Key", first).WantStatus(t, 429)

	c.Settled("shop")
	used := func(owner, caller string) uint64 {
		return e2e.Decode[adminapi.Quota](t, e2e.Admin(t, n, "GET", "/v1/domains/"+owner+"/quota?caller="+caller, "")).Conditions[0].Used
	}
	for caller, want := range map[string]uint64{"first/kim": 5, "second/kim": 3, "kim": 2} {
		poll.Until(t, "the counter of "+caller, func() error { return poll.Equal(used("shop", caller), want) })
	}
	if got := used("second", "kim"); got != 3 {
		t.Errorf("%d units were carried over, want 3", got)
	}
	var top []string
	for _, caller := range e2e.Decode[adminapi.Quota](t, e2e.Admin(t, n, "GET", shop+"/quota?top=9", "")).Top {
		top = append(top, caller.Caller)
	}
	if want := []string{"first/kim", "second/kim", "kim"}; !slices.Equal(top, want) {
		t.Errorf("the top callers are %q, want %q", top, want)
	}

	for _, caller := range top {
		e2e.Admin(t, n, "POST", shop+"/quota/reset", `{"window":86400,"by":"consumer","caller":"`+caller+`"}`).WantStatus(t, 200)
	}
	billed := func() (list []string) {
		for _, g := range e2e.Decode[adminapi.Usage](t, e2e.Admin(t, n, "GET", "/v1/usage?domain=shop&by=consumer&from=2000-01-01&to=2999-01-01", "")).Groups {
			list = append(list, fmt.Sprintf("%s %s %d", g.Key, g.Name, g.Units))
		}
		return list
	}
	want := []string{"kim  5", "kim#2  3", "kim#3 Third 2"}
	poll.Until(t, "separate usage records", func() error {
		got := billed()
		return poll.That(slices.Equal(got, want), got)
	})

	spend(first, 5)
	e2e.Restore(t, n, e2e.Backup(t, n), "?confirm=true").WantStatus(t, 200)
	spend(third, 1)
}
