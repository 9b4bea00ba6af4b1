package admin

import (
	"maps"
	"slices"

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
func (c *customer) attempts() (list []attempt) {
	var destinations []destination
	for _, d := range c.apis {
		destinations = append(destinations, destinationsOf(d)...)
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

func (c *customer) validKeys() (list []*catalog.Key) {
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
func destinationsOf(d *config.API) (list []destination) {
	plain := map[[2]uint64]bool{}
	for i := range d.Endpoints {
		e := &d.Endpoints[i]
		if e.Closed || e.Free || e.Access != nil && len(e.Access.Ways) == 0 {
			continue
		}
		least, usual := reservations(e.Plugins.UsageCost)
		if p := &e.Plugins; p.UsageQuota == nil && p.Concurrency == nil && p.HTTPProxy == nil && p.Mock == nil && !e.ShowsUsage && requiredScopes(e) == nil {
			if plain[[2]uint64{least, usual}] {
				continue
			}
			plain[[2]uint64{least, usual}] = true
		}
		to := destination{api: d.Key, endpoint: e, cost: least}
		if e.Plugins.Mock == nil && !e.ShowsUsage {
			to.backend = d.Proxy(e)
		}
		list = append(list, to)
		if d.Plugins.LLM != nil {
			list = append(list, to.perModel(d.Plugins.LLM)...)
		} else if usual > least {
			to.cost, to.byDefault = usual, true
			list = append(list, to)
		}
	}
	if list == nil {
		return []destination{{api: d.Key, cost: 1}}
	}
	return list
}

// reservations returns the least that a request can reserve, and what it reserves if its body states no size or model.
func reservations(cost *config.UsageCost) (least, usual uint64) {
	switch {
	case cost == nil:
		return 1, 1
	case len(cost.UnitsFrom) == 0 && len(cost.ModelWeights) == 0:
		return uint64(max(cost.Units, 1)), uint64(max(cost.Units, 1))
	}
	return 1, max(min(weighted(cost.Units, cost.ModelWeight("")), uint64(cost.MaxUnits)), 1)
}

func weighted(n int64, weight config.Decimal) uint64 {
	return uint64(float64(n) * float64(weight) / float64(config.One))
}

// perModel returns a destination for each model that the route serves, priced at the model's longest output.
func (to destination) perModel(llm *config.LLM) (list []destination) {
	for _, model := range slices.Sorted(maps.Keys(llm.Prices)) {
		price := llm.Prices[model]
		to.model, to.cost = model, weighted(price.MaxOutput, price.Output)
		if to.cost > 1 && to.targets() != nil {
			list = append(list, to)
		}
	}
	return list
}

// targets returns the names of the backends that can serve the destination, as they appear in metrics.
func (to *destination) targets() (names []string) {
	if to.backend == nil {
		return nil
	}
	all := to.backend.Servers()
	for i := range all {
		if all[i].Share() > 0 && (to.model == "" || all[i].MayServe(to.model)) {
			names = append(names, targetLabel(all, i))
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
		return "a request to " + some(d.models) + " without a token limit, which reserves at least " + config.Microdollars.FormatInProse(d.cost)
	case d.byDefault:
		return "a request that reserves the default of " + unit.FormatInProse(d.cost)
	}
	return "a request that costs " + unit.FormatInProse(d.cost)
}
