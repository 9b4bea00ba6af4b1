package ledger

import (
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// newLeader returns the leader's ledger, which has leased a small limit on behalf of all nodes.
func newLeader(t *testing.T, limit quota.Limit) *rig {
	t.Helper()
	g := newRig(t)
	g.version = quota.VersionCommonLeases
	g.deploy(limit)
	g.Follow("n1")
	g.requests(2, "")
	g.sendAllBatches()
	if got := g.leasedUnits(1); got != limit.Max-2 {
		t.Fatalf("the leader has leased %d units, want %d", got, limit.Max-2)
	}
	return g
}

// serveRelayed makes the leader decide n requests from n2, and returns how many it admits.
func (g *rig) serveRelayed(n uint32, seq, responded uint64) uint32 {
	g.t.Helper()
	f := &quota.Batch{Node: "n2", Incarnation: 1, Seq: seq}
	if n > 0 {
		f.Takes = []quota.Take{takeOf(n, 1)}
	}
	res := g.Serve(f, responded)
	if res.Stale || n == 0 {
		return 0
	}
	return res.Decisions[0].Admitted
}

// TestServe checks that the leader admits another node's requests from its lease, once per relay request, and
// takes back unused units.
func TestServe(t *testing.T) {
	g := newLeader(t, quota.Limit{Max: 50, ResetSeconds: 1})
	for _, c := range []struct {
		name           string
		seq, responded uint64
		n, admitted    uint32
		left           uint64
	}{
		{"the first request", 1, 0, 5, 5, 43},
		{"the first request again", 1, 0, 5, 0, 43},
		{"its answer has arrived", 2, 1, 3, 3, 40},
		{"that answer was lost", 3, 1, 1, 1, 42},
		{"two more answers were lost, and one request never came", 5, 1, 1, 1, 42},
		{"a request that its node has given up", 4, 1, 1, 0, 42},
		{"more calls than units", 6, 5, 60, 42, 0},
	} {
		if admitted := g.serveRelayed(c.n, c.seq, c.responded); admitted != c.admitted || g.leasedUnits(1) != c.left {
			t.Errorf("%s: %d requests admitted and %d units left, want %d and %d", c.name, admitted, g.leasedUnits(1), c.admitted, c.left)
		}
	}
	g.sendBatch()
	g.wantCounter("before the answer has arrived", 1, 8, 42, quota.Leasing)
	g.serveRelayed(0, 7, 6)
	g.sendAllBatches()
	g.wantCounter("when the answer has arrived", 1, 50, 0, quota.Leasing)
	one := g.request("")
	g.sendAllBatches()
	wantOutcomes(t, "the next call", []*testRequest{one}, rejectedByLog)
}

// TestServeNothingLate checks that the leader admits nothing from an expired lease.
func TestServeNothingLate(t *testing.T) {
	g := newLeader(t, quota.Limit{Max: 50, ResetSeconds: 1})
	g.advance(time.Second)
	if n := g.serveRelayed(1, 1, 0); n != 0 {
		t.Errorf("%d requests admitted after the end of the window", n)
	}
}

// TestStepDown checks that a former leader returns the units it leased on behalf of all nodes.
func TestStepDown(t *testing.T) {
	g := newLeader(t, quota.Limit{Max: 50, ResetSeconds: 1})
	g.serveRelayed(3, 1, 0)
	g.Follow("n2")
	g.sendAllBatches()
	g.wantCounter("until n2 has told what it has used", 1, 2, 3, quota.Leasing)
	g.serveRelayed(0, 2, 1)
	g.sendAllBatches()
	g.wantCounter("after that", 1, 5, 0, quota.Leasing)
}

// TestNextWindow checks that under continuous load, the leader opens the next window before the current one
// ends, so no request needs the log.
func TestNextWindow(t *testing.T) {
	g := newLeader(t, quota.Limit{Max: 50, ResetSeconds: 1})
	seq := uint64(0)
	for window := range 3 {
		for i := range 10 {
			seq++
			if n := g.serveRelayed(4, seq, seq-1); n != 4 {
				t.Fatalf("window %d: %d requests admitted at %d ms, want 4", window+1, n, i*100)
			}
			g.advance(100 * time.Millisecond)
			g.checkLeases()
			if f := g.sendBatch(); f != nil && len(f.Takes) > 0 {
				t.Errorf("window %d: a request waits for the log: %+v", window+1, f)
			}
		}
	}
}

// TestHolderCoversSpentWindow checks that a bucket's holder names the end of a window whose units it has leased and spent,
// which no replica shows yet.
func TestHolderCoversSpentWindow(t *testing.T) {
	g := newRig(t)
	g.version = quota.VersionBudgets
	g.state.Upgrade(quota.VersionBudgets)
	bucket := quota.Limit{Max: 10, ResetSeconds: 1, Burst: 10, AdmittedOnly: true}
	g.deploy(bucket, quota.Limit{Max: 10, ResetSeconds: 2, AdmittedOnly: true})
	g.Follow("n1")
	g.requests(2, "")
	g.sendAllBatches()
	g.requests(8, "")
	_, own, _ := g.Ledger.ask(&quota.Request{Owner: "d"}, 0)
	if wait := (<-own.response).verdict.RetryAfter; wait < 1900*time.Millisecond {
		t.Errorf("the leader's own request is told to wait %v", wait)
	}
	take := takeOf(1, 1, 2)
	take.Items[0].LimitValue = bucket.PlanValue("")
	if wait := g.Serve(&quota.Batch{Node: "n2", Incarnation: 1, Seq: 1, Takes: []quota.Take{take}}, 0).Decisions[0].RetryAfter; wait < 1900 {
		t.Errorf("a relayed request is told to wait %d ms", wait)
	}
}

// TestSlowBucketKeepsItsBound checks that a renewal covers only what its report has told the log, and that requests beyond
// the lease don't keep the bucket in the log.
func TestSlowBucketKeepsItsBound(t *testing.T) {
	g := newRig(t)
	g.version = quota.VersionBudgets
	g.state.Upgrade(quota.VersionBudgets)
	bucket := quota.Limit{Max: 1000, ResetSeconds: 86_400, Burst: 1000, AdmittedOnly: true}
	g.deploy(bucket)
	g.Follow("n1")
	g.requests(2, "")
	g.sendAllBatches()
	seq := uint64(0)
	relay := func(n uint32) uint32 {
		take := takeOf(n, 1)
		take.Items[0].LimitValue = bucket.PlanValue("")
		seq++
		return g.Serve(&quota.Batch{Node: "n2", Incarnation: 1, Seq: seq, Takes: []quota.Take{take}}, seq-1).Decisions[0].Admitted
	}
	relay(30)
	report := g.collect()
	relay(15)
	g.respond(report)
	if got := relay(100); got != 35 {
		t.Errorf("the holder admitted %d requests with 15 of 50 unreported, want 35", got)
	}
	recall := takeOf(1, 1)
	recall.Items[0].LimitValue, recall.Recall = bucket.PlanValue(""), true
	g.decideForNode("n2", quota.Batch{Takes: []quota.Take{recall}})
	if until := g.counters[counterID(1)].inLogUntil; until != 0 {
		t.Errorf("the bucket stays in the log for %v", time.Duration(until-g.now.mono))
	}
}

// TestSuspensionEndsRejections checks that a node asks a bucket again after its machine was suspended, or after an
// election.
func TestSuspensionEndsRejections(t *testing.T) {
	b := new(localCounter).learnBucket(quota.Taken{EndsIn: 900, Max: 1}, 1, true, instant{})
	if !b.rejects(instant{mono: ms}, 0, 1, 1) || b.rejects(instant{mono: ms, drift: 20 * ms}, 0, 1, 1) {
		t.Error("a rejection must be repeated unless the clocks have diverged")
	}
	if b.rejects(instant{mono: 2 * ms}, ms, 1, 1) {
		t.Error("a rejection is repeated under a new leader")
	}
}
