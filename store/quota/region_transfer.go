package quota

import (
	"slices"
	"strings"
)

// Regions transfer units to each other during a window. The giver deducts them in the same log entry that
// stores its response, and the receiver applies each response once. Every unit is therefore in one region, in
// transit, or lost until the window ends.

const (
	// askWithin is how long a transfer request counts as in flight, in ms. From feature level 7 on, client
	// requests that lack units wait for the transfer however long it takes.
	askWithin = 1000
	// askInterval is the minimum time between early transfer requests for a counter, in ms.
	askInterval = 1000
	// A region keeps 1/keptPart of its share for its own first requests, unless another region has run out.
	keptPart = 32
	// MaxWants is the maximum number of counters in a transfer request.
	MaxWants = 1024
)

// move is the net number of units that a window has received from one region.
type move struct {
	region string
	units  int64
}

// moved returns the net number of units that the window has received from all regions.
func (w *window) moved() (n int64) {
	for i := range w.moves {
		n += w.moves[i].units
	}
	return n
}

// addMove records a transfer from a region. It replaces the list, which snapshots may share.
func (w *window) addMove(region string, units int64) {
	i, ok := slices.BinarySearchFunc(w.moves, region, func(m move, name string) int {
		return strings.Compare(m.region, name)
	})

	moves := slices.Clone(w.moves)
	if !ok {
		moves = slices.Insert(moves, i, move{region: region})
	}
	moves[i].units += units
	w.moves = moves
}

// spansRegions reports whether the counter's units can move between regions.
func (c *counter) spansRegions() bool { return c.rule.sharing != nil && !c.isOverflow }

// watchUnits requests more units before the window runs out. It does so when the free units fall to a quarter
// of their number after the latest transfer response.
func (s *State) watchUnits(c *counter) {
	w := &c.window
	if !c.spansRegions() || !c.running(s.now) || w.phase == Exhausted {
		return
	}

	free := w.free()
	baseline := w.freeAfterTransfer
	if baseline == 0 {
		baseline = w.max()
	}
	if free > 0 && free <= baseline/4 {
		s.startTransfer(c, false)
	}
}

// free returns the number of unused units, including leased ones.
func (w *window) free() uint64 { return w.max() - min(w.max(), w.used) }

func (s *State) queueWant(c *counter, ranOut bool) {
	w := &c.window
	s.regions.needs = append(s.regions.needs, Want{
		Target:     c.target(),
		LimitValue: w.limitValue,
		Used:       w.used,
		Last:       ranOut,
		Asked:      w.askedAt,
	})
}

// target identifies the counter to other regions.
func (c *counter) target() Target {
	return Target{Owner: c.rule.owner, Name: c.rule.limit.Name(), Caller: c.caller, Window: c.window.ends}
}

// startTransfer starts a transfer request unless one is in flight, and queues the counter for TakeWants.
func (s *State) startTransfer(c *counter, ranOut bool) {
	if w := &c.window; !w.isAsking(s.now) {
		if !ranOut && w.askedAt != 0 && s.now < w.askedAt+askInterval {
			return
		}
		w.askedAt = max(s.now, 1)
		w.transferPending = true
	}
	s.queueWant(c, ranOut)
}

// isAsking reports whether a transfer request is in flight.
func (w *window) isAsking(now int64) bool { return w.transferPending && now < w.askedAt+askWithin }

// mayAsk reports whether requests that lack units should wait for other regions. It applies before feature
// level 7, when such requests wait for at most askWithin and are then rejected.
func (s *State) mayAsk(c *counter) bool {
	w := &c.window
	retryDue := !w.transferPending && s.now >= w.askedAt+askInterval
	mayGetUnits := !w.ranOut || w.isAsking(s.now) || retryDue
	mayHavePeers := s.regions.self == "" || len(s.regions.peers) > 0
	return !c.rule.limit.RejectAtEnd && mayGetUnits && mayHavePeers
}

// askOnce starts the transfer request that mayAsk allows.
func (s *State) askOnce(c *counter) {
	w := &c.window
	first := !w.ranOut || !w.isAsking(s.now)
	if first {
		w.ranOut = true
		w.transferPending = false
	}
	s.startTransfer(c, first)
}

// settleWait completes a counter's transfer request.
func (s *State) settleWait(settled Settled) {
	s.withShared(settled.Target, func(c *counter) {
		if w := &c.window; w.askedAt == settled.Asked {
			w.transferPending = false
			w.freeAfterTransfer = max(w.free(), 1)
		}
	})
}

// withShared calls the function do on the counter that t refers to, provided that the counter's window is open
// and ends at t.Window.
func (s *State) withShared(t Target, do func(*counter)) {
	r := s.findShared(t.Owner, t.Name)
	if r == nil || !r.hasCounterFor(t.Caller) {
		return
	}

	s.spares.free()
	c := r.total
	if c == nil {
		c = s.getCounter(r, t.Caller)
	}
	if c == nil || !c.running(s.now) || c.window.ends != t.Window {
		return
	}

	do(c)
	if r.callers != nil {
		s.storeCounter(c)
	}
}

// respond serves another region's transfer request. A repeated request gets the same response.
func (s *State) respond(req *TransferRequest) TransferResponse {
	p := s.peer(req.From)
	minEpoch := max(p.epoch, p.removed+1)
	if req.Epoch < minEpoch {
		return TransferResponse{
			From:           s.regions.self,
			ResponderEpoch: s.regions.epoch,
			Epoch:          minEpoch,
			Number:         p.response.Number,
			Rejected:       true,
		}
	}

	if req.Epoch > p.epoch {
		p.epoch = req.Epoch
		p.response = TransferResponse{}
	}
	switch {
	case req.Number == p.response.Number:
		return p.response
	case req.Number < p.response.Number:
		return TransferResponse{
			From:           s.regions.self,
			ResponderEpoch: s.regions.epoch,
			Epoch:          p.epoch,
			Number:         p.response.Number,
			Rejected:       true,
		}
	}

	p.response = TransferResponse{
		From:           s.regions.self,
		ResponderEpoch: s.regions.epoch,
		Epoch:          req.Epoch,
		Number:         req.Number,
		Sum:            req.Sum(),
	}
	if s.version >= VersionCaps { // even an idle region must reach drainEntries, or it could not give up on a lost node
		s.entries++
	}

	for i := range req.Wants {
		if units := s.give(req.From, &req.Wants[i]); units > 0 {
			p.response.Given = append(p.response.Given, Given{req.Wants[i].Target, units})
		}
	}
	return p.response
}

// give deducts units from the current window for another region, and returns how many. They come from the pool,
// so they are neither used nor leased.
func (s *State) give(to string, want *Want) (units uint64) {
	r := s.findShared(want.Owner, want.Name)
	if r == nil || r.end(s.now) != want.Window || want.Window == 0 || !r.hasCounterFor(want.Caller) {
		return 0
	}

	s.spares.free()
	c := s.counter(ID{r.id, want.Caller})
	if c.isOverflow {
		return 0
	}

	before := c.window
	opened := !c.running(s.now)
	isOpen := c.openFor(s, c.rule.guessRevision(want.LimitValue))
	if !isOpen {
		return 0
	}
	if opened {
		s.closeWindow(r, c, &before)
	}

	w := &c.window
	// Two regions that are both short would pass the remaining units back and forth, and neither would ever
	// be empty. Instead, the one whose name sorts first keeps what it has until its requests are decided, and the
	// other gives everything.
	switch short := s.version >= VersionCaps && w.ranOut && s.now < w.askedAt+askWithin; {
	case short && s.regions.self < to && (w.transferPending || w.rejectedCost == 0):
	case short && want.Last:
		units = w.pool()
	default:
		units = w.transferable(want, s.now)
	}

	if units > 0 {
		w.addMove(to, -int64(units))
		w.setEmpty(to, false)
		w.freeAfterTransfer = max(w.free(), 1)
	}
	if r.callers != nil {
		s.storeCounter(c)
	}
	return units
}

// transferable returns how many units the window can give. The pool is split in proportion to the two regions' usage.
func (w *window) transferable(want *Want, now int64) uint64 {
	pool := w.pool()
	part := uint64(0)
	if want.Used > 0 {
		part = mulDiv(pool, want.Used, max(want.Used+w.used+w.leased(), 1))
	}

	if want.Last {
		// Give at least half, but not everything: two regions that ask each other would have all their units in
		// transit.
		return max(part, pool-pool/2)
	}
	kept := (w.limitValue - w.elsewhere) / keptPart
	return min(part, minus(pool, kept))
}

// accept applies another region's transfer response, at most once.
func (s *State) accept(resp *TransferResponse) {
	p := s.peer(resp.From)
	local := &s.regions
	if resp.ResponderEpoch <= p.removed {
		return // a removed region's units may have been reassigned
	}
	if resp.Rejected {
		// This region has lost track of its responses, or was removed.
		skippedAhead := resp.Epoch == local.epoch && resp.Number > p.accepted+1
		if resp.Epoch > local.epoch || skippedAhead {
			local.epoch = max(local.epoch, resp.Epoch)
			s.loseUnits(s.now)
		}
		return
	}
	if resp.Epoch != local.epoch || resp.Number != p.accepted+1 {
		return
	}

	p.accepted = resp.Number
	for _, given := range resp.Given {
		s.withShared(given.Target, func(c *counter) {
			c.window.addMove(resp.From, int64(given.Units))
			c.window.setEmpty(resp.From, false)
			c.window.freeAfterTransfer = max(c.window.free(), 1)
			c.window.ranOut = false // ask again when these run out
			c.refill(s)
		})
	}
}

// refill puts newly received units to use. If there are enough, a strict window goes back to leasing under a
// new ID.
func (c *counter) refill(s *State) {
	w := &c.window
	c.payDebt()
	if w.phase == Strict && w.rejectedCost == 0 && w.leased() == 0 && c.share(s) >= 2*uint64(s.params.MinLease) {
		c.renewWindowID(s)
		w.phase = Leasing
	}
	s.announce(c) // wakes waiting requests
}

// Leased units cannot be transferred, even if their holders are idle. Before responding to a region that has
// run out, the giver therefore recalls its leases. If its clock is slightly behind, it also waits for the
// window to begin.

// earlyWithin is the longest that a response waits for a window to begin, in ms.
const earlyWithin = 200

// Held inspects a transfer request before it is served; now is the current time in ms. It returns the counters
// whose leases should be recalled first (see RegionEntry.Recall). The coming result is true if a recall is
// already in progress or a window is about to begin.
func (s *State) Held(wants []Want, now int64) (held []Target, coming bool) {
	for i := range wants {
		want := &wants[i]
		r := s.peekShared(want.Owner, want.Name)
		if !want.Last || r == nil || !r.hasCounterFor(want.Caller) {
			continue
		}
		if now < r.ends && r.ends < want.Window {
			coming = coming || r.ends-now <= earlyWithin
			continue
		}

		c := r.total
		if c == nil {
			c = r.peek(want.Caller)
		}
		if c == nil || !c.running(s.now) || c.window.ends != want.Window || !c.window.isWorthRecalling() {
			continue
		}

		switch c.window.phase {
		case Leasing:
			held = append(held, want.Target)
		case Draining:
			coming = true
		}
	}
	return held, coming
}

// isWorthRecalling reports whether a recall is worthwhile, which is the case if more units are leased than are in the
// pool.
func (w *window) isWorthRecalling() bool { return w.leased() > w.pool() }

// recall drains a counter on behalf of another region.
func (s *State) recall(t Target) {
	s.withShared(t, func(c *counter) {
		if c.window.isWorthRecalling() {
			c.drain(s)
		}
	})
}
