package plugin

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// This file names the limit that has rejected a request, for the client and for support.

// measureOf returns what an API's limits count, unless they have counts: requests.
func measureOf(d *config.API) config.Measure {
	switch {
	case d.Plugins.LLM != nil:
		return config.Dollars
	case slices.ContainsFunc(d.Endpoints, func(e config.Endpoint) bool {
		return e.Plugins.UsageCost != nil || slices.ContainsFunc(e.Tools(), func(t config.Tool) bool { return t.UsageCost != nil })
	}):
		return config.Units
	}
	return config.Requests
}

// Exceeded describes the limit that has rejected the request, if any. isPublic is false if the API hides its limits from clients.
// The text is valid until Reset.
func (c *Exchange) Exceeded() (limit []byte, isPublic bool) {
	if c.accounts == nil {
		return nil, false
	}
	return c.accounts.exceeded, c.accounts.showsExceeded
}

var anyBalance = quota.Limit{Prepaid: true}

// noteExceeded records the limit that a verdict blames.
func (q *usageQuota) noteExceeded(c *Exchange, v *quota.Verdict) {
	n, limit, most := c.accounts, v.By, uint64(0)
	switch {
	case v.Insufficient:
		limit = &anyBalance
	case limit == nil, !q.headers && c.Consumer == nil: // neither the client nor support would see it
		return
	case limit.IsBudget():
		if key := c.Key(); key != nil {
			most = key.Budget()
		}
	default:
		most = q.valueOf(c, v)
	}
	n.exceeded, n.showsExceeded = config.AppendExceeded(n.exceeded[:0], limit, most, q.env.measure), q.headers
}

// valueOf returns the caller's value of the limit that a verdict blames, which a plan or an individual limit may have replaced.
func (q *usageQuota) valueOf(c *Exchange, v *quota.Verdict) uint64 {
	n := c.accounts
	standings := n.charge.Standings
	if !q.headers { // n.charge.Standings stays empty, and only lends its buffer
		standings = q.env.Quota.Standings(&n.request, standings[len(standings):])
	}
	name, most := v.By.Name(), v.By.Max
	for i := range standings {
		if standings[i].Name != name {
			continue
		}
		most = standings[i].Max
		if standings[i].Scope == v.Scope { // an API and its product may both have such a limit
			break
		}
	}
	return most
}

// noteFull records the concurrency limit that has rejected a request. The limit may be nil.
func (c *Exchange) noteFull(limit *quota.Limit, isPublic bool) {
	if limit == nil {
		return
	}
	who := quotaCaller{Caller: c, request: c}
	if c.LimitScope == quota.ScopeProduct {
		who.Caller = (*productCaller)(c)
	}
	n, most := c.accounting(), who.limit(limit)
	n.exceeded, n.showsExceeded = config.AppendExceeded(n.exceeded[:0], limit, most, config.Requests), isPublic
	if c.MCP != nil {
		c.MCP.full = config.SpellLimit(limit, most)
	}
}
