package log

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Stamp is the time of the group, as the leader of Term counts it.
type Stamp struct {
	Time int64 // ms since the Unix epoch
	Term uint64
}

// stamps makes the stamps of this node. In a term, they follow the monotonic clock. If somebody
// sets the wall clock, this has an effect only from the next term on. Otherwise, windows and leases
// could end early.
type stamps struct {
	clock func() time.Time
	// offset returns what to add to the clock. stamps calls it once a term, without a lock.
	offset func() (time.Duration, bool)

	mu   sync.Mutex
	term stampTerm
	// query is the running call of offset; nil without one.
	query  *offsetQuery
	closed bool
	wg     sync.WaitGroup // for the goroutine of query
}

// stampTerm is the beginning of a term, from which its stamps count.
type stampTerm struct {
	term   uint64
	base   time.Time // clock at the first stamp
	offset time.Duration
}

// offsetQuery is a call of offset in a term. known is set before done is closed.
type offsetQuery struct {
	term  uint64
	known bool
	done  chan struct{}
}

func newStamps(clock func() time.Time, offset func() (time.Duration, bool)) *stamps {
	return &stamps{clock: clock, offset: offset}
}

// Stamp returns the time of the group. It fails with ErrNotLeader on a follower, and on a leader
// that does not know the clocks of the others yet.
func (l *Log) Stamp() (Stamp, error) {
	for {
		switch l.raft.State() {
		case raft.Leader:
		case raft.Shutdown:
			return Stamp{}, ErrClosed
		default:
			return Stamp{}, ErrNotLeader
		}
		term := l.raft.CurrentTerm()
		s, q, ok := l.stamps.stampIn(term)
		if ok {
			return s, nil
		}
		if q == nil {
			return Stamp{}, ErrClosed
		}
		select {
		case <-q.done:
		case <-l.closed:
			return Stamp{}, ErrClosed
		}
		if q.term == term && !q.known {
			return Stamp{}, ErrNotLeader // this node must not lead yet
		}
	}
}

// stampIn returns a stamp of term if ok. Otherwise, the caller waits for the returned query and
// tries again. The query is nil if stamps is closed.
func (s *stamps) stampIn(term uint64) (stamp Stamp, q *offsetQuery, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := &s.term; t.term == term {
		passed := s.clock().Sub(t.base)
		return Stamp{t.base.Add(t.offset).UnixMilli() + passed.Milliseconds(), term}, nil, true
	}
	if s.query == nil && !s.closed {
		q := &offsetQuery{term: term, done: make(chan struct{})}
		s.query = q
		s.wg.Go(func() { s.run(q) })
	}
	return Stamp{}, s.query, false
}

// run calls offset and keeps the result.
func (s *stamps) run(q *offsetQuery) {
	add, known := s.offset()
	s.mu.Lock()
	defer s.mu.Unlock()
	if known {
		s.term = stampTerm{q.term, s.clock(), add}
	}
	q.known, s.query = known, nil
	close(q.done)
}

// close waits for the running query and prevents further ones.
func (s *stamps) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.wg.Wait()
}

// Others asks other members of the group. The log calls its methods from its own goroutines until
// Close returns, and holds no lock meanwhile.
type Others interface {
	// ClockOffset returns what a new leader must add to its clock. Until known is true, the leader
	// makes no stamps and proposes nothing: with a clock that is a year ahead, one stamp would end
	// every window, and the time of the group would then stand still for a year. The log asks once
	// a term, and again while known is false. The answer may take some time.
	ClockOffset(members []Server) (ahead time.Duration, known bool)
	// End returns where the log of a member ends. The log asks when the leader seems to be gone.
	// End may take until ctx ends; ok is false without an answer.
	End(ctx context.Context, id, addr string) (end End, ok bool)
}

// clockOffset asks cfg.Others. Without Others, the offset is 0.
func (l *Log) clockOffset() (ahead time.Duration, known bool) {
	if l.cfg.Others == nil {
		return 0, true
	}
	return l.cfg.Others.ClockOffset(l.Servers().List)
}
