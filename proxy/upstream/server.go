// Package upstream is the backend side of the gateway. It provides connection pooling, load balancing, health
// checks and retries for backends and Pre APIs.
//
// We implement the pool and the HTTP/1.1 client ourselves so that request targets and header names are
// forwarded verbatim, retries are visible, responses are parsed strictly in constant memory, and DNS names are
// re-resolved. Our pool also guarantees that a connection with unexpected data is never reused for another
// client.
package upstream

import (
	"context"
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

// Config configures a Server. All fields except TLS, Host, ServerName, Memory, Network and Clock are required.
type Config struct {
	// TLS configures connections to HTTPS backends. The default uses the system roots.
	TLS *tls.Config
	// Host replaces the URL's host in the Host header of requests and health checks, and ServerName replaces it in
	// TLS handshakes.
	Host, ServerName string
	// Protocol selects HTTP/1.1 or HTTP/2.
	Protocol Protocol
	// MaxConns limits connections to the backend, or in-flight requests for HTTP/2. ConnWait limits how long a
	// request waits at that limit.
	MaxConns int
	ConnWait time.Duration
	// DrainTimeout is how long requests may run once the node has begun to stop, or 0 if that is unknown.
	DrainTimeout time.Duration
	// Lifetime, if set, resets all HTTP/1.1 connections and fails their dials when it ends.
	Lifetime context.Context
	// ConnectTimeout limits the DNS lookup, connect and TLS handshake combined.
	ConnectTimeout time.Duration
	// Timeout limits the time until the response head arrives, including queueing, connecting, sending and
	// retries. It also limits each stall in the response body, but not the total transfer time. Request.Timeout
	// overrides it for the head and also limits the whole request.
	Timeout time.Duration
	// IdleTimeout is how long an idle connection stays open, and MaxConnAge limits how long a connection is
	// reused.
	IdleTimeout, MaxConnAge time.Duration
	// Hold is how long to wait, once the head has arrived, for a response of unknown length to complete. After
	// that the response is streamed, since it may be an event stream.
	Hold time.Duration
	// MaxHeader limits the size of a response head, in bytes.
	MaxHeader int
	// BodyBuffer is the size in bytes above which a response body is streamed. MaxBody limits the response body
	// if Request.Whole is set.
	BodyBuffer, MaxBody int
	// Memory is the memory budget for responses. The default is unlimited.
	Memory Memory
	// Network resolves and dials the backend. The default is the system's network.
	Network Network
	// Clock is used for DNS cache expiry and ejections. The default is time.Now.
	Clock func() time.Time
}

// Streaming uploads may use at most 1/uploadShare of the connections, so that slow clients cannot take them
// all.
const uploadShare = 2

// Server is a client for one backend. It is safe for concurrent use.
type Server struct {
	cfg Config
	// host is the URL's host and port. base is the path prefix for all requests, without a trailing slash.
	host, base string
	// hostHeader is the default Host header.
	hostHeader string
	// bare is the path for a request without one: the URL's own path, or "/".
	bare      string
	port      int
	tls       *tls.Config // nil for http
	resolver  *resolver
	transport transport
	uploads   semaphore
}

// New returns a Server for an http or https URL with an optional port and base path. It connects on first use.
func New(rawURL string, cfg Config) (*Server, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, errors.New("the server's URL is invalid")
	}
	if u.User != nil { // omit the URL, which may contain a password
		return nil, errors.New("the server's URL has a user, which is not allowed")
	}
	if (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" {
		return nil, fmt.Errorf("server %q: it must be http:// or https:// with a host", rawURL)
	}
	if u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("server %q: only host, port and path are allowed, no query or fragment", rawURL)
	}

	s := &Server{
		cfg:        cfg,
		host:       u.Host,
		hostHeader: or(cfg.Host, u.Host),
		base:       strings.TrimRight(u.EscapedPath(), "/"),
		bare:       or(u.EscapedPath(), "/"),
	}
	port := u.Port()
	if u.Scheme == "https" {
		s.tls = cfg.TLS.Clone()
		if s.tls == nil {
			s.tls = &tls.Config{MinVersion: tls.VersionTLS12}
		}
		s.tls.ServerName = or(cfg.ServerName, or(s.tls.ServerName, u.Hostname()))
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
		s.uploads = make(semaphore, cfg.MaxConns) // every gRPC call streams its body
	} else {
		s.transport = newHTTP1Transport(s)
		s.uploads = make(semaphore, max(1, cfg.MaxConns/uploadShare))
	}
	return s, nil
}

// CloseIdle closes idle connections. The Server remains usable.
func (s *Server) CloseIdle() { s.transport.closeIdle() }

// URL returns the full URL of a request on the backend.
func (s *Server) URL(path, query []byte) string {
	return s.scheme() + "://" + s.host + s.prefix(path) + string(path) + string(query)
}

// prefix returns the part of the backend's URL that precedes a Request.Path.
func (s *Server) prefix(path []byte) string {
	if len(path) == 0 {
		return s.bare
	}
	return s.base
}

// Host returns the default Host header of the backend.
func (s *Server) Host() string { return s.hostHeader }

// Conns returns the number of open connections, including idle connections.
func (s *Server) Conns() int { return s.transport.conns() }

func or(s, otherwise string) string {
	if s == "" {
		return otherwise
	}
	return s
}

// transport implements one protocol and manages its connections, while its callers handle retries, health,
// memory and buffering. It must be safe for concurrent use.
type transport interface {
	// do sends a request and reads the response head before the deadline. The caller must close r, which is nil
	// after an error or an upgrade. On error, the delivery result says whether the backend may have processed
	// the request.
	do(req *Request, resp *Response, deadline time.Time) (r bodyReader, delivered delivery, err error)
	// closeIdle closes idle connections.
	closeIdle()
	// conns returns the number of open connections.
	conns() int
}

// delivery says whether the backend may have processed a request that got no response.
type delivery uint8

const (
	// uncertain means that the backend may have processed the request.
	uncertain delivery = iota
	// idleClosed means that a reused connection closed before the response started, most likely while it was
	// idle.
	idleClosed
	// unprocessed means that the backend certainly didn't process the request.
	unprocessed
)

// bodyReader reads a response body from a transport. It is not safe for concurrent use.
type bodyReader interface {
	// read reads at least one byte, waiting as long as t allows, and returns io.EOF at the end of the body. It
	// may be called again after a timeout caused by t.hold.
	read(p []byte, t *readLimits) (n int, err error)
	// left returns the number of bytes remaining, or -1 if it is unknown.
	left() int64
	// ended reports whether the end of the body has been read. It never blocks.
	ended() bool
	// trailers appends the trailers. The body must have ended.
	trailers(to header.List) header.List
	// buffers returns the memory needed to stream the body, in bytes.
	buffers() int
	// Abort makes the current and all future reads fail. It may be called concurrently with anything but close.
	Abort()
	// close releases the connection, aborting any unfinished request or response.
	close()
}

// readLimits holds the timeouts for reading a response body.
type readLimits struct {
	// stallTimeout limits the wait for the next byte. deadline applies to the whole body, and
	// hold is the deadline for buffering it. Both deadlines are optional.
	stallTimeout   time.Duration
	deadline, hold time.Time
}

// until returns the deadline for a read that starts now.
func (l *readLimits) until(now time.Time) time.Time {
	next := now.Add(l.stallTimeout)
	for _, other := range [...]time.Time{l.deadline, l.hold} {
		if !other.IsZero() && other.Before(next) {
			next = other
		}
	}
	return next
}

// Reason classifies a failed request.
type Reason uint8

const (
	// Timeout means that connecting, the response head or the body timed out.
	Timeout Reason = iota
	// Connect means that the DNS lookup, connection or TLS handshake failed.
	Connect
	// Busy means that no connection became free within Config.ConnWait.
	Busy
	// Broken means that the connection failed or the response was invalid.
	Broken
	// TooLarge means that the response body exceeded Config.MaxBody.
	TooLarge
	// Full means that the memory budget for responses was exhausted.
	Full
	// NoTarget means that a Group had no eligible target. See Group.Do.
	NoTarget
	// Reasons is the number of reasons.
	Reasons
)

func (r Reason) String() string {
	return [Reasons]string{"timeout", "connect", "busy", "broken", "too_large", "full", "no_target"}[r]
}

// Error reports that a request got no usable response.
type Error struct {
	Reason Reason
	Err    error
	// Unsent is true if nothing was sent, or if the backend certainly didn't process the request.
	Unsent bool
	// local is true if the cause lies with the gateway or the client, so that the error must not count
	// against the target.
	local bool
}

func (e *Error) Error() string { return e.Reason.String() + ": " + e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

var errManyUploads = errors.New("too many uploads are in progress")

var errFull = errors.New("the memory for responses is exhausted (a quarter of --body-memory)")

// unsent is like fail, for a request that was never sent.
func (s *Server) unsent(err error, otherwise Reason) *Error {
	e := s.fail(err, otherwise)
	e.Unsent = true
	e.local = outOfResources(err)
	return e
}

// outOfResources reports whether err means that this machine ran out of file descriptors or memory.
func outOfResources(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) ||
		errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}

// fail converts err to an *Error. It recognizes timeouts and exhausted connection or upload limits, and uses
// the given Reason for anything else.
func (s *Server) fail(err error, otherwise Reason) *Error {
	var failed *Error
	switch {
	case errors.As(err, &failed):
		return failed
	case isTimeout(err):
		return &Error{Reason: Timeout, Err: err}
	case errors.Is(err, errManyUploads):
		err = fmt.Errorf("%d uploads are in progress, using half of all connections (--upstream-max-conns)", cap(s.uploads))
		return &Error{Reason: Busy, Err: err}
	case errors.Is(err, errBusy):
		err = fmt.Errorf("all %d connections (--upstream-max-conns) were in use for %v (--upstream-conn-wait)",
			s.cfg.MaxConns, s.cfg.ConnWait)
		return &Error{Reason: Busy, Err: err}
	}
	return &Error{Reason: otherwise, Err: err}
}

// Client is the client waiting for a response. It lets a slow backend request be canceled when the client
// disconnects.
type Client interface {
	// Look reports whether the client has disconnected. If the returned duration is nonzero, a probe is in
	// progress, and the caller should call Look again after that long. Look is called once the backend has been
	// silent for a while, on behalf of the goroutine that is blocked in Do or Body.Read.
	Look() (left bool, again time.Duration)
}

// ErrLeft is returned when the client has disconnected. The backend is not at fault.
var ErrLeft = errors.New("the client disconnected")

// minPollInterval is how long a backend must be silent before the first disconnect check, so that most requests never
// need one. The interval then doubles up to maxPollInterval, because there may be thousands of mostly idle
// streams.
const (
	minPollInterval = 500 * time.Millisecond
	maxPollInterval = 5 * time.Second
)

const (
	// NoticeTime is how long a request that waits for its backend takes to notice that the drain timeout has closed its
	// client's connection. One that is still dialing or writing never does, so Config.Lifetime must end by then.
	NoticeTime = minPollInterval + 50*time.Millisecond
	// AbortTime is how long after the drain timeout all requests have ended.
	AbortTime = NoticeTime + 150*time.Millisecond
)

// longestPoll returns the longest interval between disconnect checks. Requests learn of a stop only through these
// checks, so each must make one during the drain. Otherwise the node would exit before it has settled its cost.
func (c *Config) longestPoll() time.Duration {
	if c.DrainTimeout == 0 {
		return maxPollInterval
	}
	return min(max(c.DrainTimeout/2, minPollInterval), maxPollInterval)
}
