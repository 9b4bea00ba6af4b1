package quota

import (
	"cmp"
	"slices"
)

// counter counts the calls of one condition, or the calls of one caller. The first counted
// call opens a window. A counter of all calls keeps an ended window until the next call.
type counter struct {
	epoch uint64 // State.epoch when the counter was copied or made
	rule  *rule  // the rule of the same epoch
	// caller is the caller whose calls are counted; zero for all calls. shared is true for
	// the counter that the callers beyond Condition.MaxCallers share.
	caller Digest
	shared bool
	// indexed is the end under which callers.ends lists the counter; 0 if it does not. kept
	// is the list of callers that contains the counter.
	indexed int64
	kept    storage

	window window
	// next is the window that follows without a gap; nil unless a holder has asked for it.
	next *window
}

// storage tells where callers keeps a counter.
type storage uint8

const (
	nowhere   storage = iota
	atRest            // callers.resting has a record of it
	amongBusy         // callers.busy has the counter itself
)

// clone returns a copy of the counter that the state may change. If the counter already
// belongs to the epoch, clone returns the counter itself.
func (c *counter) clone(epoch uint64, of *rule) *counter {
	if c.epoch == epoch {
		return c
	}
	own := *c
	own.epoch, own.rule, own.window.leases = epoch, of, slices.Clone(c.window.leases)
	own.window.holdings = slices.Clone(c.window.holdings)
	if c.next != nil {
		next := *c.next
		next.leases = slices.Clone(next.leases)
		own.next = &next
	}
	return &own
}

func (c *counter) id() ID { return ID{c.rule.id, c.caller} }

// window is one run of a counter. The zero window was never open.
type window struct {
	// windowID names the window. It is unique, and greater than all earlier serials. The
	// start would not do as a name: after a reset, a new window can start in the same
	// millisecond. In version First, the serial is the start.
	windowID int64
	// formerWindowID is the serial that the window had before it was raised; 0 if it was
	// never raised. Units that calls took under the former serial still return to this
	// window.
	formerWindowID int64
	start          int64 // cluster time, ms
	ends           int64
	limitValue     uint64 // the maximum without adjust
	adjust         int64  // what administrators have added to limit
	// Of a shared condition: elsewhere is the part of limit that other regions have had from the beginning,
	// and moves is what has moved since. had is what was free when the window last got an answer of another region; 0:
	// it got none. asked is the time of the newest question to other regions; 0: there was none. open: it is not answered. last: there
	// was a question because no units were left.
	elsewhere uint64
	moves     []move
	had       uint64
	asked     int64
	open      bool
	last      bool
	// empty lists the regions that have reported that they have nothing left, sorted.
	empty []string
	used  uint64 // may exceed the maximum if that was lowered
	lost  uint64 // the part of used whose holders did not report in time
	// debt is the units that refused calls still owe, because other nodes held all that was
	// left. Returned units pay the debt first.
	debt uint64
	// rejectedCost is the smallest cost that was refused for good; 0 if none was. In an
	// exhausted window it is 1.
	rejectedCost uint32
	phase        Phase
	alerted      uint8   // one bit for each of Condition.Alerts that was reached
	drained      uint64  // State.entries when draining began; 0 in other phases
	leases       []lease // sorted by holder
	tally
}

// lease is the units of a window that one incarnation of a node holds. The holder may spend
// them until its own clock says that the lease has ended. Leased units are neither used nor
// in the pool. That changes when the holder reports in the log, or when the state stops
// waiting for the report.
type lease struct {
	holder holder
	units  uint64
	// reserved is the part of window.used that the holder's calls have reserved and not
	// settled. Some of these units may return. No clock ends a reservation.
	reserved uint64
	length   int64 // ms, of the longest grant that the holder may still follow
	// expires is the cluster time, in ms, at which the state may stop waiting for the
	// holder's report. It holds for the commands of term. A later term postpones it
	// (waitedUntil).
	expires int64
	term    uint64
}

// holder is one incarnation of a node. A restarted process cannot report for the process
// before it, which may have spent its units. Nor can a new node with the name of a node
// that has left: forgets tells the two apart.
type holder struct {
	node        string
	incarnation uint64
	forgets     uint64 // State.forgets when the node's session began
}

func (a holder) compare(b holder) int {
	return cmp.Or(cmp.Compare(a.node, b.node), cmp.Compare(a.incarnation, b.incarnation), cmp.Compare(a.forgets, b.forgets))
}

// running reports whether the window runs at the cluster time now.
func (c *counter) running(now int64) bool { return c.window.windowID != 0 && now < c.window.ends }

// max is the number of units that belong to the window, adjustments included.
func (w *window) max() uint64 {
	return uint64(max(int64(w.limitValue-w.elsewhere)+w.adjust+w.moved(), 0))
}

// whole is the maximum of the window, with the units of all regions.
func (w *window) whole() uint64 { return uint64(max(int64(w.limitValue)+w.adjust, 0)) }

// leased is the number of units that nodes hold.
func (w *window) leased() (n uint64) {
	for i := range w.leases {
		n += w.leases[i].units
	}
	return n
}

// reserved is the number of reserved units that may still return. Units that a dead
// incarnation has reserved count as used.
func (w *window) reserved(s *State) (n uint64) {
	for i := range w.leases {
		if l := &w.leases[i]; l.reserved > 0 && s.isLatest(l.holder) {
			n += l.reserved
		}
	}
	return n
}

// pool is the number of units that are neither used nor leased.
func (w *window) pool() uint64 {
	most := w.max()
	return most - min(most, w.used+w.leased())
}

// drainEntries is the least number of log entries between the start of draining and the
// moment at which the state gives up expired leases. If the log stood still, no node could
// return anything. And nodes learn that they must return their units only when they apply
// an entry.
const drainEntries = 8

// awaitsHolders reports whether to wait for the holders of leases: one of them may still
// spend units, or has not had the time to return them.
func (w *window) awaitsHolders(s *State) bool {
	asked := w.phase > Leasing && s.entries >= w.drained+drainEntries
	return slices.ContainsFunc(w.leases, func(l lease) bool { return l.units > 0 && (l.waitedUntil(&s.terms) > s.now || !asked) })
}

// open opens a window if none runs. It returns false if the end of the new window is
// unknown. A window that is too small to be leased is strict from the first call.
func (c *counter) open(s *State, limitValue uint64) bool {
	if c.running(s.now) {
		return true
	}
	ends := c.rule.nextEnd(s.now)
	if ends == 0 {
		return false
	}
	c.window = window{windowID: s.nextWindowID(), start: s.now, ends: ends, limitValue: limitValue, elsewhere: c.rule.elsewhere(limitValue, ends)}
	if c.rule.callers != nil {
		c.window.start = ends - c.rule.limit.Seconds()*1000 // record.counter computes the same start
	}
	if c.startsStrict(s) {
		c.window.phase = Strict
	}
	s.openTally(c)
	return true
}

// startsStrict reports whether a new window is too small to be leased.
func (c *counter) startsStrict(s *State) bool {
	return c.shared || !c.isCommon(s) && c.share(s) < uint64(s.params.MinLease)
}

// nextWindowID returns the serial of a new window.
func (s *State) nextWindowID() int64 {
	if s.version < Third {
		return s.now
	}
	s.windowID = max(s.windowID, s.now) + 1
	return s.windowID
}

// share is the largest number of units that one node may lease now.
func (c *counter) share(s *State) uint64 { return c.window.pool() / uint64(2*max(s.members, 1)) }

// enterPhase moves the window to a later phase and announces the change.
func (c *counter) enterPhase(s *State, p Phase) {
	if p > c.window.phase {
		c.window.phase = p
		s.announce(c)
	}
}

// announce adds the counter to the changes that the ledgers are told. Ledgers do not know
// shared counters.
func (s *State) announce(c *counter) {
	if !c.shared {
		s.changed = append(s.changed, c.info())
	}
}

// drain calls all leases back. If there are none, the window becomes strict at once.
func (c *counter) drain(s *State) {
	if c.window.phase == Leasing {
		c.window.drained = s.entries
		c.enterPhase(s, Draining)
	}
	c.endDraining(s)
}

// endDraining makes the window strict when no holder is awaited. The units of lost holders
// count as used.
func (c *counter) endDraining(s *State) {
	w := &c.window
	if w.phase != Draining || w.awaitsHolders(s) {
		return
	}
	w.writeOff()
	c.payDebt()
	if s.version >= Third {
		w.drained = 0
	}
	c.enterPhase(s, Strict)
}

// writeOff closes all leases. Their holders may have spent all units, so the units count as
// used and lost. Reservations stay open and can still be settled.
func (w *window) writeOff() {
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

// payDebt pays the debt of refused calls from the pool.
func (c *counter) payDebt() {
	w := &c.window
	n := min(w.debt, w.pool())
	w.used += n
	w.debt -= n
}

// hasWindowID reports whether units that were taken under the serial belong to this window.
func (c *counter) hasWindowID(windowID int64) bool {
	w := &c.window
	if c.isShared() && w.formerWindowID != 0 { // it may have had several names
		return w.formerWindowID <= windowID && windowID <= w.windowID
	}
	return windowID == w.windowID || windowID == w.formerWindowID && windowID != 0
}

// giveBack returns n units to the window with that serial. An exhausted window takes no
// units back: it would admit a call after it has refused one (promise 3).
func (c *counter) giveBack(s *State, windowID int64, n uint64) {
	w := &c.window
	if !c.running(s.now) || !c.hasWindowID(windowID) || w.phase == Exhausted {
		return
	}
	w.used -= min(n, w.used)
	c.payDebt()
}

// setLimit changes the maximum of a running window and keeps its usage. Before version Fourth, an
// exhausted window keeps its maximum.
func (c *counter) setLimit(s *State, limitValue uint64) {
	w := &c.window
	switch {
	case !c.running(s.now):
	case s.version >= Fourth:
		c.raise(s, limitValue, w.adjust)
	case w.phase != Exhausted:
		w.limitValue = limitValue
		c.drainExcess(s)
	}
}

// drainExcess calls the leases back if used and leased units exceed the maximum.
func (c *counter) drainExcess(s *State) {
	if w := &c.window; w.used+w.leased() > w.max() {
		c.drain(s)
	}
}

// raise sets limit and adjust, also in a window that has refused calls. If the maximum
// rises, such a window continues under a new serial, with the same end and the same usage.
// Nodes that know the old serial as exhausted thus stay right (promise 3). Open leases of
// the old serial count as lost.
func (c *counter) raise(s *State, limitValue uint64, adjust int64) {
	w := &c.window
	before := w.max()
	w.limitValue, w.adjust, w.elsewhere = limitValue, adjust, c.rule.elsewhere(limitValue, w.ends)
	if w.rejectedCost == 0 && w.phase != Exhausted || w.max() <= before {
		c.drainExcess(s)
		if w.max() > before && c.isShared() {
			w.last = false
			c.refill(s)
		}
		return
	}
	w.last = false
	w.writeOff()
	c.next = nil // serials rise with time
	c.rename(s)
	w.rejectedCost, w.phase, w.drained = 0, Leasing, 0
	c.payDebt()
	if c.startsStrict(s) {
		w.phase = Strict
	}
	s.announce(c)
}

// rename continues the window under a new serial.
func (c *counter) rename(s *State) {
	w := &c.window
	if w.formerWindowID == 0 || !c.isShared() {
		w.formerWindowID = w.windowID
	}
	w.windowID = s.nextWindowID()
}

func (c *counter) info() Info {
	return Info{ID: c.id(), Phase: c.window.phase, Window: c.window.windowID, Ends: c.window.ends, Max: c.window.whole()}
}

// read returns the state of the counter at the cluster time now.
func (c *counter) read(s *State, now int64) Reading {
	c = c.at(now)
	r := Reading{Limit: c.rule.limit, Pool: c.rule.limit.Max, WindowMax: c.rule.limit.Max}
	if c.running(now) {
		w := &c.window
		r.Used, r.Lost, r.Leased, r.Pool, r.Phase = w.used, w.lost, w.leased(), w.pool(), w.phase
		for _, l := range w.leases {
			if l.units > 0 {
				r.Holders = append(r.Holders, Holding{l.holder.node, l.units})
			}
		}
		r.Reserved, r.Window, r.WindowEnds, r.WindowMax = w.reserved(s), w.windowID, w.ends, w.whole()
		r.Here = w.max()
		for _, m := range w.moves {
			r.Moves = append(r.Moves, RegionMove{m.region, -m.units})
		}
	}
	return r
}
