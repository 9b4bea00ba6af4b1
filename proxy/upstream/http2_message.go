package upstream

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// message converts req to an http.Request. It stores the request body in body, so that it is closed along with the
// response.
func (t *http2Transport) message(req *Request, body *http2Body) *http.Request {
	s := t.server
	host := s.hostHeader
	path := s.prefix(req.Path) + string(req.Path)
	if len(req.HostHeader) > 0 {
		host = string(req.HostHeader)
	}
	// net/http would mistake a path that starts with "//" for a host, so prefix it with the real host. net/http
	// strips that prefix again, provided that it matches Request.Host.
	if strings.HasPrefix(path, "//") {
		path = "//" + host + path
	}

	msg := &http.Request{
		Method: req.Method,
		Host:   host,
		Header: make(http.Header, len(req.Fields)+8),
		URL:    &url.URL{Scheme: s.scheme(), Host: s.host, Opaque: path},
	}
	if len(req.Query) > 0 {
		msg.URL.RawQuery = string(req.Query[1:])
		msg.URL.ForceQuery = len(req.Query) == 1
	}

	without := req.omitted() | header.Withheld
	for i := range req.Fields {
		if f := &req.Fields[i]; f.Traits&without == 0 {
			msg.Header[string(f.Name)] = append(msg.Header[string(f.Name)], string(f.Value))
		}
	}
	req.head = req.appendGenerated(req.head[:0])
	addLines(msg.Header, req.head)
	msg.Header["Te"] = trailersToken
	if _, ok := req.Fields.Value(userAgent); !ok {
		msg.Header["User-Agent"] = none
	}

	for _, f := range req.Announced {
		if req.mayFollow(f) {
			if msg.Trailer == nil {
				msg.Trailer = http.Header{}
			}
			msg.Trailer[http.CanonicalHeaderKey(string(f.Name))] = nil
		}
	}

	switch {
	case req.Coming != nil:
		up, isRetry := req.Coming.(*http2Upload)
		if !isRetry {
			up = newHTTP2Upload(req.Coming)
		}
		up.server = s
		body.upload = up
		req.Coming = nil
		msg.Body = &uploadReader{upload: up, watch: &body.watch, trailers: msg.Trailer}
		msg.ContentLength = req.Length
	case len(req.Body) > 0 || msg.Trailer != nil:
		setTrailers(msg.Trailer, req.Trailers)
		body.held = &heldBody{pieces: slices.Clone(req.Body)}
		msg.Body = body.held
		msg.ContentLength = req.bodyLength()
	}
	return msg
}

var (
	trailersToken = []string{"trailers"}
	none          = []string{""} // suppresses net/http's default User-Agent
	userAgent     = []byte("User-Agent")
)

// addLines parses HTTP/1.1 header lines into to.
func addLines(to http.Header, lines []byte) {
	for len(lines) > 0 {
		line, after, err := httpsyntax.Line(lines)
		if err != nil {
			return // cannot happen: the gateway wrote these lines
		}
		lines = after
		if f, err := httpsyntax.Split(line); err == nil {
			to[string(f.Name)] = append(to[string(f.Name)], string(f.Value))
		}
	}
}

// setTrailers sets the values of the announced trailers. Other trailers are dropped.
func setTrailers(announced http.Header, lines []byte) {
	if announced == nil {
		return
	}
	all := http.Header{}
	addLines(all, lines)
	for name, values := range all {
		name = http.CanonicalHeaderKey(name)
		if hasKey(announced, name) {
			announced[name] = append(announced[name], values...)
		}
	}
}

func hasKey(h http.Header, name string) bool {
	_, ok := h[name]
	return ok
}

// copyHead copies the head of a response into resp.
func (t *http2Transport) copyHead(resp *Response, from *http.Response) error {
	if from.StatusCode > 599 {
		return fmt.Errorf("the response's status is %d: it must be 100 to 599", from.StatusCode)
	}

	resp.text = resp.text[:0]
	resp.head = head{status: from.StatusCode, fields: resp.appendFields(resp.head.fields[:0], from.Header), length: from.ContentLength}
	if len(from.Trailer) > 0 { // the announced trailers
		names := strings.Join(slices.Collect(maps.Keys(from.Trailer)), ", ")
		resp.head.fields = append(resp.head.fields, header.Field{
			Name:   trailerName,
			Value:  []byte(names),
			Traits: header.Lookup(trailerName),
		})
	}
	resp.Status = from.StatusCode
	resp.Phrase = nil
	return nil
}

// appendFields converts an http.Header to fields backed by r.text.
func (r *Response) appendFields(list header.List, from http.Header) header.List {
	for name, values := range from {
		for _, value := range values {
			begin := len(r.text)
			r.text = append(append(r.text, name...), value...)
			text := r.text[begin:len(r.text):len(r.text)]
			f := header.Field{Name: text[:len(name):len(name)], Value: text[len(name):]}
			f.Traits = header.Lookup(f.Name)
			list = append(list, f)
		}
	}
	return list
}

// http2Body implements bodyReader for HTTP/2.
type http2Body struct {
	transport *http2Transport
	watch     watchdog
	session   *http2Session // nil if the request has no BackendSession
	response  *http.Response
	// upload is set for a streaming request body, and held for a buffered one.
	upload *http2Upload
	held   *heldBody
	// length is the number of bytes remaining, or negative if it is unknown.
	length int64
	done   bool
	err    error

	// ahead delivers the result of a background read, and got holds it until it is consumed.
	ahead chan readResult
	got   readResult
}

// readResult is the result of a read, with its buffer.
type readResult struct {
	buf  *[Piece]byte
	left []byte
	err  error
}

// left implements bodyReader.
func (b *http2Body) left() int64 { return b.length }

// ended implements bodyReader.
func (b *http2Body) ended() bool { return b.done }

// buffers implements bodyReader.
func (b *http2Body) buffers() int { return 2 * Piece }

// read implements bodyReader.
func (b *http2Body) read(p []byte, limits *readLimits) (n int, err error) {
	if b.done || b.err != nil {
		return 0, b.status()
	}

	now := time.Now()
	if !limits.hold.IsZero() || b.ahead != nil || b.got.buf != nil {
		n, err = b.readAhead(p, limits, now)
	} else {
		b.watch.begin(now, limits.until(now))
		n, err = b.response.Body.Read(p)
		if watchErr := b.watch.pause(); err != nil && err != io.EOF && watchErr != nil {
			err = watchErr
		}
	}

	if b.length > 0 {
		b.length -= int64(n)
		if b.length == 0 && err == nil { // the trailers follow the last byte
			var none [1]byte
			_, err = b.read(none[:], limits)
		}
	}

	switch {
	case err == io.EOF:
		b.done = true
	case err != nil && !(isTimeout(err) && b.ahead != nil):
		if uploadErr := b.upload.sourceError(); uploadErr != nil {
			err = uploadErr
		}
		if b.session != nil {
			err = b.session.backend.explain(err)
		}
		b.err = err
	}
	return n, err
}

func (b *http2Body) status() error {
	if b.done {
		return io.EOF
	}
	return b.err
}

var aheads = sync.Pool{New: func() any { return new([Piece]byte) }}

// readAhead reads in a background goroutine that may outlive the call, because interrupting a net/http read
// would abort the whole request.
func (b *http2Body) readAhead(p []byte, limits *readLimits, now time.Time) (n int, err error) {
	if b.got.buf == nil {
		if b.ahead == nil {
			b.ahead = make(chan readResult, 1)
			go func(from io.Reader, to chan<- readResult) {
				buf := aheads.Get().(*[Piece]byte)
				n, err := from.Read(buf[:])
				to <- readResult{buf, buf[:n], err}
			}(b.response.Body, b.ahead)
		}
		if err := b.awaitAhead(limits, now); err != nil {
			return 0, err
		}
	}

	n = copy(p, b.got.left)
	b.got.left = b.got.left[n:]
	if len(b.got.left) > 0 {
		return n, nil
	}
	err = b.got.err
	aheads.Put(b.got.buf)
	b.got = readResult{}
	return n, err
}

// awaitAhead waits for the background read.
func (b *http2Body) awaitAhead(limits *readLimits, now time.Time) error {
	if limits.hold.IsZero() {
		b.watch.begin(now, limits.until(now))
		b.got = <-b.ahead
		if watchErr := b.watch.pause(); watchErr != nil && b.got.err != nil && b.got.err != io.EOF {
			b.got.err = watchErr
		}
		b.ahead = nil
		return nil
	}

	timer := time.NewTimer(limits.until(now).Sub(now))
	defer timer.Stop()
	select {
	case b.got = <-b.ahead:
		b.ahead = nil
		return nil
	case <-timer.C:
		return errTimeout
	}
}

// trailers implements bodyReader.
func (b *http2Body) trailers(to header.List) header.List {
	for name, values := range b.response.Trailer {
		if traits := header.Lookup([]byte(name)); traits&notTrailers == 0 {
			for _, value := range values {
				to = append(to, header.Field{Name: []byte(name), Value: []byte(value), Traits: traits})
			}
		}
	}
	return to
}

// Abort implements bodyReader.
func (b *http2Body) Abort() { b.watch.cut() }

// close implements bodyReader.
func (b *http2Body) close() {
	if !b.done && b.watch.cancel != nil {
		b.watch.cancel() // otherwise Close waits for the backend
	}
	b.upload.finish()
	if b.response != nil {
		_ = b.response.Body.Close()
	}
	b.watch.stop()
	b.transport.requests.leave()
	b.session.close()
}
