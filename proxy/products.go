package proxy

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// products lists the deployed products, sorted by name.
type products []productEntry

// productEntry is a product's definition, prepared for comparing it with every API.
type productEntry struct {
	source   *config.API
	limits   []quota.Limit
	includes func(api string) bool
}

// splitProducts separates APIs from products.
func splitProducts(all []Deployment) (apis []Deployment, offers products) {
	for _, dep := range all {
		if dep.API != nil && dep.API.Product != nil {
			offers = append(offers, productEntry{source: dep.API, limits: dep.API.AllLimits(), includes: dep.API.Product.Index()})
		} else {
			apis = append(apis, dep)
		}
	}
	slices.SortFunc(offers, func(a, b productEntry) int { return strings.Compare(a.source.Key, b.source.Key) })
	return apis, offers
}

// including returns the products that include an API.
func (p products) including(api string) (list []plugin.Product) {
	for i := range p {
		if p[i].includes(api) {
			list = append(list, plugin.ProductOf(p[i].source, p[i].limits, api))
		}
	}
	return list
}

// productSeries counts the requests that one product's consumers send to an API. In the statistics, the product
// appears as an API, and each API that it includes appears as an endpoint. The series is created on first use,
// because a product may include many APIs that are never called.
type productSeries struct {
	atomic.Pointer[reqstats.Series]
}

// seriesForProduct returns the series for a product's requests, or nil if the product does not include this API.
func (a *liveAPI) seriesForProduct(product string) *reqstats.Series {
	i, ok := slices.BinarySearchFunc(a.products, product, func(p plugin.Product, key string) int {
		return strings.Compare(p.Key, key)
	})
	if !ok {
		return nil
	}
	if s := a.productStats[i].Load(); s != nil {
		return s
	}

	stats := a.proxy.cfg.Stats
	s := stats.Series(product, a.key)
	if !a.productStats[i].CompareAndSwap(nil, s) {
		stats.Retire(s) // another request won the race
		return a.productStats[i].Load()
	}
	if a.retired.Load() { // retireProductStats may have missed the series
		stats.Retire(s)
	}
	return s
}

// retireProductStats retires the series that seriesForProduct created. The API must already be retired.
func (a *liveAPI) retireProductStats() {
	for i := range a.productStats {
		a.proxy.cfg.Stats.Retire(a.productStats[i].Load())
	}
}
