package ledger

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Progress implements Replica.
func (g *rig) Progress(node string, incarnation uint64) (entries, seq uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state.Progress(node, incarnation)
}

// ViewBulk implements Replica.
func (g *rig) ViewBulk(node string, incarnation uint64, item quota.Item) quota.BulkView {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state.ViewBulk(node, incarnation, item)
}

// newBulkRig returns a ledger that may take bulk leases on a limit per caller and hour.
func newBulkRig(t *testing.T, most uint64) *rig {
	g := newRig(t)
	g.state.Upgrade(quota.VersionBudgets)
	g.version, g.replica, g.collector.leases.LongLeaseMillis = quota.VersionBudgets, g, 2000
	g.deploy(quota.Limit{Max: most, ResetSeconds: 3600, By: quota.ByIP, MaxCallers: quota.DefaultMaxCallers})
	return g
}

// requestAsNewCallers makes one request each for n new callers, and returns how many of them needed the log.
func (g *rig) requestAsNewCallers(prefix string, n int) (inLog int) {
	for i := range n {
		if g.requestAs(fmt.Sprint(prefix, i)).request != nil {
			inLog++
		}
	}
	return inLog
}

func (g *rig) hasBulkLease() bool { return len(g.activeBulks) > 0 && g.activeBulks[0].lease != 0 }

func TestBulkLeaseFollowsTraffic(t *testing.T) {
	t.Parallel()
	g := newBulkRig(t, 1000)
	for second := range 3 {
		g.requestAsNewCallers(fmt.Sprint("quiet", second, "-"), defaultBulkPolicy.requests-1)
		g.sendAllBatches()
		g.advance(time.Second)
	}
	for range 500 { // a busy caller gets an ordinary lease instead
		g.requestAs("busy")
		g.sendAllBatches()
	}
	if g.hasBulkLease() {
		t.Fatal("the node has a bulk lease without much traffic from rare callers")
	}
	g.requestAsNewCallers("first", defaultBulkPolicy.requests)
	g.sendAllBatches()
	if n := g.requestAsNewCallers("second", 50); n != 0 {
		t.Errorf("%d of 50 new callers needed the log under a bulk lease", n)
	}
	for range 30 {
		g.advance(100 * time.Millisecond)
		g.sendAllBatches()
	}
	if g.hasBulkLease() {
		t.Error("the node has kept its bulk lease for three quiet seconds")
	}
	g.wantNoBatch("without a lease")
}

// TestBusyCallersGetNoBulkLease has callers whose other requests never reach the log, as if the leader had served them.
func TestBusyCallersGetNoBulkLease(t *testing.T) {
	t.Parallel()
	g := newBulkRig(t, 1000)
	rule := g.state.Rules("d")[0]
	for i := range 2 * defaultBulkPolicy.requests {
		g.callers.get(quota.ID{Rule: rule.ID, Caller: quota.DigestOf(rule.Seed, fmt.Append(nil, "busy", i))})
	}
	g.callers.tick.Add(1)
	g.requestAsNewCallers("busy", 2*defaultBulkPolicy.requests)
	g.sendAllBatches()
	if g.hasBulkLease() {
		t.Error("the node has a bulk lease for callers that send a request in every tick")
	}
}

func TestBulkLeaseNeedsFeatureLevel(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	g.version, g.replica = quota.VersionCommonLeases, g
	g.deploy(quota.Limit{Max: 1000, ResetSeconds: 3600, By: quota.ByIP, MaxCallers: quota.DefaultMaxCallers})
	g.requestAsNewCallers("c", 3*defaultBulkPolicy.requests)
	g.sendAllBatches()
	if g.hasBulkLease() {
		t.Error("the node has a bulk lease before feature level 7")
	}
}

// A report that doesn't fit into one batch must neither renew nor return the lease before its last part.
func TestBulkReportInParts(t *testing.T) {
	t.Parallel()
	g := newBulkRig(t, 1000)
	for round := range 30 { // the budget grows with the traffic
		g.requestAsNewCallers(fmt.Sprint("warm", round, "-"), 1000)
		g.advance(time.Millisecond)
		g.sendAllBatches()
	}
	g.advance(200 * time.Millisecond)
	g.sendAllBatches()
	const callers = 5000
	if n := g.requestAsNewCallers("c", callers); n != 0 {
		t.Fatalf("%d callers needed the log", n)
	}
	g.beginClose()
	parts, uses := 0, 0
	for f := g.sendBatch(); f != nil; f = g.sendBatch() {
		parts, uses = parts+1, uses+len(f.Bulks[0].Uses)
		if f.Bulks[0].Partial != g.hasBulkLease() {
			t.Errorf("part %d: partial is %v, and the lease is held: %v", parts, f.Bulks[0].Partial, g.hasBulkLease())
		}
	}
	if parts < 2 || uses != callers || g.busy() {
		t.Errorf("%d parts reported %d of %d callers, and the ledger is busy: %v", parts, uses, callers, g.busy())
	}
}

// The simulation never interrupts a request, so this test runs real goroutines against the ledger's loop.
func TestBulkLeaseUnderConcurrency(t *testing.T) {
	t.Parallel()
	const most, callers = 400, 40
	g := newBulkRig(t, most)
	g.params.MinLease, g.bulkPolicy.requests = most/2, 0 // the log grants hardly any ordinary leases
	g.start()
	defer g.Close(t.Context())
	var admitted [callers]atomic.Int64
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for done := 0; done < callers; {
				done = 0
				for i := range callers {
					v, err := g.Take(&quota.Request{Owner: "d", Caller: simCaller{name: fmt.Sprint(i)}})
					switch {
					case err != nil:
						t.Error(err)
						return
					case v.Admitted:
						admitted[i].Add(1)
					default:
						done++
					}
				}
			}
		})
	}
	stop := make(chan struct{})
	go func() { // parked requests wait for the clock
		for tick := time.Tick(time.Millisecond); ; g.advance(time.Millisecond) {
			select {
			case <-stop:
				return
			case <-tick:
			}
		}
	}()
	wg.Wait()
	close(stop)
	for i := range admitted {
		if n := admitted[i].Load(); n != most {
			t.Errorf("caller %d got %d of %d requests", i, n, most)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	inBulk := 0
	for _, f := range g.batches {
		for _, rep := range f.Bulks {
			inBulk += len(rep.Uses)
		}
	}
	if inBulk < callers {
		t.Errorf("only %d uses were reported in bulk", inBulk)
	}
}

// newRateRig returns a leader's ledger that has a bulk lease on 20 requests per second and caller.
func newRateRig(t *testing.T) *rig {
	t.Helper()
	g := newRig(t)
	g.state.Upgrade(quota.VersionBudgets)
	g.version, g.replica, g.collector.leases.LongLeaseMillis = quota.VersionBudgets, g, 2000
	g.deploy(quota.Limit{Max: 20, ResetSeconds: 1, By: quota.ByIP, MaxCallers: quota.DefaultMaxCallers})
	g.Follow("n1")
	g.advance(10 * time.Second)
	g.requestAsNewCallers("first", defaultBulkPolicy.requests)
	g.sendAllBatches()
	if n := g.requestAsNewCallers("second", 50); n != 0 {
		t.Fatalf("%d of 50 new callers needed the log under a bulk lease", n)
	}
	return g
}

// TestBulkLeaseLeavesOnlyBusyCallersToTheLeader checks that the leader leases a caller's small rate only if the bulk lease
// keeps failing that caller.
func TestBulkLeaseLeavesOnlyBusyCallersToTheLeader(t *testing.T) {
	t.Parallel()
	g := newRateRig(t)
	ann := g.callers.get(quota.ID{Rule: 1, Caller: quota.DigestOf(g.state.Rules("d")[0].Seed, []byte("ann"))})
	for pair := range busyRequests {
		if ann.lease.Load() != nil {
			t.Fatalf("the leader has leased the counter after %d requests in the log", pair)
		}
		g.requestAs("ann")
		g.requestAs("ann") // the lease covers only one unit between two reports
		g.sendAllBatches()
	}
	if ann.lease.Load() == nil {
		t.Error("the leader has not leased the counter of a busy caller")
	}
}

// TestFullShareWaitsForReport checks which requests wait for the next report after finding their caller's share full.
func TestFullShareWaitsForReport(t *testing.T) {
	t.Parallel()
	g := newRateRig(t)
	causesBatch := func(who string) bool {
		g.requestAs(who)
		second := g.requestAs(who)
		f := g.sendBatch()
		if f != nil {
			wantOutcomes(t, who+"'s second request", []*testRequest{second}, admittedByLog)
		}
		return f != nil
	}
	if !causesBatch("ann") {
		t.Error("a request waits although such requests are rare")
	}
	if causesBatch("bob") {
		t.Error("a request causes a batch although a report is due soon")
	}
	g.advance(25 * time.Millisecond)
	if f := g.sendBatch(); f == nil || len(f.Takes) != 1 || len(f.Reports) != 0 {
		t.Errorf("the report's batch should decide the request without asking for a lease, but is %+v", f)
	}
	if !causesBatch("bob") {
		t.Error("a request waits although its caller's share keeps being full")
	}
}

// A node that has just started must not mistake callers that it has never seen for recent ones.
func TestClockStartsLongAfterZero(t *testing.T) {
	if at := systemClock()(); at.mono < quota.MaxLeaseMillis*ms || at.drift > maxDrift || at.drift < -maxDrift {
		t.Errorf("the clock starts at %+v", at)
	}
}
