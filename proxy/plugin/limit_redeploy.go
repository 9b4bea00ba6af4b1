package plugin

import (
	"reflect"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// A request keeps the steps that it has started with, but may wait for a minute. This file decides whether a deploy in
// the meantime affects it.

// Route is the route that a request has matched.
type Route interface {
	// HasChanged reports whether the live configuration would treat the request differently. It may block while a
	// deploy is being published.
	HasChanged() bool
}

// TreatsAlike reports whether a request may continue on its endpoint of a, now that it would match an endpoint of a
// later deployment of the same API. Endpoints are given by their indexes.
func (a *API) TreatsAlike(e *Exchange, endpoint int, live *API, liveEndpoint int) bool {
	if e.product != nil && !e.product.treatsAlike(live.env.consumers.products[e.product.Key]) {
		return false
	}

	old, current := a.settingsFor(e, endpoint), live.settingsFor(e, liveEndpoint)
	if !asksAll(old.AllLimits(), current.AllLimits()) {
		return false
	}

	dropLimits(old)
	dropLimits(current)
	return reflect.DeepEqual(old, current)
}

// treatsAlike compares a product with its live version, which may be nil.
func (p *product) treatsAlike(live *product) bool {
	if live == nil {
		return false
	}

	relevant := live.Product
	relevant.UsagePath = p.UsagePath
	relevant.Grants = p.Grants // verifyAgain uses the live ones
	return p.Equal(relevant)
}

// settingsFor returns a shallow copy of the API without the settings that are irrelevant to a request. Listing those,
// rather than the relevant ones, keeps a new setting from being ignored.
func (a *API) settingsFor(e *Exchange, index int) *config.API {
	api := *a.from
	endpoint := a.from.Endpoints[index]
	api.Name = ""
	api.PublicURLs = nil
	api.UsagePath = ""
	api.Secrets = nil            // the settings that use them have their values
	api.Grants = config.Grants{} // verifyAgain uses the live ones
	api.KeyLifetime = config.KeyLifetime{}
	api.Plugins.Errors = nil
	api.Plugins.CORS = nil
	endpoint.RateLimitHeaders = nil

	backend := *api.Proxy(&endpoint)
	backend.Targets = slices.Clone(backend.Targets)
	api.Plugins.HTTPProxy = &backend
	endpoint.Plugins.HTTPProxy = nil
	if api.Plugins.LLM != nil && e.LLM != nil && e.LLM.request != nil {
		keepModel(&api, e.LLM.request.Model)
	}

	if endpoint.Contract == nil {
		api.Schemas = nil
	}
	if all := endpoint.Plugins.MCP; all != nil && e.MCP != nil {
		endpoint.Plugins.MCP = new(config.MCP)
		if i := all.Find(e.MCP.Tool); i >= 0 {
			endpoint.Plugins.MCP.Tools = all.Tools[i : i+1]
		}
	}

	api.Endpoints = []config.Endpoint{endpoint}
	return &api
}

// keepModel removes the prices and providers of all other models from a copy of an API.
func keepModel(api *config.API, model string) {
	settings := *api.Plugins.LLM
	_, price, priced := settings.PriceOf(model)
	settings.Wait = 0
	settings.Prices = nil
	if priced {
		settings.Prices = map[string]config.Price{model: price}
	}
	api.Plugins.LLM = &settings

	var providers []config.Target
	for _, t := range api.Plugins.HTTPProxy.Targets {
		if name, served := t.ModelName(model); served {
			t.Models = map[string]string{model: name}
			providers = append(providers, t)
		}
	}
	api.Plugins.HTTPProxy.Targets = providers
}

// asksAll reports whether steps that were built for the old limits also apply the live ones. The ledger always uses the
// live limits, but only at the stages and scopes that a step asks it about, and only with the claims that were kept.
func asksAll(old, live []quota.Limit) bool {
	for _, limit := range live {
		isAsked := slices.ContainsFunc(old, func(o quota.Limit) bool {
			return o.Endpoint == limit.Endpoint && o.AfterAuth == limit.AfterAuth && o.InFlight == limit.InFlight
		})
		if !isAsked {
			return false
		}
	}

	kept := quotaClaims(old)
	return !slices.ContainsFunc(quotaClaims(live), func(claim string) bool { return !slices.Contains(kept, claim) })
}

// dropLimits removes all limits from the result of settingsFor.
func dropLimits(api *config.API) {
	e := &api.Endpoints[0]
	api.Plugins.UsageQuota = nil
	api.Plugins.Concurrency = nil
	e.Plugins.UsageQuota = nil
	e.Plugins.Concurrency = nil

	for i := range api.Plugins.HTTPProxy.Targets {
		api.Plugins.HTTPProxy.Targets[i].Limits = nil
	}

	if e.Plugins.MCP != nil {
		e.Plugins.MCP = &config.MCP{Tools: slices.Clone(e.Tools())}
		for i := range e.Tools() {
			e.Plugins.MCP.Tools[i].UsageQuota = nil
		}
	}
}
