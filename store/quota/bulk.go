package quota

import (
	"slices"

	"github.com/tidwall/btree"
)

// A bulk lease lets a node admit a few units for any caller of a rule, and report them afterward. Nothing is stored
// per caller until then. Three rules keep the count exact:
//   - The log sets aside the units of all bulk leases in every window, and hands out only the rest.
//   - A node admits a caller only while its replica shows that the caller's pool covers all that is set aside. The
//     units count against the lease until the replica has applied their report.
//   - When the log needs the units that are set aside, it recalls them from that one window. A holder confirms by
//     reporting everything with a replica that has seen the recall. A lost lease's units are written off.
//
// Bulk leases need VersionCaps. bulk_size.go says which limits get them, and bulk_bucket.go adapts them to token buckets.

// maxBulkLeases bounds a rule's list of bulk leases, which every decision scans.
const maxBulkLeases = 256

// UnknownCaller is the caller in the usage record of a lost bulk lease, which could have served anyone.
var UnknownCaller = Digest(slices.Repeat([]byte{0xff}, len(Digest{})))

// BulkReport reports what a node has admitted under a bulk lease. It can also ask for a lease, or renew or return one.
type BulkReport struct {
	Rule uint64
	// Lease is the lease's ID, or 0 if the node has none. Budget is the lease's budget as of the latest grant.
	Lease  int64
	Budget uint32
	Uses   []BulkUse
	// Partial is set if more uses follow in the next batch. The fields below it are then ignored.
	Partial bool
	// Seen is State.Progress's count of entries for the node's replica, from before the uses were collected.
	Seen uint64
	// Want is the budget that the node asks for: the most units, across all callers, that it may admit between two
	// reports. Zero returns the lease.
	Want uint32
}

// BulkUse is what a node has admitted for one caller.
type BulkUse struct {
	Caller Digest
	// Ends identifies the window by its end, as in BulkView. If it is 0, Taken may say when the units were taken, in cluster
	// time and never too early. Taken needs VersionBudgets.
	Ends, Taken int64
	// Units counts the admitted units. Unserved counts units of this report or an earlier one whose requests the
	// gateway has rejected after all.
	Units, Unserved uint32
	// Resumed counts units that an earlier use listed as Unserved only because their requests were queued. It needs
	// VersionBudgets.
	Resumed uint32
	// Reserved is the part of Units that is still to be settled; see Result.BulkWindows. It needs VersionBudgets.
	Reserved uint32
	// LimitValue has the same meaning as in Item.
	LimitValue uint64
}

// BulkGrant is the response to a BulkReport. It is zero if no lease was granted or renewed. A node that still has a
// lease must then return it.
type BulkGrant struct {
	Lease int64
	// Each is the number of units per caller.
	Each uint32
	// LeaseMillis has the same meaning as in Grant.
	LeaseMillis int64
	// Ends is the end of the calendar window that the lease is for, or 0 if the limit has no calendar.
	Ends int64
}

// bulkLease is a lease whose units apply to each caller of a rule.
type bulkLease struct {
	lease
	id     int64
	budget uint32 // see BulkReport.Want
	ends   int64  // see BulkGrant.Ends
	// seen is the latest entry that the holder's replica had applied before a complete report.
	seen uint64
	// expired is the entry at which the lease was found to have expired, or 0.
	expired uint64
	// lost is set once the log has stopped waiting for the holder. A lost lease is never renewed.
	lost bool
	// spared lists the callers whose later windows a lost lease doesn't cover, because an earlier one already has.
	spared *btree.BTreeG[Digest]
}

func newSpared() *btree.BTreeG[Digest] {
	return btree.NewBTreeGOptions(func(a, b Digest) bool { return a.compare(b) < 0 }, btree.Options{NoLocks: true})
}

func cloneBulk(leases []bulkLease) []bulkLease {
	leases = slices.Clone(leases)
	for i := range leases {
		if l := &leases[i]; l.lost {
			l.spared = l.spared.Copy()
		}
	}
	return leases
}

// covers reports whether the holder may have admitted requests that belong to a caller's window with that end.
//
// Without a calendar, an unreported request may have been the first of a window. A lost lease therefore also covers
// the caller's first window that starts within one window length of its expiry. It covers a bucket until it is dropped.
func (l *bulkLease) covers(r *rule, caller Digest, ends int64) bool {
	switch {
	case l.ends != 0 && l.ends != ends:
		return false
	case !l.lost:
		return true
	}
	_, spared := l.spared.Get(caller)
	return !spared && (r.limit.IsBucket() || ends <= l.coversUntil(r))
}

// coversUntil returns the latest end of a window that a lost lease can cover.
func (l *bulkLease) coversUntil(r *rule) int64 {
	if l.ends != 0 {
		return l.ends
	}
	return l.expires + 2*r.limit.recoveryMillis()
}

// spare notes that a caller's window is over, so that no lost lease costs the caller twice.
func (s *State) spare(r *rule, e callerEnd) {
	if r.limit.IsBucket() { // see collectLostBulk
		return
	}

	for i := range r.bulk {
		l := &r.bulk[i]
		if !l.lost || e.at < l.expires {
			continue
		}

		mayCoverAnother := l.ends == 0 || e.at > s.now
		if mayCoverAnother && l.covers(r, e.caller, e.at) {
			l.spared.Set(e.caller)
		}
	}
}

// setsAside reports whether the lease's holder may have spent the window's units without reporting them.
func (c *counter) setsAside(l *bulkLease) bool {
	if o := c.override(); o != nil && l.seen >= o.since {
		return false
	}

	w := &c.window
	confirmedRecall := w.bulkRecalled != 0 && l.seen >= w.bulkRecalled
	return !w.bulkClosed && !confirmedRecall && l.covers(c.rule, c.caller, w.ends)
}

// aside returns the units of the window that are set aside for bulk leases, and how many of those belong to lost leases.
func (c *counter) aside() (all, lost uint64) {
	for i := range c.rule.bulk {
		if l := &c.rule.bulk[i]; c.setsAside(l) {
			all += l.units
			if l.lost {
				lost += l.units
			}
		}
	}
	return all, lost
}

// free returns the part of the pool that the log may hand out.
func (c *counter) free() uint64 {
	pool := c.window.pool()
	if len(c.rule.bulk) == 0 {
		return pool
	}
	aside, _ := c.aside()
	return pool - min(pool, aside)
}

// unopened returns a counter with the window that a request would open now, which bulk leases already cover.
func (r *rule) unopened(caller Digest, now int64) *counter {
	ends := r.nextEnd(now)
	return &counter{rule: r, caller: caller, window: window{start: ends - r.limit.Seconds()*1000, ends: ends}}
}

// addLostBulk shows the units that the counter's window will write off when it needs them.
func (r *Reading) addLostBulk(c *counter) {
	_, lost := c.aside()
	lost = min(lost, r.Pool)
	r.Used = r.Used + lost
	r.Lost = r.Lost + lost
	r.Pool = r.Pool - lost
}

// recallBulk stops the holders of bulk leases from spending the window's units. Once all of them have confirmed or
// are lost, it releases what was set aside and returns true.
func (c *counter) recallBulk(s *State) bool {
	w := &c.window
	if w.bulkRecalled == 0 {
		w.bulkRecalled = s.entries
	}
	all, lost := c.aside()
	if all > lost {
		return false
	}

	lost = min(lost, w.pool()+w.leased())
	w.used += lost
	w.lost += lost
	w.bulkClosed = true
	if lost > 0 && s.version >= VersionBudgets { // a lease that is older than the lost one may have all remaining units
		c.drainExcess(s)
	}
	return true
}

// isCrowded reports whether a rule is too close to Limit.MaxCallers for bulk leases, whose callers all need their own
// counters.
func (s *State) isCrowded(r *rule) bool {
	capacity := s.maxCallers(&r.limit)
	return r.callers.count() >= capacity-capacity/10 || r.runningOverflow(s.now) != nil
}

// hasBulkHolders reports whether the log is still waiting for reports on any of the rule's bulk leases.
func (r *rule) hasBulkHolders() bool {
	return slices.ContainsFunc(r.bulk, func(l bulkLease) bool { return !l.lost })
}

// HasBulkHolders reports whether any node holds a bulk lease.
func (s *State) HasBulkHolders() bool {
	return slices.ContainsFunc(s.bulk, func(id uint64) bool {
		r := s.ruleOf(id)
		return r != nil && r.hasBulkHolders()
	})
}

// BulkView is what the holder of a bulk lease needs to know about a caller.
type BulkView struct {
	// Applied is the sequence number of the holder's latest batch that the state includes.
	Applied uint64
	// Open is set if holders may admit the caller's requests. The other fields are valid only then.
	Open bool
	// Ends is the end of the caller's window in cluster time. It is 0 if the limit has no calendar and the caller has
	// no window, in which case the report opens one.
	Ends int64
	// Max is the window's limit, and Left is the part of the pool that no other holder can spend. A bucket has no end, and
	// its Max is its limit value.
	Max, Left uint64
	// Used is as in Taken.
	Used uint64
}

// Progress returns the number of entries with batches that the state includes, and the sequence number of the latest
// batch from one incarnation of a node.
func (s *State) Progress(node string, incarnation uint64) (entries, seq uint64) {
	if ses := s.sessions[node]; ses != nil && ses.incarnation == incarnation {
		seq = ses.seq
	}
	return s.entries, seq
}

// ViewBulk returns a caller's state for the holder of a bulk lease. It doesn't change the state, so calls may run
// concurrently with each other.
func (s *State) ViewBulk(node string, incarnation uint64, item Item) (v BulkView) {
	_, v.Applied = s.Progress(node, incarnation)
	r := s.rules[item.ID.Rule]
	if r == nil || r.callers == nil || r.overrides.Has(item.ID.Caller) {
		return v
	}

	var c counter // a copy, which is changed below to match what the caller's next request would find
	if b, ok := r.callers.busy.Get(busyCaller{caller: item.ID.Caller}); ok {
		c = *b.counter
	} else if rec, ok := r.callers.resting.Get(record{caller: item.ID.Caller}); ok {
		c = rec.counter(r)
	}
	c.rule = r
	c.caller = item.ID.Caller
	if c.isBucket() {
		c.viewBucket(s.now, item.LimitValue, &v)
		return v
	}

	w := &c.window
	if c.running(s.now) {
		v.Ends = w.ends
	} else {
		v.Ends = r.ends
		*w = window{ends: r.nextEnd(s.now), limitValue: item.LimitValue, revision: r.revision}
	}
	if len(r.limit.Plans) == 0 { // the window adopts a deployed value only when it is next used
		w.limitValue = r.limit.Max
	}
	w.limitValue = max(r.keptLimit(w.limitValue, w.revision), min(w.limitValue, item.LimitValue))

	aside, _ := c.aside()
	unrestricted := c.next == nil && w.ends != 0 && w.bulkRecalled == 0 && w.rejectedCost == 0
	v.Open = unrestricted && aside > 0 && w.pool() >= aside
	if s.version < VersionBudgets && v.Ends == 0 && r.limit.IsRecorded() {
		v.Open = false // these versions can't match a correction to a window whose end the node didn't know
	}

	v.Max = w.globalMax()
	v.Left = c.free()
	v.Used = w.used
	return v
}

// applyBulk counts a report's uses, and takes note of what the holder has confirmed or returned. It appends the
// report's part of Result.BulkWindows.
func (s *State) applyBulk(h holder, rep *BulkReport, windows []int64) []int64 {
	r := s.mutableRule(rep.Rule)
	known := r != nil && r.callers != nil
	var l *bulkLease
	if known && r.findBulk(rep.Lease) >= 0 {
		l = &r.bulk[r.findBulk(rep.Lease)]
	}

	for _, use := range rep.Uses {
		window := int64(0)
		if known {
			window = s.countUse(h, r, l, use)
		}
		if use.Reserved > 0 {
			windows = append(windows, window)
		}
	}

	switch {
	case !known || rep.Partial || rep.Lease == 0:
	case rep.Want == 0: // the holder returns the lease
		if l == nil || l.lost { // take back the budget that loseBulk has recorded as lost
			s.settleEnded(r, UnknownCaller, rep.Lease, holderEntry{h, entry{units: uint64(rep.Budget)}})
		}
		r.bulk = slices.DeleteFunc(r.bulk, func(l bulkLease) bool { return l.id == rep.Lease })
	case l != nil:
		l.seen = max(l.seen, rep.Seen)
	}
	return windows
}

// mutableRule returns the rule with that ID, even if it is retired, or nil.
func (s *State) mutableRule(id uint64) *rule {
	if r := s.rule(id); r != nil {
		return r
	}
	return s.retiredRule(id)
}

// findBulk returns the position of a bulk lease, or -1.
func (r *rule) findBulk(id int64) int {
	return slices.IndexFunc(r.bulk, func(l bulkLease) bool { return id != 0 && l.id == id })
}

// countUse adds a use to the window in which it was admitted. The lease l is nil if the rule no longer has it. The
// result is the ID of the window in which units are now reserved, or 0.
func (s *State) countUse(h holder, r *rule, l *bulkLease, use BulkUse) (reservedIn int64) {
	s.spares.free()
	if r.limit.IsBucket() {
		s.countBucketUse(r, l, use)
		return 0
	}

	served := int64(use.Units+use.Resumed) - int64(use.Unserved)
	c := s.windowOf(r, l, use)
	if c == nil {
		s.billEnded(r, use.Caller, use.Ends, served)
		return 0
	}

	w := &c.window
	covered := l != nil && l.covers(r, use.Caller, w.ends) // otherwise an earlier window has paid for the units
	if covered {
		w.used += uint64(use.Units)
	}
	if covered && use.Reserved > 0 {
		w.reserve(s, h, uint64(use.Reserved))
		w.take(h, uint64(use.Reserved), true)
		served = served - int64(use.Reserved)
		reservedIn = w.windowID
	}
	if w.first != 0 {
		w.served += served
	}

	if aside, _ := c.aside(); w.pool() < aside { // holders stop here anyway, so collect their confirmations early
		c.recallBulk(s)
	}
	if s.version >= VersionBudgets { // a report on a lost lease may find the remaining units leased
		c.drainExcess(s)
	}

	s.usageChanged(c)
	s.storeCounter(c)
	return reservedIn
}

// windowOf returns the counter whose open window a use belongs to, after opening that window if necessary. It returns
// nil if the window is over.
func (s *State) windowOf(r *rule, l *bulkLease, use BulkUse) *counter {
	if r.retired {
		return nil
	}

	c := s.getCounter(r, use.Caller)
	if c != nil && c.running(s.now) {
		if use.Ends != 0 && use.Ends != c.window.ends {
			return nil
		}

		shown := max(use.LimitValue, 1) // a use without a plan must not raise the window to the default
		if c.isBucket() {               // the caller may have changed its plan since
			shown = 0
		}
		c.openFor(s, shown)
		return c
	}

	ends := r.nextEnd(s.now)
	inNextWindow := use.Units > 0 && use.Ends == r.ends && ends != 0
	covered := inNextWindow && l != nil && l.covers(r, use.Caller, ends)
	if !covered || r.runningOverflow(s.now) != nil {
		return nil
	}

	if c != nil {
		s.remove(r, callerEnd{c.indexed, use.Caller})
	}
	s.removeEnded(sweptPerCaller)
	c = s.spares.next()
	*c = counter{epoch: r.epoch, rule: r, caller: use.Caller}
	c.openFor(s, use.LimitValue)

	if !c.isBucket() && r.ends == 0 { // the window began with this use
		early := s.now - use.takenAt(s.now)
		c.window.start = c.window.start - early
		c.window.ends = c.window.ends - early
	}
	return c
}

// backdatedMillis is the furthest that a report can date a use back. It is shorter than any window.
const backdatedMillis = 200

// takenAt returns the cluster time from which a use counts.
func (u *BulkUse) takenAt(now int64) int64 {
	if u.Taken == 0 {
		return now
	}
	return min(max(u.Taken, now-backdatedMillis), now)
}

// billEnded adds served units to the usage of a caller's window that is over. The window may never have been opened,
// and its end is 0 if that is unknown too.
func (s *State) billEnded(r *rule, caller Digest, ends, served int64) {
	if !r.isRecorded() || served == 0 {
		return
	}
	if r.retired {
		s.closeCaller(r, caller)
	}

	if c := s.getCounter(r, caller); c != nil && c.window.ends == ends && c.window.first != 0 {
		c.window.served += served
		s.storeCounter(c)
		return
	}

	// A correction that names no end belongs to the latest window, which a reset may have ended in the meantime.
	wantsLatest := ends == 0 && served < 0 && s.version >= VersionBudgets
	window := int64(0)
	s.ended.Ascend(&ended{rule: r.id, caller: caller}, func(e *ended) bool {
		sameCounter := e.rule == r.id && e.caller == caller
		if sameCounter && (e.ends == ends || wantsLatest) {
			window = e.windowID
		}
		return sameCounter
	})

	if ends == 0 {
		ends = s.now
	}
	switch {
	case window != 0:
		s.settleEnded(r, caller, window, holderEntry{entry: entry{served: served}})
	case served < 0 || s.now >= ends+recordWithin:
		s.addRecord(r, Record{Caller: caller, Window: s.nextWindowID(), Ends: s.now, Units: served, Late: true})
	default:
		s.closeTally(r, caller, s.nextWindowID(), ends, tally{served: served})
	}
}

// closeTally queues a record for units that belong to no window in the state.
func (s *State) closeTally(r *rule, caller Digest, id, ends int64, t tally) {
	t.first = id
	s.closeWindow(r, &counter{caller: caller}, &window{windowID: id, ends: ends, tally: t})
}

// grantBulk grants or renews the bulk lease that a report asks for.
func (s *State) grantBulk(h holder, rep *BulkReport) BulkGrant {
	r := s.rule(rep.Rule)
	if r == nil || rep.Partial || rep.Want == 0 {
		return BulkGrant{}
	}
	size := r.limit.bulkSize(s.params, s.version)
	if size.each == 0 || s.isBelowMinLease(&r.limit) || s.isCrowded(r) || r.nextEnd(s.now) == 0 {
		return BulkGrant{}
	}

	// Add up what the leases on the current window cover per caller. Without a calendar, both ends are 0.
	var granted, lost uint64
	for i := range r.bulk {
		if l := &r.bulk[i]; l.ends == r.ends {
			granted += l.units
			if l.lost {
				lost += l.units
			}
		}
	}

	at := r.findBulk(rep.Lease)
	if rep.Lease == 0 && granted < size.all && len(r.bulk) < maxBulkLeases {
		members := uint64(max(s.members, 1))
		fairShare := max((size.all-lost)/members, 1)
		units := min(fairShare, size.all-granted, size.each)
		at = len(r.bulk)
		granted += units
		r.bulk = append(r.bulk, bulkLease{
			lease: lease{holder: h, units: units, term: s.terms.latest},
			id:    s.nextWindowID(),
			ends:  r.ends,
			seen:  s.entries,
		})
		s.indexBulk(r)
	}

	// Renew the lease, which may be the one that was just added.
	if at < 0 || granted > size.all || r.bulk[at].lost || r.bulk[at].ends != r.ends {
		return BulkGrant{}
	}

	l := &r.bulk[at]
	length := s.bulkLeaseMillis(&r.limit)
	if l.units > size.each { // a deploy has lowered the limit
		return BulkGrant{}
	}

	l.renew(s, length)
	l.budget = rep.Want
	l.expired = 0
	return BulkGrant{Lease: l.id, Each: uint32(l.units), LeaseMillis: length, Ends: l.ends}
}

// indexBulk adds a rule to State.bulk if it has bulk leases.
func (s *State) indexBulk(r *rule) {
	if i, ok := slices.BinarySearch(s.bulk, r.id); !ok && len(r.bulk) > 0 {
		s.bulk = slices.Insert(s.bulk, i, r.id)
	}
}

// expireBulk stops waiting for silent holders, and drops the lost leases that no longer cover any window. As with
// draining, time alone is not enough, because no holder can report while the log is stalled.
func (s *State) expireBulk() {
	s.bulk = slices.DeleteFunc(s.bulk, func(id uint64) bool {
		r := s.mutableRule(id)
		if r == nil {
			return true
		}

		for i := range r.bulk {
			switch l := &r.bulk[i]; {
			case l.lost:
			case s.now < l.deadline(&s.terms):
				l.expired = 0
			case l.expired == 0:
				l.expired = s.entries
			case s.entries >= l.expired+drainEntries:
				s.loseBulk(r, l)
			}
		}

		r.bulk = slices.DeleteFunc(r.bulk, func(l bulkLease) bool { return l.lost && s.now >= l.coversUntil(r) })
		return len(r.bulk) == 0
	})
}

// loseBulk marks a lease as lost. Unless the holder comes back to return it, its budget is recorded as lost units.
func (s *State) loseBulk(r *rule, l *bulkLease) {
	l.lost = true
	l.spared = newSpared()
	l.expires = l.deadline(&s.terms)
	if r.limit.IsBucket() { // every bucket must have time to fill after its latest decision
		l.expires = max(l.expires, s.now)
	}

	if !r.isRecorded() || l.id == 0 { // restoreBulk clears the ID of a lease that is already accounted for
		return
	}

	ends := l.ends
	if ends == 0 {
		ends = l.expires + r.limit.Seconds()*1000
	}
	unreported := holding{holder: l.holder, units: uint64(l.budget)}
	s.closeTally(r, UnknownCaller, l.id, ends, tally{holdings: []holding{unreported}})
}

// hasExpiredBulk reports whether more entries would let the log give up on the holder of a bulk lease.
func (s *State) hasExpiredBulk(at int64) bool {
	return slices.ContainsFunc(s.bulk, func(id uint64) bool {
		r := s.ruleOf(id)
		return r != nil && slices.ContainsFunc(r.bulk, func(l bulkLease) bool {
			return !l.lost && l.deadline(&s.terms) <= at
		})
	})
}

// restoreBulk turns the bulk leases in a backup into lost ones, because their holders may have spent them. The terms
// are the backup's, and sameCluster has the same meaning as in Replace.
func (s *State) restoreBulk(r *rule, backupTerms *terms, sameCluster bool) {
	for i := range r.bulk {
		l := &r.bulk[i]
		if !l.lost {
			l.expires = l.deadline(backupTerms)
			l.term = s.terms.latest
			if sameCluster { // the holder has accounted for its units
				l.id = 0
			} else {
				l.id = s.nextWindowID()
			}
			s.loseBulk(r, l)
		}
		l.id = 0
		l.seen = 0
	}
}
