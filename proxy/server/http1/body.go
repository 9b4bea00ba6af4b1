package http1

import (
	"errors"
	"os"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/body"
)

// bodySource reads the body of the current request from its connection.
type bodySource clientConn

// directRead is the size in bytes from which a read bypasses the buffer.
const directRead = 2 << 10

// beginBody prepares the body of the current request for reading.
func (c *clientConn) beginBody(length int64, expectant, trailers bool) {
	cfg := &c.listener.server.cfg
	// A client that has already sent a part of the body does not wait for "100 Continue".
	c.expectant = expectant && c.r == c.w
	c.bodyPace = body.Pace{Timeout: cfg.BodyTimeout}
	c.body.Start((*bodySource)(c), length, body.Limits{Body: cfg.MaxBody, Trailers: cfg.MaxHeader, Keep: trailers})
}

// Buffered implements body.Source.
func (s *bodySource) Buffered() []byte {
	if s.buf == nil {
		return nil
	}
	return s.buf.b[s.r:s.w]
}

// Discard implements body.Source.
func (s *bodySource) Discard(n int) { s.r += n }

// Fill implements body.Source.
func (s *bodySource) Fill() error {
	if s.r == s.w {
		s.r, s.w = s.head, s.head
	}
	n, err := s.receive(s.buf.b[s.w:])
	s.w += n
	return err
}

// Read implements body.Source.
func (s *bodySource) Read(p []byte) (int, error) {
	if s.r == s.w {
		if len(p) >= directRead {
			return s.receive(p)
		}
		if err := s.Fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, s.buf.b[s.r:s.w])
	s.r += n
	return n, nil
}

var continueResponse = []byte("HTTP/1.1 100 Continue\r\n\r\n")

// receive waits for bytes of the body. receive returns at least one byte or an error.
func (s *bodySource) receive(p []byte) (int, error) {
	if s.expectant {
		s.expectant = false
		if _, err := (*clientConn)(s).Write(continueResponse); err != nil {
			return 0, err
		}
	}
	start := time.Now()
	timeout := s.bodyPace.NextTimeout()
	brief := false
	if !s.hold.IsZero() {
		if left := s.hold.Sub(start); left < timeout {
			timeout, brief = left, true
		}
	}
	if err := s.Conn.SetReadDeadline(start.Add(timeout)); err != nil {
		return 0, err
	}
	if s.upload != nil && s.upload.Stopped() { // the deadline above may have replaced that of Halt
		return 0, body.ErrStopped
	}
	n, err := s.Conn.Read(p)
	for brief && n == 0 && isLate(err) && hasInput(s.Conn) { // the gateway has paused, not the client
		if err := s.Conn.SetReadDeadline(time.Now().Add(holdTime)); err != nil {
			return 0, err
		}
		n, err = s.Conn.Read(p)
	}
	if n > 0 || brief && isLate(err) {
		s.bodyPace.Note(n, time.Since(start))
	}
	switch {
	case n > 0:
		return n, nil
	case brief && isLate(err):
		s.hold = time.Now().Add(holdTime)
		return 0, body.ErrPause
	}
	return 0, err
}

// holdTime is how long ReadBody waits for the end of a body that may stream. After that, the
// gateway sends the bytes that have arrived, because the backend may be waiting for them.
const holdTime = 100 * time.Millisecond

// bodyRoom is the length of the longest body that fits into the buffer, in bytes.
func (c *clientConn) bodyRoom() int64 {
	if c.r == c.w {
		return int64(len(c.buf.b) - c.head)
	}
	return int64(len(c.buf.b) - c.r)
}

// isLate reports whether err means that a deadline has passed.
func isLate(err error) bool { return errors.Is(err, os.ErrDeadlineExceeded) }
