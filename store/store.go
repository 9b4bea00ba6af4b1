// Package store is what the nodes of a cluster share: the state of the product
// (domains, quotas, members), as it comes of the commands in a log, and reads
// of it.
//
// See DESIGN.md.
package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/log"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
	"github.com/tollgate/tollgate/store/wire"
)

// keyClusterID is where a node keeps the cluster's ID beside the log.
var keyClusterID = []byte("TollgateClusterID")

// keyGeneration is where a node keeps the cluster's generation, from the second on.
var keyGeneration = []byte("TollgateClusterGeneration")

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

// What callers of a Store see of its log.
type (
	// Config is what a Store is opened with.
	Config = log.Config
	// Engine keeps the log on the disk.
	Engine = log.Engine
	// Network carries the log between nodes.
	Network = log.Network
	// Peer is a connection that Network.Accept gives.
	Peer = log.Peer
	// Server is one member of the cluster as the log knows it.
	Server = log.Server
	// Servers is the membership.
	Servers = log.Servers
	// Progress is an index that only grows, and that can be waited for.
	Progress = log.Progress
	// End is where a member's log ends.
	End = log.End
	// Others asks other members for what the log must know of them.
	Others = log.Others
)

// The engines.
const (
	BoltDB = log.BoltDB
	WAL    = log.WAL
)

// DefaultElectionTimeout is that of a Config that has none.
const DefaultElectionTimeout = log.DefaultElectionTimeout

// The log's errors.
var (
	ErrNotLeader      = log.ErrNotLeader
	ErrNoLeader       = log.ErrNoLeader
	ErrUnknownOutcome = log.ErrUnknownOutcome
	ErrClosed         = log.ErrClosed
	ErrDiskHung       = log.ErrDiskHung
)

// Store is one node's replica. All methods may be called at any time. Those of
// the log are its own: who leads, who is a member, what has been applied.
type Store struct {
	*log.Log

	cfg     Config
	machine *machine
	// raised are the rules that this node has been told to propose by.
	raised atomic.Uint32
	// large has room for the one change that is proposed in pieces.
	large   chan struct{}
	names   callerNames
	alerted callerNames // for NameAlerted

	mu        sync.Mutex
	clusterID string
	// generation is the cluster's; 0 is 1.
	generation uint64
}

// Open opens the replica in cfg.Dir, an empty one if there is none, and starts
// to take part in the cluster that its state names, if it names one.
func Open(cfg Config) (*Store, error) {
	cfg.Keys = [][]byte{keyClusterID, keyGeneration, keyRelease}
	l, err := log.Open(cfg)
	if err != nil {
		return nil, err
	}
	records, err := usage.Open(filepath.Join(cfg.Dir, usageDir), cfg.Logger)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	s := &Store{Log: l, cfg: cfg, large: make(chan struct{}, 1)}
	s.machine = newMachine(s.rememberClusterID, l.Fail)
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
			Help: "Log entry with the last change of the live domains. It is the same on all nodes that are up to date, unless a node started from a snapshot.",
		}, func() float64 { return float64(s.DeployedIndex()) }))
	}
	if err != nil {
		return nil, errors.Join(err, l.Close(), records.Close())
	}
	return s, nil
}

// Close stops taking part and closes the files. It is idempotent.
func (s *Store) Close() error {
	err := s.Log.Close()
	s.machine.checkpoints.wg.Wait()
	return errors.Join(err, s.machine.usage.Close())
}

// rememberClusterID keeps the ID that the log gave this node, and the generation, so
// that they are known before the log has been read the next time.
func (s *Store) rememberClusterID(id string, generation uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if generation > s.generation {
		if err := s.SetStable(keyGeneration, wire.AppendUints(nil, generation)); err != nil {
			s.cfg.Logger.Error("could not store the cluster's generation; it is read from the log again", "error", err)
		}
		s.generation = generation
	}
	if s.clusterID != "" {
		return
	}
	if err := s.SetStable(keyClusterID, []byte(id)); err != nil {
		s.cfg.Logger.Error("could not store the cluster's ID; it is read from the log again", "error", err)
	}
	s.clusterID = id
}

// ClusterID is the ID of the cluster this node belongs to; empty until known.
func (s *Store) ClusterID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clusterID
}

// Identity is what nodes of other clusters, and of other generations of this one, have
// another of: the cluster's ID, with its generation from the second on.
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

// generationMark stands between a cluster's ID and its generation.
const generationMark = "-g"

// Supersedes reports whether an identity is that of a later generation of a cluster.
func Supersedes(later, identity string) bool {
	id, a := splitIdentity(later)
	of, b := splitIdentity(identity)
	return id != "" && id == of && a > b
}

func splitIdentity(identity string) (id string, generation uint64) {
	if i := strings.LastIndex(identity, generationMark); i > 0 {
		if n, err := strconv.ParseUint(identity[i+len(generationMark):], 10, 64); err == nil && n > 1 {
			return identity[:i], n
		}
	}
	return identity, 1
}

// Bootstrap founds a cluster of this node alone. It fails on a replica that
// has state.
func (s *Store) Bootstrap() error {
	if s.Fresh() {
		s.rememberClusterID(uuid.NewString(), 0)
	}
	return s.Log.Bootstrap()
}

// RaiseIncarnation makes the incarnation greater than any that the replica has
// seen frames of: a directory that was put back from a copy has forgotten those
// since. It is for a replica that has caught up, before its first frame.
func (s *Store) RaiseIncarnation() error {
	return s.Log.RaiseIncarnation(read(s, func(st *state) uint64 {
		return max(st.quota.Incarnation(s.cfg.ID), st.slots.Incarnation(s.cfg.ID))
	}))
}

// TimeBehind is for how long cluster time stands still on a leader: until its clock has
// come to where that of a leader before it was. No window and no lease ends meanwhile. It
// is 0 on a node that does not lead.
func (s *Store) TimeBehind() time.Duration {
	stamp, err := s.Stamp()
	if err != nil {
		return 0
	}
	now := read(s, func(st *state) int64 { return st.quota.Now() })
	return max(0, time.Duration(now-stamp.Time)*time.Millisecond)
}

// Proposal is a command on its way into the log.
type Proposal struct{ *log.Proposal }

// Propose stamps the command with the cluster time and hands it to the log. It
// returns at once with a proposal to wait for, but for the first one of a term,
// which waits for the others' clocks; proposals of one leader are applied in the
// order they were made in.
func (s *Store) Propose(c Command) *Proposal {
	stamp, err := s.Stamp()
	if err != nil {
		return &Proposal{log.Rejected(err)}
	}
	c.Time, c.Term, c.Level = stamp.Time, stamp.Term, s.proposing()
	if c.Kind == KindBatches && c.Level >= Level3 || c.Kind == KindRegions {
		c.Ends = s.ends(c.Time)
	}
	return &Proposal{s.Log.Propose(c.Append(nil))}
}

// Wait returns the result of a committed and applied command. ErrNotLeader
// means that nothing was proposed; ErrUnknownOutcome, and ctx's end, that the
// command may or may not come to be applied.
func (p *Proposal) Wait(ctx context.Context) (Result, error) {
	res, err := p.Proposal.Wait(ctx)
	if err != nil {
		return Result{}, err
	}
	return res.(Result), nil
}

// Digest is the index of the newest applied command and a hash of the whole
// replicated state: replicas at equal index have equal digests.
func (s *Store) Digest() (index uint64, sum [sha256.Size]byte) { return s.machine.digest() }

// Applied is the index of the newest applied command.
func (s *Store) Applied() uint64 {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return s.machine.state.applied
}

// ReplicatedClusterID is the cluster's ID as the log says it; empty before the
// founder has written it.
func (s *Store) ReplicatedClusterID() string {
	return read(s, func(st *state) string { return st.clusterID })
}

// DeployedChanged has a value whenever the live domains may have changed since
// the last one was received. It is for one receiver.
func (s *Store) DeployedChanged() <-chan struct{} { return s.machine.deployed }

// DeployedIndex is the index of the log at which the live domains last changed.
func (s *Store) DeployedIndex() uint64 { return s.machine.deployedAt.Load() }

// Deployed lists the domains that are live, sorted by key.
func (s *Store) Deployed() []catalog.Entry {
	return read(s, func(st *state) []catalog.Entry { return st.catalog.Deployed() })
}

// Domains lists all domains, sorted by key.
func (s *Store) Domains() []catalog.Summary {
	return read(s, func(st *state) []catalog.Summary { return st.catalog.Summaries() })
}

// Domain is one domain; ok is false when there is none of that key.
func (s *Store) Domain(key string) (e catalog.Entry, ok bool) {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return s.machine.state.catalog.Entry(key)
}

// Deployable tells whether a draft could go live now: its errors are URLTakenError and
// LimitsError of the catalogue.
func (s *Store) Deployable(d *catalog.Draft) error { return s.machine.catalog().Deployable(d) }

// ObserveQuota tells o all counters, and from then on what changes of them.
func (s *Store) ObserveQuota(o QuotaObserver) { s.machine.watch(o) }

// OnQuotaEvents has what happens to quotas told, as commands are applied: tell is called
// under the state machine's lock, and must not block. Events of commands that are applied
// again, as a replica catches up, are told again.
func (s *Store) OnQuotaEvents(tell func([]quota.Event)) { s.machine.events.Store(&tell) }

// QuotaDomains lists the live domains that have quota conditions, sorted by key.
func (s *Store) QuotaDomains() []string {
	return read(s, func(st *state) []string { return st.quota.Domains() })
}

// Readings reads the quota conditions of a live domain out as of cluster time
// now, in milliseconds.
func (s *Store) Readings(key string, now int64) []quota.Reading {
	return read(s, func(st *state) []quota.Reading { return st.quota.Readings(key, now) })
}

// CallerReadings reads the conditions with By of a live domain out for one caller each, as
// of cluster time now, in ms; see quota.State.Callers.
func (s *Store) CallerReadings(key string, now int64, value func(quota.By) []byte) []quota.Reading {
	return read(s, func(st *state) []quota.Reading { return st.quota.Callers(key, now, value) })
}

// TopCallers reads out who comes first by an order in a live domain's conditions with By; see
// quota.Snapshot.Top. It goes through all callers, and holds nobody up.
func (s *Store) TopCallers(key string, now int64, n int, order func(*quota.Reading) float64) []quota.CallerReading {
	shot, _ := s.machine.snapshot()
	return shot.quota.Top(key, now, n, order)
}

// FirstCallers is TopCallers for some domains and one caller of each condition, by domain.
func (s *Store) FirstCallers(keys []string, now int64) map[string][]quota.CallerReading {
	if len(keys) == 0 {
		return nil
	}
	shot, _ := s.machine.snapshot()
	all := make(map[string][]quota.CallerReading, len(keys))
	for _, key := range keys {
		all[key] = shot.quota.Top(key, now, 1, quota.Nearest)
	}
	return all
}

// QuotaRule is a condition in force, found by its name. Of a period the time zone may be
// left out, where that leaves one.
func (s *Store) QuotaRule(key string, name quota.LimitName) (rule quota.Rule, ok bool) {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return s.machine.state.quota.Lookup(key, name)
}

// read runs f with the state held still.
func read[T any](s *Store, f func(*state) T) T {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return f(&s.machine.state)
}

// Member is a node as the cluster knows it: its name and where others reach its cluster port,
// admin API and clients' port.
type Member struct {
	ID             string `json:"id"`
	ClusterAddress string `json:"clusterAddress"`
	AdminAddress   string `json:"adminAddress"`
	ProxyAddress   string `json:"proxyAddress"`
	Voter          bool   `json:"voter"`
}

// Members are the members that have told where their listeners are, by ID.
func (s *Store) Members() map[string]Member {
	servers := s.Servers().List
	return read(s, func(st *state) map[string]Member {
		m := make(map[string]Member, len(st.members))
		for id, member := range st.members {
			m[id] = member
		}
		for _, server := range servers {
			if member, ok := m[server.ID]; ok {
				member.ClusterAddress, member.Voter = server.Address, server.Voter
				m[server.ID] = member
			}
		}
		return m
	})
}

// Caller finds who calls a domain with the API key of a digest: a consumer of the domain, or of a
// product. It waits for nothing; see catalog.Callers.ByKey.
func (s *Store) Caller(domain string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	return s.machine.callers.Load().ByKey(domain, key)
}

// CallerByClaim finds who calls a domain with a verified token of an issuer, a claim of which has
// that value: a consumer of a product. It waits for nothing; see catalog.Callers.ByClaim.
func (s *Store) CallerByClaim(domain, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess) {
	return s.machine.callers.Load().ByClaim(domain, issuer, claim, value)
}

// ConsumerOf is a domain's consumer of an ID; nil if there is none.
func (s *Store) ConsumerOf(domain, id string) *catalog.Consumer {
	return read(s, func(st *state) *catalog.Consumer { return st.catalog.Consumer(domain, id) })
}

// FindConsumers lists up to n consumers of a domain that are selected, sorted by ID. It holds
// nobody up.
func (s *Store) FindConsumers(domain string, by catalog.ConsumerSearch, n int) []*catalog.Consumer {
	return s.machine.catalog().FindConsumers(domain, by, n)
}

// Moving reports whether a move of consumers from a domain to a product has begun and is not complete.
func (s *Store) Moving(domain, product string) bool {
	return s.machine.catalog().Moving(domain, product)
}

// CountConsumers is the number of a domain's consumers.
func (s *Store) CountConsumers(domain string) (n int) {
	s.machine.catalog().EachConsumerOf(domain, func(*catalog.Consumer) bool {
		n++
		return true
	})
	return n
}

// PlanConsumerImport tells what a change of many consumers would do now; see catalog.State.PlanConsumerImport. It
// holds nobody up.
func (s *Store) PlanConsumerImport(domain string, list []catalog.ConsumerImport) (rest []catalog.ConsumerImport, changes []catalog.ConsumerImportChange, faults []catalog.ConsumerImportFault) {
	return s.machine.catalog().PlanConsumerImport(domain, list)
}

// keyRelease has the version that last opened the data.
var keyRelease = []byte("TollgateRelease")

// beforeNumbers names the releases that did not store their versions.
const beforeNumbers = "dde1f2a or older"

// TakeOver notes that this version uses the data from now on. It returns the version that used them
// before; "" if the data are new or were used by the same version.
func (s *Store) TakeOver(version string) (former string, err error) {
	stored, err := s.Stable(keyRelease)
	if err != nil || string(stored) == version {
		return "", err
	}
	if former = string(stored); former == "" && s.ClusterID() != "" {
		former = beforeNumbers
	}
	return former, s.SetStable(keyRelease, []byte(version))
}
