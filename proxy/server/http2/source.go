package http2

import (
	"time"

	"github.com/tollgate/tollgate/proxy/internal/body"
)

// window is how many bytes of a body are read ahead. Reading ahead shows whether the body has
// ended.
const window = 1 << 10

// source is the body of a stream, without frames, as net/http returns it. source implements
// body.Source.
type source struct {
	stream *stream
	buf    []byte
	r, w   int
	pace   body.Pace
	// patient is true for a body that may pause without a time limit.
	patient bool
}

func (s *source) begin(of *stream) {
	*s = source{stream: of, buf: s.buf, pace: body.Pace{Timeout: of.server.cfg.BodyTimeout}}
}

// Buffered implements body.Source.
func (s *source) Buffered() []byte { return s.buf[s.r:s.w] }

// Discard implements body.Source.
func (s *source) Discard(n int) { s.r += n }

// Fill implements body.Source.
func (s *source) Fill() error {
	if s.buf == nil {
		s.buf = make([]byte, window)
	}
	if s.r == s.w {
		s.r, s.w = 0, 0
	}
	n, err := s.receive(s.buf[s.w:])
	s.w += n
	if n > 0 {
		return nil // the next call brings the error again
	}
	return err
}

// Read implements body.Source.
func (s *source) Read(p []byte) (int, error) {
	if s.r < s.w {
		n := copy(p, s.buf[s.r:s.w])
		s.r += n
		return n, nil
	}
	n, err := s.receive(p)
	if n > 0 {
		err = nil
	}
	return n, err
}

func (s *source) receive(p []byte) (int, error) {
	if s.stream.upload.Stopped() {
		return 0, body.ErrStopped
	}
	start := time.Now()
	if !s.patient { // a patient body needs no limit: pings detect a dead connection
		s.stream.reading.start(s.pace.NextTimeout())
		defer s.stream.reading.stop()
	}
	n, err := s.stream.r.Body.Read(p)
	s.pace.Note(n, time.Since(start))
	return n, err
}
