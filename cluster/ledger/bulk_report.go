package ledger

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// countBulk counts requests that a bulk lease has paid or could have paid. The caller holds the lock.
func (p *pending) countBulk(b *bulk, now int64, rare bool, units int) {
	b.measure(now, p.bulkPolicy)
	b.current.units += units
	if rare {
		b.current.rare++
	}
	if b.current.rare >= p.bulkPolicy.requests {
		p.activate(b)
	}
}

// measure starts a new interval if the current one is over.
func (b *bulk) measure(now int64, policy bulkPolicy) {
	switch age := now - b.since; {
	case age >= 2*policy.interval:
		b.previous = bulkTraffic{}
		b.current = bulkTraffic{}
		b.since = now
	case age >= policy.interval:
		b.previous = b.current
		b.current = bulkTraffic{}
		b.since = now
	}
}

// wantsBulk returns the budget to ask for, or 0 if the node should not have a lease.
func (c *collector) wantsBulk(b *bulk, now int64) uint32 {
	b.measure(now, c.bulkPolicy)
	minRequests := c.bulkPolicy.requests
	if b.lease != 0 {
		minRequests /= 2
	}
	if c.closing || b.mustReturn || c.recalled.hasBulk(b, now) || max(b.current.rare, b.previous.rare) < minRequests {
		return 0
	}

	// A quarter of an interval's units lasts for more than two reports. All of it is recorded as lost after a crash. The
	// current interval is extrapolated, because the log can't carry a sudden load while the budget catches up with it.
	expected := int64(b.current.units) * c.bulkPolicy.interval / max(now-b.since, c.bulkPolicy.interval/8)
	return uint32(min(minBulkBudget+max(int(expected), b.previous.units)/4, int(b.maxBudget)))
}

// collectBulks adds the bulk reports that are due. If the batch is sent anyway, all leases are reported. The argument
// seen is the replica's count of entries from before the gates were locked.
func (c *collector) collectBulks(fl *inFlight, size int, seen uint64) int {
	for i := range c.gates {
		g := &c.gates[i]
		for _, spender := range g.spent {
			spender.unreported = append(spender.unreported, spender.lc)
			c.activate(spender.bulk)
		}
		clear(g.spent)
		g.spent = g.spent[:0]
	}

	now := fl.sent.mono
	sentAnyway := len(fl.batch.Takes)+len(fl.batch.Signatures)+len(c.marked) > 0
	c.activeBulks = slices.DeleteFunc(c.activeBulks, func(b *bulk) bool {
		want := c.wantsBulk(b, now)
		if b.lease == 0 && now < b.due {
			want = 0
		}

		b.active = b.lease != 0 || want > 0 || len(b.unreported)+len(b.voids) > 0
		if !b.active {
			return true
		}

		due := sentAnyway || b.urgent || now >= b.due || want == 0
		if due && size+bulkReportBytes+bulkUseBytes <= bulkBudget {
			if b.lease != 0 && now >= b.due && !b.urgent {
				fl.periodic = true
			}
			size = c.reportBulk(fl, b, want, size+bulkReportBytes, seen)
		}
		return false
	})
	return size
}

// rareAfter returns the gap between a caller's requests, in ns, from which they count as rare. That includes callers that
// barely qualify for other leases, or the node would keep switching between both.
func (c *collector) rareAfter() int64 {
	return int64(c.leases.LongLeaseMillis) * int64(time.Millisecond) / 4
}

// hasPaused reports whether a caller's latest requests on this node were far enough apart to be rare. The log sees few
// requests of a caller that the leader serves or this node rejects, however busy that caller is.
func (c *collector) hasPaused(lc *localCounter) bool {
	return (lc.pause.Load()+1)*int64(tick) > c.rareAfter()
}

// reportBulk adds one rule's report, with as many uses as fit.
func (c *collector) reportBulk(fl *inFlight, b *bulk, want uint32, size int, seen uint64) int {
	if want == 0 { // stop spending before the report that returns the lease
		b.grants.Store(nil)
		b.mustReturn = b.lease != 0
	}

	now := fl.sent.mono
	first := len(fl.uses)
	maxUses := first + (bulkBudget-size)/bulkUseBytes
	done := 0
	for ; done < len(b.unreported) && len(fl.uses) < maxUses; done++ {
		lc := b.unreported[done]
		s := &lc.share
		s.mu.Lock()
		if s.open > 0 {
			rare := (lc.lastSent == 0 || now-lc.lastSent >= c.rareAfter()) && c.hasPaused(lc)
			c.countBulk(b, now, rare, int(s.open))
			use := s.report(lc.id.Caller, c.seq+1)
			use.Reserved = s.reportHolds(fl)
			fl.uses = append(fl.uses, use)
			lc.lastSent = now
		}
		s.mu.Unlock()
	}

	b.unreported = slices.Delete(b.unreported, 0, done)
	if len(b.unreported) == 0 {
		done = min(len(b.voids), maxUses-len(fl.uses))
		fl.uses = appendVoids(fl.uses, first, b.voids[:done])
		b.voids = slices.Delete(b.voids, 0, done)
	}

	rep := quota.BulkReport{
		Rule:    b.rule,
		Lease:   b.lease,
		Budget:  b.budget,
		Uses:    fl.uses[first:],
		Partial: len(b.unreported)+len(b.voids) > 0,
	}
	b.urgent = rep.Partial
	if !rep.Partial {
		rep.Seen = seen
		rep.Want = want
		b.seen = seen
		left := min(b.left.Load(), int64(want)) // the new budget must also cover what is spent until its grant arrives
		b.left.Store(left)
		b.withheld = int64(want) - left
	}

	fl.batch.Bulks = append(fl.batch.Bulks, rep)
	fl.bulks = append(fl.bulks, b)
	return size + len(rep.Uses)*bulkUseBytes
}

// applyBulkGrant processes the response to a bulk report.
func (a *applier) applyBulkGrant(fl *inFlight, i int, g quota.BulkGrant) {
	b, rep := fl.bulks[i], &fl.batch.Bulks[i]
	held := b.lease != 0

	switch {
	case rep.Partial: // only the last part asks for anything
	case rep.Want == 0 && held: // the report has returned the lease
		a.dropBulk(b, 0)
	case rep.Want == 0: // it only carried uses or corrections
	case g.Lease == 0 && held: // the log has denied a renewal
		b.mustReturn = true
	case g.Lease == 0: // the log has denied a new lease
		b.due = fl.sent.mono + a.bulkPolicy.interval
	default:
		if !held {
			a.metrics.bulkLeases.Inc()
		}
		a.extendBulk(fl, b, rep.Want, g)
	}
}

// extendBulk starts or renews a bulk lease with the given budget, and schedules its next report.
func (a *applier) extendBulk(fl *inFlight, b *bulk, budget uint32, g quota.BulkGrant) {
	b.lease = g.Lease
	b.budget = budget
	b.heldUntil = fl.sent.mono + bulkHeldFor
	b.left.Add(b.withheld)

	length := g.LeaseMillis * int64(time.Millisecond)
	b.reportInterval = min(renewalTick, length/4)
	at := fl.sent
	at.mono += b.reportInterval / 4 // a report that was slightly early counts for its tick
	b.due = at.mono + b.reportInterval - a.ledger.collector.renewalTime(at)%b.reportInterval

	var grants []bulkGrant
	if before := b.grants.Load(); before != nil {
		grants = slices.Clone(*before)
	}
	for len(grants) > 1 && grants[1].seq <= a.applied {
		grants = grants[1:]
	}
	grants = append(grants[:min(len(grants), keptBulkGrants-1)], bulkGrant{
		incarnation: fl.batch.Incarnation,
		seq:         fl.batch.Seq,
		perCaller:   g.Each,
		ends:        g.Ends,
		deadline:    fl.sent.mono + length - length/100,
		drift:       fl.sent.drift,
	})
	b.grants.Store(&grants)
}

// dropBulk forgets a lease. The node may ask for another at the given time, in monotonic ns.
func (a *applier) dropBulk(b *bulk, retry int64) {
	if b.lease != 0 {
		a.metrics.bulkLeases.Dec()
	}
	b.grants.Store(nil)
	b.lease = 0
	b.budget = 0
	b.due = retry
	b.mustReturn = false
}

// hurryBulk makes the next batch report on the rule's bulk lease, unless a report has already confirmed that entry. The
// caller holds the lock.
func (p *pending) hurryBulk(rule, entry uint64) {
	if b := p.bulks[rule]; b != nil && b.lease != 0 && b.seen < entry {
		b.urgent = true
	}
}

// voidBulk queues the correction for a request that a bulk lease paid for. The caller holds the lock.
func (p *pending) voidBulk(item quota.ReceiptItem, units uint64) {
	p.correctBulk(item, quota.BulkUse{Unserved: uint32(min(units, quota.MaxBulkUnits))})
}

// resumeBulk reverses voidBulk. The caller holds the lock.
func (p *pending) resumeBulk(item quota.ReceiptItem, units uint64) {
	p.correctBulk(item, quota.BulkUse{Resumed: uint32(min(units, quota.MaxBulkUnits))})
}

func (p *pending) correctBulk(item quota.ReceiptItem, use quota.BulkUse) {
	b := p.findBulk(item.Counter.Rule)
	use.Caller = item.Counter.Caller
	use.Ends = item.Window
	b.voids = append(b.voids, use)
	p.activate(b)
}

// progress reads how far the replica has come, if any bulk lease depends on it.
func (c *collector) progress() (entries, seq uint64) {
	c.mu.Lock()
	needed := len(c.activeBulks) > 0
	incarnation := c.incarnation
	seq = c.seq
	c.mu.Unlock()

	if !needed { // any later grant needs a replica that has applied all batches so far
		return 0, seq
	}
	return c.replica.Progress(c.node, incarnation)
}

// isInBulk reports whether some node has a bulk lease on the rule. The caller holds the lock.
func (p *pending) isInBulk(rule uint64, at instant) bool {
	b := p.bulks[rule]
	return b != nil && at.mono < b.heldUntil
}

// noticeBulks notes the leases that another node's batch renews. The caller holds the lock.
func (p *pending) noticeBulks(batch *quota.Batch, at instant) {
	for i := range batch.Bulks {
		if b := p.bulks[batch.Bulks[i].Rule]; b != nil && batch.Bulks[i].Lease != 0 {
			b.heldUntil = at.mono + bulkHeldFor
		}
	}
}
