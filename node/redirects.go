package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/net/netutil"

	"github.com/tollgate/tollgate/proxy/server/subnet"
)

// Limits of the port for HTTP. All its responses are short.
const (
	redirectTimeout   = 5 * time.Second
	redirectMaxHeader = 16 << 10
	redirectMaxConns  = 1000
)

// openRedirects opens the port for HTTP. It answers the challenges of a CA, and redirects
// everything else to https.
func (n *Node) openRedirects() (func(context.Context) error, error) {
	if n.httpListener == nil {
		return nil, nil
	}
	handler := http.Handler(http.HandlerFunc(redirect))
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
			err = server.Close() // after the deadline, it does not wait
		}
		wg.Wait()
		return err
	}, nil
}

// proxyHeader requires a PROXY header from trusted proxies and reads none from others, like the
// client port.
func (n *Node) proxyHeader(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
	if from, err := netip.ParseAddrPort(o.Upstream.String()); err == nil {
		if subnet.NewList(n.cfg.DataPlane.TrustedProxies).Contains(subnet.Plain(from.Addr())) {
			return proxyproto.REQUIRE, nil
		}
	}
	return proxyproto.SKIP, nil
}

// redirect sends a client to the same URL with https and the default port.
func redirect(w http.ResponseWriter, r *http.Request) {
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
		if ip, err := netip.ParseAddr(name); err == nil && ip.Is6() {
			host = "[" + name + "]"
		}
	}
	if host == "" {
		http.Error(w, "the request names no host", http.StatusBadRequest)
		return
	}
	status := http.StatusPermanentRedirect // the client then repeats method and body
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		status = http.StatusMovedPermanently
	}
	w.Header().Set("Location", "https://"+host+r.URL.RequestURI())
	w.WriteHeader(status)
}

// HTTPAddr returns the address of the port for HTTP; empty if there is none.
func (n *Node) HTTPAddr() string {
	if n.httpListener == nil {
		return ""
	}
	return n.httpListener.Addr().String()
}
