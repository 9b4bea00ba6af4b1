package quota

import (
	"math/bits"
	"slices"
	"strings"
)

// Regions move units to each other in the middle of a window. The giving region takes them out of its window
// in the same entry that remembers the answer, and the asking region takes each answer in once. So units
// are in one region, on their way, or lost until the window ends.

const (
	// askWithin is how long a transfer request counts as in flight, in ms. From version Fifth on, requests
	// without units wait for it however long it takes.
	askWithin = 1000
	// askInterval is the time between two questions for a counter, in ms.
	askInterval = 1000
	// keptPart is the part of its share that a region keeps for its own first calls, unless another region has
	// nothing left: one in so many.
	keptPart = 32
	// MaxWants is the largest number of counters in a question.
	MaxWants = 1024
)

// move is what a region has given to this window, less what it has got of it.
type move struct {
	region string
	units  int64
}

// moved is what other regions have given to the window, less what they have got of it.
func (w *window) moved() (n int64) {
	for i := range w.moves {
		n += w.moves[i].units
	}
	return n
}

// addMove notes units that a region has given. It replaces the list, which snapshots may share.
func (w *window) addMove(region string, units int64) {
	i, ok := slices.BinarySearchFunc(w.moves, region, func(m move, name string) int { return strings.Compare(m.region, name) })
	own := slices.Clone(w.moves)
	if !ok {
		own = slices.Insert(own, i, move{region: region})
	}
	own[i].units += units
	w.moves = own
}

// isShared reports whether the counter's units can move between regions.
func (c *counter) isShared() bool { return c.rule.sharing != nil && !c.shared }

// watchUnits asks for units of other regions when a quarter is left of those that the window had when it last got
// an answer.
func (s *State) watchUnits(c *counter) {
	w := &c.window
	if !c.isShared() || !c.running(s.now) || w.phase == Exhausted {
		return
	}
	free, had := w.free(), w.had
	if had == 0 {
		had = w.max()
	}
	if free > 0 && free <= had/4 {
		s.ask(c, false)
	}
}

// free is the number of units that are not used, leased ones included.
func (w *window) free() uint64 { return w.max() - min(w.max(), w.used) }

func (s *State) want(c *counter, last bool) {
	w := &c.window
	s.regions.needs = append(s.regions.needs, Want{Target: c.target(), LimitValue: w.limitValue, Used: w.used, Last: last, Asked: w.asked})
}

// target names the counter to other regions.
func (c *counter) target() Target {
	return Target{Domain: c.rule.domain, Name: c.rule.limit.Name(), Caller: c.caller, Window: c.window.ends}
}

// ask notes a question to the other regions, and puts it among the wants.
func (s *State) ask(c *counter, last bool) {
	if w := &c.window; !w.isAsking(s.now) {
		if !last && w.asked != 0 && s.now < w.asked+askInterval {
			return
		}
		w.asked, w.open = max(s.now, 1), true
	}
	s.want(c, last)
}

// isAsking reports whether a question is under way.
func (w *window) isAsking(now int64) bool { return w.open && now < w.asked+askWithin }

// mayAsk reports whether requests without units wait for other regions before version Fifth, which waits for
// askWithin at most and then rejects.
func (s *State) mayAsk(c *counter) bool {
	w := &c.window
	return !c.rule.limit.RejectAtEnd && (!w.last || w.isAsking(s.now) || !w.open && s.now >= w.asked+askInterval) &&
		(s.regions.self == "" || len(s.regions.peers) > 0)
}

// askOnce starts the transfer request that mayAsk allows.
func (s *State) askOnce(c *counter) {
	w := &c.window
	first := !w.last || !w.isAsking(s.now)
	if first {
		w.last, w.open = true, false
	}
	s.ask(c, first)
}

// settleWait notes that a question is answered. Calls wait for it no more.
func (s *State) settleWait(one Settled) {
	s.withShared(one.Target, func(c *counter) {
		if w := &c.window; w.asked == one.Asked {
			w.open, w.had = false, max(w.free(), 1)
		}
	})
}

// withShared calls do with a counter that other regions know, if its window runs and has that end.
func (s *State) withShared(t Target, do func(*counter)) {
	r := s.findShared(t.Domain, t.Name)
	if r == nil || (r.total == nil) == (t.Caller == Digest{}) {
		return
	}
	s.spares.free()
	c := r.total
	if c == nil {
		c = s.get(r, t.Caller)
	}
	if c == nil || !c.running(s.now) || c.window.ends != t.Window {
		return
	}
	do(c)
	if r.callers != nil {
		s.keep(c)
	}
}

// respond answers the question of another region. The same question gets the same answer.
func (s *State) respond(a *TransferRequest) TransferResponse {
	p := s.peer(a.From)
	least := max(p.epoch, p.removed+1)
	if a.Epoch < least {
		return TransferResponse{From: s.regions.self, Of: s.regions.epoch, Epoch: least, Number: p.response.Number, Rejected: true}
	}
	if a.Epoch > p.epoch {
		p.epoch, p.response = a.Epoch, TransferResponse{}
	}
	switch {
	case a.Number == p.response.Number:
		return p.response
	case a.Number < p.response.Number:
		return TransferResponse{From: s.regions.self, Of: s.regions.epoch, Epoch: p.epoch, Number: p.response.Number, Rejected: true}
	}
	p.response = TransferResponse{From: s.regions.self, Of: s.regions.epoch, Epoch: a.Epoch, Number: a.Number, Sum: a.Sum()}
	if s.version >= Fifth { // an idle region must still get past drainEntries, to give up on a lost node
		s.entries++
	}
	for i := range a.Wants {
		if units := s.give(a.From, &a.Wants[i]); units > 0 {
			p.response.Given = append(p.response.Given, Given{a.Wants[i].Target, units})
		}
	}
	return p.response
}

// give takes units out of the running window for another region, and returns how many. They are free: no call
// has used them, and no node holds them.
func (s *State) give(to string, want *Want) (units uint64) {
	r := s.findShared(want.Domain, want.Name)
	if r == nil || r.end(s.now) != want.Window || want.Window == 0 || (r.total == nil) == (want.Caller == Digest{}) {
		return 0
	}
	s.spares.free()
	c := s.counter(ID{r.id, want.Caller})
	if c.shared {
		return 0
	}
	before, opened := c.window, !c.running(s.now)
	if !c.openFor(s, want.LimitValue) {
		return 0
	}
	if opened {
		s.close(r, c, &before)
	}
	w := &c.window
	// Two regions that are both short would pass the remaining units back and forth, and neither would ever
	// be empty. So the one whose name sorts first keeps what it has until its requests are decided, and the
	// other gives everything.
	switch short := s.version >= Fifth && w.last && s.now < w.asked+askWithin; {
	case short && s.regions.self < to && (w.open || w.rejectedCost == 0):
	case short && want.Last:
		units = w.pool()
	default:
		units = w.spare(want, s.now)
	}
	if units > 0 {
		w.addMove(to, -int64(units))
		w.setEmpty(to, false)
		w.had = max(w.free(), 1)
	}
	if r.callers != nil {
		s.keep(c)
	}
	return units
}

// spare returns how many units the window can give. The free units are divided by what both regions have used.
func (w *window) spare(want *Want, now int64) uint64 {
	pool := w.pool()
	high, low := bits.Mul64(pool, want.Used)
	part, _ := bits.Div64(high, low, max(want.Used+w.used+w.leased(), 1)+uint64(bit(want.Used == 0)))
	if want.Last {
		// Not all: if two regions asked each other, all units would be on their way, and both would refuse calls.
		return max(part, pool-pool/2)
	}
	return min(part, pool-min(pool, (w.limitValue-w.elsewhere)/keptPart))
}

// accept takes the answer of another region in, once.
func (s *State) accept(a *TransferResponse) {
	p, g := s.peer(a.From), &s.regions
	if a.Of <= p.removed {
		return // the units of a removed region may belong to others
	}
	if a.Rejected {
		// This region has forgotten which answers it had, or it was removed.
		if a.Epoch > g.epoch || a.Epoch == g.epoch && a.Number > p.accepted+1 {
			g.epoch = max(g.epoch, a.Epoch)
			s.loseUnits(s.now)
		}
		return
	}
	if a.Epoch != g.epoch || a.Number != p.accepted+1 {
		return
	}
	p.accepted = a.Number
	for _, one := range a.Given {
		s.withShared(one.Target, func(c *counter) {
			c.window.addMove(a.From, int64(one.Units))
			c.window.setEmpty(a.From, false)
			c.window.had, c.window.last = max(c.window.free(), 1), false // there may be more when these are used up
			c.refill(s)
		})
	}
}

// refill uses units that have come from another region. A window whose calls were decided one by one is leased
// again, under a new serial, if it has enough.
func (c *counter) refill(s *State) {
	w := &c.window
	c.payDebt()
	if w.phase == Strict && w.rejectedCost == 0 && w.leased() == 0 && c.share(s) >= 2*uint64(s.params.MinLease) {
		c.rename(s)
		w.phase = Leasing
	}
	s.announce(c) // calls wait for the units
}
