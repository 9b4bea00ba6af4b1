package log

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// respondedWithin is how recently a member must have answered to become the leader. Members that are
// up answer several times in this time.
const respondedWithin = time.Second

// changeTimeout limits the time until raft accepts a change of the membership.
const changeTimeout = 2 * time.Second

// Server is a member of the group.
type Server struct {
	ID, Address string
	Voter       bool
}

// Servers are the members in the newest configuration of this node's log.
type Servers struct {
	List []Server
	// Index is the index of the newest committed configuration, for the argument prev of Add and
	// Remove; 0 if unknown. With 0, Add and Remove do not check it.
	Index uint64
}

// Find returns the member with that ID; nil without one.
func (s Servers) Find(id string) *Server {
	for i := range s.List {
		if s.List[i].ID == id {
			return &s.List[i]
		}
	}
	return nil
}

// Servers returns the members of the group.
func (l *Log) Servers() Servers {
	index := l.fsm.configured.Load() // read first, so that Add and Remove notice a change in between
	list := Servers{Index: index}
	for _, srv := range l.configured() {
		list.List = append(list.List, Server{
			ID: string(srv.ID), Address: string(srv.Address), Voter: srv.Suffrage == raft.Voter,
		})
	}
	return list
}

// Add adds a member, or changes its address or vote. It fails if the configuration has changed
// since prev. Raft counts a voter at once, so first reach the member and let it catch up as a
// non-voter.
func (l *Log) Add(srv Server, prev uint64) error {
	add := l.raft.AddNonvoter
	if srv.Voter {
		add = l.raft.AddVoter
	}
	id, addr := raft.ServerID(srv.ID), raft.ServerAddress(srv.Address)
	have := l.Servers().Find(srv.ID)
	if have == nil || have.Address == srv.Address || srv.ID == l.cfg.ID {
		return membershipError(add(id, addr, prev, changeTimeout))
	}
	release := l.replication.pauseSender(id)
	f := add(id, addr, prev, changeTimeout) // raft's main loop has accepted the change
	_ = l.raft.VerifyLeader().Error()       // and has made it, whatever VerifyLeader returns
	release()
	return membershipError(f)
}

// Remove removes a member. It fails if the configuration has changed since prev. Before callers
// remove the leader, they transfer its leadership.
func (l *Log) Remove(id string, prev uint64) error {
	return membershipError(l.raft.RemoveServer(raft.ServerID(id), prev, changeTimeout))
}

func membershipError(f raft.IndexFuture) error {
	err := f.Error()
	if known := translate(err); errors.Is(known, ErrNotLeader) || errors.Is(known, ErrClosed) {
		return known
	}
	if err != nil {
		return fmt.Errorf("changing the membership: %w (%v)", ErrUnknownOutcome, err)
	}
	return nil
}

// Transfer hands leadership to that member; nil is the voter with the longest log. It returns when
// this node no longer leads.
//
// Transfer only tries members that have answered recently, and after their last failed transfer.
// During a transfer, raft accepts no entries. If the member does not answer, a second transfer
// would never end.
func (l *Log) Transfer(to *Server) error {
	if !l.IsLeader() {
		return ErrNotLeader
	}
	next := l.successor(to)
	for end := time.Now().Add(respondedWithin); next == nil && time.Now().Before(end); next = l.successor(to) {
		time.Sleep(commitTimeout) // a new leader has not heard from the others yet
	}
	if next == nil {
		return errors.New("leadership transfer: no such voter has answered lately")
	}
	err := l.raft.LeadershipTransferToServer(next.ID, next.Address).Error()
	switch {
	case err == nil:
		return nil
	case errors.Is(translate(err), ErrNotLeader):
		return ErrNotLeader
	default:
		l.replication.transferFailed(next.ID)
		return fmt.Errorf("leadership transfer: %w", err)
	}
}

// successor returns the voter for a transfer: the given one, or the one with the longest log. The
// result is nil if no such voter has answered recently.
func (l *Log) successor(to *Server) (next *raft.Server) {
	term, best := l.Term(), uint64(0)
	for _, m := range l.others() {
		p := l.replication.progress(m.ID, term)
		switch {
		case m.Suffrage != raft.Voter, time.Since(p.responded) > respondedWithin, p.responded.Before(p.failed), to != nil && to.ID != string(m.ID):
		case next == nil, p.matched > best:
			next, best = &m, p.matched
		}
	}
	return next
}
