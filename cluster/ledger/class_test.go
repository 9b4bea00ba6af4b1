package ledger

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// In the tests below, both API "d" and product "partners" have limits, and the product's consumers call the
// API.

// deployProduct deploys the limits of "partners".
func (g *rig) deployProduct(limits ...quota.Limit) {
	for i := range limits {
		limits[i].AfterAuth = true
	}
	g.mu.Lock()
	g.state.Advance(g.clusterTime())
	g.state.BeginBatches(g.params)
	g.state.SetLimits("partners", limits, "")
	rules, changed := g.state.Rules("partners"), g.state.TakeChanges()
	g.mu.Unlock()
	g.RulesChanged(map[string][]quota.Rule{"partners": rules}, quota.VersionCallers)
	g.PhasesChanged(changed)
}

// productRequest returns a request from a consumer of "partners", whose plan exists only in that product.
func productRequest(id, plan string) *quota.Request {
	return &quota.Request{
		Owner: "d", Stage: quota.AfterAuth, Caller: simCaller{name: "partners/" + id},
		Product: "partners", ProductCaller: simCaller{name: id, plan: plan},
	}
}

// startWithOwner starts a request without waiting for it.
func (g *rig) startWithOwner(c *quota.Request) *testRequest {
	g.t.Helper()
	cl := g.class(c)
	if cl == nil {
		return &testRequest{outcome: failedUndecided}
	}
	v, w := g.begin(cl, c, 0)
	switch {
	case w != nil && g.enqueue(w) == nil:
		return &testRequest{request: w, outcome: stillWaiting}
	case w != nil:
		return &testRequest{outcome: failedUndecided}
	case v.Admitted:
		return &testRequest{outcome: admittedLocally, verdict: v}
	}
	return &testRequest{outcome: rejectedLocally, verdict: v}
}

// verdictFor makes a request and returns its verdict.
func (g *rig) verdictFor(c *quota.Request) quota.Verdict {
	g.t.Helper()
	one := g.startWithOwner(c)
	for range 100 {
		if one.poll() != stillWaiting {
			break
		}
		g.advance(time.Duration(maxBackoff))
		g.sendBatch()
	}
	if one.poll() == stillWaiting || one.poll() == failedUndecided {
		g.t.Fatalf("the request is %s: %v", one.poll(), one.err)
	}
	return one.verdict
}

// used returns a limit's usage according to the log.
func (g *rig) used(key string, at int, who string) uint64 {
	g.t.Helper()
	g.sendAllBatches()
	g.mu.Lock()
	defer g.mu.Unlock()
	if who != "" {
		return g.state.Callers(key, g.clusterTime(), func(quota.By) []byte { return []byte(who) })[at].Used
	}
	return g.state.Readings(key, g.clusterTime())[at].Used
}

func hourlyAfterAuth(c quota.Limit) quota.Limit {
	c.AfterAuth, c.ResetSeconds = true, 3600
	return c
}

// TestProductAndDomainDecideTogether checks that the product and the API each reject at their limit, and that
// the verdict says which one did.
func TestProductAndDomainDecideTogether(t *testing.T) {
	perConsumer := quota.Limit{By: quota.ByConsumer, Max: 3, MaxCallers: 10, ResetSeconds: 3600, Plans: []quota.Plan{{Name: "team", Max: 5}}}
	for name, c := range map[string]struct {
		domain  []quota.Limit
		product []quota.Limit
		want    uint64
		level   quota.Scope
	}{
		"the consumer's plan": {product: []quota.Limit{perConsumer}, want: 5, level: quota.ScopeProduct},
		"the product's budget": {
			domain:  []quota.Limit{hourlyAfterAuth(quota.Limit{Max: 9})},
			product: []quota.Limit{perConsumer, {Max: 4, ResetSeconds: 60}}, want: 4, level: quota.ScopeProduct,
		},
		"the domain": {
			domain:  []quota.Limit{hourlyAfterAuth(quota.Limit{Max: 2})},
			product: []quota.Limit{{Max: 9, ResetSeconds: 60}}, want: 2, level: quota.ScopeAPI,
		},
		"the endpoint": {
			domain:  []quota.Limit{hourlyAfterAuth(quota.Limit{Max: 9}), hourlyAfterAuth(quota.Limit{Endpoint: "e", Max: 1})},
			product: []quota.Limit{{Max: 9, ResetSeconds: 60}}, want: 1, level: quota.ScopeEndpoint,
		},
		"the domain, where plans of products count for nothing": {
			domain:  []quota.Limit{hourlyAfterAuth(quota.Limit{By: quota.ByConsumer, Max: 2, MaxCallers: 9, Plans: []quota.Plan{{Name: "team", Max: 8}}})},
			product: []quota.Limit{perConsumer}, want: 2, level: quota.ScopeAPI,
		},
		"a domain whose conditions came before authentication": {
			domain:  []quota.Limit{{Max: 1, ResetSeconds: 60}},
			product: []quota.Limit{perConsumer}, want: 5, level: quota.ScopeProduct,
		},
	} {
		for _, slow := range []bool{false, true} { // if slow, the log decides each request
			g := newRig(t, c.domain...)
			if slow {
				g.params = strictParams
			}
			g.deployProduct(c.product...)
			request := productRequest("acme", "team")
			request.Endpoint = "e"
			if len(c.domain) == 0 {
				request.Owner = ""
			}
			got := uint64(0)
			v := g.verdictFor(request)
			for ; v.Admitted && got < 20; v = g.verdictFor(request) {
				got++
			}
			if got != c.want || v.Scope != c.level {
				t.Errorf("%s: %d requests are admitted, then level %d rejects; want %d and %d", name, got, v.Scope, c.want, c.level)
			}
			if again := g.verdictFor(request); again.Scope != c.level {
				t.Errorf("%s: the replica names level %d, want %d", name, again.Scope, c.level)
			}
		}
	}
}

// TestConsumersOfTwoOwners checks that the product's consumer acme is distinct from the API's.
func TestConsumersOfTwoOwners(t *testing.T) {
	by := quota.Limit{By: quota.ByConsumer, Max: 100, MaxCallers: 10, ResetSeconds: 3600}
	g := newRig(t, hourlyAfterAuth(by))
	g.deployProduct(by)
	for range 3 {
		g.verdictFor(productRequest("acme", ""))
	}
	g.verdictFor(&quota.Request{Owner: "d", Stage: quota.AfterAuth, Caller: simCaller{name: "acme"}})
	ended, cancel := context.WithCancel(t.Context())
	cancel() // the test sends the batches itself, so ReportSpent must not wait
	g.ReportSpent(ended, "d")
	g.ReportSpent(ended, "partners")
	for _, c := range []struct {
		key, who string
		want     uint64
	}{{"d", "partners/acme", 3}, {"d", "acme", 1}, {"partners", "acme", 3}, {"partners", "partners/acme", 0}} {
		if got := g.used(c.key, 0, c.who); got != c.want {
			t.Errorf("%s has counted %d requests of %s, want %d", c.key, got, c.who, c.want)
		}
	}
}

// TestReservationOfBothOwners checks that settlements and refunds reach the limits of both owners, including
// shadow limits.
func TestReservationOfBothOwners(t *testing.T) {
	g := newRig(t, hourlyAfterAuth(quota.Limit{Max: 100}), hourlyAfterAuth(quota.Limit{Max: 100, Shadow: true}))
	g.deployProduct(quota.Limit{Max: 100, ResetSeconds: 60}, quota.Limit{Max: 6, ResetSeconds: 60, Shadow: true})
	g.start()
	defer g.Close(t.Context())
	request := productRequest("acme", "")
	request.Units, request.Reserve = 10, true
	take := func() quota.Verdict {
		t.Helper()
		v, err := g.Take(request)
		if err != nil || !v.Admitted {
			t.Fatalf("%+v, %v", v, err)
		}
		return v
	}
	for range 2 {
		take().Reservation.Settle(4)
	}
	take().Reservation.Refund(true)
	for _, key := range []string{"d", "partners"} {
		g.ReportSpent(t.Context(), key)
	}
	g.mu.Lock()
	for _, key := range []string{"d", "partners"} {
		for i, r := range g.state.Readings(key, g.clusterTime()) {
			if r.Used != 8 || r.Reserved != 0 {
				t.Errorf("limit %d of %s has counted %d units and reserved %d, want 8 and 0", i, key, r.Used, r.Reserved)
			}
		}
	}
	g.mu.Unlock()
	if v := take(); !v.Shadowed {
		t.Errorf("beyond the product's shadow the verdict is %+v", v)
	}
}

// TestGiveBackToProduct checks that a refund goes to the counter whose window it names.
func TestGiveBackToProduct(t *testing.T) {
	g := newRig(t, hourlyAfterAuth(quota.Limit{Max: 100}))
	g.deployProduct(quota.Limit{Max: 100, ResetSeconds: 60})
	g.start()
	defer g.Close(t.Context())
	request := productRequest("acme", "")
	request.Units = 10
	if v, err := g.Take(request); err != nil || !v.Admitted {
		t.Fatalf("%+v, %v", v, err)
	}
	g.mu.Lock()
	window := g.state.Rules("partners")[0].Window
	g.mu.Unlock()
	if err := g.GiveBack(t.Context(), request, window, 4); err != nil {
		t.Fatal(err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for key, want := range map[string]uint64{"d": 10, "partners": 6} {
		if got := g.state.Readings(key, g.clusterTime())[0].Used; got != want {
			t.Errorf("%s has counted %d units, want %d", key, got, want)
		}
	}
}

// TestStandingsOfBothOwners checks that a client sees each limit with its level.
func TestStandingsOfBothOwners(t *testing.T) {
	g := newRig(t, hourlyAfterAuth(quota.Limit{Max: 10}), hourlyAfterAuth(quota.Limit{Endpoint: "e", Max: 20}))
	g.deployProduct(quota.Limit{Max: 30, ResetSeconds: 60})
	request := productRequest("acme", "")
	request.Endpoint = "e"
	g.verdictFor(request)
	got := map[quota.Scope]uint64{}
	for _, s := range g.Standings(request, nil) {
		got[s.Scope] = s.Max
		if !s.Known {
			t.Errorf("nothing is known of level %d", s.Scope)
		}
	}
	if len(got) != 3 || got[quota.ScopeAPI] != 10 || got[quota.ScopeEndpoint] != 20 || got[quota.ScopeProduct] != 30 {
		t.Errorf("the maxima by level are %v", got)
	}
}

// TestProductChanges checks that requests use the latest API and product limits, and that their class is built
// only once.
func TestProductChanges(t *testing.T) {
	g := newRig(t, hourlyAfterAuth(quota.Limit{Max: 100}))
	request := productRequest("acme", "")
	ids := func() (ids []uint64) {
		cl := g.class(request)
		if cl != g.class(request) {
			t.Error("the second request makes its class again")
		}
		for _, r := range cl.rules {
			ids = append(ids, r.ID)
		}
		return ids
	}
	check := func(when string, want ...uint64) {
		t.Helper()
		if got := ids(); !slices.Equal(got, want) {
			t.Errorf("%s, the request counts against the rules %d, want %d", when, got, want)
		}
	}
	check("without conditions of the product", 1)
	g.deployProduct(quota.Limit{Max: 10, ResetSeconds: 60})
	check("with one", 1, 2)
	g.deployProduct(quota.Limit{Max: 10, ResetSeconds: 60}, quota.Limit{Max: 10, ResetSeconds: 30})
	check("with two", 1, 2, 3)
	g.deploy(hourlyAfterAuth(quota.Limit{Max: 100}), hourlyAfterAuth(quota.Limit{Max: 9, By: quota.ByIP, MaxCallers: 5}))
	check("with two of the domain", 1, 2, 3, 4)
	g.deployProduct()
	check("after the product has gone", 1, 4)
	g.deploy()
	if cl := g.class(request); cl != nil {
		t.Error("an API that this node does not know decides requests")
	}
}

// TestMostLimitsOfTwoOwners checks that a request can have 64 limits, and is undecided if it has more.
func TestMostLimitsOfTwoOwners(t *testing.T) {
	many := func(n int) (list []quota.Limit) {
		for i := range n {
			list = append(list, quota.Limit{Max: 100, ResetSeconds: uint32(60 + i), AfterAuth: true})
		}
		return list
	}
	g := newRig(t, many(32)...)
	g.deployProduct(many(32)...)
	if v := g.verdictFor(productRequest("acme", "")); !v.Admitted {
		t.Errorf("with 64 limits the verdict is %+v", v)
	}
	g.deployProduct(many(33)...)
	if got := g.startWithOwner(productRequest("acme", "")).poll(); got != failedUndecided {
		t.Errorf("with 65 limits the request is %s, want %s", got, failedUndecided)
	}
}

// TestCallersAreFound checks that each caller has one local counter until it is evicted, and then gets a new
// one, even if callers share a cache slot.
func TestCallersAreFound(t *testing.T) {
	cs := newCallers()
	ids := make([]quota.ID, 3*cachedCallers)
	had := map[*localCounter]bool{}
	for i := range ids {
		ids[i] = quota.ID{Rule: 1, Caller: quota.DigestOf(quota.Seed{}, fmt.Append(nil, i))}
		if cs.find(ids[i]) != nil {
			t.Fatal("a caller is found before it has called")
		}
		had[cs.get(ids[i])] = true
	}
	if len(had) != len(ids) {
		t.Fatalf("%d callers have %d local counters", len(ids), len(had))
	}
	for range 2 {
		for _, id := range ids {
			if lc := cs.find(id); !had[lc] || lc.id != id {
				t.Fatalf("found is %+v", lc)
			}
		}
	}
	for range callerIdleTicks + 2*callerShards {
		cs.evictIdle(0)
	}
	for _, id := range ids {
		if cs.find(id) != nil {
			t.Fatal("a caller is found that was forgotten")
		}
		if had[cs.get(id)] {
			t.Fatal("the local counter of a forgotten caller is used again")
		}
	}
}

// TestForgottenWhileCalling checks that a caller evicted during a request can no longer be found.
func TestForgottenWhileCalling(t *testing.T) {
	cs := newCallers()
	cs.maxIdleTicks = -1 // evict each caller immediately
	id := quota.ID{Rule: 1, Caller: quota.Digest{callerShards - 1}}
	var calling sync.WaitGroup
	for range 2 {
		calling.Go(func() {
			for range 100_000 {
				cs.get(id)
			}
		})
	}
	s := cs.shard(id)
	for range 100_000 {
		cs.tick.Store(callerShards - 2) // so that the next tick checks this caller's shard
		cs.evictIdle(0)
		s.mu.RLock()
		near, held := cs.slot(id).Load(), s.counters[id]
		s.mu.RUnlock()
		if near != nil && near != held {
			t.Fatal("found is who was forgotten")
		}
	}
	calling.Wait()
}
