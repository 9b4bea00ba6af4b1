// Package httpreq validates request heads before anything acts on them. A request that passes is unambiguous,
// so the router, signature checks and backend all interpret it the same way.
package httpreq

import (
	"bytes"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// Request is a validated request head. Its slices point into the Head or its own buffers, and are valid until
// the next Check.
type Request struct {
	// Method is one of GET POST PUT DELETE HEAD PATCH OPTIONS, except after CheckExtension.
	Method string
	// Target is the path and query exactly as sent, until a plugin removes an API key from it and from Query.
	Target []byte
	// Path is the path as sent. After Mount, it is the part that the backend receives.
	Path []byte
	// Route is Path, percent-decoded once. Patterns match this form so that they cannot be bypassed with a
	// different encoding. After CheckEncodedSlashes, each encoded slash remains in it as EncodedSlash.
	Route []byte
	// Unescaped is Route with its encoded slashes decoded too. It is nil unless CheckEncodedSlashes found some.
	Unescaped []byte
	// Mounted is the prefix that Mount stripped from Path.
	Mounted []byte
	// Bare is true if nothing followed that prefix, so that Mount made up the path "/".
	Bare bool
	// Query is the query with its question mark, or empty.
	Query []byte
	// Fields holds the headers, without trailers.
	Fields header.List
	// Host is the requested host. It may be empty for HTTP/1.0.
	Host []byte
	// Framed is true if the client declared a body, even an empty one.
	Framed bool
	// Length is the body length in bytes, or Chunked if it is unknown.
	Length int64
	// Announced holds the names of the announced trailers.
	Announced header.List
	// Upgrade lists the protocols that the client wants to switch to, such as "websocket".
	Upgrade []byte
	// Asterisk is true for OPTIONS *, which asks about the gateway itself.
	Asterisk bool

	// For an absolute-form target, authority is its host and port, and port is the default port of its scheme.
	// If such a target has an empty path, absolute is the buffer for the rewritten target.
	authority, absolute []byte
	port                string
	decoded             []byte
}

// Chunked is the Length of a body whose size is not known in advance.
const Chunked = httpsyntax.Chunked

// Check validates a request head and fills in r. The error is always an *apierror.Sealed for the client.
// maxFields limits the number of headers.
func (r *Request) Check(h *Head, maxFields int) error {
	r.Method = method(h.Method)
	switch {
	case r.Method == "" && !header.IsToken(h.Method):
		return badMethod
	case r.Method == "":
		return apierror.UnknownMethod
	}
	return r.check(h, maxFields, false)
}

// maxMethod is the length of the longest extension method, in bytes.
const maxMethod = 32

// CheckExtension is like Check, for a head that Check has rejected with apierror.UnknownMethod. It accepts
// extension methods such as PROPFIND, which are upper-case tokens. CONNECT and TRACE remain unknown, because
// one would open a tunnel and the other would reveal the headers that the gateway adds.
func (r *Request) CheckExtension(h *Head, maxFields int) error {
	isLower := func(c rune) bool { return 'a' <= c && c <= 'z' }
	m := h.Method
	if len(m) > maxMethod || bytes.ContainsFunc(m, isLower) || string(m) == "CONNECT" || string(m) == "TRACE" {
		return apierror.UnknownMethod
	}
	r.Method = string(h.Method)
	return r.check(h, maxFields, false)
}

// CheckEncodedSlashes checks a head again after Check or CheckExtension has rejected it with ErrSlash. It accepts %2F,
// provided that the path would also be valid with slashes there. The caller must make sure that Route and Unescaped
// lead to the same place.
func (r *Request) CheckEncodedSlashes(h *Head, maxFields int) error {
	return r.check(h, maxFields, true)
}

// check validates everything but the method.
func (r *Request) check(h *Head, maxFields int, encodedSlashes bool) error {
	r.Announced = r.Announced[:0]
	if err := r.readTarget(h.Target, encodedSlashes); err != nil {
		return err
	}

	if len(h.Fields) > maxFields {
		return tooManyField
	}
	seen, err := r.readFields(h)
	if err != nil {
		return err
	}

	if len(h.Authority) > 0 { // HTTP/2's :authority (RFC 9113 8.3.1)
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

// Reset clears the request but keeps its buffers.
func (r *Request) Reset() {
	*r = Request{Announced: r.Announced[:0], absolute: r.absolute[:0], decoded: r.decoded[:0]}
}

// Hide stops a field from being forwarded, as either a header or a trailer.
func (r *Request) Hide(name []byte, why header.Traits) {
	r.Fields.Mark(name, why)
	r.Announced.Mark(name, why)
}

// HideAll hides every field that has one of the traits in the first argument.
func (r *Request) HideAll(having, why header.Traits) {
	r.Fields.MarkAll(having, why)
	r.Announced.MarkAll(having, why)
}

// IsExtension reports whether a method is not one of the seven that Check accepts.
func IsExtension(name string) bool { return method([]byte(name)) == "" }

// method returns a supported method as a constant string, which can outlive the request, or "". Methods are
// case-sensitive.
func method(b []byte) string {
	for _, m := range [...]string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS"} {
		if string(b) == m {
			return m
		}
	}
	return ""
}

func malformed(detail string) *apierror.Sealed { return apierror.Malformed(detail) }

var badMethod = malformed("the method is not a token")

// Mount strips the prefix that identifies the API, given its length in Path and in Route. If nothing remains,
// the path becomes "/".
func (r *Request) Mount(path, route int) {
	r.Mounted = r.Path[:path]
	r.Path = r.Path[path:]
	r.Route = r.Route[route:]
	if r.Unescaped != nil {
		r.Unescaped = r.Unescaped[min(route, len(r.Unescaped)):]
	}
	r.Bare = len(r.Path) == 0
	if r.Bare {
		r.Path, r.Route = root, root
	}
}

// Head is a request head in protocol-independent form. The protocol server fills it in, after checking only as
// much as it needs to find the end of the body.
type Head struct {
	// Method and Target are exactly as sent.
	Method, Target []byte
	// Authority is HTTP/2's :authority, if any.
	Authority []byte
	// Fields holds the headers. Their Traits come from header.Lookup, plus Hop for those that Connection lists.
	Fields header.List
	// Length is the body length in bytes, or Chunked if it is unknown.
	Length int64
	// Announced holds the names of the announced trailers.
	Announced header.List
	// Upgrade lists the protocols that the client wants to switch to, such as "websocket".
	Upgrade []byte
	// Old is true for HTTP/1.0, which doesn't require Host.
	Old bool
}

// Reset clears the head but keeps its buffers.
func (h *Head) Reset() {
	clear(h.Fields)
	clear(h.Announced)
	*h = Head{Fields: h.Fields[:0], Announced: h.Announced[:0], Upgrade: h.Upgrade[:0]}
}

// Salvage extracts a minimum of information from a rejected and possibly incomplete head. It keeps the path,
// Host, Origin and X-Request-Id for the error response, and the method, target and trace for the log.
func (r *Request) Salvage(h *Head) {
	r.Reset()
	r.Method = method(h.Method)
	target := h.Target
	if _, after, absolute := bytes.Cut(target, []byte("://")); absolute && target[0] != '/' {
		target = after[max(0, bytes.IndexAny(after, "/?")):]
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

// maxSalvaged limits the number of fields that Salvage keeps.
const maxSalvaged = 8

var (
	badName      = malformed("header name is not a token, or has an underscore")
	badValue     = malformed(string(httpsyntax.BadValue))
	duplicate    = malformed("header twice that must come once")
	badFraming   = malformed(string(httpsyntax.BadFraming))
	badHost      = malformed("Host is not a host and port")
	tooManyField = apierror.HeaderTooLarge
)

// readFields validates the headers and returns the union of their traits.
func (r *Request) readFields(h *Head) (seen header.Traits, err error) {
	r.Fields = h.Fields
	r.Length = h.Length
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
		if err := r.interpretField(f); err != nil {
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

// isName reports whether name is a token without underscores. CGI and WSGI treat X_User as X-User, so an
// underscore could smuggle a header past a check.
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

// interpretField checks the values of the fields that the gateway itself acts on.
func (r *Request) interpretField(f *header.Field) error {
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
		if !equalFold(f.Value, "100-continue") {
			return apierror.UnknownExpectation
		}
	}
	return nil
}

func equalFold(value []byte, want string) bool {
	return len(value) == len(want) && bytes.EqualFold(value, []byte(want))
}

// IsHost reports whether b is a valid Host value, meaning a name or address with an optional port. It rejects
// userinfo, which could be turned into an Authorization header.
func IsHost(b []byte) bool {
	if len(b) > 0 && b[0] == '[' {
		address, rest, ok := bytes.Cut(b[1:], []byte{']'})
		return ok && consistsOf(address, "0123456789abcdefABCDEF:.") && isPort(rest)
	}
	end := bytes.IndexByte(b, ':')
	if end < 0 {
		end = len(b)
	}
	return consistsOf(b[:end], hostChars) && isPort(b[end:])
}

const hostChars = "abcdefghijklmnopqrstuvwxyz0123456789.-ABCDEFGHIJKLMNOPQRSTUVWXYZ_~"

// isPort reports whether b is empty or a colon with an optional port number (RFC 3986 3.2.3).
func isPort(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	n := 0
	for _, c := range b[1:] {
		if c < '0' || c > '9' {
			return false
		}
		n = n*10 + int(c-'0')
		if n > 65535 {
			return false
		}
	}
	return b[0] == ':'
}

func consistsOf(b []byte, chars string) bool {
	for _, c := range b {
		if strings.IndexByte(chars, c) < 0 {
			return false
		}
	}
	return len(b) > 0
}
