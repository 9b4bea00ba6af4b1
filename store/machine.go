package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/usage"
)

// Result is what applying a command gave.
type Result struct {
	// Index is the command's place in the log: a reader that has waited for
	// it (Store.WaitApplied) sees its effect.
	Index uint64
	// Catalog is the result of a KindCatalog command.
	Catalog catalog.Result
	// Consumer is whether a KindConsumer command has changed something.
	Consumer bool
	// Restored is whether a KindRestore command has put a backup in.
	Restored bool
	// Batches has one result for each frame of a KindBatches command.
	Batches []quota.Result
	// Slots is the same for the frames about calls in flight.
	Slots []slots.Result
	// Region answers the question of a KindRegions command.
	Region quota.TransferResponse
	// Freed is whether a KindFreeSlots command has freed places.
	Freed bool
	// Err is why a command was refused and changed nothing, such as
	// catalog.ErrNotFound.
	Err error
}

// machine is the product's state in the log: a log.Machine. Readers come at any
// time.
type machine struct {
	// mu comes before the observer's lock (cluster/ledger), which is taken under it.
	mu    sync.RWMutex
	state state

	// observer is told of the quota's changes, under mu, in their order.
	observer QuotaObserver
	// slots is told of the changes of calls in flight, as observer is.
	slots SlotsObserver

	// deployed has a value whenever the live domains may have changed;
	// deployedAt is the index at which they last did.
	deployed   chan struct{}
	deployedAt atomic.Uint64
	// initialized is called, outside the lock, when the cluster's ID, or another
	// generation of it, becomes known.
	initialized func(clusterID string, generation uint64)
	// stopped is why nothing is applied any more, and fatal is told of it, once.
	stopped     error
	fatal       func(error)
	checkpoints *checkpoints
	// callers are those of state.catalog.
	callers atomic.Pointer[catalog.Callers]
	// events is told what happens to quotas; nil: nobody is.
	events atomic.Pointer[func([]quota.Event)]
	// wants is told of counters that need units of other regions; nil: nobody is.
	wants atomic.Pointer[func([]quota.Want)]
	// usage keeps the records; nil: nobody does. It is set before the first entry.
	usage *usage.Files
}

func newMachine(initialized func(string, uint64), fatal func(error)) *machine {
	m := &machine{fatal: fatal, checkpoints: newCheckpoints(), state: newState(), deployed: make(chan struct{}, 1), initialized: initialized, observer: nobody{}, slots: noSlots{}}
	m.callers.Store(m.state.catalog.Callers())
	return m
}

// QuotaObserver is told what a node's ledger must know of the counters. It is
// called as commands are applied, in their order, under the state machine's lock: it
// must not block, and must not call the store under a lock that it takes here.
type QuotaObserver interface {
	// RulesChanged: the rules of some domains, by key, are now these; none where a
	// domain has none. What is told at once may cost as much as a single one. Frames
	// may be of the version from now on.
	RulesChanged(changed map[string][]quota.Rule, v quota.Version)
	// Restored: the state is another. What was known of counters may be wrong; RulesChanged
	// follows.
	Restored()
	// PhasesChanged: these counters have entered a phase.
	PhasesChanged(changed []quota.Info)
}

// nobody observes.
type nobody struct{}

func (nobody) RulesChanged(map[string][]quota.Rule, quota.Version) {}
func (nobody) Restored()                                           {}
func (nobody) PhasesChanged([]quota.Info)                          {}

// observe tells the observer what a command has changed, which came by rules before.
func (m *machine) observe(res Result, before FeatureLevel) {
	switch {
	case res.Catalog.Deployed || res.Catalog.Deleted:
		m.tellRules(res.Catalog.Key)
	case m.state.level != before:
		m.tellRules()
	}
	if changed := m.state.quota.TakeChanges(); len(changed) > 0 {
		m.observer.PhasesChanged(changed)
	}
	if events := m.state.quota.TakeEvents(); len(events) > 0 {
		if tell := m.events.Load(); tell != nil {
			(*tell)(events)
		}
	}
	if wants := m.state.quota.TakeWants(); len(wants) > 0 {
		if tell := m.wants.Load(); tell != nil {
			(*tell)(wants)
		}
	}
}

// watch sets the observer, and first tells it everything.
func (m *machine) watch(o QuotaObserver) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.observer = o
	m.tellRules(m.state.quota.Domains()...)
}

// tellRules tells the observer the rules of domains.
func (m *machine) tellRules(keys ...string) {
	all := make(map[string][]quota.Rule, len(keys))
	for _, key := range keys {
		all[key] = m.state.quota.Rules(key)
	}
	m.observer.RulesChanged(all, m.state.level.quotas())
}

// Apply implements log.Machine. Committed bytes that cannot be decoded mean a
// damaged log or a log written by a newer version.
func (m *machine) Apply(index, term uint64, payload []byte) any {
	cmd, err := decode(payload)
	var unknown *unknownLevel
	if errors.As(err, &unknown) {
		unknown.where = fmt.Sprintf("the entry at index %d of the log", index)
		m.stop(unknown)
	} else if err != nil {
		panic(fmt.Sprintf("raft log index %d, term %d: %v", index, term, err))
	}
	m.mu.Lock()
	if m.stopped != nil {
		defer m.mu.Unlock()
		return Result{Err: m.stopped}
	}
	before := m.state.level
	var gone, inFlight []string
	if cmd.Kind == KindRestore {
		gone, inFlight = m.state.quota.Domains(), m.state.slots.Domains()
	}
	res := m.state.apply(index, term, &cmd)
	if res.Restored {
		m.observer.Restored()
		m.tellRules(append(gone, m.state.quota.Domains()...)...)
		m.replaceSlots(inFlight)
		m.callers.Store(m.state.catalog.Callers())
	}
	m.observe(res, before)
	if cmd.Kind == KindRegions && cmd.Region.ChangesOutlook() { // the ledger forgets which regions were unreachable
		m.tellRules()
	}
	m.observeSlots(res)
	m.record(index)
	m.mu.Unlock()
	if cmd.Kind == KindCheckpoint {
		m.checkpoints.take(index, m.copied)
	}
	if cmd.Kind == KindInit {
		m.initialized(cmd.ClusterID, 0)
	}
	if res.Catalog.Deployed || res.Catalog.Deleted || res.Restored {
		m.changed(index)
	}
	return res
}

// stop ends the applying: by an entry that this release must not apply, this replica
// would come to differ from the others.
func (m *machine) stop(err error) {
	m.mu.Lock()
	first := m.stopped == nil
	if first {
		m.stopped = err
	}
	m.mu.Unlock()
	if first {
		m.fatal(err)
	}
}

func (m *machine) changed(index uint64) {
	m.deployedAt.Store(index)
	select {
	case m.deployed <- struct{}{}:
	default: // one is pending already
	}
}

// Snapshot implements log.Machine. Before the log can forget the entries of the snapshot, their records
// are on the disk.
func (m *machine) Snapshot() io.WriterTo {
	s := m.copied()
	if whole, ok := s.(*snapshot); ok {
		return recorded{whole, m.usage}
	}
	return s
}

// copied is the state as of now, to be written at any time.
func (m *machine) copied() io.WriterTo {
	s, err := m.snapshot()
	if err != nil { // the log has gone on without it
		return unwritten{err}
	}
	return s
}

// snapshot is the state as of now. It takes the lock, as a writer, for next to
// nothing; what is done with it holds nobody up. The error is why the machine has
// stopped, if it has.
func (m *machine) snapshot() (*snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.snapshot(), m.stopped
}

// catalog is a copy of the catalogue as of now, for reading.
func (m *machine) catalog() *catalog.State {
	m.mu.Lock() // a copy changes what it is made of
	defer m.mu.Unlock()
	return m.state.catalog.Clone()
}

// unwritten is the snapshot of a machine that has stopped.
type unwritten struct{ err error }

func (u unwritten) WriteTo(io.Writer) (int64, error) { return 0, u.err }

// Restore implements log.Machine: it decodes the whole, then swaps.
func (m *machine) Restore(r io.Reader) (applied uint64, err error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return 0, err
	}
	s, err := decodeState(b)
	if err != nil {
		return 0, err
	}
	m.mu.Lock()
	gone, inFlight := m.state.quota.Domains(), m.state.slots.Domains()
	m.state = s
	m.observer.Restored()
	m.tellRules(append(gone, s.quota.Domains()...)...)
	m.replaceSlots(inFlight)
	m.callers.Store(s.catalog.Callers()) // last: a call with a new key must find the conditions of its owner
	m.mu.Unlock()
	if err := m.usage.Restored(s.applied); err != nil {
		m.fatal(fmt.Errorf("usage records: %w", err))
	}
	if s.clusterID != "" {
		m.initialized(s.clusterID, s.generation)
	}
	m.changed(s.applied)
	return s.applied, nil
}

// digest is the index of the newest command and a hash of the whole state. It
// holds nobody up.
func (m *machine) digest() (index uint64, sum [sha256.Size]byte) {
	s, _ := m.snapshot()
	h := sha256.New()
	_, _ = s.WriteTo(h) // a hash refuses nothing
	return s.applied, [sha256.Size]byte(h.Sum(nil))
}

// Checkpoint is the digest of the state at an index of the log: replicas at equal
// index have equal digests.
type Checkpoint struct {
	Index  uint64
	Digest [sha256.Size]byte
}

// keptCheckpoints is how many of the newest checkpoints a node remembers.
const keptCheckpoints = 8

// checkpoints works digests out beside Apply, one at a time.
type checkpoints struct {
	mu    sync.Mutex
	known []Checkpoint // the newest last
	busy  bool
	// changed is closed when known changes.
	changed chan struct{}
	took    time.Duration // the newest
	wg      sync.WaitGroup
}

func newCheckpoints() *checkpoints { return &checkpoints{changed: make(chan struct{})} }

// take works the digest of a copy of the state out. Where the one before is still
// under way, this node has none for the index.
func (c *checkpoints) take(index uint64, copied func() io.WriterTo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.busy {
		return
	}
	c.busy = true
	state := copied()
	c.wg.Go(func() {
		begin := time.Now()
		hash := sha256.New()
		_, err := state.WriteTo(hash)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.busy = false
		if err != nil { // a hash takes everything; a state that has stopped gives nothing
			return
		}
		c.took = time.Since(begin)
		if len(c.known) == keptCheckpoints {
			c.known = c.known[1:]
		}
		c.known = append(c.known, Checkpoint{index, [sha256.Size]byte(hash.Sum(nil))})
		close(c.changed)
		c.changed = make(chan struct{})
	})
}

// at is the checkpoint at an index, once it is worked out.
func (c *checkpoints) at(ctx context.Context, index uint64) (Checkpoint, error) {
	for {
		c.mu.Lock()
		known, changed := c.known, c.changed
		c.mu.Unlock()
		for _, k := range known {
			if k.Index == index {
				return k, nil
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return Checkpoint{}, ctx.Err()
		}
	}
}

// Checkpoint is this node's digest at the index of a KindCheckpoint command. It
// waits for it until ctx ends.
func (s *Store) Checkpoint(ctx context.Context, index uint64) (Checkpoint, error) {
	return s.machine.checkpoints.at(ctx, index)
}

// CheckpointCost is how long the newest digest took to work out.
func (s *Store) CheckpointCost() time.Duration {
	s.machine.checkpoints.mu.Lock()
	defer s.machine.checkpoints.mu.Unlock()
	return s.machine.checkpoints.took
}
