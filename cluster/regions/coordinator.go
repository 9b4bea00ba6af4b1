// Package regions coordinates quotas that are shared across regions. Each region's leader requests units from
// the other regions, responds to their transfer requests, and tells them which shares it has deployed.
//
// The state machine is in package quota. See DESIGN.md.
package regions

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

const (
	// settleDelay is how long to hold off new transfer requests for a counter after the responses have
	// arrived, which gives the log time to apply them.
	settleDelay = 50 * time.Millisecond
	// helloInterval is the interval between messages to a region when there is nothing to report.
	helloInterval = 2 * time.Second
	// downInterval replaces helloInterval while a region is not responding, so that its new leader is found
	// quickly.
	downInterval = 300 * time.Millisecond
)

// State is the leader's read-only view of the state machine.
type State interface {
	// Say returns this region's statement for another region, and the epoch and number of the next transfer
	// request to it.
	Say(to string) (st quota.Statement, epoch, number uint64)
	// IsNews reports whether a statement contains anything that is not in the log yet.
	IsNews(*quota.Statement) bool
	// Held returns the counters in a transfer request whose leases must be recalled before responding. The
	// coming result is true if a recall is already in progress or a window is about to begin.
	Held([]quota.Want) (held []quota.Target, coming bool)
	// Unsettled returns the counters in a transfer request for which this region may still have units.
	Unsettled([]quota.Want) []quota.Target
	// Unconfirmed returns the latest response sent to a region, if that region has not confirmed receiving the
	// units.
	Unconfirmed(to string) *quota.TransferResponse
	// Reachable returns the regions that the log considers reachable, sorted. The tracked result is false
	// before feature level 7, when the log records neither reachability nor empty regions.
	Reachable() (names []string, tracked bool)
}

// Coordinator decides which messages to send to other regions, and turns their replies into log entries. It
// does no I/O and reads no clock, so the simulation can drive it. It is safe for concurrent use.
type Coordinator struct {
	self  string
	state State

	mu sync.Mutex
	// others holds the other regions by name.
	others map[string]*other
	// transferRequests holds the counters that need units, and settled holds those that got their responses
	// recently.
	transferRequests map[quota.Target]*transferRequest
	settled          map[quota.Target]settlement
	order            []quota.Target // keys of transferRequests, oldest first
}

// other is the state of the link to another region.
type other struct {
	// busy is true while a message is in flight.
	busy bool
	// down is true if the latest message failed.
	down bool
	// contacted is set once a message has succeeded or failed. Until then, the log's view of the region applies.
	contacted bool
	// told is the latest statement that the region has received, and hello is when the latest message was sent.
	told  quota.Statement
	hello time.Time
}

// transferRequest tracks a counter that needs units.
type transferRequest struct {
	want quota.Want
	// open lists the regions that have not responded yet.
	open []string
}

// settlement records when a transfer request completed. The asked field identifies the request, as in
// quota.Want.
type settlement struct {
	at    time.Time
	asked int64
}

// Outgoing is a message to another region.
type Outgoing struct {
	To string
	// Message is the encoded message.
	Message []byte
	said    quota.Statement
	wants   []quota.Want
	// sum is the checksum of wants.
	sum uint64
}

// NewCoordinator returns a Coordinator for the region self.
func NewCoordinator(self string, others []string, state State) *Coordinator {
	d := &Coordinator{self: self, state: state, others: map[string]*other{}, transferRequests: map[quota.Target]*transferRequest{}, settled: map[quota.Target]settlement{}}
	for _, name := range others {
		d.others[name] = &other{}
	}
	return d
}

// Want registers counters that need units.
func (c *Coordinator) Want(list []quota.Want, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range list {
		i := c.transferRequests[w.Target]
		switch done := c.settled[w.Target]; {
		case i != nil && (!w.Last || i.want.Last && i.want.Asked == w.Asked):
			i.want.Asked = w.Asked
			continue
		case i == nil && (!w.Last || done.asked == w.Asked) && now.Sub(done.at) < settleDelay:
			continue
		case i == nil:
			i = &transferRequest{}
			c.transferRequests[w.Target] = i
			c.order = append(c.order, w.Target)
		}
		// Ask every region again. Now that this region has run out, they may give more.
		i.want, i.open = w, c.reachable()
	}
}

// reachable returns the regions whose latest message did not fail.
func (c *Coordinator) reachable() (names []string) {
	for name, o := range c.others {
		if !o.down {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Next returns the next message for a region, or nil if there is nothing to send or a message is already in
// flight.
func (c *Coordinator) Next(to string, now time.Time) *Outgoing {
	if c.isBusy(to) { // avoids reading the state
		return nil
	}
	st, epoch, number := c.state.Say(to)
	unconfirmed := c.state.Unconfirmed(to)
	c.mu.Lock()
	defer c.mu.Unlock()
	o := c.others[to]
	q := &Outgoing{To: to, said: st}
	for _, target := range c.order {
		if i := c.transferRequests[target]; len(q.wants) < quota.MaxWants && slices.Contains(i.open, to) {
			q.wants = append(q.wants, i.want)
		}
	}
	news, pause := !st.Says(&o.told), helloInterval
	if o.down {
		pause = downInterval
	}
	if len(q.wants) == 0 && (!news || o.down) && now.Sub(o.hello) < pause {
		return nil
	}
	o.busy, o.hello = true, now
	m := quota.RegionEntry{Self: c.self, Response: unconfirmed}
	if news {
		m.Heard = &st
	}
	if len(q.wants) > 0 {
		m.Ask = &quota.TransferRequest{From: c.self, Epoch: epoch, Number: number, Wants: q.wants}
		q.sum = m.Ask.Sum()
	}
	q.Message = m.Append(nil)
	return q
}

// isBusy reports whether a message to the region is in flight. The result can't go stale, because only one
// goroutine sends to each region.
func (c *Coordinator) isBusy(region string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.others[region].busy
}

// Responded handles the reply to a message, or the error from sending it. It returns the entry to write to the
// log, or nil if none is needed.
func (c *Coordinator) Responded(q *Outgoing, reply []byte, err error, now time.Time) (*quota.RegionEntry, error) {
	var m *quota.RegionEntry
	if err == nil {
		m, err = c.read(q.To, reply)
	}
	if err == nil && len(q.wants) > 0 && m.Response == nil {
		err = fmt.Errorf("region %s sent an empty response", q.To)
	}
	e := &quota.RegionEntry{}
	if err == nil {
		e.Response = m.Response
		if m.Heard != nil && c.state.IsNews(m.Heard) {
			e.Heard = m.Heard
		}
	}
	logged, tracked := c.state.Reachable()
	c.mu.Lock()
	defer c.mu.Unlock()
	o := c.others[q.To]
	o.busy, o.down, o.contacted = false, err != nil, true
	if err == nil {
		o.told = q.said
	}
	// After a lost response, the next request reuses the old request's number but may list different counters.
	// It receives the lost response, so its own counters remain open.
	if repeated := e.Response != nil && !e.Response.Rejected && e.Response.Sum != q.sum; !repeated {
		for _, w := range q.wants {
			if i := c.transferRequests[w.Target]; i != nil && i.want.Last == w.Last {
				i.close(q.To)
			}
		}
		if tracked && e.Response != nil && !e.Response.Rejected && m.Heard != nil {
			e.Stock = stock(q, m)
		}
	}
	if err != nil { // don't wait for a region that isn't responding
		for _, i := range c.transferRequests {
			i.close(q.To)
		}
	}
	e.Settled = c.settle(now)
	if tracked {
		e.Reachable = c.reachability(logged)
	}
	if e.Heard == nil && e.Response == nil && e.Reachable == nil && len(e.Settled) == 0 {
		e = nil
	}
	return e, err
}

// stock returns what a reply says about the counters for which this region has no units and got none.
func stock(q *Outgoing, reply *quota.RegionEntry) *quota.Stock {
	st := &quota.Stock{From: q.To, Taken: reply.Heard.Taken, Unsettled: reply.Recall}
	mayHaveMore := map[quota.Target]bool{}
	for _, t := range st.Unsettled {
		mayHaveMore[t] = true
	}
	for _, g := range reply.Response.Given {
		mayHaveMore[g.Target] = true
	}
	for _, w := range q.wants {
		if w.Last && !mayHaveMore[w.Target] {
			st.Empty = append(st.Empty, w.Target)
		}
	}
	return st
}

// reachability returns the regions that respond, or nil if the log already lists exactly those.
func (c *Coordinator) reachability(logged []string) *quota.Reachability {
	names := slices.DeleteFunc(c.reachable(), func(name string) bool {
		return !c.others[name].contacted && !slices.Contains(logged, name)
	})
	if slices.Equal(names, logged) {
		return nil
	}
	return &quota.Reachability{Regions: names}
}

// close records that a region has responded or failed.
func (r *transferRequest) close(region string) {
	r.open = slices.DeleteFunc(r.open, func(name string) bool { return name == region })
}

// Settled returns an entry that settles the counters for which no region is left to ask, and corrects the log's list of
// reachable regions. It returns nil if the log needs neither.
func (c *Coordinator) Settled(now time.Time) *quota.RegionEntry {
	logged, tracked := c.state.Reachable()
	c.mu.Lock()
	defer c.mu.Unlock()
	e := &quota.RegionEntry{Settled: c.settle(now)}
	if tracked {
		e.Reachable = c.reachability(logged)
	}
	if len(e.Settled) == 0 && e.Reachable == nil {
		return nil
	}
	return e
}

// settle completes the transfer requests that no longer wait for any region, up to the limit for one entry.
func (c *Coordinator) settle(now time.Time) (list []quota.Settled) {
	c.order = slices.DeleteFunc(c.order, func(t quota.Target) bool {
		i := c.transferRequests[t]
		if len(i.open) > 0 || len(list) == quota.MaxWants {
			return false
		}
		list = append(list, quota.Settled{Target: t, Asked: i.want.Asked})
		delete(c.transferRequests, t)
		c.settled[t] = settlement{now, i.want.Asked}
		return true
	})
	if len(c.settled) > 2*quota.MaxWants {
		for t, done := range c.settled {
			if now.Sub(done.at) >= settleDelay {
				delete(c.settled, t)
			}
		}
	}
	return list
}

// Asked handles a message from another region. It returns the entry to apply before replying, or nil if none is
// needed.
func (c *Coordinator) Asked(from string, message []byte) (*quota.RegionEntry, error) {
	m, err := c.read(from, message)
	if err != nil {
		return nil, err
	}
	e := &quota.RegionEntry{Ask: m.Ask, Response: m.Response}
	if m.Heard != nil && c.state.IsNews(m.Heard) {
		e.Heard = m.Heard
	}
	if e.Ask == nil && e.Response == nil && e.Heard == nil {
		e = nil
	}
	return e, nil
}

// Recall returns an entry that recalls leases if the other region has run out while nodes here still hold
// units. Otherwise it returns nil. Apply this entry first, and then delay the entry that Asked returned for as
// long as Waits returns true.
func (c *Coordinator) Recall(e *quota.RegionEntry) *quota.RegionEntry {
	if e.Ask == nil {
		return nil
	}
	if held, _ := c.state.Held(e.Ask.Wants); len(held) > 0 {
		return &quota.RegionEntry{Recall: held}
	}
	return nil
}

// Waits reports whether the response to e's transfer request should be delayed because more units will be
// available soon.
func (c *Coordinator) Waits(e *quota.RegionEntry) bool {
	if e.Ask == nil {
		return false
	}
	_, coming := c.state.Held(e.Ask.Wants)
	return coming
}

// Reply builds the reply to a message. If the message contained a transfer request, pass that request along
// with the log's response to it.
func (c *Coordinator) Reply(to string, ask *quota.TransferRequest, a quota.TransferResponse) []byte {
	st, _, _ := c.state.Say(to)
	m := quota.RegionEntry{Self: c.self, Heard: &st}
	if ask != nil {
		m.Response, m.Recall = &a, c.state.Unsettled(ask.Wants)
	}
	return m.Append(nil)
}

var errSender = errors.New("the message names a different sender")

// read decodes a region's message and checks that every part of it names that region as the sender.
func (c *Coordinator) read(from string, message []byte) (*quota.RegionEntry, error) {
	m, err := quota.DecodeRegionEntry(message)
	switch {
	case err != nil:
		return nil, fmt.Errorf("region %s: %w", from, err)
	case m.Self != from || m.Heard != nil && m.Heard.From != from || m.Ask != nil && m.Ask.From != from || m.Response != nil && m.Response.From != from:
		return nil, fmt.Errorf("region %s: %w", from, errSender)
	}
	return m, nil
}
