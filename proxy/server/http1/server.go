// Package http1 serves HTTP/1.1 and HTTP/1.0 clients using fasthttp. It also accepts all client connections,
// handles the PROXY protocol and TLS, and hands HTTP/2 connections to package http2.
package http1

import (
	"context"
	"crypto/tls"
	"errors"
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
	"github.com/tollgate/tollgate/proxy/internal/socket"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/proxy/telemetry"
)

// Config configures a Server. See proxy.Config for the limits.
type Config struct {
	// Handle serves one request. It is called concurrently.
	Handle func(server.Downstream)
	// Rejected sends and records an error response for a client whose request was not read.
	Rejected func(to io.Writer, address []byte, rejection *apierror.Sealed) error
	// Panicked counts and logs a panic.
	Panicked func(v any, where ...any)

	Clients *clientlimit.Clients
	Trusted subnet.List
	Bodies  *body.Store
	Logger  *slog.Logger
	Metrics Metrics

	MaxConns, MaxConnsPerClient int
	MaxHeader, MaxHeaderFields  int
	MaxBody                     int64 // request body limit in bytes
	BodyBuffer                  int   // bytes buffered per body
	HeaderTimeout, IdleTimeout  time.Duration
	TrustedIdleTimeout          time.Duration
	BodyTimeout, WriteTimeout   time.Duration
	ProxyProtocol               bool
	// ClientTLS returns the TLS configuration for the next connection. If nil, TLS is disabled.
	ClientTLS func() *tls.Config
	// HTTP2 serves HTTP/2 clients. If nil, HTTP/2 is disabled. H2C allows it without TLS.
	HTTP2 HTTP2
	H2C   bool
}

// Metrics are the metrics that a Server updates.
type Metrics struct {
	Connections       prometheus.Gauge
	Pauses            prometheus.Counter
	Rejected          *prometheus.CounterVec // label: a clientlimit reason
	HandshakeFailures *prometheus.CounterVec // label: FailedTLS or FailedProxy
}

// Server serves client connections. It is safe for concurrent use.
type Server struct {
	cfg     Config
	log     *slog.Logger
	server  *fasthttp.Server
	buffers *buffers
	tunnels tunnels
	// handshakes is a semaphore that limits how many TLS handshakes use the CPU at once.
	handshakes chan struct{}
	// draining is set during shutdown, when connections close as soon as they are idle.
	draining atomic.Bool

	mu        sync.Mutex
	listeners []*listener
	closed    bool
}

// New returns a Server. It fails if the linked version of fasthttp would lose response headers.
func New(cfg Config) (*Server, error) {
	if err := checkFields(setFields); err != nil {
		return nil, err
	}

	s := &Server{
		cfg:        cfg,
		log:        cfg.Logger,
		buffers:    newBuffers(cfg.MaxHeader),
		handshakes: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
	}
	s.server = &fasthttp.Server{
		Handler: s.handle,
		Logger:  debugLogger{cfg.Logger},

		// clientConn reads the requests and sets all deadlines. fasthttp only reads the short stand-ins.
		ReadBufferSize: 128,
		// Idle connections hold no buffers with this option, at the cost of a one-byte allocation per request.
		ReduceMemoryUsage: true,
		// The listener enforces the connection limit. Its limit must be reached before fasthttp's, because
		// fasthttp rejects connections with a plain-text response.
		Concurrency: 2*cfg.MaxConns + 1024,

		// Stop fasthttp from adding Content-Type and replacing Server and Date.
		NoDefaultServerHeader: true,
		NoDefaultContentType:  true,
		NoDefaultDate:         true,
		SecureErrorLogMessage: true,
		CloseOnShutdown:       true,
	}
	return s, nil
}

// Serve accepts plain TCP connections from ln until Shutdown closes it, and then returns nil. It may be called
// for several listeners.
func (s *Server) Serve(ln net.Listener) error {
	l := newListener(ln, s)
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return ln.Close()
	}
	s.listeners = append(s.listeners, l)
	s.mu.Unlock()

	go l.run() // stopped by l.end
	defer l.rejecting.Wait()
	if err := s.server.Serve(l); err != nil {
		_ = l.end() // the listener has already failed
		return fmt.Errorf("accept on %v: %w", ln.Addr(), err)
	}
	<-l.ended
	return nil
}

// handle is the fasthttp request handler.
func (s *Server) handle(ctx *fasthttp.RequestCtx) {
	c := ctx.Conn().(*clientConn)
	defer c.rescue(ctx)
	c.begin(ctx)
	defer c.done()
	s.cfg.Handle(c)
}

// Shutdown waits for in-flight requests, then closes all connections and listeners. If serving is true, the
// node is still accepting requests, and active clients get up to a second to send another. After that, new
// connections receive error 50301. If ctx expires first, Shutdown closes the remaining connections and returns
// the context's error. It may be called more than once.
func (s *Server) Shutdown(ctx context.Context, serving bool) error {
	s.mu.Lock()
	s.closed = true
	listeners := s.listeners
	s.mu.Unlock()

	if serving {
		s.serveGracePeriod(ctx, listeners)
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

	if tunnelErr := s.tunnels.wait(ctx); err == nil {
		err = tunnelErr
	}
	for _, l := range listeners {
		_ = l.end() // the caller cannot do anything about an error
	}
	return err
}

// Cut closes the upgraded connections of some APIs.
func (s *Server) Cut(apis map[string]bool) { s.tunnels.cut(apis, false) }

// The states of a client connection. Shutdown may only close idle connections.
const (
	stateBusy   uint32 = iota
	stateIdle          // waiting for the first byte of a request
	stateWaking        // Shutdown is about to interrupt the wait
	stateWoken         // Shutdown has interrupted the wait
)

const (
	// gracePeriod is how long Shutdown keeps serving active connections. A connection counts as active if it has
	// been idle for less than this long. It will probably carry another request, whose response can then close
	// the connection cleanly.
	gracePeriod = time.Second
	// finalReadTimeout is the timeout for one final read before Shutdown closes an idle connection, in case a request
	// has just arrived.
	finalReadTimeout = 5 * time.Millisecond
	// firstRequestTimeout replaces finalReadTimeout for a new connection, whose client is about to send its first request.
	firstRequestTimeout = time.Second
)

// waitIdle waits for the first bytes of a request. Shutdown interrupts the wait, but a request that has already
// arrived is still served.
func (c *clientConn) waitIdle(wait time.Duration, first bool) (n int, err error) {
	srv := c.listener.server
	now := time.Now()
	if err := c.Conn.SetReadDeadline(now.Add(wait)); err != nil {
		return 0, err
	}

	c.idleSince.Store(now.UnixNano())
	c.state.Store(stateIdle)
	if !srv.draining.Load() { // otherwise drain may have missed this connection
		n, err = c.await()
	}
	if !c.state.CompareAndSwap(stateIdle, stateBusy) {
		for c.state.Load() != stateWoken { // drain is setting the deadline
			runtime.Gosched()
		}
	}

	failed := err != nil && !isTimeout(err)
	if n > 0 || failed || !srv.draining.Load() {
		return n, err
	}
	timeout := finalReadTimeout
	if first {
		timeout = min(wait, firstRequestTimeout)
	}
	if err := c.Conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return 0, err
	}
	return c.await()
}

// serveGracePeriod keeps serving for up to a second while any connection is active. It returns at once if
// Proxy.Leave was called early enough.
func (s *Server) serveGracePeriod(ctx context.Context, listeners []*listener) {
	end := time.NewTimer(gracePeriod)
	defer end.Stop()
	poll := time.NewTicker(gracePeriod / 50)
	defer poll.Stop()

	for anyInUse(listeners) {
		select {
		case <-poll.C:
		case <-end.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// anyInUse reports whether any idle connection became idle within the last second.
func anyInUse(listeners []*listener) bool {
	recent := time.Now().Add(-gracePeriod).UnixNano()
	for _, l := range listeners {
		for _, c := range l.list() {
			if c.state.Load() == stateIdle && c.idleSince.Load() > recent {
				return true
			}
		}
	}
	return false
}

// drain closes the idle connections, then waits for the others to finish or ctx to expire. fasthttp's own
// shutdown would drop a request whose head is still arriving, because fasthttp considers that connection idle.
func (s *Server) drain(ctx context.Context, listeners []*listener) {
	s.draining.Store(true)
	for _, l := range listeners {
		for _, c := range l.list() {
			if c.state.CompareAndSwap(stateIdle, stateWaking) {
				_ = c.Conn.SetReadDeadline(socket.Interrupt) // fails only if the connection is closed
				c.state.Store(stateWoken)
			}
		}
	}

	for _, l := range listeners {
		select {
		case <-l.allClosed:
		case <-ctx.Done():
			return
		}
	}
}

// fasthttp does not recover from panics in handlers or connection methods, so any such panic would crash the
// process. Every entry point from fasthttp, and every goroutine in this package, therefore defers one of the
// functions below.

// errPanicked is returned to fasthttp when a connection method panics.
var errPanicked = errors.New("the connection panicked")

// rescue recovers from the handler panics that Proxy.guard misses. The response may be half built, so it is
// replaced with error 50000.
func (c *clientConn) rescue(ctx *fasthttp.RequestCtx) {
	v := recover()
	if v == nil {
		return
	}
	c.listener.server.cfg.Panicked(v, keyAddress, string(c.peer.Text))
	c.unserved = false  // the handler has seen the request
	if ctx.Hijacked() { // the hijack handler writes the response and must still run
		return
	}

	resp := &ctx.Response
	resp.Reset()
	resp.SetStatusCode(apierror.Internal.Status)
	resp.Header.SetContentType(apierror.ContentType)
	resp.SetBody(apierror.Internal.Body)
	resp.SetConnectionClose()
	c.lingerOnClose()
}

// contain recovers from a panic, then sets *err and calls the after function. Either argument may be nil. It
// must be deferred directly.
func (c *clientConn) contain(err *error, after func()) { c.contained(recover(), err, after) }

// contained implements contain, given the result of recover.
func (c *clientConn) contained(v any, err *error, after func()) {
	if v == nil {
		return
	}
	c.listener.server.cfg.Panicked(v, keyAddress, string(c.peer.Text))
	c.record.CutBy(telemetry.ByGateway)
	if err != nil {
		*err = errPanicked
	}
	if after != nil {
		after()
	}
}

// finishRecord completes the record of the previous response, whether or not it was sent. A panic here loses the
// record but doesn't fail a request.
func (c *clientConn) finishRecord() {
	defer c.contain(nil, nil)
	if c.streams {
		c.record.End(c.body.Received)
	} else {
		c.record.End(nil)
	}
}

// Log attribute keys.
const (
	keyAddress           = "address"
	keyError             = "error"
	keyMaxConns          = "maxConns"
	keyMaxConnsPerClient = "maxConnsPerClient"
	keyReason            = "reason"
)

// debugLogger logs fasthttp's messages at debug level, because each concerns only one client.
type debugLogger struct{ log *slog.Logger }

// Printf implements fasthttp.Logger.
func (l debugLogger) Printf(format string, args ...any) {
	if l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.log.Debug(fmt.Sprintf(format, args...))
	}
}
