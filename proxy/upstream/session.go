package upstream

import (
	"errors"
	"sync"
)

// BackendSession tracks how long a request occupies its backends, from before the first byte is sent until its
// last connection is idle or closed. This period includes any retries, as well as streams and tunnels that
// outlive Do. A BackendSession is safe for concurrent use, and a nil session tracks nothing.
type BackendSession struct {
	ended func()

	mu sync.Mutex
	// uses counts the exchanges with an active connection, plus one until Done is called.
	uses int
	// cut is set by Cut, and running is the exchange that it must abort, if any.
	cut     bool
	running exchange
}

// exchange is one request and response on one connection.
type exchange interface {
	// cut aborts the exchange without blocking.
	cut()
}

// ErrCut is returned for a request that BackendSession.Cut aborted. The backend is not at fault.
var ErrCut = errors.New("the gateway aborted the request")

// Begin starts the session. The ended callback is called once, when the session is over.
func (s *BackendSession) Begin(ended func()) {
	s.ended = ended
	s.uses = 1
}

// Done signals that Do will not be called again. The session lasts until the last response has ended.
func (s *BackendSession) Done() { s.leave() }

// Cut aborts the current exchange and prevents new ones. It is safe to call after the session has ended.
func (s *BackendSession) Cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut = true
	if s.running != nil {
		s.running.cut()
	}
}

// wasCut reports whether Cut has been called.
func (s *BackendSession) wasCut() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cut
}

// enter registers e before it sends its first byte. If it returns false, the session was cut and e must not
// send anything.
func (s *BackendSession) enter(e exchange) bool {
	if s == nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cut {
		return false
	}
	s.uses++
	s.running = e
	return true
}

// detach dissociates the current connection from the session, so that Cut cannot abort it once another request
// reuses it. It reports whether Cut has already been called.
func (s *BackendSession) detach() (cut bool) {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = nil
	return s.cut
}

// leave records that an exchange's connection is idle or closed.
func (s *BackendSession) leave() {
	if s == nil {
		return
	}
	s.mu.Lock()
	s.uses--
	over := s.uses == 0
	s.mu.Unlock()
	if over {
		s.ended()
	}
}

// explain replaces an error caused by Cut with ErrCut.
func (s *BackendSession) explain(err error) error {
	if err != nil && s.wasCut() {
		return ErrCut
	}
	return err
}
