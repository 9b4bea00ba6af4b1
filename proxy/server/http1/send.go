package http1

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/upstream"
)

var (
	dateName = []byte("Date") // for checkFields
)

// scratch pools the buffers for assembling response headers.
var scratch = sync.Pool{New: func() any { return new([]byte) }}

// Send implements server.Downstream. It hands the response to fasthttp, which writes it after the handler
// returns.
func (c *clientConn) Send(from *upstream.Response, opts *server.Sending) (length int64) {
	resp := &c.ctx.Response
	if opts.Close || opts.Leaving || c.closes {
		resp.SetConnectionClose()
	}
	if opts.Linger || (opts.Leaving && !c.closes) { // the client may be sending its next request
		c.lingerOnClose()
	}
	c.handleUnreadBody()

	resp.SetStatusCode(from.Status)
	if string(from.Phrase) != fasthttp.StatusMessage(from.Status) {
		resp.Header.SetStatusMessage(from.Phrase)
	}
	lines := scratch.Get().(*[]byte)
	defer scratch.Put(lines)
	*lines = setFields(&resp.Header, from.Fields, (*lines)[:0])

	isHead := c.ctx.IsHead()
	switch {
	case from.Switched != nil:
		c.record.Lasts(time.Since(c.ctx.Time()))
		c.tunnel(from.Switched, rawHead(from, *lines), opts.Owner, opts.Credential)
		from.Switched = nil
	case from.Bodiless:
		resp.SkipBody = true
	case from.Held != nil:
		if !isHead {
			length = int64(from.Held.Len())
		}
		c.whole = wholeBody{from.Held, c}
		size := from.Held.Len()
		if len(from.Trailers) > 0 && c.announce(from) { // trailers require chunked encoding
			setTrailers(&resp.Header, from.Trailers)
			size = -1
		}
		resp.SetBodyStream(&c.whole, size)
		from.Held = nil
	case from.Coming != nil:
		if server.IsEndless(from.Fields) {
			c.record.Lasts(time.Since(c.ctx.Time()))
		}
		c.stream(from, *lines, opts)
		from.Coming = nil
	default:
		if !isHead {
			length = int64(len(from.Body))
		}
		if len(from.Trailers) > 0 && c.announce(from) {
			setTrailers(&resp.Header, from.Trailers)
			resp.SetBodyStream(bytes.NewReader(bytes.Clone(from.Body)), -1)
		} else if from.Lasting {
			resp.SetBodyRaw(from.Body)
		} else { // the body is small, so fasthttp may keep a copy until the connection ends
			resp.SetBody(from.Body)
		}
	}
	return length
}

// setFields adds fields to h verbatim. fasthttp's setters would change the case of some names and drop Date. To
// avoid them, setFields adds one placeholder field of the right total length and overwrites it with the
// serialized fields. The lines argument is a scratch buffer, which is returned for reuse.
func setFields(h *fasthttp.ResponseHeader, fields header.List, lines []byte) []byte {
	if len(fields) == 0 {
		return lines
	}
	for i := range fields {
		lines = header.AppendLine(lines, fields[i].Name, fields[i].Value)
	}
	name, rest, _ := bytes.Cut(lines, []byte(": "))
	rest = rest[:len(rest)-len("\r\n")]

	// No other field can have a name that consists of line feeds.
	all := append(lines, name...)
	placeholder := all[len(lines):]
	for i := range placeholder {
		placeholder[i] = '\n'
	}
	h.SetCanonical(placeholder, rest)
	for key, value := range h.All() {
		if bytes.Equal(key, placeholder) {
			copy(key, name)
			copy(value, rest)
			return all[:len(lines)]
		}
	}
	panic(errFields) // the placeholder's line feeds would end the header early
}

var errFields = errors.New("this version of fasthttp does not preserve header fields, so responses would lose them")

// checkFields verifies that the given function works with the linked version of fasthttp. Outside tests, that
// function is setFields.
func checkFields(set func(*fasthttp.ResponseHeader, header.List, []byte) []byte) (err error) {
	defer func() {
		if recover() != nil {
			err = errFields
		}
	}()

	var h fasthttp.ResponseHeader
	fields := header.List{
		{Name: []byte("x-lower"), Value: []byte("1")},
		{Name: dateName, Value: []byte("2")},
		{Name: []byte("X-lower"), Value: []byte("3")},
	}
	set(&h, fields, nil)
	if !bytes.Contains(h.Header(), []byte("\r\nx-lower: 1\r\nDate: 2\r\nX-lower: 3\r\n")) {
		return errFields
	}
	return nil
}

// stream sends a response body that is still arriving from the backend.
func (c *clientConn) stream(from *upstream.Response, lines []byte, opts *server.Sending) {
	resp := &c.ctx.Response
	s := streams.Get().(*stream)
	s.body = from.Coming
	s.client = c
	s.broken = opts.Broken
	// The request stays in flight until its response completes.
	s.request = *opts.Request
	*opts.Request = clientlimit.Request{}

	boundUnsent(c.Conn)
	n := from.Coming.Length()
	if n < 0 && c.Old() {
		c.streamUntilClose(s, rawHead(from, lines))
		return
	}
	c.chunked = n < 0
	if c.chunked && c.announce(from) {
		s.header = &resp.Header
	}
	resp.ImmediateHeaderFlush = true
	resp.SetBodyStream(s, int(n))
}

// announce adds the Trailer header. It returns false if the client doesn't accept trailers or the backend
// announced none.
func (c *clientConn) announce(resp *upstream.Response) bool {
	return c.trailers && len(resp.Announced) > 0 && !c.Old() && c.ctx.Response.Header.SetTrailerBytes(resp.Announced) == nil
}

// setTrailers sets the values of the announced trailers. Other trailers are not sent.
func setTrailers(h *fasthttp.ResponseHeader, fields header.List) {
	for i := range fields {
		if f := &fields[i]; isAnnounced(h, f.Name) {
			h.SetBytesKV(f.Name, f.Value)
		}
	}
}

func isAnnounced(h *fasthttp.ResponseHeader, name []byte) bool {
	for _, announced := range h.PeekTrailerKeys() {
		if bytes.EqualFold(announced, name) {
			return true
		}
	}
	return false
}

// streamUntilClose sends a body of unknown length to an HTTP/1.0 client, marking its end by closing the
// connection. fasthttp cannot write such responses.
func (c *clientConn) streamUntilClose(s *stream, head []byte) {
	head = append(head[:len(head)-len("\r\n")], "Connection: close\r\n\r\n"...)
	c.ctx.HijackSetNoResponse(true)
	c.ctx.Hijack(func(client net.Conn) {
		defer s.client.contain(nil, s.client.reset)
		defer s.Close()
		if _, err := client.Write(head); err != nil {
			return
		}
		if _, err := io.Copy(onlyWriter{client}, s); err != nil {
			s.client.reset() // after a normal close, the body would look complete
		}
	})
}

// rawHead serializes the head of a response that bypasses fasthttp.
func rawHead(resp *upstream.Response, lines []byte) []byte {
	head := make([]byte, 0, len(lines)+64)
	head = append(head, "HTTP/1.1 "...)
	head = fasthttp.AppendUint(head, resp.Status)
	head = append(head, ' ')
	phrase := resp.Phrase
	if len(phrase) == 0 {
		phrase = []byte(fasthttp.StatusMessage(resp.Status))
	}
	head = append(head, phrase...)
	head = append(append(head, "\r\n"...), lines...)
	return append(head, "\r\n"...)
}

// wholeBody is a complete response body that is being sent to a client.
type wholeBody struct {
	*upstream.Held
	client *clientConn
}

// Close releases the memory of the body.
func (b *wholeBody) Close() (err error) {
	defer b.client.contain(&err, nil)
	held := b.Held
	b.Held = nil
	return held.Close()
}

// onlyWriter hides every method except Write from io.Copy.
type onlyWriter struct{ io.Writer }

// stream relays a response body from the backend to the client.
type stream struct {
	body    *upstream.Body
	client  *clientConn
	broken  func(*upstream.Error)
	request clientlimit.Request
	// header receives the trailers, or is nil if none are sent.
	header *fasthttp.ResponseHeader
}

var streams = sync.Pool{New: func() any { return new(stream) }}

// Read implements io.Reader. An error makes fasthttp close the client connection in mid-body.
func (s *stream) Read(p []byte) (n int, err error) {
	defer s.client.contain(&err, nil)
	n, err = s.body.Read(p)
	s.client.record.Out += int64(n)
	if err == io.EOF && s.header != nil {
		setTrailers(s.header, s.body.Trailers(nil))
	}
	if err != nil && err != io.EOF {
		s.client.record.CutBy(server.CutBy(err))
		if failed, ok := err.(*upstream.Error); ok && s.broken != nil {
			s.broken(failed)
		}
	}
	return n, err
}

// Close releases the backend connection. It must be called exactly once.
func (s *stream) Close() (err error) {
	defer s.client.contain(&err, nil)
	request := s.request
	defer request.End()
	err = s.body.Close()
	*s = stream{}
	streams.Put(s)
	return err
}

// pieces pools the buffers for copying streams.
var pieces = sync.Pool{New: func() any { return new([upstream.Piece]byte) }}

// ReadFrom writes data from r as soon as it arrives. Otherwise fasthttp would hold back a body of known length
// until its buffer was full.
func (c *clientConn) ReadFrom(r io.Reader) (sent int64, err error) {
	defer c.contain(&err, nil)
	buf := pieces.Get().(*[upstream.Piece]byte)
	defer pieces.Put(buf)

	for {
		n, err := r.Read(buf[:])
		if n > 0 {
			m, writeErr := c.Write(buf[:n])
			sent += int64(m)
			if writeErr != nil {
				return sent, writeErr
			}
		}
		if err == io.EOF {
			return sent, nil
		}
		if err != nil {
			return sent, err
		}
	}
}

// reset closes the connection with a TCP reset, so that the client does not mistake the close for
// the end of the body.
func (c *clientConn) reset() {
	conn := bottom(c.Conn) // below TLS, so that TLS sends no closing alert
	if tcp, ok := conn.(interface{ SetLinger(int) error }); ok {
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}
