// Package vhost maps a request's host and path prefix to an API.
package vhost

import (
	"bytes"
	"slices"
	"strings"
	"unsafe"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/route"
)

// Table maps URL prefixes to APIs. A URL with an exact host takes precedence, then one with a wildcard, then the
// others, which include an API's /{name}. Within each group, the longest path wins. If some URL names a host
// exactly, a wildcard applies to that host only for guarded APIs. The zero value is empty. A Table must not be
// modified once it is in use.
type Table[T comparable] struct {
	keys map[string]T
	// hosts is keyed by the public URLs' host names. A wildcard such as *.shop.example is stored without its
	// star.
	hosts map[string]*host[T]
	// anyHost holds the URLs without a host. Its folded paths also include the keys.
	anyHost host[T]
	// guarded holds the APIs that were passed to Guard.
	guarded map[T]bool
	// slashed holds the APIs that were passed to RequireSlash.
	slashed map[T]bool
	// foldable is true if some path differs from its folded form.
	foldable bool
}

// host holds the public URLs of one host name.
type host[T comparable] struct {
	// wildcard is the key in Table.hosts of the wildcard that covers an exact host, and otherwise empty.
	wildcard string
	paths    route.Prefixes
	urls     []public[T] // by route.Prefix.Index
	// folded holds the paths after route.FoldAll, which several APIs may share. owners lists these APIs by
	// route.Prefix.Index.
	folded route.Prefixes
	owners [][]T
}

type public[T comparable] struct {
	api T
	url string
}

// Found is the result of Find.
type Found[T comparable] struct {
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
	t.addFolded(&t.anyHost, "/"+key, api)
}

// Add mounts an API at a host name and decoded path prefix, which is empty for the whole host. The name must be
// in lower case, and its first label may be the wildcard *. An empty name stands for every host. url is the form
// to show in logs. Add returns false if the URL is already taken.
func (t *Table[T]) Add(name, path, url string, api T) bool {
	h := &t.anyHost
	name = strings.TrimPrefix(name, "*")
	if name != "" {
		h = t.hosts[name]
		if h == nil {
			if t.hosts == nil {
				t.hosts = map[string]*host[T]{}
			}
			h = &host[T]{}
			if i := strings.IndexByte(name, '.'); i > 0 {
				h.wildcard = name[i:]
			}
			t.hosts[name] = h
		}
	}

	if !h.paths.Add(path, len(h.urls)) {
		return false
	}
	h.urls = append(h.urls, public[T]{api, url})
	t.addFolded(h, path, api)
	return true
}

func (t *Table[T]) addFolded(h *host[T], path string, api T) {
	folded := route.FoldAll.Apply(path)
	t.foldable = t.foldable || folded != path

	if h.folded.Add(folded, len(h.owners)) {
		h.owners = append(h.owners, nil)
	}
	p, _ := h.folded.Find(folded)
	h.owners[p.Index] = append(h.owners[p.Index], api)
}

// Guard makes Find reject a request that is ambiguous between this API and another one, meaning that the two
// would swap if letter case, ";" parameters, repeated slashes and percent-encoding were ignored. It also makes
// the API's name match when it is percent-encoded, as public URLs do, lets its wildcard URLs apply to hosts that
// other URLs name exactly, and rejects its requests if their host has an empty label.
func (t *Table[T]) Guard(api T) {
	if t.guarded == nil {
		t.guarded = map[T]bool{}
	}
	t.guarded[api] = true
}

// RequireSlash makes the API's URLs match only if a slash follows their path. It has no effect on a URL without
// a path.
func (t *Table[T]) RequireSlash(api T) {
	if t.slashed == nil {
		t.slashed = map[T]bool{}
	}
	t.slashed[api] = true
}

// parent returns a path up to its last slash, which only the shorter prefixes of the path match.
func parent(path string) string { return path[:strings.LastIndexByte(path, '/')+1] }

// These are the errors for a request that could be interpreted as belonging to a different API.
var (
	errUnclear    = apierror.Malformed("; or an empty segment in the part of the path that names the API")
	errEmptyLabel = apierror.Malformed("Host has an empty label")
	errAmbiguous  = apierror.Malformed("the path would match another API " +
		"if letter case, ; parameters, repeated slashes and encoding were ignored")
)

// Find returns the API for a request, given its Host and its raw and decoded path. A percent-encoded API name
// matches only if the API is guarded. The error is the response for the client; if ok is also true, it comes from
// the API that was found. Find does not allocate, unless the host is malformed.
func (t *Table[T]) Find(name, path, decoded []byte) (f Found[T], ok bool, err error) {
	f, ok, err = t.find(name, path, decoded)
	if t.guarded == nil || !hasEmptyLabel(name) {
		return f, ok, err
	}

	// Such a host matches no URL, although a backend may read it as one that does.
	labels := bytes.FieldsFunc(name, func(r rune) bool { return r == '.' })
	if meant, found, _ := t.find(bytes.Join(labels, []byte(".")), path, decoded); found && t.guarded[meant.API] {
		return meant, true, errEmptyLabel
	}
	if ok && t.guarded[f.API] {
		err = errEmptyLabel
	}
	return f, ok, err
}

// hasEmptyLabel reports whether a host begins with a dot or has two in a row.
func hasEmptyLabel(name []byte) bool {
	before := byte('.')
	for _, c := range name {
		if c == '.' && before == '.' {
			return true
		}
		before = c
	}
	return false
}

// find tries the request's host, then its wildcard, and then the URLs without a host. foldedOwners must use the same
// order.
func (t *Table[T]) find(name, path, decoded []byte) (f Found[T], ok bool, err error) {
	h := t.host(name)
	if h != nil {
		var isUnclear bool
		f, ok, isUnclear = t.findOn(h, path, decoded)
		// With APIs at / and /v2, a path such as /v2;x is unclear. For a guarded API, isAmbiguous decides that below.
		if isUnclear && !(ok && t.guarded[f.API]) {
			return Found[T]{}, false, errUnclear
		}
		if !ok && t.hosts[h.wildcard] != nil {
			f, ok, _ = t.findOn(t.hosts[h.wildcard], path, decoded) // isAmbiguous covers unclear paths
			ok = ok && t.guarded[f.API]
		}
	}

	if !ok {
		f, ok = t.findOnAnyHost(path, decoded)
	}

	// Without public URLs, an API can only be reached by its name.
	hasPublicURLs := h != nil || t.anyHost.urls != nil
	if ok && t.guarded != nil && hasPublicURLs && t.isAmbiguous(h, f.API, path, decoded) {
		return f, true, errAmbiguous
	}
	return f, ok, nil
}

func (t *Table[T]) findOn(h *host[T], path, decoded []byte) (f Found[T], ok, unclear bool) {
	p, ok := h.paths.Find(asString(decoded))
	if ok && p.Length == len(decoded) && t.slashed[h.urls[p.Index].api] {
		p, ok = h.paths.Find(parent(asString(decoded)))
	}
	if ok {
		u := &h.urls[p.Index]
		f = Found[T]{API: u.api, Path: rawLength(path, decoded, p.Length), Route: p.Length, URL: u.url}
	}
	return f, ok, p.Unclear
}

func (t *Table[T]) findOnAnyHost(path, decoded []byte) (f Found[T], ok bool) {
	length := firstSegmentEnd(path)
	f.Path = length
	f.Route = length
	f.API, ok = t.keys[string(path[1:length])]
	if !ok && len(decoded) < len(path) {
		end := firstSegmentEnd(decoded)
		if api := t.keys[string(decoded[1:end])]; t.guarded[api] {
			f.API = api
			f.Route = end
			ok = true
		}
	}

	if ok && length == len(path) && t.slashed[f.API] {
		f = Found[T]{Path: length, Route: length}
		ok = false
	}

	if t.anyHost.urls != nil {
		if other, found, _ := t.findOn(&t.anyHost, path, decoded); found && (!ok || other.Path > length) {
			return other, true
		}
	}
	return f, ok
}

// firstSegmentEnd returns the length of a path's first segment, including the slash before it.
func firstSegmentEnd(path []byte) int {
	if i := bytes.IndexByte(path[1:], '/'); i >= 0 {
		return 1 + i
	}
	return len(path)
}

// isAmbiguous reports whether the folded path belongs to another API, and one of the two is guarded. For example, /ADMIN
// matches the API at /, but a backend that ignores case would serve what the API at /admin protects.
func (t *Table[T]) isAmbiguous(h *host[T], api T, path, decoded []byte) bool {
	if !t.foldable && len(path) == len(decoded) && route.Foldable(asString(decoded)) == 0 {
		return false
	}

	var owners []T
	var bare bool
	route.FoldAll.With(asString(decoded), func(folded string) { owners, bare = t.foldedOwners(h, folded) })

	if slices.Contains(owners, api) {
		return false
	}
	return slices.ContainsFunc(owners, func(other T) bool {
		lacksSlash := bare && t.slashed[other]
		return !lacksSlash && (t.guarded[api] || t.guarded[other])
	})
}

// foldedOwners is like find for a folded path, which can match several APIs. The bare result reports that nothing
// follows their prefix.
func (t *Table[T]) foldedOwners(requested *host[T], folded string) (owners []T, bare bool) {
	var wildcard *host[T]
	if requested != nil {
		wildcard = t.hosts[requested.wildcard]
	}
	acceptsBare := func(owner T) bool { return !t.slashed[owner] }
	isGuarded := func(owner T) bool { return t.guarded[owner] }

	for _, h := range [...]*host[T]{requested, wildcard, &t.anyHost} {
		if h == nil {
			continue
		}

		p, ok := h.folded.Find(folded)
		bare = p.Length == len(folded)
		if ok && bare && !slices.ContainsFunc(h.owners[p.Index], acceptsBare) {
			p, ok = h.folded.Find(parent(folded))
			bare = false
		}
		if ok && (h != wildcard || slices.ContainsFunc(h.owners[p.Index], isGuarded)) {
			return h.owners[p.Index], bare
		}
	}
	return nil, false
}

// asString is safe here because package route does not retain paths.
func asString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// host looks up a host name. An exact match takes precedence over a wildcard.
func (t *Table[T]) host(name []byte) *host[T] {
	if len(t.hosts) == 0 || len(name) == 0 {
		return nil
	}

	var buf [httpreq.MaxHostName]byte
	name = httpreq.AppendHostName(buf[:0], name)
	if len(name) == 0 || name[0] == '.' {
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

// rawLength converts the length of a prefix in the decoded path to its length in the raw path. It relies on both
// forms having the same slashes.
func rawLength(path, route []byte, length int) int {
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
