package http2

import (
	"cmp"
	"net/http"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// stream implements server.Downstream for one HTTP/2 request. Streams are pooled.
type stream struct {
	server *Server
	w      http.ResponseWriter
	r      *http.Request
	peer   *server.Peer
	began  time.Time
	// text is the buffer that holds the request head, followed by the response's header values.
	text []byte

	source source
	body   body.Reader
	upload *body.Upload

	record   telemetry.Request
	response response

	// reading and writing are separate timeouts, because the body may be read while the response is being
	// written.
	reading, writing *wait
}

var streams = sync.Pool{New: func() any {
	s := new(stream)
	s.reading = newWait(s.Halt)
	s.writing = newWait(func() { _ = http.NewResponseController(s.w).SetWriteDeadline(past) })
	return s
}}

// past is a deadline that has already expired.
var past = time.Unix(1, 0)

func (s *stream) begin(srv *Server, w http.ResponseWriter, r *http.Request) {
	s.server = srv
	s.w = w
	s.r = r
	s.began = time.Now()
	s.peer = r.Context().Value(peerKey{}).(*server.Peer)
	s.source.begin(s)
	s.record.Begin()
}

// end completes the record of the response, whether or not it was sent, and recycles the stream.
func (s *stream) end() {
	s.response.drop()
	streaming := s.upload != nil
	s.upload.End()
	if streaming {
		s.record.End(s.body.Received)
	} else {
		s.record.End(nil)
	}

	*s = stream{
		text:     s.text[:0],
		source:   source{buf: s.source.buf},
		response: response{small: s.response.small[:0]},
		reading:  s.reading,
		writing:  s.writing,
	}
	streams.Put(s)
}

// Peer implements server.Downstream.
func (s *stream) Peer() *server.Peer { return s.peer }

// Began implements server.Downstream.
func (s *stream) Began() time.Time { return s.began }

// Old implements server.Downstream.
func (s *stream) Old() bool { return false }

// ReadHead implements server.Downstream.
func (s *stream) ReadHead(h *httpreq.Head) error {
	r := s.r
	h.Method = s.copied(r.Method)
	h.Target = s.copied(r.RequestURI)
	h.Authority = s.copied(r.Host)
	h.Length = r.ContentLength

	cfg := &s.server.cfg
	for name, values := range r.Header {
		for _, value := range values {
			h.Fields = append(h.Fields, s.field(name, value))
		}
		if len(h.Fields) > cfg.MaxHeaderFields {
			break // validation will reject the request
		}
	}
	if len(s.text)+len(h.Fields)*len(": \r\n") > cfg.MaxHeader {
		return apierror.HeaderTooLarge
	}
	for name := range r.Trailer {
		h.Announced = append(h.Announced, s.field(name, ""))
	}

	length := h.Length
	if length == httpreq.Chunked {
		length = body.Open
	}
	s.body.Start(&s.source, length, body.Limits{Body: cfg.MaxBody, Trailers: cfg.MaxHeader})
	return nil
}

func (s *stream) field(name, value string) header.Field {
	f := header.Field{Name: s.copied(name), Value: s.copied(value)}
	f.Traits = header.Lookup(f.Name)
	return f
}

// copied returns a copy of text that is valid until the request ends.
func (s *stream) copied(text string) []byte {
	begin := len(s.text)
	s.text = append(s.text, text...)
	return s.text[begin:len(s.text):len(s.text)]
}

// LimitBody implements server.Downstream.
func (s *stream) LimitBody(limit int64) { s.body.Limit(limit) }

// ReadBody implements server.Downstream. A short body of known length is buffered. Any other body streams from
// its first byte, unless buf.Wait is set.
func (s *stream) ReadBody(req *upstream.Request, account body.Account, buf *server.BodyBuffer) error {
	cfg := &s.server.cfg
	length := s.body.Rest()
	if length == 0 {
		return nil
	}

	short := length > 0 && length <= int64(cfg.BodyBuffer)
	if short || buf.Wait {
		err := buf.Held.Collect(cfg.Bodies, account, &s.body, cmp.Or(buf.Limit, cfg.BodyBuffer))
		if (short && err == nil) || s.body.Done() {
			req.Body = buf.Held.Pieces
			req.Trailers = s.Trailers()
			return nil
		}
		if err != nil {
			return err
		}
	} else if err := buf.Held.Prepare(cfg.Bodies, account); err != nil {
		return err
	}

	s.source.noTimeout = req.ResponseTimeout == upstream.Forever
	s.upload = body.NewUpload(s, &s.body, buf.Held)
	req.Coming = s.upload
	req.Length = length
	buf.Begun = buf.Held.Pieces
	buf.Held = body.Held{}
	return nil
}

// Contain implements body.Owner.
func (s *stream) Contain(err *error) {
	if v := recover(); v != nil {
		s.server.cfg.Panicked(v)
		*err = errAborted
	}
}

// Halt implements body.Owner.
func (s *stream) Halt() { _ = http.NewResponseController(s.w).SetReadDeadline(past) }

// Trailers implements body.Owner.
func (s *stream) Trailers() (lines []byte) {
	for name, values := range s.r.Trailer {
		for _, value := range values {
			lines = header.AppendLine(lines, []byte(name), []byte(value))
		}
	}
	return lines
}

// Look implements upstream.Client.
func (s *stream) Look() (left bool, again time.Duration) {
	left = s.r.Context().Err() != nil
	if !left && s.server.stopping.Load() {
		again = server.StoppingLook
	}
	return left, again
}

// EarlyHints implements upstream.Interim.
func (s *stream) EarlyHints(fields header.List) {
	h := s.w.Header()
	for i := range fields {
		h.Add(string(fields[i].Name), string(fields[i].Value))
	}
	s.w.WriteHeader(http.StatusEarlyHints)
	clear(h)
}

// Record implements server.Downstream.
func (s *stream) Record(outcome *telemetry.Outcome) {
	if s.upload == nil {
		outcome.BytesIn = s.body.Received()
	}
	s.record.Respond(outcome)
}

// response holds the response from the time Send stores it until write sends it.
type response struct {
	status int
	// The body is in one of these fields: small, lasting, held or coming.
	small   []byte
	lasting []byte
	held    *upstream.Held
	coming  *upstream.Body

	trailers [][2]string

	request clientlimit.Request // counts the request as in flight while the body streams
	broken  func(*upstream.Error)
	ending  func(error) header.List
}

// drop releases the body, whether or not it was sent.
func (r *response) drop() {
	if r.held != nil {
		_ = r.held.Close()
	}
	if r.coming != nil {
		_ = r.coming.Close()
	}
	r.request.End()
	r.held, r.coming = nil, nil
}

// window is how many bytes of a body are read ahead in order to detect its end.
const window = 1 << 10

// source implements body.Source on top of net/http's request body.
type source struct {
	stream *stream
	buf    []byte
	r, w   int
	pace   body.Pace
	// noTimeout disables the body timeout.
	noTimeout bool
}

func (s *source) begin(owner *stream) {
	*s = source{stream: owner, buf: s.buf, pace: body.Pace{Timeout: owner.server.cfg.BodyTimeout}}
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
		return nil // the next call returns the error again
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
	if !s.noTimeout { // otherwise, pings detect a dead connection
		s.stream.reading.start(s.pace.NextTimeout())
		defer s.stream.reading.stop()
	}
	n, err := s.stream.r.Body.Read(p)
	s.pace.Note(n, time.Since(start))
	return n, err
}

// wait is a timeout for a stream that is blocked on its client. net/http's deadlines don't work for this,
// because an expired deadline cannot be extended and would also abort a stream that is waiting for the backend.
// In addition, changing a deadline costs a message to the connection's goroutine.
type wait struct {
	// end interrupts the blocked operation.
	end   func()
	timer *time.Timer

	mu       sync.Mutex
	deadline time.Time // zero unless the stream is waiting
	// extended is true once the current wait has been given catchUpTime.
	extended bool
}

// A timer that fires more than maxTimerDelay late shows that the node was paused or starved of CPU. The client's
// frames may have arrived in time, so net/http gets catchUpTime to read them.
const (
	maxTimerDelay = 10 * time.Millisecond
	catchUpTime   = 250 * time.Millisecond
)

func newWait(end func()) *wait {
	w := &wait{end: end}
	w.timer = time.AfterFunc(time.Hour, w.check)
	w.timer.Stop()
	return w
}

// start arms the timeout, and stop disarms it.
func (w *wait) start(d time.Duration) {
	w.mu.Lock()
	w.deadline = time.Now().Add(d)
	w.extended = false
	w.mu.Unlock()
	w.timer.Reset(d)
}

func (w *wait) stop() {
	w.timer.Stop()
	w.mu.Lock()
	w.deadline = time.Time{}
	w.mu.Unlock()
}

// check runs when the timer fires, which may be after the wait has ended.
func (w *wait) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	switch {
	case w.deadline.IsZero() || now.Before(w.deadline):
	case now.Sub(w.deadline) > maxTimerDelay && !w.extended:
		w.deadline = now.Add(catchUpTime)
		w.extended = true
		w.timer.Reset(catchUpTime)
	default:
		w.end()
	}
}
