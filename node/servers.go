package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/net/netutil"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/server/subnet"
)

// Limits for admin connections. The slowest request, a join, is bounded by admin.DefaultJoinTimeout.
const (
	adminHeaderTimeout = 10 * time.Second
	adminReadTimeout   = 30 * time.Second
	adminIdleTimeout   = 2 * time.Minute
	adminMaxHeader     = 16 << 10
)

// openAdmin starts the admin API server.
func (n *Node) openAdmin() (func(context.Context) error, error) {
	stopping := make(chan struct{})
	cfg := admin.Config{Control: control{n}, Gatherer: n.registry, Logger: n.cfg.Logger, Clock: n.cfg.Clock, Parse: n.importOptions(), Stopping: stopping}
	if n.secrets.tokens.Load() != nil {
		cfg.Tokens = n.secrets.tokens.Load
	}
	if n.secrets.authority != nil {
		cfg.Peer = n.peer
	}
	n.admin = &http.Server{
		Handler:           admin.New(cfg),
		TLSConfig:         n.adminTLS(),
		ReadHeaderTimeout: adminHeaderTimeout, ReadTimeout: adminReadTimeout,
		IdleTimeout: adminIdleTimeout, MaxHeaderBytes: adminMaxHeader,
		ErrorLog: slog.NewLogLogger(n.cfg.Logger.Handler(), slog.LevelDebug),
	}
	n.admin.RegisterOnShutdown(sync.OnceFunc(func() { close(stopping) }))
	var wg sync.WaitGroup
	wg.Go(func() {
		serve := func() error { return n.admin.Serve(n.adminListener) }
		if n.admin.TLSConfig != nil {
			serve = func() error { return n.admin.ServeTLS(n.adminListener, "", "") }
		}
		if err := serve(); !errors.Is(err, http.ErrServerClosed) {
			n.fail(fmt.Errorf("admin listener %s: %w", n.AdminAddr(), err))
		}
	})
	return func(ctx context.Context) error {
		err := n.admin.Shutdown(ctx)
		if err != nil {
			err = n.admin.Close() // the deadline has passed
		}
		wg.Wait()
		return err
	}, nil
}

// makeProxy creates the data plane without starting to serve.
func (n *Node) makeProxy() (func(context.Context) error, error) {
	var err error
	cfg := n.cfg.DataPlane
	cfg.DrainTimeout = n.cfg.DrainTimeout
	cfg.Quota, cfg.Places, cfg.Keys, cfg.Logger, cfg.Registerer, cfg.TLS = n.cluster, n.cluster, n.store, n.cfg.Logger, n.registry, n.secrets.upstreams
	if n.secrets.clients.Load() != nil {
		cfg.ClientTLS = n.secrets.clients.Load
	}
	cfg.KeysDir, cfg.KeysAllowed = filepath.Join(n.cfg.DataDir, "keys"), n.checkTarget
	cfg.AccessLog, cfg.Stats, cfg.Usage = n.accessLog, n.calls, &customerUsage{n: n}
	cfg.KeyUsed, cfg.Rejected, cfg.Funds = n.keyUses.note, n.recordRejection, n.store
	cfg.Turns = n.cluster
	cfg.AwaitRoutes = n.awaitRoutes
	if n.tracer != nil { // avoid storing a typed nil in the interface
		cfg.Tracer = n.tracer
	}
	n.proxy, err = proxy.New(cfg)
	n.limits = n.newRateLimits()
	n.publisher = newPublisher(n.store, n.proxy, n.limits, n.vault(), &n.units, n.cfg.Logger)
	n.registry.MustRegister(certificateMetrics{n})
	close(n.prepared)
	return nil, err
}

// openClients starts the client port's accept loop. The port itself stays closed until watchReadiness opens it.
func (n *Node) openClients() (func(context.Context) error, error) {
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := n.proxy.Serve(n.proxyListener); err != nil {
			n.fail(fmt.Errorf("client listener %s: %w", n.ProxyAddr(), err))
		}
	})
	return func(ctx context.Context) error {
		err := n.proxy.Shutdown(ctx)
		if deadline, _ := ctx.Deadline(); ctx.Err() != nil {
			n.abortedAt.Store(&deadline)
		}
		wg.Wait()
		if err != nil && ctx.Err() != nil {
			n.cfg.Logger.Warn("aborted in-flight requests at the drain timeout", "drainTimeoutSeconds", n.cfg.DrainTimeout.Seconds())
			return nil
		}
		return err
	}, nil
}

// dialHTTP adapts the node's network to http.Transport.DialContext.
func dialHTTP(network cluster.Network) func(ctx context.Context, _, addr string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return network.Dial(ctx, addr) }
}

const (
	// watchInterval is how often the node checks whether it may serve clients.
	watchInterval = 50 * time.Millisecond
	// maxWarningInterval is the longest interval between warnings about a closed client port.
	maxWarningInterval = time.Hour
)

// firstWarning is how long the client port can stay closed before the reason is logged. Later warnings back off
// exponentially. Tests shorten it.
var firstWarning = 10 * time.Second

// watchReadiness opens the client port once the node has joined at its current address and caught up. It closes the
// port if the node is removed, if another cluster lists the node as a member, or if the node's replica diverges. Losing
// the leader does not close the port, because APIs without quotas work without a leader.
func (n *Node) watchReadiness(ctx context.Context) {
	open := false
	closedSince, nextWarning := time.Now(), firstWarning
	for {
		member, _ := n.cluster.Membership()
		mayServe := member && n.rejectionReason() == "" && n.membershipConflict() == "" && n.cluster.Diverged() == ""
		switch {
		case !open && mayServe && !n.isMoving() && n.caughtUp(ctx):
			if err := n.openClientPort(); err != nil {
				n.fail(err)
				return
			}
			open = true
		case open && !mayServe:
			open = false
			n.closeClientPort(ctx)
			n.cfg.Logger.Warn("the client port is closed", "reason", n.whyNotReady())
			closedSince, nextWarning = time.Now(), firstWarning
		case !open && time.Since(closedSince) > nextWarning:
			n.cfg.Logger.Warn("the client port is still closed", "reason", n.whyNotReady(), "seconds", int(time.Since(closedSince).Seconds()))
			nextWarning = min(2*nextWarning, nextWarning+maxWarningInterval)
		}
		if !pause(ctx, watchInterval) {
			return
		}
	}
}

func (n *Node) openClientPort() error {
	n.proxy.SetCluster(n.store.ClusterID())
	n.proxy.SetOpen(true) // before the first connection can arrive
	n.limits.SetOpen(true)
	if n.currentPhase() == stopping {
		return nil
	}
	if err := n.proxyListener.Open(); err != nil {
		return listenError("listen", n.ProxyAddr(), err)
	}
	n.setPhase(serving) // only now, because it makes /readyz succeed
	n.cfg.Logger.Info("ready", "id", n.cfg.ID, "proxy", n.ProxyAddr(), "admin", n.AdminAddr(), "cluster", n.ClusterAddr())
	return nil
}

// closeClientPort stops serving clients without stopping the node. Requests on existing connections fail with
// HTTP 503 (error 50301).
func (n *Node) closeClientPort(ctx context.Context) {
	n.setPhase(starting)
	n.proxy.SetOpen(false)
	n.limits.SetOpen(false)
	n.refuseClients(ctx)
}

// refuseClients makes the client port refuse new connections, so that clients try other nodes. Existing
// connections stay open.
func (n *Node) refuseClients(ctx context.Context) {
	if err := n.proxyListener.Shut(ctx); err != nil {
		n.fail(fmt.Errorf("client listener %s: %w", n.ProxyAddr(), err))
	}
}

// whyNotReady returns the failing /readyz checks as one line.
func (n *Node) whyNotReady() string {
	var why []string
	checks, _ := control{n}.Ready()
	for _, check := range checks {
		if check.Problem != "" {
			why = append(why, check.Name+": "+check.Problem)
		}
	}
	return strings.Join(why, "; ")
}

// Limits for the plain HTTP port, which only sends short responses.
const (
	redirectTimeout   = 5 * time.Second
	redirectMaxHeader = 16 << 10
	redirectMaxConns  = 1000
)

// openRedirects starts the plain HTTP port, which serves ACME challenges and redirects everything else to
// HTTPS.
func (n *Node) openRedirects() (func(context.Context) error, error) {
	if n.httpListener == nil {
		return nil, nil
	}
	handler := http.Handler(http.HandlerFunc(n.redirect))
	if ordered := n.ordered.Load(); ordered != nil {
		handler = ordered.Challenges(handler)
	}
	server := &http.Server{
		Handler: handler, ReadTimeout: redirectTimeout, WriteTimeout: redirectTimeout, MaxHeaderBytes: redirectMaxHeader,
		ErrorLog: slog.NewLogLogger(n.cfg.Logger.Handler(), slog.LevelDebug),
	}
	server.SetKeepAlivesEnabled(false)
	l := netutil.LimitListener(n.httpListener, redirectMaxConns)
	if n.cfg.DataPlane.ProxyProtocol {
		l = &proxyproto.Listener{Listener: l, ReadHeaderTimeout: redirectTimeout, ConnPolicy: n.proxyHeader}
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			n.fail(fmt.Errorf("--%s %s: %w", flagHTTPListen, n.httpListener.Addr(), err))
		}
	})
	return func(ctx context.Context) error {
		err := server.Shutdown(ctx)
		if err != nil {
			err = server.Close() // the deadline has passed
		}
		wg.Wait()
		return err
	}, nil
}

// proxyHeader applies the client port's policy: a PROXY header is required from trusted proxies and not read
// from other peers.
func (n *Node) proxyHeader(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
	if from, err := netip.ParseAddrPort(o.Upstream.String()); err == nil {
		if subnet.NewList(n.cfg.DataPlane.TrustedProxies).Contains(subnet.Plain(from.Addr())) {
			return proxyproto.REQUIRE, nil
		}
	}
	return proxyproto.SKIP, nil
}

// redirect sends the client to the same URL over HTTPS on the default port. It drops an API key from the query,
// because that has just been sent in the clear, and a client shouldn't keep working that way.
func (n *Node) redirect(w http.ResponseWriter, r *http.Request) {
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
		if ip, err := netip.ParseAddr(name); err == nil && ip.Is6() {
			host = "[" + name + "]"
		}
	}
	if host == "" {
		http.Error(w, "the request has no host", http.StatusBadRequest)
		return
	}
	status := http.StatusPermanentRedirect // preserves the method and body
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		status = http.StatusMovedPermanently
	}
	w.Header().Set("Location", "https://"+host+n.proxy.WithoutKeys(r.Host, r.URL))
	w.WriteHeader(status)
}

// HTTPAddr returns the plain HTTP port's address, or "" if it is disabled.
func (n *Node) HTTPAddr() string {
	if n.httpListener == nil {
		return ""
	}
	return n.httpListener.Addr().String()
}
