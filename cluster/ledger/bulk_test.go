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
	g.state.Upgrade(quota.Fifth)
	g.version, g.replica, g.collector.leases.LongLeaseMillis = quota.Fifth, g, 2000
	g.deploy(quota.Limit{Max: most, ResetSeconds: 3600, By: quota.ByIP, MaxCallers: quota.DefaultMaxCallers})
	return g
}

// strangers makes one request each for n new callers, and returns how many of them needed the log.
func (g *rig) strangers(prefix string, n int) (inLog int) {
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
		g.strangers(fmt.Sprint("quiet", second, "-"), defaultBulkPolicy.requests-1)
		g.steps()
		g.after(time.Second)
	}
	for range 500 { // a busy caller gets an ordinary lease instead
		g.requestAs("busy")
		g.steps()
	}
	if g.hasBulkLease() {
		t.Fatal("the node has a bulk lease without much traffic from rare callers")
	}
	g.strangers("first", defaultBulkPolicy.requests)
	g.steps()
	if n := g.strangers("second", 50); n != 0 {
		t.Errorf("%d of 50 new callers needed the log under a bulk lease", n)
	}
	for range 30 {
		g.after(100 * time.Millisecond)
		g.steps()
	}
	if g.hasBulkLease() {
		t.Error("the node has kept its bulk lease for three quiet seconds")
	}
	g.quiet("without a lease")
}

func TestBulkLeaseNeedsFeatureLevel(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	g.version, g.replica = quota.Fourth, g
	g.deploy(quota.Limit{Max: 1000, ResetSeconds: 3600, By: quota.ByIP, MaxCallers: quota.DefaultMaxCallers})
	g.strangers("c", 3*defaultBulkPolicy.requests)
	g.steps()
	if g.hasBulkLease() {
		t.Error("the node has a bulk lease before feature level 7")
	}
}

// A report that doesn't fit into one batch must neither renew nor return the lease before its last part.
func TestBulkReportInParts(t *testing.T) {
	t.Parallel()
	g := newBulkRig(t, 1000)
	for round := range 30 { // the budget grows with the traffic
		g.strangers(fmt.Sprint("warm", round, "-"), 1000)
		g.after(time.Millisecond)
		g.steps()
	}
	g.after(200 * time.Millisecond)
	g.steps()
	const callers = 5000
	if n := g.strangers("c", callers); n != 0 {
		t.Fatalf("%d callers needed the log", n)
	}
	g.beginClose()
	parts, uses := 0, 0
	for f := g.step(); f != nil; f = g.step() {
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
					v, err := g.Take(&quota.Request{Domain: "d", Caller: simCaller{name: fmt.Sprint(i)}})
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
		for tick := time.Tick(time.Millisecond); ; g.after(time.Millisecond) {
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
