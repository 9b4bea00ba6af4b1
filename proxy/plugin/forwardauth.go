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
func buildForwardAuth(env *Env, d *config.API) (Step, error) {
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
	trust(d.Plugins.ForwardAuth)
	for i := range d.Endpoints {
		trust(d.Endpoints[i].Plugins.ForwardAuth)
	}
	if d.Plugins.ForwardAuth == nil && env.trusted == nil {
		return nil, nil
	}
	return newForwardAuth(env, d.Plugins.ForwardAuth)
}

func buildEndpointForwardAuth(env *Env, d *config.API, e *config.Endpoint) (Step, error) {
	if e.ShowsUsage && limitsUsage(d) {
		return newUsageForwardAuth(env, d)
	}
	if e.Plugins.ForwardAuth == nil {
		return nil, nil
	}
	return newForwardAuth(env, e.Plugins.ForwardAuth)
}

func newForwardAuth(env *Env, from *config.ForwardAuth) (Step, error) {
	f := &forwardAuth{trusted: env.trusted}
	if from == nil || !from.Asks() {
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

func (f *forwardAuth) Serve(c *Exchange) (responded bool, err error) {
	if f.decisionServer == nil {
		f.hide(c)
		return false, nil
	}
	r, n := f.prepare(c), c.accounting()
	n.forwarded = appendOriginal(n.forwarded[:0], c)
	r.Set = n.forwarded
	if err := f.ask(c); err != nil {
		return false, err
	}
	if c.Response.Status/100 != 2 {
		f.end(c)
		return true, nil
	}
	f.hide(c) // not earlier, because the service receives all of the client's headers
	f.keepHeaders(c, n)
	c.Response.DropBody()
	return false, nil
}

// appendOriginal appends headers with the original method and URL, overriding any that the client sent.
func appendOriginal(dst []byte, c *Exchange) []byte {
	dst = append(append(dst, "X-Forwarded-Method: "...), c.Request.Method...)
	dst = append(dst, "\r\nX-Forwarded-Uri: "...)
	dst = append(append(dst, c.Upstream.Forwarded.Prefix...), c.Request.Target...)
	return append(dst, "\r\n"...)
}

// hide strips client-supplied trusted headers from outgoing requests, and the gateway's plan if the service supplies one.
func (f *forwardAuth) hide(c *Exchange) {
	if f.setsPlan {
		c.dropPlan()
	}
	for _, name := range f.trusted {
		c.Request.Hide(name, header.Ours)
	}
}

// keepHeaders saves the headers for the backend and the cookies for the client. It copies them because the next
// response overwrites the memory of the auth service's response.
func (f *forwardAuth) keepHeaders(c *Exchange, n *accounting) {
	for i := range c.Response.Fields {
		field := &c.Response.Fields[i]
		if field.Traits&header.SetCookie != 0 {
			n.cookies = append(n.cookies, n.copyValue(field.Value))
		}
		for _, name := range f.pass {
			if len(name) == len(field.Name) && bytes.EqualFold(name, field.Name) {
				// Add it to Fields so that HEADER can override it.
				c.Upstream.Fields = append(c.Upstream.Fields, header.Field{Name: name, Value: n.copyValue(field.Value), Traits: header.Lookup(name)})
				break
			}
		}
	}
}

// copyValue returns a copy that is valid until the request ends.
func (n *accounting) copyValue(value []byte) []byte {
	begin := len(n.copied)
	n.copied = append(n.copied, value...)
	return n.copied[begin:len(n.copied):len(n.copied)]
}

// addCookies adds the auth service's cookies to the final response, whatever its source, because the service
// may have renewed a session.
func (c *Exchange) addCookies() {
	if c.accounts == nil {
		return
	}
	for _, cookie := range c.accounts.cookies {
		c.Response.Add(setCookieName, cookie)
	}
}

var setCookieName = []byte("Set-Cookie")

// Explain implements Step.
func (f *forwardAuth) Explain(c *Exchange) Finding {
	f.hide(c)
	if f.decisionServer == nil {
		return pass("the check is skipped; the backend does not get the client's values for " + string(bytes.Join(f.trusted, []byte(", "))))
	}
	return f.explain("any 2xx")
}

// preAPI implements the PRE_API plugin, which asks another server whether to forward the request.
type preAPI struct{ *decisionServer }

func buildPreAPI(env *Env, _ *config.API, e *config.Endpoint) (Step, error) {
	from := e.Plugins.PreAPI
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

func (p preAPI) Serve(c *Exchange) (responded bool, err error) {
	p.prepare(c)
	if err := p.ask(c); err != nil {
		return false, err
	}
	if c.Response.Status == fasthttp.StatusOK {
		c.Response.DropBody() // free the memory for the backend's response
		return false, nil
	}
	p.end(c)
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
	return &decisionServer{plugin, server, method, []byte(path), []byte(query), timeout, env.PreAPI, env.Ended}, nil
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
func (s *decisionServer) prepare(c *Exchange) *upstream.Request {
	r := &c.preAPI
	r.Method, r.Path, r.Query = s.method, s.path, s.query
	r.Fields, r.Without, r.Set = c.Request.Fields, header.Subject, nil
	r.Forwarded = c.Upstream.Forwarded
	r.Forwarded.Prefix, r.Forwarded.Mounted = nil, nil // they describe a URL that the server doesn't see
	r.Once, r.Whole, r.Timeout, r.Via = true, true, s.timeout, c.Via
	r.ID, r.Client, r.Version = c.ID, c.Upstream.Client, c.Upstream.Version
	return r
}

// ask sends the prepared request and stores the response in c.Response. It returns the error to send to the
// client.
func (s *decisionServer) ask(c *Exchange) error {
	start := time.Now()
	r := &c.preAPI
	span := c.beginSpan(s.plugin, r)
	_, err := s.server.Do(r, &c.Response)
	c.endSpan(span, s.server, r, false, err)
	if err == nil {
		s.observer.Responded(time.Since(start))
		return nil
	}
	c.Cause = fmt.Errorf("calling the %s server: %w", s.plugin, err)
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
func (s *decisionServer) end(c *Exchange) {
	s.ended.Inc()
	if s.method == "HEAD" && c.Request.Method != "HEAD" {
		c.Response.WantBody()
	}
}

// explain describes the request to the server. The passes argument names the statuses that let the request
// continue.
func (s *decisionServer) explain(passes string) Finding {
	where := s.server.URL(s.path, nil)
	if len(s.query) > 0 {
		where += "?…" // the query may contain a key
	}
	return unknown(fmt.Sprintf("%s %s is called with the client's headers: %s admits the request, any other status is returned to the client, and no response within %v is error 20008",
		s.method, where, passes, s.timeout))
}
