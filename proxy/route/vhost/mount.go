// Package vhost finds the API that a request is for, by its URL.
package vhost

import (
	"bytes"
	"unsafe"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/route"
)

// Table holds APIs by the beginnings of their URLs. Every API has the one /{key}, on
// every host, and may have public URLs, which go before. The zero value is empty. A Table
// is never changed once requests are looked up in it.
type Table[T any] struct {
	keys map[string]T
	// hosts are the names of public URLs. That of *.shop.example begins with its dot.
	hosts map[string]*host[T]
}

// host is what the public URLs of one name lead to.
type host[T any] struct {
	paths route.Prefixes
	urls  []public[T] // by route.Prefix.Index
}

type public[T any] struct {
	api T
	url string
}

// Found is the API that a request is for.
type Found[T any] struct {
	API T
	// Path and Route are the lengths of what names the API in the path, as it was sent and
	// decoded; the rest is a path of the API.
	Path, Route int
	// URL is the public URL that the client has used; empty: it has used the key.
	URL string
}

// SetKey gives an API the URLs that begin with /{key}.
func (t *Table[T]) SetKey(key string, api T) {
	if t.keys == nil {
		t.keys = map[string]T{}
	}
	t.keys[key] = api
}

// Add gives an API the URLs of a host that begin with path, which is decoded and "" for
// all. The name is in lower case; its first label may be *, which stands for any one. url
// is how the log spells it. Add reports false if another API has the URL.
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

// unclear is the answer to a path that could be taken for one of another API.
var unclear = apierror.Malformed("; or an empty segment in the part of the path that names the API")

// Find returns the API that a request is for. name is the value of Host, path begins with
// a slash, and route is path decoded. A key that is percent-encoded is not found. The
// error is the answer to the client. Find does not allocate.
func (t *Table[T]) Find(name, path, route []byte) (f Found[T], ok bool, err error) {
	if h := t.host(name); h != nil {
		// The prefixes keep nothing of the path, so it may look like a string.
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

// host is what the table has of a name: an exact one hides that with a *.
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

// spelled is the length in path of what has a length in route, which is path decoded.
// Both have the same slashes.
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
