package admin

import (
	"fmt"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// burstWarnings warns if a request to an API can cost more than the burst of a product's bucket, whichever of the two
// is being deployed. It is not an error, because they may be deployed one at a time.
func (n *neighbors) burstWarnings(doc *reader.Document) (warnings []config.Problem) {
	d := doc.API
	limits := d.AllLimits()
	if d.Product == nil && highestCost(d) <= 1 || d.Product != nil && leastBurst(limits, "") == 0 {
		return nil
	}
	check := func(api *config.API, product string, limits []quota.Limit) {
		if cost, burst := highestCost(api), leastBurst(limits, api.Key); burst > 0 && cost > int64(burst) {
			warnings = append(warnings, config.Problem{Path: dialectOf(doc).whole(), Message: fmt.Sprintf(
				"a request to API %q can cost %d units, but product %q has a bucket that counts cost with a burst of only %d, so such a request could never pass; raise the burst",
				api.Key, cost, product, burst)})
		}
	}
	if d.Product == nil {
		for _, product := range n.products() {
			if !product.Offer.Takes(d.Key) {
				continue
			}
			if e, ok := n.entry(product.Key); ok {
				check(d, product.Key, e.Deployed.Limits)
			}
		}
		return warnings
	}
	takes, read := d.Product.Index(), 0
	for _, other := range n.all() {
		if !isAPI(&other) || other.DeployedRevision == nil || read == maxAPIsRead || !takes(other.Key) {
			continue
		}
		read++
		if api := n.document(other.Key); api != nil {
			check(api.API, d.Key, limits)
		}
	}
	return warnings
}

// highestCost returns the most that a request to the API can take or reserve, or 0 if no route sets a cost.
func highestCost(api *config.API) (most int64) {
	for i := range api.Endpoints {
		e := &api.Endpoints[i]
		consider := func(cost *config.UsageCost) {
			if cost != nil && !e.Closed {
				most = max(most, cost.Units, cost.MaxUnits)
			}
		}
		consider(e.Plugins.UsageCost)
		for _, t := range e.Tools() {
			if !t.Closed {
				consider(t.UsageCost)
			}
		}
	}
	return most
}

// leastBurst returns the smallest burst, on any plan, of the enforced buckets that count the cost of an API's requests,
// or 0 if there is none. If api is empty, no bucket is excepted.
func leastBurst(limits []quota.Limit, api string) (least uint32) {
	for i := range limits {
		l := &limits[i]
		if !l.IsBucket() || l.Shadow || l.CountsRequests || api != "" && l.Excepts(api) {
			continue
		}
		if least == 0 || l.Burst < least {
			least = l.Burst
		}
		for _, p := range l.Plans {
			least = min(least, l.PlanBurst(p.Name))
		}
	}
	return least
}
