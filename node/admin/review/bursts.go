package review

import (
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// burstWarnings warns if a request to an API can cost more than the burst of a product's bucket, whichever of the two
// is being deployed. It is not an error, because they may be deployed one at a time.
func (n *Neighbors) burstWarnings(doc *reader.Document) []config.Problem {
	path := DialectOf(doc).RootPath()
	if doc.API.Product != nil {
		return n.productBurstWarnings(path, doc.API)
	}
	return n.apiBurstWarnings(path, doc.API)
}

// apiBurstWarnings checks an API against the live products that include it.
func (n *Neighbors) apiBurstWarnings(path string, api *config.API) (warnings []config.Problem) {
	if highestCost(api) <= 1 {
		return nil
	}

	for _, product := range n.products() {
		if !product.Offer.Includes(api.Key) {
			continue
		}
		if entry, ok := n.entry(product.Key); ok {
			warnings = append(warnings, checkBurst(path, api, product.Key, entry.Deployed.Limits)...)
		}
	}
	return warnings
}

// productBurstWarnings checks a product against the live APIs that it includes.
func (n *Neighbors) productBurstWarnings(path string, product *config.API) (warnings []config.Problem) {
	limits := product.AllLimits()
	if smallestBurst(limits, "") == 0 {
		return nil
	}

	includes := product.Product.Index()
	read := 0
	for _, other := range n.all() {
		if !describe.IsAPI(&other) || other.DeployedRevision == nil || read == maxAPIsRead || !includes(other.Key) {
			continue
		}
		read++
		if doc := n.document(other.Key); doc != nil {
			warnings = append(warnings, checkBurst(path, doc.API, product.Key, limits)...)
		}
	}
	return warnings
}

// checkBurst compares an API's costs with a product's limits.
func checkBurst(path string, api *config.API, product string, limits []quota.Limit) []config.Problem {
	cost := highestCost(api)
	burst := smallestBurst(limits, api.Key)
	if burst == 0 || cost <= int64(burst) {
		return nil
	}
	return []config.Problem{describe.Problemf(path,
		"a request to API %q can cost %d units, "+
			"but product %q has a bucket that counts cost with a burst of only %d, "+
			"so such a request could never pass; raise the burst",
		api.Key, cost, product, burst)}
}

// highestCost returns the most that a request to the API can take or reserve, or 0 if no route sets a cost.
func highestCost(api *config.API) (highest int64) {
	for i := range api.Endpoints {
		e := &api.Endpoints[i]
		consider := func(cost *config.UsageCost) {
			if cost != nil && !e.Closed {
				highest = max(highest, cost.Units, cost.MaxUnits)
			}
		}

		consider(e.Plugins.UsageCost)
		for _, t := range e.Tools() {
			if !t.Closed {
				consider(t.UsageCost)
			}
		}
	}
	return highest
}

// smallestBurst returns the smallest burst, on any plan, of the enforced buckets that count the cost of an API's requests,
// or 0 if there is none. If api is empty, no bucket is excepted.
func smallestBurst(limits []quota.Limit, api string) (smallest uint32) {
	for i := range limits {
		l := &limits[i]
		excepted := api != "" && l.Excepts(api)
		if !l.IsBucket() || l.Shadow || l.CountsRequests || excepted {
			continue
		}

		if smallest == 0 || l.Burst < smallest {
			smallest = l.Burst
		}
		for _, p := range l.Plans {
			smallest = min(smallest, l.PlanBurst(p.Name))
		}
	}
	return smallest
}
