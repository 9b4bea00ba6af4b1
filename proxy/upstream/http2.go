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
	// The requests semaphore limits in-flight requests. The dialing semaphore lets only one request dial at a
	// time, so that the others can share its connection.
	requests, dialing semaphore

	mu   sync.Mutex
	list []*http2Conn
}

// http2Conn is one HTTP/2 connection.
type http2Conn struct {
	*http.ClientConn
	addr     netip.Addr
	openedAt time.Time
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

	t := &http2Transport{server: s, requests: make(semaphore, s.cfg.MaxConns), dialing: make(semaphore, 1)}
	t.client = &http.Transport{
		Protocols:              &protocols,
		DisableCompression:     true,
		DialContext:            t.dial, // uses the backend's addresses and TLS settings
		MaxResponseHeaderBytes: int64(s.cfg.MaxHeader),
		IdleConnTimeout:        s.cfg.IdleTimeout,
		// Pings are disabled because gRPC servers close connections that ping more than once in 5 minutes. A
		// dead connection is detected by TCP, or by a request timing out.
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerConnection: connWindow, MaxReceiveBufferPerStream: h2flow.MaxWindow},
	}
	return t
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
func (t *http2Transport) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	c, err := t.server.dialContext(ctx)
	if err != nil {
		return nil, err
	}
	if secure, ok := c.Conn.(*tls.Conn); ok && secure.ConnectionState().NegotiatedProtocol != "h2" {
		_ = c.Close()
		return nil, errNotHTTP2
	}

	metered := &meteredConn{Conn: c.Conn, flow: h2flow.NewClient(connWindow, spareWindow, t.server.cfg.Memory)}
	dialed := ctx.Value(dialedKey{}).(*http2Conn)
	dialed.addr = c.addr
	dialed.conn = metered
	return metered, nil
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
func (t *http2Transport) open(deadline time.Time) (*http2Conn, error) {
	// Check the memory budget first, because once a stream is open, its data can no longer be rejected.
	if err := t.server.take(h2flow.FirstWindow); err != nil {
		return nil, err
	}
	t.server.give(h2flow.FirstWindow)
	if c := t.reserveExisting(); c != nil {
		return c, nil
	}

	if latest := time.Now().Add(t.server.cfg.ConnectTimeout); latest.Before(deadline) {
		deadline = latest
	}
	if t.dialing.enter(deadline) != nil {
		return nil, errTimeout
	}
	defer t.dialing.leave()
	if c := t.reserveExisting(); c != nil {
		return c, nil
	}

	c := &http2Conn{openedAt: time.Now()}
	ctx, cancel := context.WithDeadline(context.WithValue(context.Background(), dialedKey{}, c), deadline)
	defer cancel()
	var err error
	address := net.JoinHostPort(t.server.resolver.host, strconv.Itoa(t.server.port))
	if c.ClientConn, err = t.client.NewClientConn(ctx, "http", address); err != nil {
		return nil, err
	}
	if err := c.Reserve(); err != nil {
		_ = c.Close()
		return nil, err
	}

	t.mu.Lock()
	t.list = append(t.list, c)
	t.mu.Unlock()
	return c, nil
}

// reserveExisting reserves a stream on an existing connection, or returns nil if none has capacity.
func (t *http2Transport) reserveExisting() *http2Conn {
	t.mu.Lock()
	all := slices.Clone(t.list)
	t.mu.Unlock()

	now := time.Now()
	for _, c := range all {
		switch {
		// resolver.has may wait for a lookup.
		case c.Err() != nil || now.Sub(c.openedAt) > t.server.cfg.MaxConnAge || !t.server.resolver.has(c.addr):
			t.forget(c)
		case c.InFlight() < (connWindow-spareWindow)/h2flow.FirstWindow && c.Available() > 0 && c.Reserve() == nil:
			return c
		}
	}
	return nil
}

// forget stops using a connection for new requests. The connection closes once it has been idle for
// Config.IdleTimeout.
func (t *http2Transport) forget(c *http2Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.Index(t.list, c); i >= 0 {
		t.list = slices.Delete(t.list, i, i+1)
	}
}

// closeIdle implements transport.
func (t *http2Transport) closeIdle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.list = slices.DeleteFunc(t.list, func(c *http2Conn) bool {
		idle := c.InFlight() == 0
		if idle {
			_ = c.Close()
		}
		return idle
	})
}

// conns implements transport.
func (t *http2Transport) conns() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.list)
}

// do implements transport.
func (t *http2Transport) do(req *Request, resp *Response, deadline time.Time) (bodyReader, delivery, error) {
	s := t.server
	if t.requests.enter(time.Now().Add(s.cfg.ConnWait)) != nil {
		return nil, uncertain, s.unsent(errBusy, Busy)
	}
	body := &http2Body{transport: t}
	mustClose := true
	defer func() { // even after a panic
		if mustClose {
			body.close()
		}
	}()

	c, err := t.open(deadline)
	if err != nil {
		return nil, uncertain, s.unsent(err, Connect)
	}

	began := time.Now()
	ctx, cancel := context.WithCancel(context.Background())
	body.watch = watchdog{client: req.Client, cancel: cancel, timeout: req.timeout(&s.cfg), longestPoll: s.cfg.longestPoll()}
	if req.Timeout > 0 {
		body.watch.end = deadline
	}

	var trace httptrace.ClientTrace
	if req.BackendSession != nil {
		if !req.BackendSession.enter(&body.watch) {
			c.Release()
			return nil, uncertain, ErrCut
		}
		body.session = &http2Session{backend: req.BackendSession, conn: c.conn}
		body.session.watch(&trace)
	}
	if req.Interim != nil {
		trace.Got1xxResponse = body.watch.interim(req)
	}
	message := t.message(req, body)
	if req.Interim != nil || req.BackendSession != nil {
		ctx = httptrace.WithClientTrace(ctx, &trace)
	}

	if body.upload != nil {
		body.watch.beginUpload()
	} else {
		body.watch.begin(began, deadline)
	}
	used := c.used.Swap(true)
	body.response, err = c.RoundTrip(message.WithContext(ctx))
	watchErr := body.watch.pause()
	body.held.keep()
	if err != nil && body.session != nil && !errors.Is(err, context.Canceled) {
		// net/http has already waited for the stream to end.
		body.session.note(&body.session.ended)
	}

	if err == nil {
		err = t.copyHead(resp, body.response)
	}
	if err == nil {
		resp.adoptHead(req, Version20)
		body.length = body.response.ContentLength
		mustClose = false
		return body, uncertain, nil
	}

	if uploadErr := body.upload.sourceError(); uploadErr != nil {
		return nil, uncertain, uploadErr
	}
	if watchErr != nil {
		if c.conn.last.Load() < began.UnixNano() { // the backend was silent: the connection may be dead
			t.forget(c)
		}
		return nil, uncertain, s.broken(watchErr)
	}

	failed := s.fail(err, Broken)
	delivered := uncertain
	failed.local = hasPrefix(err, unsendable)
	if !failed.local {
		delivered = afterFailure(err, used)
	}
	if delivered == unprocessed {
		t.forget(c)
	}
	failed.Unsent = delivered == unprocessed || failed.local
	if failed.Unsent && body.upload != nil && body.upload.repeatable() {
		req.Coming = body.upload
		body.upload = nil
	}
	return nil, delivered, failed
}

// interim returns a hook that forwards interim responses. net/http calls it from the connection's read loop, so
// it must not block on a client.
func (w *watchdog) interim(req *Request) func(int, textproto.MIMEHeader) error {
	count := 0
	return func(code int, from textproto.MIMEHeader) error {
		count++
		if count > maxInterim {
			return fmt.Errorf("more than %d interim responses", maxInterim)
		}
		if code == http.StatusEarlyHints {
			var scratch Response
			h := head{status: code, fields: scratch.appendFields(nil, http.Header(from))}
			w.queueHint(func() { req.Interim.EarlyHints(h.endToEnd(false, len(req.ID) > 0)) })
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
	backend *BackendSession
	conn    *meteredConn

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
		s.backend.leave()
	}
}
