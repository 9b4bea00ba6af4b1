package plugin

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// forwardAuthTimeout limits the auth service's response time.
const forwardAuthTimeout = 5 * time.Second

// forwardAuth implements the FORWARD_AUTH plugin, which delegates authorization to an external service and
// passes the client's identity on to the backend. It uses the same protocol as Traefik's ForwardAuth.
type forwardAuth struct {
	*decisionServer // nil if this endpoint skips the check
	// pass lists the headers to copy from the service's response to the backend request.
	pass [][]byte
	// setsPlan is true if pass includes X-Consumer-Plan.
	setsPlan bool
	// trusted combines the pass lists of all the API's endpoints. These headers are stripped from client
	// requests, because a backend could not tell who set them.
	trusted [][]byte
}

// buildForwardAuth builds the API-level step. If only individual endpoints use the plugin, this step just
// strips the trusted headers.
func buildForwardAuth(env *Env, api *config.API) (Step, error) {
	seen := map[string]bool{}
	env.trusted = nil
	trust := func(f *config.ForwardAuth) {
		if f == nil {
			return
		}
		for _, name := range f.PassHeaders {
			if lower := strings.ToLower(name); !seen[lower] {
				seen[lower] = true
				env.trusted = append(env.trusted, []byte(name))
			}
		}
	}

	trust(api.Plugins.ForwardAuth)
	for i := range api.Endpoints {
		trust(api.Endpoints[i].Plugins.ForwardAuth)
	}

	if api.Plugins.ForwardAuth == nil && env.trusted == nil {
		return nil, nil
	}
	return newForwardAuth(env, api.Plugins.ForwardAuth)
}

func buildEndpointForwardAuth(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
	if endpoint.ShowsUsage && limitsUsage(api) {
		return newUsageForwardAuth(env, api)
	}
	if endpoint.Plugins.ForwardAuth == nil {
		return nil, nil
	}
	return newForwardAuth(env, endpoint.Plugins.ForwardAuth)
}

func newForwardAuth(env *Env, from *config.ForwardAuth) (Step, error) {
	f := &forwardAuth{trusted: env.trusted}
	if from == nil || !from.IsEnabled() {
		return f, nil
	}

	for _, name := range from.PassHeaders {
		f.pass = append(f.pass, []byte(name))
	}
	f.setsPlan = slices.ContainsFunc(from.PassHeaders, isPlanHeader)

	var err error
	f.decisionServer, err = newDecisionServer(env, config.PluginForwardAuth, "GET", from.URL, forwardAuthTimeout)
	return f, err
}

func (f *forwardAuth) Serve(e *Exchange) (responded bool, err error) {
	if f.decisionServer == nil {
		f.hide(e)
		return false, nil
	}

	r := f.prepare(e)
	buf := e.buffers()
	buf.forwarded = appendOriginal(buf.forwarded[:0], e)
	r.Set = buf.forwarded

	if err := f.ask(e); err != nil {
		return false, err
	}
	if e.Response.Status/100 != 2 {
		f.end(e)
		return true, nil
	}

	f.hide(e) // not earlier, because the service receives all of the client's headers
	f.keepHeaders(e, buf)
	e.Response.DropBody()
	return false, nil
}

// appendOriginal appends headers with the original method and URL, overriding any that the client sent.
func appendOriginal(dst []byte, e *Exchange) []byte {
	dst = append(append(dst, "X-Forwarded-Method: "...), e.Request.Method...)
	dst = append(dst, "\r\nX-Forwarded-Uri: "...)
	dst = append(append(dst, e.Upstream.Forwarded.Prefix...), e.Request.Target...)
	return append(dst, "\r\n"...)
}

// hide strips client-supplied trusted headers from outgoing requests, and the gateway's plan if the service supplies one.
func (f *forwardAuth) hide(e *Exchange) {
	if f.setsPlan {
		e.dropPlan()
	}
	for _, name := range f.trusted {
		e.Request.Hide(name, header.Ours)
	}
}

// keepHeaders saves the headers for the backend and the cookies for the client. It copies them because the next
// response overwrites the memory of the auth service's response.
func (f *forwardAuth) keepHeaders(e *Exchange, buf *requestBuffers) {
	for i := range e.Response.Fields {
		field := &e.Response.Fields[i]
		if field.Traits&header.SetCookie != 0 {
			buf.cookies = append(buf.cookies, buf.copyValue(field.Value))
		}
		for _, name := range f.pass {
			if len(name) == len(field.Name) && bytes.EqualFold(name, field.Name) {
				// Add it to Fields so that HEADER can override it.
				e.Upstream.Fields = append(e.Upstream.Fields, header.Field{
					Name:   name,
					Value:  buf.copyValue(field.Value),
					Traits: header.Lookup(name),
				})
				break
			}
		}
	}
}

// copyValue returns a copy that is valid until the request ends.
func (b *requestBuffers) copyValue(value []byte) []byte {
	begin := len(b.copied)
	b.copied = append(b.copied, value...)
	return slices.Clip(b.copied[begin:])
}

// addCookies adds the auth service's cookies to the final response, whatever its source, because the service
// may have renewed a session.
func (e *Exchange) addCookies() {
	if e.state == nil {
		return
	}
	for _, cookie := range e.state.buffers.cookies {
		e.Response.Add(setCookieName, cookie)
	}
}

var setCookieName = []byte("Set-Cookie")

// Explain implements Step.
func (f *forwardAuth) Explain(e *Exchange) Finding {
	f.hide(e)
	if f.decisionServer == nil {
		names := string(bytes.Join(f.trusted, []byte(", ")))
		return pass("the check is skipped; the backend does not get the client's values for " + names)
	}
	return f.explain("any 2xx")
}

// preAPI implements the PRE_API plugin, which asks another server whether to forward the request.
type preAPI struct{ *decisionServer }

func buildPreAPI(env *Env, _ *config.API, endpoint *config.Endpoint) (Step, error) {
	from := endpoint.Plugins.PreAPI
	if from == nil {
		return nil, nil
	}

	timeout := config.DefaultPreAPITimeout
	if from.TimeoutMillis > 0 {
		timeout = time.Duration(from.TimeoutMillis) * time.Millisecond
	}

	s, err := newDecisionServer(env, config.PluginPreAPI, from.Method, from.URL, timeout)
	if err != nil {
		return nil, err
	}
	return preAPI{s}, nil
}

func (p preAPI) Serve(e *Exchange) (responded bool, err error) {
	p.prepare(e)
	if err := p.ask(e); err != nil {
		return false, err
	}
	if e.Response.Status == fasthttp.StatusOK {
		e.Response.DropBody() // free the memory for the backend's response
		return false, nil
	}
	p.end(e)
	return true, nil
}

func (p preAPI) Explain(*Exchange) Finding { return p.explain("200") }

// MaxPreAPIBody limits a PRE_API or FORWARD_AUTH response body, in bytes. A larger one fails the request with
// error 20008.
const MaxPreAPIBody = 1 << 20

// decisionServer is a PRE_API or FORWARD_AUTH server, which decides whether a request may continue.
type decisionServer struct {
	plugin      string
	server      *upstream.Server
	method      string
	path, query []byte
	timeout     time.Duration
	observer    Observer
	ended       Counter
}

func newDecisionServer(env *Env, plugin, method, rawURL string, timeout time.Duration) (*decisionServer, error) {
	origin, path, query, err := splitURL(rawURL)
	if err != nil {
		return nil, err
	}
	server, err := env.PreAPIServer(origin)
	if err != nil {
		return nil, err
	}

	return &decisionServer{
		plugin:   plugin,
		server:   server,
		method:   method,
		path:     []byte(path),
		query:    []byte(query),
		timeout:  timeout,
		observer: env.PreAPI,
		ended:    env.Ended,
	}, nil
}

// splitURL splits a URL into origin, path and query, without decoding them. The query keeps its
// question mark.
func splitURL(s string) (origin, path, query string, err error) {
	if _, err := url.Parse(s); err != nil { // the error would include the URL, which may contain a key
		return "", "", "", errors.New("the url is invalid")
	}
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return "", "", "", errors.New("the url has no scheme: start it with http:// or https://")
	}

	rest, _, _ = strings.Cut(rest, "#")
	if i := strings.IndexByte(rest, '?'); i >= 0 {
		rest, query = rest[:i], rest[i:]
	}
	path = "/"
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		rest, path = rest[:i], rest[i:]
	}
	return scheme + "://" + rest, path, query, nil
}

// prepare builds the request to the server. It carries the client's headers, except those that describe the
// original body or URL. It is never retried, because the server may count requests or log a user in.
func (s *decisionServer) prepare(e *Exchange) *upstream.Request {
	r := &e.preAPI
	r.Method = s.method
	r.Path = s.path
	r.Query = s.query
	r.Fields = e.Request.Fields
	r.Without = header.Subject
	r.Set = nil
	r.Forwarded = e.Upstream.Forwarded
	r.Forwarded.Prefix = nil
	r.Forwarded.Mounted = nil // they describe a URL that the server doesn't see

	r.Once = true
	r.Whole = true
	r.Timeout = s.timeout
	r.Via = e.Via
	r.ID = e.ID
	r.Client = e.Upstream.Client
	r.Version = e.Upstream.Version
	return r
}

// ask sends the prepared request and stores the response in e.Response. It returns the error to send to the
// client.
func (s *decisionServer) ask(e *Exchange) error {
	start := time.Now()
	r := &e.preAPI
	span := e.beginSpan(s.plugin, r)
	_, err := s.server.Do(r, &e.Response)
	e.endSpan(span, s.server, r, false, err)
	if err == nil {
		s.observer.Responded(time.Since(start))
		return nil
	}

	e.Cause = fmt.Errorf("calling the %s server: %w", s.plugin, err)
	var failed *upstream.Error
	if !errors.As(err, &failed) {
		return err
	}

	s.observer.Failed(s.server.Host(), failed)
	if failed.Reason == upstream.Full {
		return apierror.ResponsesFull
	}
	return apierror.PreAPIFailed
}

// end turns the server's response into the client's response.
func (s *decisionServer) end(e *Exchange) {
	s.ended.Inc()
	if s.method == "HEAD" && e.Request.Method != "HEAD" {
		e.Response.WantBody()
	}
}

// explain describes the request to the server. The passes argument names the statuses that let the request
// continue.
func (s *decisionServer) explain(passes string) Finding {
	where := s.server.URL(s.path, nil)
	if len(s.query) > 0 {
		where += "?…" // the query may contain a key
	}
	return unknown(fmt.Sprintf("%s %s is called with the client's headers: %s admits the request, "+
		"any other status is returned to the client, and no response within %v is error 20008",
		s.method, where, passes, s.timeout))
}
