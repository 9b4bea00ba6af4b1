package log

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Stamp is the cluster time according to the leader of Term.
type Stamp struct {
	Time int64 // ms since the Unix epoch
	Term uint64
}

// stamps generates this node's timestamps. Within a term they follow the monotonic clock, so setting the wall
// clock has no effect until the next term. Otherwise a change to the wall clock could end windows and leases
// early.
type stamps struct {
	clock func() time.Time
	// offset returns the correction for the local clock. It is called once per term, without the lock.
	offset func() (time.Duration, bool)

	mu   sync.Mutex
	term stampTerm
	// query is the call to offset that is in progress, if any.
	query  *offsetQuery
	closed bool
	wg     sync.WaitGroup // tracks query's goroutine
}

// stampTerm is the reference point for one term's timestamps.
type stampTerm struct {
	term   uint64
	base   time.Time // the clock at the first timestamp
	offset time.Duration
}

// offsetQuery is one call to stamps.offset. Its known field is set before the done channel is closed.
type offsetQuery struct {
	term  uint64
	known bool
	done  chan struct{}
}

func newStamps(clock func() time.Time, offset func() (time.Duration, bool)) *stamps {
	return &stamps{clock: clock, offset: offset}
}

// Stamp returns the cluster time. It fails with ErrNotLeader on a follower, and on a leader that has not yet
// compared its clock with the other members'.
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
			return Stamp{}, ErrNotLeader // this node must not act as leader yet
		}
	}
}

// stampIn returns a timestamp for the term if it can. Otherwise the caller should wait for the returned query
// and retry. The query is nil once s is closed.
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

// run calls offset and stores the result.
func (s *stamps) run(q *offsetQuery) {
	add, known := s.offset()

	s.mu.Lock()
	defer s.mu.Unlock()
	if known {
		s.term = stampTerm{q.term, s.clock(), add}
	}
	q.known = known
	s.query = nil
	close(q.done)
}

// close waits for the query in progress and prevents new ones.
func (s *stamps) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.wg.Wait()
}

// Others queries the other members. The log calls it from its own goroutines, without holding a lock, until
// Close returns.
type Others interface {
	// ClockOffset returns the correction that a new leader must add to its clock. It may block for a while. The
	// log calls it once per term, and retries until the known result is true. The log proposes nothing in the
	// meantime, because a single timestamp from a clock that is a year ahead would end every window and then
	// freeze cluster time for a year.
	ClockOffset(members []Server) (ahead time.Duration, known bool)
	// End returns the end of a member's log, or false if the member does not respond before ctx ends. The log
	// calls it when the leader seems to have failed.
	End(ctx context.Context, id, addr string) (end End, ok bool)
}

// clockOffset queries Config.Others. Without it, the offset is 0.
func (l *Log) clockOffset() (ahead time.Duration, known bool) {
	if l.cfg.Others == nil {
		return 0, true
	}
	return l.cfg.Others.ClockOffset(l.Servers().List)
}
