package log

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// Proposal is an entry that has been submitted to the log.
type Proposal struct {
	future        raft.ApplyFuture
	err           error // set if it could not be submitted
	begin         time.Time
	commitSeconds prometheus.Observer
}

// Rejected returns a proposal that fails with err.
func Rejected(err error) *Proposal { return &Proposal{err: err} }

// Propose submits a payload without waiting for it to commit. The caller must not modify the payload
// afterwards. A leader applies its proposals in the order in which they were submitted.
func (l *Log) Propose(payload []byte) *Proposal {
	begin := time.Now()
	return &Proposal{future: l.raft.Apply(payload, enqueueTimeout), begin: begin, commitSeconds: l.timings.commit}
}

// Wait returns the result of Machine.Apply once the entry is committed and applied. ErrNotLeader means that
// nothing was proposed. ErrUnknownOutcome, which is also returned when ctx ends, means that the entry may still
// be applied.
func (p *Proposal) Wait(ctx context.Context) (any, error) {
	if p.err != nil {
		return nil, p.err
	}

	done := make(chan error, 1)
	go func() { done <- p.future.Error() }() // ends when raft responds, or at shutdown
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

// ReadIndex returns the index that a replica must reach to reflect every write that completed before the call,
// along with the cluster time. It works only on the leader. It commits a barrier, which proves that this node
// is still the leader and has applied all earlier leaders' entries.
func (l *Log) ReadIndex(ctx context.Context) (index uint64, now int64, err error) {
	done := make(chan error, 1)
	barrier := l.raft.Barrier(enqueueTimeout)
	go func() { done <- barrier.Error() }()

	select {
	case err := <-done:
		if err != nil {
			if err = translate(err); err == ErrUnknownOutcome {
				err = ErrNotLeader // a read has no outcome to be unsure about
			}
			return 0, 0, err
		}
		stamp, err := l.Stamp()
		return l.Applied(), stamp.Time, err
	case <-ctx.Done():
		return 0, 0, ErrNoLeader
	}
}

// Applied returns the index of the latest entry that the state machine has applied.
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

// await returns a future's error. It stops waiting when the log closes, because raft then abandons some futures.
func (l *Log) await(f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }()

	select {
	case err := <-done:
		return err
	case <-l.closed:
		return raft.ErrRaftShutdown
	}
}
