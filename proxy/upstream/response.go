package upstream

import (
	"bytes"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

// Response is the response that the client will get. It comes from a backend, without the fields that
// concern only the connection to the backend, or from the gateway itself. An Answer is reused: its
// slices are valid until Reset or the next Do.
type Response struct {
	Status int
	// Phrase is the reason phrase. Empty means the usual phrase of the status.
	Phrase []byte
	// Fields are the header fields, spelled as the backend spelled them. They contain
	// Content-Length only if Bodiless is true. Content-Length is then the length that the body
	// would have had.
	Fields header.List
	// Body is a small body. Lasting is true if the bytes of Body never change. A longer body is in
	// Held if the whole body has arrived, else in Coming. Code that takes Held or Coming out of the
	// Answer must close it.
	Body    []byte
	Lasting bool
	Held    *Held
	Coming  *Body
	// Trailers are the trailers that a backend sent after Body or Held. For Coming, call
	// Body.Trailers.
	Trailers header.List
	// Announced is the Trailer field of the response: the names of the trailers that will follow.
	Announced []byte
	// Switched is the connection itself if Status is 101. Code that takes Switched out of the
	// Answer must close it.
	Switched *Tunnel
	// Bodiless is true if the response cannot have a body: after HEAD, and for 204 and 304.
	Bodiless bool

	// Target is the host and port of the backend of a Group that was called last, even if the
	// backend did not respond. Target is empty if no backend was called. Took is the duration of
	// the call to the backend, until the response head and the held part of the body have arrived.
	Target string
	Took   time.Duration
	// from is the backend that Target names.
	from *Server

	head head
	// text holds the bytes that head refers to. small is the buffer for Body.
	text, small []byte
	// times bounds the waits for the body. The field is here because a separate value would cost an
	// allocation.
	times readLimits
}

// Reset removes everything that refers to a request.
func (a *Response) Reset() {
	a.DropBody()
	*a = Response{
		Fields: a.Fields[:0], Trailers: a.Trailers[:0], head: head{fields: a.head.fields[:0]},
		text: a.text[:0], small: a.small[:0],
	}
}

// DropBody closes and removes the body.
func (a *Response) DropBody() {
	if a.Held != nil {
		_ = a.Held.Close()
	}
	if a.Coming != nil {
		_ = a.Coming.Close()
	}
	if a.Switched != nil {
		_ = a.Switched.Close()
	}
	a.Body, a.Lasting, a.Held, a.Coming, a.Switched = nil, false, nil, nil, nil
}

// Make begins a response of the gateway itself. The Answer keeps body: the caller must never change
// the bytes.
func (a *Response) Make(status int, body []byte) {
	a.DropBody()
	a.Status, a.Phrase, a.Fields, a.Body, a.Lasting, a.Bodiless = status, nil, a.Fields[:0], body, true, false
	a.Trailers, a.Announced = a.Trailers[:0], nil
}

// WantBody turns the response to a HEAD request into a response to another method, with an empty
// body. WantBody removes Content-Length, because the value is the length of a body that nobody has.
func (a *Response) WantBody() {
	a.Bodiless = false
	a.Fields = a.Fields.Without(header.ContentLength)
}

// URL returns the URL that the backend in Target was asked for. The result is empty if no backend
// was called.
func (a *Response) URL(path, query []byte) string {
	if a.from == nil {
		return ""
	}
	return a.from.URL(path, query)
}

// Set removes all fields with this name, in upper or lower case, and adds one field.
func (a *Response) Set(name, value []byte) {
	a.Delete(name)
	a.Add(name, value)
}

// Add adds a field. The Answer keeps name and value.
func (a *Response) Add(name, value []byte) {
	a.Fields = append(a.Fields, header.Field{Name: name, Value: value, Traits: header.Lookup(name)})
}

// Delete removes all fields with this name, in upper or lower case.
func (a *Response) Delete(name []byte) {
	kept := a.Fields[:0]
	for _, f := range a.Fields {
		if len(f.Name) != len(name) || !bytes.EqualFold(f.Name, name) {
			kept = append(kept, f)
		}
	}
	a.Fields = kept
}

// take reads a response head into the Answer. take copies text, because head refers to these bytes
// and their buffer is reused before the response is sent.
func (a *Response) take(text []byte) error {
	a.text = append(a.text[:0], text...)
	if err := a.head.read(a.text); err != nil {
		return err
	}
	a.Status, a.Phrase = a.head.status, a.head.phrase
	return nil
}

// pass fills Fields from the head. The gateway's entry in Via follows the entries that the response
// already has (RFC 9110 7.6.3).
func (a *Response) pass(req *Request, version Version) {
	a.Bodiless = req.Method == "HEAD" || a.Status == 204 || a.Status == 304
	a.Announced, _ = a.head.fields.First(header.Trailer)
	kept := a.head.endToEnd(a.Bodiless && a.Status != 204, len(req.ID) > 0) // RFC 9110 8.6
	if len(req.Via) > 0 {
		kept = a.addVia(kept, req.Via, version)
	}
	// Upgrade requires the field Connection: Upgrade (RFC 9110 7.8).
	if a.Status == statusUpgradeRequired {
		if _, ok := kept.First(header.Upgrade); ok {
			kept = append(kept, header.Field{Name: connectionName, Value: upgradeName, Traits: header.Lookup(connectionName)})
		}
	}
	// The two lists are swapped, so that both arrays are reused.
	a.head.fields, a.Fields = a.Fields[:0], kept
}

var viaName = []byte("Via")

// addVia appends the gateway's entry to the last Via field. If there is no Via field, addVia adds
// one.
func (a *Response) addVia(fields header.List, via []byte, version Version) header.List {
	for i := len(fields) - 1; i >= 0; i-- {
		if f := &fields[i]; f.Traits&header.Via != 0 {
			begin := len(a.text)
			a.text = appendEntry(append(append(a.text, f.Value...), ", "...), via, version)
			f.Value = a.text[begin:]
			return fields
		}
	}
	if version != Version11 {
		begin := len(a.text)
		a.text = appendEntry(a.text, via, version)
		via = a.text[begin:]
	}
	return append(fields, header.Field{Name: viaName, Value: via, Traits: header.Via})
}

// Below removes the backend's address and path from a Location. rest is the part after the
// backend's path: rest is empty, or begins with "/", "?" or "#". ok is false if the location is on
// another host, is outside of the backend's path, or is relative to the path of the request.
//
// asHost is the Host header of the request, if it differs from the backend's own address, else
// empty. The backend may use this host in a Location, with http or https.
func (s *Server) Below(location, asHost []byte) (rest []byte, ok bool) {
	path := location
	if !bytes.HasPrefix(location, slash) || bytes.HasPrefix(location, doubleSlash) {
		if path, ok = s.cutAddress(location, asHost); !ok {
			return nil, false
		}
	}
	return CutPath(path, []byte(s.base))
}

// CutPath removes a prefix of whole segments from a path. The path may have a query or a fragment.
func CutPath(path, prefix []byte) (rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(path, prefix)
	if !ok || len(rest) > 0 && strings.IndexByte("/?#", rest[0]) < 0 {
		return nil, false
	}
	return rest, true
}

// Within removes the path of the backend's URL from a path on the backend that has responded. rest
// is empty if both paths are equal, or if path is a parent of the URL's path. ok is false for all
// other paths, and if the URL has no path.
func (g *Group) Within(a *Response, path []byte) (rest []byte, ok bool) {
	base := []byte(a.from.base)
	if len(base) == 0 {
		return nil, false
	}
	if rest, ok = CutPath(path, base); !ok {
		_, ok = CutPath(base, bytes.TrimRight(path, "/"))
	}
	return rest, ok
}

var slash, doubleSlash = []byte("/"), []byte("//")

// cutAddress removes scheme, host and port from a URL. ok is false if they are not those of the
// backend.
func (s *Server) cutAddress(url, asHost []byte) (path []byte, ok bool) {
	scheme, rest, ok := bytes.Cut(url, []byte(":"))
	if !ok {
		scheme, rest = nil, url
	}
	if bytes.HasPrefix(url, doubleSlash) { // the URL has the scheme of the request
		scheme, rest = nil, url
	}
	rest, ok = bytes.CutPrefix(rest, doubleSlash)
	if !ok {
		return nil, false
	}
	end := bytes.IndexAny(rest, "/?#")
	if end < 0 {
		end = len(rest)
	}
	if len(asHost) > 0 && bytes.EqualFold(rest[:end], asHost) && (scheme == nil || isHTTP(scheme)) {
		return rest[end:], true
	}
	if scheme != nil && !strings.EqualFold(string(scheme), s.scheme()) {
		return nil, false
	}
	return rest[end:], strings.EqualFold(s.withPort(string(rest[:end])), s.withPort(s.host))
}

func isHTTP(scheme []byte) bool {
	return strings.EqualFold(string(scheme), "http") || strings.EqualFold(string(scheme), "https")
}

// withPort adds the default port of the scheme to a host without a port.
func (s *Server) withPort(host string) string {
	host = strings.TrimSuffix(host, ":")
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		return host
	}
	if s.tls != nil {
		return host + ":443"
	}
	return host + ":80"
}

func (s *Server) scheme() string {
	if s.tls != nil {
		return "https"
	}
	return "http"
}
