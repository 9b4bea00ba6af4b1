package quota

import "slices"

// A region that runs out of units may reject requests only once it knows that the whole quota is used up. A
// rejection lasts until the window ends, so it must never be based on another region's silence. From feature
// level 7 on, the log therefore records which regions have reported having nothing left, and which are
// unreachable. Until every region that could hold units has reported, requests stay undecided.

// askAgainAfter is the interval, in ms, between transfer requests to a region that is reachable but can
// neither give units nor report that it has none.
const askAgainAfter = 100

// shortage is what happens to requests for which this region has too few units.
type shortage uint8

const (
	// rejectShort rejects them: no other region can help.
	rejectShort shortage = iota
	// askForUnits makes them wait for the response to a transfer request.
	askForUnits
	// waitForRegions makes them wait, because a reachable region is not ready yet.
	waitForRegions
	// failUnreachable fails them at once, because only an unreachable region could help.
	failUnreachable
)

// Stock is a region's report on those counters in a transfer request for which it gave no units.
type Stock struct {
	From string
	// Taken is copied from Statement.Taken in the same reply. It shows which of this region's transfers the
	// report covers.
	Taken uint64
	// Empty lists the counters for which the region has no units left. Unsettled lists those for which it
	// cannot be sure of that yet.
	Empty, Unsettled []Target
}

// Reachability lists the regions that respond to this region's leader. All others are unreachable.
type Reachability struct{ Regions []string }

// TracksRegions reports whether entries may carry RegionEntry.Stock and RegionEntry.Reachable.
func (s *State) TracksRegions() bool { return s.version >= VersionCaps }

// Reachable returns the regions that the log considers reachable, sorted.
func (s *State) Reachable() (names []string) {
	for name, p := range s.regions.peers {
		if !p.unreachable {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (s *State) setReachable(names []string) {
	for name, p := range s.regions.peers {
		p.unreachable = !slices.Contains(names, name)
	}
}

// shortage returns what happens to requests that the counter has too few units for. It changes nothing.
func (s *State) shortage(c *counter) shortage {
	// The overflow counter gets no transfers, but it still depends on the regions agreeing on their shares.
	if !c.spansRegions() {
		awaitsShare := s.version >= VersionCaps && c.rule.sharing != nil && c.rule.awaitsShare(c.window.ends)
		if !awaitsShare {
			return rejectShort
		}
	}
	if s.version < VersionCaps {
		if s.mayAsk(c) {
			return askForUnits
		}
		return rejectShort
	}

	r := c.rule
	w := &c.window
	agreed := !r.awaitsShare(w.ends)
	switch {
	case s.regions.self == "":
		return waitForRegions
	case agreed && r.limit.RejectAtEnd:
		return rejectShort
	}

	// Find out whether any source responds (reachable), responds and may still have units (unsettled), or doesn't
	// respond although its units or its agreement are needed (unreachable).
	var reachable, unsettled, unreachable bool
	for _, name := range s.sources(c) {
		switch p := s.regions.peers[name]; {
		case p != nil && p.isRemoved():
		case p == nil || p.unreachable:
			unreachable = unreachable || !agreed || !slices.Contains(w.emptyRegions, name)
		default:
			reachable = true
			unsettled = unsettled || !slices.Contains(w.emptyRegions, name)
		}
	}

	// Reachable regions are asked even if they were empty earlier, because they may have received units since.
	retryDue := unsettled && s.now >= w.askedAt+askAgainAfter
	due := !w.ranOut || w.transferPending || retryDue
	switch {
	case reachable && due && !r.limit.RejectAtEnd && c.spansRegions():
		return askForUnits
	case unreachable:
		return failUnreachable
	case unsettled || !agreed:
		return waitForRegions
	}
	return rejectShort
}

// requestUnits is like shortage, and also starts or repeats the transfer request if one is due.
func (s *State) requestUnits(c *counter) shortage {
	outcome := s.shortage(c)
	w := &c.window
	switch {
	case outcome != askForUnits:
	case s.version < VersionCaps:
		s.askOnce(c)
	default:
		if !w.ranOut || !w.transferPending {
			w.ranOut = true
			w.transferPending = true
			w.askedAt = max(s.now, w.askedAt+1)
		}
		s.queueWant(c, true) // repeated while requests wait, so that a new leader hears of it
	}
	return outcome
}

// awaitsShare reports whether this region's share of the window with the given end still depends on an
// agreement. It is false for a region that has lost state, which has no share until the window ends.
func (r *rule) awaitsShare(end int64) bool {
	sh := r.sharing
	return !sh.undeployed && end > sh.until && len(sh.later) == 0
}

// sources returns the other regions on which the counter's window depends. These are the regions that may hold
// its units or, if the shares are not agreed yet, all the regions that must agree.
func (s *State) sources(c *counter) (names []string) {
	r := c.rule
	w := &c.window
	if r.awaitsShare(w.ends) {
		return s.partners(r)
	}

	terms := r.sharing.termsFor(w.ends)
	if len(terms) == 0 {
		terms = []Terms{r.limit.terms()}
	}
	for _, t := range terms {
		for _, region := range t.Regions {
			names = append(names, region.Name)
		}
	}
	for _, m := range w.moves {
		names = append(names, m.region)
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == s.regions.self })
}

// noteStock records a region's report. The region does not count as empty if it sent the report before
// receiving units that this region gave it. Nor does it count as empty if it lacks the limit, a case that
// releases before feature level 7 do not report.
func (s *State) noteStock(st *Stock) {
	p := s.peer(st.From)
	inTransit := p.inTransit(st.Taken)
	outdated := p.heard.Epoch == p.epoch && st.Taken+1 < p.response.Number // only the latest transfer is remembered

	for _, t := range st.Empty {
		s.withShared(t, func(c *counter) {
			isEmpty := !outdated && !inTransit[t] && p.statedLimit(c.rule) != nil
			c.window.setEmpty(st.From, isEmpty)
		})
	}
	for _, t := range st.Unsettled {
		s.withShared(t, func(c *counter) { c.window.setEmpty(st.From, false) })
	}
}

// setEmpty records whether a region has nothing left. It replaces the list, which snapshots may share.
func (w *window) setEmpty(region string, empty bool) {
	switch i, listed := slices.BinarySearch(w.emptyRegions, region); {
	case empty && !listed:
		w.emptyRegions = slices.Insert(slices.Clone(w.emptyRegions), i, region)
	case !empty && listed:
		w.emptyRegions = slices.Delete(slices.Clone(w.emptyRegions), i, i+1)
	}
}

// Unconfirmed returns the latest response to a region if it carries units that the region has not confirmed.
// The response may have been lost, so it is sent again with every message until it is confirmed.
func (s *State) Unconfirmed(to string) *TransferResponse {
	if p := s.regions.peers[to]; p != nil && p.unconfirmedUnits(s.now) > 0 {
		response := p.response
		return &response
	}
	return nil
}

// inTransit returns the counters whose units are on their way to the region, given that it has received all
// responses up to the number in taken.
func (r *remoteRegion) inTransit(taken uint64) map[Target]bool {
	if r.hasReceived(taken) {
		return nil
	}
	set := make(map[Target]bool, len(r.response.Given))
	for _, g := range r.response.Given {
		set[g.Target] = true
	}
	return set
}

// Unsettled returns the counters in another region's transfer request for which this region may still have
// units. The leader calls it after the request was applied.
func (s *State) Unsettled(wants []Want) (list []Target) {
	var inTransit []map[Target]bool
	for _, p := range s.regions.peers { // the order does not matter
		inTransit = append(inTransit, p.inTransit(p.heard.Taken))
	}

	for i := range wants {
		want := &wants[i]
		isInTransit := slices.ContainsFunc(inTransit, func(set map[Target]bool) bool { return set[want.Target] })
		if want.Last && (isInTransit || s.mayHaveUnits(want)) {
			list = append(list, want.Target)
		}
	}
	return list
}

// mayHaveUnits reports whether this region has units in the requested window, or may still get some without a
// transfer.
func (s *State) mayHaveUnits(want *Want) bool {
	r := s.peekShared(want.Owner, want.Name)
	switch {
	case r == nil || r.ends < want.Window: // the limit is not deployed here, or the window has not begun
		return true
	case r.end(s.now) != want.Window: // the window is over here
		return false
	case r.awaitsShare(want.Window):
		return true
	}

	c := r.total
	if c == nil {
		c = r.peek(want.Caller)
	}
	if c == nil || !c.running(s.now) { // a caller beyond MaxCallers has no units that could move
		return r.callers == nil || (!s.isFull(r) && !s.mustShare(r, s.now))
	}

	w := &c.window
	mayReturn := w.leased()
	if w.phase != Exhausted {
		mayReturn += w.reserved(s)
	}
	return w.pool()+mayReturn > 0 || w.elsewhere > r.elsewhere(w.limitValue, w.ends)
}
