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

// changeTimeout is how long a membership change waits for raft to accept it.
const changeTimeout = 2 * time.Second

// Server is a member of the cluster.
type Server struct {
	ID, Address string
	Voter       bool
}

// Servers is the latest membership in this node's log.
type Servers struct {
	List []Server
	// Index is the index of the latest committed membership. Pass it as the prev argument of Add and Remove. It
	// is 0 if unknown, in which case those methods skip their check.
	Index uint64
}

// Find returns the member with that ID, or nil.
func (s Servers) Find(id string) *Server {
	for i := range s.List {
		if s.List[i].ID == id {
			return &s.List[i]
		}
	}
	return nil
}

// Servers returns the cluster's members.
func (l *Log) Servers() Servers {
	index := l.fsm.configured.Load() // read first, so that Add and Remove detect a concurrent change
	list := Servers{Index: index}
	for _, srv := range l.configured() {
		list.List = append(list.List, Server{
			ID: string(srv.ID), Address: string(srv.Address), Voter: srv.Suffrage == raft.Voter,
		})
	}
	return list
}

// Add adds a member or changes its address or voting status. It fails if the membership has changed since index
// prev. A new voter counts toward the quorum immediately, so add it as a non-voter first and let it catch up.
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
	f := add(id, addr, prev, changeTimeout) // raft's main loop has now received the change
	_ = l.raft.VerifyLeader().Error()       // and has now processed it, whatever the result
	release()
	return membershipError(f)
}

// Remove removes a member. It fails if the membership has changed since index prev. To remove the leader,
// transfer leadership first.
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

// Recovered describes the cluster as it was before a recovery.
type Recovered struct {
	// ID and Address identify this node.
	ID, Address string
	// Before lists the previous members.
	Before []Server
	// Index and Term identify the latest entry, which the recovery keeps even if it was never committed.
	Index, Term uint64
	// Snapshot is the last index in the latest snapshot, or 0.
	Snapshot uint64

	stable raft.StableStore
}

// Stable returns a value that the node stored with SetStable, or nil.
func (r *Recovered) Stable(key []byte) ([]byte, error) { return get(r.stable, key) }

// recovering is a Machine that calls the finish function just before the recovery's only snapshot is taken.
type recovering struct {
	Machine
	finish func()
}

// Snapshot implements Machine.
func (r recovering) Snapshot() io.WriterTo {
	r.finish()
	return r.Machine.Snapshot()
}

// Recover makes a stopped node the only voter in its cluster. Every entry in its log takes effect, including
// those that were never committed.
//
// Before changing anything, Recover calls prepare, which returns the members to keep as non-voters, or an error
// to abort. Once the machine has applied all entries, Recover calls finish, snapshots the machine and deletes
// the log.
//
// The node's id may be empty, except for data from release 2b1396f, which does not store it. The keys are
// as in Config.Keys.
func Recover(
	dir, id string, keys [][]byte, m Machine, logger *slog.Logger,
	prepare func(Recovered) ([]Server, error), finish func(),
) (found Recovered, err error) {
	if hasBolt, hasWAL := enginesIn(dir); !hasBolt && !hasWAL {
		return found, fmt.Errorf("%s contains no node data", dir)
	}
	db, files, err := openVerified(Config{Dir: dir, Keys: keys, Logger: logger}, func(error) {})
	if err != nil {
		return found, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	snaps := files.snapshots
	hasState, err := raft.HasExistingState(db, db, snaps)
	if err != nil {
		return found, fmt.Errorf("reading the log: %w", err)
	}
	if !hasState {
		return found, errors.New("this node has never been in a cluster: there is nothing to recover")
	}

	owner, err := get(db, keyNodeID)
	if err != nil {
		return found, fmt.Errorf("reading the node ID: %w", err)
	}
	found.ID = string(owner)
	found.stable = db
	if found.ID == "" {
		found.ID = id
	} else if id != "" && id != found.ID {
		return found, fmt.Errorf("the data belongs to node %s, not to %s", found.ID, id)
	}

	if err := found.read(db, files); err != nil {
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
		members.Servers = append(members.Servers, raft.Server{
			Suffrage: raft.Nonvoter,
			ID:       raft.ServerID(o.ID),
			Address:  raft.ServerAddress(o.Address),
		})
	}

	machine := &fsm{machine: recovering{m, finish}}
	if err := raft.RecoverCluster(conf, machine, db, db, snaps, transport, members); err != nil {
		return found, fmt.Errorf("recovering: %w", snaps.explain(err, machine))
	}

	// The node is now alone, but must remember that it once had peers.
	return found, db.Set(keyHadOthers, []byte{1})
}

// read loads the membership and the latest entry.
func (r *Recovered) read(db engine, files *inspection) error {
	r.Snapshot = files.snapshot.Index
	r.Index = files.snapshot.Index
	r.Term = files.snapshot.Term
	if files.actual.Last > r.Index {
		var entry raft.Log
		if err := db.GetLog(files.actual.Last, &entry); err != nil {
			return err
		}
		r.Index, r.Term = entry.Index, entry.Term
	}

	members := files.members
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
		return fmt.Errorf("the data was written by an early release and has no node ID: pass it with --id; the members are %s",
			strings.Join(ids, ", "))
	}
	if r.Address == "" {
		return fmt.Errorf("node %s is no longer a member of its cluster: recover from another node", r.ID)
	}
	return nil
}
