package proxy

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/route/vhost"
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
