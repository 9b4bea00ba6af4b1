package native

import (
	"cmp"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// isFree reports whether a cost is the shorthand 0, which has no equivalent among the keys.
func isFree(cost *node) bool { return cost != nil && spelledAs(cost.Value) == "0" }

// cost reads what a request costs. It returns nil for one unit whatever the response, and for none. The outer cost is
// the one that it replaces, or nil. Its statuses still apply, so that a route's own price doesn't charge for errors again.
func (p *parser) cost(n *node, outer *config.UsageCost) *config.UsageCost {
	if n == nil || isFree(n) {
		return nil
	}

	reserve := n.get("reserve")
	c := &config.UsageCost{
		UnitsFrom:    p.BodyPointers(reserve.get("from").values(), map[string]bool{}),
		UnitsWeight:  p.decimal(reserve.get("weight"), 0, reader.MaxCostWeight),
		UnitsPerByte: p.decimal(reserve.get("perByte"), 0, reader.MaxPerByte),
		MaxUnits:     reserve.get("max").numberOr(0),
		IncludeUsage: n.get("includeUsage").isTrue(),
		Statuses:     p.statuses(n.get("statuses")),
	}
	if c.Statuses == nil && outer != nil {
		c.Statuses = outer.Statuses
	}

	p.needs(reserve, "weight", "from")
	c.Units = 1
	if c.UnitsFrom != nil { // a request that doesn't state its size could be of any size
		c.Units = c.MaxUnits
	}
	c.Units = reserve.get("default").numberOr(c.Units)

	if models := n.get("models"); models != nil {
		c.ModelFrom = config.DefaultModelFrom
		c.ModelWeights = p.ModelWeights(models.get("weights").fields())
		if from := models.get("from"); from != nil {
			c.ModelFrom = p.BodyPointer(from.Value)
		}
	}

	if maxNode := reserve.get("max"); maxNode == nil && c.ReadsBody() {
		p.Fail(cmp.Or(reserve, n).Value, "needs reserve.max, the number of units to reserve for a request body that can't be read")
	} else if maxNode != nil && c.MaxUnits < c.Units {
		p.Fail(maxNode.Value, "is less than the default reservation of %d", c.Units)
	}

	p.charge(n.get("charge"), c)
	if c.IncludeUsage && c.SettleFrom == nil {
		p.Fail(n.get("includeUsage").Value, "needs a charge that says where the response body reports the usage")
	}

	isDefault := c.Units == 1 && n.get("charge") == nil && !c.ReadsBody() && c.ModelFrom == "" && c.Statuses == nil
	if isDefault {
		return nil
	}
	return c
}

func (p *parser) decimal(n *node, low, high int64) *config.Decimal {
	if n == nil {
		return nil
	}
	return p.Decimal(n.Value, low, high)
}

// charge reads where the response reports the actual cost.
func (p *parser) charge(n *node, c *config.UsageCost) {
	seen := map[string]bool{}
	for _, item := range n.all() {
		from := item.get("from")
		name, isHeader := strings.CutPrefix(from.all()[0].text, chargeHeader)
		switch {
		case !isHeader:
			weight := p.decimal(item.get("weight"), -reader.MaxCostWeight, reader.MaxCostWeight)
			c.SettleFrom = append(c.SettleFrom, config.Settlement{At: p.BodyPointers(from.values(), seen), Weight: weight})
		case len(n.all()) > 1 || !isScalar(item.Value):
			p.Fail(item.Value, "a header must be the only charge, without a weight: write charge: header:NAME")
		case !reader.IsToken(name):
			p.Fail(item.Value, "needs a header name after the colon, as in header:X-Usage-Units")
		default:
			c.SettleHeader = name
		}
	}
}

// checkCost reports a cost that exceeds a limit, which would reject every request.
func (p *parser) checkCost(n *node, c *config.UsageCost, q *config.UsageQuota) {
	if c == nil || q == nil {
		return
	}

	p.checkCostStatuses(n, c, q)
	for _, declared := range q.Limits {
		limit := declared.QuotaLimit("", "")
		highest := limit.HighestMax()
		switch {
		case declared.Shadow || declared.CountsRequests:
		case limit.IsBucket():
			burst := declared.Burst
			for _, planBurst := range declared.PlanBursts {
				burst = min(burst, planBurst)
			}
			if cost := max(c.Units, c.MaxUnits); cost > int64(burst) {
				p.conflict(n.Value, "can be %d units, but a bucket that counts cost has a burst of only %d, "+
					"so such a request could never pass; raise the burst",
					cost, burst)
				return
			}
		case uint64(c.Units) > highest && n.get("reserve").get("default") != nil:
			p.conflict(n.Value, "reserves %d units, but a limit allows only %d, so no request could pass; "+
				"if that limit is meant for requests, give it counts: requests",
				c.Units, highest)
			return
		case uint64(c.MaxUnits) > highest:
			p.Warn(n.get("reserve").get("max").Value, "is more than a limit of %d allows, "+
				"so a request whose size is unknown can never pass",
				highest)
			return
		}
	}
}
