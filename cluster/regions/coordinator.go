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
	// heartbeatInterval is the interval between messages to a region when there is nothing to report.
	heartbeatInterval = 2 * time.Second
	// downInterval replaces heartbeatInterval while a region is not responding, so that its new leader is found
	// quickly.
	downInterval = 300 * time.Millisecond
)

// State is the leader's read-only view of the state machine.
type State interface {
	// StatementFor returns this region's statement for another region, and the epoch and number of the next transfer
	// request to it.
	StatementFor(to string) (st quota.Statement, epoch, number uint64)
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
	// peers holds the other regions by name.
	peers map[string]*peerState
	// transferRequests holds the counters that need units, and settled holds those that got their responses
	// recently.
	transferRequests map[quota.Target]*transferRequest
	settled          map[quota.Target]settlement
	order            []quota.Target // keys of transferRequests, oldest first
}

// peerState is the state of the link to another region.
type peerState struct {
	// busy is true while a message is in flight.
	busy bool
	// down is true if the latest message failed.
	down bool
	// contacted is set once a message has succeeded or failed. Until then, the log's view of the region applies.
	contacted bool
	// delivered is the latest statement that the region has received, and lastSent is when the latest message was sent.
	delivered quota.Statement
	lastSent  time.Time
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
	Message   []byte
	statement quota.Statement
	wants     []quota.Want
	// sum is the checksum of wants.
	sum uint64
}

// NewCoordinator returns a Coordinator for the region self.
func NewCoordinator(self string, others []string, state State) *Coordinator {
	c := &Coordinator{
		self:             self,
		state:            state,
		peers:            map[string]*peerState{},
		transferRequests: map[quota.Target]*transferRequest{},
		settled:          map[quota.Target]settlement{},
	}
	for _, name := range others {
		c.peers[name] = &peerState{}
	}
	return c
}

// Want registers counters that need units.
func (c *Coordinator) Want(list []quota.Want, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, w := range list {
		req := c.transferRequests[w.Target]
		done := c.settled[w.Target]
		sameLastRequest := req != nil && req.want.Last && req.want.Asked == w.Asked
		switch {
		case req != nil && !w.Last, sameLastRequest:
			req.want.Asked = w.Asked
			continue
		case req == nil && (!w.Last || done.asked == w.Asked) && now.Sub(done.at) < settleDelay:
			continue
		case req == nil:
			req = &transferRequest{}
			c.transferRequests[w.Target] = req
			c.order = append(c.order, w.Target)
		}

		// Ask every region again. Now that this region has run out, they may give more.
		req.want = w
		req.open = c.reachable()
	}
}

// reachable returns the regions whose latest message did not fail.
func (c *Coordinator) reachable() (names []string) {
	for name, peer := range c.peers {
		if !peer.down {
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

	statement, epoch, number := c.state.StatementFor(to)
	unconfirmed := c.state.Unconfirmed(to)
	c.mu.Lock()
	defer c.mu.Unlock()

	peer := c.peers[to]
	out := &Outgoing{To: to, statement: statement}
	for _, target := range c.order {
		if req := c.transferRequests[target]; len(out.wants) < quota.MaxWants && slices.Contains(req.open, to) {
			out.wants = append(out.wants, req.want)
		}
	}

	news := !statement.Equivalent(&peer.delivered)
	interval := heartbeatInterval
	if peer.down {
		interval = downInterval
	}
	if len(out.wants) == 0 && (!news || peer.down) && now.Sub(peer.lastSent) < interval {
		return nil
	}

	peer.busy = true
	peer.lastSent = now
	msg := quota.RegionEntry{Self: c.self, Response: unconfirmed}
	if news {
		msg.Heard = &statement
	}
	if len(out.wants) > 0 {
		msg.Ask = &quota.TransferRequest{From: c.self, Epoch: epoch, Number: number, Wants: out.wants}
		out.sum = msg.Ask.Sum()
	}
	out.Message = msg.Append(nil)
	return out
}

// isBusy reports whether a message to the region is in flight. The result can't go stale, because only one
// goroutine sends to each region.
func (c *Coordinator) isBusy(region string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.peers[region].busy
}

// Responded handles the reply to a message, or the error from sending it. It returns the entry to write to the
// log, or nil if none is needed.
func (c *Coordinator) Responded(out *Outgoing, reply []byte, err error, now time.Time) (*quota.RegionEntry, error) {
	var msg *quota.RegionEntry
	if err == nil {
		msg, err = c.read(out.To, reply)
	}
	if err == nil && len(out.wants) > 0 && msg.Response == nil {
		err = fmt.Errorf("region %s sent an empty response", out.To)
	}

	entry := &quota.RegionEntry{}
	if err == nil {
		entry.Response = msg.Response
		if msg.Heard != nil && c.state.IsNews(msg.Heard) {
			entry.Heard = msg.Heard
		}
	}

	logged, tracked := c.state.Reachable()
	c.mu.Lock()
	defer c.mu.Unlock()

	peer := c.peers[out.To]
	peer.busy = false
	peer.down = err != nil
	peer.contacted = true
	if err == nil {
		peer.delivered = out.statement
	}

	// After a lost response, the next request reuses the old request's number but may list different counters.
	// It receives the lost response, so its own counters remain open.
	accepted := entry.Response != nil && !entry.Response.Rejected
	repeated := accepted && entry.Response.Sum != out.sum
	if !repeated {
		for _, w := range out.wants {
			if req := c.transferRequests[w.Target]; req != nil && req.want.Last == w.Last {
				req.close(out.To)
			}
		}
		if tracked && accepted && msg.Heard != nil {
			entry.Stock = stock(out, msg)
		}
	}
	if err != nil { // don't wait for a region that isn't responding
		for _, req := range c.transferRequests {
			req.close(out.To)
		}
	}

	entry.Settled = c.settle(now)
	if tracked {
		entry.Reachable = c.reachability(logged)
	}
	if entry.Heard == nil && entry.Response == nil && entry.Reachable == nil && len(entry.Settled) == 0 {
		entry = nil
	}
	return entry, err
}

// stock returns what a reply says about the counters for which this region has no units and got none.
func stock(out *Outgoing, reply *quota.RegionEntry) *quota.Stock {
	st := &quota.Stock{From: out.To, Taken: reply.Heard.Taken, Unsettled: reply.Recall}
	mayHaveMore := map[quota.Target]bool{}
	for _, t := range st.Unsettled {
		mayHaveMore[t] = true
	}
	for _, g := range reply.Response.Given {
		mayHaveMore[g.Target] = true
	}

	for _, w := range out.wants {
		if w.Last && !mayHaveMore[w.Target] {
			st.Empty = append(st.Empty, w.Target)
		}
	}
	return st
}

// reachability returns the regions that respond, or nil if the log already lists exactly those.
func (c *Coordinator) reachability(logged []string) *quota.Reachability {
	names := slices.DeleteFunc(c.reachable(), func(name string) bool {
		return !c.peers[name].contacted && !slices.Contains(logged, name)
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
		req := c.transferRequests[t]
		if len(req.open) > 0 || len(list) == quota.MaxWants {
			return false
		}

		list = append(list, quota.Settled{Target: t, Asked: req.want.Asked})
		delete(c.transferRequests, t)
		c.settled[t] = settlement{now, req.want.Asked}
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
	msg, err := c.read(from, message)
	if err != nil {
		return nil, err
	}

	entry := &quota.RegionEntry{Ask: msg.Ask, Response: msg.Response}
	if msg.Heard != nil && c.state.IsNews(msg.Heard) {
		entry.Heard = msg.Heard
	}
	if entry.Ask == nil && entry.Response == nil && entry.Heard == nil {
		entry = nil
	}
	return entry, nil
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
func (c *Coordinator) Reply(to string, ask *quota.TransferRequest, response quota.TransferResponse) []byte {
	statement, _, _ := c.state.StatementFor(to)
	msg := quota.RegionEntry{Self: c.self, Heard: &statement}
	if ask != nil {
		msg.Response = &response
		msg.Recall = c.state.Unsettled(ask.Wants)
	}
	return msg.Append(nil)
}

var errSender = errors.New("the message names a different sender")

// read decodes a region's message and checks that every part of it names that region as the sender.
func (c *Coordinator) read(from string, message []byte) (*quota.RegionEntry, error) {
	m, err := quota.DecodeRegionEntry(message)
	if err != nil {
		return nil, fmt.Errorf("region %s: %w", from, err)
	}

	switch {
	case m.Self != from,
		m.Heard != nil && m.Heard.From != from,
		m.Ask != nil && m.Ask.From != from,
		m.Response != nil && m.Response.From != from:
		return nil, fmt.Errorf("region %s: %w", from, errSender)
	}
	return m, nil
}
