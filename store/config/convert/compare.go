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

func effectOfAPI(api *config.API) apiEffect {
	e := apiEffect{
		Key:            api.Key,
		Name:           api.Name,
		PublicURLs:     api.PublicURLs,
		OnlyPublicURLs: api.OnlyPublicURLs,
		Offer:          api.Offer(),
	}
	if product := api.Product; product != nil {
		e.PassLabels = product.PassLabels
		e.Limits = limitsOf(productQuota(product), product.Concurrency, nil)
		return e
	}

	p := &api.Plugins
	e.Limits = limitsOf(p.UsageQuota, p.Concurrency, nil)
	e.Methods = []bool{p.APIKey != nil, p.JWT != nil, p.HMAC != nil}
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
	errors.Format = cmp.Or(errors.Format, config.ErrorsToast)
	errors.Statuses = statuses
	e.Plugins.Errors = &errors
	return e
}

// limitsOf returns the limits at one level. For a route, base is the API's concurrency.
func limitsOf(q *config.UsageQuota, c, base *config.Concurrency) (list []quota.Limit) {
	if q != nil {
		for _, l := range q.Limits {
			l.AdmittedOnly = l.AdmittedOnly && l.By == "" // see the report
			list = append(list, l.QuotaLimit("", q.Order))
		}
	}
	if c != nil {
		for _, l := range c.Limits {
			list = append(list, l.QuotaLimit("", cmp.Or(c.OnUnavailable, cmp.Or(base, c).OnUnavailable)))
		}
	}
	return list
}

func effectOf(model *config.API, e *config.Endpoint) endpointEffect {
	inherited := &model.Plugins
	declared := &e.Plugins
	effect := endpointEffect{
		ID:          e.ID(),
		Route:       e.RouteID(),
		Closed:      e.Closed,
		Free:        e.Free,
		HasContract: e.Contract != nil,
		Headers:     *cmp.Or(e.RateLimitHeaders, new(hasHeaders(inherited.UsageQuota) || hasHeaders(declared.UsageQuota))),
		FailOpen:    model.AdmitsUndecided(e),
		Limits:      limitsOf(declared.UsageQuota, declared.Concurrency, inherited.Concurrency),
	}
	if inherited.APIKey != nil || inherited.JWT != nil || inherited.HMAC != nil {
		effect.Access = e.Access
	}

	backend := *model.Proxy(e)
	backend.HostHeader = cmp.Or(backend.HostHeader, config.HostOfTarget)
	backend.RewriteRedirects = new(backend.RewritesRedirects())
	backend.Targets = slices.Clone(backend.Servers())
	backend.URL = ""

	p := &effect.Plugins
	p.HTTPProxy = &backend
	p.PreAPI = declared.PreAPI
	p.Mock = declared.Mock
	p.URIRewrite = cmp.Or(declared.URIRewrite, inherited.URIRewrite)
	p.Header = cmp.Or(declared.Header, &config.Header{})
	if c := declared.UsageCost; c != nil && (c.Units != 1 || c.ReadsBody() || c.SettleHeader != "" || c.SettleFrom != nil) {
		p.UsageCost = c
	}
	if f := cmp.Or(declared.ForwardAuth, inherited.ForwardAuth); f != nil && f.IsEnabled() {
		p.ForwardAuth = &config.ForwardAuth{URL: f.URL, PassHeaders: f.PassHeaders}
	}
	if v := model.Validate(e); v != nil {
		p.Validate = &config.Validate{
			Body:        new(v.ChecksBody()),
			Parameters:  new(v.ChecksParameters()),
			Mode:        cmp.Or(v.Mode, config.ValidateRefuse),
			LargeBodies: cmp.Or(v.LargeBodies, config.LargeRefuse),
		}
	}
	return effect
}
