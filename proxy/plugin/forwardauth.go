package plugin

import (
	"bytes"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/catalog"
)

// forwardAuthTimeout limits the time that the service of FORWARD_AUTH has to respond.
const forwardAuthTimeout = 5 * time.Second

// forwardAuth is the plugin FORWARD_AUTH: a service decides who may call, and tells the backend
// who the client is. Requests and responses of the service have the format of ForwardAuth in
// Traefik.
type forwardAuth struct {
	*decisionServer // nil: this endpoint asks no service
	// pass lists the headers that go from the response of the service to the backend.
	pass [][]byte
	// trusted lists the pass headers of all endpoints of the domain. The gateway removes these
	// headers from client requests, because a backend could not tell who has set them.
	trusted [][]byte
}

// buildForwardAuth builds the step for endpoints without a FORWARD_AUTH of their own. If only
// other endpoints use the plugin, this step just removes the trusted headers.
func buildForwardAuth(env *Env, d *catalog.Domain) (Step, error) {
	seen := map[string]bool{}
	env.trusted = nil
	trust := func(f *catalog.ForwardAuth) {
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

func buildEndpointForwardAuth(env *Env, _ *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	if e.Plugins.ForwardAuth == nil {
		return nil, nil
	}
	return newForwardAuth(env, e.Plugins.ForwardAuth)
}

func newForwardAuth(env *Env, from *catalog.ForwardAuth) (Step, error) {
	f := &forwardAuth{trusted: env.trusted}
	if from == nil || !from.Asks() {
		return f, nil
	}
	for _, name := range from.PassHeaders {
		f.pass = append(f.pass, []byte(name))
	}
	var err error
	f.decisionServer, err = newDecisionServer(env, catalog.PluginForwardAuth, "GET", from.URL, forwardAuthTimeout)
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
	f.hide(c) // only now: the service needs all headers of the client
	f.keepHeaders(c, n)
	c.Response.DropBody()
	return false, nil
}

// appendOriginal appends headers with the method and URL of the client's request. FORWARD_AUTH
// sets them itself, whatever the client sends.
func appendOriginal(dst []byte, c *Exchange) []byte {
	dst = append(append(dst, "X-Forwarded-Method: "...), c.Request.Method...)
	dst = append(dst, "\r\nX-Forwarded-Uri: "...)
	dst = append(append(dst, c.Upstream.Forwarded.Prefix...), c.Request.Target...)
	return append(dst, "\r\n"...)
}

// hide removes the trusted headers of the client from requests to other servers.
func (f *forwardAuth) hide(c *Exchange) {
	for _, name := range f.trusted {
		c.Request.Hide(name, header.Ours)
	}
}

// keepHeaders keeps the headers for the backend and the cookies for the client. It copies them,
// because the next response reuses the memory of this one.
func (f *forwardAuth) keepHeaders(c *Exchange, n *accounting) {
	for i := range c.Response.Fields {
		field := &c.Response.Fields[i]
		if field.Traits&header.SetCookie != 0 {
			n.cookies = append(n.cookies, n.copyValue(field.Value))
		}
		for _, name := range f.pass {
			if len(name) == len(field.Name) && bytes.EqualFold(name, field.Name) {
				// It is in Fields, so that HEADER can replace it.
				c.Upstream.Fields = append(c.Upstream.Fields, header.Field{Name: name, Value: n.copyValue(field.Value), Traits: header.Lookup(name)})
				break
			}
		}
	}
}

// copyValue copies a value. The copy is valid until the call ends.
func (n *accounting) copyValue(value []byte) []byte {
	begin := len(n.copied)
	n.copied = append(n.copied, value...)
	return n.copied[begin:len(n.copied):len(n.copied)]
}

// addCookies adds the cookies of the service to the response for the client, whoever made that
// response. The service may have renewed a session.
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
		return pass("nobody is asked; the backend does not get what the client says in " + string(bytes.Join(f.trusted, []byte(", "))))
	}
	return f.explain("any 2xx")
}
