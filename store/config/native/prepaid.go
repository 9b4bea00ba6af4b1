package native

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// then reads whether a limit is an allowance, beyond which the consumer's balance pays.
func (p *parser) then(n *node, limit *config.Limit) {
	then := n.get("then")
	if then == nil {
		return
	}

	limit.ThenPrepaid = true
	switch {
	case p.model.Product == nil:
		p.Fail(then.Value, "can only be set on the limit of a product with prepaid: true")
	case limit.By != string(quota.ByConsumer):
		p.conflict(then.Value, "needs by: consumer, because each consumer has its own balance")
	case limit.Meter:
		p.Fail(then.Value, "can't be combined with max: unlimited, because the balance would never pay")
	case limit.Shadow:
		p.Fail(then.Value, "can't be combined with shadow, because the balance would never pay")
	case n.get("regions") != nil:
		p.Fail(then.Value, "can't be combined with regions, because a balance belongs to one cluster")
	case n.get("burst") != nil:
		p.Fail(then.Value, "can't be combined with burst; use a separate limit for the token bucket")
	}
}

// prepaid reads a product's balance settings, and checks them against its limits.
func (p *parser) prepaid(n *node, product *config.Product) {
	product.Prepaid = n.get("prepaid").isTrue()
	if low := n.get("lowBalance"); low != nil {
		product.LowBalance = uint64(low.number)
		product.LowBalanceInDollars = low.dollars
		if !product.Prepaid {
			p.conflict(low.Value, "needs prepaid: true")
		}
	}
	if count := len(product.Quotas) + len(n.get("concurrency").all()); product.Prepaid && count == config.MaxQuotaLimits {
		p.Fail(n.get("prepaid").Value, "counts as a limit, but the product already has the maximum of %d", count)
	}

	var allowances []quota.Limit
	for i, item := range n.get("limits").all() {
		if !product.Quotas[i].ThenPrepaid {
			continue
		}
		then := item.get("then")
		limit := product.Quotas[i].QuotaLimit("", "")
		if !product.Prepaid {
			p.conflict(then.Value, "needs prepaid: true on the product")
		}

		// A pattern in apis counts as excepted only if a pattern in except covers all that it could match.
		hasTwoAllowances := func(api string) bool {
			applies := func(l quota.Limit) bool { return !l.Excepts(api) }
			return applies(limit) && slices.ContainsFunc(allowances, applies)
		}
		if at := slices.IndexFunc(product.APIs, hasTwoAllowances); at >= 0 {
			p.conflict(then.Value, "is also set on an earlier limit for %s, "+
				"but at most one such limit may apply to a request; remove one, or separate them with except",
				product.APIs[at])
		}
		allowances = append(allowances, limit)
	}
}
