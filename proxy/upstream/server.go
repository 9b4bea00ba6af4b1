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
	"syscall"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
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
	resolver   *resolver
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
		s.cfg.Network = &systemNetwork{}
	}
	if s.cfg.Memory == nil {
		s.cfg.Memory = unlimitedMemory{}
	}
	if s.cfg.Clock == nil {
		s.cfg.Clock = time.Now
	}
	s.resolver = newResolver(&s.cfg, u.Hostname())
	if cfg.Protocol == HTTP2 {
		s.transport = newHTTP2Transport(s)
		s.uploads = make(semaphore, cfg.MaxConns) // every gRPC call has a body that is still arriving
	} else {
		s.transport = newHTTP1Transport(s)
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

// transport sends requests to a backend and reads the responses, in one protocol. A transport
// manages connections. Its callers manage retries, health, memory, and the held part of a body. The
// methods may be called at the same time.
type transport interface {
	// do sends a request and reads the response head into a. by is the deadline. The caller must
	// close r. r is nil after an error, and if a.Switched holds the connection. After an error,
	// what says what the backend has done with the request.
	do(req *Request, a *Response, by time.Time) (r bodyReader, what delivery, err error)
	// closeIdle closes the connections without requests.
	closeIdle()
	// conns returns the number of open connections.
	conns() int
}

// delivery says what a backend has done with a request that got no response.
type delivery uint8

const (
	// uncertain: the backend may have processed the request.
	uncertain delivery = iota
	// idleClosed: a kept connection was closed before the first byte of a response. Most likely,
	// the backend closed the connection while it was idle.
	idleClosed
	// unprocessed: the backend has certainly not processed the request.
	unprocessed
)

// bodyReader is the part of a response after the head. Only one goroutine uses a rest.
type bodyReader interface {
	// read reads at least one byte of the body, and waits as long as t allows. After a timeout that
	// t.hold caused, read may be called again. io.EOF means that the body is complete.
	read(p []byte, t *readLimits) (n int, err error)
	// left returns the number of body bytes that are still to be read, or -1 if the length is
	// unknown until the end.
	left() int64
	// ended reports whether the whole body has been read. ended does not wait, and may therefore
	// miss an end that has not been read yet.
	ended() bool
	// trailers appends the trailers. The body must have ended.
	trailers(to header.List) header.List
	// buffers returns the number of bytes of memory that are needed to pass the body on.
	buffers() int
	// close releases the connection. close aborts a request or response that has not ended.
	close()
}

// readLimits bounds the waits for a response body.
type readLimits struct {
	// pause bounds the wait for the next byte. by is the deadline for the whole body. hold is the
	// time until which the body is held. by and hold may be zero: there is no such limit.
	pause    time.Duration
	by, hold time.Time
}

// until returns the end of a wait that begins now.
func (t *readLimits) until(now time.Time) time.Time {
	next := now.Add(t.pause)
	for _, other := range [...]time.Time{t.by, t.hold} {
		if !other.IsZero() && other.Before(next) {
			next = other
		}
	}
	return next
}

// Reason says why a call failed.
type Reason uint8

const (
	// Timeout: the response head did not arrive within the call's Timeout, the body paused for too
	// long, or there was no connection within ConnectTimeout.
	Timeout Reason = iota
	// Connect: the name look-up, the connection or the TLS handshake failed.
	Connect
	// Busy: all Config.MaxConns connections were in use for Config.ConnWait.
	Busy
	// Broken: the connection broke, or the backend sent no valid response.
	Broken
	// TooLarge: the response body has more than Config.MaxBody bytes.
	TooLarge
	// Full: Config.Memory had too little memory left for the response.
	Full
	// NoTarget: no target of a Group was tried, see Group.Do.
	NoTarget
	// Reasons is the number of reasons.
	Reasons
)

func (r Reason) String() string {
	return [Reasons]string{"timeout", "connect", "busy", "broken", "too_large", "full", "no_target"}[r]
}

// Error is the error of a call without a response that can be passed on.
type Error struct {
	Reason Reason
	Err    error
	// Unsent is true if no byte of the request was sent, or if the backend has certainly not
	// processed the request.
	Unsent bool
	// local is true if the cause lies with the gateway or the client, so that the error must not count
	// against the target.
	local bool
}

func (e *Error) Error() string { return e.Reason.String() + ": " + e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

var errManyUploads = errors.New("too many bodies are still coming")

var errFull = errors.New("the memory for answers is used up (a quarter of --body-memory)")

// unsent is fail for a request of which no byte was sent.
func (s *Server) unsent(err error, otherwise Reason) *Error {
	e := s.fail(err, otherwise)
	e.Unsent, e.local = true, outOfResources(err)
	return e
}

// outOfResources reports whether this machine had no file descriptor or memory left for a connection.
func outOfResources(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}

// fail turns any error into an *Error. otherwise is the Reason for errors that are not an *Error
// already, and neither a timeout nor a lack of free connections or uploads.
func (s *Server) fail(err error, otherwise Reason) *Error {
	var own *Error
	switch {
	case errors.As(err, &own):
		return own
	case isTimeout(err):
		return &Error{Reason: Timeout, Err: err}
	case errors.Is(err, errManyUploads):
		return &Error{Reason: Busy, Err: fmt.Errorf("%d bodies that are still coming are being sent, half of all connections (--upstream-max-conns)", cap(s.uploads))}
	case errors.Is(err, errBusy):
		return &Error{Reason: Busy, Err: fmt.Errorf("all %d connections (--upstream-max-conns) were in use for %v (--upstream-conn-wait)", s.cfg.MaxConns, s.cfg.ConnWait)}
	}
	return &Error{Reason: otherwise, Err: err}
}

// Client is the client that waits for the response to a Request. A backend may be silent for a long
// time. If the client has disconnected, the work of the backend is useless.
type Client interface {
	// Look reports whether the client has disconnected. again is the time after which Look can say
	// more; 0 means that no check is in progress. The goroutine that calls Do or reads the Body
	// calls Look when the backend has been silent for a while.
	Look() (left bool, again time.Duration)
}

// ErrLeft is the error of a call whose client has disconnected. The backend is not at fault.
var ErrLeft = errors.New("the client has left")

// firstLook is how long a backend is silent before the first call of Client.Look. Most responses
// arrive earlier and cost no such call. The pauses between the calls double up to longestInterval,
// because thousands of streams may be silent most of the time.
const (
	firstLook       = 500 * time.Millisecond
	longestInterval = 5 * time.Second
)
