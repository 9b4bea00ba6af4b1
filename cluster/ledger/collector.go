package ledger

import (
	"math"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// collector builds batches from the pending state.
type collector struct {
	*pending
	leases  quota.Params // Config.Leases
	clock   clock
	cluster *clusterClock
	metrics *metrics

	// The remaining fields are protected by pending.mu. Batches are numbered by incarnation and seq.
	incarnation, seq uint64
	// announces makes the next batch go out even if it is empty.
	announces bool
	// lastSent is when the latest batch was first sent, in monotonic ns.
	lastSent int64
	// lastFlush is when a batch was last sent just for charges, in monotonic ns. Zero lets the next one go
	// immediately.
	lastFlush int64
	// lastRenewalTick is the last renewal tick at which a batch was sent just for deferred reports.
	lastRenewalTick int64
}

// collect fills a batch with as much pending work as fits. It returns false if there is nothing to send.
func (c *collector) collect(fl *inFlight) bool {
	seen, applied := c.progress() // requests that enter a gate after this batch see at least as much
	c.gates.lock()
	defer c.gates.unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.paused {
		return false
	}

	fl.reset()
	c.applied = applied
	fl.sent = c.clock.steady() // read the clock before counting the reported units and before sending

	size := c.collectRequests(fl)
	size = c.collectSignatures(fl, size)
	size = c.collectBulks(fl, size, seen)
	size = c.collectReports(fl, size)
	c.collectKept(fl)
	size = c.collectReturns(fl, size)
	size = c.collectCharges(fl, size)

	batch := &fl.batch
	others := len(batch.Takes) + len(batch.Signatures) + len(batch.Reports) + len(batch.Returns) +
		len(batch.Settles) + len(batch.Charges) + len(batch.Bulks)
	c.collectCorrections(fl, size, others > 0)
	empty := others+len(batch.Reports)+len(batch.Corrections) == 0 // collectCorrections may have added reports too
	if empty && !c.announces && !c.needsHeartbeat(fl.sent) {
		return false
	}

	c.announces = false
	c.lastSent = fl.sent.mono
	c.seq++
	c.sending = true
	batch.Node = c.node
	batch.Incarnation = c.incarnation
	batch.Seq = c.seq
	batch.Version = c.version
	fl.buf = batch.Append(fl.buf[:0])
	return true
}

// collectRequests moves waiting requests into Takes. Identical requests share a Take.
func (c *collector) collectRequests(fl *inFlight) (size int) {
	if len(c.parked.requests) > 0 && fl.sent.mono >= c.parked.until {
		c.unpark()
	}
	if c.allAwaitReports(fl.sent.mono) && !c.closing {
		return 0
	}

	taken := 0
	for _, req := range c.waiting {
		if req.state.Load() == requestGone {
			c.refund(req)
			taken++
			continue
		}

		c.release(req)
		key := fl.key(req)
		if c.parked.has(key) {
			c.parked.requests = append(c.parked.requests, req)
			taken++
			continue
		}

		i, ok := fl.index[key]
		if !ok {
			bytesPerTarget := callerBytes
			if req.class.fixed != nil {
				bytesPerTarget = targetBytes
			}
			size += takeBytes + bytesPerTarget*len(req.targets)
			if len(fl.batch.Takes) == maxTakes || size > batchBudget/2 {
				break
			}
			i = fl.addTake(key, req)
		}
		fl.batch.Takes[i].N++
		if req.relays >= maxRelays && req.class.common != 0 && c.version >= quota.VersionCommonLeases {
			fl.batch.Takes[i].Recall = true
		}
		fl.groups[i] = append(fl.groups[i], req)
		taken++
	}

	rest := copy(c.waiting, c.waiting[taken:])
	clear(c.waiting[rest:])
	c.waiting = c.waiting[:rest]
	c.requestLeases(fl)
	return size
}

// requestLeases requests leases on the counters for which requests had to go to the log, so that later requests can be
// decided locally.
func (c *collector) requestLeases(fl *inFlight) {
	if c.closing {
		return
	}

	for i := range fl.batch.Takes {
		t, first := &fl.batch.Takes[i], fl.groups[i][0]
		if first.notBefore != 0 && t.N == 1 { // bulk leases serve nearly all of this caller's requests
			continue
		}

		needed := first.missing &^ first.released
		for n := range first.targets {
			if needed&(1<<n) != 0 {
				c.requestLease(first, n, t.N, fl.sent)
			}
		}
	}
}

// requestLease notes that count requests like req need the log for their nth counter, and asks for the kind of lease
// that suits the counter, if any.
func (c *collector) requestLease(req *request, n int, count uint32, at instant) {
	r, tgt := req.class.rules[n], req.targets[n]
	units, _ := req.cost(n)
	common := c.version >= quota.VersionCommonLeases && r.isCommon
	perCaller := tgt.id.Caller != quota.Digest{}

	pause := c.rareAfter()
	if perCaller && !common {
		pause = c.callerPause(&r.Limit, tgt.localCounter, at)
	}
	seldom := count == 1 && at.mono-tgt.lastSent >= pause
	if req.class.suitsBulk(req.missing&^req.released, req.price) {
		c.countBulk(r.bulk, at.mono, seldom && c.hasPaused(tgt.localCounter), int(units))
	}

	if common && c.relay.leader == c.node {
		if !req.needsLog(1 << n) {
			c.wantCommon(tgt.localCounter, count, at)
		}
		return
	}

	tgt.lastSent = at.mono
	if common {
		return
	}
	// An untracked counter gets no lease, because the caller may already have a new local counter and both would
	// spend the same units.
	if perCaller && (seldom || c.callers.find(tgt.id) != tgt.localCounter) {
		return
	}

	tgt.dollars = req.paysDollars(n)
	if tgt.dollars && !c.leasesDollars(r, tgt, units) {
		return
	}

	want := min(4*uint64(count)*uint64(units), math.MaxUint32)
	c.markLocked(tgt.localCounter, max(c.leases.MinLease, uint32(want)))
}

// callerPause returns the longest gap between two requests, in ns, at which a caller still gets a lease. It
// equals the expected lease duration. For less frequent callers, each request takes one item in a log entry.
func (c *collector) callerPause(limit *quota.Limit, lc *localCounter, at instant) int64 {
	ms := int64(c.leases.LongLeaseMillis)
	if last := lc.lastDecision.Load(); last != nil && at.mono < last.ends {
		elapsed := limit.Seconds()*1000 - (last.ends-at.mono)/int64(time.Millisecond)
		ms = limit.LeaseMillis(c.leases, elapsed, last.left, last.max)
	}
	return ms * int64(time.Millisecond)
}

// collectSignatures adds pending signature checks to the batch.
func (c *collector) collectSignatures(fl *inFlight, size int) int {
	n := min(len(c.signatures), quota.MaxBatchItems, max(batchBudget*3/4-size, 0)/signatureBytes)
	for _, use := range c.signatures[:n] {
		fl.batch.Signatures = append(fl.batch.Signatures, use.SignatureUse)
		fl.signatures = append(fl.signatures, use)
		size += signatureBytes
	}

	rest := copy(c.signatures, c.signatures[n:])
	clear(c.signatures[rest:])
	c.signatures = c.signatures[:rest]
	return size
}

// renewalTick is the interval between batches that carry only deferred reports, in ns. A batch costs a disk
// write on every node, while an extra report in it is nearly free. Renewing thousands of leases one by one
// would keep every node sending constantly. Longer leases wait for every second, fourth or eighth tick.
const (
	renewalTick     = int64(10 * tick)
	longRenewalTick = 8 * renewalTick
)

// usualRoundTrip is the time within which most batches complete, in ns.
const usualRoundTrip = int64(5 * tick)

// canWait reports whether the lease is long enough to wait for a renewal tick.
func (l *lease) canWait() bool { return l.length >= 4*renewalTick }

// renewalInterval returns the interval between the renewal ticks that the lease uses, in ns. It is renewalTick,
// or a multiple of renewalTick that is at most a fifth of the lease's duration. A half-expired lease therefore
// still has a quarter of its time left at the next tick.
func (l *lease) renewalInterval() int64 {
	every := renewalTick
	for every < longRenewalTick && 2*every <= l.length/5 {
		every *= 2
	}
	return every
}

// reportLater adds a report on the counter to the next batch. If no batch has been sent after the given wait,
// in ns, it forces one. The caller holds the lock.
func (p *pending) reportLater(lc *localCounter, at instant, wait int64) {
	if lc.marked {
		return
	}
	if due := at.mono + wait; len(p.deferred) == 0 || due < p.deferredUntil {
		p.deferredUntil = due
	}
	if !lc.deferred {
		lc.deferred = true
		p.deferred = append(p.deferred, lc)
	}
}

// renewalTime returns the time to which renewal ticks are aligned, in ns. It uses cluster time when possible,
// so that all nodes' batches reach the leader together.
func (c *collector) renewalTime(at instant) int64 {
	if now, known := c.cluster.upperBound(at); known {
		return now * int64(time.Millisecond)
	}
	return at.mono
}

// untilRenewalTick returns the time until the next multiple of the given interval, in ns.
func (c *collector) untilRenewalTick(at instant, every int64) int64 {
	now := c.renewalTime(at)
	next := (now/every + 1) * every
	if next/renewalTick == c.lastRenewalTick { // a new timestamp moved the time back to a tick that was already used
		next += every
	}
	return next - now
}

// untilDue returns the time until parked requests or reports are due, or an hour if there are none.
func (c *collector) untilDue(at instant) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	due := int64(time.Hour)
	if len(c.parked.requests) > 0 {
		due = c.parked.until - at.mono
	}
	if len(c.deferred) > 0 {
		due = min(due, c.deferredUntil-at.mono)
	}
	for _, b := range c.activeBulks {
		if b.lease != 0 {
			due = min(due, b.due-at.mono)
		}
	}
	return time.Duration(max(due, 0))
}

// markDeferred includes the deferred counters in the next batch. It does so only when the renewal tick has
// come, or when a batch is due for some other reason.
func (c *collector) markDeferred(fl *inFlight) {
	if len(c.deferred) == 0 {
		return
	}

	batch := &fl.batch
	others := len(batch.Takes) + len(batch.Signatures) + len(c.marked) + len(c.returns) + len(c.settles) + len(batch.Bulks)
	if others == 0 && !c.closing {
		if fl.sent.mono < c.deferredUntil {
			return
		}
		c.lastRenewalTick = (c.renewalTime(fl.sent) + renewalTick/2) / renewalTick
	}

	for _, lc := range c.deferred {
		lc.deferred = false
		c.markLocked(lc, 0)
	}
	clear(c.deferred)
	c.deferred = c.deferred[:0]
}

// collectReports adds a report for each marked counter.
func (c *collector) collectReports(fl *inFlight, size int) int {
	c.markDeferred(fl)
	done := 0
	for _, lc := range c.marked {
		if len(fl.batch.Reports) == maxReports || size > batchBudget {
			break
		}

		done++
		lc.marked = false
		if rep, ok := c.returnNext(lc); ok {
			fl.batch.Reports = append(fl.batch.Reports, rep)
			fl.reported = append(fl.reported, lc)
			size += itemBytes
		}
		if rep, ok := c.report(lc, fl.sent); ok {
			fl.batch.Reports = append(fl.batch.Reports, rep)
			fl.reported = append(fl.reported, lc)
			lc.asking = true
			lc.recorded = c.recorded[lc.id.Rule]
			lc.paced = c.isCommonBucket(lc.id)
			size += itemBytes
		}
		lc.want = 0
		lc.returnLease = false
	}

	c.marked = append(c.marked[:0], c.marked[done:]...)
	return size
}

// report builds a counter's report. It returns false if there is nothing to report.
//
// Requests don't count what they spend, so the report derives it: any of the lease's outstanding units that is neither
// unused nor promised has been spent.
func (c *collector) report(lc *localCounter, at instant) (rep quota.Report, ok bool) {
	le := lc.lease.Load()
	rep.Counter = lc.id
	rep.Dollars = lc.dollars && c.version >= quota.VersionRefunds
	if c.recalled.has(lc.id, at.mono) {
		lc.returnLease = true
		lc.want = 0
		if le != nil {
			c.recalled.batch = c.seq + 1
		}
	}

	wasOpen := le != nil && !le.closed
	switch {
	case le == nil: // ask for a lease
		if c.mayLease(lc, at) && lc.next == nil {
			rep.Want = lc.want
		}
		rep.Common = lc.common
		return rep, rep.Want > 0
	case le.closed: // already returned, so report the outcome of its promised units
		rep.Window = le.window
		rep.Back = le.returned
		le.returned = 0
		rep.Spent = le.outstanding - le.promised - rep.Back
		rep.Reserved = le.reserved
		le.reserved = 0
		if !le.awaitsPromises(at.mono >= le.windowEnds.Load()) {
			lc.lease.Store(nil)
			rep.Want = c.wantedAfter(lc, le, at)
		}
	case lc.returnLease || lc.isRecalled(le.window): // return the lease
		lc.keepEstimate(le)
		// Close the lease before reporting, so that a returned unit cannot also be spent. Units promised to
		// other nodes stay leased.
		le.closed = le.awaitsPromises(at.mono >= le.windowEnds.Load())
		if !le.closed {
			lc.lease.Store(nil)
		}
		left := le.close()
		rep.Window = le.window
		rep.Back = left
		rep.Spent = le.outstanding - left - le.promised
		rep.Reserved = le.reserved
		le.reserved = 0
		c.metrics.givenBack.Add(float64(rep.Back))
		rep.Want = c.wantedAfter(lc, le, at)
	default: // renew it
		rep.Window = le.window
		rep.Spent = le.outstanding - le.left() - le.promised
		rep.Renew = true
		rep.Want = max(lc.want, le.demand(rep.Spent, at.mono))
		rep.Reserved = le.reserved
		le.reserved = 0
		le.idle = rep.Spent == 0
	}

	if le.pace != nil && wasOpen { // only the first report after closing ends the lease
		rep.Paced = true
		rep.Debt = le.pace.debt(at.mono)
	}
	c.reportUndecided(le)
	le.outstanding -= rep.Spent + rep.Back
	le.reported = at.mono

	rep.Next = lc.wantNext && rep.Renew && lc.next == nil
	if rep.Next || lc.next != nil { // otherwise the log would write off the next window's lease as forgotten
		rep.Want = 0
	}
	rep.Common = lc.common && rep.Want > 0
	lc.wantNext = false
	return rep, true
}

// wantedAfter returns the units that the last report on a lease may ask of the next window. Promised units stay leased, and
// the log's window may still be open if cluster time has fallen behind, so a grant would hand them out a second time. A later
// request names no window, which makes the log write them off first.
func (c *collector) wantedAfter(lc *localCounter, le *lease, at instant) uint32 {
	if at.mono < le.windowEnds.Load() || le.promised > 0 || !c.mayLease(lc, at) || c.closing {
		return 0
	}
	return lc.want
}

// mayLease reports whether the counter could be in the leasing phase. It is false only if a window is certainly
// still open and is known to be past that phase.
func (c *collector) mayLease(lc *localCounter, at instant) bool {
	now, known := c.cluster.upperBound(at)
	return lc.phase == quota.Leasing || !known || now >= lc.phaseWindow.ends
}

// collectReturns adds settlements and returned units to the batch.
func (c *collector) collectReturns(fl *inFlight, size int) int {
	n := min(len(c.settles), maxOthers, max(batchBudget-size, 0)/itemBytes)
	if c.version < quota.VersionCallers { // feature level 1 has no Settles, so return the unused units instead
		for _, s := range c.settles[:n] {
			if s.Back > 0 {
				c.returns = append(c.returns, quota.Return{Counter: s.Counter, Window: s.Window, N: s.Back})
			}
		}
	} else {
		fl.batch.Settles = append(fl.batch.Settles, c.settles[:n]...)
		size += n * itemBytes
	}
	c.settles = append(c.settles[:0], c.settles[n:]...)

	n = min(len(c.returns), maxOthers, max(batchBudget-size, 0)/itemBytes)
	fl.batch.Returns = append(fl.batch.Returns, c.returns[:n]...)
	if c.version < quota.VersionCallers { // feature level 1 has a lower cap on a Return, and the excess stays used
		for i := range fl.batch.Returns {
			fl.batch.Returns[i].N = min(fl.batch.Returns[i].N, quota.MaxRequests)
		}
	}
	c.returns = append(c.returns[:0], c.returns[n:]...)
	c.returned += uint64(n)
	return size + n*itemBytes
}

// collectCharges adds the charges for requests that are already decided.
func (c *collector) collectCharges(fl *inFlight, size int) int {
	done := 0
	for _, lc := range c.owing {
		if c.payOwed(lc, fl.sent) {
			done++
			continue
		}
		if len(fl.batch.Charges) == maxOthers || size > batchBudget {
			break
		}
		chargesOnly := len(fl.batch.Takes)+len(fl.batch.Reports)+len(fl.batch.Signatures) == 0
		if chargesOnly && !c.closing && done == 0 && !c.tryFlush() {
			break // charges alone wait for the next tick
		}

		done++
		if owed := lc.owed.Swap(0); owed > 0 {
			maxCharge := int64(quota.MaxRequests)
			if c.version >= quota.VersionCallers {
				maxCharge *= quota.MaxUnits
			}
			fl.batch.Charges = append(fl.batch.Charges, quota.Charge{
				Counter:    lc.id,
				N:          uint64(min(owed, maxCharge)),
				LimitValue: lc.owedLimit.Swap(0),
			})
			size += itemBytes
			if rejected := lc.owedUnserved.Swap(0); rejected > 0 && c.recorded[lc.id.Rule] {
				c.corrected.add(lc.id, 0, -rejected, 0)
			}
		}
	}

	c.owing = append(c.owing[:0], c.owing[done:]...)
	return size
}

// flushNow lets charges be sent without waiting for a tick.
func (c *collector) flushNow() { c.lastFlush = 0 }

// tryFlush reports whether a batch may be sent now just for charges.
func (c *collector) tryFlush() bool {
	now := c.clock().mono
	if c.lastFlush > 0 && now-c.lastFlush < int64(tick) {
		return false
	}
	c.lastFlush = max(now, 1)
	return true
}
