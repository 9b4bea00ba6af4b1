package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/route/vhost"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// Deployment is a deployed API or product. A product receives no requests itself; its consumers call the APIs
// that it includes.
type Deployment struct {
	// API must not be modified once it has been published.
	API *config.API
	// Serial identifies the deployment. Two deployments with the same name and serial have the same content.
	Serial uint64
	// Secrets holds the values of API.Secrets. If one is missing or unsuitable, the API rejects all requests.
	Secrets map[string]string
}

// table is an immutable snapshot of the deployed APIs.
type table struct {
	apis   map[string]*liveAPI // by API name
	mounts vhost.Table[*liveAPI]
	// keyParameters holds the query parameters in which any of the APIs accepts API keys.
	keyParameters plugin.KeyParameters
	// hasTOAST is true if any API is not in the native format.
	hasTOAST bool
}

// Publish atomically replaces the set of APIs being served. In-flight requests finish on the deployment that
// they started with. An API whose serial, secrets and products are unchanged keeps its compiled form and its
// connections. If an API fails to compile, the returned error says so and its previous deployment, if any,
// keeps serving.
func (p *Proxy) Publish(all []Deployment) error {
	p.publishing.Lock()
	defer p.publishing.Unlock()

	apis, products := splitProducts(all)
	old := p.table.Load().apis
	next := make(map[string]*liveAPI, len(apis))
	var fresh []*liveAPI
	var errs []error
	for _, dep := range apis {
		if dep.API == nil {
			errs = append(errs, errors.New("a deployment has no API"))
			continue
		}
		key := dep.API.Key
		if next[key] != nil {
			errs = append(errs, fmt.Errorf("API %s is deployed twice; serving the first", key))
			continue
		}

		previous := old[key]
		included := products.including(key)
		if previous != nil && previous.isCompiledFrom(dep, included) {
			next[key] = previous
			continue
		}

		api, err := p.compile(dep, included, previous)
		if err == nil {
			fresh = append(fresh, api)
		} else {
			errs = append(errs, fmt.Errorf("API %s: %w", key, err))
			api = previous
			if api == nil {
				p.metrics.forget(key)
				continue
			}
		}
		next[key] = api
	}

	p.metrics.requests.KeepOnly(func(key string) (endpoints []string, deployed, changed bool) {
		if api := next[key]; api != nil {
			return api.ids, true, api.series == nil
		}
		return nil, false, true
	})

	var keyParameters plugin.KeyParameters
	for key, api := range next {
		keyParameters.Add(api.source.Plugins.APIKey)
		if old[key] != api {
			api.unrouted, api.series = p.metrics.requests.Of(key, api.ids)
		}
	}

	mounts, err := buildMounts(apis, next)
	errs = append(errs, err)
	hasTOAST := slices.ContainsFunc(apis, func(dep Deployment) bool { return dep.API != nil && !dep.API.IsNative })
	p.table.Store(&table{apis: next, mounts: mounts, keyParameters: keyParameters, hasTOAST: hasTOAST})

	p.retireReplaced(old, next)
	for _, api := range fresh {
		api.backends.start()
	}
	return errors.Join(errs...)
}

// isCompiledFrom reports whether the API already has this document, these secrets and these products.
func (a *liveAPI) isCompiledFrom(dep Deployment, products []plugin.Product) bool {
	return a.serial == dep.Serial &&
		maps.Equal(a.secrets, dep.Secrets) &&
		slices.EqualFunc(a.products, products, plugin.Product.Equal)
}

// retireReplaced retires the old APIs that next replaces or omits. Deleted APIs also lose their metrics and their
// upgraded connections.
func (p *Proxy) retireReplaced(old, next map[string]*liveAPI) {
	deleted := map[string]bool{}
	for key, previous := range old {
		if next[key] == previous {
			continue
		}
		previous.retire()
		if next[key] == nil {
			deleted[key] = true
			p.metrics.forget(key)
			p.metrics.targets.forget(key, previous.backends.labels(), nil)
		} else {
			p.metrics.targets.forget(key, previous.backends.labels(), next[key].backends.labels())
		}
	}

	if len(deleted) > 0 {
		p.downstream.Cut(deleted)
	}
}

// compile builds an API's routes, plugins and backends. It takes the products that include the API, and the API's
// previous deployment, if any.
func (p *Proxy) compile(dep Deployment, products []plugin.Product, previous *liveAPI) (api *liveAPI, err error) {
	source := dep.API
	if p.cfg.Usage != nil {
		source = plugin.WithUsagePaths(source, products)
	}
	from, unusable := source.WithSecrets(dep.Secrets)
	if from.Plugins.HTTPProxy == nil {
		return nil, errors.New("no HTTP_PROXY: the backend is missing")
	}

	api = &liveAPI{
		proxy:        p,
		key:          from.Key,
		serial:       dep.Serial,
		products:     products,
		productStats: make([]productSeries, len(products)),
		source:       source,
		metrics:      p.metrics.forAPI(from.Key, p.log),
	}
	api.secrets = dep.Secrets
	api.lacksSecret = unusable != nil
	if api.lacksSecret {
		p.log.Warn("the API rejects all requests, because this node cannot use one of its secrets; "+
			"store it with tollgate secrets put", "domain", from.Key, "error", unusable)
	}
	api.verbatim = from.VerbatimPath
	listsOnlyHTTPS := slices.Contains(from.Schemes, "https") && !slices.Contains(from.Schemes, "http")
	api.requiresHTTPS = from.HTTPSOnly || (p.cfg.RequireHTTPS && listsOnlyHTTPS)
	if api.errors, err = apierror.NewForm(from.Plugins.Errors); err != nil {
		return nil, fmt.Errorf("%s: %w", config.PluginErrors, err)
	}

	apiBackends := newBackends(p, api.key) // api is nil once an error has been returned
	api.backends = apiBackends
	var before *backends
	if previous != nil {
		before = previous.backends
	}
	defer func() {
		if err != nil {
			apiBackends.releaseKeys()
			p.metrics.targets.forget(from.Key, apiBackends.labels(), before.labels()) // any old deployment keeps serving
		}
	}()

	if api.plugins, err = plugin.NewAPI(p.pluginEnv(api, before), from); err != nil {
		return nil, err
	}
	if api.metadata, err = api.plugins.MetadataChain(); err != nil {
		return nil, err
	}
	if api.metadata != nil {
		api.metadataURL = from.Resource().Mount.String()
	}

	if err = api.compileEndpoints(from); err != nil {
		return nil, err
	}
	return api, nil
}

// pluginEnv returns everything that an API's plugins need from the proxy. The previous backends may be nil.
func (p *Proxy) pluginEnv(api *liveAPI, previous *backends) *plugin.Env {
	var declares func([]byte) bool
	if api.source.GuardRoutes {
		declares = api.declares
	}

	return &plugin.Env{
		Quota:        p.cfg.Quota,
		Usage:        p.cfg.Usage,
		UsageLimiter: &p.usageLimiter,
		WaitingRoom:  p.waitingRoom,
		Tokens:       p.tokens,
		Admitted:     api.metrics.admitted,
		Shadowed:     api.metrics.shadowed,
		Unsettled:    api.metrics.unsettled,
		OverReserve:  api.metrics.overReserve,
		OverQuota:    api.metrics.overQuota,
		Slots:        p.cfg.Places,
		Running:      &api.metrics.running,
		Keys:         p.cfg.Keys,
		Products:     api.products,
		Latest:       func() *plugin.API { return p.pluginsOf(api.key) },
		Servers:      func(to *config.HTTPProxy) (*upstream.Group, error) { return api.backends.group(to, previous) },
		Upstream:     &api.metrics.upstream,
		Retries:      &plugin.Retries{InFlight: api.requests, Rejected: api.metrics.notRetried},
		PreAPI:       &api.metrics.preAPI,
		Ended:        api.metrics.preEnded,
		Serves:       api.serves,
		Declares:     declares,
		Mounted: func(host, path []byte) bool {
			found, ok, err := p.table.Load().mounts.Find(host, path, path)
			return err == nil && ok && found.Path > 0
		},
		PreAPIServer: api.backends.preAPI,
		Providers:    api.backends.providerKeys,
		Lingering:    &p.lingering,
		Funds:        p.cfg.Funds,
		Spent:        p.metrics.llm.forAPI(api.key),
		Invalid:      &api.metrics.invalid,
		BodyBuffer:   p.cfg.BodyBuffer,
		Spelled:      decodePattern,
	}
}

// compileEndpoints builds each endpoint's plugin chain, and the routing table.
func (a *liveAPI) compileEndpoints(from *config.API) (err error) {
	for i := range from.Endpoints {
		e := &from.Endpoints[i]
		var chain *plugin.Chain
		if !e.Closed {
			if chain, err = a.plugins.Chain(e); err != nil {
				return err
			}
		}
		a.chains = append(a.chains, chain)
		a.ids = append(a.ids, e.ID())
		a.bodyLimits = append(a.bodyLimits, a.proxy.bodyLimit(from.Proxy(e), chain))
		if from.PublicURLs != nil {
			a.bases = append(a.bases, baseOf(from.Proxy(e)))
		}
	}
	a.addTools(from.Endpoints)

	newTable := route.NewTable
	if from.GuardRoutes {
		newTable = route.NewGuardedTable
	}
	a.routes, err = newTable(routesOf(from.Endpoints))
	return err
}

// pluginsOf returns the plugins of a deployed API, or nil.
func (p *Proxy) pluginsOf(key string) *plugin.API {
	if api := p.table.Load().apis[key]; api != nil {
		return api.plugins
	}
	return nil
}

func (p *Proxy) upstreamConfig() upstream.Config {
	return upstream.Config{
		TLS:            p.cfg.TLS,
		MaxConns:       p.cfg.UpstreamMaxConns,
		DrainTimeout:   p.cfg.DrainTimeout,
		Lifetime:       p.backendLifetime,
		ConnWait:       p.cfg.UpstreamConnWait,
		ConnectTimeout: p.cfg.UpstreamConnectTimeout,
		Timeout:        p.cfg.UpstreamTimeout,
		IdleTimeout:    p.cfg.UpstreamIdleTimeout,
		Hold:           p.cfg.UpstreamHold,
		MaxConnAge:     p.cfg.UpstreamMaxConnAge,
		MaxHeader:      p.cfg.MaxHeader,
		BodyBuffer:     p.cfg.BodyBuffer,
		MaxBody:        plugin.MaxPreAPIBody,
		Memory:         p.cfg.AnswerMemory,
		Network:        p.cfg.UpstreamNetwork,
		Clock:          p.cfg.UpstreamClock,
	}
}

// decodePattern percent-decodes a pattern so that it matches httpreq.Request.Route. Regular expressions, and
// characters that are special in a pattern, stay encoded.
func decodePattern(pattern string) string {
	var b strings.Builder
	braces := 0
	for i := 0; i < len(pattern); i++ {
		c := pattern[i]
		switch {
		case c == '{':
			braces++
		case c == '}':
			braces--
		case c == '%' && braces == 0 && i+2 < len(pattern):
			var v byte
			if n, _ := fmt.Sscanf(pattern[i+1:i+3], "%02x", &v); n == 1 && !strings.ContainsRune(`*?{}/\%`, rune(v)) {
				c = v
				i += 2
			}
		}
		b.WriteByte(c)
	}

	if !utf8.ValidString(b.String()) {
		return pattern
	}
	return b.String()
}

// liveAPI is a compiled API, ready to serve requests.
type liveAPI struct {
	proxy  *Proxy
	key    string
	serial uint64
	// products lists the products that include this API.
	products []plugin.Product
	// productStats counts requests per product, in the same order as products.
	productStats []productSeries
	routes       *route.Table
	plugins      *plugin.API
	chains       []*plugin.Chain // indexed by route.Route.Index, like the next four fields; nil if closed
	ids          []string        // endpoint IDs
	series       []*telemetry.Series
	bodyLimits   []bodyLimit
	bases        [][]byte // results of baseOf; nil if the API has no public URLs
	// tools maps the IDs of MCP tool entries to their indexes in ids and series, where they follow the endpoints.
	tools map[string]int
	// metadata serves the public URL metadataURL. It is nil if the API has no protected resource.
	metadata    *plugin.Chain
	metadataURL string
	// unrouted counts the requests that match no endpoint.
	unrouted *telemetry.Series
	backends *backends
	metrics  *apiMetrics
	// requiresHTTPS is true if the API requires HTTPS.
	requiresHTTPS bool
	// verbatim is config.API.VerbatimPath.
	verbatim bool
	// lacksSecret is true if the API cannot be served with secrets, which is Deployment.Secrets.
	lacksSecret bool
	secrets     map[string]string
	// errors formats the gateway's error responses.
	errors *apierror.Form
	// source is the source document, without the values of secrets. The request path rarely reads it.
	source *config.API

	// inFlight counts references to the API, and retired is set once it has been replaced or removed.
	inFlight atomic.Int64
	retired  atomic.Bool
	// tunnels counts the references that belong to upgraded connections rather than requests.
	tunnels atomic.Int64
}

// hold keeps the API's backend connections open until release is called.
func (a *liveAPI) hold() { a.inFlight.Add(1) }

// requests returns the number of in-flight requests.
func (a *liveAPI) requests() int64 { return a.inFlight.Load() - a.tunnels.Load() }

func (a *liveAPI) release() {
	if a.inFlight.Add(-1) == 0 && a.retired.Load() {
		a.backends.closeIdle()
	}
}

// retire stops the health checks and arranges for the backend connections to close after the last request. A
// request that has just looked up the API may still take a reference afterwards, so idle connections are closed
// every time the reference count drops to zero.
func (a *liveAPI) retire() {
	a.retired.Store(true)
	a.backends.stop()
	a.retireProductStats()
	if a.inFlight.Load() == 0 {
		a.backends.closeIdle()
	}
}

// serves implements plugin.Env.Serves.
func (a *liveAPI) serves(target []byte) bool {
	return a.servesWith(target, func(string) bool { return true })
}

// declares implements plugin.Env.Declares.
func (a *liveAPI) declares(target []byte) bool {
	return a.servesWith(target, func(pattern string) bool {
		first, _, _ := strings.Cut(pattern[1:], "/")
		return !strings.ContainsAny(first, "*?{")
	})
}

// servesWith reports whether an open endpoint whose pattern fits serves a target. It ignores OPTIONS endpoints, which
// exist for CORS preflights and often match every path.
func (a *liveAPI) servesWith(target []byte, fits func(pattern string) bool) bool {
	if end := bytes.IndexAny(target, "?#"); end >= 0 {
		target = target[:end]
	}
	path, err := url.PathUnescape(string(target))
	if err != nil {
		return false
	}
	if path == "" {
		path = "/"
	}

	for _, method := range [...]string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH"} {
		if i, ok := a.routes.Find(method, path); ok && a.chains[i] != nil && fits(a.source.Endpoints[i].Pattern) {
			return true
		}
	}
	return false
}

// hasEndpoint reports whether the method and decoded path lead to an endpoint that is not closed.
func (a *liveAPI) hasEndpoint(method, path string) bool {
	i, ok := a.routes.Find(method, path)
	return ok && a.chains[i] != nil
}

// Name implements server.Owner.
func (a *liveAPI) Name() string { return a.key }

// Hold implements server.Owner.
func (a *liveAPI) Hold() { a.hold() }

// Release implements server.Owner.
func (a *liveAPI) Release() { a.release() }

// Opened implements server.Owner.
func (a *liveAPI) Opened(change float64) {
	a.metrics.tunnels.Add(change)
	a.tunnels.Add(int64(change))
}

// Deployed implements server.Owner.
func (a *liveAPI) Deployed() bool { return a.proxy.table.Load().apis[a.key] != nil }
