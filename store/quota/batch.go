package quota

import "slices"

// Size limits for a batch. Larger batches are neither encoded nor decoded.
const (
	MaxBatchBytes = 64 << 10
	// MaxBatchItems is the maximum length of each list in a batch.
	MaxBatchItems = 2048
	// MaxRequests is the maximum number of requests that one item can represent.
	MaxRequests = 1 << 20
	// MaxCounters is the maximum number of limits that can apply to one request, counting both the API's and
	// the endpoint's.
	MaxCounters = 64

	maxNodeBytes     = 64
	maxOwnerBytes    = 64
	maxEndpointBytes = 4096
	maxNameBytes     = 64
	maxByBytes       = 128
)

// Batch carries everything that a node is waiting to send to the log. A node has one batch in flight at a time
// and retries it until it gets the result.
type Batch struct {
	// Node and Incarnation identify the sender. Incarnation increases every time the node starts.
	Node        string
	Incarnation uint64
	// Seq numbers an incarnation's batches, starting at 1.
	Seq uint64
	// The lists are applied in this order: the uses in Bulks, Returns, Settles, the units returned by Reports, Takes,
	// Charges, the leases requested by Reports and Bulks, Signatures, Corrections.
	Returns     []Return
	Settles     []Settle
	Reports     []Report
	Takes       []Take
	Charges     []Charge
	Signatures  []SignatureUse
	Corrections []Correction
	Bulks       []BulkReport
	// Version selects the encoding. The encoding of feature level 1 (VersionInitial) cannot identify callers.
	Version Version
}

// Item is one of the counters in a Take.
type Item struct {
	ID ID
	// LimitValue is the limit under the caller's plan, or 0 if there are no plans; see Rule.Shown.
	LimitValue uint64
}

// Take asks the log to decide N requests, each of which needs Units units from every counter in Items. Counters
// that the node has already paid from its leases are omitted.
type Take struct {
	Items   []Item // sorted by rule
	N       uint32 // 1 to MaxRequests
	Units   uint32 // 1 to MaxUnits
	Reserve bool   // reserve the units until they are settled
	// Recall asks the log to recall a common lease if that lease holds the units that the requests need.
	// Without Recall, such requests stay undecided and Decision.Held is set.
	Recall bool
	// Singles has bit i set if Items[i] counts requests, so that each request needs one unit from it. Those units
	// are reserved only if Provisional is set too. The node supplies the bits, rather than the deployed limit,
	// because it must later settle exactly what was taken, even if a deploy has changed the limit in between.
	Singles     uint64
	Provisional bool
	// Conditional has bit i set if the units of Items[i] are reserved in any case, because they depend on the request's
	// outcome.
	Conditional uint64
}

// Cost returns the units that each request needs from Items[i], and whether they are reserved.
func (t *Take) Cost(i int) (units uint32, reserve bool) {
	conditional := t.Conditional&(1<<i) != 0
	if t.Singles&(1<<i) != 0 {
		return 1, t.Provisional || conditional
	}
	return t.Units, t.Reserve || conditional
}

// Report tells the log what a holder has done with its lease, and may ask for more units.
type Report struct {
	Counter ID
	// Window is the ID of the leased window.
	Window int64
	// Spent counts the units spent since the last report, and Reserved is the part of those that still has to
	// be settled. Back counts the units that the holder is returning and will no longer spend.
	Spent, Back, Reserved uint64
	// Want is the number of additional units requested from the current window. Only requests open a window,
	// never reports.
	Want uint32
	// Renew extends the lease without adding units.
	Renew bool
	// Common is set if the holder spends the units on behalf of all nodes.
	Common bool
	// Next asks to open the following window in advance, in which case the Grant describes that window. It
	// applies only to common leases.
	Next bool
	// Paced is set if the lease is on a bucket and Debt is valid, which is then how long the bucket takes to fill, in ns.
	Paced bool
	Debt  int64
	// Dollars is set if the units are money, which keeps the lease small; see DollarLeaseParts. It needs VersionRefunds.
	Dollars bool
}

// Return gives back N unused units. This happens when a Take acquired the units for requests that then timed
// out, or when a request took them from a lease that was closed before the request was decided.
type Return struct {
	Counter ID
	Window  int64
	N       uint64
}

// Charge counts N units for requests that the node has already decided. It is used for shadow limits, and for
// requests that another limit rejected, unless the limit is AdmittedOnly. Units charged to a shadow limit count as
// served unless a Correction says otherwise.
type Charge struct {
	Counter ID
	N       uint64
	// LimitValue has the same meaning as in Item.
	LimitValue uint64
}

// Settle replaces a reservation with the final cost.
type Settle struct {
	Counter ID
	Window  int64
	// Reserved is the number of units being settled, and Back is how many of them return to the window.
	// On a balance, Back without Reserved refunds units that were settled earlier. Only release 1.1.0 sends that.
	Reserved, Back uint64
	// Over is the cost in excess of the reservation.
	Over uint64
}

// Result is the outcome of applying a Batch.
type Result struct {
	// Stale is set if a later batch from this node, or from a later incarnation, has already been applied. The
	// batch then changed nothing, and the outcome of its requests is unknown.
	Stale bool
	// Now is the cluster time at which the batch was applied, in ms.
	Now int64
	// These lists correspond, element by element, to the batch's Takes, Reports, Signatures and Bulks.
	Decisions  []Decision
	Grants     []Grant
	Signatures []SignatureResult
	Bulks      []BulkGrant
	// BulkWindows has an element for each BulkUse with reserved units, which is the ID of the window in which to settle them.
	// It is 0 if that window is over, in which case the units count as served.
	BulkWindows []int64
	// Version selects the encoding.
	Version Version
}

// Decision is the outcome of a Take. Decided says how many of its N requests were decided, and Admitted how
// many of those were admitted, both counting from the first request. The other decided requests were rejected.
// Undecided requests were not charged, so the node must send them again.
type Decision struct {
	Decided, Admitted uint32
	// Superseded is set if one of the rules no longer exists. Nothing was decided, and the node must retry once
	// its replica has the new rules.
	Superseded bool
	// ByCaller is set if a per-caller limit rejected the requests.
	ByCaller bool
	// Insufficient is set if the balance cannot cover the rejected requests.
	Insufficient bool
	// Held is set if the undecided requests need units from a common lease, so the node should ask the lease's
	// holder.
	Held bool
	// AwaitsRegions is set if nothing was decided because the outcome depends on other regions. Each counter
	// that is waiting for them has an entry in Taken with no Window. Unreachable is also set if one of those
	// regions is known to be down, in which case the requests should fail rather than wait.
	AwaitsRegions, Unreachable bool
	// RetryAfter is the time until all exceeded windows have ended, in ms, or 0 if nothing was rejected. For a
	// temporary rejection it is at most rejectedForNowMillis.
	RetryAfter int64
	// Taken has one entry per element of Take.Items.
	Taken []Taken
}

// Taken is a counter's state after a Take. For a bucket, see Pace.Taken.
type Taken struct {
	// Window is the ID of the window that supplied the units, or 0 if none were taken.
	Window int64
	// EndsIn is the time left in the window, in ms. Max is the window's limit, and Left is the part of its
	// pool that is not set aside for bulk leases.
	EndsIn    int64
	Max, Left uint64
	// Used is the window's usage as far as nodes have reported it. It only informs clients, and is 0 before VersionBudgets.
	Used uint64
}

// Grant is the response to a Report.
type Grant struct {
	// Units is the size of the holder's lease after the report. It is 0 if the holder has no lease that it may
	// spend.
	Units uint64
	// LeaseMillis is how long the holder may spend the units, counted from just before it first sent the batch.
	LeaseMillis int64
	// Window is the current window's ID, and EndsIn is the time left in it, in ms.
	Window, EndsIn int64
	// Max is the window's limit, and Used is as in Taken.
	Max, Used uint64
	Phase     Phase
	// Added is as in Info. It is 0 before VersionRefunds.
	Added uint64
	// Debt is how long a leased bucket takes to fill, in ns.
	Debt int64
}

// Apply applies a batch exactly once. Applying it again counts nothing and returns the original result.
func (s *State) Apply(batch *Batch) Result {
	ses := s.sessions[batch.Node]
	switch {
	case ses == nil || batch.Incarnation > ses.incarnation:
		ses = &session{incarnation: batch.Incarnation, forgets: s.forgets}
		s.sessions[batch.Node] = ses
	case batch.Incarnation < ses.incarnation || batch.Seq < ses.seq:
		return Result{Stale: true, Now: s.now, Version: s.version.encoding()}
	case batch.Seq == ses.seq:
		ses.heard = s.now
		ses.silent = false
		return ses.result
	}

	ses.heard = s.now
	ses.silent = false
	res := s.applyNew(holder{batch.Node, batch.Incarnation, ses.forgets}, batch)
	ses.seq = batch.Seq
	ses.result = res
	return res
}

// applyNew applies a batch that has not been seen before.
func (s *State) applyNew(h holder, batch *Batch) Result {
	var bulkWindows []int64
	for i := range batch.Bulks {
		bulkWindows = s.applyBulk(h, &batch.Bulks[i], bulkWindows)
	}
	s.applyReturns(h, batch.Returns)
	s.applySettles(h, batch.Settles)
	writtenOff := s.applyReports(h, batch.Reports)
	s.returnUnserved(batch.Corrections) // before the batch's requests are decided, which may need the units

	res := Result{
		Now:         s.now,
		Version:     s.version.encoding(),
		BulkWindows: bulkWindows,
		Decisions:   make([]Decision, len(batch.Takes)),
		Grants:      make([]Grant, len(batch.Reports)),
	}

	decide := s.decide
	if s.version < VersionCallers {
		decide = s.decideV1
	} else if s.version >= VersionCaps {
		decide = s.decidePaid
	}
	taken := slab[Taken]{room: batch.items()}
	for i := range batch.Takes {
		t := &batch.Takes[i]
		res.Decisions[i] = decide(h, t, taken.take(len(t.Items)))
	}
	for _, ch := range batch.Charges {
		s.charge(ch)
	}

	for i, r := range batch.Reports {
		if slices.Contains(writtenOff, i) {
			r.Want = 0
		}
		res.Grants[i] = Grant{Phase: Strict}
		s.withCounter(r.Counter, 0, holderEntry{}, func(c *counter) { res.Grants[i] = c.respondToReport(s, h, r) })
	}
	for i := range batch.Bulks {
		res.Bulks = append(res.Bulks, s.grantBulk(h, &batch.Bulks[i]))
	}

	for _, c := range batch.Signatures {
		res.Signatures = append(res.Signatures, s.useSignature(c))
	}
	for _, r := range batch.Corrections {
		s.withCounter(r.Counter, r.Window, holderEntry{h, r.entry()}, tallyOnly)
	}
	return res
}

func (s *State) applyReturns(h holder, returns []Return) {
	for _, r := range returns {
		if s.isAllowance(r.Counter, r.Window) {
			s.returnToAllowance(h, r)
			continue
		}

		unserved := holderEntry{h, entry{served: -int64(r.N)}}
		s.withCounter(r.Counter, r.Window, unserved, func(c *counter) { c.giveBack(s, r.Window, r.N) })
	}
}

func (s *State) applySettles(h holder, settles []Settle) {
	for _, r := range settles {
		s.settleBalance(h, r)
		s.chargeSuccessor(r)

		switch {
		case s.isAllowance(r.Counter, r.Window):
			s.settleAllowance(h, r)
		case s.isBucket(r.Counter):
			s.settleBucket(r)
		default:
			s.withCounter(r.Counter, r.Window, holderEntry{h, r.entry()}, func(c *counter) { c.settleReserved(s, h, r) })
		}
	}
}

// applyReports counts the spent and returned units. It returns the positions of the reports that try to renew a lease
// which no longer exists.
func (s *State) applyReports(h holder, reports []Report) (writtenOff []int) {
	for i, r := range reports {
		served := holderEntry{h, r.entry()}
		s.regainLease(h, &r)
		s.withCounter(r.Counter, r.Window, served, func(c *counter) {
			if c.renewsWrittenOff(s, h, r) {
				writtenOff = append(writtenOff, i)
			}
			c.applyReport(s, h, r)
		})
	}
	return writtenOff
}

// returnUnserved gives the units of unserved requests back to their allowances, so that they don't make a balance pay.
func (s *State) returnUnserved(corrections []Correction) {
	for _, r := range corrections {
		if r.Served < 0 && r.Waits == 0 && s.isAllowance(r.Counter, r.Window) {
			s.unspend(r.Counter, r.Window, uint64(-r.Served))
		}
	}
}

// items returns the total number of items in the batch's Takes.
func (b *Batch) items() (n int) {
	for i := range b.Takes {
		n += len(b.Takes[i].Items)
	}
	return n
}

// tallyOnly is passed to withCounter to change the tally, but not the count that enforces the limit.
func tallyOnly(*counter) {}

// withCounter calls the function do on the counter that id refers to, or on the overflow counter if the window belongs
// to that one. For a per-caller counter, it makes the call only while the window is open. Either way, it adds
// the entry to the window's tally.
func (s *State) withCounter(id ID, window int64, change holderEntry, do func(*counter)) {
	r := s.rule(id.Rule)
	switch {
	case r == nil:
		r = s.retiredRule(id.Rule)
		if r != nil {
			s.settleEnded(r, id.Caller, window, change)
		}
	case r.total != nil:
		if id.Caller == (Digest{}) {
			s.applyEntry(r, r.total, id.Caller, window, change)
			do(r.total)
			s.usageChanged(r.total)
		}
	default:
		s.spares.free()
		c := s.getCounter(r, id.Caller)
		if shared := r.callers.overflow; shared != nil && shared.owns(s, window, c, change) {
			c = shared.clone(r.epoch, r)
		}

		changed := s.applyEntry(r, c, id.Caller, window, change)
		if c != nil && c.running(s.now) {
			do(c)
			s.usageChanged(c)
			changed = true
		}
		if changed {
			s.storeCounter(c)
		}
	}
}
