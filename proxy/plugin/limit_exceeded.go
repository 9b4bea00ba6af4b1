package plugin

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// This file names the limit that has rejected a request, for the client and for support.

// measureOf returns what an API's limits count, unless they have counts: requests.
func measureOf(api *config.API) config.Measure {
	hasCost := func(e config.Endpoint) bool {
		toolHasCost := func(t config.Tool) bool { return t.UsageCost != nil }
		return e.Plugins.UsageCost != nil || slices.ContainsFunc(e.Tools(), toolHasCost)
	}

	switch {
	case api.Plugins.LLM != nil:
		return config.Dollars
	case slices.ContainsFunc(api.Endpoints, hasCost):
		return config.Units
	}
	return config.Requests
}

// Exceeded describes the limit that has rejected the request, if any. isPublic is false if the API hides its limits from clients.
// The text is valid until Reset.
func (e *Exchange) Exceeded() (limit []byte, isPublic bool) {
	if e.state == nil {
		return nil, false
	}
	return e.state.accounts.exceeded, e.state.accounts.showsExceeded
}

var anyBalance = quota.Limit{Prepaid: true}

// noteExceeded records the limit that a verdict blames.
func (q *usageQuota) noteExceeded(e *Exchange, v *quota.Verdict) {
	accounts := &e.state.accounts
	limit := v.By
	value := uint64(0)
	switch {
	case v.Insufficient:
		limit = &anyBalance
	case limit == nil, !q.headers && e.Consumer == nil: // neither the client nor support would see it
		return
	case limit.IsBudget():
		if key := e.Key(); key != nil {
			value = key.Budget()
		}
	default:
		value = q.valueOf(e, v)
	}

	accounts.exceeded = config.AppendExceeded(accounts.exceeded[:0], limit, value, q.env.measure)
	accounts.showsExceeded = q.headers
}

// valueOf returns the caller's value of the limit that a verdict blames, which a plan or an individual limit may have replaced.
func (q *usageQuota) valueOf(e *Exchange, v *quota.Verdict) uint64 {
	accounts := &e.state.accounts
	standings := accounts.charge.Standings
	if !q.headers { // the charge's Standings stay empty, and only lend their buffer
		standings = q.env.Quota.Standings(&accounts.request, standings[len(standings):])
	}

	name := v.By.Name()
	value := v.By.Max
	for i := range standings {
		if standings[i].Name != name {
			continue
		}
		value = standings[i].Max
		if standings[i].Scope == v.Scope { // an API and its product may both have such a limit
			break
		}
	}
	return value
}

// noteFull records the concurrency limit that has rejected a request. The limit may be nil.
func (e *Exchange) noteFull(limit *quota.Limit, isPublic bool) {
	if limit == nil {
		return
	}

	caller := quotaCaller{Caller: e, request: e}
	if e.LimitScope == quota.ScopeProduct {
		caller.Caller = (*productCaller)(e)
	}

	accounts := e.accounting()
	value := caller.limit(limit)
	accounts.exceeded = config.AppendExceeded(accounts.exceeded[:0], limit, value, config.Requests)
	accounts.showsExceeded = isPublic
	if e.MCP != nil {
		e.MCP.full = config.SpellLimit(limit, value)
	}
}
