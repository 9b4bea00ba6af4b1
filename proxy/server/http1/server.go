// Package http1 serves clients that speak HTTP/1.1 and HTTP/1.0. The package runs the server of
// fasthttp, and handles everything that happens on a connection before a request.
package http1

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/server/subnet"
)

// Config is what a Server needs. The limits are those of proxy.Config.
type Config struct {
	// Handle serves one request. Handle may be called concurrently.
	Handle func(server.Downstream)
	// Rejected writes the error response say to a client whose request is not read, and records the
	// refusal.
	Rejected func(to io.Writer, address []byte, say *apierror.Sealed) error
	// Panicked counts and logs a panic.
	Panicked func(v any, where ...any)

	Clients *clientlimit.Clients
	Trusted subnet.List
	Bodies  *body.Store
	Logger  *slog.Logger
	Metrics Metrics

	MaxConns, MaxConnsPerClient int
	MaxHeader, MaxHeaderFields  int
	MaxBody                     int64 // of a request, in bytes
	BodyBuffer                  int   // how much of a body is held in memory, in bytes
	HeaderTimeout, IdleTimeout  time.Duration
	TrustedIdleTimeout          time.Duration
	BodyTimeout, WriteTimeout   time.Duration
	ProxyProtocol               bool
	// ClientTLS returns the TLS settings for the next connection; nil: connections do not use TLS.
	ClientTLS func() *tls.Config
	// HTTP2 serves clients that speak HTTP/2; nil: HTTP/2 is off. With H2C, clients may use HTTP/2
	// without TLS.
	HTTP2 HTTP2
	H2C   bool
}

// Metrics are the metrics that a Server updates.
type Metrics struct {
	Connections prometheus.Gauge
	Pauses      prometheus.Counter
	TurnedAway  *prometheus.CounterVec // label: a reason of package clients
	Unbegun     *prometheus.CounterVec // label: FailedTLS or FailedProxy
}

// Server serves connections. Its methods may be called concurrently.
type Server struct {
	cfg     Config
	log     *slog.Logger
	server  *fasthttp.Server
	buffers *buffers
	tunnels tunnels
	// handshakes has one place for each TLS handshake that may use the CPU at the same time.
	handshakes chan struct{}
	// draining is true while the node stops: each connection ends as soon as it has no request.
	draining atomic.Bool

	mu        sync.Mutex
	listeners []*listener
	closed    bool
}

// New returns a Server. New fails if this version of fasthttp would lose header fields of
// responses.
func New(cfg Config) (*Server, error) {
	if err := checkFields(setFields); err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, log: cfg.Logger, buffers: newBuffers(cfg.MaxHeader),
		handshakes: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
	}
	s.server = &fasthttp.Server{
		Handler: s.handle,
		Logger:  debugLogger{cfg.Logger},

		// conn sets all deadlines and reads the requests. fasthttp reads only the stand-ins, and
		// they are short.
		ReadBufferSize: 128,
		// With this option, a connection that waits for its next request holds no buffers. The
		// option costs one byte for each request: fasthttp allocates the memory for the first byte.
		ReduceMemoryUsage: true,
		// The listener limits the number of connections. The limit of fasthttp must never be
		// reached first, because fasthttp refuses connections in plain text.
		Concurrency: 2*cfg.MaxConns + 1024,

		// fasthttp must not change responses: it would add Content-Type, and replace Server and
		// Date.
		NoDefaultServerHeader: true,
		NoDefaultContentType:  true,
		NoDefaultDate:         true,
		SecureErrorLogMessage: true,
		CloseOnShutdown:       true,
	}
	return s, nil
}

// Serve serves the connections of ln until Shutdown. The connections must be plain TCP. Shutdown
// closes ln, and Serve then returns nil. Serve may be called for several listeners.
func (s *Server) Serve(ln net.Listener) error {
	l := newListener(ln, s)
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return ln.Close()
	}
	s.listeners = append(s.listeners, l)
	s.mu.Unlock()
	go l.run() // until end
	defer l.away.Wait()
	if err := s.server.Serve(l); err != nil {
		_ = l.end() // the listener has already failed
		return fmt.Errorf("accept on %v: %w", ln.Addr(), err)
	}
	<-l.ended
	return nil
}

// handle is the request handler for fasthttp.
func (s *Server) handle(ctx *fasthttp.RequestCtx) {
	c := ctx.Conn().(*clientConn)
	defer c.rescue(ctx)
	c.begin(ctx)
	defer c.done()
	s.cfg.Handle(c)
}

// Shutdown finishes the current requests, and closes all connections and the listeners. serving
// means that the node still accepts requests. Clients that use their connections then have up to a
// second to send their next request. After that, new connections get 50301. If ctx ends first,
// Shutdown closes the connections in the middle of their requests and returns the error of ctx.
// Shutdown may be called more than once.
func (s *Server) Shutdown(ctx context.Context, serving bool) error {
	s.mu.Lock()
	s.closed = true
	listeners := s.listeners
	s.mu.Unlock()
	if serving {
		s.bidFarewell(ctx, listeners)
	}
	for _, l := range listeners {
		_ = l.Close()
	}
	if s.cfg.HTTP2 != nil {
		go func() { _ = s.cfg.HTTP2.Shutdown(ctx) }() // drain waits for the connections
	}
	s.drain(ctx, listeners)
	err := s.server.ShutdownWithContext(ctx)
	if err == nil && ctx.Err() != nil {
		err = ctx.Err() // fasthttp does not wait for hijacked connections
	}
	if err != nil {
		// Otherwise, fasthttp would continue to serve the open connections.
		for _, l := range listeners {
			l.closeConns()
		}
	}
	if late := s.tunnels.wait(ctx); err == nil {
		err = late
	}
	for _, l := range listeners {
		_ = l.end() // the caller cannot do anything about an error
	}
	return err
}

// Cut closes the connections of a domain that have switched to another protocol.
func (s *Server) Cut(domain string) { s.tunnels.cut(domain, false) }
