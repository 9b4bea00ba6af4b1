// Package http1 serves clients that speak HTTP/1.1 and HTTP/1.0. The package runs the server of
// fasthttp, and handles everything that happens on a connection before a request.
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
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/proxy/telemetry"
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

// States of a client connection. A node that stops may close resting connections, and no others.
const (
	busy    uint32 = iota
	resting        // the connection waits for the first byte of a request
	waking         // Shutdown is about to end this wait
	woken          // Shutdown has ended this wait
)

const (
	// farewell is how long Shutdown continues to serve connections that are in use. A connection is
	// in use if its last rest began less than farewell ago. Such a connection will probably get
	// another request, and the response to this request closes the connection.
	farewell = time.Second
	// lastLook is how long a resting connection is read once more before Shutdown closes it. A
	// request may have arrived already.
	lastLook = 5 * time.Millisecond
	// firstLook replaces lastLook for a connection that had no request yet. A client that has just
	// connected is about to send a request.
	firstLook = time.Second
)

// rest waits for the first bytes of a request. The wait ends early when the node stops. A request
// that has arrived by then is still read and served.
func (c *clientConn) rest(wait time.Duration, first bool) (n int, err error) {
	p := c.listener.server
	now := time.Now()
	if err := c.Conn.SetReadDeadline(now.Add(wait)); err != nil {
		return 0, err
	}
	c.since.Store(now.UnixNano())
	c.doing.Store(resting)
	if !p.draining.Load() { // else drain may have missed this connection
		n, err = c.await()
	}
	if !c.doing.CompareAndSwap(resting, busy) {
		for c.doing.Load() != woken { // drain is setting the deadline
			runtime.Gosched()
		}
	}
	if n > 0 || !p.draining.Load() || err != nil && !isLate(err) {
		return n, err
	}
	look := lastLook
	if first {
		look = min(wait, firstLook)
	}
	for {
		if err := c.Conn.SetReadDeadline(time.Now().Add(look)); err != nil {
			return 0, err
		}
		if n, err = c.await(); n > 0 || !isLate(err) || !hasInput(c.Conn) {
			return n, err
		}
	}
}

// bidFarewell continues to serve while any resting connection is in use, for one second at most. If
// Proxy.Leave was called long enough before, no connection is in use any more.
func (s *Server) bidFarewell(ctx context.Context, listeners []*listener) {
	end := time.NewTimer(farewell)
	defer end.Stop()
	look := time.NewTicker(farewell / 50)
	defer look.Stop()
	for anyInUse(listeners) {
		select {
		case <-look.C:
		case <-end.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// anyInUse reports whether any connection began to rest within the last second and still rests.
func anyInUse(listeners []*listener) bool {
	recent := time.Now().Add(-farewell).UnixNano()
	for _, l := range listeners {
		for _, c := range l.list() {
			if c.doing.Load() == resting && c.since.Load() > recent {
				return true
			}
		}
	}
	return false
}

// drain ends the resting connections. drain then waits until all other connections have ended, or
// until ctx ends. The shutdown of fasthttp cannot do this: fasthttp considers a connection idle
// while a request head is arriving, and would drop this request.
func (p *Server) drain(ctx context.Context, listeners []*listener) {
	p.draining.Store(true)
	for _, l := range listeners {
		for _, c := range l.list() {
			if c.doing.CompareAndSwap(resting, waking) {
				_ = c.Conn.SetReadDeadline(time.Unix(1, 0)) // fails only if the connection is closed
				c.doing.Store(woken)
			}
		}
	}
	for _, l := range listeners {
		select {
		case <-l.left:
		case <-ctx.Done():
			return
		}
	}
}

// fasthttp does not recover panics, neither in a handler nor in the methods of a connection. Each
// such panic would end the process. So all functions of this package that fasthttp or a goroutine
// calls recover their panics with the functions below.

// errPanicked is the error that fasthttp gets when a method of the connection has panicked.
var errPanicked = errors.New("the connection panicked")

// rescue is deferred around the handling of a whole request. Proxy.guard recovers most panics.
// After any other panic, the response may be incomplete, so rescue replaces the response with
// 50000.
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

// contain is deferred in functions that fasthttp calls, and in goroutines that work for the
// connection. After a panic, contain sets *err and calls after. Both err and after may be nil.
func (c *clientConn) contain(err *error, after func()) { c.contained(recover(), err, after) }

// contained does the work of contain. v is the result of recover.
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

// finish records the end of the last response. This response was sent or never will be. After a
// panic in finish, the record is lost, but no request fails.
func (c *clientConn) finish() {
	defer c.contain(nil, nil)
	if c.streams {
		c.record.End(c.body.Received)
	} else {
		c.record.End(nil)
	}
}

// Keys of log lines.
const (
	keyAddress  = "address"
	keyError    = "error"
	keyMaxConns = "maxConns"
	keyMaxEach  = "maxConnsPerClient"
	keyReason   = "reason"
)

// debugLogger is the logger for fasthttp. Its level is debug, because each message concerns only
// one client.
type debugLogger struct{ log *slog.Logger }

// Printf implements fasthttp.Logger.
func (l debugLogger) Printf(format string, args ...any) {
	if l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.log.Debug(fmt.Sprintf(format, args...))
	}
}
