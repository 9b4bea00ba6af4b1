// Package httpreq checks what a client sent before anything is decided with it: what comes from
// outside is checked once, at the door. What passes has one meaning, the same for the route, the
// signature and the backend.
package httpreq

import (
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
