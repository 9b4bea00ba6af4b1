package concurrency

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// This file checks that a paused node cannot starve the others. Both guarantees need feature level 7.

// upgrade raises the feature level to 7.
func (w *world) upgrade() {
	w.append(func(s *slots.State) slots.Result {
		s.LimitGrants()
		return slots.Result{}
	})
	w.upgraded = true
}

// reported records how many slots a node may hold until its next report: those that it kept, and one grant. The
// grant is either part of the response to this report, or a single slot later on.
func (n *simNode) reported(f *slots.Batch, res slots.Result) {
	if !n.w.upgraded || res.Stale || f.Process == n.lastReport {
		return
	}
	n.lastReport = f.Process
	for i, item := range f.Items {
		n.allowed[item.Counter] = max(res.Infos[i].Held, item.Keep+1)
	}
}

// checkGrants checks that no node has more than one unconfirmed grant, and that the remaining slots reach the
// requests that wait at healthy nodes.
func (w *world) checkGrants() {
	if !w.upgraded || w.leader == nil || w.leader.applied < len(w.log) {
		return
	}
	state := w.leader.state
	waiting := map[quota.ID]time.Duration{}
	for _, n := range w.nodes {
		for id, allowed := range n.allowed {
			if held := state.Info(n.id, id).Held; held > allowed {
				w.fail("%s holds %d slots, but its last report allows only %d", n.id, held, allowed)
			}
		}
		// After a fault, the node may need a retry to reach the leader.
		if w.late || w.now < max(n.cut, n.stopped, n.down, w.led)+time.Second {
			continue
		}
		for id, c := range n.limiter.counters {
			if len(c.queue) > 0 {
				waiting[id] = max(waiting[id], n.clock()-c.queue[0].since)
			}
		}
	}
	const limit = 500 * ms
	idle := map[quota.ID]time.Duration{}
	for id, waited := range waiting {
		held := uint64(0)
		for _, n := range w.nodes {
			held += uint64(state.Info(n.id, id).Held)
		}
		if held >= w.max {
			continue
		}
		since, ok := w.idleSince[id]
		if !ok {
			since = w.now
		}
		if idle[id] = since; w.now-since > limit && waited > limit {
			w.fail("a request has waited for %v while the nodes hold only %d of %d slots", waited, held, w.max)
		}
	}
	w.idleSince = idle
}

// arrives decides whether a new request arrives at a node in this millisecond.
func (w *world) arrives() bool {
	interval := 15 + 400/int(w.max)
	if w.bursts {
		return w.now%time.Second < 100*ms && w.rand.IntN(interval/10) == 0
	}
	return w.rand.IntN(interval) == 0
}
