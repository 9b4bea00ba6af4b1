package upstream

import (
	"net/http/httptrace"
	"sync"
	"time"
)

// sharedSession keeps the place of an HTTP/2 exchange in the Stay of its call until the stream has
// ended. net/http resets a stream in the background, after the exchange has closed.
type sharedSession struct {
	of   *BackendSession
	conn *heardConn

	mu sync.Mutex
	// begun is true after the request header was sent. ended is true after the end of the stream,
	// and closed after the end of the exchange.
	begun, ended, closed, left bool
}

// lateHeader is how long a request header can still follow after the request was cancelled, if
// other requests were blocking the connection.
const lateHeader = time.Second

// watch adds a hook that learns which stream belongs to the request.
func (s *sharedSession) watch(trace *httptrace.ClientTrace) {
	// net/http calls the hook while it still locks the connection for writes, so that the newest
	// stream is that of this request.
	trace.WroteHeaders = func() {
		s.note(&s.begun)
		s.conn.flow.Watch(func() { s.note(&s.ended) })
	}
}

// close ends the exchange. s may be nil.
func (s *sharedSession) close() {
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

// note sets a flag, and leaves when both the stream and the exchange have ended.
func (s *sharedSession) note(flag *bool) {
	s.mu.Lock()
	*flag = true
	leaves := s.ended && s.closed && !s.left
	s.left = s.left || leaves
	s.mu.Unlock()
	if leaves {
		s.of.leave()
	}
}
