package ledger

import (
	"context"

	"github.com/tollgate/tollgate/store/quota"
)

// GiveBack returns units that calls like c have used in the window with that serial. The log
// takes back at most what it knows as used, and nothing if the window is exhausted. So
// GiveBack first reports what this node has spent; other nodes may still have units to report.
// It returns when the log has applied the return, or fails with ErrUndecided when ctx ends.
func (l *Ledger) GiveBack(ctx context.Context, c *quota.Request, window int64, units uint64) error {
	cl := l.class(c)
	if cl == nil {
		return ErrUndecided
	}
	targets := l.targets(cl.rules, cl.fixed, c, nil)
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
	if !l.await(ctx, l.collector.seq) { // the frame with the last of them
		return ErrUndecided
	}
	return nil
}

// reportLocked reports in the next frame what was spent from the leases of some counters. It
// returns false if nothing was. The caller holds the lock.
func (l *Ledger) reportLocked(targets []target) (spent bool) {
	for _, a := range targets {
		if le := a.lease.Load(); le != nil && le.left() != le.out {
			l.markLocked(a.localCounter, 0)
			spent = true
		}
	}
	if spent {
		l.due()
	}
	return spent
}

// returnLocked returns units of some counters in one of the next frames. They are sent when
// returned has reached last. The caller holds the lock.
func (l *Ledger) returnLocked(targets []target, window int64, units uint64) (last uint64) {
	for _, a := range targets {
		l.returns = append(l.returns, quota.Return{Counter: a.id, Window: window, N: min(units, quota.MaxUnits*quota.MaxRequests)})
	}
	l.due()
	return l.returned + uint64(len(l.returns))
}

// await waits until the frame with that number is answered. It returns false if ctx ends
// before. The caller holds the lock, which await releases while it waits.
func (l *Ledger) await(ctx context.Context, seq uint64) bool {
	for l.responded < seq {
		if ctx.Err() != nil {
			return false
		}
		moved := l.batchResponded
		l.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	return true
}
