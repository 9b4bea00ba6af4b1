package plugin

import (
	"bytes"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// redirects rewrites Location headers and cookie paths for backends that don't know the API's public path. A
// rewritten Location has no host, so it works with whichever address the client used.
//
// A backend that honors X-Forwarded-Prefix already includes the prefix in its paths, so such paths are left
// unchanged.
type redirects struct {
	// These are the functions of the same names in Env.
	serves, declares func(path []byte) bool
	mounted          func(host, path []byte) bool
}

// rewrite rewrites the headers of a backend response.
func (r *redirects) rewrite(e *Exchange, servers *upstream.Group) {
	for i := range e.Response.Fields {
		f := &e.Response.Fields[i]
		if f.Traits&(header.Location|header.SetCookie) == 0 {
			continue
		}

		begin := len(e.location)
		if f.Traits&header.Location != 0 {
			r.appendLocation(e, servers, f.Value)
		} else {
			r.appendCookie(e, servers, f.Value)
		}
		if len(e.location) > begin {
			f.Value = e.location[begin:]
		}
	}
}

// appendLocation appends the rewritten Location to e.location. It appends nothing if no change is needed, such
// as for a redirect to another site.
func (r *redirects) appendLocation(e *Exchange, servers *upstream.Group, value []byte) {
	rest, ok := servers.Below(&e.Response, value, e.Upstream.HostHeader)
	if !ok {
		// The backend's base path may follow the prefix.
		if behind, prefixed := r.cutForwardedPrefix(e, value); prefixed {
			if rest, ok = servers.Below(&e.Response, behind, nil); ok && r.serves(rest) {
				e.location = append(r.appendForwardedPrefix(e), rest...)
			}
		}
		return
	}

	if r.hasPrefix(e, rest) {
		e.location = append(e.location, rest...)
		return
	}
	if len(e.Request.Mounted) == 0 && bytes.HasPrefix(rest, []byte("//")) {
		e.location = append(e.location, "/."...) // otherwise, clients read //x as a host
	}
	appendMounted(e, rest)
}

// hasPrefix reports whether the backend has already put X-Forwarded-Prefix before a path. For an API at /orders,
// /orders/17 could be the prefix followed by /17, or a path of the backend's own.
func (r *redirects) hasPrefix(e *Exchange, path []byte) bool {
	behind, prefixed := r.cutForwardedPrefix(e, path)
	switch {
	case !prefixed:
		return false
	case r.declares == nil:
		return r.serves(behind) && !r.serves(path)
	case r.declares(path), r.serves(path) && !r.serves(behind):
		return false
	}

	// The routes allow both readings, but the request may show that the backend's own paths begin like the prefix.
	_, requested := r.cutForwardedPrefix(e, e.Upstream.Path)
	_, twice := r.cutForwardedPrefix(e, behind)
	return !requested || twice
}

// appendMounted appends the API's public prefix and then path to e.location.
func appendMounted(e *Exchange, path []byte) {
	e.location = append(e.location, e.Request.Mounted...)
	if len(e.Request.Mounted) == 0 && (len(path) == 0 || path[0] != '/') {
		e.location = append(e.location, '/') // the API owns the whole host
	}
	e.location = append(e.location, path...)
}

// appendCookie appends the rewritten Set-Cookie value to e.location, or nothing if no change is needed.
func (r *redirects) appendCookie(e *Exchange, servers *upstream.Group, value []byte) {
	kept := 0 // value[:kept] is already copied or replaced
	for start, end := 0, 0; start < len(value); start = end + 1 {
		end = indexFrom(value, start, ";")
		name, path, ok := bytes.Cut(value[start:end], []byte("="))
		if start == 0 || !ok || !bytes.EqualFold(header.Trim(name), pathAttribute) {
			continue // the first part is the cookie's name and value
		}

		pathStart := end - len(bytes.TrimLeft(path, " \t"))
		path = header.Trim(path)
		before := len(e.location)
		e.location = append(e.location, value[kept:pathStart]...)
		rewritten := r.appendCookiePath(e, servers, path)
		if rewritten {
			kept = pathStart + len(path)
		} else {
			e.location = e.location[:before]
		}
	}

	if kept > 0 {
		e.location = append(e.location, value[kept:]...)
	}
}

var pathAttribute = []byte("path")

// appendCookiePath appends a cookie's rewritten path. It returns false if no change is needed.
func (r *redirects) appendCookiePath(e *Exchange, servers *upstream.Group, path []byte) bool {
	if len(path) < 2 || path[0] != '/' || path[1] == '/' {
		return false // "/" covers the whole host, and browsers ignore invalid paths
	}

	if behind, prefixed := r.cutForwardedPrefix(e, path); prefixed {
		rest, ok := servers.Within(&e.Response, behind)
		if ok {
			e.location = append(r.appendForwardedPrefix(e), rest...)
		}
		return ok
	}

	rest, ok := servers.Within(&e.Response, path)
	if !ok {
		if r.mounted(e.Request.Host, path) {
			return false
		}
		rest = path
	}
	appendMounted(e, rest)
	return true
}

// cutForwardedPrefix strips the prefix that was sent in X-Forwarded-Prefix, and reports whether path had it.
func (r *redirects) cutForwardedPrefix(e *Exchange, path []byte) (behind []byte, ok bool) {
	f := &e.Upstream.Forwarded
	if len(f.Prefix)+len(f.Mounted) == 0 {
		return nil, false
	}
	if behind, ok = bytes.CutPrefix(path, f.Prefix); ok {
		behind, ok = upstream.CutPath(behind, f.Mounted)
	}
	return behind, ok
}

// appendForwardedPrefix appends the X-Forwarded-Prefix value to e.location.
func (r *redirects) appendForwardedPrefix(e *Exchange) []byte {
	return append(append(e.location, e.Upstream.Forwarded.Prefix...), e.Request.Mounted...)
}
