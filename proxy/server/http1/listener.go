package http1

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
)

// listener accepts connections and enforces the connection limits before fasthttp sees them. On its own,
// fasthttp would stop serving permanently when file descriptors run out, and would reject excess connections
// with a plain-text response.
type listener struct {
	net.Listener
	server      *Server
	log         *slog.Logger
	connections prometheus.Gauge
	pauses      prometheus.Counter

	// admitted passes the accepted connections to fasthttp.
	admitted chan *clientConn
	// The Close method closes the done channel, and the end method closes the ending channel. The ended channel
	// is closed when run returns, and err then holds the reason.
	done, ending, ended chan struct{}
	endOnce             sync.Once
	err                 error
	// rejecting tracks the connections that are being rejected, and the semaphore rejectSlots limits their number.
	rejecting   sync.WaitGroup
	rejectSlots chan struct{}

	// allClosed is closed once the listener and all its connections are closed.
	allClosed chan struct{}

	mu     sync.Mutex
	conns  map[*clientConn]struct{}
	closed bool
	warned time.Time
}

func newListener(ln net.Listener, s *Server) *listener {
	return &listener{
		Listener:    ln,
		server:      s,
		log:         s.log,
		connections: s.cfg.Metrics.Connections,
		pauses:      s.cfg.Metrics.Pauses,
		admitted:    make(chan *clientConn),
		done:        make(chan struct{}),
		ending:      make(chan struct{}),
		ended:       make(chan struct{}),
		rejectSlots: make(chan struct{}, maxRejecting),
		allClosed:   make(chan struct{}),
		conns:       make(map[*clientConn]struct{}),
	}
}

// After an accept error, the backoff doubles from minAcceptBackoff to maxAcceptBackoff.
const (
	minAcceptBackoff = 5 * time.Millisecond
	maxAcceptBackoff = time.Second
)

// Accept waits for a connection. It fails only if the listener is closed or has failed permanently.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.admitted:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	case <-l.ended:
		return nil, l.err
	}
}

// run accepts connections until the end method closes the socket. After Close, while the last requests finish,
// new connections receive error 50301.
func (l *listener) run() {
	defer close(l.ended)
	backoff := minAcceptBackoff
	for {
		c, err := l.Listener.Accept()
		switch {
		case err == nil:
			l.take(c)
			continue
		case errors.Is(err, syscall.ECONNABORTED): // the client has already disconnected
			continue
		case !isExhaustion(err):
			l.err = err
			return
		}

		l.pauses.Inc()
		l.warn("pausing new connections; raise the open file limit or lower --max-conns",
			keyError, err, keyMaxConns, l.server.cfg.MaxConns)
		select {
		case <-l.ending:
			l.err = net.ErrClosed
			return
		case <-time.After(backoff):
		}
		backoff = min(2*backoff, maxAcceptBackoff)
	}
}

// take counts a connection and passes it to fasthttp.
func (l *listener) take(c net.Conn) {
	defer func() {
		if v := recover(); v != nil {
			l.server.cfg.Panicked(v)
			_ = c.Close()
		}
	}()
	if cc := l.admit(c); cc != nil {
		l.pass(cc)
	}
}

// pass hands a connection to fasthttp, or rejects it if the listener has been closed.
func (l *listener) pass(c *clientConn) {
	select {
	case l.admitted <- c:
	case <-l.done:
		l.forget(c)
		l.reject(c, clientlimit.Stopping)
	}
}

// isExhaustion reports whether err is a temporary shortage of file descriptors or memory.
func isExhaustion(err error) bool {
	for _, e := range [...]error{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// admit counts a connection against the limits. If it exceeds them, admit rejects it and returns nil.
func (l *listener) admit(c net.Conn) *clientConn {
	cc := newConn(c, l)
	cc.prepare()
	client, rejected := l.server.cfg.Clients.Enter(cc.peer.Address, cc.peer.Trusted)
	if client == nil {
		select {
		case <-l.done:
			rejected = clientlimit.Stopping
		default:
		}
		l.reject(cc, rejected)
		return nil
	}

	cc.peer.Client = client
	l.mu.Lock()
	closed := l.closed
	if !closed { // Shutdown does not wait for connections that come after Close
		l.conns[cc] = struct{}{}
		l.connections.Inc()
	}
	l.mu.Unlock()

	if closed {
		l.server.cfg.Clients.Leave(client)
		l.reject(cc, clientlimit.Stopping)
		return nil
	}
	return cc
}

// maxRejecting limits how many rejected connections are sent an error response at once. The rest are simply
// closed.
const maxRejecting = 64

// stoppingLinger replaces lingerTime during shutdown.
const stoppingLinger = 100 * time.Millisecond

// reject sends an error response without waiting for a request. It works in a separate goroutine, which first
// reads the PROXY header and completes the TLS handshake if necessary. Afterwards it drains the connection
// briefly so that the client doesn't lose the response.
func (l *listener) reject(c *clientConn, reason string) {
	l.server.cfg.Metrics.Rejected.WithLabelValues(reason).Inc()
	rejection := apierror.Full
	linger := lingerTime
	switch reason {
	case clientlimit.Stopping: // Shutdown waits for this response
		rejection = apierror.NotReady
		linger = stoppingLinger
	case clientlimit.TooMany:
		rejection = apierror.TooManyConns
		l.warnOfClient(c)
	default:
		l.warn("rejecting connections: --max-conns reached", keyMaxConns, l.server.cfg.MaxConns)
	}

	select {
	case l.rejectSlots <- struct{}{}:
	default:
		_ = c.Conn.Close()
		return
	}
	if c.secure != nil && l.server.cfg.HTTP2 != nil { // force HTTP/1.1
		cfg := l.server.cfg.ClientTLS().Clone()
		cfg.NextProtos = []string{"http/1.1"}
		c.secure = tls.Server(c.paced, cfg)
		c.Conn = c.secure
	}

	l.rejecting.Go(func() {
		defer c.contain(nil, nil)
		defer func() { <-l.rejectSlots }()
		defer c.Conn.Close()

		_ = c.Conn.SetDeadline(time.Now().Add(linger))
		if c.paced != nil {
			defer c.paced.endHandshake()
		}
		if c.proxied != nil {
			if _, err := c.proxied.readHeader(); err != nil {
				return
			}
		}
		if l.server.cfg.Rejected(c.Conn, c.peer.Text, rejection) == nil {
			drain(c.Conn, linger)
		}
	})
}

// reassign moves a connection from the proxy's connection count to the count of the client named in the PROXY
// header. It returns false if that client is at its connection limit.
func (l *listener) reassign(c *clientConn, ip netip.Addr) bool {
	trusted := l.server.cfg.Trusted.Contains(ip)
	l.mu.Lock()
	_, open := l.conns[c]
	ok := true
	if open { // a closed connection is no longer counted
		c.peer.Client, ok = l.server.cfg.Clients.Move(c.peer.Client, ip, trusted)
	}
	l.mu.Unlock()

	c.peer.Trusted = trusted
	c.setAddress(ip)
	if !ok {
		l.server.cfg.Metrics.Rejected.WithLabelValues(clientlimit.TooMany).Inc()
		l.warnOfClient(c)
	}
	return ok
}

func (l *listener) warnOfClient(c *clientConn) {
	l.warn("rejecting a client's connections: --max-conns-per-client reached",
		keyAddress, string(c.peer.Text), keyMaxConnsPerClient, l.server.cfg.MaxConnsPerClient)
}

// failed counts and logs a connection that failed before its first request. A missing PROXY header is logged as
// a warning, because it means that the proxy or the gateway is misconfigured.
func (l *listener) failed(c *clientConn, step string, err error) {
	l.server.cfg.Metrics.HandshakeFailures.WithLabelValues(step).Inc()
	if errors.Is(err, errNoHeader) {
		l.warn("closing a connection from a trusted proxy", keyAddress, string(c.peer.Text), keyError, err)
		return
	}
	l.log.Debug("a connection failed before its first request", keyAddress, string(c.peer.Text), keyReason, step, keyError, err)
}

// warn logs at most one warning per minute, because these events come in bursts.
func (l *listener) warn(msg string, args ...any) {
	l.mu.Lock()
	quiet := time.Since(l.warned) < time.Minute
	if !quiet {
		l.warned = time.Now()
	}
	l.mu.Unlock()
	if !quiet {
		l.log.Warn(msg, args...)
	}
}

// forget stops counting a connection. It updates the metric and the client's count before it closes l.allClosed, so
// that both are zero when Shutdown returns.
func (l *listener) forget(c *clientConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.conns[c]; !ok {
		return
	}
	delete(l.conns, c)
	l.connections.Dec()
	l.server.cfg.Clients.Leave(c.peer.Client)
	if l.closed && len(l.conns) == 0 {
		close(l.allClosed)
	}
}

// Close stops passing connections to fasthttp. New connections then receive error 50301.
func (l *listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.closed = true
		close(l.done)
		if len(l.conns) == 0 {
			close(l.allClosed)
		}
	}
	return nil
}

// end closes the listening socket. It is idempotent.
func (l *listener) end() error {
	_ = l.Close() // never fails
	l.endOnce.Do(func() { close(l.ending) })
	if err := l.Listener.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// list returns the open connections.
func (l *listener) list() []*clientConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	conns := make([]*clientConn, 0, len(l.conns))
	for c := range l.conns {
		conns = append(conns, c)
	}
	return conns
}

// closeConns closes all open connections, even in the middle of a request.
func (l *listener) closeConns() {
	for _, c := range l.list() {
		_ = c.Conn.Close()
		l.forget(c)
	}
}
