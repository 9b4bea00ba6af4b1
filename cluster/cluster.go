// Package cluster is a node's side of living with the others: the port between
// nodes, membership, and what is forwarded to the leader. Its ledger has the quota of
// calls decided.
//
// See DESIGN.md.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/concurrency"
	"github.com/tollgate/tollgate/cluster/ledger"
	"github.com/tollgate/tollgate/cluster/regions"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// protocol is the version of the calls between nodes.
const protocol = 1

// Config is what a Cluster is opened with; all fields but Region and Links are required.
type Config struct {
	// ID is this node's, Address where others reach its cluster port.
	ID, Address string
	// Store is this node's replica, opened on Transport.
	Store *store.Store
	// Transport is the node's cluster port; the Cluster serves on it and
	// leaves closing it to its owner.
	Transport *Transport
	// Others calls the other nodes, over Transport. Store was opened with it.
	Others *Others
	// Local answers the others for this node.
	Local Local
	// Region is the name of this region. Links lead to the other ones. Both are empty without --region.
	Region string
	Links  Links
	// Version is the program's, which members tell each other.
	Version string
	// CheckpointEvery is between two comparisons of all replicas, while this node
	// leads; 0 is 30 s.
	CheckpointEvery time.Duration
	// UsageDays is how many days this node keeps usage records; 0 is for ever.
	UsageDays int
	// QuotaWait is how long a call waits for its quota decision.
	QuotaWait time.Duration
	// Leases are the bounds of leases that this node sets while it leads.
	Leases quota.Params
	// Clock is the node's, as its Store has it.
	Clock func() time.Time
	// Registerer receives the cluster's metrics.
	Registerer prometheus.Registerer
	Logger     *slog.Logger
}

// Local is the rest of the node. Calls come from any goroutine, from Open on; until the
// node is far enough in its start, they return ErrStarting.
type Local interface {
	// AwaitServed returns once this node serves the domains as they are at an index of
	// the log.
	AwaitServed(ctx context.Context, index uint64) error
	// Stats is this node's part of Cluster.Stats. A *Refusal reaches the caller there.
	Stats(ctx context.Context, q StatsQuery) ([]byte, error)
	// Overview is this node's part of Cluster.Overview, without the ID.
	Overview(ctx context.Context) (Overview, error)
}

// Cluster is this node among the others. All methods may be called at any time
// from any goroutine.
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
	// respond answers a message of another region on the leader; nil if this node shares no quotas.
	respond func(ctx context.Context, from string, message []byte) ([]byte, error)

	leaderMoved *signal
	hint        hint
	astray      atomic.Bool // diverged is set
	// changes has a value while a change of the membership is under way here.
	changes chan struct{}

	mu       sync.Mutex
	removed  bool
	diverged string // why this node decides nothing any more

	resumeOnce sync.Once
	resumeErr  error

	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

// Open starts to answer the other nodes and to decide calls.
func Open(cfg Config) *Cluster {
	ctx, stop := context.WithCancel(context.Background())
	m := newMetrics(cfg.Registerer)
	c := &Cluster{
		cfg: cfg, store: cfg.Store, peers: cfg.Others.peers,
		merger: newMerger(cfg.Store, cfg.Leases, m), metrics: m,
		leaderMoved: newSignal(), changes: make(chan struct{}, 1), stop: stop,
	}
	c.ledger = ledger.Open(ledger.Config{
		Node: cfg.ID, Incarnation: cfg.Store.Incarnation(), Wait: cfg.QuotaWait, Leases: cfg.Leases,
		Sender: batchSender{c}, Relay: &relay{c: c}, Registerer: cfg.Registerer,
	})
	begin := time.Now()
	c.limiter = concurrency.Open(concurrency.Config{
		Node: cfg.ID, Wait: cfg.QuotaWait, Sender: batchSender{c},
		Now: func() time.Duration { return time.Since(begin) }, Ended: m.slotsLost.Inc,
	})
	registerMembership(cfg.Registerer, cfg.Transport, cfg.Store)
	cfg.Store.ObserveQuota(c.ledger)
	cfg.Store.ObserveSlots(c.limiter)
	c.server = grpc.NewServer(
		grpc.MaxRecvMsgSize(maxMessageBytes), grpc.MaxSendMsgSize(maxMessageBytes),
		grpc.ConnectionTimeout(handshakeTimeout), grpc.WaitForHandlers(true),
	)
	c.shareQuotas()
	clusterpb.RegisterClusterServer(c.server, &service{c: c})
	c.wg.Go(func() {
		if err := c.server.Serve(cfg.Transport.rpc); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			cfg.Logger.Debug("cluster port: rpc server ended", "error", err)
		}
	})
	c.wg.Go(func() { c.watchLeader(ctx) })
	c.wg.Go(func() { c.watchMembership(ctx) })
	c.wg.Go(func() { c.watchLevel(ctx) })
	c.wg.Go(func() { c.watchDigests(ctx) })
	c.wg.Go(func() { c.watchHolders(ctx) })
	c.wg.Go(func() { c.watchUsage(ctx) })
	c.wg.Go(func() { c.watchRecords(ctx) })
	return c
}

// Close gives back what this node holds and hands leadership over, unless ctx
// ends before, and stops answering other nodes. It is idempotent.
func (c *Cluster) Close(ctx context.Context) error {
	c.closeOnce.Do(func() {
		if c.regions != nil {
			c.regions.Close()
		}
		c.limiter.Close(ctx)
		c.ledger.Close(ctx)
		c.stepDown()
		c.stop()
		c.merger.close()
		c.server.Stop()
		c.closeErr = c.peers.close()
		c.wg.Wait()
	})
	return c.closeErr
}

// Take decides one call; see ledger.Ledger.Take.
func (c *Cluster) Take(call *quota.Request) (quota.Verdict, error) {
	if c.astray.Load() {
		return quota.Verdict{}, ledger.ErrUndecided
	}
	return c.ledger.Take(call)
}

// TakeEach decides several calls, each by itself; see ledger.Ledger.TakeEach.
func (c *Cluster) TakeEach(calls []*quota.Request, decided func(i int, v quota.Verdict, err error)) {
	if !c.astray.Load() {
		c.ledger.TakeEach(calls, decided)
		return
	}
	for i := range calls {
		decided(i, quota.Verdict{}, ledger.ErrUndecided)
	}
}

// GiveBack returns units that calls have used; see ledger.Ledger.GiveBack.
func (c *Cluster) GiveBack(ctx context.Context, call *quota.Request, window int64, units uint64) error {
	if c.astray.Load() {
		return ledger.ErrUndecided
	}
	return c.ledger.GiveBack(ctx, call, window, units)
}

// Standings is where a call stands; see ledger.Ledger.Standings.
func (c *Cluster) Standings(call *quota.Request, into []quota.Standing) []quota.Standing {
	return c.ledger.Standings(call, into)
}

// UseSignature uses a signature that is good once; see ledger.Ledger.UseSignature.
func (c *Cluster) UseSignature(domain string, signature []byte, at time.Time) (bool, error) {
	if c.astray.Load() {
		return false, ledger.ErrUndecided
	}
	return c.ledger.UseSignature(domain, signature, at)
}

// Resume makes this node's frames newer than those of any former life. It is to be
// called when the replica has caught up, before the first call is decided; later
// calls do nothing.
func (c *Cluster) Resume() error {
	c.resumeOnce.Do(func() {
		if c.resumeErr = c.store.RaiseIncarnation(); c.resumeErr == nil {
			c.ledger.Resume(c.store.Incarnation())
			c.limiter.Resume(c.store.Incarnation())
		}
	})
	return c.resumeErr
}

// watchLeader passes on that the leader moved, and does what a new leader of a
// new cluster has to do.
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

// nameCluster writes the cluster's ID into the log, as its first command. Only
// the founder can come to do it: nobody joins before.
func (c *Cluster) nameCluster(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	// What earlier leaders did must show before it is judged.
	if _, _, err := c.store.ReadIndex(ctx); err != nil || c.store.ReplicatedClusterID() != "" {
		return
	}
	id := c.store.ClusterID()
	if id == "" {
		id = uuid.NewString()
	}
	c.store.RaiseLevel(store.KnownLevels().Latest) // all members, who are this one, know them
	if _, err := c.store.Apply(ctx, store.Command{Kind: store.KindInit, ClusterID: id}); err != nil {
		c.cfg.Logger.Warn("could not name the cluster yet", "error", err)
	}
}

// changing begins a change of the membership on the leader; the caller calls
// done. Only a leader that can commit may begin one, once its replica shows
// what earlier leaders did.
func (c *Cluster) changing(ctx context.Context) (done func(), err error) {
	select {
	case c.changes <- struct{}{}:
	case <-ctx.Done():
		return nil, conflict("another change of the membership is under way: try again when it is done")
	}
	if _, _, err := c.store.ReadIndex(ctx); err != nil {
		<-c.changes
		return nil, err
	}
	return func() { <-c.changes }, nil
}

var (
	// ErrNotMember: the node that asks has left, or never joined, the cluster.
	ErrNotMember = errors.New("the node is not a member of the cluster")
	// ErrNoMember: the member that a change is about is none of the cluster's.
	ErrNoMember = errors.New("no such member")
	// ErrStarting: the node is not far enough in its start.
	ErrStarting = errors.New("the node is still starting")
	// errUnreachable: the peer did not answer; what was asked of it may or
	// may not have happened.
	errUnreachable = errors.New("the node did not answer")
)

// Rejection is a change of the cluster that was understood and refused: nothing
// was changed.
type Rejection struct {
	// Conflict is true for what contradicts the present state of the
	// cluster, false for what is wrong in itself.
	Conflict bool
	// Message says what is wrong and what would be right.
	Message string
}

func (r *Rejection) Error() string { return r.Message }

func reject(format string, args ...any) error {
	return &Rejection{Message: fmt.Sprintf(format, args...)}
}

func conflict(format string, args ...any) error {
	return &Rejection{Conflict: true, Message: fmt.Sprintf(format, args...)}
}

// wireCodes is how errors cross the wire, both ways. Codes that gRPC itself
// gives (Unavailable, DeadlineExceeded, …) are none of them.
var wireCodes = []struct {
	err  error
	code codes.Code
}{
	{store.ErrNotLeader, codes.FailedPrecondition},
	{store.ErrUnknownOutcome, codes.Aborted},
	// A peer that knows no leader does not lead. What was under way at a peer that
	// closes may have happened. Of two errors with one code, the first comes back.
	{store.ErrNoLeader, codes.FailedPrecondition},
	{store.ErrClosed, codes.Aborted},
	{catalog.ErrNotFound, codes.NotFound},
	{catalog.ErrPrecondition, codes.OutOfRange},
	{catalog.ErrNoConsumer, codes.NotFound}, // told apart by their text
	{catalog.ErrNoKey, codes.NotFound},
	{catalog.ErrNoRevision, codes.NotFound},
	{ErrNotMember, codes.PermissionDenied},
	{ErrNoMember, codes.DataLoss}, // a code that nothing else uses
}

// Refusals cross as these two codes, with their message.
const (
	codeRejected = codes.InvalidArgument
	codeConflict = codes.AlreadyExists
)

// toWire gives an error its code.
func toWire(err error) error {
	if err == nil {
		return nil
	}
	var r *Rejection
	if errors.As(err, &r) {
		if r.Conflict {
			return status.Error(codeConflict, r.Message)
		}
		return status.Error(codeRejected, r.Message)
	}
	for _, w := range wireCodes {
		if errors.Is(err, w.err) {
			return status.Error(w.code, err.Error())
		}
	}
	return status.Error(codes.Internal, err.Error())
}

// fromWire is the inverse of toWire; what never came from a peer's toWire is
// errUnreachable.
func fromWire(err error) error {
	if err == nil {
		return nil
	}
	st := status.Convert(err)
	switch st.Code() {
	case codeConflict:
		return &Rejection{Conflict: true, Message: st.Message()}
	case codeRejected:
		return &Rejection{Message: st.Message()}
	case codes.Internal:
		return errors.New(st.Message())
	}
	for _, w := range wireCodes {
		if st.Code() == codes.NotFound && w.code == codes.NotFound && st.Message() == w.err.Error() {
			return w.err
		}
	}
	for _, w := range wireCodes {
		if st.Code() == w.code {
			if st.Message() == w.err.Error() {
				return w.err
			}
			return fmt.Errorf("%w (%s)", w.err, st.Message())
		}
	}
	return fmt.Errorf("%w: %s", errUnreachable, st.Message())
}

// metrics is what the cluster counts of the frames on their way to the log; the
// ledger counts the rest of tollgate_quota_.
type metrics struct {
	batchRetries, entries, slotsLost prometheus.Counter
	entryBatches                     prometheus.Histogram
	diverged                         prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		batchRetries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_quota_frame_retries_total",
			Help: "Frames that the node sent again, for example because there was no leader.",
		}),
		entries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_quota_log_entries_total",
			Help: "On the leader: log entries with frames.",
		}),
		entryBatches: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tollgate_quota_log_entry_frames",
			Help:    "On the leader: frames in one log entry.",
			Buckets: prometheus.ExponentialBuckets(1, 2, 8),
		}),
	}
	m.diverged = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tollgate_state_diverged",
		Help: "1 if the replicated state of the node differs from that of the others. The node then decides no quotas. Report this as a bug.",
	})
	m.slotsLost = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "tollgate_in_flight_ended_total",
		Help: "Calls that the node has ended because the cluster did not hear the node, so that their places could go to others.",
	})
	reg.MustRegister(m.batchRetries, m.entries, m.slotsLost, m.entryBatches, m.diverged)
	return m
}

// registerMembership registers what is counted of the nodes themselves.
func registerMembership(reg prometheus.Registerer, t *Transport, s *store.Store) {
	reg.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tollgate_cluster_claims_total",
			Help: "Connections from nodes of another cluster that take this node for one of their own.",
		}, t.conflicts.total),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tollgate_raft_stalled_followers",
			Help: "On the leader: members that answer, but store no new log entries.",
		}, func() float64 { return float64(s.Stalled()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tollgate_cluster_time_behind_seconds",
			Help: "On the leader: time until its clock reaches the time of the cluster. Until then, no quota window ends, because a clock was far ahead.",
		}, func() float64 { return s.TimeBehind().Seconds() }),
	)
}
