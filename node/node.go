// Package node wires the store, cluster, proxy and admin API into one running Tollgate node. Node.steps lists
// the components in startup order; they shut down in reverse.
package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/node/acme"
	"github.com/tollgate/tollgate/node/listener"
	"github.com/tollgate/tollgate/node/ratelimit"
	"github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/node/vault"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/telemetry/tracing"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config/currency"
)

// Node is a running gateway node.
type Node struct {
	cfg      Config
	registry *prometheus.Registry

	proxyListener *listener.Listener
	adminListener net.Listener
	httpListener  net.Listener // optional
	linkListener  net.Listener // optional
	transport     *cluster.Transport
	peers         *cluster.PeerClient
	store         *store.Store
	links         *link.Links // nil unless other regions are configured
	cluster       *cluster.Cluster
	proxy         *proxy.Proxy
	admin         *http.Server
	publisher     *publisher
	rateLimits    *ratelimit.Service

	// references knows which APIs refer to which secrets.
	references vault.References

	// acme manages the ACME certificates. It is nil if ACME is disabled.
	acme atomic.Pointer[acme.Certificates]

	rateLimitAddr, rateLimitHTTPAddr string
	events                           *events
	keyUses                          *keyUses

	// prepared is closed once all the components that the local type depends on exist.
	prepared chan struct{}

	recorder   *reqstats.Recorder
	stats      *stats.Stats
	rejections *rejections.Log

	accessLog *accesslog.Log  // nil if disabled
	tracer    *tracing.Tracer // nil if disabled

	secrets secrets
	files   []*watchedFiles // secret files to reload

	mu          sync.Mutex
	phase       phase
	started     []startedStep // in startup order
	rejection   rejection     // why the cluster rejects this node
	joinFailure string        // the latest join error

	listeningSince time.Time // when the cluster port was opened

	stoppingStep atomic.Value // the name of the step being stopped
	// losses holds the prepaid losses that the latest search has found.
	losses lossGauge
	// abortedAt is when the drain timeout aborted the remaining requests, if it did.
	abortedAt atomic.Pointer[time.Time]
	// announcing is set until the leader has accepted a restarted node, or has said that it is no longer a member.
	announcing atomic.Bool

	// failed is closed when a component fails permanently, and failure records the cause.
	failed    chan struct{}
	failOnce  sync.Once
	failure   error
	closeOnce sync.Once
	closeErr  error
	// units says which amounts of the live APIs and products are in dollars.
	units atomic.Pointer[currency.Index]
}

// phase is a stage of the node's lifecycle.
type phase int

const (
	starting phase = iota
	serving        // the client port is open
	stopping
)

// step starts one component and returns the function that stops it.
type step struct {
	name  string
	start func() (stopFunc, error)
	// stopWithin is the time the component gets to stop once the drain timeout has expired. The sum over all
	// steps must be less than StopGrace.
	stopWithin time.Duration
}

// stopFunc stops a component. The context carries the deadline for doing so.
type stopFunc func(context.Context) error

// runInBackground runs each task in its own goroutine. The returned function cancels the tasks and waits for them.
func runInBackground(tasks ...func(context.Context)) stopFunc {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for _, task := range tasks {
		wg.Go(func() { task(ctx) })
	}

	return func(context.Context) error {
		cancel()
		wg.Wait()
		return nil
	}
}

// steps returns the components in startup order. They stop in reverse order.
func (n *Node) steps() []step {
	return []step{
		// First, so that a node with an unreadable or world-readable secret never listens.
		{"secrets", n.watchSecrets, 100 * time.Millisecond},
		// Early, to fail fast if a port is in use.
		{"listeners", n.openListeners, 200 * time.Millisecond},
		// Before the data plane, which writes to the access log and the tracer until it stops. Both are flushed
		// once no client is waiting on this node.
		{"access log", n.openAccessLog, 100 * time.Millisecond},
		{"traces", n.openTraces, 100 * time.Millisecond},

		// Before anything that reads or changes the state.
		{"store", n.openStore, 1000 * time.Millisecond},
		// Before the cluster, which sends requests to other regions until it stops.
		{"links", n.openLinks, 50 * time.Millisecond},
		// The cluster decides quotas, so it stops after all requests have finished. Its last act is to transfer
		// leadership.
		{"cluster", n.openCluster, 1500 * time.Millisecond},

		// After the store, which emits the quota events.
		{"events", n.openEvents, 50 * time.Millisecond},
		{"usage webhook", n.openUsageHook, 50 * time.Millisecond},
		// Before the data plane, so that the final requests are counted.
		{"statistics", n.openStats, 150 * time.Millisecond},
		{"rejections", n.openRejections, 50 * time.Millisecond},
		// For the same reason. It sends its last batch only in the time that draining has left.
		{"key uses", n.openKeyUses, 0},

		// Before the admin API and the client port, which use it. The clients step shuts it down.
		{"data plane", n.makeProxy, 0},
		// Early, so that /healthz and /readyz respond while the remaining components start and stop.
		{"admin", n.openAdmin, 250 * time.Millisecond},

		// Before the client port, which needs certificates for its first connection. This position also makes a
		// leader stop ordering certificates before it transfers leadership.
		{"certificates", n.openCertificates, 100 * time.Millisecond},
		// The port stays closed until the node is ready. On shutdown, its requests drain before the components
		// above stop.
		{"clients", n.openClients, 250 * time.Millisecond},
		// After the client port, which is the redirect target.
		{"redirects", n.openRedirects, 100 * time.Millisecond},
		// The service rejects requests until the node is ready.
		{"rate limits", n.openRateLimits, 100 * time.Millisecond},

		// After the proxy and the rate limit service, to which it publishes the deployed APIs.
		{"domains", n.openPublisher, 100 * time.Millisecond},
		// Last, because it opens the client port once the node has joined and caught up.
		{"membership", n.openMembership, 250 * time.Millisecond},
	}
}

// Open starts a node and returns once it is listening. The node may still be joining its cluster or catching
// up, so use Ready or /readyz to find out when it can serve. ctx applies only to startup.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	n := &Node{cfg: cfg, registry: prometheus.NewRegistry(), prepared: make(chan struct{}), failed: make(chan struct{})}
	n.registerProcess()

	for _, s := range n.steps() {
		stop, err := s.start()
		if err == nil {
			err = ctx.Err()
		}
		if stop != nil {
			n.started = append(n.started, startedStep{s, stop})
		}
		if err != nil {
			return nil, errors.Join(err, n.Close(context.WithoutCancel(ctx)))
		}
	}
	return n, nil
}

// Done returns a channel that is closed when a component fails permanently. The caller should then check Err
// and close the node.
func (n *Node) Done() <-chan struct{} { return n.failed }

// Err returns the reason the node failed, or nil if Done is not yet closed.
func (n *Node) Err() error {
	select {
	case <-n.failed:
		return n.failure
	default:
		return nil
	}
}

func (n *Node) fail(err error) {
	n.failOnce.Do(func() {
		n.failure = err
		close(n.failed)
	})
}

// ProxyAddr returns the address that the client port is bound to.
func (n *Node) ProxyAddr() string { return n.proxyListener.Addr().String() }

// AdminAddr returns the address that the admin port is bound to.
func (n *Node) AdminAddr() string { return n.adminListener.Addr().String() }

// AdminURL returns the admin API's URL for local clients.
func (n *Node) AdminURL() string { return n.cfg.adminScheme() + "://" + n.AdminAddr() }

// ClusterAddr returns the address that the cluster port is bound to.
func (n *Node) ClusterAddr() string { return n.transport.Addr() }

// Cluster returns the node's cluster component, for tests and benchmarks.
func (n *Node) Cluster() *cluster.Cluster { return n.cluster }

// Store returns the node's replica, for tests and benchmarks.
func (n *Node) Store() *store.Store { return n.store }

// Ready reports whether all /readyz checks pass.
func (n *Node) Ready() bool {
	_, ready := control{n}.Ready()
	return ready
}

// AwaitServed waits until the node serves every deploy up to index.
func (n *Node) AwaitServed(ctx context.Context, index uint64) error {
	if err := n.store.WaitApplied(ctx, index); err != nil {
		return err
	}
	return n.publisher.await(ctx, index)
}

// local implements cluster.Local, which handles requests from other members.
type local struct{ n *Node }

// AwaitServed implements cluster.Local.
func (l local) AwaitServed(ctx context.Context, index uint64) error {
	if !l.n.isPrepared() {
		return cluster.ErrStarting
	}
	return l.n.AwaitServed(ctx, index)
}

func (n *Node) isPrepared() bool {
	select {
	case <-n.prepared:
		return true
	default:
		return false
	}
}

func (n *Node) setPhase(p phase) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.phase != stopping {
		n.phase = p
	}
}

func (n *Node) currentPhase() phase {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.phase
}

// advertise returns the configured advertise address, or else the listen address.
func advertise(given, listening string) string {
	if given != "" {
		return given
	}
	return listening
}

// Self returns this node's membership record.
func (n *Node) Self() store.Member {
	return store.Member{
		ID:             n.cfg.ID,
		ClusterAddress: advertise(n.cfg.AdvertiseCluster, n.ClusterAddr()),
		AdminAddress:   advertise(n.cfg.AdvertiseAdmin, n.AdminAddr()),
		ProxyAddress:   advertise(n.cfg.AdvertiseListen, n.ProxyAddr()),
		Voter:          !n.cfg.Nonvoter,
	}
}

func (n *Node) openListeners() (stopFunc, error) {
	network := n.cfg.Network
	var err error
	if n.proxyListener, err = listener.Hold(network.Listen, n.cfg.Listen); err != nil {
		return nil, listenError("listen", n.cfg.Listen, err)
	}
	if n.adminListener, err = network.Listen(n.cfg.Admin); err != nil {
		return n.closeListeners, listenError("admin", n.cfg.Admin, err)
	}

	if n.cfg.HTTPListen != "" {
		if n.httpListener, err = network.Listen(n.cfg.HTTPListen); err != nil {
			return n.closeListeners, listenError(flagHTTPListen, n.cfg.HTTPListen, err)
		}
	}
	if addr := n.cfg.Links.Listen; addr != "" {
		if n.linkListener, err = network.Listen(addr); err != nil {
			return n.closeListeners, listenError(flagLinkListen, addr, err)
		}
	}

	if err = n.issueCertificates(); err != nil {
		return n.closeListeners, err
	}
	if n.transport, err = cluster.Listen(network, n.cfg.Cluster, n.cfg.ID, n.secrets.authority, n.cfg.Logger); err != nil {
		return n.closeListeners, listenError("cluster", n.cfg.Cluster, err)
	}
	return n.closeListeners, nil
}

// closeListeners closes the listeners that are still open.
func (n *Node) closeListeners(context.Context) error {
	n.proxyListener.Close()
	if n.adminListener != nil {
		n.adminListener.Close()
	}
	if n.httpListener != nil {
		n.httpListener.Close()
	}
	if n.linkListener != nil {
		n.linkListener.Close()
	}
	if n.transport != nil {
		return n.transport.Close()
	}
	return nil
}

// listenError explains why the address in a flag could not be opened.
func listenError(flag, addr string, err error) error {
	remedy := ""
	errno, ok := errors.AsType[syscall.Errno](err)
	if ok {
		err = errno // the wrappers only repeat the address
	}

	switch errno {
	case syscall.EADDRINUSE:
		remedy = "; stop the process that is using the port, or choose another port"
	case syscall.EACCES:
		remedy = "; ports below 1024 require the CAP_NET_BIND_SERVICE capability"
	case syscall.EADDRNOTAVAIL:
		remedy = "; use one of this machine's addresses, or 0.0.0.0"
	}
	return fmt.Errorf("--%s %s: cannot listen: %w%s", flag, addr, err, remedy)
}

func (n *Node) openStore() (stopFunc, error) {
	var err error
	n.peers = cluster.NewPeerClient(n.transport, n.cfg.Clock)
	n.store, err = store.Open(store.Config{
		ID:              n.cfg.ID,
		Dir:             n.cfg.DataDir,
		Engine:          store.Engine(n.cfg.LogStore),
		Network:         n.transport.Raft(),
		Address:         n.Self().ClusterAddress,
		Others:          n.peers,
		Logger:          n.cfg.Logger,
		Clock:           n.cfg.Clock,
		DiskTimeout:     n.cfg.DiskTimeout,
		ElectionTimeout: n.cfg.ElectionTimeout,
		Registerer:      n.registry,
	})
	if err != nil {
		return nil, fmt.Errorf("--data-dir %s: %w", n.cfg.DataDir, err)
	}

	former, err := n.store.TakeOver(n.cfg.Version)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("--data-dir %s: %w", n.cfg.DataDir, err), n.store.Close())
	}
	if former != "" {
		n.cfg.Logger.Info("this node's data was written by a different release", "release", former, "now", n.cfg.Version)
	}

	n.registry.MustRegister(&quotaMetrics{
		store: n.store,
		now:   func() int64 { return n.cfg.Clock().UnixMilli() },
		limit: n.cfg.DataPlane.MetricsEndpoints,
	})

	n.transport.Serve(n.store)
	n.listeningSince = time.Now()
	go func() { // runs until the store fails or the process exits
		if err, failed := <-n.store.Failed(); failed {
			n.fail(err)
		}
	}()
	return func(context.Context) error { return n.store.Close() }, nil
}

func (n *Node) openCluster() (stopFunc, error) {
	cfg := cluster.Config{
		ID:              n.cfg.ID,
		Address:         n.Self().ClusterAddress,
		Store:           n.store,
		Transport:       n.transport,
		PeerClient:      n.peers,
		Local:           local{n},
		Version:         n.cfg.Version,
		CheckpointEvery: n.cfg.CheckpointEvery,
		UsageDays:       n.cfg.UsageDays,
		QuotaWait:       n.cfg.QuotaWait,
		Leases:          n.cfg.leases(),
		NoBulkLeases:    n.cfg.NoBulkLeases,
		Clock:           n.cfg.Clock,
		Registerer:      n.registry,
		Logger:          n.cfg.Logger,
	}

	if n.links != nil {
		cfg.Region = n.cfg.Links.Region
		cfg.Links = n.links
	}
	n.cluster = cluster.Open(cfg)
	return n.closeCluster, nil
}

// closeCluster first lets the requests that were aborted at the drain timeout notice that, and settle their costs.
func (n *Node) closeCluster(ctx context.Context) error {
	if aborted := n.abortedAt.Load(); aborted != nil {
		sleep(ctx, time.Until(aborted.Add(upstream.AbortTime)))
	}
	return n.cluster.Close(ctx)
}

// StopGrace is the most time that a shutdown can take beyond LameDuck and DrainTimeout, even if a component
// hangs.
const StopGrace = 4500 * time.Millisecond

// closeGrace is how long a component may always overrun its deadline before Close abandons it.
const closeGrace = 250 * time.Millisecond

// startedStep pairs a running step with its stop function.
type startedStep struct {
	step
	stop stopFunc
}

// Close shuts the node down gracefully. First /readyz starts failing and every response closes its connection.
// After LameDuck, the client port stops accepting connections. Close then drains in-flight requests, returns
// leases and transfers leadership.
//
// Draining ends at ctx's deadline or the drain timeout, whichever comes first. Components that hang are
// abandoned and named in the error, so Close always returns within the sum of LameDuck, DrainTimeout and
// StopGrace. It is idempotent.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() {
		wasServing := n.currentPhase() == serving
		n.setPhase(stopping)
		if wasServing {
			n.proxy.Leave()
			n.rateLimits.Leave()
			n.lameDuck(ctx)
			n.refuseClients(ctx)
		}

		drainDeadline := time.Now().Add(n.cfg.DrainTimeout)
		lastDeadline := drainDeadline.Add(StopGrace)
		var errs []error
		for i := len(n.started) - 1; i >= 0; i-- {
			errs = append(errs, n.stop(ctx, i, drainDeadline, lastDeadline))
		}
		n.closeErr = errors.Join(errs...)
	})
	return n.closeErr
}

// lameDuck keeps the node serving while /readyz fails, so that load balancers can move traffic to other nodes.
func (n *Node) lameDuck(ctx context.Context) {
	if n.cfg.LameDuck == 0 {
		return
	}

	n.stoppingStep.Store("lame duck")
	wait := time.NewTimer(n.cfg.LameDuck)
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-ctx.Done():
	case <-n.failed: // a failed node cannot serve
	}
}

// stop stops the component at index i of n.started. The component gets the rest of the drain timeout or its own
// stopWithin, whichever is longer. In either case, its time ends no later than lastDeadline. If it overruns, it is
// abandoned only once the remaining components need the time, because a busy machine is more likely than a hang.
func (n *Node) stop(ctx context.Context, i int, drainDeadline, lastDeadline time.Time) error {
	s := n.started[i]
	n.stoppingStep.Store(s.name)

	deadline := drainDeadline
	if earliest := time.Now().Add(s.stopWithin); earliest.After(deadline) {
		deadline = earliest
	}
	if deadline.After(lastDeadline) {
		deadline = lastDeadline
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- s.stop(ctx) }()

	spare := time.Until(lastDeadline)
	for _, remaining := range n.started[:i] {
		spare -= remaining.stopWithin
	}

	hung := time.NewTimer(max(time.Until(deadline)+closeGrace, spare))
	defer hung.Stop()
	select {
	case err := <-done:
		return err
	case <-hung.C:
		return fmt.Errorf("%s: timed out while stopping and was abandoned", s.name)
	}
}

// Stopping returns the name of the component being stopped, or "" before Close is called.
func (n *Node) Stopping() string {
	name, _ := n.stoppingStep.Load().(string)
	return name
}
