// Package log replicates a log in a group of nodes. It contains Raft, the log files, snapshots and
// the membership. Committed entries go to a Machine, about which the package knows nothing else.
//
// Types and errors of the raft package stay inside.
package log

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// DefaultElectionTimeout is the default of Config.ElectionTimeout. A follower starts an election
// after one to two timeouts without the leader, and a pre-vote may take a third of one. So a new
// leader exists within 0.9 s at worst. A busy node with two cores pauses for less than this
// timeout.
const DefaultElectionTimeout = 300 * time.Millisecond

const (
	// commitTimeout is the time until an idle leader tells followers what is committed. A deploy
	// through a follower waits for it.
	commitTimeout = 20 * time.Millisecond
	// transportTimeout limits a request to a member. After a partition, recovery can take as much
	// longer.
	transportTimeout = time.Second

	// These limits count entries. Those in snapshots.go count bytes.
	snapshotInterval  = 30 * time.Second
	snapshotThreshold = 16384
	trailingLogs      = 16384
	retainedSnapshots = 2
)

// Config configures a Log. All fields except Engine, Keys, Others, the timeouts and Registerer are
// required.
type Config struct {
	// ID is the name of this node in the group.
	ID string
	// Dir is the directory for the log and the snapshots.
	Dir string
	// Engine stores the log on the disk. Empty is the engine that has the log now, or BoltDB for a
	// new log.
	Engine Engine
	// Keys are all keys that the caller uses with SetStable. Their values move with the log to
	// another engine.
	Keys [][]byte
	// Network connects the members.
	Network Network
	// Address is where other members reach Network.
	Address string
	// Others asks other members; nil asks nobody.
	Others Others
	// Logger also receives the messages of Raft.
	Logger *slog.Logger
	// Clock returns the time for the stamps of this node while it leads. The log reads the wall
	// clock once a term and then counts by the monotonic clock, because leases end by these stamps.
	Clock func() time.Time
	// DiskTimeout limits a write while this node leads; then Failed receives ErrDiskHung. 0 is no
	// limit.
	DiskTimeout time.Duration
	// ElectionTimeout is how long a follower waits for a message of the leader before it starts an
	// election; 0 is DefaultElectionTimeout. A leader steps down after half of this time without a
	// majority.
	ElectionTimeout time.Duration
	// Registerer receives the metrics; nil: there are none. Two logs in one process need different
	// labels (prometheus.WrapRegistererWith).
	Registerer prometheus.Registerer

	// wrapLog lets tests change the log that raft sees.
	wrapLog func(raft.LogStore) raft.LogStore
	// bounds replace defaultBounds in tests.
	bounds bounds
}

// Log is the replica of one node. Methods may be called at the same time. Those that concern the
// group may be called only after Start.
type Log struct {
	cfg         Config
	incarnation atomic.Uint64
	fresh       bool
	hadOthers   atomic.Bool

	db          engine
	snapshots   *snapshots
	recent      *recent
	disk        *disk
	network     *raftNetwork
	replication *replication
	// raft is set by Start. running is the same for goroutines that may run earlier: the transport
	// asks for the members before NewRaft returns.
	raft    *raft.Raft
	running atomic.Pointer[raft.Raft]
	fsm     fsm
	stamps  *stamps
	timings timings

	reloading sync.Mutex // held while the configuration of raft changes

	stalled        atomic.Int64
	earlyElections prometheus.Counter // elections before the timeout
	failed         chan error         // has room for one error

	observer    *raft.Observer
	observed    chan raft.Observation
	leaderMoved chan struct{}
	wg          sync.WaitGroup
	closed      chan struct{}
	closeOnce   sync.Once
	closeErr    error
}

// Open opens the files in cfg.Dir, and creates them if they are missing. The node joins the group
// with Start.
func Open(cfg Config) (*Log, error) {
	if cfg.bounds == (bounds{}) {
		cfg.bounds = defaultBounds
	}
	db, err := openEngine(cfg.Dir, cfg.Engine, cfg.Keys, cfg.Logger)
	if err != nil {
		return nil, err
	}
	l := &Log{
		cfg: cfg, timings: newTimings(),
		earlyElections: prometheus.NewCounter(prometheus.CounterOpts{Name: "tollgate_raft_early_elections_total", Help: "Elections that the node started before --election-timeout, because its connection to the leader ended."}),
		observed:       make(chan raft.Observation, 64),
		leaderMoved:    make(chan struct{}, 1),
		closed:         make(chan struct{}),
		failed:         make(chan error, 1),
	}
	l.stamps = newStamps(cfg.Clock, l.clockOffset)
	l.db = &guarded{engine: db, dir: cfg.Dir, fail: l.Fail}
	if err := l.readDir(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return l, nil
}

// readDir reads the snapshots and the stable store.
func (l *Log) readDir() error {
	files, err := raft.NewFileSnapshotStoreWithLogger(l.cfg.Dir, retainedSnapshots, raftLogger(l.cfg.Logger))
	if err == nil { // raft makes it readable for everybody
		err = os.Chmod(filepath.Join(l.cfg.Dir, snapshotDir), 0o700)
	}
	if err == nil {
		l.snapshots, err = newSnapshots(files, l.limitTrailingLogs)
	}
	if err != nil {
		return fmt.Errorf("snapshots: %w", err)
	}
	state, err := raft.HasExistingState(l.db, l.db, l.snapshots)
	if err != nil {
		return fmt.Errorf("reading the log: %w", err)
	}
	l.fresh = !state
	if err := l.readStable(); err != nil {
		return fmt.Errorf("reading the stable store: %w", err)
	}
	return nil
}

// Start restores m from the newest snapshot and connects to the other members, if the log names
// some. Call it once.
func (l *Log) Start(m Machine) error {
	l.fsm.machine = m
	var entries raft.LogStore = l.db
	if l.cfg.wrapLog != nil {
		entries = l.cfg.wrapLog(entries)
	}
	l.disk = newDisk(entries, l.db, l.timings.fsync)
	recent, err := newRecent(l.disk, l.cfg.bounds.memory)
	if err != nil {
		return fmt.Errorf("reading the log: %w", err)
	}
	recent.snapshot = l.snapshots.end
	l.recent = recent
	logger := raftLogger(l.cfg.Logger)
	l.network = newRaftNetwork(l.cfg, l.configured)
	l.replication = &replication{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:                l.network,
			MaxPool:               4,
			Timeout:               transportTimeout,
			Logger:                logger,
			ServerAddressProvider: l.network,
		}),
		leads: l.leads, follows: l.isFollowerIn, closed: l.closed, peers: map[raft.ServerID]*peerProgress{}, gates: map[raft.ServerID]*gate{},
	}
	r, err := raft.NewRaft(l.raftConfig(logger), &l.fsm, l.recent, l.disk, l.snapshots, l.replication)
	if err != nil {
		return errors.Join(fmt.Errorf("starting raft: %w", err), l.replication.Close())
	}
	l.raft = r
	l.running.Store(r)
	l.observer = raft.NewObserver(l.observed, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	r.RegisterObserver(l.observer)
	l.wg.Go(l.watchLeader)
	l.wg.Go(l.watchConnections)
	l.wg.Go(l.watchFollowers)
	l.wg.Go(l.watchDisk)
	l.wg.Go(l.watchBounds)
	if err := l.register(); err != nil {
		return fmt.Errorf("registering the metrics: %w", err)
	}
	l.electAlone()
	return nil
}

// Close stops Raft and closes the files. It may be called twice.
func (l *Log) Close() error {
	l.closeOnce.Do(func() {
		close(l.closed)
		if l.raft != nil {
			l.raft.DeregisterObserver(l.observer)
			l.closeErr = errors.Join(l.raft.Shutdown().Error(), l.replication.Close())
			l.replication.CloseStreams()
		}
		l.wg.Wait()
		l.stamps.close()
		close(l.failed)
		l.closeErr = errors.Join(l.closeErr, l.db.Close())
	})
	return l.closeErr
}

// Bootstrap creates a group that consists of this node. It fails if the node already has state.
func (l *Log) Bootstrap() error {
	err := l.raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{
		ID: raft.ServerID(l.cfg.ID), Address: raft.ServerAddress(l.cfg.Address),
	}}}).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return errors.New("this node has state already: a cluster is founded once, from an empty data directory")
	} else if err != nil {
		return fmt.Errorf("founding the cluster: %w", err)
	}
	l.electAlone()
	return nil
}

// Snapshot writes a snapshot and deletes the entries before it, except the newest ones.
func (l *Log) Snapshot() error {
	if err := l.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return fmt.Errorf("snapshot: %w", err)
	}
	return nil
}

// Fresh reports whether this node has no state.
func (l *Log) Fresh() bool { return l.fresh && l.raft.LastIndex() == 0 }

// raftConfig returns the configuration of raft.
func (l *Log) raftConfig(logger hclog.Logger) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(l.cfg.ID)
	election := cmp.Or(l.cfg.ElectionTimeout, DefaultElectionTimeout)
	conf.HeartbeatTimeout, conf.ElectionTimeout = election, election
	conf.LeaderLeaseTimeout, conf.CommitTimeout = election/2, commitTimeout
	conf.SnapshotInterval, conf.SnapshotThreshold = snapshotInterval, snapshotThreshold
	conf.TrailingLogs = trailingLogs
	conf.ShutdownOnRemove = false // the admin port of a removed node still answers
	conf.Logger = logger
	return conf
}

// configured returns the members of the newest configuration; none before raft runs.
func (l *Log) configured() []raft.Server {
	r := l.running.Load()
	if r == nil {
		return nil
	}
	f := r.GetConfiguration()
	if f.Error() != nil { // cannot happen: raft reads its memory
		return nil
	}
	return f.Configuration().Servers
}

// leads reports whether this node leads in that term and the ID belongs to a member.
func (l *Log) leads(term uint64, id raft.ServerID) bool {
	r := l.running.Load()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term &&
		slices.ContainsFunc(l.configured(), func(m raft.Server) bool { return m.ID == id })
}

// isFollowerIn reports whether this node is a follower in that term.
func (l *Log) isFollowerIn(term uint64) bool {
	r := l.running.Load()
	return r != nil && r.State() == raft.Follower && r.CurrentTerm() == term
}

var _ io.Closer = (*Log)(nil)

// Machine is the replicated state. Each member has one. All members apply the same entries in the
// same order, so all machines have the same state.
//
// The log calls Apply, Snapshot and Restore one at a time, from its own goroutines. The first call
// may come before Start returns. Other readers of the machine need a lock.
type Machine interface {
	// Apply applies a committed entry. term is the term in which a leader wrote the entry. The
	// effect must depend only on the state and these arguments. Proposal.Wait returns the result on
	// the node that proposed the entry. Apply must not keep payload. If Apply cannot read payload,
	// it must panic: otherwise this replica would differ from the others for ever.
	Apply(index, term uint64, payload []byte) any
	// Snapshot returns the current state. Apply waits for Snapshot, so Snapshot must be fast, also
	// for a large state. The log calls WriteTo once, at any later time, at the same time as Apply.
	Snapshot() io.WriterTo
	// Restore replaces the state by that of a snapshot. It returns the index of the newest entry in
	// the snapshot. If it fails, it must not change the state.
	Restore(r io.Reader) (applied uint64, err error)
}

// fsm connects a Machine with raft.
type fsm struct {
	machine Machine
	// applied is the index of the newest entry that machine has applied.
	applied Progress
	// configured is the index of the newest committed membership; 0 if unknown.
	configured atomic.Uint64
}

// Apply implements raft.FSM.
func (f *fsm) Apply(entry *raft.Log) any {
	res := f.machine.Apply(entry.Index, entry.Term, entry.Data)
	f.applied.Reach(entry.Index)
	return res
}

// StoreConfiguration implements raft.ConfigurationStore. Raft gives the index of a configuration
// only here: GetConfiguration returns 0.
func (f *fsm) StoreConfiguration(index uint64, _ raft.Configuration) { f.configured.Store(index) }

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) { return snapshot{f.machine.Snapshot()}, nil }

// Restore implements raft.FSM.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	index, err := f.machine.Restore(r)
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	f.configured.Store(0) // unknown: a snapshot does not contain it
	f.applied.Reach(index)
	return nil
}

// snapshot is a state that is about to be written.
type snapshot struct{ state io.WriterTo }

// Persist implements raft.FSMSnapshot.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := s.state.WriteTo(sink); err != nil {
		_ = sink.Cancel()
		return fmt.Errorf("writing the snapshot: %w", err)
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (snapshot) Release() {}

// Progress is an index that only grows. Goroutines can wait for a value. The zero value has index
// 0.
type Progress struct {
	mu    sync.Mutex
	index uint64
	waits map[chan struct{}]uint64 // each with its index
}

// Reach raises the index to i. A lower i has no effect.
func (p *Progress) Reach(i uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.index = max(p.index, i)
	for done, until := range p.waits {
		if until <= p.index {
			close(done)
			delete(p.waits, done)
		}
	}
}

// Index returns the current index.
func (p *Progress) Index() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.index
}

// Wait returns when the index has reached i, or with the error of ctx.
func (p *Progress) Wait(ctx context.Context, i uint64) error {
	reached, stop := p.wait(i)
	defer stop()
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// wait returns a channel that is closed when the index has reached i. The caller calls stop when it
// no longer waits.
func (p *Progress) wait(i uint64) (reached <-chan struct{}, stop func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	done := make(chan struct{})
	if p.index >= i {
		close(done)
		return done, func() {}
	}
	if p.waits == nil {
		p.waits = map[chan struct{}]uint64{}
	}
	p.waits[done] = i
	return done, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.waits, done)
	}
}

// Errors of this package. Callers never see an error of the raft package.
var (
	// ErrNotLeader means that this node does not lead. Nothing was proposed.
	ErrNotLeader = errors.New("this node is not the leader")
	// ErrNoLeader means that this node knows no leader. Nothing was proposed.
	ErrNoLeader = errors.New("the cluster has no leader now")
	// ErrUnknownOutcome means that a command may still be applied, or never. This node lost
	// leadership, or time ran out.
	ErrUnknownOutcome = errors.New("the outcome is unknown: leadership was lost or time ran out with the command under way")
	// ErrClosed means that the log is closed. A command that was under way has an unknown outcome.
	ErrClosed = errors.New("the store is closed")
)

// translate returns the error of this package for an error of raft. After ErrEnqueueTimeout,
// nothing was proposed, because we do not set BatchApplyCh. After ErrLeadershipLost, the entry may
// still be committed.
func translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return ErrNotLeader
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrAbortedByRestore):
		return ErrUnknownOutcome
	case errors.Is(err, raft.ErrRaftShutdown):
		return ErrClosed
	default:
		// For example, the disk refuses the log. Raft then steps down, and the entry may have
		// reached other members.
		return fmt.Errorf("%w (%v)", ErrUnknownOutcome, err)
	}
}
