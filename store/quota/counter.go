package quota

import (
	"cmp"
	"slices"
)

// counter counts requests against a limit, either for all callers together (a limit-wide counter) or for one
// caller. The first counted request opens a window. A limit-wide counter keeps its ended window until the next
// request.
type counter struct {
	epoch uint64 // State.epoch when the counter was created or copied
	rule  *rule  // belongs to the same epoch
	// caller is zero for a limit-wide counter. isOverflow marks the overflow counter, which is used by
	// all callers beyond Limit.MaxCallers.
	caller     Digest
	isOverflow bool
	// overflowState applies only to the overflow counter.
	overflowState overflowState
	// indexed is the counter's key in callers.ends, or 0 if it is not listed there. The storage field says where
	// the rule's callers struct stores the counter.
	indexed int64
	storage storage

	window window
	// next is the following window, if a holder has opened it in advance.
	next *window
}

// storage says where a callers struct stores a counter.
type storage uint8

const (
	nowhere   storage = iota
	atRest            // as a record in callers.resting
	amongBusy         // as a counter in callers.busy
)

// clone returns a mutable copy of the counter, or the counter itself if it already belongs to the epoch.
func (c *counter) clone(epoch uint64, r *rule) *counter {
	if c.epoch == epoch {
		return c
	}

	copied := *c
	copied.epoch = epoch
	copied.rule = r
	copied.window.leases = slices.Clone(c.window.leases)
	copied.window.holdings = slices.Clone(c.window.holdings)
	if c.next != nil {
		next := *c.next
		next.leases = slices.Clone(next.leases)
		copied.next = &next
	}
	return &copied
}

func (c *counter) id() ID { return ID{c.rule.id, c.caller} }

// window is one counting period of a counter. The zero value has never been opened.
type window struct {
	// windowID is unique and greater than all earlier IDs. The start time would not work as an ID, because a
	// new window can start in the same millisecond after a reset. Feature level 1 does use the start time.
	windowID int64
	// formerWindowID is the ID that the window had before its limit was raised, or 0. Units taken under that ID
	// still return to this window.
	formerWindowID int64
	start          int64 // cluster time, ms
	ends           int64
	limitValue     uint64 // the limit before adjustments
	revision       uint16 // the rule's revision that limitValue comes from
	adjust         int64  // added to the limit by administrators
	// These fields apply when regions share the limit:
	//   - elsewhere is the part of the limit that other regions started with.
	//   - moves records the transfers since then.
	//   - freeAfterTransfer is the number of free units after the latest transfer response, or 0 before the first.
	//   - askedAt is the time of the latest transfer request, or 0 before the first.
	//   - transferPending is set while that request is pending.
	//   - ranOut is set if that request was sent because no units were left.
	elsewhere         uint64
	moves             []move
	freeAfterTransfer uint64
	askedAt           int64
	transferPending   bool
	ranOut            bool
	// emptyRegions is the sorted list of regions that have reported having no units left.
	emptyRegions []string
	// used counts the units charged, and can exceed the limit if that was lowered. A bucket has no count, and stores
	// the time at which it is full again here, in ns; see fullAt.
	used uint64
	lost uint64 // the used units that holders did not report in time
	// inherited is the part of used that was copied from the overflow counter; see counter.inherit.
	inherited uint64
	// debt counts the units that could not be charged for rejected requests because all remaining units were
	// leased. Returned units pay off the debt first.
	debt uint64
	// rejectedCost is the lowest cost that has been rejected permanently, or 0 if none has. It is 1 in an
	// exhausted window.
	rejectedCost uint32
	phase        Phase
	alerted      uint8   // bit i is set once Limit.Alerts[i] has fired
	drained      uint64  // State.entries when draining began, or 0 in other phases
	leases       []lease // sorted by holder
	// bulkRecalled is State.entries when the units set aside for bulk leases were recalled, or 0. bulkClosed is set
	// once they have been released or written off.
	bulkRecalled uint64
	bulkClosed   bool
	// writeOffs lists the lost and refunded units by holder. It needs VersionRefunds.
	writeOffs writeOffs
	tally
}

// lease is a block of a window's units, held by one incarnation of a node. The node may spend them until its
// own clock says that the lease has expired. Leased units are neither used nor in the pool until the holder
// reports them or the state machine stops waiting.
type lease struct {
	holder holder
	units  uint64
	// reserved is the part of window.used that the holder has reserved but not settled, so some of it may come
	// back. Reservations never expire.
	reserved uint64
	length   int64 // the longest grant that the holder may still be using, in ms
	// expires is the cluster time, in ms, at which the state machine may stop waiting for a report. It applies
	// only within the Raft term stored next to it; a later term extends the wait (see deadline).
	expires int64
	term    uint64
}

// holder identifies one incarnation of a node. A restarted process must not report on its predecessor's leases,
// which may have been spent. The same goes for a new node that reuses the name of a removed one; the forgets
// field tells those two nodes apart.
type holder struct {
	node        string
	incarnation uint64
	forgets     uint64 // State.forgets when the node's session began
}

func (a holder) compare(b holder) int {
	return cmp.Or(
		cmp.Compare(a.node, b.node),
		cmp.Compare(a.incarnation, b.incarnation),
		cmp.Compare(a.forgets, b.forgets),
	)
}

// running reports whether the window is open at cluster time now.
func (c *counter) running(now int64) bool { return c.window.windowID != 0 && now < c.window.ends }

// max returns the window's capacity in this region, including adjustments and transfers.
func (w *window) max() uint64 {
	return uint64(max(int64(w.limitValue-w.elsewhere)+w.adjust+w.moved(), 0))
}

// globalMax returns the window's limit across all regions.
func (w *window) globalMax() uint64 { return uint64(max(int64(w.limitValue)+w.adjust, 0)) }

// added returns the part of the window's limit that adjustments have added.
func (w *window) added() uint64 { return uint64(max(w.adjust, 0)) }

// shownUsed returns the usage for a Result, which earlier versions must encode unchanged.
func (w *window) shownUsed(s *State) uint64 {
	if s.version < VersionBudgets {
		return 0
	}
	return w.used
}

// leased returns the number of units that nodes hold.
func (w *window) leased() (n uint64) {
	for i := range w.leases {
		n += w.leases[i].units
	}
	return n
}

// reserved returns the number of reserved units that may still come back. A dead incarnation's reservations
// count as used.
func (w *window) reserved(s *State) (n uint64) {
	for i := range w.leases {
		if l := &w.leases[i]; l.reserved > 0 && s.isLatest(l.holder) {
			n += l.reserved
		}
	}
	return n
}

// pool returns the number of units that are neither used nor leased.
func (w *window) pool() uint64 {
	capacity := w.max()
	return capacity - min(capacity, w.used+w.leased())
}

// drainEntries is the minimum number of log entries that must follow the start of draining before expired
// leases are written off. Time alone is not enough, because nodes learn of the recall by applying an entry and
// cannot return anything while the log is stalled.
const drainEntries = 8

// awaitsHolders reports whether some holder may still spend its units or has not yet had a chance to return
// them.
func (w *window) awaitsHolders(s *State) bool {
	hadChance := w.phase > Leasing && s.entries >= w.drained+drainEntries
	return slices.ContainsFunc(w.leases, func(l lease) bool {
		return l.units > 0 && (l.deadline(&s.terms) > s.now || !hadChance)
	})
}

// open opens a window unless one is already open. It returns false if the new window's end is not known yet.
func (c *counter) open(s *State, limitValue uint64) bool {
	if c.running(s.now) {
		return true
	}
	ends := c.rule.nextEnd(s.now)
	if ends == 0 {
		return false
	}

	c.window = window{
		windowID:   s.nextWindowID(),
		start:      s.now,
		ends:       ends,
		limitValue: limitValue,
		elsewhere:  c.rule.elsewhere(limitValue, ends),
	}
	if c.rule.callers != nil {
		c.window.start = ends - c.rule.limit.Seconds()*1000 // matches record.counter
	}
	if c.startsStrict(s) {
		c.window.phase = Strict
	}

	s.openTally(c)
	return true
}

// startsStrict reports whether a new window is too small to lease, or is of a kind that is never leased.
func (c *counter) startsStrict(s *State) bool {
	if c.isOverflow || !c.kind().Traits().Leases {
		return true
	}
	return !c.isCommon(s) && c.share(s) < uint64(s.params.MinLease)
}

func (s *State) nextWindowID() int64 {
	if s.version < VersionCallers {
		return s.now
	}
	s.windowID = max(s.windowID, s.now) + 1
	return s.windowID
}

// share returns the most units that one node may lease right now.
func (c *counter) share(s *State) uint64 { return c.window.pool() / uint64(2*max(s.members, 1)) }

// enterPhase advances the window to a later phase and announces the change.
func (c *counter) enterPhase(s *State, p Phase) {
	if p > c.window.phase {
		c.window.phase = p
		s.announce(c)
	}
}

// announce queues a notification about the counter for the ledgers. It skips overflow counters, which ledgers
// do not track.
func (s *State) announce(c *counter) {
	if !c.isOverflow {
		s.changed = append(s.changed, c.info())
	}
}

// drain recalls all leases. If there are none, the window becomes strict immediately.
func (c *counter) drain(s *State) {
	if c.window.phase == Leasing {
		c.window.drained = s.entries
		c.enterPhase(s, Draining)
	}
	c.endDraining(s)
}

// endDraining makes the window strict once there is no holder left to wait for. Unreturned units count as used.
func (c *counter) endDraining(s *State) {
	w := &c.window
	if w.phase != Draining || w.awaitsHolders(s) {
		return
	}
	if c.isBucket() {
		c.loseBucket(s)
		return
	}

	c.writeOff(s)
	c.payDebt()
	if s.version >= VersionCallers {
		w.drained = 0
	}
	c.enterPhase(s, Strict)
}

// writeOff closes all leases and counts their units as used and lost, since the holders may have spent them.
// Reservations stay open and can still be settled.
func (c *counter) writeOff(s *State) {
	w := &c.window
	for _, l := range w.leases {
		s.noteLoss(c, loss{holder: l.holder, units: l.units})
	}

	w.writeOffs = w.writeOffs.withLeasesOf(s, c)
	w.used += w.leased()
	w.lost += w.leased()

	w.leases = slices.DeleteFunc(w.leases, func(l lease) bool { return l.reserved == 0 })
	for i := range w.leases {
		w.leases[i].units = 0
	}
	if len(w.leases) == 0 {
		w.leases = nil
	}
}

// payDebt pays as much of the debt as the pool allows.
func (c *counter) payDebt() {
	w := &c.window
	n := min(w.debt, w.pool())
	w.used += n
	w.debt -= n
}

// hasWindowID reports whether units taken under that ID belong to this window.
func (c *counter) hasWindowID(s *State, windowID int64) bool {
	w := &c.window
	if w.formerWindowID != 0 && c.keepsFirstID(s) {
		return w.formerWindowID <= windowID && windowID <= w.windowID
	}
	return windowID == w.windowID || (windowID == w.formerWindowID && windowID != 0)
}

// keepsFirstID reports whether formerWindowID is the window's first ID, however often that has changed. The overflow
// counter remembers only one former ID, because those in between may belong to its callers' own windows.
func (c *counter) keepsFirstID(s *State) bool {
	return c.spansRegions() || (s.version >= VersionBudgets && !c.isOverflow)
}

// giveBack returns n units to the given window. An exhausted window ignores them, because it would otherwise
// admit a request after rejecting one (guarantee 3 in docs/concepts/guarantees.md).
func (c *counter) giveBack(s *State, windowID int64, n uint64) {
	w := &c.window
	if !c.running(s.now) || !c.hasWindowID(s, windowID) || w.phase == Exhausted {
		return
	}
	if c.isBucket() { // it may have refilled in the meantime
		return
	}

	w.used -= min(n, w.used)
	c.payDebt()
}

// setLimit changes an open window's limit and keeps its usage. Before feature level 6, it has no effect on an
// exhausted window.
func (c *counter) setLimit(s *State, limitValue uint64) {
	w := &c.window
	switch {
	case !c.running(s.now):
	case s.version >= VersionCommonLeases:
		c.raise(s, limitValue, w.adjust)
	case w.phase != Exhausted:
		w.limitValue = limitValue
		c.drainExcess(s)
	}
}

// drainExcess recalls the leases if used and leased units together exceed the limit.
func (c *counter) drainExcess(s *State) {
	if w := &c.window; w.used+w.leased() > w.max() {
		c.drain(s)
	}
}

// raise sets the window's limit and adjustment. If that increases the capacity of a window that has already
// rejected requests, the window continues under a new ID with the same end and usage. That way, nodes that
// consider the old ID exhausted are still correct (guarantee 3). Open leases under the old ID count as lost.
func (c *counter) raise(s *State, limitValue uint64, adjust int64) {
	w := &c.window
	before := w.max()
	w.limitValue = limitValue
	w.adjust = adjust
	w.elsewhere = c.rule.elsewhere(limitValue, w.ends)

	grew := w.max() > before
	hasRejected := w.rejectedCost != 0 || w.phase == Exhausted
	if grew && hasRejected {
		c.reopen(s)
		return
	}

	c.drainExcess(s)
	if w.max() > before && c.spansRegions() {
		w.ranOut = false
		c.refill(s)
	}
}

// reopen continues a window that has rejected requests under a new ID.
func (c *counter) reopen(s *State) {
	w := &c.window
	w.ranOut = false
	c.writeOff(s)
	c.next = nil // window IDs must increase with time
	c.renewWindowID(s)

	w.rejectedCost = 0
	w.phase = Leasing
	w.drained = 0
	c.payDebt()
	if c.startsStrict(s) {
		w.phase = Strict
	}
	s.announce(c)
}

// renewWindowID continues the window under a new ID.
func (c *counter) renewWindowID(s *State) {
	w := &c.window
	if w.formerWindowID == 0 || !c.keepsFirstID(s) {
		w.formerWindowID = w.windowID
	}
	w.windowID = s.nextWindowID()
	if s.keepsBook(c) {
		s.storeBook(s.bookOf(c)) // which notes the ID
	}
}

func (c *counter) info() Info {
	w := &c.window
	return Info{
		ID:           c.id(),
		Phase:        w.phase,
		Window:       w.windowID,
		Ends:         w.ends,
		Max:          w.globalMax(),
		Added:        w.added(),
		BulkRecalled: w.bulkRecalled,
	}
}

// read returns the counter's state at cluster time now.
func (c *counter) read(s *State, now int64) Reading {
	if c.isBucket() {
		return c.readBucket(now)
	}

	c = c.at(now)
	r := c.unused()
	if !c.running(now) {
		return r
	}

	w := &c.window
	r.Used = w.used
	r.Lost = w.lost
	r.Leased = w.leased()
	r.Pool = w.pool()
	r.Phase = w.phase
	r.addLostBulk(c)

	for _, l := range w.leases {
		if l.units > 0 {
			r.Holders = append(r.Holders, Holding{l.holder.node, l.units})
		}
	}

	r.Reserved = w.reserved(s)
	r.Window = w.windowID
	r.WindowEnds = w.ends
	r.WindowMax = w.globalMax()
	r.RejectedCost = w.rejectedCost
	r.addFailures(s, c, now)
	r.Here = w.max()
	r.Adjusted = w.adjust
	for _, m := range w.moves {
		r.Moves = append(r.Moves, RegionMove{m.region, -m.units})
	}
	return r
}
