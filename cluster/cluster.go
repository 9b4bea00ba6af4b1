// Package cluster connects a node to its peers. It provides the cluster port, manages membership, forwards
// changes to the leader, and runs the node's quota ledger and concurrency limiter.
//
// See DESIGN.md.
package cluster

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/concurrency"
	"github.com/tollgate/tollgate/cluster/ledger"
	"github.com/tollgate/tollgate/cluster/regions"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/turns"
)

// protocol is the version of the RPC protocol between nodes.
const protocol = 1

// Config configures a Cluster. All fields except Region and Links are required.
type Config struct {
	// ID identifies this node, and Address is its advertised cluster address.
	ID, Address string
	// Store is this node's replica, opened on Transport.
	Store *store.Store
	// Transport is the node's cluster port. The Cluster serves RPCs on it, but the caller must close it.
	Transport *Transport
	// PeerClient is the RPC client that Store was opened with.
	PeerClient *PeerClient
	// Local handles peers' requests about this node.
	Local Local
	// Region is this region's name, and Links connects to the other regions. Both are empty without --region.
	Region string
	Links  Links
	// Version is the program version that this node reports to its peers.
	Version string
	// CheckpointEvery is the interval at which the leader compares the replicas. Zero means 30 s.
	CheckpointEvery time.Duration
	// UsageDays is how many days this node keeps usage records. Zero means forever.
	UsageDays int
	// QuotaWait is how long a request waits for a quota decision.
	QuotaWait time.Duration
	// Leases holds the lease parameters that this node uses while it is the leader.
	Leases quota.Params
	// NoBulkLeases keeps this node from taking bulk leases.
	NoBulkLeases bool
	// Clock is the node's clock, the same one that Store uses.
	Clock func() time.Time
	// Registerer receives the cluster's metrics.
	Registerer prometheus.Registerer
	Logger     *slog.Logger
}

// Local gives the cluster access to the rest of the node. Its methods may be called concurrently as soon as
// Open is called, and return ErrStarting until the node is ready for them.
type Local interface {
	// AwaitServed blocks until this node serves the configuration as of the given log index.
	AwaitServed(ctx context.Context, index uint64) error
	// Stats returns this node's part of Cluster.Stats. If it returns a *Rejection, Cluster.Stats passes that on
	// to its caller.
	Stats(ctx context.Context, q StatsQuery) ([]byte, error)
	// Rejections returns this node's part of Cluster.Rejections.
	Rejections(ctx context.Context, q RejectionsQuery) ([]byte, error)
	// Overview returns this node's part of Cluster.Overview, with Node left empty.
	Overview(ctx context.Context) (Overview, error)
}

// Cluster represents this node's membership in the cluster. It is safe for concurrent use.
type Cluster struct {
	cfg     Config
	store   *store.Store
	peers   *peers
	server  *grpc.Server
	merger  *merger
	ledger  *ledger.Ledger
	limiter *concurrency.Runner
	metrics *metrics
	regions *regions.Service // nil if this node shares no quotas
	// respond handles a message from another region on the leader. It is nil if this node shares no quotas.
	respond func(ctx context.Context, from string, message []byte) ([]byte, error)

	// turns is used while this node is the leader.
	turns turns.Board

	leaderMoved *signal
	hint        hint
	hasDiverged atomic.Bool // true once the diverged field is set
	lagging     atomic.Bool // true while slow writes keep the replica more than maxLag behind
	closing     atomic.Bool // true once peers can no longer count on this node for their quorum
	// changes is a semaphore that allows one membership change at a time.
	changes chan struct{}
	// usageWanted makes watchUsage start its next round early.
	usageWanted chan struct{}

	mu       sync.Mutex
	removed  bool
	diverged string // why this node has stopped deciding quotas

	resumed bool // only Resume uses it

	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

// Open starts serving peers and deciding quotas.
func Open(cfg Config) *Cluster {
	ctx, stop := context.WithCancel(context.Background())
	m := newMetrics(cfg.Registerer)
	c := &Cluster{
		cfg:         cfg,
		store:       cfg.Store,
		peers:       cfg.PeerClient.peers,
		merger:      newMerger(cfg.Store, cfg.Leases, m),
		metrics:     m,
		leaderMoved: newSignal(),
		usageWanted: make(chan struct{}, 1),
		changes:     make(chan struct{}, 1),
		stop:        stop,
	}

	var replica ledger.Replica
	if !cfg.NoBulkLeases {
		replica = cfg.Store
	}
	c.ledger = ledger.Open(ledger.Config{
		Node:        cfg.ID,
		Incarnation: cfg.Store.Incarnation(),
		Wait:        cfg.QuotaWait,
		Leases:      cfg.Leases,
		Paused:      c.hasBacklog(),
		Replica:     replica,
		Counts:      cfg.Store,
		Sender:      batchSender{c},
		Relay:       &relay{c: c},
		Registerer:  cfg.Registerer,
	})

	begin := time.Now()
	c.limiter = concurrency.Open(concurrency.Config{
		Node:   cfg.ID,
		Wait:   cfg.QuotaWait,
		Sender: batchSender{c},
		Now:    func() time.Duration { return time.Since(begin) },
		Ended:  m.slotsLost.Inc,
	})

	registerMembership(cfg.Registerer, cfg.Transport, cfg.Store)
	cfg.Store.ObserveQuota(c.ledger)
	cfg.Store.ObserveSlots(c.limiter)

	c.server = newRPCServer()
	c.shareQuotas()
	clusterpb.RegisterClusterServer(c.server, &service{c: c})
	c.wg.Go(func() {
		if err := c.server.Serve(cfg.Transport.rpc); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			cfg.Logger.Debug("cluster port: the RPC server stopped", "error", err)
		}
	})

	c.wg.Go(func() { c.watchLeader(ctx) })
	c.wg.Go(func() { c.watchMembership(ctx) })
	c.wg.Go(func() { c.probeDisk(ctx) })
	c.wg.Go(func() { c.watchLevel(ctx) })
	c.wg.Go(func() { c.watchDigests(ctx) })
	c.wg.Go(func() { c.watchHolders(ctx) })
	c.wg.Go(func() { c.watchUsage(ctx) })
	c.wg.Go(func() { c.watchRecords(ctx) })
	return c
}

// Close returns this node's leases and slots, transfers leadership and stops serving peers. If ctx is canceled,
// it skips the remaining graceful steps. It is idempotent.
func (c *Cluster) Close(ctx context.Context) error {
	c.closeOnce.Do(func() {
		if c.regions != nil {
			c.regions.Close()
		}

		committed, err := c.closeLimits(ctx)
		if committed { // a leader that cannot commit has no successor either
			c.stepDownInTime(ctx)
		}

		c.stop()
		c.merger.close()
		c.server.Stop()
		c.closeErr = errors.Join(err, c.peers.close())
		c.wg.Wait()
	})
	return c.closeErr
}

// Take checks a request against its quotas; see ledger.Ledger.Take.
func (c *Cluster) Take(request *quota.Request) (quota.Verdict, error) {
	if c.hasDiverged.Load() {
		return quota.Verdict{}, ledger.ErrUndecided
	}
	return c.ledger.Take(request)
}

// TakeEach checks several requests independently; see ledger.Ledger.TakeEach.
func (c *Cluster) TakeEach(requests []*quota.Request, decided func(i int, v quota.Verdict, err error)) {
	if !c.hasDiverged.Load() {
		c.ledger.TakeEach(requests, decided)
		return
	}
	for i := range requests {
		decided(i, quota.Verdict{}, ledger.ErrUndecided)
	}
}

// GiveBack refunds units that requests have used; see ledger.Ledger.GiveBack.
func (c *Cluster) GiveBack(ctx context.Context, request *quota.Request, window int64, units uint64) error {
	if c.hasDiverged.Load() {
		return ledger.ErrUndecided
	}
	return c.ledger.GiveBack(ctx, request, window, units)
}

// Standings returns the status of a request's quotas; see ledger.Ledger.Standings.
func (c *Cluster) Standings(request *quota.Request, into []quota.Standing) []quota.Standing {
	return c.ledger.Standings(request, into)
}

// Queues returns the counters for which a request may wait; see ledger.Ledger.Queues.
func (c *Cluster) Queues(request *quota.Request, into []quota.Queue) []quota.Queue {
	return c.ledger.Queues(request, into)
}

// UseSignature marks a single-use signature as used; see ledger.Ledger.UseSignature.
func (c *Cluster) UseSignature(api string, signature []byte, at time.Time) (bool, error) {
	if c.hasDiverged.Load() {
		return false, ledger.ErrUndecided
	}
	return c.ledger.UseSignature(api, signature, at)
}

// Resume submits what the node saved when it last stopped. It then starts a new incarnation, so that this process's
// batches supersede those of earlier ones. Call it from one goroutine, after the replica has caught up and before
// serving the first request. Any error but ErrBacklog is permanent. Once it has succeeded, further calls do nothing.
func (c *Cluster) Resume(ctx context.Context) error {
	if c.resumed {
		return nil
	}
	if err := c.submitBacklog(ctx); err != nil {
		return err
	}
	if err := c.store.RaiseIncarnation(); err != nil {
		return err
	}

	c.resumed = true
	c.ledger.Resume(c.store.Incarnation())
	c.limiter.Resume(c.store.Incarnation())
	if c.store.HoldsUnits(c.cfg.ID) {
		c.ledger.Announce()
	}
	return nil
}

// watchLeader broadcasts leader changes, and assigns the cluster ID when this node becomes a new cluster's
// first leader.
func (c *Cluster) watchLeader(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.store.LeaderMoved():
		}

		c.leaderMoved.notify()
		id, _ := c.store.Leader()
		c.ledger.Follow(id)
		c.cfg.Logger.Info("leader", "id", id, "term", c.store.Term())

		for c.store.IsLeader() && c.store.ReplicatedClusterID() == "" && ctx.Err() == nil {
			c.nameCluster(ctx)
		}
	}
}

// nameCluster writes the cluster ID to the log as its first command. Only the bootstrapping node ever does
// this, because no other node can join until it has.
func (c *Cluster) nameCluster(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()

	// Apply the entries of earlier leaders before checking for an ID.
	if _, _, err := c.store.ReadIndex(ctx); err != nil || c.store.ReplicatedClusterID() != "" {
		return
	}

	id := c.store.ClusterID()
	if id == "" {
		id = uuid.NewString()
	}

	c.store.RaiseLevel(store.KnownLevels().Latest) // this node is the only member
	if _, err := c.store.Apply(ctx, store.Command{Kind: store.KindInit, ClusterID: id}); err != nil {
		c.cfg.Logger.Warn("cannot assign the cluster ID yet", "error", err)
	}
}

// beginMembershipChange starts a membership change on the leader. It first confirms that this leader can commit and has
// applied the entries of earlier leaders. The caller must call the returned function when the change is done.
func (c *Cluster) beginMembershipChange(ctx context.Context) (done func(), err error) {
	select {
	case c.changes <- struct{}{}:
	case <-ctx.Done():
		return nil, conflict("another membership change is in progress: try again when it has finished")
	}

	if _, _, err := c.store.ReadIndex(ctx); err != nil {
		<-c.changes
		return nil, err
	}
	return func() { <-c.changes }, nil
}
