package native

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// then reads whether a limit is an allowance, beyond which the consumer's balance pays.
func (p *parser) then(n *node, b *config.Limit) {
	then := n.get("then")
	if then == nil {
		return
	}
	b.ThenPrepaid = true
	switch {
	case p.model.Product == nil:
		p.Fail(then.Value, "can only be set on the limit of a product with prepaid: true")
	case b.By != string(quota.ByConsumer):
		p.conflict(then.Value, "needs by: consumer, because each consumer has its own balance")
	case b.Meter:
		p.Fail(then.Value, "can't be combined with max: unlimited, because the balance would never pay")
	case b.Shadow:
		p.Fail(then.Value, "can't be combined with shadow, because the balance would never pay")
	case n.get("regions") != nil:
		p.Fail(then.Value, "can't be combined with regions, because a balance belongs to one cluster")
	case n.get("burst") != nil:
		p.Fail(then.Value, "can't be combined with burst; use a separate limit for the token bucket")
	}
}

// prepaid reads a product's balance settings, and checks them against its limits.
func (p *parser) prepaid(n *node, f *config.Product) {
	f.Prepaid = n.get("prepaid").isTrue()
	if low := n.get("lowBalance"); low != nil {
		f.LowBalance, f.LowBalanceInDollars = uint64(low.number), low.dollars
		if !f.Prepaid {
			p.conflict(low.Value, "needs prepaid: true")
		}
	}
	if count := len(f.Quotas) + len(n.get("concurrency").all()); f.Prepaid && count == config.MaxQuotaLimits {
		p.Fail(n.get("prepaid").Value, "counts as a limit, but the product already has the maximum of %d", count)
	}
	var allowances []quota.Limit
	for i, item := range n.get("limits").all() {
		if !f.Quotas[i].ThenPrepaid {
			continue
		}
		then, limit := item.get("then"), f.Quotas[i].QuotaLimit("", "")
		if !f.Prepaid {
			p.conflict(then.Value, "needs prepaid: true on the product")
		}
		// A pattern in apis counts as excepted only if a pattern in except covers all that it could match.
		if at := slices.IndexFunc(f.APIs, func(api string) bool {
			return !limit.Excepts(api) && slices.ContainsFunc(allowances, func(earlier quota.Limit) bool { return !earlier.Excepts(api) })
		}); at >= 0 {
			p.conflict(then.Value, "is also set on an earlier limit for %s, but at most one such limit may apply to a request; remove one, or separate them with except", f.APIs[at])
		}
		allowances = append(allowances, limit)
	}
}
