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
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/route/vhost"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Deployment is a deployed API or product. A product receives no requests itself; its consumers call the APIs
// that it includes.
type Deployment struct {
	// API must not be modified once it has been published.
	API *config.API
	// Serial identifies the deployment. Two deployments with the same name and serial have the same content.
	Serial uint64
	// Secrets holds the values of Domain.Secrets. If one is missing or unsuitable, the API rejects all requests.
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
	domains, products := split(all)
	old := p.table.Load().apis
	next := make(map[string]*liveAPI, len(domains))
	var fresh []*liveAPI
	var errs []error
	for _, dep := range domains {
		if dep.API == nil {
			errs = append(errs, errors.New("a deployment has no API"))
			continue
		}
		key := dep.API.Key
		if next[key] != nil {
			errs = append(errs, fmt.Errorf("API %s is deployed twice; serving the first", key))
			continue
		}
		had, of := old[key], products.of(key)
		if had != nil && had.serial == dep.Serial && maps.Equal(had.secrets, dep.Secrets) && slices.EqualFunc(had.products, of, plugin.Product.Equal) {
			next[key] = had
			continue
		}
		d, err := p.compile(dep, of, had)
		if err == nil {
			fresh = append(fresh, d)
		} else {
			errs = append(errs, fmt.Errorf("API %s: %w", key, err))
			d = had
			if d == nil {
				p.metrics.forget(key)
				continue
			}
		}
		next[key] = d
	}
	p.metrics.requests.KeepOnly(func(key string) (endpoints []string, deployed, changed bool) {
		if d := next[key]; d != nil {
			return d.ids, true, d.series == nil
		}
		return nil, false, true
	})
	var keyParameters plugin.KeyParameters
	for key, d := range next {
		keyParameters.Add(d.from.Plugins.APIKey)
		if old[key] != d {
			d.unrouted, d.series = p.metrics.requests.Of(key, d.ids)
		}
	}
	mounts, err := mounted(domains, next)
	errs = append(errs, err)
	hasTOAST := slices.ContainsFunc(domains, func(dep Deployment) bool { return dep.API != nil && !dep.API.IsNative })
	p.table.Store(&table{next, mounts, keyParameters, hasTOAST})
	deleted := map[string]bool{}
	for key, had := range old {
		if next[key] == had {
			continue
		}
		had.retire()
		if next[key] == nil {
			deleted[key] = true
			p.metrics.forget(key)
			p.metrics.targets.forget(key, had.backends.labels(), nil)
		} else {
			p.metrics.targets.forget(key, had.backends.labels(), next[key].backends.labels())
		}
	}
	if len(deleted) > 0 {
		p.downstream.Cut(deleted)
	}
	for _, d := range fresh {
		d.backends.start()
	}
	return errors.Join(errs...)
}

// compile builds an API's routes, plugins and backends. It takes the products that include the API and, in had,
// the API's previous deployment, if any.
func (p *Proxy) compile(dep Deployment, products []plugin.Product, had *liveAPI) (d *liveAPI, err error) {
	source := dep.API
	if p.cfg.Usage != nil {
		source = plugin.WithUsagePaths(source, products)
	}
	from, unusable := source.WithSecrets(dep.Secrets)
	if from.Plugins.HTTPProxy == nil {
		return nil, errors.New("no HTTP_PROXY: the backend is missing")
	}
	d = &liveAPI{proxy: p, key: from.Key, serial: dep.Serial, products: products, sold: make([]salesSeries, len(products)), from: source, metrics: p.metrics.forAPI(from.Key, p.log)}
	d.secrets, d.lacksSecret = dep.Secrets, unusable != nil
	if d.lacksSecret {
		p.log.Warn("the API rejects all requests, because this node cannot use one of its secrets; store it with tollgate secrets put", "domain", from.Key, "error", unusable)
	}
	d.verbatim = from.VerbatimPath
	d.secure = from.HTTPSOnly || p.cfg.RequireHTTPS && slices.Contains(from.Schemes, "https") && !slices.Contains(from.Schemes, "http")
	if d.errors, err = apierror.NewForm(from.Plugins.Errors); err != nil {
		return nil, fmt.Errorf("%s: %w", config.PluginErrors, err)
	}
	called := newBackends(p, d.key)
	d.backends = called
	var before *backends
	if had != nil {
		before = had.backends
	}
	defer func() {
		if err != nil {
			called.releaseKeys()
			p.metrics.targets.forget(from.Key, called.labels(), before.labels()) // any old deployment keeps serving
		}
	}()
	var declares func([]byte) bool
	if from.GuardRoutes {
		declares = d.declares
	}
	d.plugins, err = plugin.NewAPI(&plugin.Env{
		Quota: p.cfg.Quota, Usage: p.cfg.Usage, UsageLimiter: &p.usageLimiter, WaitingRoom: p.waitingRoom, Tokens: p.tokens, Admitted: d.metrics.admitted,
		Shadowed: d.metrics.shadowed, Unsettled: d.metrics.unsettled, OverReserve: d.metrics.overReserve, OverQuota: d.metrics.overQuota,
		Slots: p.cfg.Places, Running: &d.metrics.running, Keys: p.cfg.Keys, Products: products, Latest: func() *plugin.API { return p.pluginsOf(from.Key) },
		Servers: func(from *config.HTTPProxy) (*upstream.Group, error) { return called.group(from, before) }, Upstream: &d.metrics.upstream,
		Retries: &plugin.Retries{InFlight: d.requests, Rejected: d.metrics.notRetried},
		PreAPI:  &d.metrics.preAPI, Ended: d.metrics.preEnded,
		Serves: d.serves, Declares: declares, Mounted: func(host, path []byte) bool {
			found, ok, err := p.table.Load().mounts.Find(host, path, path)
			return err == nil && ok && found.Path > 0
		},
		PreAPIServer: called.preAPI, Providers: called.providerKeys,
		Lingering: &p.lingering, Funds: p.cfg.Funds, Spent: p.metrics.llm.of(from.Key),
		Invalid: &d.metrics.invalid, BodyBuffer: p.cfg.BodyBuffer, Spelled: decoded,
	}, from)
	if err != nil {
		return nil, err
	}
	if d.metadata, err = d.plugins.MetadataChain(); err != nil {
		return nil, err
	} else if d.metadata != nil {
		d.metadataURL = from.Resource().Mount.String()
	}
	for i := range from.Endpoints {
		e := &from.Endpoints[i]
		var chain *plugin.Chain
		if !e.Closed {
			if chain, err = d.plugins.Chain(e); err != nil {
				return nil, err
			}
		}
		d.chains = append(d.chains, chain)
		d.ids = append(d.ids, e.ID())
		d.bodyLimits = append(d.bodyLimits, p.bodyLimit(from.Proxy(e), chain))
		if from.PublicURLs != nil {
			d.bases = append(d.bases, baseOf(from.Proxy(e)))
		}
	}
	d.addTools(from.Endpoints)
	newTable := route.NewTable
	if from.GuardRoutes {
		newTable = route.NewGuardedTable
	}
	d.routes, err = newTable(routesOf(from.Endpoints))
	return d, err
}

// pluginsOf returns the plugins of a deployed API, or nil.
func (p *Proxy) pluginsOf(key string) *plugin.API {
	if d := p.table.Load().apis[key]; d != nil {
		return d.plugins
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

// decoded percent-decodes a pattern so that it matches httpreq.Request.Route. Regular expressions, and
// characters that are special in a pattern, stay encoded.
func decoded(pattern string) string {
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
	// sold counts requests per product, in the same order as products.
	sold       []salesSeries
	routes     *route.Table
	plugins    *plugin.API
	chains     []*plugin.Chain // indexed by route.Route.Index, like the next four fields; nil if closed
	ids        []string        // endpoint IDs
	series     []*telemetry.Series
	bodyLimits []bodyLimit
	bases      [][]byte // results of baseOf; nil if the API has no public URLs
	// tools maps the IDs of MCP tool entries to their indexes in ids and series, where they follow the endpoints.
	tools map[string]int
	// metadata serves the public URL metadataURL. It is nil if the API has no protected resource.
	metadata    *plugin.Chain
	metadataURL string
	// unrouted counts the requests that match no endpoint.
	unrouted *telemetry.Series
	backends *backends
	metrics  *apiMetrics
	// secure is true if the API requires HTTPS.
	secure bool
	// verbatim is config.Domain.VerbatimPath.
	verbatim bool
	// lacksSecret is true if the API cannot be served with secrets, which is Deployment.Secrets.
	lacksSecret bool
	secrets     map[string]string
	// errors formats the gateway's error responses.
	errors *apierror.Form
	// from is the source document, without the values of secrets. The request path rarely reads it.
	from *config.API

	// inFlight counts references to the API, and retired is set once it has been replaced or removed.
	inFlight atomic.Int64
	retired  atomic.Bool
	// tunnels counts the references that belong to upgraded connections rather than requests.
	tunnels atomic.Int64
}

// hold keeps the API's backend connections open until release is called.
func (d *liveAPI) hold() { d.inFlight.Add(1) }

// requests returns the number of in-flight requests.
func (d *liveAPI) requests() int64 { return d.inFlight.Load() - d.tunnels.Load() }

func (d *liveAPI) release() {
	if d.inFlight.Add(-1) == 0 && d.retired.Load() {
		d.backends.closeIdle()
	}
}

// retire stops the health checks and arranges for the backend connections to close after the last request. A
// request that has just looked up the API may still take a reference afterwards, so idle connections are closed
// every time the reference count drops to zero.
func (d *liveAPI) retire() {
	d.retired.Store(true)
	d.backends.stop()
	d.retireSold()
	if d.inFlight.Load() == 0 {
		d.backends.closeIdle()
	}
}

// serves implements plugin.Env.Serves.
func (d *liveAPI) serves(target []byte) bool {
	return d.servesWith(target, func(string) bool { return true })
}

// declares implements plugin.Env.Declares.
func (d *liveAPI) declares(target []byte) bool {
	return d.servesWith(target, func(pattern string) bool {
		first, _, _ := strings.Cut(pattern[1:], "/")
		return !strings.ContainsAny(first, "*?{")
	})
}

// servesWith reports whether an open endpoint whose pattern fits serves a target. It ignores OPTIONS endpoints, which
// exist for CORS preflights and often match every path.
func (d *liveAPI) servesWith(target []byte, fits func(pattern string) bool) bool {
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
		if i, ok := d.routes.Find(method, path); ok && d.chains[i] != nil && fits(d.from.Endpoints[i].Pattern) {
			return true
		}
	}
	return false
}

// hasEndpoint reports whether the method and decoded path lead to an endpoint that is not closed.
func (d *liveAPI) hasEndpoint(method, path string) bool {
	i, ok := d.routes.Find(method, path)
	return ok && d.chains[i] != nil
}

// Name implements server.Owner.
func (d *liveAPI) Name() string { return d.key }

// Hold implements server.Owner.
func (d *liveAPI) Hold() { d.hold() }

// Release implements server.Owner.
func (d *liveAPI) Release() { d.release() }

// Opened implements server.Owner.
func (d *liveAPI) Opened(change float64) {
	d.metrics.tunnels.Add(change)
	d.tunnels.Add(int64(change))
}

// Deployed implements server.Owner.
func (d *liveAPI) Deployed() bool { return d.proxy.table.Load().apis[d.key] != nil }

// mounted builds the table that maps URLs to APIs. Current documents never share a public URL, but an API that
// failed to compile is still serving an older document. Such an API's URLs are added last, so that they lose
// any conflict.
func mounted(deployed []Deployment, served map[string]*liveAPI) (t vhost.Table[*liveAPI], err error) {
	var errs []error
	for _, older := range []bool{false, true} {
		for _, dep := range deployed {
			if dep.API == nil {
				continue
			}
			d := served[dep.API.Key]
			if d == nil || older != (d.serial != dep.Serial) {
				continue
			}
			if !d.from.OnlyPublicURLs {
				t.SetKey(d.key, d)
			}
			if d.from.GuardRoutes {
				t.Guard(d)
			}
			if d.from.RequireSlash {
				t.RequireSlash(d)
			}
			for _, u := range d.from.Mounts() {
				if !t.Add(u.Host, u.Path, u.String(), d) {
					errs = append(errs, fmt.Errorf("API %s: its previous revision has the public URL %s, which now belongs to another API", d.key, u))
				}
			}
		}
	}
	return t, errors.Join(errs...)
}

// mount returns the API for the request's URL, or nil if there is none, and strips the API's prefix from the
// path and its API key from the query. It returns both an API and an error if the path is ambiguous.
func (c *exchange) mount() (*liveAPI, error) {
	r := &c.Request
	if len(r.Path) == 0 { // the head was unreadable
		return nil, nil
	}
	if h := c.proxy.handover.Load(); h != nil {
		c.awaitHandover(*h)
	}
	t := c.proxy.table.Load()
	found, ok, err := t.mounts.Find(r.Host, r.Path, r.Route)
	if !ok {
		return nil, err
	}
	if err == nil && r.Unescaped != nil {
		err = t.checkDecodedMount(r, found)
	}
	c.matched = match{table: t, path: r.Path, route: r.Route}
	r.Mount(found.Path, found.Route)
	found.API.plugins.TakeKey(&c.Exchange)
	c.Upstream.Forwarded.Mounted, c.publicURL = r.Mounted, found.URL
	return found.API, err
}

// keyParameters returns the query parameters that may hold an API key. A request that matches no route may have
// been meant for any API.
func (c *exchange) keyParameters() plugin.KeyParameters {
	if c.chain == nil {
		return c.proxy.table.Load().keyParameters
	}
	return c.api.plugins.KeyParameters()
}

// WithoutKeys returns the path and query of a URL on the given host, without any API key in the query.
func (p *Proxy) WithoutKeys(host string, u *url.URL) string {
	t := p.table.Load()
	keys := t.keyParameters
	if path := u.EscapedPath(); keys != nil && httpreq.IsPath([]byte(path)) {
		if found, ok, err := t.mounts.Find([]byte(host), []byte(path), []byte(u.Path)); ok && err == nil {
			keys = found.API.plugins.KeyParameters()
		}
	}
	return string(keys.Strip([]byte(u.RequestURI())))
}

// keepBase corrects the X-Forwarded-Prefix value for endpoint i. If the public URL ends with the backend's base
// path, the backend still sees that part of the path, so it is left out of the prefix.
func (c *exchange) keepBase(i int) {
	if c.publicURL != "" {
		c.Upstream.Forwarded.Mounted = bytes.TrimSuffix(c.Request.Mounted, c.api.bases[i])
	}
}

// baseOf returns the path that all target URLs share, without a trailing slash, or nil if their paths differ.
func baseOf(from *config.HTTPProxy) []byte {
	base := ""
	for i, target := range from.Servers() {
		u, err := url.Parse(target.URL)
		if err != nil || i > 0 && strings.TrimRight(u.EscapedPath(), "/") != base {
			return nil
		}
		base = strings.TrimRight(u.EscapedPath(), "/")
	}
	return []byte(base)
}

// products lists the deployed products, sorted by name.
type products []offer

// offer is a product's definition, prepared for comparing it with every API.
type offer struct {
	from   *config.API
	limits []quota.Limit
	takes  func(domain string) bool
}

// split separates APIs from products.
func split(all []Deployment) (domains []Deployment, offers products) {
	for _, dep := range all {
		if dep.API != nil && dep.API.Product != nil {
			offers = append(offers, offer{dep.API, dep.API.AllLimits(), dep.API.Product.Index()})
		} else {
			domains = append(domains, dep)
		}
	}
	slices.SortFunc(offers, func(a, b offer) int { return strings.Compare(a.from.Key, b.from.Key) })
	return domains, offers
}

// of returns the products that include an API.
func (p products) of(domain string) (list []plugin.Product) {
	for i := range p {
		if p[i].takes(domain) {
			list = append(list, plugin.ProductOf(p[i].from, p[i].limits, domain))
		}
	}
	return list
}

// salesSeries counts the requests that one product's consumers send to an API. In the statistics, the product
// appears as an API, and each API that it includes appears as an endpoint. The series is created on first use,
// because a product may include many APIs that are never called.
type salesSeries struct {
	atomic.Pointer[reqstats.Series]
}

// soldBy returns the series for a product's requests, or nil if the product does not include this API.
func (d *liveAPI) soldBy(product string) *reqstats.Series {
	i, ok := slices.BinarySearchFunc(d.products, product, func(p plugin.Product, key string) int { return strings.Compare(p.Key, key) })
	if !ok {
		return nil
	}
	if s := d.sold[i].Load(); s != nil {
		return s
	}
	stats := d.proxy.cfg.Stats
	s := stats.Series(product, d.key)
	if !d.sold[i].CompareAndSwap(nil, s) {
		stats.Retire(s) // another request won the race
		return d.sold[i].Load()
	}
	if d.retired.Load() { // retireSold may have missed the series
		stats.Retire(s)
	}
	return s
}

// retireSold retires the series that soldBy created. The API must already be retired.
func (d *liveAPI) retireSold() {
	for i := range d.sold {
		d.proxy.cfg.Stats.Retire(d.sold[i].Load())
	}
}
