package upstream

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/textproto"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/h2flow"
)

// Protocol is the protocol that a backend speaks.
type Protocol uint8

const (
	// HTTP1 is HTTP/1.1.
	HTTP1 Protocol = iota
	// HTTP2 is HTTP/2, over TLS for https backends and with prior knowledge for http backends.
	HTTP2
)

// http2Transport is the HTTP/2 transport. It multiplexes requests on shared connections, and relies on net/http
// for framing.
type http2Transport struct {
	server *Server
	client *http.Transport
	// The requests semaphore limits in-flight requests. The making semaphore lets only one request dial at a
	// time, so that the others can share its connection.
	requests, making semaphore

	mu   sync.Mutex
	list []*http2Conn
}

// http2Conn is one HTTP/2 connection.
type http2Conn struct {
	*http.ClientConn
	addr netip.Addr
	born time.Time
	// used is true after the first request on the connection.
	used atomic.Bool
	// conn is the connection underneath net/http.
	conn *meteredConn
}

var errNotHTTP2 = errors.New("the server does not support HTTP/2, which the backend's protocol setting requires")

func newHTTP2Transport(s *Server) *http2Transport {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // net/http sees a meteredConn, not the TLS connection below it
	if s.tls != nil {
		s.tls.NextProtos = []string{"h2"}
	}
	h := &http2Transport{server: s, requests: make(semaphore, s.cfg.MaxConns), making: make(semaphore, 1)}
	h.client = &http.Transport{
		Protocols: &protocols, DisableCompression: true,
		DialContext:            h.dial, // uses the backend's addresses and TLS settings
		MaxResponseHeaderBytes: int64(s.cfg.MaxHeader), IdleConnTimeout: s.cfg.IdleTimeout,
		// Pings are disabled because gRPC servers close connections that ping more than once in 5 minutes. A
		// dead connection is detected by TCP, or by a request timing out.
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerConnection: connWindow, MaxReceiveBufferPerStream: h2flow.MostWindow},
	}
	return h
}

const (
	// connWindow is the connection's flow control window. Streams whose windows fit inside it never block each
	// other.
	connWindow = 1 << 30
	// spareWindow is the part of connWindow that is available to streams with a fast reader.
	spareWindow = 64 << 20
)

type dialedKey struct{}

// dial opens a connection for net/http. It also records the connection in the http2Conn that the open method
// stored in ctx.
func (h *http2Transport) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	c, err := h.server.dialContext(ctx)
	if err != nil {
		return nil, err
	}
	if secure, ok := c.Conn.(*tls.Conn); ok && secure.ConnectionState().NegotiatedProtocol != "h2" {
		_ = c.Close()
		return nil, errNotHTTP2
	}
	heard := &meteredConn{Conn: c.Conn, flow: h2flow.NewClient(connWindow, spareWindow, h.server.cfg.Memory)}
	of := ctx.Value(dialedKey{}).(*http2Conn)
	of.addr, of.conn = c.addr, heard
	return heard, nil
}

// meteredConn charges a connection's unread response data to the memory budget.
type meteredConn struct {
	net.Conn
	flow *h2flow.Control
	// last is when data last arrived from the backend, in Unix nanoseconds.
	last atomic.Int64
}

// Read implements net.Conn.
func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.last.Store(time.Now().UnixNano())
	c.flow.Received(p[:n])
	return n, err
}

// Write implements net.Conn.
func (c *meteredConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(c.flow.Sent(p))
	c.flow.Written()
	return min(n, len(p)), err
}

// Close implements net.Conn.
func (c *meteredConn) Close() error {
	defer c.flow.End()
	return c.Conn.Close()
}

// open reserves a stream on a connection, dialing a new one if the others are all full, too old or broken.
func (h *http2Transport) open(by time.Time) (*http2Conn, error) {
	// Check the memory budget first, because once a stream is open, its data can no longer be rejected.
	if err := h.server.take(h2flow.FirstWindow); err != nil {
		return nil, err
	}
	h.server.give(h2flow.FirstWindow)
	if c := h.free(); c != nil {
		return c, nil
	}
	if latest := time.Now().Add(h.server.cfg.ConnectTimeout); latest.Before(by) {
		by = latest
	}
	if h.making.enter(by) != nil {
		return nil, errTimeout
	}
	defer h.making.leave()
	if c := h.free(); c != nil {
		return c, nil
	}
	c := &http2Conn{born: time.Now()}
	ctx, cancel := context.WithDeadline(context.WithValue(context.Background(), dialedKey{}, c), by)
	defer cancel()
	var err error
	if c.ClientConn, err = h.client.NewClientConn(ctx, "http", net.JoinHostPort(h.server.resolver.host, strconv.Itoa(h.server.port))); err != nil {
		return nil, err
	}
	if err := c.Reserve(); err != nil {
		_ = c.Close()
		return nil, err
	}
	h.mu.Lock()
	h.list = append(h.list, c)
	h.mu.Unlock()
	return c, nil
}

// free reserves a stream on an existing connection, or returns nil if none has capacity.
func (h *http2Transport) free() *http2Conn {
	h.mu.Lock()
	all := slices.Clone(h.list)
	h.mu.Unlock()
	now := time.Now()
	for _, c := range all {
		switch {
		// resolver.has may wait for a lookup.
		case c.Err() != nil || now.Sub(c.born) > h.server.cfg.MaxConnAge || !h.server.resolver.has(c.addr):
			h.forget(c)
		case c.InFlight() < (connWindow-spareWindow)/h2flow.FirstWindow && c.Available() > 0 && c.Reserve() == nil:
			return c
		}
	}
	return nil
}

// forget stops using a connection for new requests. The connection closes once it has been idle for
// Config.IdleTimeout.
func (h *http2Transport) forget(c *http2Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.list, c); i >= 0 {
		h.list = slices.Delete(h.list, i, i+1)
	}
}

// closeIdle implements transport.
func (h *http2Transport) closeIdle() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.list = slices.DeleteFunc(h.list, func(c *http2Conn) bool {
		idle := c.InFlight() == 0
		if idle {
			_ = c.Close()
		}
		return idle
	})
}

// conns implements transport.
func (h *http2Transport) conns() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.list)
}

// do implements transport.
func (h *http2Transport) do(req *Request, a *Response, by time.Time) (bodyReader, delivery, error) {
	s := h.server
	if h.requests.enter(time.Now().Add(s.cfg.ConnWait)) != nil {
		return nil, uncertain, s.unsent(errBusy, Busy)
	}
	r := &http2Body{of: h}
	open := true
	defer func() { // even after a panic
		if open {
			r.close()
		}
	}()
	c, err := h.open(by)
	if err != nil {
		return nil, uncertain, s.unsent(err, Connect)
	}
	began := time.Now()
	ctx, cancel := context.WithCancel(context.Background())
	r.watch = watchdog{client: req.Client, cancel: cancel, timeout: req.timeout(&s.cfg), longestGap: s.cfg.longestPoll()}
	if req.Timeout > 0 {
		r.watch.end = by
	}
	var trace httptrace.ClientTrace
	if req.BackendSession != nil {
		if !req.BackendSession.enter(&r.watch) {
			c.Release()
			return nil, uncertain, ErrCut
		}
		r.session = &http2Session{of: req.BackendSession, conn: c.conn}
		r.session.watch(&trace)
	}
	if req.Interim != nil {
		trace.Got1xxResponse = r.watch.interim(req)
	}
	message := h.message(req, r)
	if req.Interim != nil || req.BackendSession != nil {
		ctx = httptrace.WithClientTrace(ctx, &trace)
	}
	if r.upload != nil {
		r.watch.beginUpload()
	} else {
		r.watch.begin(began, by)
	}
	used := c.used.Swap(true)
	r.response, err = c.RoundTrip(message.WithContext(ctx))
	ended := r.watch.pause()
	r.held.keep()
	if err != nil && r.session != nil && !errors.Is(err, context.Canceled) { // net/http has already waited for the stream to end
		r.session.note(&r.session.ended)
	}
	if err == nil {
		err = h.take(a, r.response)
	}
	if err == nil {
		a.pass(req, Version20)
		r.length = r.response.ContentLength
		open = false
		return r, uncertain, nil
	}
	if cut := r.upload.failed(); cut != nil {
		return nil, uncertain, cut
	}
	if ended != nil {
		if c.conn.last.Load() < began.UnixNano() { // the backend was silent: the connection may be dead
			h.forget(c)
		}
		return nil, uncertain, s.broken(ended)
	}
	failed := s.fail(err, Broken)
	what := uncertain
	failed.local = hasPrefix(err, unsendable)
	if !failed.local {
		what = afterFailure(err, used)
	}
	if what == unprocessed {
		h.forget(c)
	}
	failed.Unsent = what == unprocessed || failed.local
	if failed.Unsent && r.upload != nil && r.upload.repeatable() {
		req.Coming, r.upload = r.upload, nil
	}
	return nil, what, failed
}

// interim returns a hook that forwards interim responses. net/http calls it from the connection's read loop, so
// it must not block on a client.
func (w *watchdog) interim(req *Request) func(int, textproto.MIMEHeader) error {
	told := 0
	return func(code int, from textproto.MIMEHeader) error {
		told++
		if told > maxInterim {
			return fmt.Errorf("more than %d interim responses", maxInterim)
		}
		if code == http.StatusEarlyHints {
			var own Response
			h := head{status: code, fields: own.appendFields(nil, http.Header(from))}
			w.tell(func() { req.Interim.EarlyHints(h.endToEnd(false, len(req.ID) > 0)) })
		}
		return nil
	}
}

// streamError mirrors net/http's unexported stream error type, so that errors.As can extract its fields.
type streamError struct {
	StreamID, Code uint32
	Cause          error
}

func (e streamError) Error() string { return fmt.Sprintf("stream error %d", e.Code) }

// refusedStream is the error code for a stream that the backend has not begun to process (RFC 9113
// 8.7).
const refusedStream = 7

// refusals lists net/http's errors for requests that the backend certainly didn't process (RFC 9113 6.8). They
// are unexported, so we have to match their text.
var refusals = []string{
	"http2: Transport received Server's graceful shutdown GOAWAY",
	"http2: Transport received GOAWAY from server",
	"http2: client conn not usable",
	"http2: client conn could not be established",
}

// unsendable lists net/http's errors for requests that it won't send, such as one that exceeds the backend's
// advertised header limit.
var unsendable = []string{
	"http: invalid ",
	"http2: invalid request ",
	"http2: invalid Host ",
	"http2: invalid HTTP ",
	"http2: invalid Trailer ",
	"http2: idna: ",
	"http2: request header list larger than",
}

func hasPrefix(err error, prefixes []string) bool {
	text := err.Error()
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}

// afterFailure classifies a request that got no response. used is true if the connection had carried earlier
// requests.
func afterFailure(err error, used bool) delivery {
	var failed streamError
	if errors.As(err, &failed) {
		if failed.Code == refusedStream {
			return unprocessed
		}
		return uncertain
	}
	if hasPrefix(err, refusals) {
		return unprocessed
	}
	if used {
		return idleClosed
	}
	return uncertain
}

// http2Session keeps a BackendSession open until the HTTP/2 stream has really ended. This is needed because
// net/http resets streams in the background, after the body is closed.
type http2Session struct {
	of   *BackendSession
	conn *meteredConn

	mu sync.Mutex
	// begun is set when the request header has been sent. ended is set when the stream ends, and closed is set
	// when the exchange is closed.
	begun, ended, closed, left bool
}

// lateHeader is how long a request header may still be sent after the request is canceled. This can happen if
// other requests were blocking the connection.
const lateHeader = time.Second

// watch installs a hook that identifies the request's stream.
func (s *http2Session) watch(trace *httptrace.ClientTrace) {
	// net/http still holds the connection's write lock when it calls the hook, so the latest stream is ours.
	trace.WroteHeaders = func() {
		s.note(&s.begun)
		s.conn.flow.Watch(func() { s.note(&s.ended) })
	}
}

// close ends the exchange. s may be nil.
func (s *http2Session) close() {
	if s == nil {
		return
	}
	s.mu.Lock()
	waits := !s.begun
	s.mu.Unlock()
	if waits {
		time.AfterFunc(lateHeader, func() {
			s.mu.Lock()
			unsent := !s.begun
			s.mu.Unlock()
			if unsent {
				s.note(&s.ended)
			}
		})
	}
	s.note(&s.closed)
}

// note sets a flag, and leaves the session once both the stream and the exchange have ended.
func (s *http2Session) note(flag *bool) {
	s.mu.Lock()
	*flag = true
	leaves := s.ended && s.closed && !s.left
	s.left = s.left || leaves
	s.mu.Unlock()
	if leaves {
		s.of.leave()
	}
}
