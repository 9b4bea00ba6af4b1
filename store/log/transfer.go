package log

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// respondedWithin is how recently a member must have responded to be handed leadership. A healthy member
// responds several times in that period.
const respondedWithin = time.Second

// Transfer hands leadership to the given member or, if that is nil, to the voter with the longest log, preferring
// those whose disks aren't slow. It returns once this node is no longer the leader.
//
// A member is considered only if it has responded recently, and after the last failed transfer to it. This is
// because raft accepts no entries during a transfer, and a second transfer to an unresponsive member would
// never finish.
func (l *Log) Transfer(to *Server) error {
	if !l.IsLeader() {
		return ErrNotLeader
	}

	next := l.successor(to)
	for end := time.Now().Add(respondedWithin); next == nil && time.Now().Before(end); next = l.successor(to) {
		time.Sleep(commitTimeout) // a new leader may not have heard from anyone yet
	}
	if next == nil {
		return errors.New("leadership transfer: no suitable voter has responded recently")
	}

	err := l.await(l.raft.LeadershipTransferToServer(next.ID, next.Address))
	switch {
	case err == nil:
		return nil
	case errors.Is(translate(err), ErrNotLeader):
		return ErrNotLeader
	case l.raft.State() == raft.Follower: // raft times out if this node is slow to store the successor's term
		return nil
	default:
		l.replication.transferFailed(next.ID)
		return fmt.Errorf("leadership transfer: %w", err)
	}
}

// successor picks the voter for a transfer, or returns nil if no suitable one has responded recently.
func (l *Log) successor(to *Server) (next *raft.Server) {
	term := l.Term()
	var best peerProgress
	for _, m := range l.others() {
		p := l.replication.progress(m.ID, term)
		wanted := to == nil || to.ID == string(m.ID)
		if m.Suffrage != raft.Voter || !p.isResponsive() || !wanted {
			continue
		}

		if next == nil || p.leadsBetterThan(&best) {
			next = &m
			best = p
		}
	}
	return next
}

// isResponsive reports whether the member has responded recently, and after the last failed transfer to it.
func (p *peerProgress) isResponsive() bool {
	return time.Since(p.responded) <= respondedWithin && !p.responded.Before(p.failed)
}

// leadsBetterThan reports whether the member would make a better leader than another one.
func (p *peerProgress) leadsBetterThan(other *peerProgress) bool {
	if p.writes.slow != other.writes.slow {
		return other.writes.slow
	}
	return p.matched > other.matched
}

const (
	// yieldPoll is how often a leader checks whether it should give way to a voter with a faster disk.
	yieldPoll = 250 * time.Millisecond
	// yieldBackoff is the delay after a failed attempt, because raft accepts no entries during a transfer.
	yieldBackoff = 2 * time.Second
	// minSpeedup is how much faster the other disks must be, so that leadership doesn't flap between similar ones.
	minSpeedup = 3
)

// yieldWhenSlow transfers leadership if this node's disk is slow. Raft stores an entry on the leader before it
// replicates it, so every commit waits for that disk.
func (l *Log) yieldWhenSlow() {
	for l.sleep(yieldPoll) {
		own := l.disk.latency()
		if !own.slow || !l.IsLeader() {
			continue
		}
		next := l.fastSuccessor(min(own.latest/minSpeedup, slowWrite))
		if next == nil {
			continue
		}

		l.cfg.Logger.Warn("transferring leadership because this node's disk is slow",
			"to", next.ID, "writeSeconds", own.latest.Seconds())
		if err := l.Transfer(next); err != nil {
			l.cfg.Logger.Warn("cannot transfer leadership; retrying", "error", err)
			l.sleep(yieldBackoff)
		}
	}
}

// fastSuccessor returns the voter with the longest log among those that store entries in less than the given time. It
// returns nil unless they form a majority, because the election and every commit would still wait for a slow disk.
func (l *Log) fastSuccessor(within time.Duration) (next *Server) {
	var voters, fast int
	var longest uint64
	for _, m := range l.Servers().List {
		if !m.Voter {
			continue
		}
		voters++

		p := l.replication.progress(raft.ServerID(m.ID), l.Term())
		isReplicating := p.isResponsive() && p.matched > 0 && !p.installing
		if !isReplicating || p.writes.expected(l.disk.clock.now()) >= within {
			continue
		}

		fast++
		if p.matched > longest {
			next = &m
			longest = p.matched
		}
	}

	if fast <= voters/2 {
		return nil
	}
	return next
}

// renewTerm makes this leader stand for election again. Raft has no method for that, so the leader sends itself the
// message that completes a transfer. Unlike a transfer, this needs no suitable successor.
func (l *Log) renewTerm() error {
	request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	return l.replication.TimeoutNow(raft.ServerID(l.cfg.ID), "", request, &raft.TimeoutNowResponse{})
}
