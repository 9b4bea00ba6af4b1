package ledger

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// TestFirstRequestAsksTheRestIsLocal checks that a window's first request goes to the log in a batch that also
// asks for a lease, so later requests need no batch.
func TestFirstRequestAsksTheRestIsLocal(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.wantNoBatch("before the first call")
	first := g.request("")
	f := g.collect()
	if f.Node != "n1" || f.Incarnation != 7 || f.Seq != 1 || len(f.Returns)+len(f.Charges) != 0 ||
		len(f.Takes) != 1 || f.Takes[0].N != 1 || !slices.Equal(f.Takes[0].Items, takeOf(1, 1).Items) ||
		!slices.Equal(f.Reports, []quota.Report{{Counter: counterID(1), Want: 4}}) {
		t.Fatalf("the first batch is %+v", f)
	}
	wantOutcomes(t, "in flight", []*testRequest{first}, stillWaiting)
	g.respond(f)
	wantOutcomes(t, "answered", []*testRequest{first}, admittedByLog)
	g.wantNoBatch("with a lease")
	wantOutcomes(t, "of the lease", g.requests(3, ""), repeatOutcome(3, admittedLocally)...)
	g.wantCounter("they have not been reported", 1, 1, 4, quota.Leasing)
	if f := g.sendBatch(); f == nil || f.Seq != 2 || len(f.Takes) != 0 || f.Reports[0].Spent != 3 || !f.Reports[0].Renew {
		t.Errorf("ahead of need there is %+v, want a report of three spent", f)
	}
	g.wantCounter("then", 1, 4, 16, quota.Leasing)
}

// TestRequestsOfAKindGoTogether checks that requests arriving while a batch is in flight go into the next one,
// with one Take per set of counters.
func TestRequestsOfAKindGoTogether(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 9, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 5, ResetSeconds: 60}, quota.Limit{Endpoint: "f", Max: 1, ResetSeconds: 60})
	g.params = strictParams
	first := g.request("")
	f := g.collect()
	e, plain, other := g.requests(4, "e"), g.requests(3, "no conditions of its own"), g.requests(2, "f")
	e = append(e, g.request("e"))
	g.respond(f)
	wantOutcomes(t, "the first", []*testRequest{first}, admittedByLog)
	f = g.collect()
	want := []quota.Take{takeOf(5, 1, 2), takeOf(3, 1), takeOf(2, 1, 3)}
	if !slices.EqualFunc(f.Takes, want, func(a, b quota.Take) bool { return a.N == b.N && slices.Equal(a.Items, b.Items) }) {
		t.Fatalf("the second batch takes %+v, want %+v", f.Takes, want)
	}
	g.respond(f)
	wantOutcomes(t, "e", e, repeatOutcome(5, admittedByLog)...)
	wantOutcomes(t, "the domain's", plain, repeatOutcome(3, admittedByLog)...)
	wantOutcomes(t, "f", other, rejectedByLog, rejectedByLog) // nine units are used, of both the API's quota and the endpoint's
	for _, c := range other {
		if c.verdict.RetryAfter != time.Minute {
			t.Errorf("to be tried again after %v, want a minute", c.verdict.RetryAfter)
		}
	}
	g.wantNoBatch("in strict windows")
}

// TestWaitingGoesFirst checks that undecided requests are retried in order, ahead of later requests.
func TestWaitingGoesFirst(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 100, ResetSeconds: 60})
	g.decideForNode("n2", quota.Batch{Takes: []quota.Take{takeOf(1, 1)}, Reports: []quota.Report{{Counter: counterID(1), Want: 40}}})
	g.takeOnOtherNode(57)
	window := g.state.Rules("d")[0].Window
	early := g.requests(5, "")
	f := g.collect()
	late := g.requests(2, "")
	g.respond(f)
	wantOutcomes(t, "two are left", early, admittedByLog, admittedByLog, stillWaiting, stillWaiting, stillWaiting)
	f = g.collect()
	if len(f.Takes) != 1 || f.Takes[0].N != 5 {
		t.Fatalf("then there is %+v, want three and two requests", f.Takes)
	}
	g.respond(f)
	later := g.requests(1, "")
	g.wantNoBatch("after a frame that decided nothing")
	g.decideForNode("n2", quota.Batch{Reports: []quota.Report{{Counter: counterID(1), Window: window, Spent: 37, Back: 3}}})
	f = g.collect()
	g.respond(f)
	if f.Takes[0].N != 6 {
		t.Errorf("then there is %+v, want six requests", f.Takes)
	}
	wantOutcomes(t, "three are back: the first three", early, repeatOutcome(5, admittedByLog)...)
	wantOutcomes(t, "and no more", append(late, later...), rejectedByLog, rejectedByLog, rejectedByLog)
	g.wantCounter("at the end", 1, 100, 0, quota.Exhausted)
}

// TestCallerThatGivesUpHasItsUnitsBack checks that a request's units are returned exactly once, whenever its
// caller gives up. The request has paid for "e" from a lease and is waiting for the API's counter, of which one
// unit is used and n2 holds four.
func TestCallerThatGivesUpHasItsUnitsBack(t *testing.T) {
	const early, inFlight, asked = 0, 1, 2 // when the caller gives up; asked means while the second batch is in flight
	for name, c := range map[string]struct {
		limit uint64 // the API's limit while the request waits
		says  quota.Report
		then  quota.Report // n2's report before the second batch is decided
		goes  int
		back  uint32 // units that the log has taken and must get back
	}{
		"before the frame":          {limit: 7, goes: early},
		"admitted":                  {limit: 7, goes: inFlight, back: 1},
		"refused":                   {limit: 3, says: quota.Report{Spent: 4}, goes: inFlight},
		"not decided":               {limit: 5, goes: inFlight},
		"not decided, nor again":    {limit: 5, goes: asked},
		"not decided, and admitted": {limit: 5, then: quota.Report{Back: 4}, goes: asked, back: 1},
		"not decided, and refused":  {limit: 5, then: quota.Report{Spent: 4}, goes: asked},
	} {
		t.Run(name, func(t *testing.T) {
			e := quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 60}
			g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60}, e)
			wantOutcomes(t, "to begin with", []*testRequest{g.request("e")}, stillWaiting)
			g.sendAllBatches()
			n2 := func(r quota.Report) {
				r.Counter, r.Window = counterID(1), g.state.Rules("d")[0].Window
				g.decideForNode("n2", quota.Batch{Reports: []quota.Report{r}})
			}
			n2(quota.Report{Want: 4})
			g.deploy(quota.Limit{Max: c.limit, ResetSeconds: 60}, e)
			g.sendAllBatches() // returns this node's lease on the API's counter
			n2(c.says)
			has := g.leasedUnits(2)
			one := g.request("e")
			wantOutcomes(t, "then", []*testRequest{one}, stillWaiting)
			if got := g.leasedUnits(2); got != has-1 {
				t.Fatalf("%d units of %d are left, want that one is paid", got, has)
			}
			if c.goes == early {
				one.abandon()
				g.wantNoBatch("for nobody")
			} else {
				f := g.collect()
				if c.goes == inFlight {
					one.abandon()
				}
				g.respond(f)
			}
			if c.goes == asked {
				g.wantNoBatch("before the pause is over")
				g.advance(time.Duration(maxBackoff))
				f := g.collect()
				if f == nil || len(f.Takes) != 1 {
					t.Fatalf("it is asked again as %+v", f)
				}
				n2(c.then)
				one.abandon()
				g.respond(f)
			}
			g.advance(time.Duration(maxBackoff))
			back := uint32(0)
			for f := g.sendBatch(); f != nil; f = g.sendBatch() {
				for _, r := range f.Returns {
					if r.Counter != counterID(1) {
						t.Errorf("%+v goes back", r)
					}
					back += uint32(r.N)
				}
			}
			if back != c.back {
				t.Errorf("%d units go back, want %d", back, c.back)
			}
			if got := g.leasedUnits(2); got != has {
				t.Errorf("of e the node has %d units, had %d", got, has)
			}
			if used, want := g.state.Readings("d", 0)[0].Used, 1+c.says.Spent+c.then.Spent; used != want {
				t.Errorf("the API has used %d units, want %d", used, want)
			}
			wantOutcomes(t, "in the end", []*testRequest{one}, stillWaiting)
		})
	}
}

// TestCallerThatGivesUpAfterItsLeaseWasCalledBack starts four requests that pay for "e" from a lease and wait
// for the API's counter. The lease is recalled, and their units are reported as spent. When the callers then
// give up, the four units must be returned to the log.
func TestCallerThatGivesUpAfterItsLeaseWasCalledBack(t *testing.T) {
	for name, inFlight := range map[string]bool{"with the batch in flight": true, "before they are asked again": false} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 60})
			g.request("e")
			g.sendAllBatches()
			domain := g.state.Rules("d")[0]
			g.decideForNode("n2", quota.Batch{Reports: []quota.Report{{Counter: counterID(1), Window: domain.Window, Want: 4}}})
			g.deploy(quota.Limit{Max: 5, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 60})
			g.sendAllBatches() // this node no longer has a lease on the API's counter, and n2 holds the remainder
			four := g.requests(4, "e")
			wantOutcomes(t, "then", four, repeatOutcome(4, stillWaiting)...)
			if got := g.leasedUnits(2); got != 0 {
				t.Fatalf("%d units of e are left, want none", got)
			}
			g.deploy(quota.Limit{Max: 5, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 4, ResetSeconds: 60})
			go4 := func() {
				for _, one := range four {
					one.abandon()
				}
			}
			f := g.collect()
			if inFlight {
				go4()
			}
			g.respond(f)
			g.wantCounter("e, called back", 2, 5, 0, quota.Strict)
			if !inFlight {
				go4()
			}
			g.decideForNode("n2", quota.Batch{Reports: []quota.Report{{Counter: counterID(1), Window: domain.Window, Back: 4}}})
			g.sendAllBatches()
			g.wantCounter("e, in the end", 2, 1, 0, quota.Strict)
			g.wantCounter("the domain, in the end", 1, 1, 0, quota.Strict)
			wantOutcomes(t, "in the end", four, repeatOutcome(4, stillWaiting)...)
		})
	}
}

// TestUnitsGoToWhoIsThere checks that units taken for callers that gave up go to callers that are still
// waiting. Only the surplus is returned.
func TestUnitsGoToWhoIsThere(t *testing.T) {
	for _, c := range []struct {
		gone, there int
		limit       uint64
		want        int // number of waiting requests that are admitted
		back        uint32
	}{
		{gone: 2, there: 3, limit: 9, want: 3, back: 2},
		{gone: 2, there: 3, limit: 3, want: 3, back: 0},
		{gone: 2, there: 3, limit: 1, want: 1, back: 0},
		{gone: 4, there: 0, limit: 3, want: 0, back: 3},
		{gone: 0, there: 4, limit: 4, want: 4, back: 0},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			g := newRig(t, quota.Limit{Max: c.limit, ResetSeconds: 60})
			g.params = strictParams
			gone := g.requests(c.gone, "")
			there := g.requests(c.there, "")
			f := g.collect()
			for _, one := range gone {
				one.abandon()
			}
			g.respond(f)
			wantOutcomes(t, "those there", there, append(repeatOutcome(c.want, admittedByLog), repeatOutcome(c.there-c.want, rejectedByLog)...)...)
			back := uint32(0)
			for f := g.sendBatch(); f != nil; f = g.sendBatch() {
				for _, r := range f.Returns {
					back += uint32(r.N)
				}
			}
			if back != c.back {
				t.Errorf("%d units go back, want %d", back, c.back)
			}
		})
	}
}

// TestUndecidedRequestBurnsNothing checks that a request keeps no units if the ledger has no room for it or its
// batch gets no response.
func TestUndecidedRequestBurnsNothing(t *testing.T) {
	start := func(t *testing.T) *rig {
		g := newRig(t, quota.Limit{Max: 1, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 60})
		g.withholdUpdates = true // the node does not learn that the API's quota is exhausted, so the request waits for the log
		g.request("e")
		g.sendAllBatches()
		return g
	}
	t.Run("no room", func(t *testing.T) {
		g := start(t)
		has := g.leasedUnits(2)
		g.waiting = slices.Repeat([]*request{{}}, maxWaiting)
		if v, err := g.takeOne("d", "e"); err != ErrUndecided || v.Admitted {
			t.Errorf("request %d: %+v, %v", maxWaiting+1, v, err)
		}
		if got := g.leasedUnits(2); got != has {
			t.Errorf("of e the node has %d units, had %d", got, has)
		}
		if got := g.decisionCounts(); got["unavailable"] != 1 {
			t.Errorf("the metrics count %v", got)
		}
		g.waiting = nil
		wantOutcomes(t, "with room again", g.requests(1, "e"), stillWaiting)
	})
	t.Run("no answer", func(t *testing.T) {
		g := start(t)
		has := g.leasedUnits(2)
		one := g.request("e")
		g.collect()
		g.applier.apply(&g.inFlight, quota.Result{}, errors.New("the node is no member"))
		wantOutcomes(t, "then", []*testRequest{one}, failedUndecided)
		if got := g.leasedUnits(2); got != has {
			t.Errorf("of e the node has %d units, had %d", got, has)
		}
	})
	t.Run("closed", func(t *testing.T) {
		g := start(t)
		has := g.leasedUnits(2)
		one := g.request("e")
		g.abandon(&g.latest)
		wantOutcomes(t, "then", []*testRequest{one}, failedUndecided)
		if got := g.leasedUnits(2); got != has {
			t.Errorf("of e the node has %d units, had %d", got, has)
		}
	})
}

// TestResponsesThatDoNotFit checks that an error, or a response that does not match the batch, decides, grants
// and returns nothing.
func TestResponsesThatDoNotFit(t *testing.T) {
	broken := errors.New("the wire broke")
	for name, c := range map[string]struct {
		change func(*quota.Result)
		err    error
		want   error
	}{
		"stale":              {change: func(r *quota.Result) { *r = quota.Result{Stale: true, Now: r.Now} }, want: ErrUndecided},
		"stale with answers": {change: func(r *quota.Result) { r.Stale = true }, want: ErrUndecided},
		"no decision":        {change: func(r *quota.Result) { r.Decisions = nil }, want: ErrUndecided},
		"one decision more":  {change: func(r *quota.Result) { r.Decisions = append(r.Decisions, r.Decisions[0]) }, want: ErrUndecided},
		"no grant":           {change: func(r *quota.Result) { r.Grants = nil }, want: ErrUndecided},
		"one grant more":     {change: func(r *quota.Result) { r.Grants = append(r.Grants, r.Grants[0]) }, want: ErrUndecided},
		"nothing":            {change: func(r *quota.Result) { *r = quota.Result{} }, want: ErrUndecided},
		"an error":           {err: broken, want: broken},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
			list := g.requests(2, "")
			res := g.decide(g.collect())
			if c.change != nil {
				c.change(&res)
			}
			g.applier.apply(&g.inFlight, res, c.err)
			wantOutcomes(t, "then", list, failedUndecided, failedUndecided)
			for _, one := range list {
				if !errors.Is(one.err, c.want) || one.verdict.Admitted {
					t.Errorf("a caller gets %+v, %v; want %v", one.verdict, one.err, c.want)
				}
			}
			if g.leasedUnits(1) != 0 {
				t.Errorf("it has granted %d units", g.leasedUnits(1))
			}
			g.wantNoBatch("afterwards")
			next := g.request("")
			f := g.sendBatch()
			if f.Seq != 2 || len(f.Returns) != 0 {
				t.Errorf("the next batch is %+v", f)
			}
			wantOutcomes(t, "the next one", []*testRequest{next}, admittedByLog)
		})
	}
}

// TestBatchBounds checks that with thousands of counters and requests, batches stay within their bounds, keep
// requests in order, and omit no request, report, return or charge.
func TestBatchBounds(t *testing.T) {
	const endpoints = 3000
	limits := []quota.Limit{{Max: 1 << 40, ResetSeconds: 60}}
	for i := range endpoints {
		limits = append(limits, quota.Limit{Endpoint: fmt.Sprintf("GET /%04d", i), Max: 1 << 30, ResetSeconds: 60})
	}
	g := newRig(t, limits...)
	name := func(i int) string { return fmt.Sprintf("GET /%04d", i) }
	var list []*testRequest
	for i := range endpoints {
		list = append(list, g.request(name(i)), g.request(name(i)))
	}
	said := map[quota.ID]bool{}
	check := func(f *quota.Batch) {
		t.Helper()
		if len(f.Takes) > maxTakes || len(f.Reports) > maxReports || len(f.Returns) > maxOthers || len(f.Charges) > maxOthers {
			t.Fatalf("a batch of %d takes, %d reports, %d returns, %d charges", len(f.Takes), len(f.Reports), len(f.Returns), len(f.Charges))
		}
		for _, r := range f.Reports {
			said[r.Counter] = true
		}
	}
	next := uint64(2)
	for f := g.collect(); f != nil; f = g.collect() {
		check(f)
		for _, take := range f.Takes {
			if take.N != 2 || !slices.Equal(take.Items, takeOf(1, 1, next).Items) {
				t.Fatalf("%+v comes where two requests of counter %d are next", take, next)
			}
			list[2*(next-2)].abandon() // one of the two callers gives up
			next++
		}
		g.respond(f)
	}
	if next != endpoints+2 || len(said) != endpoints+1 {
		t.Errorf("requests of %d counters were sent, reports on %d", next-2, len(said))
	}
	for i, c := range list {
		if got := c.poll(); (i%2 == 1) != (got == admittedByLog) || i%2 == 0 && got != stillWaiting {
			t.Fatalf("request %d is %s", i, got)
		}
	}
	for i, r := range g.state.Readings("d", 0) {
		if want := uint64(1); r.Used != want && i > 0 || i == 0 && r.Used != endpoints {
			t.Fatalf("%q is used %d: what was taken for callers that gave up is not back", r.Endpoint, r.Used)
		}
	}
	// The node has all leases and returns them together.
	wantOutcomes(t, "with leases", []*testRequest{g.request(name(0)), g.request(name(endpoints - 1))}, admittedLocally, admittedLocally)
	g.advance(usableLeaseTime - 100*time.Millisecond)
	g.checkLeases()
	clear(said)
	for f := g.collect(); f != nil; f = g.collect() {
		check(f)
		g.respond(f)
	}
	if len(said) != endpoints+1 {
		t.Errorf("%d of %d leases are reported on", len(said), endpoints+1)
	}
	// A request rejected by the API's limit is charged to its endpoint.
	g.deploy(append([]quota.Limit{{Max: 1, ResetSeconds: 60}}, limits[1:]...)...)
	g.sendAllBatches()
	one := g.request("")
	g.sendAllBatches()
	wantOutcomes(t, "the domain is used up", []*testRequest{one}, rejectedByLog)
	for i := range endpoints {
		if got := g.request(name(i)).outcome; got != rejectedLocally {
			t.Fatalf("request %d is %s", i, got)
		}
	}
	charged := 0
	g.advance(tick)
	for f := g.collect(); f != nil; f = g.collect() {
		check(f)
		charged += len(f.Charges)
		g.respond(f)
		g.advance(tick)
	}
	if charged < endpoints-2 {
		t.Errorf("%d counters were charged, want all that no lease paid for", charged)
	}
}

// TestWideRequests checks that batches stay within their bounds even if every request uses the maximum number
// of counters.
func TestWideRequests(t *testing.T) {
	var limits []quota.Limit
	for i := range quota.MaxCounters - 1 {
		limits = append(limits, quota.Limit{Max: 1 << 30, ResetSeconds: uint32(60 + i)})
	}
	for i := range 300 {
		limits = append(limits, quota.Limit{Endpoint: fmt.Sprint(i), Max: 1 << 30, ResetSeconds: 60})
	}
	g := newRig(t, limits...)
	g.params = strictParams
	var list []*testRequest
	for i := range 300 {
		list = append(list, g.request(fmt.Sprint(i)))
	}
	batches := 0
	for f := g.sendBatch(); f != nil; f = g.sendBatch() {
		batches++
	}
	wantOutcomes(t, "all", list, repeatOutcome(300, admittedByLog)...)
	if batches < 2 || batches > 10 {
		t.Errorf("it took %d batches", batches)
	}
	for _, r := range g.state.Readings("d", 0)[:quota.MaxCounters-1] {
		if r.Used != 300 {
			t.Fatalf("%+v is used %d, want 300", r.Limit, r.Used)
		}
	}
}

// TestRedeployKeepsLeases checks that a counter that survives a deployment keeps its lease, and that a removed
// counter stops counting.
func TestRedeployKeepsLeases(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 60})
	g.request("e")
	g.sendAllBatches()
	g.deploy(quota.Limit{Max: 900, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 61})
	one := g.request("e")
	f := g.collect()
	if len(f.Takes) != 1 || !slices.Equal(f.Takes[0].Items, takeOf(1, 3).Items) {
		t.Errorf("with the API's lease and a new counter there is %+v", f.Takes)
	}
	// The endpoint's limits are removed while the batch is in flight, so the request must be retried under the
	// new rules.
	g.deploy(quota.Limit{Max: 900, ResetSeconds: 60})
	g.respond(f)
	wantOutcomes(t, "then", []*testRequest{one, g.request("e")}, failedUndecided, admittedLocally)
	if one.err != errSuperseded {
		t.Errorf("the request failed with %v", one.err)
	}
	g.sendAllBatches()
	if len(g.counters) != 1 {
		t.Errorf("%d counters are known, want 1", len(g.counters))
	}
	g.deploy()
	if g.classOf("d", "") != nil || g.classOf("d", "e") != nil || g.classOf("none", "") != nil {
		t.Error("there are requests to count, with no limits")
	}
	if _, err := g.takeOne("d", ""); err != ErrUndecided {
		t.Errorf("a request on limits that this node does not know: %v", err)
	}
}

// TestOneDomainStopsNoOther fills a batch with many classes of requests that wait for another node's units. A
// request of another class must still be sent promptly.
func TestOneDomainStopsNoOther(t *testing.T) {
	const stuck = maxTakes + 10
	var limits []quota.Limit
	for i := range stuck {
		limits = append(limits, quota.Limit{Endpoint: fmt.Sprintf("stuck%03d", i), Max: 10, ResetSeconds: 60})
	}
	g := newRig(t, append(limits, quota.Limit{Endpoint: "free", Max: 1, ResetSeconds: 60})...)
	var waiting []*testRequest
	for i, info := range g.state.Rules("d")[1:] {
		g.decideForNode("n2", quota.Batch{Takes: []quota.Take{takeOf(1, info.ID)}, Reports: []quota.Report{{Counter: counterID(info.ID), Want: 4}}})
		waiting = append(waiting, g.requests(6, limits[i].Endpoint)...)
	}
	for range 10 {
		g.sendBatch()
		g.advance(tick)
	}
	left := map[outcome]int{}
	for _, c := range waiting {
		left[c.poll()]++
	}
	if left[stillWaiting] < stuck {
		t.Fatalf("only %d requests wait for n2", left[stillWaiting])
	}
	request := g.request("free")
	for range 3 { // the waiting requests fill slightly more than one batch
		g.sendBatch()
	}
	if got := request.poll(); got != admittedByLog {
		t.Errorf("the request of another kind is %v", got)
	}
}

// TestUndecidedRequestsPause checks that requests waiting for another node's units are retried with exponential
// backoff up to 50 ms, and immediately on a phase change. New requests of the same class wait with them. Other
// classes do not, not even another caller's under the same limit.
func TestUndecidedRequestsPause(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 10, ResetSeconds: 60, By: quota.ByHeader("x"), MaxCallers: 10})
	kim := quota.ID{Rule: 1, Caller: quota.DigestOf(g.state.Rules("d")[0].Seed, []byte("kim"))}
	takes := func(n uint32) quota.Take { return quota.Take{N: n, Units: 1, Items: []quota.Item{{ID: kim}}} }
	g.decideForNode("n2", quota.Batch{Takes: []quota.Take{takes(1)}, Reports: []quota.Report{{Counter: kim, Want: 4}}})
	g.decideForNode("n2", quota.Batch{Takes: []quota.Take{takes(5)}})
	one := g.requestAs("kim")
	batches := 0
	for range 200 {
		if g.sendBatch() != nil {
			batches++
		}
		g.advance(time.Millisecond)
	}
	if batches != 8 { // at 0, 2, 6, 14, 30, 62, 112 and 162 ms
		t.Errorf("in 200 ms it was asked about %d times, want 8", batches)
	}
	two, lee := g.requestAs("kim"), g.requestAs("lee")
	if f := g.sendBatch(); f == nil || len(f.Takes) != 1 || f.Takes[0].Items[0].ID == kim {
		t.Errorf("then %+v is sent, want the other caller's request", f)
	}
	wantOutcomes(t, "in the pause", []*testRequest{one, two, lee}, stillWaiting, stillWaiting, admittedByLog)
	window := g.phaseWindow(kim)
	g.decideForNode("n2", quota.Batch{Reports: []quota.Report{{Counter: kim, Window: window, Spent: 3, Back: 1}}})
	g.sendBatch()
	wantOutcomes(t, "one unit is back", []*testRequest{one, two}, admittedByLog, rejectedByLog)
}

// phaseWindow returns the window of a caller whose phase the node knows.
func (g *rig) phaseWindow(id quota.ID) int64 { return g.callers.find(id).phaseWindow.window }
