package plugin

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// cors implements the CORS plugin (Fetch standard, 3.3). It responds to preflight requests and tells browsers
// which origins may read the API's responses.
//
// A preflight that asks for something disallowed fails with error 40300. Other requests are served regardless
// of origin, because browsers also send Origin on same-site requests. It is the browser that hides a response
// from a disallowed origin.
type cors struct {
	origins, methods, headers allowList
	// These are the response header values. If one is nil, the header is either omitted or echoes what the
	// preflight asked for.
	allowMethods, allowHeaders, exposeHeaders, maxAge []byte
	credentials                                       bool
	// exposeErrors replaces exposeHeaders in gateway errors.
	exposeErrors []byte
	// keepExposed adds the names that the response itself exposes to exposeHeaders.
	keepExposed bool
}

// allowList is a configured list of allowed values, in which "*" allows everything.
type allowList struct {
	any   bool
	names map[string]struct{}
}

func newAllowList(names []string, normalize func(string) string) (l allowList) {
	l.names = make(map[string]struct{}, len(names))
	for _, n := range names {
		l.any = l.any || n == "*"
		l.names[normalize(n)] = struct{}{}
	}
	return l
}

func (l *allowList) has(name []byte) bool {
	_, ok := l.names[string(name)]
	return ok || l.any
}

func buildCORS(api *config.API) (Step, error) {
	from := api.Plugins.CORS
	if from == nil {
		return nil, nil
	}

	methods := from.AllowedMethods
	if len(methods) == 0 {
		// Default to the CORS-safelisted methods, which browsers allow anyway.
		methods = []string{"GET", "HEAD", "POST"}
	}

	exposed := exposedHeaders(api)
	asIs := func(s string) string { return s }
	s := &cors{
		origins:       newAllowList(from.AllowedOrigins, asIs),
		methods:       newAllowList(methods, asIs),
		headers:       newAllowList(from.AllowedHeaders, strings.ToLower),
		exposeHeaders: joined(exposed),
		maxAge:        strconv.AppendInt(nil, from.MaxCredentialsAge, 10),
		credentials:   from.AllowCredentials,
		keepExposed:   from.KeepExposed,
	}

	s.exposeErrors = s.exposeHeaders
	// Clients rely on these headers if they use a custom error format or discover the login.
	if api.Plugins.Errors != nil || api.Resource() != nil {
		s.exposeErrors = joined(slices.Concat(exposed, []string{"Retry-After", "WWW-Authenticate"}))
	}

	// If everything is allowed, echo the preflight. A "*" would not cover Authorization, and older browsers
	// don't support it.
	if !s.methods.any {
		s.allowMethods = joined(methods)
	}
	if !s.headers.any {
		s.allowHeaders = joined(from.AllowedHeaders)
	}
	return s, nil
}

// exposedHeaders returns the response headers that scripts may read. For an MCP server, they always include the session
// ID, without which a client gets no further than the handshake.
func exposedHeaders(api *config.API) []string {
	const session = "Mcp-Session-Id"
	names := api.Plugins.CORS.ExposedHeaders
	hasMCP := slices.ContainsFunc(api.Endpoints, func(e config.Endpoint) bool { return e.Plugins.MCP != nil })
	if !hasMCP || slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, session) }) {
		return names
	}
	return append(slices.Clip(names), session)
}

// joined joins a list into one header value, or returns nil if it is empty.
func joined(names []string) []byte {
	if len(names) == 0 {
		return nil
	}
	return []byte(strings.Join(names, ", "))
}

// preflight returns the origin and method that a preflight asks for. ok is false for any other request,
// including a plain OPTIONS.
func preflight(r *httpreq.Request) (origin, method []byte, ok bool) {
	if r.Method != "OPTIONS" {
		return nil, nil, false
	}
	origin, _ = r.Fields.First(header.Origin)
	method, _ = r.Fields.First(header.RequestMethod)
	return origin, method, len(origin) > 0 && len(method) > 0
}

// Serve responds to preflight requests.
func (c *cors) Serve(e *Exchange) (responded bool, err error) {
	origin, method, ok := preflight(&e.Request)
	if !ok {
		return false, nil
	}

	e.preflight = true
	if rejection := c.decide(e, origin, method); rejection != nil {
		return false, rejection
	}

	resp := &e.Response
	resp.Make(fasthttp.StatusOK, nil)
	resp.Add(varyName, preflightVary)
	c.allow(resp, origin)
	if c.allowMethods != nil {
		resp.Add(allowMethodsName, c.allowMethods)
	} else {
		resp.Add(allowMethodsName, method)
	}
	switch {
	case c.allowHeaders != nil:
		resp.Add(allowHeadersName, c.allowHeaders)
	case len(e.list) > 0:
		resp.Add(allowHeadersName, e.list)
	}
	resp.Add(maxAgeName, c.maxAge)
	return true, nil
}

// decide returns the error for a disallowed preflight, or nil. It collects the requested headers in e.list.
func (c *cors) decide(e *Exchange, origin, method []byte) *apierror.Sealed {
	if !c.origins.has(origin) {
		return apierror.PreflightOrigin
	}
	if !c.methods.has(method) || !header.IsToken(method) {
		return apierror.PreflightMethod
	}

	e.list = e.list[:0]
	for i := range e.Request.Fields {
		f := &e.Request.Fields[i]
		if f.Traits&header.RequestHeaders == 0 {
			continue
		}

		token, rest, done := header.NextToken(f.Value)
		for ; !done; token, rest, done = header.NextToken(rest) {
			if len(token) == 0 {
				continue
			}
			if !header.IsToken(token) || !c.hasHeader(token) {
				return apierror.PreflightHeaders
			}
			if len(e.list) > 0 {
				e.list = append(e.list, ", "...)
			}
			e.list = append(e.list, token...)
		}
	}
	return nil
}

// maxHeaderName is the length of the longest name that allowedHeaders can match.
const maxHeaderName = 256

func (c *cors) hasHeader(name []byte) bool {
	var lower [maxHeaderName]byte
	if c.headers.any {
		return true
	}
	if len(name) > len(lower) {
		return false
	}

	n := copy(lower[:], name)
	for i, b := range lower[:n] {
		if 'A' <= b && b <= 'Z' {
			lower[i] = b + 'a' - 'A'
		}
	}
	return c.headers.has(lower[:n])
}

// allow adds headers that let scripts of an allowed origin read the response.
func (c *cors) allow(resp *upstream.Response, origin []byte) {
	if c.origins.any { // the configuration cannot combine "*" with credentials
		origin = asterisk
	}
	resp.Add(allowOriginName, origin)
	if c.credentials {
		resp.Add(allowCredentialsName, trueValue)
	}
}

// Return adds the CORS headers to a response. It first removes any from the backend or MOCK, because browsers
// reject a response with two allowed origins.
func (c *cors) Return(e *Exchange) {
	resp := &e.Response
	hasCORSHeaders, varies := false, false
	for i := range resp.Fields {
		f := &resp.Fields[i]
		if len(f.Name) > len(corsPrefix) && bytes.EqualFold(f.Name[:len(corsPrefix)], corsPrefix) {
			hasCORSHeaders = true
		}
		if len(f.Name) == len(varyName) && bytes.EqualFold(f.Name, varyName) && variesByOrigin(f.Value) {
			varies = true
		}
	}

	// Even responses without CORS headers need Vary, or a cache would serve them to other origins.
	if !varies {
		resp.Add(varyName, originName)
	}
	if e.preflight {
		return
	}

	expose := c.exposeHeaders
	if e.Rejected {
		expose = c.exposeErrors
	}
	if hasCORSHeaders && c.keepExposed {
		e.list = appendExposed(e.list[:0], expose, resp.Fields)
		expose = e.list
	}
	if hasCORSHeaders {
		for _, name := range corsHeaderNames {
			resp.Delete(name)
		}
	}

	origin, _ := e.Request.Fields.First(header.Origin)
	if len(origin) == 0 || !c.origins.has(origin) {
		return
	}
	c.allow(resp, origin)
	if expose != nil {
		resp.Add(exposeHeadersName, expose)
	}
}

// appendExposed appends the gateway's own list, which must not be empty, and the other names that a response exposes. It
// skips invalid names, because browsers would ignore the whole list.
func appendExposed(dst, configured []byte, fields header.List) []byte {
	dst = append(dst, configured...)
	for i := range fields {
		if !bytes.EqualFold(fields[i].Name, exposeHeadersName) {
			continue
		}
		name, rest, done := header.NextToken(fields[i].Value)
		for ; !done; name, rest, done = header.NextToken(rest) {
			if header.IsToken(name) && !listsToken(configured, name) {
				dst = append(append(dst, ", "...), name...)
			}
		}
	}
	return dst
}

func variesByOrigin(value []byte) bool {
	return listsToken(value, originName) || listsToken(value, asterisk)
}

// listsToken reports whether a comma-separated list contains a name, in any letter case.
func listsToken(list, name []byte) bool {
	token, rest, done := header.NextToken(list)
	for ; !done; token, rest, done = header.NextToken(rest) {
		if bytes.EqualFold(token, name) {
			return true
		}
	}
	return false
}

// Explain implements Step.
func (c *cors) Explain(e *Exchange) Finding {
	origin, method, ok := preflight(&e.Request)
	if !ok {
		origin, _ = e.Request.Fields.First(header.Origin)
		switch {
		case len(origin) == 0:
			return pass("no Origin header, so CORS does not apply")
		case c.origins.has(origin):
			return pass("the origin is allowed, so its scripts may read the response")
		}
		return pass("the origin is not in " + e.term("allowedOrigins", "cors.origins") +
			": the request is served, but the browser hides the response from the script")
	}

	e.preflight = true
	if rejection := c.decide(e, origin, method); rejection != nil {
		return reject(rejection, "the preflight asks for something that is not allowed")
	}
	return Finding{
		Decision: Responded,
		Reason:   "the preflight is allowed, and does not count against any quota",
		Response: &Response{Status: fasthttp.StatusOK},
	}
}

// Header names and values.
var (
	allowOriginName      = []byte("Access-Control-Allow-Origin")
	allowCredentialsName = []byte("Access-Control-Allow-Credentials")
	allowMethodsName     = []byte("Access-Control-Allow-Methods")
	allowHeadersName     = []byte("Access-Control-Allow-Headers")
	exposeHeadersName    = []byte("Access-Control-Expose-Headers")
	maxAgeName           = []byte("Access-Control-Max-Age")

	corsPrefix      = []byte("Access-Control-")
	corsHeaderNames = [...][]byte{
		allowOriginName, allowCredentialsName, allowMethodsName, allowHeadersName, exposeHeadersName, maxAgeName,
		[]byte("Access-Control-Allow-Private-Network"),
	}

	varyName      = []byte("Vary")
	preflightVary = []byte("Origin, Access-Control-Request-Method, Access-Control-Request-Headers")
	originName    = []byte("Origin")
	asterisk      = []byte("*")
	trueValue     = []byte("true")
)
