package log

import (
	"context"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// enqueueTimeout limits the time until raft accepts a proposal. A leader whose disk hangs accepts
// none.
const enqueueTimeout = time.Second

// Leader returns the ID and the cluster address of the leader. Both are empty if this node knows
// none.
func (l *Log) Leader() (id, addr string) {
	a, i := l.raft.LeaderWithID()
	_, addr = splitID(string(a)) // followers get the form of withID
	return string(i), addr
}

// IsLeader reports whether this node leads, as far as it knows. Another node may already lead in a
// later term.
func (l *Log) IsLeader() bool { return l.raft.State() == raft.Leader }

// Role returns "leader", "follower", "candidate" or "nonvoter".
func (l *Log) Role() string {
	switch l.raft.State() {
	case raft.Leader:
		return "leader"
	case raft.Candidate:
		return "candidate"
	default:
		for _, srv := range l.Servers().List {
			if srv.ID == l.cfg.ID && !srv.Voter {
				return "nonvoter"
			}
		}
		return "follower"
	}
}

// Term returns the current term of Raft.
func (l *Log) Term() uint64 { return l.raft.CurrentTerm() }

// Last returns the index and the term of the newest entry in the log or in the newest snapshot.
func (l *Log) Last() (index, term uint64) {
	stats := l.raft.Stats()
	for _, of := range []string{"last_snapshot_", "last_log_"} {
		i, _ := strconv.ParseUint(stats[of+"index"], 10, 64) // raft's values are always numbers
		t, _ := strconv.ParseUint(stats[of+"term"], 10, 64)
		index, term = max(index, i), max(term, t)
	}
	return index, term
}

// LeaderMoved receives a value after the leader may have changed. Only one goroutine may receive
// from it.
func (l *Log) LeaderMoved() <-chan struct{} { return l.leaderMoved }

// watchLeader passes raft's observations on to LeaderMoved.
func (l *Log) watchLeader() {
	for {
		select {
		case <-l.observed:
			select {
			case l.leaderMoved <- struct{}{}:
			default: // the receiver has not taken the last value yet
			}
		case <-l.closed:
			return
		}
	}
}

// Proposal is an entry that was handed to the log.
type Proposal struct {
	future        raft.ApplyFuture
	err           error // why the entry was not handed over
	begin         time.Time
	commitSeconds prometheus.Observer
}

// Rejected returns a proposal that fails with err.
func Rejected(err error) *Proposal { return &Proposal{err: err} }

// Propose hands a payload to the log and returns at once. The caller must not change the payload
// afterwards. The proposals of one leader are applied in the order of the calls.
func (l *Log) Propose(payload []byte) *Proposal {
	begin := time.Now()
	return &Proposal{future: l.raft.Apply(payload, enqueueTimeout), begin: begin, commitSeconds: l.timings.commit}
}

// Wait returns the result of Machine.Apply when the entry is committed and applied. After
// ErrNotLeader, nothing was proposed. After ErrUnknownOutcome, which is also the error when ctx
// ends, the entry may still be applied.
func (p *Proposal) Wait(ctx context.Context) (any, error) {
	if p.err != nil {
		return nil, p.err
	}
	done := make(chan error, 1)
	go func() { done <- p.future.Error() }() // ends with raft's answer, at Shutdown at the latest
	select {
	case err := <-done:
		if err != nil {
			return nil, translate(err)
		}
		p.commitSeconds.Observe(time.Since(p.begin).Seconds())
		return p.future.Response(), nil
	case <-ctx.Done():
		return nil, ErrUnknownOutcome
	}
}

// ReadIndex returns the index that a replica must have applied to show everything that was answered
// before the call, and the time of the group. It works on the leader only. It writes an entry to
// the log, which proves that this node leads and has applied the entries of earlier leaders.
func (l *Log) ReadIndex(ctx context.Context) (index uint64, now int64, err error) {
	done := make(chan error, 1)
	barrier := l.raft.Barrier(enqueueTimeout)
	go func() { done <- barrier.Error() }()
	select {
	case err := <-done:
		if err != nil {
			if err = translate(err); err == ErrUnknownOutcome {
				err = ErrNotLeader // a read changes nothing
			}
			return 0, 0, err
		}
		stamp, err := l.Stamp()
		return l.Applied(), stamp.Time, err
	case <-ctx.Done():
		return 0, 0, ErrNoLeader
	}
}

// Applied returns the index of the newest entry that the state machine has applied.
func (l *Log) Applied() uint64 { return l.fsm.applied.Index() }

// WaitApplied waits until this node has applied the entry at index.
func (l *Log) WaitApplied(ctx context.Context, index uint64) error {
	reached, stop := l.fsm.applied.wait(index)
	defer stop()
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-l.closed:
		return ErrClosed
	}
}
