package ledger

import (
	"math/rand/v2"

	"github.com/tollgate/tollgate/store/quota"
)

// In some schedules, the gateway rejects requests after the quotas have admitted them, as VALIDATE and
// CONCURRENCY do. Such requests count against the limits, but must not appear in the usage records.

// simRejections is the state of these rejections in one schedule.
type simRejections struct {
	// rng is nil if nothing is rejected. It is separate so that it does not shift the schedule's other choices.
	rng *rand.Rand
	// oneIn is the inverse of the share of rejected requests.
	oneIn int
	// unlogged has the rejections whose corrections are not in the log yet, per process.
	unlogged map[string][]simRejection
	// balance is the units that each process has added to the records, minus its corrections.
	balance map[string]int64
	count   int
}

// simRejection is one rejected request in one window.
type simRejection struct {
	counterWindow
	units uint64
	// seq is the batch that carries the correction, or 0 until that batch is built.
	seq uint64
}

// drawRejections enables rejections in a third of the schedules.
func (w *world) drawRejections() {
	if last := w.seed % 10; last == 1 || last == 2 || last == 8 || w.seed%40 == 0 {
		rng := rand.New(rand.NewPCG(w.seed, 2))
		w.rejections = simRejections{rng: rng, oneIn: 1 + rng.IntN(8), unlogged: map[string][]simRejection{}, balance: map[string]int64{}}
	}
}

// mayReject rejects some admitted requests, at once or after a wait. units is the request's final cost.
func (w *world) mayReject(n *simNode, rec *simRequest, units uint64) {
	r := &w.rejections
	if r.rng == nil || r.rng.IntN(r.oneIn) != 0 {
		w.pay(n, rec, units)
		return
	}
	w.afterOnNode(n, r.rng.Int64N(2)*r.rng.Int64N(60*ms), func() {
		r.count++
		rec.voided = true
		w.balances.voided(rec)
		process := processOf(n.id, n.incarnation)
		for _, k := range rec.units {
			units := w.costOn(k, units)
			w.check.windowHistory(k).rejected += units
			r.unlogged[process] = append(r.unlogged[process], simRejection{counterWindow: k, units: units})
		}
		rec.request.Receipt.Void(units)
		w.pay(n, rec, 0)
	})
}

// collected records that a node's new batch carries all corrections so far, unless the node is still holding
// some back.
func (r *simRejections) collected(n *simNode) {
	if len(n.ledger.corrected.list) > 0 {
		return
	}
	list := r.unlogged[processOf(n.id, n.incarnation)]
	for i := len(list) - 1; i >= 0 && list[i].seq == 0; i-- {
		list[i].seq = n.inFlight.batch.Seq
	}
}

// checkCorrections checks that a batch corrects only units that are already in the log, so that a crash cannot
// leave a negative record. With several limits or common leases, other nodes or later batches may report the
// units.
func (c *checker) checkCorrections(f *quota.Batch, res quota.Result) {
	w, process := c.w, processOf(f.Node, f.Incarnation)
	if w.rejections.rng == nil || len(w.limits) > 1 || w.commonLeases || !w.kinds.plain() {
		return
	}
	units := w.rejections.balance[process]
	for _, r := range f.Reports {
		units += int64(r.Spent)
	}
	for _, d := range res.Decisions {
		units += int64(d.Admitted)
	}
	for _, r := range f.Corrections {
		units += r.Served
	}
	w.rejections.balance[process] = units
	if units < 0 {
		c.fail("records: %s has corrected %d units that it has not reported", process, -units)
	}
}

// applied records that the log applied a batch.
func (r *simRejections) applied(f *quota.Batch) {
	process := processOf(f.Node, f.Incarnation)
	for list := r.unlogged[process]; len(list) > 0 && list[0].seq != 0 && list[0].seq <= f.Seq; list = list[1:] {
		r.unlogged[process] = list[1:]
	}
}
