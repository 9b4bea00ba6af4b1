// Package httpreq checks what a client sent before anything is decided with it: what comes from
// outside is checked once, at the door. What passes has one meaning, the same for the route, the
// signature and the backend.
package httpreq

import (
	"bytes"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// Request is a request's head that passed. Its slices are those of the Head or
// belong to the Request; they are good until the next Check.
type Request struct {
	// Method is one of GET POST PUT DELETE HEAD PATCH OPTIONS.
	Method string
	// Target is path and query exactly as the client spelled them: what is signed.
	Target []byte
	// Path is the path as spelled. Mount leaves of it what the backend gets.
	Path []byte
	// Route is Path with its percent-encoding decoded once: what patterns are
	// matched against, so that no spelling of a path slips past its pattern.
	Route []byte
	// Mounted is what Mount has cut off Path.
	Mounted []byte
	// Query is the query with its question mark, or empty.
	Query []byte
	// Fields are the header fields, trailers not among them.
	Fields header.List
	// Host is the host that the client calls, empty where an HTTP/1.0 client named none.
	Host []byte
	// Framed is true when the client declared a body, even an empty one.
	Framed bool
	// Length is the body's length in bytes, Chunked where only its end will
	// tell.
	Length int64
	// Announced are the fields that the client says follow the body, without values.
	Announced header.List
	// Upgrade is what the client would go on with on this connection, such as
	// "websocket"; empty for nearly all requests.
	Upgrade []byte
	// Asterisk is true for OPTIONS *, which asks about the gateway itself.
	Asterisk bool

	// authority is that of a target in absolute form, port the default one of its
	// scheme, and absolute the rest of it where its path is empty.
	authority, absolute []byte
	port                string
	decoded             []byte
}

// Chunked is the Length of a body whose length nobody knows before its end.
const Chunked = httpsyntax.Chunked

// Check checks a request's head and fills r with it. Its error is the answer to
// the client, always an *apierror.Sealed. maxFields bounds the header fields.
func (r *Request) Check(h *Head, maxFields int) error {
	r.Announced = r.Announced[:0]
	switch r.Method = method(h.Method); {
	case r.Method == "" && !header.IsToken(h.Method):
		return badMethod
	case r.Method == "":
		return apierror.UnknownMethod
	}
	if err := r.readTarget(h.Target); err != nil {
		return err
	}
	if len(h.Fields) > maxFields {
		return tooManyField
	}
	seen, err := r.readFields(h)
	if err != nil {
		return err
	}
	if len(h.Authority) > 0 { // of HTTP/2 (RFC 9113 8.3.1)
		if !IsHost(h.Authority) {
			return badHost
		}
		r.authority = h.Authority
		if seen&header.Host == 0 {
			r.Host = h.Authority
		}
	}
	switch {
	case r.authority != nil && !r.isAuthority(r.Host):
		return badAuthority
	case !h.Old && len(r.Host) == 0:
		return badHost
	}
	r.Upgrade = h.Upgrade
	return nil
}

// Reset drops everything that refers to a request.
func (r *Request) Reset() {
	*r = Request{Announced: r.Announced[:0], absolute: r.absolute[:0], decoded: r.decoded[:0]}
}

// Hide keeps a field from everybody behind the gateway, wherever the client sends it.
func (r *Request) Hide(name []byte, why header.Traits) {
	r.Fields.Mark(name, why)
	r.Announced.Mark(name, why)
}

// HideAll is Hide for the fields that have one of the rules in of.
func (r *Request) HideAll(of, why header.Traits) {
	r.Fields.MarkAll(of, why)
	r.Announced.MarkAll(of, why)
}

// method returns the constant for an allowed method, so that it can outlive
// the request, or "". Methods are case-sensitive.
func method(b []byte) string {
	for _, m := range [...]string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS"} {
		if string(b) == m {
			return m
		}
	}
	return ""
}

func malformed(what string) *apierror.Sealed { return apierror.Malformed(what) }

var badMethod = malformed("the method is not a token")

// Mount cuts off the beginning of the path that says what API is meant: path bytes of Path,
// which are route bytes of Route. Where nothing is left, the path is "/".
func (r *Request) Mount(path, route int) {
	r.Mounted, r.Path, r.Route = r.Path[:path], r.Path[path:], r.Route[route:]
	if len(r.Path) == 0 {
		r.Path, r.Route = root, root
	}
}

// Head is what a client says before the body of its request, whatever protocol it speaks. The front
// of that protocol fills it, and knows by it where the body ends. Nothing else in it has been checked.
type Head struct {
	// Method and Target are as the client spells them.
	Method, Target []byte
	// Authority is the host that the client names beside Host, as HTTP/2 has it; nil: it names none.
	Authority []byte
	// Fields are the header fields, without trailers. Their Rules are those of header.Lookup, and
	// Hop for fields that concern the connection only.
	Fields header.List
	// Length is that of the body in bytes, Chunked where only its end will tell.
	Length int64
	// Announced are the names of the fields that the client says follow the body.
	Announced header.List
	// Upgrade is what the client would go on with on its connection, such as "websocket".
	Upgrade []byte
	// Old is true for HTTP/1.0, which needs no Host.
	Old bool
}

// Reset makes a Head ready for the next request. Its lists keep their arrays.
func (h *Head) Reset() {
	clear(h.Fields)
	clear(h.Announced)
	*h = Head{Fields: h.Fields[:0], Announced: h.Announced[:0], Upgrade: h.Upgrade[:0]}
}

// Salvage reads from the head of a request that is refused what the answer's header fields depend
// on: the path, Host, Origin and X-Request-Id; and for the log the method, the target behind its
// authority, and the trace. The head may be incomplete, and is believed in nothing else.
func (r *Request) Salvage(h *Head) {
	r.Reset()
	r.Method = method(h.Method)
	target := h.Target
	if _, after, absolute := bytes.Cut(target, []byte("://")); absolute && target[0] != '/' {
		target = after[max(0, bytes.IndexByte(after, '/')):]
	}
	if len(target) == 0 || target[0] != '/' {
		return
	}
	r.Target = target
	r.Path, _, _ = bytes.Cut(target, []byte{'?'})
	r.Route = r.Path
	if len(h.Authority) > 0 && IsHost(h.Authority) {
		r.Host = h.Authority
	}
	kept := h.Fields[:0]
	for _, f := range h.Fields {
		if checkField(&f) != nil {
			continue
		}
		if f.Traits&header.Host != 0 && IsHost(f.Value) {
			r.Host = f.Value
		}
		if f.Traits&(header.Origin|header.RequestID|header.Trace) != 0 && len(kept) < maxSalvaged {
			kept = append(kept, f)
		}
	}
	r.Fields = kept
}

// maxSalvaged bounds the fields that Salvage keeps.
const maxSalvaged = 8

var (
	badName      = malformed("header name is not a token, or has an underscore")
	badValue     = malformed(string(httpsyntax.BadValue))
	duplicate    = malformed("header twice that must come once")
	badFraming   = malformed(string(httpsyntax.BadFraming))
	badHost      = malformed("Host is not a host and port")
	tooManyField = apierror.HeaderTooLarge
)

// readFields checks the header fields. seen is the rules of all of them together.
func (r *Request) readFields(h *Head) (seen header.Traits, err error) {
	r.Fields, r.Length = h.Fields, h.Length
	for i := range r.Fields {
		f := &r.Fields[i]
		if err := checkField(f); err != nil {
			return 0, err
		}
		if f.Traits == 0 {
			continue
		}
		if seen&f.Traits&header.Single != 0 {
			return 0, duplicate
		}
		seen |= f.Traits
		if err := r.note(f); err != nil {
			return 0, err
		}
	}
	r.Framed = r.Length != 0 || seen&header.ContentLength != 0
	for _, f := range h.Announced {
		if isName(f.Name) {
			r.Announced = append(r.Announced, f)
		}
	}
	return seen, nil
}

func checkField(f *header.Field) error {
	if !isName(f.Name) {
		return badName
	}
	if !httpsyntax.IsText(f.Value) {
		return badValue
	}
	return nil
}

// isName accepts tokens without underscores: programs behind CGI and WSGI read X_User as X-User, so
// one could be sent past a check of the other.
func isName(name []byte) bool {
	for _, c := range name {
		if !nameChars[c] {
			return false
		}
	}
	return len(name) > 0
}

var nameChars = func() (t [256]bool) {
	for c := range t {
		t[c] = c != '_' && header.IsToken([]byte{byte(c)})
	}
	return t
}()

// note checks the values of the fields that the gateway itself acts on.
func (r *Request) note(f *header.Field) error {
	switch {
	case f.Traits&header.Host != 0:
		if !IsHost(f.Value) {
			return badHost
		}
		r.Host = f.Value
	case f.Traits&header.ContentLength != 0:
		if httpsyntax.Length(f.Value) != r.Length {
			return badFraming
		}
	case f.Traits&header.TransferEncoding != 0:
		if r.Length != Chunked {
			return badFraming
		}
	case f.Traits&header.Expect != 0:
		if !is(f.Value, "100-continue") {
			return apierror.UnknownExpectation
		}
	}
	return nil
}

func is(value []byte, what string) bool {
	return len(value) == len(what) && bytes.EqualFold(value, []byte(what))
}

// IsHost accepts a name or address with a port or without, as Host has it. Userinfo would turn
// into an Authorization header when fasthttp sends it on.
func IsHost(b []byte) bool {
	if len(b) > 0 && b[0] == '[' {
		address, rest, ok := bytes.Cut(b[1:], []byte{']'})
		return ok && all(address, "0123456789abcdefABCDEF:.") && isPort(rest)
	}
	end := bytes.IndexByte(b, ':')
	if end < 0 {
		end = len(b)
	}
	return all(b[:end], hostChars) && isPort(b[end:])
}

const hostChars = "abcdefghijklmnopqrstuvwxyz0123456789.-ABCDEFGHIJKLMNOPQRSTUVWXYZ_~"

// isPort accepts a colon and a number, or a colon, or nothing (RFC 3986 3.2.3).
func isPort(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	n := 0
	for _, c := range b[1:] {
		if c < '0' || c > '9' {
			return false
		}
		if n = n*10 + int(c-'0'); n > 65535 {
			return false
		}
	}
	return b[0] == ':'
}

func all(b []byte, chars string) bool {
	for _, c := range b {
		if strings.IndexByte(chars, c) < 0 {
			return false
		}
	}
	return len(b) > 0
}
