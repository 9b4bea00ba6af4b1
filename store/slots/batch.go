package slots

import (
	"math"

	"github.com/tollgate/tollgate/store/quota"
)

// Limits on a batch.
const (
	MaxBatchBytes = 64 << 10
	MaxItems      = 1024
	// MaxSlots is the highest possible concurrency limit.
	MaxSlots = 1_000_000
)

// Process identifies one run of a node, and its latest applied batch.
type Process struct {
	Node        string
	Incarnation uint64
	Seq         uint64
}

// Batch is a node's report to the state machine. A node has one batch in flight at a time, and resends it until
// it gets the result.
type Batch struct {
	// Incarnation increases every time the node starts. Seq numbers an incarnation's batches, starting at 1.
	Process
	Items []Item
}

// Item is a node's report on one counter.
type Item struct {
	Counter quota.ID
	// LimitValue is the limit from the caller's plan, or 0 if the limit has no plans.
	LimitValue uint32
	// Keep is the number of slots that the node keeps. It has already stopped using the rest.
	Keep uint32
	// Want is the number of waiting requests. Waited is how long the first of them has waited, and Next how
	// long the second has, both in ms.
	Want, Waited, Next uint32
	// Spare is the number of slots that the node would like for future requests.
	Spare uint32
	// Ask is true if a request needs to know whether all slots are taken. The other nodes must then release
	// their idle slots and report back.
	Ask bool
	// Step is the latest change to the counter that the node has seen.
	Step uint64
}

// Info is one node's view of a counter.
type Info struct {
	Counter quota.ID
	// Incarnation identifies the process that this view is for.
	Incarnation uint64
	// Step orders the updates. Seq is the node's latest batch that this update reflects.
	Step, Seq uint64
	// Held is the number of slots allocated to the node.
	Held uint32
	// Others is the longest time that a request has been waiting on another node, in ms, or -1 if none is
	// waiting. It has the special value Over if more slots are allocated than the limit allows.
	Others int64
	// Asked is true if the node must report how many slots it keeps.
	Asked bool
	// Full is true if every slot is allocated and in use.
	Full bool
	// SetAside is true if this node is waiting while the free slots are set aside for another node, which has
	// not confirmed its last grant. Only a new batch can end that situation, so the waiting node must keep
	// reporting.
	SetAside bool
	// Gone is true if the limit no longer exists.
	Gone bool
}

// Over is the value of Info.Others that takes priority over every waiting request.
const Over = math.MaxInt64

// Result is the result of a batch.
type Result struct {
	// Stale is true if a later batch from the node, or from a later incarnation, has already been applied.
	Stale bool
	// Infos has one entry per item in the batch.
	Infos []Info
}

// Info returns a node's view of a counter.
func (s *State) Info(node string, id quota.ID) Info {
	ses, _ := s.sessions.Get(node)
	info := Info{Counter: id, Incarnation: ses.incarnation, Step: s.step, Seq: ses.seq, Others: -1}
	r, ok := s.rules.Get(id.Rule)
	if !ok {
		info.Gone = true
		return info
	}

	c := s.counter(id)
	var held uint64
	var othersAsked, unconfirmed bool
	for _, sh := range c.shares {
		held += uint64(sh.held)
		switch {
		case sh.node == node:
			info.Held = sh.held
			info.Asked = sh.asked > 0
		case s.isEligible(sh):
			info.Others = max(info.Others, s.now-sh.queuedAt(), 0)
		}
		if sh.node != node && sh.asked > 0 {
			othersAsked = true
		}
		unconfirmed = unconfirmed || sh.unconfirmed
	}

	limit := uint64(c.max(r))
	info.SetAside = unconfirmed && c.waits(node) && held < limit
	info.Full = c.waits(node) && !othersAsked && held >= limit
	if held > limit {
		info.Others = Over
	}
	return info
}

// TakeChanges returns the counters that have changed since the last call.
func (s *State) TakeChanges() []quota.ID {
	list := s.changed
	s.changed = nil
	return list
}

// Holders returns the processes that hold or are waiting for slots.
func (s *State) Holders() []Process {
	seen := map[string]bool{}
	s.counters.Scan(func(c semaphore) bool {
		for _, sh := range c.shares {
			seen[sh.node] = true
		}
		return true
	})

	var list []Process
	s.sessions.Scan(func(node string, ses session) bool {
		if seen[node] {
			list = append(list, Process{node, ses.incarnation, ses.seq})
		}
		return true
	})
	return list
}

// Incarnation returns the latest incarnation of a node that has sent a batch, or 0.
func (s *State) Incarnation(node string) uint64 {
	ses, _ := s.sessions.Get(node)
	return ses.incarnation
}
