package ledger

import (
	"encoding/binary"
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
	f := &fl.batch
	others := len(f.Takes) + len(f.Signatures) + len(f.Reports) + len(f.Returns) + len(f.Settles) + len(f.Charges) + len(f.Bulks)
	c.collectCorrections(fl, size, others > 0)
	if others+len(f.Reports)+len(f.Corrections) == 0 && !c.announces && !c.needsHeartbeat(fl.sent) {
		return false
	}
	c.announces, c.lastSent = false, fl.sent.mono
	c.seq++
	c.sending = true
	f.Node, f.Incarnation, f.Seq, f.Version = c.node, c.incarnation, c.seq, c.version
	fl.buf = f.Append(fl.buf[:0])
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
	for _, one := range c.waiting {
		if one.state.Load() == requestGone {
			c.refund(one)
			taken++
			continue
		}
		c.release(one)
		key := fl.key(one)
		if c.parked.has(key) {
			c.parked.requests = append(c.parked.requests, one)
			taken++
			continue
		}
		i, ok := fl.index[key]
		if !ok {
			each := callerBytes
			if one.class.fixed != nil {
				each = targetBytes
			}
			size += takeBytes + each*len(one.targets)
			if len(fl.batch.Takes) == maxTakes || size > batchBudget/2 {
				break
			}
			i = fl.addTake(key, one)
		}
		fl.batch.Takes[i].N++
		if one.relays >= mostRelays && one.class.common != 0 && c.version >= quota.VersionCommonLeases {
			fl.batch.Takes[i].Recall = true
		}
		fl.groups[i] = append(fl.groups[i], one)
		taken++
	}
	rest := copy(c.waiting, c.waiting[taken:])
	clear(c.waiting[rest:])
	c.waiting = c.waiting[:rest]
	c.askFor(fl)
	return size
}

// askFor requests leases on the counters for which requests had to go to the log, so that later requests can be
// decided locally.
func (c *collector) askFor(fl *inFlight) {
	if c.closing {
		return
	}
	for i := range fl.batch.Takes {
		t, first := &fl.batch.Takes[i], fl.groups[i][0]
		if first.notBefore != 0 && t.N == 1 { // bulk leases serve nearly all of this caller's requests
			continue
		}
		for n, a := range first.targets {
			if first.missing&^first.released&(1<<n) == 0 {
				continue
			}
			r, since := first.class.rules[n], fl.sent.mono-a.asked
			common, perCaller := c.version >= quota.VersionCommonLeases && r.isCommon, a.id.Caller != quota.Digest{}
			pause := c.rareAfter()
			if perCaller && !common {
				pause = c.callerPause(&r.Limit, a.localCounter, fl.sent)
			}
			seldom := t.N == 1 && since >= pause
			units, _ := first.cost(n)
			if first.class.suitsBulk(first.missing&^first.released, first.price) {
				c.countBulk(r.bulk, fl.sent.mono, seldom && c.hasPaused(a.localCounter), int(units))
			}
			if common && c.relay.leader == c.node && !first.needsLog(1<<n) {
				c.wantCommon(a.localCounter, t.N, fl.sent)
			}
			if !common || c.relay.leader != c.node {
				a.asked = fl.sent.mono
			}
			// An untracked counter gets no lease, because the caller may already have a new local counter and both would
			// spend the same units.
			if common || perCaller && (seldom || c.callers.find(a.id) != a.localCounter) {
				continue
			}

			a.dollars = first.paysDollars(n)
			if a.dollars && !c.leasesDollars(r, a, units) {
				continue
			}
			c.markLocked(a.localCounter, max(c.leases.MinLease, uint32(min(4*uint64(t.N)*uint64(units), math.MaxUint32))))
		}
	}
}

// callerPause returns the longest gap between two requests, in ns, at which a caller still gets a lease. It
// equals the expected lease duration. For less frequent callers, each request takes one item in a log entry.
func (c *collector) callerPause(limit *quota.Limit, lc *localCounter, at instant) int64 {
	ms := int64(c.leases.LongLeaseMillis)
	if m := lc.lastDecision.Load(); m != nil && at.mono < m.ends {
		elapsed := limit.Seconds()*1000 - (m.ends-at.mono)/int64(time.Millisecond)
		ms = limit.LeaseMillis(c.leases, elapsed, m.left, m.max)
	}
	return ms * int64(time.Millisecond)
}

// collectSignatures adds pending signature checks to the batch.
func (c *collector) collectSignatures(fl *inFlight, size int) int {
	n := min(len(c.signatures), quota.MaxBatchItems, max(batchBudget*3/4-size, 0)/signatureBytes)
	for _, one := range c.signatures[:n] {
		fl.batch.Signatures = append(fl.batch.Signatures, one.SignatureUse)
		fl.signatures = append(fl.signatures, one)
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
	if now, known := c.cluster.atMost(at); known {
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
	f := &fl.batch
	others := len(f.Takes) + len(f.Signatures) + len(c.marked) + len(c.returns) + len(c.settles) + len(f.Bulks)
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
			r := c.commonRules[lc.id.Rule]
			lc.asking, lc.recorded, lc.paced = true, c.recorded[lc.id.Rule], r != nil && r.IsBucket()
			size += itemBytes
		}
		lc.want, lc.returnLease = 0, false
	}
	c.marked = append(c.marked[:0], c.marked[done:]...)
	return size
}

// report builds a counter's report. It returns false if there is nothing to report.
func (c *collector) report(lc *localCounter, at instant) (rep quota.Report, ok bool) {
	le := lc.lease.Load()
	rep.Counter = lc.id
	rep.Dollars = lc.dollars && c.version >= quota.VersionRefunds
	if c.recalled.has(lc.id, at.mono) {
		lc.returnLease, lc.want = true, 0
		if le != nil {
			c.recalled.batch = c.seq + 1
		}
	}
	wasOpen := le != nil && !le.closed
	switch {
	case le == nil:
		if c.mayLease(lc, at) && lc.next == nil {
			rep.Want = lc.want
		}
		rep.Common = lc.common
		return rep, rep.Want > 0
	case le.closed:
		rep.Window, rep.Back, le.returned = le.window, le.returned, 0
		rep.Spent = le.out - le.promised - rep.Back
		rep.Reserved, le.reserved = le.reserved, 0
		if !le.awaitsPromises(at.mono >= le.windowEnds.Load()) {
			lc.lease.Store(nil)
			rep.Want = c.wantedAfter(lc, le, at)
		}
	case lc.returnLease || lc.phase != quota.Leasing && lc.phaseWindow.window == le.window:
		lc.keepEstimate(le)
		// Close the lease before reporting, so that a returned unit cannot also be spent. Units promised to
		// other nodes stay leased.
		le.closed = le.awaitsPromises(at.mono >= le.windowEnds.Load())
		if !le.closed {
			lc.lease.Store(nil)
		}
		left := le.close()
		rep.Window, rep.Back, rep.Spent = le.window, left, le.out-left-le.promised
		rep.Reserved, le.reserved = le.reserved, 0
		c.metrics.givenBack.Add(float64(rep.Back))
		rep.Want = c.wantedAfter(lc, le, at)
	default:
		rep.Window, rep.Spent, rep.Renew = le.window, le.out-le.left()-le.promised, true
		rep.Want = max(lc.want, le.demand(rep.Spent, at.mono))
		rep.Reserved, le.reserved = le.reserved, 0
		le.idle = rep.Spent == 0
	}
	if le.pace != nil && wasOpen { // only the first report after closing ends the lease
		rep.Paced, rep.Debt = true, le.pace.debt(at.mono)
	}
	c.tellWaits(le)
	le.out -= rep.Spent + rep.Back
	le.reported = at.mono
	rep.Next = lc.wantNext && rep.Renew && lc.next == nil
	if rep.Next || lc.next != nil { // otherwise the log would write off the next window's lease as forgotten
		rep.Want = 0
	}
	rep.Common, lc.wantNext = lc.common && rep.Want > 0, false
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
	now, known := c.cluster.atMost(at)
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
		if len(fl.batch.Takes)+len(fl.batch.Reports)+len(fl.batch.Signatures) == 0 && !c.closing && done == 0 && !c.flush() {
			break // charges alone wait for the next tick
		}
		done++
		if owed := lc.owed.Swap(0); owed > 0 {
			most := int64(quota.MaxRequests)
			if c.version >= quota.VersionCallers {
				most *= quota.MaxUnits
			}
			fl.batch.Charges = append(fl.batch.Charges, quota.Charge{Counter: lc.id, N: uint64(min(owed, most)), LimitValue: lc.owedLimit.Swap(0)})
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

// flush reports whether a batch may be sent now just for charges.
func (c *collector) flush() bool {
	now := c.clock().mono
	if c.lastFlush > 0 && now-c.lastFlush < int64(tick) {
		return false
	}
	c.lastFlush = max(now, 1)
	return true
}

// inFlight is the batch in flight, along with the requests and counters that await its result. It is reused for
// the next batch.
type inFlight struct {
	batch quota.Batch
	buf   []byte
	// sent is the clock reading from just before the batch was first sent. Granted leases start at this time.
	sent instant
	// periodic is described at BatchSender.
	periodic bool
	// groups holds the requests for each element of batch.Takes. Likewise, reported holds the counter for each
	// element of batch.Reports, and bulks the state for each element of batch.Bulks, whose lists are parts of uses.
	groups     [][]*request
	index      map[groupKey]int
	reported   []*localCounter
	bulks      []*bulk
	uses       []quota.BulkUse
	signatures []*signatureUse
	// holds has the reservations of each use that has any.
	holds   [][]*bulkHold
	scratch []byte
}

// groupKey is what the requests in one Take have in common.
type groupKey struct {
	class   *class
	missing uint64
	price
	// callers encodes the callers' digests and plan limits. It is empty if the class has no per-caller rules.
	callers string
}

// key returns the key of the Take that a request belongs in.
func (fl *inFlight) key(c *request) groupKey {
	key := groupKey{class: c.class, missing: c.missing, price: c.price}
	if c.class.fixed == nil {
		fl.scratch = fl.scratch[:0]
		for _, a := range c.targets {
			fl.scratch = binary.LittleEndian.AppendUint64(append(fl.scratch, a.id.Caller[:]...), a.planValue)
		}
		key.callers = string(fl.scratch)
	}
	return key
}

// These limits keep every batch below quota.MaxBatchBytes.
const (
	maxTakes   = 1024
	maxReports = 512
	maxOthers  = 512
	// The remaining constants are upper bounds on encoded sizes, in bytes.
	takeBytes      = 36
	targetBytes    = 10 // a limit-wide counter
	callerBytes    = targetBytes + 16 + 6
	itemBytes      = 64
	signatureBytes = 96
	batchBudget    = quota.MaxBatchBytes - 1024

	bulkReportBytes = 48
	bulkUseBytes    = 16 + 7 + 2 + 8
	bulkBudget      = batchBudget * 7 / 8 // leaves room for other reports
)

func (fl *inFlight) reset() {
	if fl.index == nil {
		fl.index = map[groupKey]int{}
	}
	clear(fl.index)
	fl.periodic = false
	f := &fl.batch
	f.Takes, f.Reports, f.Returns, f.Charges = f.Takes[:0], f.Reports[:0], f.Returns[:0], f.Charges[:0]
	f.Settles, f.Signatures, f.Corrections = f.Settles[:0], f.Signatures[:0], f.Corrections[:0]
	clear(fl.bulks)
	f.Bulks, fl.bulks, fl.uses = f.Bulks[:0], fl.bulks[:0], fl.uses[:0]
	clear(fl.holds)
	fl.holds = fl.holds[:0]
	clear(fl.signatures)
	fl.signatures = fl.signatures[:0]
	for i := range fl.groups {
		clear(fl.groups[i])
		fl.groups[i] = fl.groups[i][:0]
	}
	clear(fl.reported)
	fl.reported = fl.reported[:0]
}

// addTake adds a Take for requests like c and returns its index.
func (fl *inFlight) addTake(key groupKey, c *request) int {
	i := len(fl.batch.Takes)
	fl.index[key] = i
	t := quota.Take{Units: key.units, Reserve: key.reserve}
	for n, a := range c.targets {
		if key.missing&(1<<n) == 0 {
			continue
		}
		if key.singles&(1<<n) != 0 {
			t.Singles, t.Provisional = t.Singles|1<<len(t.Items), key.provisional
		}
		if key.conditional&(1<<n) != 0 {
			t.Conditional |= 1 << len(t.Items)
		}
		t.Items = append(t.Items, quota.Item{ID: a.id, LimitValue: c.class.rules[n].Shown(a.planValue)})
	}
	fl.batch.Takes = append(fl.batch.Takes, t)
	if i == len(fl.groups) {
		fl.groups = append(fl.groups, nil)
	}
	return i
}
