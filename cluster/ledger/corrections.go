package ledger

import (
	"math/bits"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// The log treats reported units as served. However, rejected requests consume units too, and a request may have
// paid from one lease while it still waits for another counter or for a concurrency slot. For limits that produce
// usage records, the node sends corrections for all of these.

// correctionInterval is how long corrections wait to ride along with another batch, in ns.
const correctionInterval = int64(time.Second)

// corrections holds the corrections for the next batch. It is protected by pending.mu.
type corrections struct {
	list  []quota.Correction
	index map[windowKey]int // index into list
	// due is when to send a batch just for them, in monotonic ns, or 0 if that is not scheduled.
	due int64
	// voided lists the leased counters that were used by requests passed to Void or Postpone.
	voided []*localCounter
}

// windowKey identifies one window of a counter. ID 0 means the current window.
type windowKey struct {
	id       quota.ID
	windowID int64
}

// maxCorrection is the largest correction that the encoding can safely hold.
const maxCorrection = quota.MaxRequests * quota.MaxUnits / 4

// add queues a correction to a window's tally.
func (cs *corrections) add(id quota.ID, window, served, waits int64) {
	key := windowKey{id, window}
	if i, ok := cs.index[key]; ok {
		correction := &cs.list[i]
		correction.Served += served
		correction.Waits += waits
		return
	}

	if cs.index == nil {
		cs.index = map[windowKey]int{}
	}
	cs.index[key] = len(cs.list)
	cs.list = append(cs.list, quota.Correction{Counter: id, Window: window, Served: served, Waits: waits})
}

// sendBy ensures that the corrections are sent no later than at, in monotonic ns.
func (cs *corrections) sendBy(at int64) {
	if cs.due == 0 || at < cs.due {
		cs.due = at
	}
}

// markUnserved records that a rejected request has consumed units from a lease. The caller holds the lock.
func (p *pending) markUnserved(le *lease, units uint64) {
	if le.recorded && units > 0 {
		p.corrected.add(le.counter, le.window, -int64(units), 0)
	}
}

// addUndecided records that a request has paid from leases but is still undecided. The caller holds the lock.
func (p *pending) addUndecided(req *request) {
	if req.class.together { // held units are not reported at all
		return
	}
	for i, le := range req.payments() {
		if units, reserve := req.cost(i); le.recorded && !reserve { // reserved units are settled later anyway
			le.undecided += int64(units)
		}
	}
}

// removeUndecided reverses pending.addUndecided once the request is decided. The caller holds the lock.
func (p *pending) removeUndecided(req *request) {
	if req.class.together {
		return
	}
	for i, le := range req.payments() {
		if units, reserve := req.cost(i); le.recorded && !reserve {
			le.undecided -= int64(units)
			if le.undecided < le.reportedUndecided {
				p.reportUndecided(le)
			}
		}
	}
}

// reportUndecided tells the log how many of a lease's units belong to undecided requests. The caller holds the lock.
func (p *pending) reportUndecided(le *lease) {
	if le == nil || le.undecided == le.reportedUndecided {
		return
	}
	more := le.undecided - le.reportedUndecided
	p.corrected.add(le.counter, le.window, -more, more)
	le.reportedUndecided = le.undecided
}

// payOwed pays the units that rejected requests owe to a recorded counter, taking them from its lease if that
// has enough. The caller holds the lock, so that the units cannot be reported without their correction.
func (c *collector) payOwed(lc *localCounter, at instant) bool {
	le := lc.lease.Load()
	if le == nil || !le.recorded || at.mono >= le.windowEnds.Load() {
		return false
	}

	owed := lc.owed.Swap(0)
	if owed > 0 && !le.take(0, owed) {
		lc.owed.Add(owed)
		return false
	}
	c.markUnserved(le, uint64(owed))
	return true
}

// collectCorrections adds corrections to a batch that is being sent anyway, or to an empty one once they are
// due.
func (c *collector) collectCorrections(fl *inFlight, size int, sentAnyway bool) {
	cs := &c.corrected
	if len(cs.list) == 0 {
		return
	}
	if cs.due == 0 {
		cs.due = fl.sent.mono + correctionInterval
	}
	if !sentAnyway && !c.closing && fl.sent.mono < cs.due {
		return
	}

	size = c.reportVoided(fl, size)
	left := cs.list[:0]
	for _, correction := range cs.list {
		switch {
		case c.version < quota.VersionCommonLeases: // earlier versions record nothing
		case correction.Served == 0 && correction.Waits == 0:
		case len(fl.batch.Corrections) == maxOthers || size+itemBytes > batchBudget:
			left = append(left, correction)
		default:
			part := correction
			part.Served = max(min(correction.Served, maxCorrection), -maxCorrection)
			part.Waits = max(min(correction.Waits, maxCorrection), -maxCorrection)
			fl.batch.Corrections = append(fl.batch.Corrections, part)
			size += itemBytes
			if part != correction {
				correction.Served -= part.Served
				correction.Waits -= part.Waits
				left = append(left, correction)
			}
		}
	}

	cs.list = left
	cs.due = 0
	clear(cs.index)
}

// voidDelay is how long a rejected request's correction waits to ride along with another batch, in ns. A longer
// delay would save log entries, but a crash loses whatever is still waiting.
const voidDelay = int64(200 * time.Millisecond)

// fillReceipt adds the recorded windows that counted an admitted request to the receipt r, which may be nil.
// The paid argument lists the leases that supplied units. For the other counters, which have a bit set in
// missing, taken says what the log supplied.
func (l *Ledger) fillReceipt(
	r *quota.Receipt, cl *class, targets []target, paid []*lease, missing uint64, taken []quota.Taken,
) {
	if r == nil || cl.recorded == 0 {
		return
	}

	r.Issuer = l
	for i, tgt := range targets {
		var window int64
		if missing&(1<<i) == 0 {
			window, paid = paid[0].window, paid[1:]
		} else {
			window, taken = taken[0].Window, taken[1:]
		}
		if cl.recorded&(1<<i) != 0 && window != 0 { // an allowance has none if the balance pays
			r.Items = append(r.Items, quota.ReceiptItem{Counter: tgt.id, Window: window, Single: cl.rules[i].CountsRequests})
		}
	}
}

// fillFromLeases is fillReceipt for the fast path, where leases have paid for every target. It visits only the
// recorded targets, and writes each item in place because building it on the stack first is measurably slower.
func (l *Ledger) fillFromLeases(r *quota.Receipt, cl *class, targets []target, paid []*lease) {
	items := r.Items
	for recorded := cl.recorded; recorded != 0; recorded &= recorded - 1 {
		i := bits.TrailingZeros64(recorded)
		items = append(items, quota.ReceiptItem{})
		item := &items[len(items)-1]
		item.Counter = targets[i].id
		item.Window = paid[i].window
		item.Single = cl.singles&(1<<i) != 0
	}
	r.Issuer = l
	r.Items = items
}

// fillShadows adds an admitted request's recorded shadow limits to the receipt r, which may be nil.
func (l *Ledger) fillShadows(r *quota.Receipt, rules []*rule, targets []target) {
	for i, tgt := range targets {
		if r != nil && rules[i].IsRecorded() {
			r.Issuer = l
			r.Items = append(r.Items, quota.ReceiptItem{Counter: tgt.id, Single: rules[i].CountsRequests})
		}
	}
}

// Void implements quota.Voider.
func (l *Ledger) Void(items []quota.ReceiptItem, cost uint64) {
	now := l.clock().mono
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, item := range items {
		lc := l.counter(item.Counter)
		delay := voidDelay
		units := item.Units(cost)
		switch {
		case units == 0:
			continue
		case item.Bulk:
			l.voidBulk(item, units)
			continue
		case item.Window == 0 && lc != nil && lc.owed.Load() > 0: // the charge that opens the window must come first
			lc.owedUnserved.Add(int64(units))
			continue
		case item.Window == 0: // it applies to the current window, so it must not lag behind a charge
			delay = int64(tick)
		}

		l.corrected.add(item.Counter, item.Window, -int64(units), 0)
		l.corrected.sendBy(now + delay)
		l.corrected.reportFirst(lc)
	}
}

// reportFirst ensures that the next corrections don't overtake the units that a counter's lease has paid. The counter may be nil.
func (cs *corrections) reportFirst(lc *localCounter) {
	if lc != nil && !lc.voided && lc.lease.Load() != nil {
		lc.voided = true
		cs.voided = append(cs.voided, lc)
	}
}

// Postpone implements quota.Voider. The log lists the units as undecided, so their window waits for them, and a crash turns them
// into lost units. Those of a bulk lease have no window ID to be listed under, so they are only subtracted.
func (l *Ledger) Postpone(items []quota.ReceiptItem, cost uint64) (resume func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	items = slices.DeleteFunc(slices.Clone(items), func(item quota.ReceiptItem) bool {
		isShadow := !item.Bulk && item.Window == 0 // its correction could land in another window
		cannotResume := item.Bulk && l.version < quota.VersionBudgets
		return item.Units(cost) == 0 || isShadow || cannotResume
	})

	for _, item := range items {
		if item.Bulk {
			l.voidBulk(item, item.Units(cost))
			continue
		}
		l.correctWaits(item, int64(item.Units(cost)))
		l.corrected.reportFirst(l.counter(item.Counter))
	}
	return func() { l.resume(items, cost) }
}

// resume reverses Postpone.
func (l *Ledger) resume(items []quota.ReceiptItem, cost uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, item := range items {
		if item.Bulk {
			l.resumeBulk(item, item.Units(cost))
		} else {
			l.correctWaits(item, -int64(item.Units(cost)))
		}
	}
}

// correctWaits moves units from served to undecided, or back if they are negative. The caller holds the lock.
func (l *Ledger) correctWaits(item quota.ReceiptItem, units int64) {
	l.corrected.add(item.Counter, item.Window, -units, units)
	l.corrected.sendBy(l.clock().mono + voidDelay)
}

// appendVoids adds corrections to the uses of a bulk report, which begin at first. A correction joins the use that it
// corrects, if that is among them. Below feature level 8, the log would otherwise record both separately if they name
// no window.
func appendVoids(uses []quota.BulkUse, first int, voids []quota.BulkUse) []quota.BulkUse {
	if len(voids) == 0 {
		return uses
	}

	index := map[quota.Digest]int{}
	for i := first; i < len(uses); i++ {
		index[uses[i].Caller] = i
	}

	for _, void := range voids {
		i, ok := index[void.Caller]
		matches := ok && void.Resumed == 0 && uses[i].Ends == void.Ends
		if matches && uses[i].Unserved+void.Unserved <= uses[i].Units-uses[i].Reserved {
			uses[i].Unserved += void.Unserved
		} else {
			uses = append(uses, void)
		}
	}
	return uses
}

// reportVoided adds a report for each lease that may have paid for a rejected request and is not in the batch
// yet. Otherwise the log could subtract units that it never added, and a crash of this node would leave the
// record too low, or even negative. The caller holds the lock.
func (c *collector) reportVoided(fl *inFlight, size int) int {
	if len(c.corrected.voided) == 0 {
		return size
	}

	for _, lc := range c.corrected.voided {
		lc.voided = false
		if le := lc.lease.Load(); le != nil && !lc.asking && le.left()+le.promised < le.outstanding {
			c.markLocked(lc, 0)
		}
	}

	clear(c.corrected.voided)
	c.corrected.voided = c.corrected.voided[:0]
	return c.collectReports(fl, size)
}
