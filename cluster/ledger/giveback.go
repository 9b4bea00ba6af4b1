package ledger

import (
	"context"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// GiveBack returns units that requests like req have used in the given window. The log takes back only units that
// it knows were used, so GiveBack first reports what this node has spent. Other nodes may still have unreported
// units, and an exhausted window takes nothing back. GiveBack blocks until the log has applied the change, or
// fails with ErrUndecided when ctx ends.
func (l *Ledger) GiveBack(ctx context.Context, req *quota.Request, window int64, units uint64) error {
	cl := l.class(req)
	if cl == nil {
		return ErrUndecided
	}

	targets := l.targets(cl.rules, cl.fixed, req, nil)
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.reportLocked(targets) && !l.await(ctx, l.collector.seq+1) {
		return ErrUndecided
	}

	for last := l.returnLocked(targets, window, units); l.returned < last; {
		if !l.await(ctx, l.responded+1) {
			return ErrUndecided
		}
	}
	if !l.await(ctx, l.collector.seq) { // the batch that carries the last of them
		return ErrUndecided
	}
	return nil
}

// reportLocked schedules a report for each counter whose lease has unreported spending. It returns true if
// there was such a counter. The caller holds the lock.
func (l *Ledger) reportLocked(targets []target) (spent bool) {
	for _, tgt := range targets {
		if le := tgt.lease.Load(); le != nil && le.left() != le.outstanding {
			l.markLocked(tgt.localCounter, 0)
			spent = true
		}
	}
	if spent {
		l.wakeBatchLoop()
	}
	return spent
}

// returnLocked queues units to be returned. They have been sent once l.returned reaches the result, last. The
// caller holds the lock.
func (l *Ledger) returnLocked(targets []target, window int64, units uint64) (last uint64) {
	for _, tgt := range targets {
		l.returns = append(l.returns, quota.Return{
			Counter: tgt.id,
			Window:  window,
			N:       min(units, quota.MaxUnits*quota.MaxRequests),
		})
	}
	l.wakeBatchLoop()
	return l.returned + uint64(len(l.returns))
}

// await waits for the result of batch seq, and returns false if ctx ends first. The caller holds the lock,
// which await releases while it waits.
func (l *Ledger) await(ctx context.Context, seq uint64) bool {
	for l.responded < seq {
		if ctx.Err() != nil {
			return false
		}

		responded := l.batchResponded
		l.mu.Unlock()
		select {
		case <-responded:
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	return true
}

// recallInterval is how long a node takes no new leases after Recall, in ns. Requests are decided in the log in
// the meantime. The pause ends on its own, so a move that is never finished has no lasting effect.
const recallInterval = int64(2 * time.Second)

// AllBulk stands for all bulk leases in a call to Recall. No API or product can have this name.
const AllBulk = "*"

// AllLeases is like AllBulk for all other leases, whatever their limits are keyed by.
const AllLeases = "**"

// Recall gives back this node's leases on the per-consumer limits of the given APIs or products, so that the
// log has exact counts for those limits. It blocks until the log has applied the change or ctx ends.
func (l *Ledger) Recall(ctx context.Context, keys ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recallLocked(keys)
	for l.returnsLeases() {
		if !l.await(ctx, l.responded+1) {
			return
		}
	}
}

// recallLocked starts a recall. The caller holds the lock.
func (l *Ledger) recallLocked(keys []string) {
	now := l.clock().mono
	if l.recalled.rules == nil || now >= l.recalled.until {
		l.recalled.rules = map[uint64]bool{}
		l.recalled.allBulk = false
		l.recalled.allLeases = false
	}
	l.recalled.allLeases = l.recalled.allLeases || slices.Contains(keys, AllLeases)
	l.recalled.allBulk = l.recalled.allBulk || slices.Contains(keys, AllBulk)
	l.recalled.until = now + recallInterval
	l.recalled.batch = l.collector.seq

	for _, key := range keys {
		for _, cls := range (*l.classes.Load())[key] {
			for i := range cls {
				for _, r := range cls[i].rules {
					if r.By == quota.ByConsumer {
						l.recalled.rules[r.ID] = true
					}
				}
			}
		}
	}

	for _, check := range l.leased {
		if check.lease.Load() != nil && l.recalled.has(check.id, now) {
			l.markLocked(check.localCounter, 0)
		}
	}
	l.wakeBatchLoop()
}

// returnsLeases reports whether recalled leases are still being returned: the log may still count their units
// as leased to this node, and a batch to correct that is in flight or due. The caller holds the lock.
func (l *Ledger) returnsLeases() bool {
	now := l.clock().mono
	for _, lc := range l.marked {
		if l.recalled.has(lc.id, now) && lc.lease.Load() != nil {
			return true
		}
	}
	for _, b := range l.activeBulks {
		if b.lease != 0 && l.recalled.hasBulk(b, now) {
			return true
		}
	}
	return l.responded < l.recalled.batch
}

// recall is the state of the latest Recall. It is protected by pending.mu.
type recall struct {
	rules     map[uint64]bool
	allBulk   bool
	allLeases bool
	// until is the end of the pause, in monotonic ns.
	until int64
	// batch is the latest batch that affects the recall. It either returns recalled leases, or was built before
	// the recall and may still be granted new ones.
	batch uint64
}

// has reports whether the counter must not be leased at time now, in monotonic ns.
func (r *recall) has(id quota.ID, now int64) bool {
	return now < r.until && (r.allLeases || r.rules[id.Rule])
}

// hasBulk is like has for a bulk lease.
func (r *recall) hasBulk(b *bulk, now int64) bool {
	return now < r.until && (r.allBulk || r.rules[b.rule])
}
