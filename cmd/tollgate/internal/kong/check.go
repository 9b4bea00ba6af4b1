package kong

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
)

// This file checks the output before it is written. It reads the files as a node would, sends every probe
// through a real proxy, and compares the result with the model's. It trusts nothing else in the converter.

// parse reads a generated file as a node would.
func parse(text []byte) (*config.API, error) {
	opts := node.ParseOptions()
	opts.Advise = false
	opts.Endpoints = nil
	doc, err := formats.Parse(text, opts)
	if err != nil {
		return nil, err
	}
	return doc.API, nil
}

// guard is what a request must bring.
type guard struct {
	key, token, https bool
	allow, deny       bool
	scope             string
}

func (p *policy) guard() guard {
	return guard{p.APIKey != nil, p.JWT != nil, p.HTTPSOnly, p.AllowIPs != nil, p.DenyIPs != nil, p.Scope}
}

func guardOf(api *config.API, e *config.Endpoint) guard {
	g := guard{key: api.Plugins.APIKey != nil, token: api.Plugins.JWT != nil, https: api.HTTPSOnly}
	if e.Access != nil {
		required := len(e.Access.Ways) > 0 && !e.Access.Optional
		g.key = required && !slices.ContainsFunc(e.Access.Ways, func(w config.Way) bool { return !w.Needs.Has(config.WithKey) })
		g.token = required && !slices.ContainsFunc(e.Access.Ways, func(w config.Way) bool {
			return !w.Needs.Has(config.WithToken)
		})
		if required && len(e.Access.Ways) == 1 { // any other rule might have an alternative without the scope
			g.scope = strings.Join(e.Access.Ways[0].Scopes, " ")
		}
	}
	if acl := api.Plugins.IPACL; acl != nil {
		g.allow = acl.Allow
		g.deny = !acl.Allow
	}
	return g
}

// gateway is a proxy that explains requests instead of serving them.
type gateway struct {
	proxy *proxy.Proxy
	// guards holds the guards by API name and endpoint ID.
	guards map[[2]string]guard
}

// newGateway notes what each endpoint requires, and publishes the APIs without those requirements, so that
// probes get all the way through. It also removes the health checks, which would contact the backends.
func newGateway(apis []*config.API) (*gateway, error) {
	g := &gateway{guards: map[[2]string]guard{}}
	var deployments []proxy.Deployment
	for _, api := range apis {
		backends := []*config.HTTPProxy{api.Plugins.HTTPProxy}
		for i := range api.Endpoints {
			e := &api.Endpoints[i]
			g.guards[[2]string{api.Key, e.ID()}] = guardOf(api, e)
			e.Access = nil
			e.Plugins.UsageQuota = nil
			backends = append(backends, e.Plugins.HTTPProxy)
		}
		for _, b := range backends {
			if b != nil {
				b.HealthCheck = nil
			}
		}

		api.HTTPSOnly = false
		api.Plugins = config.APIPlugins{HTTPProxy: api.Plugins.HTTPProxy, URIRewrite: api.Plugins.URIRewrite}
		deployments = append(deployments, proxy.Deployment{API: api})
	}

	var err error
	g.proxy, err = proxy.New(proxy.Config{
		Quota:            struct{ proxy.Quota }{},
		MetricsEndpoints: 1,
		Logger:           slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	return g, g.proxy.Publish(deployments)
}

func (g *gateway) close() { _ = g.proxy.Shutdown(context.Background()) }

// disagrees describes how the gateway's handling of a request could admit more than Kong does, or returns "".
func (g *gateway) disagrees(host, method, path string, want outcome) string {
	// A wildcard or anyHost needs a name that no route has.
	name := strings.Replace(cmp.Or(host, "*.invalid"), "*", "unnamed-host", 1)
	got := g.proxy.Explain(proxy.ExplainRequest{
		Method:  method,
		URL:     escapePath(path),
		Headers: map[string]string{"Host": name},
	})
	if r := got.Response; r != nil {
		if r.Status == http.StatusServiceUnavailable || r.ResultCode == 40000 {
			return ""
		}
		if r.ResultCode != 0 && !want.served() {
			return ""
		}
	}

	switch {
	case got.Endpoint == nil || got.Endpoint.Closed:
		return "would not be served"
	case !want.served():
		return "would be served"
	}

	pol := want.route.policy
	id := config.Endpoint{Method: got.Endpoint.Method, Pattern: got.Endpoint.Pattern}
	switch {
	case g.guards[[2]string{got.API.Key, id.ID()}] != pol.guard():
		return "would need other credentials"
	case pol.Respond != nil && (got.Response == nil || int64(got.Response.Status) != pol.Respond.Status):
		return "would not be terminated"
	case pol.Respond != nil:
		return ""
	case got.Request == nil:
		return "would not be forwarded"
	}

	b := want.route.service.backend
	gotOrigin := originOf(got.Request.URL)
	rightBackend := slices.ContainsFunc(append(b.Targets, target{URL: b.URL}), func(t target) bool {
		return strings.EqualFold(t.URL, gotOrigin)
	})
	if rightBackend && normalize(got.Request.URL[len(gotOrigin):]) == want.upstream {
		return ""
	}
	return "would be forwarded to " + got.Request.URL
}

// originOf returns a URL without its path.
func originOf(url string) string {
	parts := strings.SplitN(url, "/", 4)
	return strings.Join(parts[:min(len(parts), 3)], "/")
}

// check returns the locations at which the APIs disagree with the model.
func (l *layout) check(apis []*config.API) (failed map[location]*closure, err error) {
	g, err := newGateway(apis)
	if g != nil {
		defer g.close()
	}
	if err != nil {
		return nil, fmt.Errorf("can't be checked after conversion: %w", err)
	}

	failed = map[location]*closure{}
	for _, s := range l.ordered {
		for _, c := range s.cells {
			for _, p := range c.probes {
				for _, method := range s.methods {
					how := g.disagrees(s.host, method, p.path, choose(p.hits, method))
					if how != "" && failed[s.location] == nil {
						reason := fmt.Sprintf("the converted routes don't behave like Kong's: %s %s %s. Write this API by hand",
							method, p.path, how)
						failed[s.location] = &closure{reason: reason}
					}
				}
			}
		}
	}
	return failed, nil
}
