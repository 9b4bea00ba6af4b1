package node_test

import (
	"fmt"
	"slices"
	"testing"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestNamesakesHaveSeparateCounters reuses an ID twice after its consumer has moved to a product.
func TestNamesakesHaveSeparateCounters(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	c.Deploy(nativeAPI("shop", `,"auth":"apiKey","limits":"5/24h by consumer"`))
	for _, product := range []string{"first", "second"} {
		c.Deploy(`{"products":{"` + product + `":{"apis":["shop"],"limits":"100/24h by consumer"}}}`)
	}
	const shop = "/v1/domains/shop"
	spend := func(key string, requests int) {
		t.Helper()
		for range requests {
			with(t, n, "/shop/x", "X-Api-Key", key).is(t, 200)
		}
	}
	first := newKey(t, n, "shop", "kim")
	spend(first, 5)
	api(t, n, "POST", shop+"/move", `{"to":"first"}`).is(t, 200)
	second := newKey(t, n, "shop", "kim")
	spend(second, 3)
	api(t, n, "POST", shop+"/move", `{"to":"second"}`).is(t, 200)
	const third = "the-key-of-the-third-kim"
	api(t, n, "POST", shop+"/consumers", `{"consumers":[{"id":"kim","sha256":["`+digest(third)+`"]}]}`).is(t, 200)
	spend(third, 1)
	api(t, n, "POST", shop+"/consumers", `{"consumers":[{"id":"kim","name":"Kim"}]}`).is(t, 200)
	api(t, n, "PUT", shop+"/consumers/kim", `{"name":"Third"}`).is(t, 200)
	spend(third, 1)
	with(t, n, "/shop/x", "X-Api-Key", first).is(t, 429)

	c.Settled("shop")
	used := func(owner, caller string) uint64 {
		return decodeInto[adminapi.Quota](t, api(t, n, "GET", "/v1/domains/"+owner+"/quota?caller="+caller, "")).Conditions[0].Used
	}
	for caller, want := range map[string]uint64{"first/kim": 5, "second/kim": 3, "kim": 2} {
		poll.Until(t, "the counter of "+caller, func() error { return poll.Equal(used("shop", caller), want) })
	}
	if got := used("second", "kim"); got != 3 {
		t.Errorf("%d units were carried over, want 3", got)
	}
	var top []string
	for _, caller := range decodeInto[adminapi.Quota](t, api(t, n, "GET", shop+"/quota?top=9", "")).Top {
		top = append(top, caller.Caller)
	}
	if want := []string{"first/kim", "second/kim", "kim"}; !slices.Equal(top, want) {
		t.Errorf("the top callers are %q, want %q", top, want)
	}

	for _, caller := range top {
		api(t, n, "POST", shop+"/quota/reset", `{"window":86400,"by":"consumer","caller":"`+caller+`"}`).is(t, 200)
	}
	billed := func() (list []string) {
		for _, g := range decodeInto[adminapi.Usage](t, api(t, n, "GET", "/v1/usage?domain=shop&by=consumer&from=2000-01-01&to=2999-01-01", "")).Groups {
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
	restore(t, n, backup(t, n), "?confirm=true").is(t, 200)
	spend(third, 1)
}
