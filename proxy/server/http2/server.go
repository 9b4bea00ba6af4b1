// Package http2 serves clients that speak HTTP/2. net/http reads and writes the frames. Each stream
// becomes a request, and is handled like a request of HTTP/1.1.
package http2

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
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
	others, trusted *idling
	// window is the flow control window of a connection, in bytes. window is also the most memory
	// that one client may use. The first windows of all streams fit into window. So a body that
	// nobody reads does not block the other streams. spare is the part of window that remains for
	// streams whose bodies are read quickly.
	window, spare int

	mu    sync.Mutex
	peers map[net.Conn]*server.Peer // of connections that net/http has not accepted yet
}

// idling is a server of net/http for connections with the same idle timeout.
type idling struct {
	server *http.Server
	conns  handed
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

func (s *Server) serveIdling(streams int, idle time.Duration) *idling {
	i := &idling{conns: handed{conns: make(chan net.Conn), done: make(chan struct{})}, served: make(chan struct{})}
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
	for i, served := range [...]*idling{s.others, s.trusted} {
		both.Go(func() {
			if errs[i] = served.server.Shutdown(ctx); errs[i] == nil {
				<-served.served
			}
		})
	}
	both.Wait()
	return errors.Join(errs[:]...)
}

// handed is a listener for connections that package http1 has accepted.
type handed struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

// Accept implements net.Listener.
func (h *handed) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *handed) Close() error {
	h.once.Do(func() { close(h.done) })
	return nil
}

// Addr implements net.Listener.
func (h *handed) Addr() net.Addr { return &net.TCPAddr{} }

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
