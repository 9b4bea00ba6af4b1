package http2

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// Send implements server.Downstream. It only stores the response, which the write method sends later.
func (s *stream) Send(from *upstream.Response, opts *server.Sending) (length int64) {
	h := s.w.Header()
	clear(h) // a panic may have left headers from an earlier response
	s.setFields(h, from.Fields)
	if opts.Leaving {
		h.Set("Connection", "close") // net/http turns this field into GOAWAY
	}

	resp := &s.response
	resp.status = from.Status
	for _, f := range from.Trailers {
		resp.trailers = append(resp.trailers, [2]string{http.TrailerPrefix + string(f.Name), string(f.Value)})
	}

	isHead := s.r.Method == http.MethodHead
	switch {
	case from.Bodiless:
	case from.Held != nil:
		resp.held = from.Held
		from.Held = nil
		h.Set("Content-Length", strconv.Itoa(resp.held.Len()))
		if !isHead {
			length = int64(resp.held.Len())
		}
	case from.Coming != nil:
		if server.IsEndless(from.Fields) {
			s.record.Lasts(time.Since(s.began))
		}
		resp.coming = from.Coming
		from.Coming = nil
		resp.broken = opts.Broken
		resp.ending = opts.Ending
		// The request stays in flight until its response completes.
		resp.request = *opts.Request
		*opts.Request = clientlimit.Request{}
		if n := resp.coming.Length(); n >= 0 {
			h.Set("Content-Length", strconv.FormatInt(n, 10))
		}
	default:
		resp.lasting = nil
		if from.Lasting {
			resp.lasting = from.Body
		} else {
			resp.small = append(resp.small[:0], from.Body...)
		}
		h.Set("Content-Length", strconv.Itoa(len(from.Body)))
		if !isHead {
			length = int64(len(from.Body))
		}
	}
	return length
}

// setFields copies fields to h. To save allocations, all values share one string and all slices share one
// array.
func (s *stream) setFields(h http.Header, fields header.List) {
	begin := len(s.text) // after the request head, which the log needs
	for i := range fields {
		s.text = append(s.text, fields[i].Value...)
	}
	text := string(s.text[begin:])
	values := make([]string, len(fields))

	hasType := false
	for i := range fields {
		f := &fields[i]
		values[i] = text[:len(f.Value)]
		text = text[len(f.Value):]
		hasType = hasType || f.Traits&header.ContentType != 0
		if f.Traits&header.Hop != 0 {
			continue
		}
		if name := canonical(f.Name); h[name] == nil {
			h[name] = values[i : i+1 : i+1]
		} else {
			h[name] = append(h[name], values[i])
		}
	}

	if !hasType {
		h["Content-Type"] = nil // otherwise, net/http would guess a type
	}
}

// canonical is like http.CanonicalHeaderKey, but doesn't allocate for common response headers.
func canonical(name []byte) string {
	if known, ok := usualNames[string(name)]; ok {
		return known
	}
	return http.CanonicalHeaderKey(string(name))
}

var usualNames = func() map[string]string {
	names := map[string]string{}
	for _, name := range []string{
		"Cache-Control", "Content-Encoding", "Content-Language", "Content-Type", "Date", "Etag", "Expires", "Last-Modified",
		"Location", "Ratelimit", "Ratelimit-Policy", "Server", "Set-Cookie", "Vary", "Via", "X-Request-Id",
	} {
		names[name], names[strings.ToLower(name)] = name, name
	}
	return names
}()

// write sends the response once the pipeline has returned.
func (s *stream) write() {
	resp := &s.response
	s.w.WriteHeader(resp.status)
	if s.r.Method == http.MethodHead {
		return
	}

	switch {
	case resp.coming != nil:
		s.relay(resp.coming)
	case resp.held != nil:
		s.finish(resp.held.Bytes())
	case resp.lasting != nil:
		s.finish(resp.lasting)
	default:
		s.finish(resp.small)
	}

	for _, trailer := range resp.trailers {
		s.w.Header().Add(trailer[0], trailer[1])
	}
}

// finish writes a buffered body. net/http only flushes a short body after the handler returns, so a short body
// is covered by a net/http write deadline instead of the s.writing timeout.
func (s *stream) finish(p []byte) {
	if len(p) > 0 && len(p) <= shortBody {
		deadline := time.Now().Add(timeoutFactor * s.server.cfg.WriteTimeout)
		_ = http.NewResponseController(s.w).SetWriteDeadline(deadline) // after an error, Write fails
		n, err := s.w.Write(p)
		_ = s.record.Unsent(len(p)-n, err)
		return
	}
	s.send(p)
}

// shortBody is how many bytes net/http may hold back until the handler returns.
const shortBody = 4 << 10

// timeoutFactor is how long a client may take to read one piece of the response, as a multiple of the write
// timeout.
const timeoutFactor = 3

// send writes and flushes p, and reports whether it succeeded.
func (s *stream) send(p []byte) bool {
	if len(p) == 0 {
		return true
	}
	s.writing.start(timeoutFactor * s.server.cfg.WriteTimeout)
	defer s.writing.stop()
	n, err := s.w.Write(p)
	if err == nil {
		err = http.NewResponseController(s.w).Flush()
	}
	return s.record.Unsent(len(p)-n, err) == nil
}

func (s *stream) addTrailers(fields header.List) {
	for _, f := range fields {
		s.w.Header().Add(http.TrailerPrefix+string(f.Name), string(f.Value))
	}
}

var pieces = sync.Pool{New: func() any { return new([upstream.Piece]byte) }}

// relay relays a body from the backend. A truncated response must not look complete, so if the backend fails,
// relay sends the trailers that response.ending returns. If there is no such function, it resets the stream.
func (s *stream) relay(b *upstream.Body) {
	buf := pieces.Get().(*[upstream.Piece]byte)
	defer pieces.Put(buf)
	if http.NewResponseController(s.w).Flush() != nil {
		return
	}

	for {
		n, err := b.Read(buf[:])
		s.record.Out += int64(n)
		if !s.send(buf[:n]) {
			return
		}

		switch err {
		case nil:
		case io.EOF:
			s.addTrailers(b.Trailers(nil))
			return
		default:
			s.record.CutBy(server.CutBy(err))
			failed, ok := err.(*upstream.Error)
			if ok && s.response.broken != nil {
				s.response.broken(failed)
			}

			var trailers header.List
			if s.response.ending != nil {
				trailers = s.response.ending(err)
			}
			if trailers == nil {
				panic(http.ErrAbortHandler)
			}
			s.addTrailers(trailers)
			return
		}
	}
}
