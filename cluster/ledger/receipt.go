package ledger

import (
	"math/bits"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// voidDelay is how long the correction for a rejected request waits for a frame that is sent for another
// reason, in ns. A longer delay would save log entries, but a crash loses the corrections that still wait.
const voidDelay = int64(200 * time.Millisecond)

// fillReceipt adds the recorded windows that counted an admitted request to its receipt, which may be nil.
// paid has the leases that paid, and taken is what the log took from the counters in missing.
func (l *Ledger) fillReceipt(r *quota.Receipt, cl *class, targets []target, paid []*lease, missing uint64, taken []quota.Taken) {
	if r == nil || cl.recorded == 0 {
		return
	}
	r.Issuer = l
	for i, a := range targets {
		var window int64
		if missing&(1<<i) == 0 {
			window, paid = paid[0].window, paid[1:]
		} else {
			window, taken = taken[0].Window, taken[1:]
		}
		if cl.recorded&(1<<i) != 0 {
			r.Items = append(r.Items, quota.ReceiptItem{Counter: a.id, Window: window})
		}
	}
}

// fillFromLeases is fillReceipt for the fast path, where leases have paid for every target. It visits only the
// recorded targets, and writes each item in place because building it on the stack first is measurably slower.
func (l *Ledger) fillFromLeases(r *quota.Receipt, recorded uint64, targets []target, paid []*lease) {
	items := r.Items
	for ; recorded != 0; recorded &= recorded - 1 {
		i := bits.TrailingZeros64(recorded)
		items = append(items, quota.ReceiptItem{})
		item := &items[len(items)-1]
		item.Counter, item.Window = targets[i].id, paid[i].window
	}
	r.Issuer, r.Items = l, items
}

// fillShadows adds the recorded shadow limits to the receipt of an admitted request, which may be nil.
func (l *Ledger) fillShadows(r *quota.Receipt, rules []*rule, targets []target) {
	for i, a := range targets {
		if r != nil && rules[i].IsRecorded() {
			r.Issuer, r.Items = l, append(r.Items, quota.ReceiptItem{Counter: a.id})
		}
	}
}

// Void implements quota.Voider.
func (l *Ledger) Void(items []quota.ReceiptItem, units uint64) {
	now := l.clock().mono
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, item := range items {
		lc, delay := l.counter(item.Counter), voidDelay
		switch {
		case item.Window == 0 && lc != nil && lc.owed.Load() > 0: // the charge that opens the window must come first
			lc.owedUnserved.Add(int64(units))
			continue
		case item.Window == 0: // it applies to the running window, so it should not wait longer than a charge
			delay = int64(tick)
		}
		l.corrected.add(item.Counter, item.Window, -int64(units), 0)
		l.corrected.sendBy(now + delay)
		if lc != nil && !lc.voided && lc.lease.Load() != nil {
			lc.voided = true
			l.corrected.voided = append(l.corrected.voided, lc)
		}
	}
}

// reportVoided adds a report for each lease that may have paid for a rejected request and is not in the frame
// yet. Otherwise the log could subtract units that it never added, and a crash of this node would leave the
// record too low, or even negative. The caller holds the lock.
func (c *collector) reportVoided(fl *inFlight, size int) int {
	if len(c.corrected.voided) == 0 {
		return size
	}
	for _, lc := range c.corrected.voided {
		lc.voided = false
		if le := lc.lease.Load(); le != nil && !lc.asking && le.left()+le.promised < le.out {
			c.markLocked(lc, 0)
		}
	}
	clear(c.corrected.voided)
	c.corrected.voided = c.corrected.voided[:0]
	return c.collectReports(fl, size)
}
