package log

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tollgate/tollgate/store/log/clocks"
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
	// choose returns a term's reference point. It is called without the lock, until it has succeeded in that term.
	choose func(term uint64) (stampTerm, bool)

	mu   sync.Mutex
	term stampTerm
	// query is the call to choose that is in progress, if any.
	query  *timeQuery
	closed bool
	wg     sync.WaitGroup // tracks query's goroutine
}

// stampTerm is the reference point for one term's timestamps.
type stampTerm struct {
	term uint64
	// start is the cluster time at the moment when the local clock showed base.
	start int64
	base  time.Time
	// agreed is set if start came from a majority of clocks that agreed.
	agreed bool
}

// at converts a reading of the local clock to cluster time.
func (t stampTerm) at(now time.Time) int64 { return t.start + now.Sub(t.base).Milliseconds() }

// timeQuery is one call to stamps.choose. Its known field is set before the done channel is closed.
type timeQuery struct {
	term  uint64
	known bool
	done  chan struct{}
}

func newStamps(clock func() time.Time, choose func(term uint64) (stampTerm, bool)) *stamps {
	return &stamps{clock: clock, choose: choose}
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
func (s *stamps) stampIn(term uint64) (stamp Stamp, q *timeQuery, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.term.term == term {
		return Stamp{s.term.at(s.clock()), term}, nil, true
	}

	if s.query == nil && !s.closed {
		q := &timeQuery{term: term, done: make(chan struct{})}
		s.query = q
		s.wg.Go(func() { s.run(q) })
	}
	return Stamp{}, s.query, false
}

// run calls choose and stores the result.
func (s *stamps) run(q *timeQuery) {
	chosen, known := s.choose(q.term)

	s.mu.Lock()
	defer s.mu.Unlock()
	if known {
		s.term = chosen
	}
	q.known = known
	s.query = nil
	close(q.done)
}

// latest returns the reference point of the latest term in which this node has issued a timestamp.
func (s *stamps) latest() stampTerm {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.term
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
	// Clocks returns what the voters' clocks showed at the moment when this node's clock showed now. It may block for a
	// while.
	Clocks(members []Server, now time.Time) clocks.Survey
	// End returns the end of a member's log, or false if the member does not respond before ctx ends. The log
	// calls it when the leader seems to have failed.
	End(ctx context.Context, id, addr string) (end End, ok bool)
}

// survey reads the voters' clocks. Without Config.Others, only this node's clock counts.
func (l *Log) survey(now time.Time) clocks.Survey {
	if l.cfg.Others == nil {
		return clocks.Survey{Voters: 1, Clocks: []int64{now.UnixMilli()}}
	}
	return l.cfg.Others.Clocks(l.Servers().List, now)
}

// chooseTime determines a term's reference point. It fails unless a majority responds, because a single timestamp from a
// clock that is a year ahead would end every window and then pause cluster time for a year.
func (l *Log) chooseTime(term uint64) (stampTerm, bool) {
	now := l.cfg.Clock()
	survey := l.survey(now)
	if !survey.HasQuorum() {
		return stampTerm{}, false
	}

	agreed := survey.Agrees()
	if !agreed { // the log's time matters, so apply the entries of earlier leaders
		if err := l.await(l.raft.Barrier(enqueueTimeout)); err != nil {
			return stampTerm{}, false
		}
	}
	start := survey.Start(now.UnixMilli(), l.fsm.machine.Time())

	aheadSeconds := float64(now.UnixMilli()-start) / 1000
	if !agreed {
		l.cfg.Logger.Warn("no majority of the voters' clocks agrees; cluster time may lag until one does",
			"aheadSeconds", aheadSeconds)
	} else if aheadSeconds != 0 {
		l.cfg.Logger.Warn("this node's clock is far from the other voters'; using their time while it is the leader",
			"aheadSeconds", aheadSeconds, "allowedSeconds", clocks.Spread/1000)
	}
	return stampTerm{term: term, start: start, base: now, agreed: agreed}, true
}

// reviewInterval is how often a leader compares an unconfirmed time with the voters' clocks.
const reviewInterval = time.Second

// watchTime starts a new term once a majority of the clocks shows that this leader's time is late. It reviews only a
// term that began without agreement or behind the log, so setting the clocks has no effect on any other.
func (l *Log) watchTime() {
	var term uint64
	var confirmed bool
	for l.sleep(reviewInterval) {
		current := l.stamps.latest()
		if !l.IsLeader() || current.term != l.Term() {
			continue
		}
		if current.term != term {
			term = current.term
			confirmed = current.agreed
		}

		logTime := l.fsm.machine.Time()
		now := l.cfg.Clock()
		paused := current.at(now) < logTime-clocks.Tolerance
		if confirmed && !paused {
			continue
		}

		verdict := l.survey(now).Review(current.at(now))
		confirmed = verdict == clocks.Confirmed && !paused
		if verdict != clocks.Late || !l.IsLeader() {
			continue
		}

		l.cfg.Logger.Info("a majority of the voters' clocks agrees on a later time; starting a new term to adopt it")
		if err := l.renewTerm(); err != nil {
			l.cfg.Logger.Warn("cannot start a new term; retrying", "error", err)
		}
	}
}
