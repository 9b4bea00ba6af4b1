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
func (n *Node) openAdmin() (stopFunc, error) {
	stopping := make(chan struct{})
	cfg := admin.Config{
		Control:    control{n},
		Gatherer:   n.registry,
		Registerer: n.registry,
		Logger:     n.cfg.Logger,
		Clock:      n.cfg.Clock,
		Parse:      n.importOptions(),
		Stopping:   stopping,
	}
	if n.secrets.tokens.Load() != nil {
		cfg.Tokens = n.secrets.tokens.Load
	}
	if n.secrets.authority != nil {
		cfg.Peer = n.peer
	}

	n.admin = &http.Server{
		Handler:           admin.New(cfg),
		TLSConfig:         n.adminTLS(),
		ReadHeaderTimeout: adminHeaderTimeout,
		ReadTimeout:       adminReadTimeout,
		IdleTimeout:       adminIdleTimeout,
		MaxHeaderBytes:    adminMaxHeader,
		ErrorLog:          slog.NewLogLogger(n.cfg.Logger.Handler(), slog.LevelDebug),
	}
	n.admin.RegisterOnShutdown(sync.OnceFunc(func() { close(stopping) }))
	return n.serveHTTP("admin listener", n.admin, n.adminListener), nil
}

// serveHTTP runs a server in the background, with TLS if it has a TLSConfig. If the server fails, so does the node, with
// an error that starts with name.
func (n *Node) serveHTTP(name string, server *http.Server, l net.Listener) stopFunc {
	var wg sync.WaitGroup
	wg.Go(func() {
		var err error
		if server.TLSConfig != nil {
			err = server.ServeTLS(l, "", "")
		} else {
			err = server.Serve(l)
		}
		if !errors.Is(err, http.ErrServerClosed) {
			n.fail(fmt.Errorf("%s %s: %w", name, l.Addr(), err))
		}
	})

	return func(ctx context.Context) error {
		err := server.Shutdown(ctx)
		if err != nil {
			err = server.Close() // the deadline has passed
		}
		wg.Wait()
		return err
	}
}

// makeProxy creates the data plane without starting to serve.
func (n *Node) makeProxy() (stopFunc, error) {
	var err error
	n.proxy, err = proxy.New(n.proxyConfig())
	n.rateLimits = n.newRateLimits()
	n.publisher = newPublisher(n.store, n.proxy, n.rateLimits, n.vault(), &n.units, n.cfg.Logger)
	n.registry.MustRegister(certificateMetrics{n})

	close(n.prepared)
	return nil, err
}

// proxyConfig connects the data plane to the node's other components.
func (n *Node) proxyConfig() proxy.Config {
	cfg := n.cfg.DataPlane
	cfg.DrainTimeout = n.cfg.DrainTimeout
	cfg.AwaitRoutes = n.awaitRoutes

	cfg.Quota = n.cluster
	cfg.Places = n.cluster
	cfg.Turns = n.cluster
	cfg.Funds = n.store
	cfg.Usage = &customerUsage{n: n}

	cfg.Keys = n.store
	cfg.KeyUsed = n.keyUses.note
	cfg.KeysDir = filepath.Join(n.cfg.DataDir, "keys")
	cfg.KeysAllowed = n.checkTarget

	cfg.TLS = n.secrets.upstreams
	if n.secrets.clients.Load() != nil {
		cfg.ClientTLS = n.secrets.clients.Load
	}

	cfg.Logger = n.cfg.Logger
	cfg.Registerer = n.registry
	cfg.AccessLog = n.accessLog
	cfg.Stats = n.recorder
	cfg.Rejected = n.recordRejection
	if n.tracer != nil { // avoid storing a typed nil in the interface
		cfg.Tracer = n.tracer
	}
	return cfg
}

// openClients starts the client port's accept loop. The port itself stays closed until watchReadiness opens it.
func (n *Node) openClients() (stopFunc, error) {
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
			n.cfg.Logger.Warn("aborted in-flight requests at the drain timeout",
				"drainTimeoutSeconds", n.cfg.DrainTimeout.Seconds())
			return nil
		}
		return err
	}, nil
}

// dialHTTP adapts the node's network to http.Transport.DialContext.
func dialHTTP(network cluster.Network) func(ctx context.Context, _, addr string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return network.Dial(ctx, addr) }
}

// Limits for the plain HTTP port, which only sends short responses.
const (
	redirectTimeout   = 5 * time.Second
	redirectMaxHeader = 16 << 10
	redirectMaxConns  = 1000
)

// openRedirects starts the plain HTTP port, which serves ACME challenges and redirects everything else to
// HTTPS.
func (n *Node) openRedirects() (stopFunc, error) {
	if n.httpListener == nil {
		return nil, nil
	}

	handler := http.Handler(http.HandlerFunc(n.redirect))
	if certificates := n.acme.Load(); certificates != nil {
		handler = certificates.Challenges(handler)
	}

	server := &http.Server{
		Handler:        handler,
		ReadTimeout:    redirectTimeout,
		WriteTimeout:   redirectTimeout,
		MaxHeaderBytes: redirectMaxHeader,
		ErrorLog:       slog.NewLogLogger(n.cfg.Logger.Handler(), slog.LevelDebug),
	}
	server.SetKeepAlivesEnabled(false)

	l := netutil.LimitListener(n.httpListener, redirectMaxConns)
	if n.cfg.DataPlane.ProxyProtocol {
		l = &proxyproto.Listener{Listener: l, ReadHeaderTimeout: redirectTimeout, ConnPolicy: n.proxyHeaderPolicy}
	}
	return n.serveHTTP("--"+flagHTTPListen, server, l), nil
}

// proxyHeaderPolicy applies the client port's policy: a PROXY header is required from trusted proxies and not read
// from other peers.
func (n *Node) proxyHeaderPolicy(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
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
