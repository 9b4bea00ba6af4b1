package log

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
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

// Recovered describes the group before a recovery.
type Recovered struct {
	// ID is the ID of the node, and Address is where other members reached it.
	ID, Address string
	// Before are the members so far.
	Before []Server
	// Index and Term belong to the newest entry. The recovery keeps it, even if it was never
	// committed.
	Index, Term uint64

	stable raft.StableStore
}

// Stable returns a value that the node stored with SetStable; nil without one.
func (r *Recovered) Stable(key []byte) ([]byte, error) { return get(r.stable, key) }

// recovering calls finish before the only snapshot of a recovery.
type recovering struct {
	Machine
	finish func()
}

// Snapshot implements Machine.
func (r recovering) Snapshot() io.WriterTo {
	r.finish()
	return r.Machine.Snapshot()
}

// Recover makes this node the only voter of its group. The node must not run. All entries in its
// log count from now on, also those that were never committed.
//
// Recover calls prepare before it changes anything. prepare returns the members that remain without
// a vote, or an error that stops the recovery. When the machine has applied all entries, Recover
// calls finish, writes the state of the machine into a snapshot, and deletes the log.
//
// id is the ID of the node. It may be empty, except for data of release 2b1396f, which does not
// contain the ID.
func Recover(dir, id string, m Machine, logger *slog.Logger, prepare func(Recovered) ([]Server, error), finish func()) (found Recovered, err error) {
	if bolt, walled := enginesIn(dir); !bolt && !walled {
		return found, fmt.Errorf("there is no node's data in %s", dir)
	}
	db, err := openEngine(dir, "", nil, logger)
	if err != nil {
		return found, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, raftLogger(logger))
	if err != nil {
		return found, fmt.Errorf("snapshots: %w", err)
	}
	state, err := raft.HasExistingState(db, db, snaps)
	if err != nil {
		return found, fmt.Errorf("reading the log: %w", err)
	}
	if !state {
		return found, errors.New("this node has never been in a cluster: there is nothing to recover")
	}
	owner, err := get(db, keyNodeID)
	if err != nil {
		return found, fmt.Errorf("reading whose data it is: %w", err)
	}
	if found.ID, found.stable = string(owner), db; found.ID == "" {
		found.ID = id
	} else if id != "" && id != found.ID {
		return found, fmt.Errorf("the data belongs to node %s, not to %s", found.ID, id)
	}
	if err := found.read(db, snaps); err != nil {
		return found, err
	}
	others, err := prepare(found)
	if err != nil {
		return found, err
	}
	conf := (&Log{cfg: Config{ID: found.ID}}).raftConfig(raftLogger(logger))
	addr, transport := raft.NewInmemTransport(raft.ServerAddress(found.Address))
	members := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(found.ID), Address: addr}}}
	for _, o := range others {
		members.Servers = append(members.Servers, raft.Server{Suffrage: raft.Nonvoter, ID: raft.ServerID(o.ID), Address: raft.ServerAddress(o.Address)})
	}
	machine := &fsm{machine: recovering{m, finish}}
	if err := raft.RecoverCluster(conf, machine, db, db, snaps, transport, members); err != nil {
		return found, fmt.Errorf("recovering: %w", err)
	}
	// The node no longer asks the other members, but it has had some.
	return found, db.Set(keyHadOthers, []byte{1})
}

// read finds the members and the newest entry.
func (r *Recovered) read(db engine, snaps raft.SnapshotStore) error {
	var members raft.Configuration
	list, err := snaps.List()
	if err != nil {
		return fmt.Errorf("snapshots: %w", err)
	}
	if len(list) > 0 {
		members, r.Index, r.Term = list[0].Configuration, list[0].Index, list[0].Term
	}
	first, err := db.FirstIndex()
	if err != nil {
		return err
	}
	last, err := db.LastIndex()
	if err != nil {
		return err
	}
	for i := max(first, 1); i <= last && first > 0; i++ {
		var entry raft.Log
		if err := db.GetLog(i, &entry); err != nil {
			return fmt.Errorf("reading entry %d of the log: %w", i, err)
		}
		if entry.Index > r.Index {
			r.Index, r.Term = entry.Index, entry.Term
		}
		if entry.Type == raft.LogConfiguration {
			members = raft.DecodeConfiguration(entry.Data)
		}
	}
	if r.ID == "" && len(members.Servers) == 1 {
		r.ID = string(members.Servers[0].ID)
	}
	for _, m := range members.Servers {
		r.Before = append(r.Before, Server{ID: string(m.ID), Address: string(m.Address), Voter: m.Suffrage == raft.Voter})
		if string(m.ID) == r.ID {
			r.Address = string(m.Address)
		}
	}
	if r.ID == "" {
		var ids []string
		for _, m := range r.Before {
			ids = append(ids, m.ID)
		}
		return fmt.Errorf("the data does not tell which node it belongs to, as an early release wrote it: give the node's ID by --id; the members are %s", strings.Join(ids, ", "))
	}
	if r.Address == "" {
		return fmt.Errorf("node %s is no member of its cluster any more: another node is to recover it", r.ID)
	}
	return nil
}
