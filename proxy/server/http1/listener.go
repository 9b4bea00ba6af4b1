package http1

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/pires/go-proxyproto"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/server/subnet"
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

// proxyProtocolConn is a connection that begins with a PROXY header, version 1 or 2
// (https://www.haproxy.org/download/3.4/doc/proxy-protocol.txt). The library limits the length of
// the header: 107 bytes in version 1, and 16 bytes plus 4 KiB in version 2.
type proxyProtocolConn struct {
	net.Conn
	// r holds the bytes that arrived along with the header. It is nil before readHeader and after those bytes
	// are consumed.
	r *bufio.Reader
}

const (
	// proxyBuffer is the buffer size in bytes, which fits a header without extensions.
	proxyBuffer = 256
	// longestLine is the maximum length of a version 1 header, in bytes.
	longestLine = 107
)

var errNoHeader = errors.New("the connection does not begin with a PROXY header, which --proxy-protocol requires of trusted proxies")

// readHeader reads the PROXY header and returns the client's address. It returns the zero Addr if the header
// names no TCP client, as with LOCAL, UNKNOWN and UNSPEC.
func (p *proxyProtocolConn) readHeader() (netip.Addr, error) {
	p.r = bufio.NewReaderSize(p.Conn, proxyBuffer)
	if err := p.awaitLine(); err != nil {
		return netip.Addr{}, err
	}
	if done, err := p.skipUnspecified(); done || err != nil {
		return netip.Addr{}, err
	}

	h, err := proxyproto.Read(p.r)
	if errors.Is(err, proxyproto.ErrNoProxyProtocol) {
		return netip.Addr{}, errNoHeader
	}
	if err != nil || h.Command.IsLocal() {
		return netip.Addr{}, err
	}

	source, _, ok := h.TCPAddrs()
	if !ok {
		return netip.Addr{}, nil
	}
	addr, _ := netip.AddrFromSlice(source.IP)
	return subnet.Plain(addr), nil
}

// awaitLine buffers the whole line of a version 1 header. The library expects it in one read, which the
// protocol does not guarantee.
func (p *proxyProtocolConn) awaitLine() error {
	for n := 1; n <= longestLine; n++ {
		if _, err := p.r.Peek(n); err != nil {
			return unlessEOF(err)
		}
		n = p.r.Buffered()
		have, _ := p.r.Peek(n) // cannot fail: the bytes are in the buffer
		begun := min(len(proxyproto.SIGV1), n)
		if !bytes.Equal(have[:begun], proxyproto.SIGV1[:begun]) || bytes.IndexByte(have, '\n') >= 0 {
			return nil
		}
	}
	return nil
}

// skipUnspecified skips a version 2 header with command PROXY and family UNSPEC. The library rejects such a
// header, although it is valid and equivalent to UNKNOWN in version 1.
func (p *proxyProtocolConn) skipUnspecified() (done bool, err error) {
	first, err := p.r.Peek(1)
	if err != nil || first[0] != proxyproto.SIGV2[0] {
		return false, unlessEOF(err)
	}

	const fixed = 16
	head, err := p.r.Peek(fixed)
	if err != nil {
		return false, unlessEOF(err)
	}
	command, family := head[12], head[13]
	isUnspecified := command == byte(proxyproto.PROXY) && family == byte(proxyproto.UNSPEC)
	if !bytes.HasPrefix(head, proxyproto.SIGV2) || !isUnspecified {
		return false, nil
	}

	length := binary.BigEndian.Uint16(head[14:])
	if length > proxyproto.MaxV2HeaderSize {
		return false, proxyproto.ErrInvalidLength
	}
	_, err = p.r.Discard(fixed + int(length))
	return true, err
}

// unlessEOF ignores io.EOF, so that the library reports the missing header.
func unlessEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}

// Read implements net.Conn.
func (p *proxyProtocolConn) Read(b []byte) (int, error) {
	if p.r != nil {
		if p.r.Buffered() > 0 {
			return p.r.Read(b)
		}
		p.r = nil
	}
	return p.Conn.Read(b)
}

// NetConn returns the underlying connection.
func (p *proxyProtocolConn) NetConn() net.Conn { return p.Conn }

// CloseWrite half-closes the connection.
func (p *proxyProtocolConn) CloseWrite() error { return closeWrite(p.Conn) }
