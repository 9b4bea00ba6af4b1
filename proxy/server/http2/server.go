// Package http2 serves HTTP/2 clients. It relies on net/http for framing, and passes each stream to the same
// pipeline as an HTTP/1.1 request.
package http2

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/h2flow"
	"github.com/tollgate/tollgate/proxy/server"
)

// Config configures a Server. See proxy.Config for the limits.
type Config struct {
	// Handle serves one request. It is called concurrently.
	Handle func(server.Downstream)
	// Panicked counts and logs a panic.
	Panicked func(v any, where ...any)

	Bodies *body.Store
	Budget *body.Budget // the memory budget of Bodies
	Logger *slog.Logger

	MaxHeader, MaxHeaderFields int
	MaxBody                    int64 // request body limit in bytes
	BodyBuffer                 int   // bytes buffered per body
	IdleTimeout                time.Duration
	TrustedIdleTimeout         time.Duration // for trusted proxies
	BodyTimeout, WriteTimeout  time.Duration
}

const (
	// maxStreams limits concurrent requests per connection.
	maxStreams = 250
	// The server pings a connection that has been silent for quietPing, and the client must reply within
	// pingTimeout.
	quietPing   = time.Minute
	pingTimeout = 15 * time.Second
)

// Server serves connections that package http1 has accepted. It is safe for concurrent use.
type Server struct {
	cfg Config
	// Trusted proxies get a separate server because they have a different idle timeout.
	others, trusted *serverInstance
	// window is the connection's flow control window in bytes, which equals one client's memory limit. The
	// initial windows of all streams fit inside it, so an unread body cannot block other streams. spare is the
	// rest of the window, which is given to streams that are read quickly.
	window, spare int
	stopping      atomic.Bool

	mu    sync.Mutex
	peers map[net.Conn]*server.Peer // for connections that net/http has not accepted yet
}

// serverInstance is a net/http server for connections with the same idle timeout.
type serverInstance struct {
	server *http.Server
	conns  handoffListener
	served chan struct{} // closed when server.Serve returns
}

// New returns a Server that runs until Shutdown is called.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, peers: map[net.Conn]*server.Peer{}}
	s.window = int(min(cfg.Budget.Share(), 1<<30))
	streams := min(maxStreams, max(1, s.window/2/h2flow.FirstWindow))
	s.spare = s.window - streams*h2flow.FirstWindow
	s.others = s.startInstance(streams, cfg.IdleTimeout)
	s.trusted = s.startInstance(streams, cfg.TrustedIdleTimeout)
	return s
}

// headerRoom is net/http's header limit as a multiple of Config.MaxHeader. The slack lets the gateway reject
// only the oversized request, whereas exceeding net/http's limit would close the whole connection.
const headerRoom = 8

func (s *Server) startInstance(streams int, idle time.Duration) *serverInstance {
	instance := &serverInstance{
		conns:  handoffListener{conns: make(chan net.Conn), done: make(chan struct{})},
		served: make(chan struct{}),
	}

	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // net/http sees a clientConn, not the TLS connection below it
	instance.server = &http.Server{
		Handler:        http.HandlerFunc(s.serve),
		Protocols:      &protocols,
		ConnContext:    s.connContext,
		MaxHeaderBytes: headerRoom * s.cfg.MaxHeader,
		IdleTimeout:    idle,
		ErrorLog:       slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          streams,
			MaxReceiveBufferPerConnection: s.window,
			MaxReceiveBufferPerStream:     h2flow.MaxWindow,
			SendPingTimeout:               quietPing,
			PingTimeout:                   pingTimeout,
		},
	}

	go func() {
		defer close(instance.served)
		_ = instance.server.Serve(&instance.conns) // until Shutdown
	}()
	return instance
}

// Take takes ownership of a connection, which is either a plain connection or a *tls.Conn that has completed
// its handshake. After Shutdown it returns false, and the caller must close the connection.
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
		s.takePeer(c)
		return false
	}
}

func (s *Server) takePeer(c net.Conn) *server.Peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	peer := s.peers[c]
	delete(s.peers, c)
	return peer
}

type peerKey struct{}

// connContext stores a connection's Peer in the context that its requests inherit.
func (s *Server) connContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, peerKey{}, s.takePeer(c))
}

// Shutdown sends GOAWAY to all clients and waits for in-flight requests. If ctx expires first, the caller must
// close the remaining connections. It may be called more than once.
func (s *Server) Shutdown(ctx context.Context) error {
	s.stopping.Store(true)
	var wg sync.WaitGroup
	var errs [2]error
	for i, instance := range [...]*serverInstance{s.others, s.trusted} {
		wg.Go(func() {
			errs[i] = instance.server.Shutdown(ctx)
			if errs[i] == nil {
				<-instance.served
			}
		})
	}
	wg.Wait()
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

// growStack grows the goroutine's stack in one step to the size that a request needs. net/http starts each stream
// with a 2 KiB stack, and growing it gradually would cost a seventh of a request's CPU time in copying.
//
//go:noinline
func growStack(i int) byte {
	var room [8 << 10]byte
	return room[i]
}

// serve handles one stream.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	growStack(0)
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

var errAborted = errors.New("the response was truncated")
