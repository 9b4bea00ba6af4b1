package proxy

import (
	"bytes"
	"errors"
	"fmt"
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
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
)

// Deployment is one deployed domain, or a deployed product. A product gets no requests; its consumers
// call the domains that it includes.
type Deployment struct {
	// Domain is read-only from here on.
	Domain *catalog.Domain
	// Serial tells two deployments of one key apart: where it is the same, so
	// is the domain.
	Serial uint64
}

// table is everything that is deployed. It is never changed, only replaced.
type table struct {
	domains map[string]*domain // by key
	mounts  vhost.Table[*domain]
}

// Publish makes the given domains the ones that are served, all at once; what
// is not among them is served no more. A request is served by one deployment
// from its beginning to its end. A domain with the serial it had before, and the same
// products, keeps its compiled form and its connections. One that cannot be compiled is in the
// error, and what was served under its key, if anything, goes on.
func (p *Proxy) Publish(all []Deployment) error {
	p.publishing.Lock()
	defer p.publishing.Unlock()
	domains, products := split(all)
	old := p.table.Load().domains
	next := make(map[string]*domain, len(domains))
	var fresh []*domain
	var errs []error
	for _, dep := range domains {
		if dep.Domain == nil {
			errs = append(errs, errors.New("a deployment without a domain"))
			continue
		}
		key := dep.Domain.Key
		if next[key] != nil {
			errs = append(errs, fmt.Errorf("domain %s: deployed twice: the first is served", key))
			continue
		}
		had, of := old[key], products.of(key)
		if had != nil && had.serial == dep.Serial && slices.EqualFunc(had.products, of, plugin.Product.Equal) {
			next[key] = had
			continue
		}
		d, err := p.compile(dep, of, had)
		if err == nil {
			fresh = append(fresh, d)
		} else {
			errs = append(errs, fmt.Errorf("domain %s: %w", key, err))
			if d = had; d == nil {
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
	for key, d := range next {
		if old[key] != d {
			d.unrouted, d.series = p.metrics.requests.Of(key, d.ids)
		}
	}
	mounts, err := mounted(domains, next)
	errs = append(errs, err)
	p.table.Store(&table{next, mounts})
	for key, had := range old {
		if next[key] != had {
			had.retire()
		}
		if next[key] == nil {
			p.downstream.Cut(key)
			p.metrics.forget(key)
		} else {
			p.metrics.targets.forget(key, had.backends.labels(), next[key].backends.labels())
		}
	}
	for _, d := range fresh {
		d.backends.start()
	}
	return errors.Join(errs...)
}

// compile builds everything that the requests of a domain need. products include the domain. had is
// what is served so far, nil for nothing.
func (p *Proxy) compile(dep Deployment, products []plugin.Product, had *domain) (d *domain, err error) {
	from := dep.Domain
	if from.Plugins.HTTPProxy == nil {
		return nil, errors.New("no HTTP_PROXY: the backend is missing")
	}
	d = &domain{proxy: p, key: from.Key, serial: dep.Serial, products: products, sold: make([]salesSeries, len(products)), from: from, metrics: p.metrics.domain(from.Key, p.log)}
	d.secure = p.cfg.RequireHTTPS && slices.Contains(from.Schemes, "https") && !slices.Contains(from.Schemes, "http")
	if d.errors, err = apierror.NewForm(from.Plugins.Errors); err != nil {
		return nil, fmt.Errorf("%s: %w", catalog.PluginErrors, err)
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
		}
		if err != nil && had != nil { // what is served goes on, without these
			p.metrics.targets.forget(from.Key, called.labels(), before.labels())
		}
	}()
	d.plugins, err = plugin.NewDomain(&plugin.Env{
		Quota: p.cfg.Quota, Tokens: p.tokens, Admitted: d.metrics.admitted,
		Shadowed: d.metrics.shadowed, Unsettled: d.metrics.unsettled, OverReserve: d.metrics.overReserve, OverQuota: d.metrics.overQuota,
		Slots: p.cfg.Places, Running: &d.metrics.running, Keys: p.cfg.Keys, Products: products,
		Servers: func(from *catalog.HTTPProxy) (*upstream.Group, error) { return called.group(from, before) }, Upstream: &d.metrics.upstream,
		Retries: &plugin.Retries{InFlight: d.requests, Rejected: d.metrics.notRetried},
		PreAPI:  &d.metrics.preAPI, Ended: d.metrics.preEnded,
		Serves: d.serves, Mounted: func(host, path []byte) bool {
			found, ok, err := p.table.Load().mounts.Find(host, path, path)
			return err == nil && ok && found.Path > 0
		},
		PreAPIServer: called.preAPI, Providers: called.providerKeys,
		Invalid: &d.metrics.invalid, BodyBuffer: p.cfg.BodyBuffer, Spelled: decoded,
	}, from)
	if err != nil {
		return nil, err
	}
	routes := make([]route.Route, len(from.Endpoints))
	for i := range from.Endpoints {
		e := &from.Endpoints[i]
		routes[i] = route.Route{Method: e.Method, Pattern: decoded(e.Pattern), Index: i}
		chain, err := d.plugins.Chain(e)
		if err != nil {
			return nil, err
		}
		d.chains = append(d.chains, chain)
		d.ids = append(d.ids, e.ID())
		d.maxBody = append(d.maxBody, p.maxBody(from.Proxy(e)))
		if from.PublicURLs != nil {
			d.bases = append(d.bases, baseOf(from.Proxy(e)))
		}
	}
	d.routes, err = route.NewTable(routes)
	return d, err
}

// maxBody bounds the bodies of the requests to these servers.
func (p *Proxy) maxBody(to *catalog.HTTPProxy) int64 {
	if to.MaxRequestBody > 0 {
		return min(p.cfg.maxBody(), to.MaxRequestBody)
	}
	return p.cfg.maxBody()
}

func (p *Proxy) upstreamConfig() upstream.Config {
	return upstream.Config{
		TLS:            p.cfg.TLS,
		MaxConns:       p.cfg.UpstreamMaxConns,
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

// decoded spells a pattern as gate.Request.Route spells paths. What would then
// mean something to a pattern stays encoded, as do regular expressions.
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

// domain is a deployment in the form that serves.
type domain struct {
	proxy  *Proxy
	key    string
	serial uint64
	// products are those that include the domain.
	products []plugin.Product
	// sold counts the calls of their consumers, by the same.
	sold    []salesSeries
	routes  *route.Table
	plugins *plugin.Domain
	chains  []*plugin.Chain     // by route.Route.Index
	ids     []string            // of the endpoints, by the same
	series  []*telemetry.Series // by the same
	maxBody []int64             // of requests, in bytes, by the same
	bases   [][]byte            // those of baseOf, by the same; nil without public URLs
	// unrouted counts the calls that no endpoint matches.
	unrouted *telemetry.Series
	backends *backends
	metrics  *domainMetrics
	// secure is true where a call must have come by https.
	secure bool
	// errors is how clients get the errors of the gateway.
	errors *apierror.Form
	// from is what Explain reads; no request does.
	from *catalog.Domain

	// inFlight counts the requests that hold the domain; retired is set when no
	// new ones will.
	inFlight atomic.Int64
	retired  atomic.Bool
	// tunnels counts the connections that hold the domain and are no requests any more.
	tunnels atomic.Int64
}

// hold keeps the domain's connections open until release.
func (d *domain) hold() { d.inFlight.Add(1) }

// requests counts those in flight.
func (d *domain) requests() int64 { return d.inFlight.Load() - d.tunnels.Load() }

func (d *domain) release() {
	if d.inFlight.Add(-1) == 0 && d.retired.Load() {
		d.backends.closeIdle()
	}
}

// retire ends the checks of the targets, and lets the connections go when the last request
// is done. A request that looked the domain up just before may still hold it afterwards:
// whoever brings the count to zero closes, however often that happens.
func (d *domain) retire() {
	d.retired.Store(true)
	d.backends.stop()
	d.retireSold()
	if d.inFlight.Load() == 0 {
		d.backends.closeIdle()
	}
}

// serves is plugin.Env.Serves. An OPTIONS endpoint is there for browsers that ask
// before they call, often for every path.
func (d *domain) serves(target []byte) bool {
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
		if _, ok := d.routes.Find(method, path); ok {
			return true
		}
	}
	return false
}

// A call that goes on with another protocol belongs to its domain (exchange.Owner).

// Name implements exchange.Owner.
func (d *domain) Name() string { return d.key }

// Hold implements exchange.Owner.
func (d *domain) Hold() { d.hold() }

// Release implements exchange.Owner.
func (d *domain) Release() { d.release() }

// Opened implements exchange.Owner.
func (d *domain) Opened(change float64) {
	d.metrics.tunnels.Add(change)
	d.tunnels.Add(int64(change))
}

// Deployed implements exchange.Owner.
func (d *domain) Deployed() bool { return d.proxy.table.Load().domains[d.key] != nil }

// mounted gives the domains that are served their URLs. Two live documents never have the
// same public URL, but a domain whose new document cannot be served goes on with an older
// one: its URLs come last.
func mounted(deployed []Deployment, served map[string]*domain) (t vhost.Table[*domain], err error) {
	var errs []error
	for _, older := range []bool{false, true} {
		for _, dep := range deployed {
			if dep.Domain == nil {
				continue
			}
			d := served[dep.Domain.Key]
			if d == nil || older != (d.serial != dep.Serial) {
				continue
			}
			t.SetKey(d.key, d)
			for _, u := range d.from.PublicURLs {
				if !t.Add(u.Host, u.Path, u.String(), d) {
					errs = append(errs, fmt.Errorf("domain %s: its older document has the public URL %s, which another domain has now", d.key, u))
				}
			}
		}
	}
	return t, errors.Join(errs...)
}

// mount finds the domain that the URL is for, nil if there is none, and leaves the path
// behind what names the domain.
func (c *exchange) mount() (*domain, error) {
	r := &c.Request
	if len(r.Path) == 0 { // of a head that cannot be read
		return nil, nil
	}
	found, ok, err := c.proxy.table.Load().mounts.Find(r.Host, r.Path, r.Route)
	if !ok || err != nil {
		return nil, err
	}
	r.Mount(found.Path, found.Route)
	c.Upstream.Forwarded.Mounted, c.publicURL = r.Mounted, found.URL
	return found.API, nil
}

// keepBase corrects what the backend of endpoint i is told: nothing was cut off the path
// where the path of a public URL is also that of the backend.
func (c *exchange) keepBase(i int) {
	if c.publicURL != "" {
		c.Upstream.Forwarded.Mounted = bytes.TrimSuffix(c.Request.Mounted, c.domain.bases[i])
	}
}

// baseOf is the path that the URLs of all these backends have, without a slash at its end;
// nil if they have different ones.
func baseOf(from *catalog.HTTPProxy) []byte {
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

// products are the deployed products, sorted by key.
type products []offer

// offer is a product with the domains that it includes.
type offer struct {
	from *catalog.Product
	own  plugin.Product
}

// split tells domains and products apart.
func split(all []Deployment) (domains []Deployment, offers products) {
	for _, dep := range all {
		if dep.Domain != nil && dep.Domain.Product != nil {
			offers = append(offers, offer{dep.Domain.Product, plugin.ProductOf(dep.Domain)})
		} else {
			domains = append(domains, dep)
		}
	}
	slices.SortFunc(offers, func(a, b offer) int { return strings.Compare(a.own.Key, b.own.Key) })
	return domains, offers
}

// of lists the products that include a domain.
func (p products) of(domain string) (list []plugin.Product) {
	for i := range p {
		if p[i].from.Takes(domain) {
			list = append(list, p[i].own)
		}
	}
	return list
}

// salesSeries counts the calls that the consumers of one product send to a domain. In the statistics,
// the product has the place of a domain, and the domain that of an endpoint. The first call makes the
// series, because a product may include many domains that its consumers do not call.
type salesSeries struct {
	atomic.Pointer[reqstats.Series]
}

// soldBy returns the series of a product's calls. It is nil without a product.
func (d *domain) soldBy(product string) *reqstats.Series {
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
		stats.Retire(s) // another call was faster
		return d.sold[i].Load()
	}
	if d.retired.Load() { // retireSold may have missed the series
		stats.Retire(s)
	}
	return s
}

// retireSold ends the series that soldBy has made. The domain must have retired.
func (d *domain) retireSold() {
	for i := range d.sold {
		d.proxy.cfg.Stats.Retire(d.sold[i].Load())
	}
}
