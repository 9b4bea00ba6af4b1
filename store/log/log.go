// Package log implements a replicated log on top of hashicorp/raft, including storage, snapshots and
// membership. It passes committed entries to a Machine and knows nothing about their contents.
//
// None of raft's types or errors are exposed.
package log

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// DefaultElectionTimeout is the default for Config.ElectionTimeout. A follower starts an election after one to
// two timeouts, and a pre-vote can take one more, so failover takes at most 0.9 s. Scheduling pauses on a busy
// two-core node are shorter than this timeout.
const DefaultElectionTimeout = 300 * time.Millisecond

const (
	// commitTimeout is how long an idle leader waits before it sends the commit index to followers. It delays a
	// deploy made through a follower.
	commitTimeout = 20 * time.Millisecond
	// transportTimeout is the timeout for an RPC to a member. It can add that much to the recovery from a
	// partition.
	transportTimeout = time.Second

	// These limits count entries, while those in snapshots.go count bytes.
	snapshotInterval  = 30 * time.Second
	snapshotThreshold = 16384
	trailingLogs      = 16384
	retainedSnapshots = 2
)

// Config configures a Log. All fields except Engine, Keys, Others, the timeouts and Registerer are
// required.
type Config struct {
	// ID is this node's name in the cluster.
	ID string
	// Dir is the directory for the log and snapshots.
	Dir string
	// Engine selects the storage engine. If it is empty, an existing log keeps its engine and a new one uses
	// BoltDB.
	Engine Engine
	// Keys lists every key that the caller passes to SetStable, so that their values can be verified, and
	// migrated to another engine.
	Keys    [][]byte
	Network Network
	// Address is where other members can reach Network.
	Address string
	// Others, if set, is used to query the other members.
	Others Others
	// Logger also receives raft's messages.
	Logger *slog.Logger
	// Clock supplies the timestamps while this node is the leader. The wall clock is read once per term and
	// then advanced monotonically, because leases expire by these timestamps.
	Clock func() time.Time
	// DiskTimeout is how long a write may take on the leader before Failed delivers ErrDiskHung. Zero disables
	// the check.
	DiskTimeout time.Duration
	// ElectionTimeout is how long a follower waits to hear from the leader before it starts an election. Zero
	// means DefaultElectionTimeout. A leader steps down after half that time without a quorum.
	ElectionTimeout time.Duration
	// Registerer, if set, receives the metrics. Two logs in one process need different labels (see
	// prometheus.WrapRegistererWith).
	Registerer prometheus.Registerer

	// wrapLog lets tests wrap the log store that raft sees.
	wrapLog func(raft.LogStore) raft.LogStore
	// bounds overrides defaultBounds in tests.
	bounds bounds
}

// Log is one node's replica of the log. It is safe for concurrent use, but methods that involve the cluster may
// be called only after Start.
type Log struct {
	cfg         Config
	incarnation atomic.Uint64
	fresh       bool
	hadOthers   atomic.Bool

	contents      Contents
	snapshotFiles *snapshotFiles

	db          engine
	snapshots   *snapshots
	recent      *tailCache
	disk        *disk
	network     *raftNetwork
	replication *replication
	// raft is set by Start. The running field holds the same value for goroutines that can run earlier, since
	// the transport asks for the members before NewRaft returns.
	raft    *raft.Raft
	running atomic.Pointer[raft.Raft]
	fsm     fsm
	stamps  *stamps
	timings timings

	stopOnce sync.Once
	stopped  raft.Future // set by stopRaft

	reloading sync.Mutex // held while raft's configuration is changed

	stalled        atomic.Int64
	earlyElections prometheus.Counter // counts elections started before the timeout
	failed         chan error         // buffered for one error

	observer    *raft.Observer
	observed    chan raft.Observation
	leaderMoved chan struct{}
	wg          sync.WaitGroup
	closed      chan struct{}
	closeOnce   sync.Once
	closeErr    error
}

// Open opens the files in cfg.Dir, creating them if necessary. Call Start to take part in the cluster.
func Open(cfg Config) (*Log, error) {
	if cfg.bounds == (bounds{}) {
		cfg.bounds = defaultBounds
	}

	l := &Log{
		cfg:     cfg,
		timings: newTimings(),
		earlyElections: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_raft_early_elections_total",
			Help: "Elections that this node started before --election-timeout because its connection to the leader closed.",
		}),
		observed:    make(chan raft.Observation, 64),
		leaderMoved: make(chan struct{}, 1),
		closed:      make(chan struct{}),
		failed:      make(chan error, 1),
	}
	l.stamps = newStamps(cfg.Clock, l.chooseTime)

	db, found, err := openVerified(cfg, l.Halt)
	if err != nil {
		return nil, err
	}
	l.contents = found.contents()
	l.snapshotFiles = found.snapshots
	l.db = &failStopEngine{engine: db, dir: cfg.Dir, fail: l.Fail}

	if err := l.readDir(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return l, nil
}

// readDir loads the snapshots and the stable store.
func (l *Log) readDir() error {
	var err error
	if l.snapshots, err = newSnapshots(l.snapshotFiles, l.limitTrailingLogs); err != nil {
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

// Start restores m from the latest snapshot and connects to any other members. It must be called only once.
func (l *Log) Start(m Machine) error {
	l.fsm.machine = m
	var entries raft.LogStore = l.db
	if l.cfg.wrapLog != nil {
		entries = l.cfg.wrapLog(entries)
	}
	l.disk = newDisk(entries, l.db, l.timings.fsync)
	recent, err := newTailCache(l.disk, l.cfg.bounds.memory)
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
		leads:      l.leads,
		follows:    l.isFollowerIn,
		disconnect: l.network.reset,
		clock:      l.disk.clock,
		closed:     l.closed,
		peers:      map[raft.ServerID]*peerProgress{},
		gates:      map[raft.ServerID]*gate{},
	}
	l.replication.TimeoutScale = 1 // a second per byte, which leaves a snapshot's timeout to InstallSnapshot

	r, err := raft.NewRaft(l.raftConfig(logger), &l.fsm, raftEntries{l.recent, l}, l.disk, l.snapshots, l.replication)
	if err != nil {
		err = l.snapshotFiles.explain(err, &l.fsm)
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
	l.wg.Go(l.yieldWhenSlow)
	l.wg.Go(l.watchTime)
	l.wg.Go(l.watchBounds)

	if err := l.register(); err != nil {
		return fmt.Errorf("registering the metrics: %w", err)
	}
	l.electAlone()
	return nil
}

// Close stops raft and closes the files. It is idempotent.
func (l *Log) Close() error {
	l.closeOnce.Do(func() {
		close(l.closed)
		if l.raft != nil {
			l.raft.DeregisterObserver(l.observer)
			l.closeErr = errors.Join(l.stopRaft().Error(), l.replication.Close())
			l.replication.CloseStreams()
		}

		l.wg.Wait()
		l.stamps.close()
		close(l.failed)
		l.closeErr = errors.Join(l.closeErr, l.db.Close())
	})
	return l.closeErr
}

// Bootstrap creates a cluster with this node as its only member. It fails if the node already has state.
func (l *Log) Bootstrap() error {
	err := l.raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{
		ID: raft.ServerID(l.cfg.ID), Address: raft.ServerAddress(l.cfg.Address),
	}}}).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return errors.New("this node already has state: a cluster can only be created from an empty data directory")
	} else if err != nil {
		return fmt.Errorf("creating the cluster: %w", err)
	}
	l.electAlone()
	return nil
}

// Snapshot takes a snapshot and truncates the log, keeping only the most recent entries.
func (l *Log) Snapshot() error {
	if err := l.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return fmt.Errorf("snapshot: %w", err)
	}
	return nil
}

// Fresh reports whether this node has no state.
func (l *Log) Fresh() bool { return l.fresh && l.raft.LastIndex() == 0 }

func (l *Log) raftConfig(logger hclog.Logger) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(l.cfg.ID)

	election := cmp.Or(l.cfg.ElectionTimeout, DefaultElectionTimeout)
	conf.HeartbeatTimeout = election
	conf.ElectionTimeout = election
	conf.LeaderLeaseTimeout = election / 2
	conf.CommitTimeout = commitTimeout

	conf.SnapshotInterval = snapshotInterval
	conf.SnapshotThreshold = snapshotThreshold
	conf.TrailingLogs = trailingLogs
	conf.ShutdownOnRemove = false // a removed node keeps serving its admin API
	conf.Logger = logger
	return conf
}

// configured returns the members in the latest configuration, or nil before raft has started.
func (l *Log) configured() []raft.Server {
	r := l.running.Load()
	if r == nil {
		return nil
	}
	f := r.GetConfiguration()
	if f.Error() != nil { // unreachable, since raft reads this from memory
		return nil
	}
	return f.Configuration().Servers
}

// leads reports whether this node is the leader in that term and id is still a member.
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

// Machine is the replicated state machine. Every member applies the same entries in the same order, so all of
// them reach the same state.
//
// The log calls its methods one at a time from its own goroutines, possibly before Start returns. Any other
// readers need a lock.
type Machine interface {
	// Apply applies a committed entry that was written in the given term. Its effect must depend only on the
	// state and the arguments, and it must not retain payload. On the proposing node, Proposal.Wait returns its
	// result. If it cannot decode payload it must apply nothing more, or this replica would silently diverge.
	Apply(index, term uint64, payload []byte) any
	// Snapshot captures the current state. It blocks Apply, so it must be fast even for a large state. The log
	// calls WriteTo once, at some later time, concurrently with Apply.
	Snapshot() io.WriterTo
	// Restore replaces the state with a snapshot and returns the snapshot's last index. If it fails, it must
	// leave the state unchanged.
	Restore(r io.Reader) (applied uint64, err error)
	// Time returns the latest timestamp that has been applied, in ms since the Unix epoch. Unlike the other methods,
	// it may be called at any time.
	Time() int64
}

// fsm adapts a Machine to raft.
type fsm struct {
	machine Machine
	// applied is the index of the latest applied entry.
	applied Progress
	// configured is the index of the latest committed membership, or 0 if that is unknown.
	configured atomic.Uint64
	// restoreErr is why the machine last rejected a snapshot. It may be read only while raft isn't running.
	restoreErr error
}

// Apply implements raft.FSM.
func (f *fsm) Apply(entry *raft.Log) any {
	res := f.machine.Apply(entry.Index, entry.Term, entry.Data)
	f.applied.Reach(entry.Index)
	return res
}

// StoreConfiguration implements raft.ConfigurationStore. It is the only way to learn a configuration's index,
// because GetConfiguration returns 0.
func (f *fsm) StoreConfiguration(index uint64, _ raft.Configuration) { f.configured.Store(index) }

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) { return snapshot{f.machine.Snapshot()}, nil }

// Restore implements raft.FSM.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	index, err := f.machine.Restore(r)
	if err != nil {
		f.restoreErr = err
		return fmt.Errorf("snapshot: %w", err)
	}
	f.configured.Store(0) // snapshots do not contain it
	f.applied.Reach(index)
	return nil
}

// snapshot is a captured state that has yet to be written.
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

// Progress is a monotonically increasing index that goroutines can wait on. Its zero value is ready to use.
type Progress struct {
	mu    sync.Mutex
	index uint64
	waits map[chan struct{}]uint64 // maps each waiter to its target index
}

// Reach advances the index to i. A lower i has no effect.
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

// Wait blocks until the index reaches i or ctx ends.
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

// wait returns a channel that is closed when the index reaches i. The caller must call the returned stop
// function when it is done waiting.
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

// These errors replace raft's, which callers never see.
var (
	// ErrNotLeader means that this node is not the leader, so nothing was proposed.
	ErrNotLeader = errors.New("this node is not the leader")
	// ErrNoLeader means that no leader is known, so nothing was proposed.
	ErrNoLeader = errors.New("the cluster currently has no leader")
	// ErrUnknownOutcome means that a command may or may not be applied, because this node lost leadership or
	// timed out.
	ErrUnknownOutcome = errors.New("the outcome is unknown: leadership was lost or time ran out with the command under way")
	// ErrClosed means that the log is closed. Any command in flight has an unknown outcome.
	ErrClosed = errors.New("the store is closed")
)

// translate maps a raft error to one of ours. ErrEnqueueTimeout guarantees that nothing was proposed, because
// BatchApplyCh is not set. After ErrLeadershipLost, the entry may still commit.
func translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader),
		errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return ErrNotLeader
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrAbortedByRestore):
		return ErrUnknownOutcome
	case errors.Is(err, raft.ErrRaftShutdown):
		return ErrClosed
	default:
		// If a disk write fails, for example, raft steps down, but the entry may already have reached other
		// members.
		return fmt.Errorf("%w (%v)", ErrUnknownOutcome, err)
	}
}
