package support

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// This file lists the kinds of request that a consumer could make, and what each of them reserves.

// destination stands for the requests to an API that the gateway treats alike.
type destination struct {
	api string
	// endpoint is nil if the API is outside the token's scope, or has only free and public routes.
	endpoint *config.Endpoint
	// backend is nil if the gateway responds by itself.
	backend *config.HTTPProxy
	// cost is the least that these requests reserve.
	cost uint64
	// byDefault is true for the requests whose body could state a lower cost, but doesn't.
	byDefault bool
	// model is an entry of the price list, and is set for the requests to it that have no token limit.
	model string
}

// attempt is a kind of request. Its key is nil if it has a token or no valid credentials.
type attempt struct {
	*destination
	key *catalog.Key
}

// attempts lists the kinds of request that the consumer could make. There is always at least one.
func (c *Customer) attempts() (list []attempt) {
	var destinations []destination
	for _, api := range c.apis {
		destinations = append(destinations, destinationsOf(api)...)
	}
	for _, name := range c.hidden {
		destinations = append(destinations, destination{api: name, cost: 1})
	}
	if destinations == nil {
		destinations = []destination{{cost: 1}}
	}

	keys := c.validKeys()
	if keys == nil || c.hasToken() {
		keys = append(keys, nil)
	}

	for i := range destinations {
		for _, k := range keys {
			list = append(list, attempt{&destinations[i], k})
		}
	}
	return list
}

func (c *Customer) validKeys() (list []*catalog.Key) {
	for i := range c.Keys {
		if !c.Keys[i].Expires().Passed(c.now) {
			list = append(list, &c.Keys[i])
		}
	}
	return list
}

// destinationsOf returns an API's routes, apart from the closed, free and public ones. Routes without their own limits,
// scopes or backends share their destinations if they cost the same. A route whose cost depends on the request has one
// destination for the cheapest request, and others for the requests that leave their size open, as most clients do.
func destinationsOf(api *config.API) (list []destination) {
	type costs struct{ minimum, usual uint64 }
	seen := map[costs]bool{} // among the plain routes
	for i := range api.Endpoints {
		e := &api.Endpoints[i]
		isPublic := e.Access != nil && len(e.Access.Ways) == 0
		if e.Closed || e.Free || isPublic {
			continue
		}

		minimum, usual := reservations(e.Plugins.UsageCost)
		if isPlainRoute(e) {
			if seen[costs{minimum, usual}] {
				continue
			}
			seen[costs{minimum, usual}] = true
		}

		dest := destination{api: api.Key, endpoint: e, cost: minimum}
		if e.Plugins.Mock == nil && !e.ShowsUsage {
			dest.backend = api.Proxy(e)
		}
		list = append(list, dest)
		if api.Plugins.LLM != nil {
			list = append(list, dest.perModel(api.Plugins.LLM)...)
		} else if usual > minimum {
			dest.cost = usual
			dest.byDefault = true
			list = append(list, dest)
		}
	}
	if list == nil {
		return []destination{{api: api.Key, cost: 1}}
	}
	return list
}

// isPlainRoute reports whether a route has no limits, backend or scopes apart from its API's.
func isPlainRoute(e *config.Endpoint) bool {
	p := &e.Plugins
	hasLimits := p.UsageQuota != nil || p.Concurrency != nil
	usesAPIBackend := p.HTTPProxy == nil && p.Mock == nil && !e.ShowsUsage
	return !hasLimits && usesAPIBackend && requiredScopes(e) == nil
}

// reservations returns the least that a request can reserve, and what it reserves if its body states no size or model.
func reservations(cost *config.UsageCost) (minimum, usual uint64) {
	switch {
	case cost == nil:
		return 1, 1
	case len(cost.UnitsFrom) == 0 && len(cost.ModelWeights) == 0:
		fixed := uint64(max(cost.Units, 1))
		return fixed, fixed
	}

	usual = min(weighted(cost.Units, cost.ModelWeight("")), uint64(cost.MaxUnits))
	return 1, max(usual, 1)
}

func weighted(n int64, weight config.Decimal) uint64 {
	return uint64(float64(n) * float64(weight) / float64(config.One))
}

// perModel returns a destination for each model that the route serves, priced at the model's longest output.
func (d destination) perModel(llm *config.LLM) (list []destination) {
	for _, model := range slices.Sorted(maps.Keys(llm.Prices)) {
		price := llm.Prices[model]
		d.model = model
		d.cost = weighted(price.MaxOutput, price.Output)
		if d.cost > 1 && d.targets() != nil {
			list = append(list, d)
		}
	}
	return list
}

// targets returns the names of the backends that can serve the destination, as they appear in metrics.
func (d *destination) targets() (names []string) {
	if d.backend == nil {
		return nil
	}
	all := d.backend.Servers()
	for i := range all {
		if all[i].Share() > 0 && (d.model == "" || all[i].MayServe(d.model)) {
			names = append(names, describe.TargetLabel(all, i))
		}
	}
	return names
}

// demand describes the requests that an obstacle blocks by the cheapest of them. Its cost is 0 if there are none.
type demand struct {
	destination
	// models lists all blocked models.
	models []string
}

func cheapest(attempts []attempt, blocks func(attempt) bool) (d demand) {
	for _, a := range attempts {
		if !blocks(a) {
			continue
		}
		if d.cost == 0 || a.cost < d.cost {
			d.destination = *a.destination
		}
		if a.model != "" {
			d.models = append(d.models, a.model)
		}
	}

	slices.Sort(d.models)
	d.models = slices.Compact(d.models)
	return d
}

// describe completes a sentence such as "The limit is too low for".
func (d demand) describe(unit config.Unit) string {
	switch {
	case d.model != "":
		cost := config.Microdollars.FormatInProse(d.cost)
		return "a request to " + describe.List(d.models) + " without a token limit, which reserves at least " + cost
	case d.byDefault:
		return "a request that reserves the default of " + unit.FormatInProse(d.cost)
	}
	return "a request that costs " + unit.FormatInProse(d.cost)
}
