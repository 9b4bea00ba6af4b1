package upstream

import (
	"errors"
	"sync"
)

// BackendSession is the time that a call spends with its backends: from before the first byte until the last
// connection of the call is idle or closed. Retries belong to the same Stay, and so do streams and
// tunnels that go on after Do. A nil Stay watches nothing. The methods may be called at the same
// time.
type BackendSession struct {
	ended func()

	mu sync.Mutex
	// uses counts the exchanges whose connection is neither idle nor closed, and one more until Done.
	uses int
	// cut is true after Cut. running is the exchange that Cut must end; nil: there is none.
	cut     bool
	running exchange
}

// exchange is a request with its response on one connection.
type exchange interface {
	// cut makes the exchange fail at once. cut must not block.
	cut()
}

// ErrCut is the error of a call that Stay.Cut has ended. The backend is not at fault.
var ErrCut = errors.New("the gateway has ended the call")

// Begin begins the stay of a call. ended is called once, when the stay is over.
func (s *BackendSession) Begin(ended func()) { s.ended, s.uses = ended, 1 }

// Done says that Do will not be called again. The stay lasts until the last response has ended.
func (s *BackendSession) Done() { s.leave() }

// Cut ends the call: the running request or response fails, and no other request begins. Cut may be
// called after the end of the stay.
func (s *BackendSession) Cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut = true
	if s.running != nil {
		s.running.cut()
	}
}

// wasCut reports whether the call must end.
func (s *BackendSession) wasCut() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cut
}

// enter notes that e is about to send its first byte. The result is false if the call must end: e
// must not send anything.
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

// detach protects the connection of the running exchange from Cut, before other calls get it. The
// result is true if Cut has already closed the connection.
func (s *BackendSession) detach() (cut bool) {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = nil
	return s.cut
}

// leave notes that the connection of an exchange is idle or closed.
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

// explain returns ErrCut in place of the error that Cut has caused.
func (s *BackendSession) explain(err error) error {
	if err != nil && s.wasCut() {
		return ErrCut
	}
	return err
}
