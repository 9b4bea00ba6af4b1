// Package node runs one node of a cluster. Node.steps lists its parts in the order in which they
// start and stop.
package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/node/acme"
	"github.com/tollgate/tollgate/node/listener"
	"github.com/tollgate/tollgate/node/ratelimit"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/telemetry/tracing"
	"github.com/tollgate/tollgate/store"
)

// Node is a running node.
type Node struct {
	cfg      Config
	registry *prometheus.Registry

	proxyListener *listener.Listener
	adminListener net.Listener
	httpListener  net.Listener // nil: there is none
	linkListener  net.Listener // nil: there is none
	transport     *cluster.Transport
	others        *cluster.Others
	store         *store.Store
	links         *link.Links // nil: there are no other regions
	cluster       *cluster.Cluster
	proxy         *proxy.Proxy
	admin         *http.Server
	domains       *domains
	limits        *ratelimit.Service

	// ordered are the certificates that the cluster orders; nil: it orders none.
	ordered atomic.Pointer[acme.Certificates]

	rateLimitAddr, rateLimitHTTPAddr string
	events                           *events

	// prepared is closed when all parts exist that local needs.
	prepared chan struct{}

	calls *reqstats.Recorder
	stats *stats.Stats

	accessLog *accesslog.Log  // nil: there is none
	tracer    *tracing.Tracer // nil: there are no traces

	secrets secrets
	files   []*watchedFiles // with secrets

	mu          sync.Mutex
	phase       phase
	started     []startedStep // steps that have started, in their order
	refusal     string        // why the cluster does not accept this node
	joinFailure string        // why this node could not join a cluster

	listeningSince time.Time // when the cluster port was opened

	stoppingStep atomic.Value // string: the step that is stopping now

	// failed is closed when a part of the node has failed for good. failure is the reason.
	failed    chan struct{}
	failOnce  sync.Once
	failure   error
	closeOnce sync.Once
	closeErr  error
}

// phase is a phase in the life of a node.
type phase int

const (
	starting phase = iota
	serving        // the client port is open
	stopping
)

// step starts a part of a node. The function that it returns stops the part.
type step struct {
	name  string
	start func() (stop func(context.Context) error, err error)
	// stopWithin is the time that the part has to stop after the drain timeout. All of them
	// together are shorter than StopGrace.
	stopWithin time.Duration
}

// steps returns the parts in the order in which they start. They stop in the reverse order.
func (n *Node) steps() []step {
	return []step{
		// First, so that a node with an unreadable or public secret never listens.
		{"secrets", n.watchSecrets, 100 * time.Millisecond},
		// Early, because a port may be in use.
		{"listeners", n.openListeners, 200 * time.Millisecond},
		// Before the data plane, which writes to both until it has stopped. They write the rest
		// when no client waits for this node any more.
		{"access log", n.openAccessLog, 100 * time.Millisecond},
		{"traces", n.openTraces, 100 * time.Millisecond},
		// Before everything that reads or changes the state.
		{"store", n.openStore, 1000 * time.Millisecond},
		// Before the cluster, which asks other regions until it has stopped.
		{"links", n.openLinks, 50 * time.Millisecond},
		// It decides calls and knows the other nodes. It stops after all calls of this node, and
		// hands over leadership last.
		{"cluster", n.openCluster, 1500 * time.Millisecond},
		// After the store, which reports what happens to quotas.
		{"events", n.openEvents, 50 * time.Millisecond},
		{"usage webhook", n.openUsageHook, 50 * time.Millisecond},
		// Before the data plane, so that the last calls count, too.
		{"statistics", n.openStats, 200 * time.Millisecond},
		// Before the admin API and the client port, which use it. The client port also stops it.
		{"data plane", n.makeProxy, 0},
		// Early, so that /healthz and /readyz answer while the other parts start and stop.
		{"admin", n.openAdmin, 250 * time.Millisecond},
		// Before the client port, which needs them for its first connection. The leader stops
		// ordering before it hands over leadership.
		{"certificates", n.openCertificates, 100 * time.Millisecond},
		// The port stays closed until the node is ready. Its calls end first when the node stops.
		{"clients", n.openClients, 250 * time.Millisecond},
		// After the client port, to which it redirects clients.
		{"redirects", n.openRedirects, 100 * time.Millisecond},
		// It answers other gateways, and refuses calls until the node is ready.
		{"rate limits", n.openRateLimits, 100 * time.Millisecond},
		// After the proxy and the rate limit service, which get the live documents.
		{"domains", n.openDomains, 100 * time.Millisecond},
		// Last, because it opens the client port when the node is a member and has caught up.
		{"membership", n.openMembership, 250 * time.Millisecond},
	}
}

// Open starts a node. It returns when the ports of the node answer. The node may then still join
// its cluster or catch up: /readyz and Ready report when it is ready. ctx limits the start.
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

// Done returns a channel that is closed when a part of the node has failed for good. Err returns
// the reason. The caller should then close the node.
func (n *Node) Done() <-chan struct{} { return n.failed }

// Err returns why the node has failed; nil while Done is open.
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

// ProxyAddr returns the address of the client port, with the real port instead of 0.
func (n *Node) ProxyAddr() string { return n.proxyListener.Addr().String() }

// AdminAddr returns the address of the admin port, with the real port instead of 0.
func (n *Node) AdminAddr() string { return n.adminListener.Addr().String() }

// AdminURL returns the URL of the admin API for programs on this machine.
func (n *Node) AdminURL() string { return n.cfg.adminScheme() + "://" + n.AdminAddr() }

// ClusterAddr returns the address of the cluster port, with the real port instead of 0.
func (n *Node) ClusterAddr() string { return n.transport.Addr() }

// Cluster returns the cluster part of the node, for tests and benchmarks.
func (n *Node) Cluster() *cluster.Cluster { return n.cluster }

// Store returns the replica of the node, for tests and benchmarks.
func (n *Node) Store() *store.Store { return n.store }

// Ready reports whether all checks of /readyz pass.
func (n *Node) Ready() bool {
	_, ready := control{n}.Ready()
	return ready
}

// AwaitServed waits until the node serves everything that was deployed up to index.
func (n *Node) AwaitServed(ctx context.Context, index uint64) error {
	if err := n.store.WaitApplied(ctx, index); err != nil {
		return err
	}
	return n.domains.await(ctx, index)
}

// local answers requests of other members. It implements cluster.Local.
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

// advertise returns the address for others: the given one, or the one that the node listens on.
func advertise(given, listening string) string {
	if given != "" {
		return given
	}
	return listening
}

// Self returns this node as a member.
func (n *Node) Self() store.Member {
	return store.Member{
		ID:             n.cfg.ID,
		ClusterAddress: advertise(n.cfg.AdvertiseCluster, n.ClusterAddr()),
		AdminAddress:   advertise(n.cfg.AdvertiseAdmin, n.AdminAddr()),
		ProxyAddress:   advertise(n.cfg.AdvertiseListen, n.ProxyAddr()),
		Voter:          !n.cfg.Nonvoter,
	}
}

func (n *Node) openListeners() (func(context.Context) error, error) {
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

func listenError(flag, addr string, err error) error {
	return fmt.Errorf("--%s %s: cannot listen there: %w", flag, addr, err)
}

func (n *Node) openStore() (func(context.Context) error, error) {
	var err error
	n.others = cluster.NewOthers(n.transport, n.cfg.Clock)
	n.store, err = store.Open(store.Config{
		ID: n.cfg.ID, Dir: n.cfg.DataDir, Engine: store.Engine(n.cfg.LogStore),
		Network: n.transport.Raft(), Address: n.Self().ClusterAddress, Others: n.others,
		Logger: n.cfg.Logger, Clock: n.cfg.Clock, DiskTimeout: n.cfg.DiskTimeout, ElectionTimeout: n.cfg.ElectionTimeout, Registerer: n.registry,
	})
	if err != nil {
		return nil, fmt.Errorf("--data-dir %s: %w", n.cfg.DataDir, err)
	}
	if former, err := n.store.TakeOver(n.cfg.Version); err != nil {
		return nil, errors.Join(fmt.Errorf("--data-dir %s: %w", n.cfg.DataDir, err), n.store.Close())
	} else if former != "" {
		n.cfg.Logger.Info("the data of this node come from another release", "release", former, "now", n.cfg.Version)
	}
	n.registry.MustRegister(&quotas{n.store, func() int64 { return n.cfg.Clock().UnixMilli() }, n.cfg.DataPlane.MetricsEndpoints})
	n.transport.Serve(n.store)
	n.listeningSince = time.Now()
	go func() { // ends with the process, or when the store fails
		if err, failed := <-n.store.Failed(); failed {
			n.fail(err)
		}
	}()
	return func(context.Context) error { return n.store.Close() }, nil
}

func (n *Node) openCluster() (func(context.Context) error, error) {
	cfg := cluster.Config{
		ID: n.cfg.ID, Address: n.Self().ClusterAddress, Store: n.store, Transport: n.transport, Others: n.others, Local: local{n},
		Version: n.cfg.Version, CheckpointEvery: n.cfg.CheckpointEvery, UsageDays: n.cfg.UsageDays, QuotaWait: n.cfg.QuotaWait, Leases: n.cfg.leases(), Clock: n.cfg.Clock, Registerer: n.registry, Logger: n.cfg.Logger,
	}
	if n.links != nil {
		cfg.Region, cfg.Links = n.cfg.Links.Region, n.links
	}
	n.cluster = cluster.Open(cfg)
	return n.cluster.Close, nil
}

// StopGrace limits the time of a stop beyond LameDuck and DrainTimeout, even if a part hangs.
const StopGrace = 4500 * time.Millisecond

// hangInterval is the time that a part has after its deadline before the node leaves it behind.
const hangInterval = 250 * time.Millisecond

// startedStep is a step that has started, with the function that stops it.
type startedStep struct {
	step
	stop func(context.Context) error
}

// Close stops the node. First, /readyz reports that the node is not ready, and each response closes
// its connection. After LameDuck, the client port refuses connections. Then Close waits for running
// calls, returns leases and hands over leadership.
//
// After the deadline of ctx or the drain timeout, whichever comes first, Close stops without
// waiting. It leaves parts behind that hang, and names them in its error. So it always returns
// within LameDuck, DrainTimeout and StopGrace. It may be called twice.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() {
		wasServing := n.currentPhase() == serving
		n.setPhase(stopping)
		if wasServing {
			n.proxy.Leave()
			n.limits.Leave()
			n.lameDuck(ctx)
			n.refuseClients(ctx)
		}
		drainDeadline := time.Now().Add(n.cfg.DrainTimeout)
		lastDeadline := drainDeadline.Add(StopGrace)
		var errs []error
		for i := len(n.started) - 1; i >= 0; i-- {
			errs = append(errs, n.stop(ctx, n.started[i], drainDeadline, lastDeadline))
		}
		n.closeErr = errors.Join(errs...)
	})
	return n.closeErr
}

// lameDuck waits while the node still serves and /readyz reports that it stops. Load balancers then
// send new requests to other nodes.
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

// stop stops one part. The part may use the rest of the drain timeout, and has at least its own
// stopWithin, but no time after lastDeadline.
func (n *Node) stop(ctx context.Context, s startedStep, drainDeadline, lastDeadline time.Time) error {
	n.stoppingStep.Store(s.name)
	deadline := drainDeadline
	if own := time.Now().Add(s.stopWithin); own.After(deadline) {
		deadline = own
	}
	if deadline.After(lastDeadline) {
		deadline = lastDeadline
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- s.stop(ctx) }()
	hung := time.NewTimer(time.Until(deadline) + hangInterval)
	defer hung.Stop()
	select {
	case err := <-done:
		return err
	case <-hung.C:
		return fmt.Errorf("%s: hangs; it was left behind", s.name)
	}
}

// Stopping returns the name of the part that is stopping now; empty before Close.
func (n *Node) Stopping() string {
	name, _ := n.stoppingStep.Load().(string)
	return name
}
