package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/log"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/usage"
)

// Result is the result of applying a command.
type Result struct {
	// Index is the command's log index. A reader that waits for it with Store.WaitApplied sees the command's
	// effect.
	Index uint64
	// Catalog is the result of a KindCatalog command.
	Catalog catalog.Result
	// Changed lists the APIs and products that the command deployed or deleted.
	Changed []string
	// Rules lists further APIs whose rules the observer must fetch again, because their overrides have changed. It may
	// also contain quota.Budgets.
	Rules []string
	// Consumer is true if a KindConsumer command succeeded.
	Consumer bool
	// Restored is true if a KindRestore command succeeded.
	Restored bool
	// Batches holds one result per quota batch in a KindBatches command.
	Batches []quota.Result
	// Slots holds one result per concurrency batch.
	Slots []slots.Result
	// Region is the response to the transfer request in a KindRegions command.
	Region quota.TransferResponse
	// Freed is true if a KindFreeSlots command freed any slots.
	Freed bool
	// Refunds is the result of a KindRefund command.
	Refunds []Refunded
	// Losses is the result of a KindRefundLosses command.
	Losses *RefundedLosses
	// Err is set if the command was rejected without changing anything. An example is catalog.ErrNotFound.
	Err error
}

// machine is Tollgate's replicated state machine, and implements log.Machine. It can be read concurrently.
type machine struct {
	// mu must be acquired before the observer's lock (see cluster/ledger).
	mu    sync.RWMutex
	state state
	// counting is also held, after mu, while state.quota changes. Requests that use bulk leases read under this lock
	// alone, so they never wait for an observer or for a write to the usage files.
	counting sync.RWMutex

	// observer is notified of quota changes, in order and with mu held.
	observer QuotaObserver
	// slots is notified of concurrency slot changes in the same way.
	slots SlotsObserver

	// deployed is signaled whenever the live APIs or their secrets may have changed, and deployedAt is the index of the latest
	// such change. It is set under the lock, so anyone who has seen the new limits and then takes the lock sees it too.
	deployed   chan struct{}
	deployedAt atomic.Uint64
	// initialized is called without the lock when the cluster ID or a new generation becomes known.
	initialized func(clusterID string, generation uint64)
	// stopped is set once the machine can't apply any more entries. The fatal function is called once with that
	// error.
	stopped     error
	fatal       func(error)
	checkpoints *checkpoints
	// callers is state.catalog's caller index, for reading without the lock.
	callers atomic.Pointer[catalog.Callers]
	// events, if set, receives quota events.
	events atomic.Pointer[func([]quota.Event)]
	// expiring, if set, receives the warnings about expiring API keys.
	expiring atomic.Pointer[func(catalog.ExpiringKey)]
	// wants, if set, receives the counters that need units from other regions.
	wants atomic.Pointer[func([]quota.Want)]
	// dir is the data directory, for error messages.
	dir string
	// usage, if set, stores the usage records. It is set before the first entry is applied.
	usage *usage.Files
	// refunds holds the results of the latest refunds, oldest first, for the node that proposed them. It is guarded by mu.
	refunds []Result
}

func newMachine(initialized func(string, uint64), fatal func(error)) *machine {
	m := &machine{
		fatal:       fatal,
		checkpoints: newCheckpoints(),
		state:       newState(),
		deployed:    make(chan struct{}, 1),
		initialized: initialized,
		observer:    noQuotaObserver{},
		slots:       noSlots{},
	}
	m.callers.Store(m.state.catalog.Callers())
	return m
}

// QuotaObserver receives the quota changes that a node's ledger needs. Its methods are called in log order with
// the state machine's lock held, so they must not block. To avoid deadlock, the observer must never call the
// store while holding a lock that these methods acquire.
type QuotaObserver interface {
	// RulesChanged reports the new rules of some APIs, by name; an empty list means that the API has none. A
	// call for many APIs should cost about as much as a call for one. The argument v is the batch version to
	// use from now on.
	RulesChanged(changed map[string][]quota.Rule, v quota.Version)
	// Restored reports that the state has been replaced, so any cached counters may be wrong. A call to
	// RulesChanged follows.
	Restored()
	// PhasesChanged reports counters that have entered a new phase.
	PhasesChanged(changed []quota.Info)
}

// noQuotaObserver is the no-op QuotaObserver.
type noQuotaObserver struct{}

func (noQuotaObserver) RulesChanged(map[string][]quota.Rule, quota.Version) {}
func (noQuotaObserver) Restored()                                           {}
func (noQuotaObserver) PhasesChanged([]quota.Info)                          {}

// observe notifies the observers of a command's changes. The before argument is the feature level that was in
// effect before the command.
func (m *machine) observe(res Result, before FeatureLevel) {
	switch {
	case res.Changed != nil || res.Rules != nil:
		m.notifyRules(slices.Compact(slices.Concat(res.Changed, res.Rules))...)
	case m.state.level != before:
		m.notifyRules()
	}

	if changed := m.state.quota.TakeChanges(); len(changed) > 0 {
		m.observer.PhasesChanged(changed)
	}
	if events := m.state.quota.TakeEvents(); len(events) > 0 {
		if notify := m.events.Load(); notify != nil {
			(*notify)(events)
		}
	}
	if wants := m.state.quota.TakeWants(); len(wants) > 0 {
		if notify := m.wants.Load(); notify != nil {
			(*notify)(wants)
		}
	}
}

// watch sets the observer and sends it all current rules.
func (m *machine) watch(o QuotaObserver) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.observer = o
	m.notifyRules(m.state.quota.Owners()...)
}

// notifyRules sends the rules of the given APIs to the observer.
func (m *machine) notifyRules(keys ...string) {
	all := make(map[string][]quota.Rule, len(keys))
	for _, key := range keys {
		all[key] = m.state.quota.Rules(key)
	}
	m.observer.RulesChanged(all, m.state.level.quotas())
}

// Time implements log.Machine.
func (m *machine) Time() int64 {
	m.counting.RLock()
	defer m.counting.RUnlock()
	return m.state.quota.Now()
}

// Apply implements log.Machine. It stops the machine if a committed entry is corrupt or comes from a newer release.
func (m *machine) Apply(index, term uint64, payload []byte) any {
	cmd, err := decode(payload)
	var unknown *unknownLevelError
	if errors.As(err, &unknown) {
		unknown.where = fmt.Sprintf("log entry %d", index)
		m.stop(unknown)
	} else if err != nil {
		m.stop(log.DamagedEntry(m.dir, index, fmt.Errorf("term %d: %w", term, err)))
	}

	m.mu.Lock()
	if m.stopped != nil {
		defer m.mu.Unlock()
		return Result{Err: m.stopped}
	}

	before := m.state.level
	var oldQuotaOwners, oldSlotOwners []string
	if cmd.Kind == KindRestore {
		oldQuotaOwners = m.state.quota.Owners()
		oldSlotOwners = m.state.slots.Owners()
	}

	m.counting.Lock()
	res := m.state.apply(index, term, &cmd)
	m.counting.Unlock()

	if res.Restored {
		m.observer.Restored()
		m.notifyRules(append(oldQuotaOwners, m.state.quota.Owners()...)...)
		m.replaceSlots(oldSlotOwners)
		m.callers.Store(m.state.catalog.Callers())
	}
	m.observe(res, before)
	if cmd.Kind == KindRegions && cmd.Region.ChangesOutlook() { // the ledger forgets which regions were unreachable
		m.notifyRules()
	}
	m.observeSlots(res)
	if res.Consumer {
		m.observeKeys(&cmd.Consumer)
	}
	if cmd.Kind == KindRefund || cmd.Kind == KindRefundLosses {
		m.keepRefunds(res)
	}

	m.record(index)
	if res.Changed != nil || res.Restored || cmd.Kind == KindSecret {
		m.changed(index)
	}
	m.mu.Unlock()

	if cmd.Kind == KindCheckpoint {
		m.checkpoints.take(index, m.copied)
	}
	if cmd.Kind == KindInit {
		m.initialized(cmd.ClusterID, 0)
	}
	return res
}

// stop makes the machine ignore all further entries. Skipping just the unsupported entry would make this
// replica diverge from the others.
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
	default: // a signal is already pending
	}
}

// Snapshot implements log.Machine. The usage records are synced before the snapshot is written, because the log
// then discards the entries that produced them.
func (m *machine) Snapshot() io.WriterTo {
	s := m.copied()
	if whole, ok := s.(*snapshot); ok {
		return syncedSnapshot{whole, m.usage}
	}
	return s
}

// copied returns a copy of the current state that can be written later.
func (m *machine) copied() io.WriterTo {
	s, err := m.snapshot()
	if err != nil { // the log has moved past this state
		return failedSnapshot{err}
	}
	return s
}

// snapshot returns a copy-on-write copy of the state. It holds the write lock only briefly, and using the copy
// blocks nothing. The error is set if the machine has stopped.
func (m *machine) snapshot() (*snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counting.Lock()
	defer m.counting.Unlock()
	return m.state.snapshot(), m.stopped
}

// catalog returns a read-only copy of the catalog.
func (m *machine) catalog() *catalog.State {
	m.mu.Lock() // cloning modifies the source's copy-on-write state
	defer m.mu.Unlock()
	return m.state.catalog.Clone()
}

// failedSnapshot is the snapshot of a stopped machine, which always fails to write.
type failedSnapshot struct{ err error }

func (u failedSnapshot) WriteTo(io.Writer) (int64, error) { return 0, u.err }

// Restore implements log.Machine. It decodes the entire snapshot before replacing the state.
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
	oldQuotaOwners := m.state.quota.Owners()
	oldSlotOwners := m.state.slots.Owners()
	s.withdrawing = m.state.withdrawing
	m.counting.Lock()
	m.state = s
	m.counting.Unlock()

	m.observer.Restored()
	m.notifyRules(append(oldQuotaOwners, s.quota.Owners()...)...)
	m.replaceSlots(oldSlotOwners)
	m.callers.Store(s.catalog.Callers()) // last, so that a request with a new key finds its consumer's limits
	m.deployedAt.Store(s.applied)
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

// digest returns the latest applied index and a hash of the whole state, without blocking updates.
func (m *machine) digest() (index uint64, sum [sha256.Size]byte) {
	s, _ := m.snapshot()
	h := sha256.New()
	_, _ = s.WriteTo(h) // writing to a hash never fails
	return s.applied, [sha256.Size]byte(h.Sum(nil))
}

// Checkpoint is the digest of the state at a log index. All replicas must have the same digest at the same
// index.
type Checkpoint struct {
	Index  uint64
	Digest [sha256.Size]byte
}

// keptCheckpoints is how many recent checkpoints a node keeps.
const keptCheckpoints = 8

// checkpoints computes digests in the background, one at a time.
type checkpoints struct {
	mu    sync.Mutex
	known []Checkpoint // oldest first
	busy  bool
	// changed is closed when the known field changes.
	changed chan struct{}
	took    time.Duration // duration of the latest computation
	wg      sync.WaitGroup
}

func newCheckpoints() *checkpoints { return &checkpoints{changed: make(chan struct{})} }

// take starts computing the digest of a copy of the state. It skips this index if the previous computation is
// still running.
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
		if err != nil { // the machine has stopped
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

// at waits for the checkpoint at the given index.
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

// Checkpoint returns this node's digest at the index of a KindCheckpoint command, waiting for it until ctx is
// canceled.
func (s *Store) Checkpoint(ctx context.Context, index uint64) (Checkpoint, error) {
	return s.machine.checkpoints.at(ctx, index)
}

// CheckpointCost returns how long the latest digest took to compute.
func (s *Store) CheckpointCost() time.Duration {
	s.machine.checkpoints.mu.Lock()
	defer s.machine.checkpoints.mu.Unlock()
	return s.machine.checkpoints.took
}
