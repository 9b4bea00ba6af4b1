package upstream

import (
	"errors"
	"fmt"
	"syscall"
)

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
