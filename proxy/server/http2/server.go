// Package http2 serves clients that speak HTTP/2. net/http reads and writes the frames. Each stream
// becomes a request, and is handled like a request of HTTP/1.1.
package http2

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/h2flow"
	"github.com/tollgate/tollgate/proxy/server"
)

// Config is what a Server needs. The limits are those of proxy.Config.
type Config struct {
	// Handle serves one request. Handle may be called concurrently.
	Handle func(server.Downstream)
	// Panicked counts and logs a panic.
	Panicked func(v any, where ...any)

	Bodies *body.Store
	Budget *body.Budget // the memory budget of Bodies
	Logger *slog.Logger

	MaxHeader, MaxHeaderFields int
	MaxBody                    int64 // of a request, in bytes
	BodyBuffer                 int   // how much of a body is held in memory, in bytes
	IdleTimeout                time.Duration
	TrustedIdleTimeout         time.Duration // for trusted proxies
	BodyTimeout, WriteTimeout  time.Duration
}

const (
	// maxStreams is how many requests a client may have on one connection at the same time.
	maxStreams = 250
	// quietPing is how long a connection may be silent before the server sends a ping. pingTimeout
	// is how long the client may take to answer the ping.
	quietPing, pingTimeout = time.Minute, 15 * time.Second
)

// Server serves connections that package http1 has accepted. Its methods may be called
// concurrently.
type Server struct {
	cfg Config
	// trusted serves the connections of trusted proxies, and others serves all other connections.
	// The two have different idle timeouts.
	others, trusted *serverInstance
	// window is the flow control window of a connection, in bytes. window is also the most memory
	// that one client may use. The first windows of all streams fit into window. So a body that
	// nobody reads does not block the other streams. spare is the part of window that remains for
	// streams whose bodies are read quickly.
	window, spare int

	mu    sync.Mutex
	peers map[net.Conn]*server.Peer // of connections that net/http has not accepted yet
}

// serverInstance is a server of net/http for connections with the same idle timeout.
type serverInstance struct {
	server *http.Server
	conns  handoffListener
	served chan struct{} // closed when Serve of server has returned
}

// New returns a Server. The Server serves until Shutdown.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, peers: map[net.Conn]*server.Peer{}}
	s.window = int(min(cfg.Budget.Share(), 1<<30))
	streams := min(maxStreams, max(1, s.window/2/h2flow.FirstWindow))
	s.spare = s.window - streams*h2flow.FirstWindow
	s.others, s.trusted = s.serveIdling(streams, cfg.IdleTimeout), s.serveIdling(streams, cfg.TrustedIdleTimeout)
	return s
}

// headerRoom is a multiple of Config.MaxHeader. net/http reads a request header up to this size, so
// that the gateway can refuse only this request. If a header is longer, net/http closes the whole
// connection.
const headerRoom = 8

func (s *Server) serveIdling(streams int, idle time.Duration) *serverInstance {
	i := &serverInstance{conns: handoffListener{conns: make(chan net.Conn), done: make(chan struct{})}, served: make(chan struct{})}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // net/http sees a conn, not the TLS connection below
	i.server = &http.Server{
		Handler: http.HandlerFunc(s.serve), Protocols: &protocols,
		ConnContext:    s.recognize,
		MaxHeaderBytes: headerRoom * s.cfg.MaxHeader, IdleTimeout: idle,
		ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          streams,
			MaxReceiveBufferPerConnection: s.window, MaxReceiveBufferPerStream: h2flow.MostWindow,
			SendPingTimeout: quietPing, PingTimeout: pingTimeout,
		},
	}
	go func() {
		defer close(i.served)
		_ = i.server.Serve(&i.conns) // until Shutdown
	}()
	return i
}

// Take serves a connection and closes the connection at the end. from is a *tls.Conn after its
// handshake, or a connection without TLS. After Shutdown, Take returns false, and the caller must
// close from.
func (s *Server) Take(from net.Conn, peer *server.Peer) bool {
	c := newConn(from, h2flow.NewServer(s.window, s.spare, s.cfg.Budget.Of(peer.Client.Key())))
	s.mu.Lock()
	s.peers[c] = peer
	s.mu.Unlock()
	to := s.others
	if peer.Trusted {
		to = s.trusted
	}
	select {
	case to.conns.conns <- c:
		return true
	case <-to.conns.done:
		s.peer(c)
		return false
	}
}

func (s *Server) peer(c net.Conn) *server.Peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	peer := s.peers[c]
	delete(s.peers, c)
	return peer
}

type peerKey struct{}

// recognize stores the peer of a connection in the context of its requests.
func (s *Server) recognize(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, peerKey{}, s.peer(c))
}

// Shutdown tells all clients to send new requests on other connections. Shutdown then waits until
// the current requests have ended, or until ctx ends. If ctx ends first, the caller must close the
// remaining connections. Shutdown may be called more than once.
func (s *Server) Shutdown(ctx context.Context) error {
	var both sync.WaitGroup
	var errs [2]error
	for i, served := range [...]*serverInstance{s.others, s.trusted} {
		both.Go(func() {
			if errs[i] = served.server.Shutdown(ctx); errs[i] == nil {
				<-served.served
			}
		})
	}
	both.Wait()
	return errors.Join(errs[:]...)
}

// handoffListener is a listener for connections that package http1 has accepted.
type handoffListener struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

// Accept implements net.Listener.
func (h *handoffListener) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *handoffListener) Close() error {
	h.once.Do(func() { close(h.done) })
	return nil
}

// Addr implements net.Listener.
func (h *handoffListener) Addr() net.Addr { return &net.TCPAddr{} }

// deepen grows the stack of the goroutine to the size that a request needs. net/http starts a new
// goroutine for each stream, with a stack of 2 KiB. Without deepen, the stack would grow in several
// steps, and each step would copy the stack. These copies would take a seventh of the CPU time of a
// request.
//
//go:noinline
func deepen(i int) byte {
	var room [8 << 10]byte
	return room[i]
}

// serve handles one stream.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	deepen(0)
	st := streams.Get().(*stream)
	st.begin(s, w, r)
	defer func() {
		if v := recover(); v != nil {
			if v != http.ErrAbortHandler {
				s.cfg.Panicked(v)
			}
			panic(http.ErrAbortHandler) // resets the stream: the response must not look complete
		}
	}()
	defer st.end()
	s.cfg.Handle(st)
	st.write()
}

var errAborted = errors.New("the answer was cut off")

const (
	// readAhead is how many bytes are read from a client at once while it sends short frames.
	readAhead = 2 << 10
	// maxWaiting is how many bytes wait for the client before writers wait, too. The bytes that
	// are being sent come on top.
	maxWaiting = 16 << 10
	// closeTimeout is how long a closed connection may take to send the bytes that wait.
	closeTimeout = time.Second
)

// clientConn is the connection that net/http serves. net/http reads each frame in two steps, and writes
// the head and the body of a response one after the other. Each step would be a system call and,
// over TLS, a record. So conn reads ahead, and a goroutine sends the written bytes. On a busy node,
// this goroutine runs after the goroutines that are ready, and so sends several frames at once. On
// an idle node, this goroutine runs immediately.
type clientConn struct {
	net.Conn
	close func() error // closes Conn, once
	// flow sees all frames.
	flow *h2flow.Control

	// The bytes of in from r to w were read from the client. net/http has not read them yet.
	in   [readAhead]byte
	r, w int

	mu      sync.Mutex
	changed sync.Cond // signals that waiting was taken, or that sending has ended
	waiting *[]byte   // nil if nothing waits
	sending bool
	err     error
}

func newConn(c net.Conn, control *h2flow.Control) *clientConn {
	cc := &clientConn{Conn: c, flow: control, close: sync.OnceValue(func() error {
		control.End()
		return c.Close()
	})}
	cc.changed.L = &cc.mu
	return cc
}

// Read implements net.Conn. Only one goroutine may call it at a time.
func (c *clientConn) Read(p []byte) (n int, err error) {
	if c.r == c.w {
		if len(p) >= len(c.in) {
			n, err = c.Conn.Read(p)
			c.flow.Received(p[:n])
			return n, err
		}
		if n, err = c.Conn.Read(c.in[:]); n == 0 {
			return 0, err
		}
		c.flow.Received(c.in[:n])
		c.r, c.w = 0, n // the next Read returns the error again
	}
	n = copy(p, c.in[c.r:c.w])
	c.r += n
	return n, nil
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// Write implements net.Conn. Write returns before p is sent. If sending fails, the connection is
// closed.
func (c *clientConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.err == nil && c.waiting != nil && len(*c.waiting) >= maxWaiting {
		c.changed.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	if c.waiting == nil {
		c.waiting = buffers.Get().(*[]byte)
	}
	*c.waiting = append(*c.waiting, c.flow.Sent(p)...)
	if !c.sending {
		c.sending = true
		go c.send()
	}
	return len(p), nil
}

// send sends the waiting bytes until no bytes are left.
func (c *clientConn) send() {
	runtime.Gosched() // goroutines that are ready may have more to write
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.waiting != nil {
		b := c.waiting
		c.waiting = nil
		c.changed.Broadcast()
		c.mu.Unlock()
		_, err := c.Conn.Write(*b)
		*b = (*b)[:0]
		buffers.Put(b)
		if err != nil {
			_ = c.close() // net/http may have nothing more to write, but always reads
		}
		c.mu.Lock()
		if err != nil {
			c.err = err
			break
		}
	}
	c.sending = false
	c.changed.Broadcast()
}

// Close implements net.Conn. Close first sends the waiting bytes.
func (c *clientConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = net.ErrClosed
	}
	if c.sending {
		late := time.AfterFunc(closeTimeout, func() { _ = c.close() })
		defer late.Stop()
	}
	for c.sending {
		c.changed.Wait()
	}
	return c.close()
}
