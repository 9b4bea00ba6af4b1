package ledger

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// In these tests, the ledger's own loop sends the batches.

// queued returns the number of requests waiting for the next batch.
func (l *Ledger) queued() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiting)
}

// hasBatchInFlight reports whether a batch is in flight.
func (l *Ledger) hasBatchInFlight() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sending
}

// usage returns the first counter's state according to the log.
func (g *rig) usage() quota.Reading {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state.Readings("d", 0)[0]
}

// takeResult is a result of Take.
type takeResult struct {
	quota.Verdict
	err error
}

// takeConcurrently starts n concurrent requests.
func (l *Ledger) takeConcurrently(n int, endpoint string) <-chan takeResult {
	got := make(chan takeResult, n)
	for range n {
		go func() {
			v, err := l.takeOne("d", endpoint)
			got <- takeResult{v, err}
		}()
	}
	return got
}

// countResults tallies the results of n concurrent requests.
func countResults(t *testing.T, got <-chan takeResult, n int) (admitted, rejected, undecided int) {
	t.Helper()
	for range n {
		select {
		case o := <-got:
			switch {
			case o.err == ErrUndecided:
				undecided++
			case o.err != nil:
				t.Errorf("a request: %v", o.err)
			case o.Admitted:
				admitted++
			default:
				rejected++
			}
		case <-time.After(timeout):
			t.Fatalf("a caller got no response; %d admitted, %d rejected, %d undecided", admitted, rejected, undecided)
		}
	}
	return admitted, rejected, undecided
}

// TestBudget checks that a caller gets ErrUndecided once its wait budget is spent. If the log later admits the
// request, the unit is returned even if no other request follows.
func TestBudget(t *testing.T) {
	const budget = 30 * time.Millisecond
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.params = strictParams
	g.hold = make(chan struct{})
	g.maxWait = budget
	g.start()
	defer g.Close(t.Context())
	begin := time.Now()
	if _, _, undecided := countResults(t, g.takeConcurrently(3, ""), 3); undecided != 3 {
		t.Fatalf("%d of 3 callers are undecided", undecided)
	}
	if took := time.Since(begin); took < budget {
		t.Errorf("given up after %v, the budget is %v", took, budget)
	}
	if got := g.decisionCounts(); got["unavailable"] != 3 || got["strict"] != 0 {
		t.Errorf("the metrics count %v", got)
	}
	close(g.hold)
	poll.Until(t, "what nobody was there for is back", func() error {
		return errors.Join(
			poll.That(!g.busy()),
			poll.Equal(g.usage().Used, 0),
		)
	})
	g.maxWait = timeout
	if admitted, _, _ := countResults(t, g.takeConcurrently(3, ""), 3); admitted != 3 {
		t.Errorf("%d of 3 callers are admitted afterwards", admitted)
	}
	if got := g.decisionCounts(); got["strict"] != 3 {
		t.Errorf("the metrics count %v", got)
	}
}

// TestLoopLooksAfterLeases checks that the lease is returned when requests stop.
func TestLoopLooksAfterLeases(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.start()
	defer g.Close(t.Context())
	if admitted, _, _ := countResults(t, g.takeConcurrently(1, ""), 1); admitted != 1 {
		t.Fatal("the first request is not admitted")
	}
	poll.Until(t, "a lease is here", func() error { return poll.Above(g.usage().Leased, 0) })
	g.advance(usableLeaseTime - 50*time.Millisecond)
	poll.Until(t, "it is back", func() error { return poll.Equal(g.usage().Leased, 0) })
	if got := g.usage().Used; got != 1 {
		t.Errorf("%d units are used, want 1", got)
	}
}

// TestCloseGivesBack checks that Close reports the spent units and returns the rest, and that later requests
// are immediately undecided.
func TestCloseGivesBack(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 1000, ResetSeconds: 60})
	g.start()
	for range 100 {
		if v, err := g.takeOne("d", "e"); err != nil || !v.Admitted {
			t.Fatalf("%+v, %v", v, err)
		}
	}
	if g.usage().Leased == 0 {
		t.Fatal("nothing is leased")
	}
	g.Close(t.Context())
	g.wantCounter("the domain", 1, 100, 0, quota.Leasing)
	g.wantCounter("e", 2, 100, 0, quota.Leasing)
	if _, err := g.takeOne("d", "e"); err != ErrUndecided {
		t.Errorf("a request on a closed ledger: %v", err)
	}
	wantQuickClose(t, func() time.Duration {
		begin := time.Now()
		g.Close(t.Context()) // Close is idempotent
		return time.Since(begin)
	})
}

// wantQuickClose retries closes until it takes less than giveBackWait, since a busy machine can stall for that long.
func wantQuickClose(t *testing.T, closes func() time.Duration) {
	t.Helper()
	var took time.Duration
	for range 20 {
		took = closes()
		if took < giveBackWait {
			return
		}
	}
	t.Errorf("closing takes %v each time", took)
}

// TestCloseWithABatchUnderWay checks that the requests of an in-flight batch get responses, and that the units
// granted to it are returned.
func TestCloseWithABatchUnderWay(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.hold = make(chan struct{})
	g.start()
	got := g.takeConcurrently(1, "")
	poll.Until(t, "a batch is in flight", func() error { return poll.That(g.hasBatchInFlight()) })
	late := g.takeConcurrently(2, "")
	poll.Until(t, "two calls wait", func() error { return poll.Equal(g.queued(), 2) })
	closed := make(chan struct{})
	go func() {
		g.Close(context.Background())
		close(closed)
	}()
	poll.Until(t, "it closes", func() error {
		g.Ledger.mu.Lock()
		defer g.Ledger.mu.Unlock()
		return poll.That(g.closing)
	})
	if _, err := g.takeOne("d", ""); err != ErrUndecided {
		t.Errorf("a request while it closes: %v", err)
	}
	close(g.hold)
	<-closed
	if admitted, _, _ := countResults(t, got, 1); admitted != 1 {
		t.Error("the request that was in flight is not admitted")
	}
	if admitted, _, _ := countResults(t, late, 2); admitted != 2 {
		t.Errorf("%d of the 2 requests that waited are admitted", admitted)
	}
	g.wantCounter("then", 1, 3, 0, quota.Leasing)
}

// TestCloseWithoutALeader checks that Close returns in time and that every request gets a response, whether it
// is in flight or still queued.
func TestCloseWithoutALeader(t *testing.T) {
	wantQuickClose(t, func() time.Duration { return closeWithoutALeader(t) })
}

// closeWithoutALeader returns how long Close takes with a context that is already done.
func closeWithoutALeader(t *testing.T) (took time.Duration) {
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.hold = make(chan struct{})
	g.start()
	under := g.takeConcurrently(1, "")
	poll.Until(t, "a batch is in flight", func() error { return poll.That(g.hasBatchInFlight()) })
	waiting := g.takeConcurrently(20, "")
	poll.Until(t, "all wait", func() error { return poll.Equal(g.queued(), 20) })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	begin := time.Now()
	g.Close(ctx)
	took = time.Since(begin)
	// Requests in the in-flight batch get the context's error, and the others ErrUndecided.
	for range 1 {
		if o := <-under; o.err == nil {
			t.Errorf("the request in flight gets %+v", o)
		}
	}
	for range 20 {
		if o := <-waiting; o.err == nil {
			t.Errorf("a request that waited gets %+v", o)
		}
	}
	return took
}

// TestReportSpent checks that when ReportSpent returns, all units spent earlier are in the log, even if a batch
// was in flight.
func TestReportSpent(t *testing.T) {
	g := newRig(t, quota.Limit{Max: 1 << 30, ResetSeconds: 60}, quota.Limit{Endpoint: "e", Max: 1, ResetSeconds: 60}, quota.Limit{Endpoint: "f", Max: 1 << 30, ResetSeconds: 60})
	g.start()
	defer g.Close(t.Context())
	g.ReportSpent(t.Context(), "d") // nothing to report
	done := uint64(0)
	for range 200 {
		if v, err := g.takeOne("d", ""); err != nil || !v.Admitted {
			t.Fatalf("%+v, %v", v, err)
		}
		done++
		if done%7 == 0 {
			g.ReportSpent(t.Context(), "d")
			if got := g.usage().Used; got != done {
				t.Fatalf("after %d requests and settling up, %d are used", done, got)
			}
		}
	}
	// Charges for rejected requests are also reported.
	for range 2 {
		if _, err := g.takeOne("d", "e"); err != nil {
			t.Fatal(err)
		}
		done++
	}
	for range 50 {
		if v, err := g.takeOne("d", "e"); err != nil || v.Admitted {
			t.Fatalf("%+v, %v", v, err)
		}
		done++
	}
	g.ReportSpent(t.Context(), "d")
	if got := g.usage().Used; got != done {
		t.Errorf("after %d requests, %d are used", done, got)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	g.ReportSpent(ctx, "d")
	g.ReportSpent(t.Context(), "none")
}

// newTwoNodeRig returns a rig with a second running ledger, n2, on the same state.
func newTwoNodeRig(t *testing.T, budget time.Duration, delay func(), limits ...quota.Limit) (*rig, []*Ledger) {
	g := newRig(t)
	g.delay = delay
	g.state.SetMembers(2)
	g.applier.stripes = 2
	g.maxWait = budget
	other := newLedger(Config{Node: "n2", Incarnation: 1, Wait: budget, Leases: g.params, Sender: g}, newMetrics(prometheus.NewRegistry()), g.clocks)
	g.others = []*Ledger{other}
	g.deploy(limits...)
	g.start()
	other.start()
	return g, []*Ledger{g.Ledger, other}
}

// TestExactUnderLoad checks that with two nodes under load, a window admits exactly its limit, and admits no
// request that began after a rejection was returned.
func TestExactUnderLoad(t *testing.T) {
	for range 5 {
		const limit, callers, each = 4000, 16, 500
		g, ledgers := newTwoNodeRig(t, timeout, nil, quota.Limit{Max: limit, ResetSeconds: 3600})
		var admitted, rejected atomic.Int64
		var over atomic.Bool
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				for range each {
					late := over.Load()
					switch v, err := ledgers[i%2].takeOne("d", ""); {
					case err != nil:
						t.Errorf("a request: %v", err)
					case v.Admitted:
						admitted.Add(1)
						if late {
							t.Error("admitted after a rejection was returned")
						}
					default:
						over.Store(true)
						rejected.Add(1)
					}
				}
			})
		}
		wg.Wait()
		for _, l := range ledgers {
			l.Close(t.Context())
		}
		if admitted.Load() != limit || rejected.Load() != callers*each-limit {
			t.Errorf("%d admitted and %d rejected of %d requests on %d units", admitted.Load(), rejected.Load(), callers*each, limit)
		}
		if b := g.usage(); b.Used != limit || b.Leased != 0 || b.Phase != quota.Exhausted {
			t.Errorf("in the end: %+v", b)
		}
	}
}

// TestEveryUnitIsSomewhere checks that every unit either admits a request or is returned, under load and with
// callers that give up at any moment. Leases pay for the API's counter, and requests wait for the endpoint's
// strict counter.
func TestEveryUnitIsSomewhere(t *testing.T) {
	// A batch takes about as long as the callers wait.
	const budget = time.Millisecond
	slow := func() { time.Sleep(rand.N(2 * budget)) }
	g, ledgers := newTwoNodeRig(t, budget, slow,
		quota.Limit{Max: 1 << 30, ResetSeconds: 3600}, quota.Limit{Endpoint: "e", Max: 1, ResetSeconds: 3600})
	g.decideForNode("n3", quota.Batch{Takes: []quota.Take{takeOf(1, 2)}}) // makes the window strict from its start
	g.deploy(quota.Limit{Max: 1 << 30, ResetSeconds: 3600}, quota.Limit{Endpoint: "e", Max: 1 << 20, ResetSeconds: 3600})
	var admitted, undecided atomic.Int64
	var wg sync.WaitGroup
	for i := range 24 {
		wg.Go(func() {
			for n := 0; n < 50 || n < 10_000 && (admitted.Load() == 0 || undecided.Load() == 0); n++ { // on a busy machine, nearly all give up
				switch v, err := ledgers[i%2].takeOne("d", "e"); {
				case err != nil:
					undecided.Add(1)
				case v.Admitted:
					admitted.Add(1)
				default:
					t.Error("rejected")
				}
			}
		})
	}
	wg.Wait()
	for _, l := range ledgers {
		poll.Until(t, "nothing is owed", func() error { return poll.That(!l.busy()) })
		l.Close(t.Context())
	}
	if admitted.Load() == 0 || undecided.Load() == 0 {
		t.Errorf("the load was none: %d admitted, %d undecided", admitted.Load(), undecided.Load())
	}
	g.wantCounter("the domain", 1, uint64(admitted.Load()), 0, quota.Leasing)
	g.wantCounter("e", 2, uint64(admitted.Load())+1, 0, quota.Strict)
}

// lockingSender is a state machine that locks like the store: it calls the ledger under its own
// lock, and every reader needs that lock.
type lockingSender struct {
	mu     sync.RWMutex
	state  *quota.State
	ledger *Ledger
	params quota.Params
}

// Send implements BatchSender.
func (s *lockingSender) Send(_ context.Context, batch []byte, _ bool) (quota.Result, error) {
	s.mu.RLock() // the cluster reads the store for each batch
	began := s.state.Now()
	s.mu.RUnlock()
	f, err := quota.DecodeBatch(slices.Clone(batch), quota.VersionCallers)
	if err != nil {
		return quota.Result{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.Advance(max(began, time.Now().UnixMilli()))
	s.state.BeginBatches(s.params)
	res := s.state.Apply(f)
	s.ledger.PhasesChanged(s.state.TakeChanges())
	return res, nil
}

// TestLockOrder checks that the state machine's lock is taken before the ledger's. A ledger that held its lock
// while sending a batch would deadlock.
func TestLockOrder(t *testing.T) {
	m := &lockingSender{state: newState(), params: rigLeases}
	m.ledger = newLedger(Config{Node: "n1", Incarnation: 1, Wait: timeout, Leases: rigLeases, Sender: m}, newMetrics(prometheus.NewRegistry()), systemClock())
	m.state.SetMembers(1)
	deploy := func(limit uint64) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.state.Advance(time.Now().UnixMilli())
		m.state.SetLimits("d", []quota.Limit{{Max: limit, ResetSeconds: 3600}}, "")
		m.ledger.RulesChanged(map[string][]quota.Rule{"d": m.state.Rules("d")}, quota.VersionCallers)
		m.ledger.PhasesChanged(m.state.TakeChanges())
	}
	deploy(1 << 30)
	m.ledger.start()
	done := make(chan struct{})
	go func() {
		defer close(done)
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 200 {
					_, _ = m.ledger.takeOne("d", "")
				}
			})
		}
		for i := range 50 {
			deploy(1<<30 - uint64(i))
			m.ledger.ReportSpent(t.Context(), "d")
		}
		wg.Wait()
		deploy(1) // recalls all leases
		m.ledger.Close(t.Context())
	}()
	select {
	case <-done:
	case <-time.After(timeout):
		t.Fatal("the ledger hangs: it waits for the state machine, under its own lock")
	}
}

// TestTicksUnderSteadyTraffic checks that the ledger keeps checking its leases and forgetting idle callers
// while every batch is followed by another.
func TestTicksUnderSteadyTraffic(t *testing.T) {
	t.Parallel()
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 3600})
	g.params = strictParams
	const batches = 20
	sent, first, ticks := 0, int64(0), make(chan int64, 1)
	g.delay = func() {
		sent++
		switch {
		case sent == batches:
			ticks <- g.callers.tick.Load() - first
		case sent == 1:
			first = g.callers.tick.Load()
			fallthrough
		case sent < batches:
			g.request("")
			time.Sleep(2 * tick) // a slow log
		}
	}
	g.request("")
	g.start()
	defer g.Close(t.Context())
	if n := <-ticks; n < batches/4 {
		t.Errorf("the leases were checked %d times during %d slow batches", n, batches)
	}
}
