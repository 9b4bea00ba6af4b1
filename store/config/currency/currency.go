// Package currency works out which amounts are in dollars, and checks that no product adds dollars to plain units.
//
// Counters only hold numbers. What those mean follows from the configuration: a unit of an API with llm is a millionth of
// a dollar, and a product's limits and balances have the unit of the APIs whose cost they count.
package currency

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Index holds APIs and products that are live together. It is immutable, and a nil Index is empty.
type Index struct {
	apis map[string]*config.API
	// priced lists the names of the APIs with llm, sorted.
	priced []string
}

// With returns an index in which some APIs and products have been deployed, and others deleted.
func (x *Index) With(deployed []*config.API, deleted []string) *Index {
	next := &Index{apis: map[string]*config.API{}}
	if x != nil {
		maps.Copy(next.apis, x.apis)
	}
	for _, key := range deleted {
		delete(next.apis, key)
	}
	for _, api := range deployed {
		next.apis[api.Key] = api
	}

	for key, api := range next.apis {
		if api.Plugins.LLM != nil {
			next.priced = append(next.priced, key)
		}
	}
	slices.Sort(next.priced)
	return next
}

// API returns a live API or product, or nil.
func (x *Index) API(key string) *config.API {
	if x == nil {
		return nil
	}
	return x.apis[key]
}

// APIsOf returns the live APIs that a product includes, sorted by name.
func (x *Index) APIsOf(p *config.Product) (list []*config.API) {
	takes := p.Index()
	for _, key := range slices.Sorted(maps.Keys(x.apis)) {
		if api := x.apis[key]; api.Product == nil && takes(key) {
			list = append(list, api)
		}
	}
	return list
}

// OfCost returns the unit of the balances and key budgets of an API or product.
func (x *Index) OfCost(key string) config.Unit {
	owner := x.API(key)
	switch {
	case owner == nil:
		return config.Plain
	case owner.Plugins.LLM != nil:
		return config.Microdollars
	case owner.Product == nil:
		return config.Plain
	}
	return config.DollarsIf(statesDollars(owner.Product) || slices.ContainsFunc(x.priced, owner.Product.Includes))
}

// statesDollars reports whether a product has an amount in dollars, which decides its unit while its APIs aren't live.
func statesDollars(p *config.Product) bool {
	return p.LowBalanceInDollars || slices.ContainsFunc(p.Quotas, func(l config.Limit) bool { return l.Dollars })
}

// OfLimit returns the unit of a limit of an API or product.
func (x *Index) OfLimit(key string, l *quota.Limit) config.Unit {
	unit := x.OfCost(key).OfLimit(l)
	if unit == config.Plain || l.Prepaid || x.apis[key].Product == nil {
		return unit
	}

	p := x.apis[key].Product
	isStated := func(declared config.Limit) bool {
		return declared.Dollars && new(declared.QuotaLimit("", "")).Name() == l.Name()
	}
	isCounted := func(api string) bool { return p.Includes(api) && !l.Excepts(api) }
	return config.DollarsIf(slices.ContainsFunc(p.Quotas, isStated) || slices.ContainsFunc(x.priced, isCounted))
}

// OfName is like OfLimit, given only the limit's name. A limit that isn't live has plain units.
func (x *Index) OfName(key string, name quota.LimitName) config.Unit {
	if unit := x.OfCost(key); unit == config.Plain || name.Prepaid {
		return unit
	}
	for _, l := range x.apis[key].AllLimits() {
		if l.Name() == name {
			return x.OfLimit(key, &l)
		}
	}
	return config.Plain
}

// OfAllLimits returns dollars if all limits of an API or product are in dollars, apart from its concurrency limits.
func (x *Index) OfAllLimits(key string) config.Unit {
	if x.OfCost(key) == config.Plain {
		return config.Plain
	}
	isPlain := func(l quota.Limit) bool { return !l.InFlight && x.OfLimit(key, &l) == config.Plain }
	return config.DollarsIf(!slices.ContainsFunc(x.apis[key].AllLimits(), isPlain))
}

// IsMixed reports whether a product includes APIs with llm as well as others that have a cost.
func (x *Index) IsMixed(key string) bool {
	priced, plain := x.apisOf(key)
	return priced != nil && plain != nil
}

// apisOf returns the sorted names of a product's APIs with llm, and of its others that have a cost. It returns neither
// unless the product has something to do with dollars.
func (x *Index) apisOf(product string) (priced, plain []string) {
	if x.OfCost(product) == config.Plain || x.apis[product].Product == nil {
		return nil, nil
	}

	takes := x.apis[product].Product.Index()
	for key, api := range x.apis {
		switch {
		case !takes(key):
		case api.Plugins.LLM != nil:
			priced = append(priced, key)
		case hasCost(api):
			plain = append(plain, key)
		}
	}

	slices.Sort(priced)
	slices.Sort(plain)
	return priced, plain
}

// hasCost reports whether limits count any request to an API. A product has no endpoints, and therefore no cost.
func hasCost(api *config.API) bool {
	toolHasCost := func(t config.Tool) bool { return !t.Closed && !t.Free }
	return slices.ContainsFunc(api.Endpoints, func(e config.Endpoint) bool {
		return !e.Closed && (!e.Free || slices.ContainsFunc(e.Tools(), toolHasCost))
	})
}
