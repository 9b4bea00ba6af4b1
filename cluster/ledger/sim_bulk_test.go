package ledger

import (
	"fmt"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, nodes take bulk leases on per-caller limits. Besides the usual faults, windows are reset and
// adjusted, backups are restored and nodes stop gracefully. sim_bulk_check_test.go has the additional checks.

// bulkSeeds is the first seed of these schedules.
const bulkSeeds = 2_000_000_000

// simBulk is the state of a schedule with bulk leases.
type simBulk struct {
	on     bool
	policy bulkPolicy
	// jumbo is the inverse of the share of very expensive requests, which bring rare callers close to their limits. If
	// filled is not nil, they leave only a few units, and filled has the time of each caller's latest one.
	jumbo  int
	filled map[string]int64
	// gradual makes the callers arrive one by one, and away has the time until which a caller sends nothing.
	gradual bool
	away    map[string]int64
	// backup is the latest backup, and backedUp has the history of each open window as of then.
	backup   []byte
	backedUp map[limitCaller]windowLog
	// stopping is the node that is shutting down, if any.
	stopping *simNode
	bulkChecker
}

// Progress implements Replica.
func (n *simNode) Progress(node string, incarnation uint64) (entries, seq uint64) {
	return n.state.Progress(node, incarnation)
}

// ViewBulk implements Replica.
func (n *simNode) ViewBulk(node string, incarnation uint64, item quota.Item) quota.BulkView {
	return n.state.ViewBulk(node, incarnation, item)
}

// setUpBulkLeases gives requests one or two per-caller limits, and sometimes a shared one.
func (w *world) setUpBulkLeases() {
	w.bulk = simBulk{on: true, policy: bulkPolicy{w.rng.IntN(2) * 4, w.between(100, 400)}, gradual: w.chance(2), away: map[string]int64{}, bulkChecker: newBulkChecker()}
	w.params.LongLeaseMillis = uint32(w.rng.IntN(2) * w.rng.IntN(30)) // most callers count as rare
	w.params.LeaseMillis = []uint32{30, 60, 200}[w.rng.IntN(3)]
	if w.hasRateWindow() {
		w.limitRateByWindow()
		return
	}
	if w.chance(10) {
		w.moveConsumers()
		w.version, w.limits[1].Max, w.params.MinLease = w.latestVersion(), uint64(400+w.rng.IntN(100)), 40
		return
	}
	w.version = w.latestVersion()
	w.kinds = simKinds{admittedOnly: true, callers: 2 + w.rng.IntN(10), evictsCallers: w.chance(2), costs: w.chance(2), settles: w.chance(5), resets: w.chance(4)}
	own := quota.Limit{Max: w.bulkLimit(), ResetSeconds: longSeconds, By: quota.ByIP, MaxCallers: 1000, AdmittedOnly: true}
	if w.chance(4) {
		own.MaxCallers = 60 // which leaves a small budget
	}
	switch w.rng.IntN(6) {
	case 0, 1:
		w.kinds.calendar = true
		own.ResetSeconds, own.Period = 0, quota.Period{Unit: []quota.Unit{quota.Minute, quota.Month, quota.Month}[w.rng.IntN(3)], Zone: "UTC"}
	case 2, 3:
		own.ResetSeconds = 1
	case 4:
		w.kinds.callers, own.MaxCallers = 14, 10
	}
	if w.chance(3) {
		own.Plans = []quota.Plan{{Name: "high", Max: own.Max + uint64(w.rng.IntN(300))}}
	}
	w.limits = []quota.Limit{own}
	if w.chance(3) {
		second := quota.Limit{Endpoint: "e", Max: 4 * w.limit(), ResetSeconds: longSeconds, AdmittedOnly: w.chance(2), CountsRequests: w.chance(2)}
		if w.chance(2) {
			second.Max, second.By, second.MaxCallers = w.bulkLimit(), quota.ByIP, 1000
		}
		w.limits[0].AdmittedOnly = second.AdmittedOnly || second.By != quota.ByAll
		w.limits = append(w.limits, second)
	}
	w.params.MinLease = []uint32{1, uint32(own.Max / 9)}[w.rng.IntN(2)] // the latter hardly allows ordinary leases
	for w.limits[0].IsCommon(w.params) {
		w.params.MinLease /= 2
	}
	w.bulk.jumbo = []int{0, 10, 40}[w.rng.IntN(3)]
	if !w.chance(3) {
		w.bulk.jumbo, w.bulk.filled = 3+w.rng.IntN(30), map[string]int64{}
	}
	w.after(w.between(50, 400), w.operate)
}

// bulkLimit returns a limit value that allows one to four units per caller, and is too large for a common lease.
func (w *world) bulkLimit() uint64 { return uint64(200 + w.rng.IntN(1200)) }

// drawBulk makes a few callers busy and the others rare.
func (w *world) drawBulk(c *quota.Request) {
	who := c.Caller.(simCaller)
	who.name = fmt.Sprint("c", int(float64(w.kinds.callers)*math.Pow(w.rng.Float64(), 3)))
	if int(w.limits[0].MaxCallers) < w.kinds.callers { // too many callers arrive all at once
		who.name = fmt.Sprint("c", w.rng.IntN(4+10*min(int(w.now/(700*ms)), 1)))
	}
	if w.bulk.gradual && w.chance(3) {
		who.name = fmt.Sprint("c", min(w.now*int64(w.kinds.callers)/(1000*ms), int64(w.kinds.callers-1)))
	} else if w.bulk.gradual {
		who.name = fmt.Sprint("c", w.rng.Int64N(1+min(w.now*int64(w.kinds.callers)/(1000*ms), int64(w.kinds.callers-1))))
	}
	if w.now < w.bulk.away[who.name] {
		who.name = "c0"
	}
	c.Caller = who
	switch b := &w.bulk; {
	case b.jumbo == 0 || !w.chance(b.jumbo):
	case b.filled == nil:
		c.Units = uint32(20 + w.rng.IntN(150))
	case w.now > b.filled[who.name]+100*ms:
		if r := w.logState.Callers("d", 0, who.CallerBy); len(r) > 0 && r[0].Pool > 50 {
			c.Units, b.filled[who.name] = uint32(r[0].Pool)-uint32(w.rng.IntN(30)), w.now
		}
	}
}

// operate performs a random administrative action and schedules the next one.
func (w *world) operate() {
	if w.trafficStopped {
		return
	}
	w.after(w.between(20, 200), w.operate)
	if !w.canCommit() || w.inFlight != nil {
		return
	}
	e := simEntry{term: w.term, stamp: w.stamp()}
	switch b := &w.bulk; w.rng.IntN(6) {
	case 0:
		r := w.logState.Rules("d")[0]
		e.adjust = &quota.Target{Owner: "d", Name: r.Limit.Name(), Caller: quota.DigestOf(r.Seed, fmt.Append(nil, "c", w.rng.IntN(3)))}
		w.commit(e)
	case 1:
		w.stop(w.nodes[w.rng.IntN(len(w.nodes))])
	case 5:
		if w.faults {
			w.pauseBulk(w.nodes[w.rng.IntN(len(w.nodes))])
		}
	case 2:
		if w.seed%2 == 0 && w.seed/3%3 != 2 && w.faults { // a replaced rule takes reports for an hour; see recordAll
			b.backup, b.backedUp = w.logState.Append(nil), w.check.usage()
		}
	case 3, 4:
		e.backup = b.backup
		if e.backup != nil {
			w.commit(e)
			w.limits = nil
			for _, r := range rulesOf(w.logState) {
				w.limits = append(w.limits, r.Limit)
			}
		}
	}
}

// loseRequest sometimes crashes a node right after it has admitted the first request of a caller's window. The caller
// then stays away until the lease has expired.
func (w *world) loseRequest(n *simNode, r *simRequest) {
	if w.faults && !w.faultsStopped && w.losesNodes() && w.chance(6) {
		w.bulk.away[r.request.Caller.(simCaller).name] = w.now + w.between(100, 700)
		w.afterOnNode(n, 0, func() {
			w.crash(n)
			w.after(w.between(20, 60), w.leaderLost)
		})
	}
}

// pauseBulk makes a node return its bulk leases, and ask for new ones while its replica is far behind.
func (w *world) pauseBulk(n *simNode) {
	if n == w.leader {
		return
	}
	n.behind = w.now + w.between(100, 400)
	n.ledger.recallLocked([]string{AllBulk})
	n.ledger.recalled.until = n.mono() + w.between(20, 250)
}

// simAdjustment is the number of units that an adjustment adds.
const simAdjustment = 30

// administer applies an entry's adjustment or restore.
func (w *world) administer(s *quota.State, e simEntry, isLog bool) {
	if e.adjust != nil {
		_ = s.Adjust(*e.adjust, simAdjustment) // the window may not exist
	}
	if e.backup != nil {
		old, err := quota.DecodeState(e.backup, w.version)
		if err != nil {
			panic(err)
		}
		s.Replace(old, true)
		if isLog {
			w.check.restored(s)
		}
	}
	if isLog {
		w.check.observe(s, e.reset != nil || e.carry)
	}
}

// stop shuts a follower down gracefully and restarts it. Unlike a crash, that must lose nothing.
func (w *world) stop(n *simNode) {
	if w.bulk.stopping != nil || w.faults || w.kinds.settles || n == w.leader || len(w.nodes) < 3 {
		return
	}
	w.bulk.stopping = n
	n.ledger.beginClose()
	var wait func()
	begun := w.now
	wait = func() {
		if w.now > begun+int64(giveBackWait) {
			w.check.fail("never early: %s has not returned its leases when it stops", n.id)
			return
		}
		n.step()
		if n.ledger.busy() {
			w.after(ms, wait)
			return
		}
		if to := w.leader.ledger.served[n.id]; to != nil && len(to.promised) > 0 {
			w.check.fail("bounded: %s has stopped, but the leader still waits for it to confirm a response", n.id)
		}
		w.bulk.stopping = nil
		w.bulk.stops++
		n.boot()
	}
	wait()
}

// bulkPaid returns the counters that bulk leases have paid since the node's gate had that many entries.
func (n *simNode) bulkPaid(since int) (paid []*localCounter) {
	for _, one := range n.ledger.gates[0].spent[since:] {
		paid = append(paid, one.lc)
	}
	return slices.Clip(paid)
}
