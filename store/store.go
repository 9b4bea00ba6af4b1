// Package store implements the cluster's replicated state machine. It applies the commands in the Raft log to
// the shared state (APIs, consumers, quotas and members) and serves reads from the local replica.
//
// See DESIGN.md.
package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/log"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// keyClusterID is the stable store key for the cluster ID.
var keyClusterID = []byte("TollgateClusterID")

// keyGeneration is the stable store key for the cluster's generation. It is unset in the first generation.
var keyGeneration = []byte("TollgateClusterGeneration")

// stableKeys lists this package's keys in the stable store.
var stableKeys = [][]byte{keyClusterID, keyGeneration, keyRelease, keyBacklog}

func readGeneration(l interface {
	Stable(key []byte) ([]byte, error)
}) (uint64, error) {
	raw, err := l.Stable(keyGeneration)
	if err != nil || raw == nil {
		return 0, err
	}
	r := wire.NewReader(raw)
	n := r.Uint("generation", 1, math.MaxUint64)
	return n, r.Done()
}

// Aliases for the types of package log that appear in Store's API.
type (
	// Config configures a Store.
	Config = log.Config
	// Engine is a storage engine for the log.
	Engine = log.Engine
	// Network carries Raft traffic between nodes.
	Network = log.Network
	// Peer is a connection returned by Network.Accept.
	Peer = log.Peer
	// Server is a member in the Raft configuration.
	Server = log.Server
	// Servers is the Raft configuration.
	Servers = log.Servers
	// Progress is an increasing index that callers can wait on.
	Progress = log.Progress
	// End identifies the last entry in a member's log.
	End = log.End
	// Others queries other members on behalf of the log.
	Others = log.Others
)

// The storage engines.
const (
	BoltDB = log.BoltDB
	WAL    = log.WAL
)

// DefaultElectionTimeout is used if Config doesn't set an election timeout.
const DefaultElectionTimeout = log.DefaultElectionTimeout

// Errors from package log.
var (
	ErrNotLeader      = log.ErrNotLeader
	ErrNoLeader       = log.ErrNoLeader
	ErrUnknownOutcome = log.ErrUnknownOutcome
	ErrClosed         = log.ErrClosed
	ErrDiskHung       = log.ErrDiskHung
)

// Store is one node's replica of the shared state. It is safe for concurrent use. The embedded Log provides
// leadership, membership and progress.
type Store struct {
	*log.Log

	cfg     Config
	machine *machine
	// raised is the feature level set by RaiseLevel.
	raised atomic.Uint32
	// large is a semaphore that allows one multi-piece change at a time.
	large chan struct{}
	names callerNames

	mu        sync.Mutex
	clusterID string
	// generation is the cluster's generation. Zero means 1.
	generation uint64
}

// Open opens or creates the replica in cfg.Dir. If the replica already belongs to a cluster, it starts taking
// part in Raft.
func Open(cfg Config) (*Store, error) {
	cfg.Keys = stableKeys
	l, err := log.Open(cfg)
	if err != nil {
		return nil, err
	}
	records, err := openUsage(cfg.Dir, l.Contents(), cfg.Logger)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}

	s := &Store{Log: l, cfg: cfg, large: make(chan struct{}, 1)}
	s.machine = newMachine(s.rememberClusterID, l.Halt)
	s.machine.dir = cfg.Dir
	s.machine.usage = records

	id, err := l.Stable(keyClusterID)
	s.clusterID = string(id)
	if err == nil {
		s.generation, err = readGeneration(l)
	}
	if err == nil {
		err = l.Start(s.machine)
	}
	if err == nil && cfg.Registerer != nil {
		err = cfg.Registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tollgate_raft_deployed_index",
			Help: "Index of the log entry that last changed the live APIs. It is the same on all up-to-date nodes, unless one started from a snapshot.",
		}, func() float64 { return float64(s.DeployedIndex()) }))
	}
	if err != nil {
		return nil, errors.Join(err, l.Close(), records.Close())
	}
	return s, nil
}

// Close stops Raft and closes the files. It is idempotent.
func (s *Store) Close() error {
	err := s.Log.Close()
	s.machine.checkpoints.wg.Wait()
	return errors.Join(err, s.machine.usage.Close())
}

// rememberClusterID saves the cluster ID and generation in the stable store, so that they are available at the
// next start before the log is replayed.
func (s *Store) rememberClusterID(id string, generation uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if generation > s.generation {
		if err := s.SetStable(keyGeneration, wire.AppendUints(nil, generation)); err != nil {
			s.cfg.Logger.Error("cannot store the cluster's generation; it will be read from the log again", "error", err)
		}
		s.generation = generation
	}

	if s.clusterID != "" {
		return
	}
	if err := s.SetStable(keyClusterID, []byte(id)); err != nil {
		s.cfg.Logger.Error("cannot store the cluster's ID; it will be read from the log again", "error", err)
	}
	s.clusterID = id
}

// ClusterID returns this node's cluster ID, or "" if it is not known yet.
func (s *Store) ClusterID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clusterID
}

// Identity returns a string that distinguishes this cluster from other clusters, and this generation from the
// cluster's other generations. It is the cluster ID, plus a suffix from the second generation on.
func (s *Store) Identity() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return identityOf(s.clusterID, s.generation)
}

func identityOf(clusterID string, generation uint64) string {
	if generation < 2 || clusterID == "" {
		return clusterID
	}
	return fmt.Sprintf("%s%s%d", clusterID, generationMark, generation)
}

// generationMark separates the cluster ID from the generation.
const generationMark = "-g"

// Supersedes reports whether the first argument identifies a later generation of the same cluster as the
// second.
func Supersedes(later, identity string) bool {
	laterID, laterGeneration := splitIdentity(later)
	id, generation := splitIdentity(identity)
	return laterID != "" && laterID == id && laterGeneration > generation
}

func splitIdentity(identity string) (id string, generation uint64) {
	if i := strings.LastIndex(identity, generationMark); i > 0 {
		if n, err := strconv.ParseUint(identity[i+len(generationMark):], 10, 64); err == nil && n > 1 {
			return identity[:i], n
		}
	}
	return identity, 1
}

// Bootstrap creates a single-node cluster. It fails if the replica already has state.
func (s *Store) Bootstrap() error {
	if s.Fresh() {
		s.rememberClusterID(uuid.NewString(), 0)
	}
	return s.Log.Bootstrap()
}

// RaiseIncarnation raises this node's incarnation above any that appears in the replicated state. That matters
// if the data directory was restored from a copy and has forgotten later incarnations. Call it after the
// replica has caught up and before sending the first batch.
func (s *Store) RaiseIncarnation() error {
	return s.Log.RaiseIncarnation(read(s, func(st *state) uint64 {
		return max(st.quota.Incarnation(s.cfg.ID), st.slots.Incarnation(s.cfg.ID))
	}))
}

// TimeBehind returns how long cluster time will stay frozen because this leader's clock is behind a previous
// leader's. No window or lease expires in the meantime. It returns 0 on a follower.
func (s *Store) TimeBehind() time.Duration {
	stamp, err := s.Stamp()
	if err != nil {
		return 0
	}
	return max(0, time.Duration(s.LogTime()-stamp.Time)*time.Millisecond)
}

// LogTime returns the cluster time of the latest entry that this replica has applied, in ms.
func (s *Store) LogTime() int64 { return s.machine.Time() }

// Proposal is a command that has been submitted to the log.
type Proposal struct{ *log.Proposal }

// Propose stamps a command with the cluster time and submits it to the log. It doesn't block, except that the
// first proposal in a term waits for the other members' clocks. A leader's proposals are applied in the order
// they were made.
func (s *Store) Propose(c Command) *Proposal {
	stamp, err := s.Stamp()
	if err != nil {
		return &Proposal{log.Rejected(err)}
	}

	c.Time = stamp.Time
	c.Term = stamp.Term
	c.Level = s.proposalLevel()
	if (c.Kind == KindBatches && c.Level >= Level3) || c.Kind == KindRegions {
		c.Ends = s.calendarEnds(c.Time)
	}
	return &Proposal{s.Log.Propose(c.Append(nil))}
}

// Wait blocks until the command has been applied, and returns its result. ErrNotLeader means that nothing was
// proposed. After ErrUnknownOutcome or a canceled ctx, the command may still be applied.
func (p *Proposal) Wait(ctx context.Context) (Result, error) {
	res, err := p.Proposal.Wait(ctx)
	if err != nil {
		return Result{}, err
	}
	return res.(Result), nil
}

// Digest returns the latest applied index and a hash of the replicated state. Replicas at the same index have
// the same hash.
func (s *Store) Digest() (index uint64, sum [sha256.Size]byte) { return s.machine.digest() }

// Applied returns the index of the latest applied command.
func (s *Store) Applied() uint64 {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return s.machine.state.applied
}

// ReplicatedClusterID returns the cluster ID from the log, or "" if the first leader has not written it yet.
func (s *Store) ReplicatedClusterID() string {
	return read(s, func(st *state) string { return st.clusterID })
}

// DeployedChanged returns a channel that is signaled whenever the live APIs may have changed. It supports only
// one receiver.
func (s *Store) DeployedChanged() <-chan struct{} { return s.machine.deployed }

// DeployedIndex returns the log index at which the live APIs last changed.
func (s *Store) DeployedIndex() uint64 { return s.machine.deployedAt.Load() }

// Deployed returns the live APIs, sorted by name.
func (s *Store) Deployed() []catalog.Entry {
	return read(s, func(st *state) []catalog.Entry { return st.catalog.Deployed() })
}

// APIs returns all APIs, sorted by name.
func (s *Store) APIs() []catalog.Summary {
	return read(s, func(st *state) []catalog.Summary { return st.catalog.Summaries() })
}

// API returns the API with the given name, if it exists.
func (s *Store) API(key string) (e catalog.Entry, ok bool) {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return s.machine.state.catalog.Entry(key)
}

// Deployable returns the error with which the catalog would reject a deploy of the draft now, if any.
func (s *Store) Deployable(d *config.Draft) error { return s.machine.catalog().Deployable(d) }

// URLOwner returns the name of the live API that has a public URL, or "" if the URL is free.
func (s *Store) URLOwner(url string) string {
	return read(s, func(st *state) string { return st.catalog.URLOwner(url) })
}

// ObserveQuota sends all current rules to o, and then notifies it of changes.
func (s *Store) ObserveQuota(o QuotaObserver) { s.machine.watch(o) }

// OnQuotaEvents sets the callback for quota events. It is called with the state machine's lock held, and must
// not block. Events are delivered again when a replica replays the log.
func (s *Store) OnQuotaEvents(notify func([]quota.Event)) { s.machine.events.Store(&notify) }

// Progress returns how far this replica has applied the log; see quota.State.Progress.
func (s *Store) Progress(node string, incarnation uint64) (entries, seq uint64) {
	s.machine.counting.RLock()
	defer s.machine.counting.RUnlock()
	return s.machine.state.quota.Progress(node, incarnation)
}

// ViewBulk returns a caller's state for the holder of a bulk lease; see quota.State.ViewBulk.
func (s *Store) ViewBulk(node string, incarnation uint64, item quota.Item) quota.BulkView {
	s.machine.counting.RLock()
	defer s.machine.counting.RUnlock()
	return s.machine.state.quota.ViewBulk(node, incarnation, item)
}

// LacksUntil returns how long a counter has too few units, according to this replica; see quota.State.LacksUntil.
func (s *Store) LacksUntil(item quota.Item, units uint32) (until, now int64) {
	s.machine.counting.RLock()
	defer s.machine.counting.RUnlock()
	return s.machine.state.quota.LacksUntil(item, units)
}

// HasBulkHolders reports whether any node holds a bulk lease.
func (s *Store) HasBulkHolders() bool {
	return read(s, func(st *state) bool { return st.quota.HasBulkHolders() })
}

// QuotaOwners returns the names of the live APIs that have quotas, sorted.
func (s *Store) QuotaOwners() []string {
	all := read(s, func(st *state) []string { return st.quota.Owners() })
	return slices.DeleteFunc(all, func(owner string) bool { return owner == quota.Budgets })
}

// Readings returns the status of a live API's quotas at cluster time now, in ms.
func (s *Store) Readings(key string, now int64) []quota.Reading {
	return read(s, func(st *state) []quota.Reading { return st.quota.Readings(key, now) })
}

// CallerReadings returns one caller's status under each of a live API's per-caller quotas, at the given cluster
// time in ms. See quota.State.Callers.
func (s *Store) CallerReadings(key string, now int64, value func(quota.By) []byte) []quota.Reading {
	return read(s, func(st *state) []quota.Reading { return st.quota.CallerViews(key, now, value) })
}

// TopCallers returns the top n callers of a live API's per-caller quotas; see quota.Snapshot.Top. It scans all
// callers, but doesn't block updates.
func (s *Store) TopCallers(key string, now int64, n int, order func(*quota.Reading) float64) []quota.CallerReading {
	snapshot, _ := s.machine.snapshot()
	return snapshot.quota.Top(key, now, n, order)
}

// FirstCallers returns the n callers that are closest to each per-caller limit, for each of the given APIs.
func (s *Store) FirstCallers(keys []string, now int64, n int) map[string][]quota.CallerReading {
	if len(keys) == 0 {
		return nil
	}

	snapshot, _ := s.machine.snapshot()
	all := make(map[string][]quota.CallerReading, len(keys))
	for _, key := range keys {
		all[key] = snapshot.quota.Top(key, now, n, quota.Nearest)
	}
	return all
}

// QuotaRules returns the deployed quotas of an API or product.
func (s *Store) QuotaRules(key string) []quota.Rule {
	return read(s, func(st *state) []quota.Rule { return st.quota.Rules(key) })
}

// QuotaRule finds a deployed quota by name. The time zone may be omitted if the name is unambiguous without it.
func (s *Store) QuotaRule(key string, name quota.LimitName) (rule quota.Rule, ok bool) {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return s.machine.state.quota.Lookup(key, name)
}

// read calls f with the read lock held.
func read[T any](s *Store, f func(*state) T) T {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return f(&s.machine.state)
}

// Member is a node's ID and its advertised cluster, admin and proxy addresses.
type Member struct {
	ID             string `json:"id"`
	ClusterAddress string `json:"clusterAddress"`
	AdminAddress   string `json:"adminAddress"`
	ProxyAddress   string `json:"proxyAddress"`
	Voter          bool   `json:"voter"`
}

// Members returns the members that have announced their addresses, by ID.
func (s *Store) Members() map[string]Member {
	servers := s.Servers().List
	return read(s, func(st *state) map[string]Member {
		m := make(map[string]Member, len(st.members))
		for id, member := range st.members {
			m[id] = member
		}
		for _, server := range servers {
			if member, ok := m[server.ID]; ok {
				member.ClusterAddress = server.Address
				member.Voter = server.Voter
				m[server.ID] = member
			}
		}
		return m
	})
}

// Caller finds the consumer of an API, or of a product that includes it, by API key digest. It takes no lock;
// see catalog.Callers.ByKey. Expiry goes by this node's clock, so that it also works during a partition.
func (s *Store) Caller(api string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	consumer, access := s.machine.callers.Load().ByKey(api, key)
	if access == catalog.KeyAllowed {
		if e := consumer.KeyExpiry(key); e != catalog.Never && e.Passed(s.now()) {
			return consumer, catalog.KeyExpired
		}
	}
	return consumer, access
}

// CallerByClaim finds a product's consumer by a claim in a verified token. It takes no lock; see
// catalog.Callers.ByClaim.
func (s *Store) CallerByClaim(api, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess) {
	return s.machine.callers.Load().ByClaim(api, issuer, claim, value)
}

// ConsumerOf returns an API's consumer by ID, or nil.
func (s *Store) ConsumerOf(owner, id string) *catalog.Consumer {
	return read(s, func(st *state) *catalog.Consumer { return st.catalog.Consumer(owner, id) })
}

// FindConsumers returns up to n matching consumers of an API, sorted by ID. It doesn't block updates.
func (s *Store) FindConsumers(owner string, search catalog.ConsumerSearch, n int) []*catalog.Consumer {
	return s.machine.catalog().FindConsumers(owner, search, n)
}

// Moving reports whether a move of consumers from an API to a product is in progress.
func (s *Store) Moving(api, product string) bool {
	return s.machine.catalog().Moving(api, product)
}

// CountConsumers returns the number of consumers that an API has.
func (s *Store) CountConsumers(owner string) (n int) {
	s.machine.catalog().EachConsumerOf(owner, func(*catalog.Consumer) bool {
		n++
		return true
	})
	return n
}

// PlanConsumerImport previews an import without blocking updates; see catalog.State.PlanConsumerImport.
func (s *Store) PlanConsumerImport(
	owner string, list []catalog.ConsumerImport,
) (rest []catalog.ConsumerImport, changes []catalog.ConsumerImportChange, faults []catalog.ConsumerImportFault) {
	return s.machine.catalog().PlanConsumerImport(owner, list)
}

// keyRelease is the stable store key for the version that last opened the data directory.
var keyRelease = []byte("TollgateRelease")

// unversionedRelease describes the releases that did not record their version.
const unversionedRelease = "dde1f2a or older"

// TakeOver records that this version now owns the data directory. It returns the previous version, or "" if the
// directory is new or the version is unchanged.
func (s *Store) TakeOver(version string) (former string, err error) {
	stored, err := s.Stable(keyRelease)
	if err != nil || string(stored) == version {
		return "", err
	}

	former = string(stored)
	if former == "" && s.ClusterID() != "" {
		former = unversionedRelease
	}
	return former, s.SetStable(keyRelease, []byte(version))
}
