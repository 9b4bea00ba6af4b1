package convert

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// difference names a part of two configurations that differs in effect, or returns "". It ignores what the
// report lists as differences between the formats.
func difference(a, b *config.API) string {
	if !same(effectOfAPI(a), effectOfAPI(b)) || len(a.Endpoints) != len(b.Endpoints) {
		return "its general settings"
	}
	for i := range a.Endpoints {
		if !same(effectOf(a, &a.Endpoints[i]), effectOf(b, &b.Endpoints[i])) {
			return a.Endpoints[i].ID()
		}
	}
	return ""
}

// same compares two values by their JSON.
func same[T apiEffect | endpointEffect](a, b T) bool {
	encode := func(v T) string {
		raw, _ := json.Marshal(v)                           // the model always encodes
		if file, _ := source.ReadNative(raw); file != nil { // embedded JSON may use other escapes
			return emptyAsNull.Replace(file.JSON)
		}
		return string(raw)
	}
	return encode(a) == encode(b)
}

var emptyAsNull = strings.NewReplacer(":[]", ":null", ":{}", ":null")

// apiEffect and endpointEffect hold settings with inheritance and defaults resolved.
type apiEffect struct {
	Key, Name      string
	PublicURLs     []config.PublicURL
	OnlyPublicURLs bool
	Offer          *config.Offer
	PassLabels     []string
	Limits         []quota.Limit
	Methods        []bool
	Plugins        config.APIPlugins
}

type endpointEffect struct {
	ID, Route                       string
	Closed, Free, FailOpen, Headers bool
	Access                          *config.Access
	Limits                          []quota.Limit
	Plugins                         config.EndpointPlugins
	HasContract                     bool
}

func effectOfAPI(d *config.API) apiEffect {
	e := apiEffect{Key: d.Key, Name: d.Name, PublicURLs: d.PublicURLs, OnlyPublicURLs: d.OnlyPublicURLs, Offer: d.Offer()}
	if f := d.Product; f != nil {
		e.PassLabels, e.Limits = f.PassLabels, limitsOf(productQuota(f), f.Concurrency, nil)
		return e
	}
	p := &d.Plugins
	e.Limits, e.Methods = limitsOf(p.UsageQuota, p.Concurrency, nil), []bool{p.APIKey != nil, p.JWT != nil, p.HMAC != nil}
	e.Plugins = config.APIPlugins{IPACL: p.IPACL, Maintenance: p.Maintenance, HMAC: p.HMAC, JWT: p.JWT, APIKey: p.APIKey}
	if p.CORS != nil {
		e.Plugins.CORS = new(*p.CORS)
		e.Plugins.CORS.AllowedMethods = corsMethods(p.CORS)
	}
	if p.Errors == nil {
		return e
	}
	errors := *p.Errors
	statuses := map[int]int{native.QuotaExceeded: http.StatusForbidden}
	maps.Copy(statuses, errors.Statuses)
	errors.Format, errors.Statuses = cmp.Or(errors.Format, config.ErrorsToast), statuses
	e.Plugins.Errors = &errors
	return e
}

// limitsOf returns the limits at one level. For a route, base is the API's concurrency.
func limitsOf(q *config.UsageQuota, c, base *config.Concurrency) (list []quota.Limit) {
	if q != nil {
		for _, b := range q.Limits {
			b.AdmittedOnly = b.AdmittedOnly && b.By == "" // see the report
			list = append(list, b.QuotaLimit("", q.Order))
		}
	}
	if c != nil {
		for _, l := range c.Limits {
			list = append(list, l.QuotaLimit("", cmp.Or(c.OnUnavailable, cmp.Or(base, c).OnUnavailable)))
		}
	}
	return list
}

func effectOf(d *config.API, e *config.Endpoint) endpointEffect {
	api, own := &d.Plugins, &e.Plugins
	effect := endpointEffect{
		ID: e.ID(), Route: e.RouteID(), Closed: e.Closed, Free: e.Free, HasContract: e.Contract != nil,
		Headers: *cmp.Or(e.RateLimitHeaders, new(hasHeaders(api.UsageQuota) || hasHeaders(own.UsageQuota))), FailOpen: d.AdmitsUndecided(e),
		Limits: limitsOf(own.UsageQuota, own.Concurrency, api.Concurrency),
	}
	if api.APIKey != nil || api.JWT != nil || api.HMAC != nil {
		effect.Access = e.Access
	}
	backend := *d.Proxy(e)
	backend.HostHeader, backend.RewriteRedirects = cmp.Or(backend.HostHeader, config.HostOfTarget), new(backend.RewritesRedirects())
	backend.URL, backend.Targets = "", slices.Clone(backend.Servers())
	p := &effect.Plugins
	p.HTTPProxy, p.PreAPI, p.Mock, p.URIRewrite = &backend, own.PreAPI, own.Mock, cmp.Or(own.URIRewrite, api.URIRewrite)
	p.Header = cmp.Or(own.Header, &config.Header{})
	if c := own.UsageCost; c != nil && (c.Units != 1 || c.ReadsBody() || c.SettleHeader != "" || c.SettleFrom != nil) {
		p.UsageCost = c
	}
	if f := cmp.Or(own.ForwardAuth, api.ForwardAuth); f != nil && f.Asks() {
		p.ForwardAuth = &config.ForwardAuth{URL: f.URL, PassHeaders: f.PassHeaders}
	}
	if v := d.Validate(e); v != nil {
		p.Validate = &config.Validate{Body: new(v.ChecksBody()), Parameters: new(v.ChecksParameters()), Mode: cmp.Or(v.Mode, config.ValidateRefuse), LargeBodies: cmp.Or(v.LargeBodies, config.LargeRefuse)}
	}
	return effect
}
