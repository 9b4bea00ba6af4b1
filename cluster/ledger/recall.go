package ledger

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// recallInterval is how long a node takes no new leases after Recall, in ns. Requests are decided in the log in
// the meantime. The pause ends on its own, so a move that is never finished has no lasting effect.
const recallInterval = int64(2 * time.Second)

// Recall returns this node's leases for the per-consumer limits of some APIs or products, so that the log has
// their exact counts. It returns when the log has applied that, or when ctx ends.
func (l *Ledger) Recall(ctx context.Context, keys ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recallLocked(keys)
	for l.returnsLeases() && l.await(ctx, l.responded+1) {
	}
}

// recallLocked starts a recall. The caller holds the lock.
func (l *Ledger) recallLocked(keys []string) {
	now := l.clock().mono
	if l.recalled.rules == nil || now >= l.recalled.until {
		l.recalled.rules = map[uint64]bool{}
	}
	l.recalled.until, l.recalled.batch = now+recallInterval, l.collector.seq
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
	for _, v := range l.leased {
		if v.lease.Load() != nil && l.recalled.has(v.id, now) {
			l.markLocked(v.localCounter, 0)
		}
	}
	l.due()
}

// returnsLeases reports whether the log may still count recalled units as leased to this node, and a frame
// that changes this is in flight or due. The caller holds the lock.
func (l *Ledger) returnsLeases() bool {
	now := l.clock().mono
	for _, lc := range l.marked {
		if l.recalled.has(lc.id, now) && lc.lease.Load() != nil {
			return true
		}
	}
	return l.responded < l.recalled.batch
}

// recall is the state of the latest Recall. It is protected by pending.mu.
type recall struct {
	rules map[uint64]bool
	// until is the end of the pause, in mono ns.
	until int64
	// batch is the latest frame that returns recalled leases, or that was built before the recall and may
	// therefore still be granted some.
	batch uint64
}

// has reports whether the node must not hold a lease for the counter at that time, in mono ns.
func (r *recall) has(id quota.ID, now int64) bool { return now < r.until && r.rules[id.Rule] }
