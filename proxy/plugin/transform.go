package plugin

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/rewrite"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
)

// headers is the plugin HEADER. It sets headers in the request to the backend, and in the
// responses of the backend and MOCK. It does not change errors of the gateway, which
// docs/errors.md describes.
type headers struct {
	// names are the headers to set in the request. lines has these headers with their values, in
	// the format of HTTP/1.1.
	names [][]byte
	lines []byte
	// own has the rules of the headers in names that the gateway would set itself: X-Forwarded-*,
	// Forwarded and X-Request-Id. The configured values replace those of the gateway.
	own header.Traits
	// traced is true if names includes traceparent or tracestate.
	traced bool
	// response lists the headers to set in responses.
	response [][2][]byte
}

func buildHeader(_ *Env, _ *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	from := e.Plugins.Header
	if from == nil {
		return nil, nil
	}
	h := &headers{}
	for _, name := range sortedNames(from.RequestHeaders) {
		value := from.RequestHeaders[name]
		if !header.IsToken([]byte(name)) || strings.ContainsAny(value, "\r\n\x00") {
			return nil, fmt.Errorf("requestHeaders: %q is not a header", name)
		}
		h.names = append(h.names, []byte(name))
		h.lines = header.AppendLine(h.lines, []byte(name), []byte(value))
		h.traced = h.traced || header.Lookup([]byte(name))&header.Trace != 0
		h.own |= header.Lookup([]byte(name)) & (header.Provenance | header.RequestID)
	}
	for _, name := range sortedNames(from.ResponseHeaders) {
		if !header.IsToken([]byte(name)) {
			return nil, fmt.Errorf("responseHeaders: %q is not a header", name)
		}
		h.response = append(h.response, [2][]byte{[]byte(name), header.Line(from.ResponseHeaders[name])})
	}
	return h, nil
}

// sortedNames returns the headers that the configuration may set, sorted because the order of a
// map is random. It leaves out headers that frame the message or belong to the connection,
// because the gateway computes them. It also leaves out Via, which detects loops.
func sortedNames(fields map[string]string) (names []string) {
	for name := range fields {
		if header.Lookup([]byte(name))&(header.Hop|header.ContentLength|header.Host|header.Via) == 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (h *headers) Serve(c *Exchange) (responded bool, err error) {
	u := &c.Upstream
	for _, name := range h.names {
		u.Hide(name, header.Replaced)
	}
	u.Set = h.lines
	u.Without |= h.own
	u.Traced = h.traced
	return false, nil
}

// Return implements Returner.
func (h *headers) Return(c *Exchange) {
	for _, f := range h.response {
		c.Response.Set(f[0], f[1])
	}
}

func (h *headers) Explain(c *Exchange) Finding {
	var say []string
	if len(h.names) > 0 {
		say = append(say, "sets "+string(bytes.Join(h.names, []byte(", ")))+" of the request")
	}
	if len(h.response) > 0 {
		var names [][]byte
		for _, f := range h.response {
			names = append(names, f[0])
		}
		say = append(say, "sets "+string(bytes.Join(names, []byte(", ")))+" of the answer")
	}
	_, _ = h.Serve(c)
	if len(say) == 0 {
		return pass("sets nothing")
	}
	return pass(strings.Join(say, "; "))
}

// uriRewrite is the plugin URI_REWRITE: it changes the path for the backend.
type uriRewrite struct {
	rule *rewrite.Rewrite
	from *catalog.URIRewrite
}

func buildDomainRewrite(_ *Env, d *catalog.Domain) (Step, error) {
	return newURIRewrite(d.Plugins.URIRewrite)
}

func buildEndpointRewrite(_ *Env, _ *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	return newURIRewrite(e.Plugins.URIRewrite)
}

// newURIRewrite never fails. The gateway deploys documents with an invalid rule, and refuses the
// calls that use the rule. The error codes of the TOAST gateway require this.
func newURIRewrite(from *catalog.URIRewrite) (Step, error) {
	if from == nil {
		return nil, nil
	}
	rule, err := rewrite.Compile(from.URIPattern, from.RewriteURI)
	switch {
	case err == nil:
		return &uriRewrite{rule, from}, nil
	case errors.Is(err, rewrite.ErrForm):
		return &brokenRewrite{apierror.RewriteForm, err}, nil
	default:
		return &brokenRewrite{apierror.RewritePattern, err}, nil
	}
}

// malformedResult is the error for a rewritten path that the gate would refuse in a request.
var malformedResult = apierror.Malformed("URI_REWRITE makes a path of it that may not be sent on")

func (u *uriRewrite) apply(c *Exchange) (matched bool, err error) {
	path, matched, err := u.rule.Append(c.path[:0], c.Upstream.Path)
	if err != nil || !matched {
		return matched, err
	}
	if at := bytes.IndexByte(path, '?'); at >= 0 { // the query of the client follows the query of the rule
		if client := c.Upstream.Query; len(client) > 1 {
			if len(path) > at+1 {
				path = append(path, '&')
			}
			path = append(path, client[1:]...)
		}
		c.Upstream.Path, c.Upstream.Query = path[:at], path[at:]
	} else {
		c.Upstream.Path = path
	}
	c.path = path
	return matched, nil
}

// rejection returns the error for the client if apply fails.
func (u *uriRewrite) rejection(err error) *apierror.Sealed {
	if errors.Is(err, rewrite.ErrForm) {
		return apierror.RewriteForm
	}
	return malformedResult
}

func (u *uriRewrite) Serve(c *Exchange) (responded bool, err error) {
	if _, err := u.apply(c); err != nil {
		c.Cause = err
		return false, u.rejection(err)
	}
	return false, nil
}

func (u *uriRewrite) Explain(c *Exchange) Finding {
	before := string(c.Upstream.Path)
	matched, err := u.apply(c)
	switch {
	case err != nil:
		return reject(u.rejection(err), err.Error())
	case !matched:
		return pass(fmt.Sprintf("uriPattern %s does not match %s: the path stays", u.from.URIPattern, before))
	}
	becomes := string(c.Upstream.Path)
	if len(c.path) > len(becomes) {
		becomes += string(c.Upstream.Query)
	}
	return pass(fmt.Sprintf("uriPattern %s matches %s: the path becomes %s", u.from.URIPattern, before, becomes))
}

// brokenRewrite is a rule with a syntax error.
type brokenRewrite struct {
	rejection *apierror.Sealed
	fault     error
}

func (b *brokenRewrite) Serve(c *Exchange) (responded bool, err error) {
	c.Cause = b.fault
	return false, b.rejection
}

func (b *brokenRewrite) Explain(*Exchange) Finding {
	return reject(b.rejection, b.fault.Error())
}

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
