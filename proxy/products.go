package proxy

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/catalog"
)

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
