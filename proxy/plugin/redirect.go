package plugin

import (
	"bytes"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// redirects rewrites paths in responses of backends that do not know the path of the domain: the
// URL in Location, and the path in Set-Cookie. A rewritten Location is a path without a host, so
// that it works for each address that a client may use.
//
// A backend that reads X-Forwarded-Prefix knows the path of the domain. The paths in its
// responses begin with that prefix, and do not change.
type redirects struct {
	// serves and mounted are Env.Serves and Env.Mounted.
	serves  func(path []byte) bool
	mounted func(host, path []byte) bool
}

// rewrite rewrites the headers of a response from one of the servers.
func (r *redirects) rewrite(c *Exchange, servers *upstream.Group) {
	for i := range c.Response.Fields {
		f := &c.Response.Fields[i]
		if f.Traits&(header.Location|header.SetCookie) == 0 {
			continue
		}
		begin := len(c.location)
		if f.Traits&header.Location != 0 {
			r.appendLocation(c, servers, f.Value)
		} else {
			r.appendCookie(c, servers, f.Value)
		}
		if len(c.location) > begin {
			f.Value = c.location[begin:]
		}
	}
}

// appendLocation appends the new value of a Location to c.location. It appends nothing if the
// Location does not change, for example because it leads to another site.
func (r *redirects) appendLocation(c *Exchange, servers *upstream.Group, value []byte) {
	rest, ok := servers.Below(&c.Response, value, c.Upstream.HostHeader)
	if !ok {
		// The path of the backend itself may follow the prefix.
		if behind, prefixed := r.cutForwardedPrefix(c, value); prefixed {
			if rest, ok = servers.Below(&c.Response, behind, nil); ok && r.serves(rest) {
				c.location = append(r.appendForwardedPrefix(c), rest...)
			}
		}
		return
	}
	// With the key "orders", the path /orders/17 has two meanings: the endpoint /orders/17, or
	// the endpoint /17 with the prefix. If both endpoints exist, it means /orders/17.
	if behind, prefixed := r.cutForwardedPrefix(c, rest); prefixed && r.serves(behind) && !r.serves(rest) {
		c.location = append(c.location, rest...)
		return
	}
	if len(c.Request.Mounted) == 0 && bytes.HasPrefix(rest, []byte("//")) {
		c.location = append(c.location, "/."...) // otherwise, clients read //x as a host
	}
	appendMounted(c, rest)
}

// appendMounted appends a path of the API to c.location, with the path of the domain before it.
func appendMounted(c *Exchange, path []byte) {
	if c.location = append(c.location, c.Request.Mounted...); len(c.Request.Mounted) == 0 && (len(path) == 0 || path[0] != '/') {
		c.location = append(c.location, '/') // the API has the whole host
	}
	c.location = append(c.location, path...)
}

// appendCookie appends the new value of a Set-Cookie to c.location. It appends nothing if the
// cookie does not change.
func (r *redirects) appendCookie(c *Exchange, servers *upstream.Group, value []byte) {
	kept := 0 // value[:kept] is already copied or replaced
	for at := 0; at < len(value); at++ {
		begin := at
		if at = bytes.IndexByte(value[begin:], ';'); at < 0 {
			at = len(value)
		} else {
			at += begin
		}
		name, path, ok := bytes.Cut(value[begin:at], []byte("="))
		if begin == 0 || !ok || !bytes.EqualFold(header.Trim(name), pathAttribute) {
			continue // the first part is name and value of the cookie
		}
		begin = at - len(bytes.TrimLeft(path, " \t"))
		path = header.Trim(path)
		before := len(c.location)
		c.location = append(c.location, value[kept:begin]...)
		if r.appendCookiePath(c, servers, path) {
			kept = begin + len(path)
		} else {
			c.location = c.location[:before]
		}
	}
	if kept > 0 {
		c.location = append(c.location, value[kept:]...)
	}
}

var pathAttribute = []byte("path")

// appendCookiePath appends the new path of a cookie. It returns false if the path does not
// change.
func (r *redirects) appendCookiePath(c *Exchange, servers *upstream.Group, path []byte) bool {
	if len(path) < 2 || path[0] != '/' || path[1] == '/' {
		return false // "/" is the whole host, and browsers ignore other values
	}
	if behind, prefixed := r.cutForwardedPrefix(c, path); prefixed {
		rest, ok := servers.Within(&c.Response, behind)
		if ok {
			c.location = append(r.appendForwardedPrefix(c), rest...)
		}
		return ok
	}
	rest, ok := servers.Within(&c.Response, path)
	if !ok {
		if r.mounted(c.Request.Host, path) {
			return false
		}
		rest = path
	}
	appendMounted(c, rest)
	return true
}

// cutForwardedPrefix removes the prefix that the backend got in X-Forwarded-Prefix. ok is false
// if the path does not begin with the prefix.
func (r *redirects) cutForwardedPrefix(c *Exchange, path []byte) (behind []byte, ok bool) {
	f := &c.Upstream.Forwarded
	if len(f.Prefix)+len(f.Mounted) == 0 {
		return nil, false
	}
	if behind, ok = bytes.CutPrefix(path, f.Prefix); ok {
		behind, ok = upstream.CutPath(behind, f.Mounted)
	}
	return behind, ok
}

// appendForwardedPrefix appends the prefix that proxies and the gateway have removed from the
// path to c.location.
func (r *redirects) appendForwardedPrefix(c *Exchange) []byte {
	return append(append(c.location, c.Upstream.Forwarded.Prefix...), c.Request.Mounted...)
}
