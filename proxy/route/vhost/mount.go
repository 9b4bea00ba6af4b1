// Package vhost maps a request's host and path prefix to an API.
package vhost

import (
	"bytes"
	"unsafe"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/route"
)

// Table maps URL prefixes to APIs. Every API is available at /{name} on any host, and may also have public
// URLs, which take precedence. The zero value is empty. A Table must not be modified once it is in use.
type Table[T any] struct {
	keys map[string]T
	// hosts is keyed by the public URLs' host names. A wildcard such as *.shop.example is stored without its
	// star.
	hosts map[string]*host[T]
}

// host holds the public URLs of one host name.
type host[T any] struct {
	paths route.Prefixes
	urls  []public[T] // by route.Prefix.Index
}

type public[T any] struct {
	api T
	url string
}

// Found is the result of Find.
type Found[T any] struct {
	API T
	// Path and Route are the lengths of the API's prefix in the raw and decoded path.
	Path, Route int
	// URL is the public URL that matched, or empty if the API name did.
	URL string
}

// SetKey mounts an API at /{key}.
func (t *Table[T]) SetKey(key string, api T) {
	if t.keys == nil {
		t.keys = map[string]T{}
	}
	t.keys[key] = api
}

// Add mounts an API at a host name and decoded path prefix, which is empty for the whole host. The name must be
// in lower case, and its first label may be the wildcard *. url is the form to show in logs. Add returns false
// if the URL is already taken.
func (t *Table[T]) Add(name, path, url string, api T) bool {
	if name[0] == '*' {
		name = name[1:]
	}
	h := t.hosts[name]
	if h == nil {
		if t.hosts == nil {
			t.hosts = map[string]*host[T]{}
		}
		h = &host[T]{}
		t.hosts[name] = h
	}
	if !h.paths.Add(path, len(h.urls)) {
		return false
	}
	h.urls = append(h.urls, public[T]{api, url})
	return true
}

// unclear is the error for a path that could be interpreted as belonging to a different API.
var unclear = apierror.Malformed("; or an empty segment in the part of the path that names the API")

// Find returns the API for a request, given its Host and its raw and decoded path. A percent-encoded API name
// doesn't match. The error is the response for the client. Find does not allocate.
func (t *Table[T]) Find(name, path, route []byte) (f Found[T], ok bool, err error) {
	if h := t.host(name); h != nil {
		// Prefixes does not retain the path, so this conversion is safe.
		p, ok := h.paths.Find(unsafe.String(unsafe.SliceData(route), len(route)))
		if p.Unclear {
			return f, false, unclear
		}
		if ok {
			u := &h.urls[p.Index]
			return Found[T]{API: u.api, Path: spelled(path, route, p.Length), Route: p.Length, URL: u.url}, true, nil
		}
	}
	length := len(path)
	if i := bytes.IndexByte(path[1:], '/'); i >= 0 {
		length = 1 + i
	}
	f.API, ok = t.keys[string(path[1:length])]
	f.Path, f.Route = length, length
	return f, ok, nil
}

// host looks up a host name. An exact match takes precedence over a wildcard.
func (t *Table[T]) host(name []byte) *host[T] {
	if len(t.hosts) == 0 || len(name) == 0 {
		return nil
	}
	var room [httpreq.MaxHostName]byte
	if name = httpreq.AppendHostName(room[:0], name); len(name) == 0 || name[0] == '.' {
		return nil
	}
	if h := t.hosts[string(name)]; h != nil {
		return h
	}
	if i := bytes.IndexByte(name, '.'); i >= 0 {
		return t.hosts[string(name[i:])]
	}
	return nil
}

// spelled converts the length of a prefix in the decoded path to its length in the raw path. It relies on both
// forms having the same slashes.
func spelled(path, route []byte, length int) int {
	if len(path) == len(route) {
		return length
	}
	at := 0
	for range bytes.Count(route[:length], slash) {
		if i := bytes.IndexByte(path[at+1:], '/'); i >= 0 {
			at += 1 + i
		} else {
			at = len(path)
		}
	}
	return at
}

var slash = []byte("/")
