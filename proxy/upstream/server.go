// Package upstream sends requests to backends, over kept connections. A backend belongs to a domain
// or to a Pre API.
//
// The connection pool and the HTTP/1.1 exchange are our own code, for these reasons: Request
// targets and field names keep their spelling. Retries are visible. Responses are parsed strictly,
// and with constant memory. Names are looked up again. A connection that holds unexpected bytes is
// never used for the next client.
package upstream

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Config bounds the resources that a backend may use. All fields except TLS, Memory, Network and
// Clock are required.
type Config struct {
	// TLS is the configuration for https backends. nil: the root certificates of the system.
	TLS *tls.Config
	// Protocol is the protocol of the backend.
	Protocol Protocol
	// MaxConns bounds the connections to the backend. If several requests share a connection,
	// MaxConns bounds the requests instead. ConnWait bounds the wait for a free connection or
	// request.
	MaxConns int
	ConnWait time.Duration
	// ConnectTimeout bounds name look-up, connect and TLS handshake together.
	ConnectTimeout time.Duration
	// Timeout bounds the time until the response head arrives. This time includes waiting,
	// connecting, sending and retries. Timeout also bounds each pause in the response body, but
	// never the whole body. Request.Timeout replaces the limit for the head, and also bounds the
	// whole call.
	Timeout time.Duration
	// IdleTimeout is how long an unused connection is kept. MaxConnAge is the age up to which a
	// connection may be reused.
	IdleTimeout, MaxConnAge time.Duration
	// Hold is how long the gateway waits for the end of a response of unknown length, after the
	// response head. Then the gateway sends the received bytes to the client, because the response
	// may be a stream of events.
	Hold time.Duration
	// MaxHeader bounds the head of a response, in bytes.
	MaxHeader int
	// BodyBuffer is the size in bytes up to which a response body is held. A longer body is
	// streamed. MaxBody bounds the response bodies of requests with Whole.
	BodyBuffer, MaxBody int
	// Memory is the memory budget for responses. nil: there is no limit.
	Memory Memory
	// Network connects to the backend. nil: the network of the operating system.
	Network Network
	// Clock measures the age of addresses and the duration of ejections. nil: time.Now.
	Clock func() time.Time
}

// uploadShare limits requests whose bodies are still arriving to one half (1/uploadShare) of the
// connections. Clients that send slowly thus leave connections for others.
const uploadShare = 2

// Server is one backend. Its methods may be called at the same time.
type Server struct {
	cfg Config
	// host is the default Host header. base is put before the path of each request: "" or
	// "/some/path", without a slash at the end.
	host, base string
	port       int
	tls        *tls.Config // nil for http
	names      *names
	transport  transport
	uploads    semaphore
}

// New makes a Server from an http or https URL. The URL has a host, and optionally a port and a
// path. The Server connects at the first call.
func New(rawURL string, cfg Config) (*Server, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, errors.New("the server's URL cannot be read")
	}
	if u.User != nil { // the error does not repeat the URL, which may contain a password
		return nil, errors.New("the server's URL has a user, which is not allowed")
	}
	if u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil, fmt.Errorf("server %q: it must be http:// or https:// with a host", rawURL)
	}
	if u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("server %q: only host, port and path are allowed, no query or fragment", rawURL)
	}
	s := &Server{cfg: cfg, host: u.Host, base: strings.TrimRight(u.EscapedPath(), "/")}
	port := u.Port()
	if u.Scheme == "https" {
		s.tls = cfg.TLS.Clone()
		if s.tls == nil {
			s.tls = &tls.Config{MinVersion: tls.VersionTLS12}
		}
		if s.tls.ServerName == "" {
			s.tls.ServerName = u.Hostname()
		}
		port = or(port, "443")
	}
	s.port, err = strconv.Atoi(or(port, "80"))
	if err != nil || s.port < 1 || s.port > 65535 {
		return nil, fmt.Errorf("server %q: the port must be 1 to 65535", rawURL)
	}
	if s.cfg.Network == nil {
		s.cfg.Network = &system{}
	}
	if s.cfg.Memory == nil {
		s.cfg.Memory = endless{}
	}
	if s.cfg.Clock == nil {
		s.cfg.Clock = time.Now
	}
	s.names = newNames(&s.cfg, u.Hostname())
	if cfg.Protocol == HTTP2 {
		s.transport = newShared(s)
		s.uploads = make(semaphore, cfg.MaxConns) // every gRPC call has a body that is still arriving
	} else {
		s.transport = newWire(s)
		s.uploads = make(semaphore, max(1, cfg.MaxConns/uploadShare))
	}
	return s, nil
}

// CloseIdle closes the connections that no call is using. The Server stays usable.
func (s *Server) CloseIdle() { s.transport.closeIdle() }

// URL returns the full URL of a request on the backend.
func (s *Server) URL(path, query []byte) string {
	return s.scheme() + "://" + s.host + s.base + string(path) + string(query)
}

// Host returns the default Host header of the backend.
func (s *Server) Host() string { return s.host }

// Conns returns the number of open connections, including idle connections.
func (s *Server) Conns() int { return s.transport.conns() }

func or(s, otherwise string) string {
	if s == "" {
		return otherwise
	}
	return s
}
