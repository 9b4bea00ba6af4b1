package convert

import (
	"cmp"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
)

// writer writes one API or product.
type writer struct {
	model        *config.API
	requireHTTPS bool
	// variables describes the environment variables that replace masked secrets. If it is nil, they stay masked.
	variables map[string]string
}

// api writes an API, given the value of its openapi key.
func (w *writer) api(spec value) value {
	api := w.model
	plugins := &w.model.Plugins

	var o object
	o.putIf(api.Name != api.Key, "title", text(api.Name))
	o.putIf(api.PublicURLs != nil, "urls", list(append(api.PublicURLStrings(), "/"+api.Key), text))
	o.put("openapi", spec)
	o.put("backend", w.backend(plugins.HTTPProxy, &config.HTTPProxy{}, ""))

	o.putIf(w.requireHTTPS && isHTTPSOnly(api), "httpsOnly", boolean(true))
	if acl := plugins.IPACL; acl != nil {
		ips := list(acl.IPList, func(in config.IPIn) value { return text(in.IP) })
		o.putIf(acl.Allow, "allowIps", ips)
		o.putIf(!acl.Allow, "denyIps", ips)
	}
	o.put("cors", cors(plugins.CORS))
	if m := plugins.Maintenance; m != nil {
		response := response(m.Response)
		response.put("enabled", boolean(m.Enabled))
		o.put("maintenance", response.json())
	}
	o.put("errors", errorFormat(plugins.Errors))
	o.put("auth", w.auth())

	putLimits(&o, plugins.UsageQuota, plugins.Concurrency)
	limits, inFlight := failsOpen(plugins.UsageQuota, plugins.Concurrency, false, false)
	o.putIf(limits || inFlight, "failOpen", failOpen(limits, inFlight))
	o.put("rateLimitHeaders", boolean(hasHeaders(plugins.UsageQuota)))

	o.putIf(plugins.ForwardAuth != nil && plugins.ForwardAuth.IsEnabled(), "forwardAuth", forwardAuth(plugins.ForwardAuth))
	o.put("validate", validate(plugins.Validate))
	o.put("rewrite", rewrite(plugins.URIRewrite))
	o.put("routes", w.routes())
	return o.json()
}

func isHTTPSOnly(api *config.API) bool { return slices.Equal(api.Schemes, []string{"https"}) }

// routes writes a route for each endpoint with its own settings. A route that ends in /** also names the
// operations below it, so those get a route too, which keeps them as they were.
func (w *writer) routes() value {
	endpoints := w.model.Endpoints
	routes := make([]object, len(endpoints))
	var wide []int
	for i := range endpoints {
		routes[i] = w.route(&endpoints[i])
		if routes[i].keys != nil && strings.HasSuffix(endpoints[i].Pattern, "/**") {
			wide = append(wide, i)
		}
	}

	var all object
	for i := range endpoints {
		e := &endpoints[i]
		route := routes[i]
		needed := route.keys != nil
		for _, j := range wide {
			if endpoints[j].Method != e.Method || !native.Names(endpoints[j].Pattern, e.Pattern) {
				continue
			}

			needed = true
			optOut := func(key string, v value) { route.putIf(routes[j].has(key) && !route.has(key), key, v) }
			optOut("cost", number(1))
			optOut("preCheck", text("none"))
			optOut("forwardAuth", cmp.Or(forwardAuth(w.model.Plugins.ForwardAuth), text("none")))
		}
		all.putIf(needed, e.ID(), route.json())
	}
	return all.optional()
}

func (w *writer) route(e *config.Endpoint) (o object) {
	inherited := &w.model.Plugins
	plugins := &e.Plugins
	if plugins.HTTPProxy != nil {
		o.put("backend", w.backend(plugins.HTTPProxy, inherited.HTTPProxy, e.ID()+" "))
	}

	putLimits(&o, plugins.UsageQuota, plugins.Concurrency)
	apiLimits, apiInFlight := failsOpen(inherited.UsageQuota, inherited.Concurrency, false, false)
	limits, inFlight := failsOpen(plugins.UsageQuota, plugins.Concurrency, apiLimits, apiInFlight)
	o.putIf(limits != apiLimits || inFlight != apiInFlight, "failOpen", failOpen(limits, inFlight))
	o.putIf(hasHeaders(plugins.UsageQuota) && !hasHeaders(inherited.UsageQuota), "rateLimitHeaders", boolean(true))
	o.put("cost", cost(plugins.UsageCost))

	o.put("forwardAuth", forwardAuth(plugins.ForwardAuth))
	if pre := plugins.PreAPI; pre != nil {
		var check object
		check.put("url", text(pre.URL))
		check.putIf(pre.Method != http.MethodGet, "method", text(pre.Method))
		check.putIf(pre.TimeoutMillis != 0, "timeout", duration(pre.TimeoutMillis))
		o.put("preCheck", check.short("url"))
	}

	o.put("validate", validate(plugins.Validate))
	o.put("rewrite", rewrite(plugins.URIRewrite))
	if h := plugins.Header; h != nil {
		o.put("requestHeaders", sorted(h.RequestHeaders, text))
		o.put("responseHeaders", sorted(h.ResponseHeaders, text))
	}
	if plugins.Mock != nil {
		response := response(plugins.Mock.Response)
		o.put("respond", response.json())
	}
	return o
}

// sorted writes a map in the order of its keys, and leaves an empty one out.
func sorted[V any](m map[string]V, write func(V) value) value {
	var o object
	for _, key := range slices.Sorted(maps.Keys(m)) {
		o.put(key, write(m[key]))
	}
	return o.optional()
}

// backend writes the settings in which b differs from base. The owner is the prefix of a secret's description.
func (w *writer) backend(b, base *config.HTTPProxy, owner string) value {
	var o object
	if !reflect.DeepEqual(b.Servers(), base.Servers()) {
		o.put("url", optionalText(b.URL))
		o.put("targets", optionalList(b.Targets, func(t config.Target) value {
			var target object
			target.put("url", text(t.URL))
			target.putIf(t.Weight != nil, "weight", number(t.Share()))
			return target.short("url")
		}))
	}
	if b.Balance != base.Balance || b.HashHeader != base.HashHeader {
		o.put("balance", text(b.Balance))
		o.put("hashHeader", optionalText(b.HashHeader))
	}

	if h := b.HealthCheck; !reflect.DeepEqual(h, base.HealthCheck) {
		var check object
		check.put("path", optionalText(h.Path))
		check.putIf(h.GRPC, "grpc", boolean(true))
		check.put("service", optionalText(h.Service))
		check.putIf(h.IntervalSeconds != 0, "interval", duration(1000*h.IntervalSeconds))
		check.putIf(h.TimeoutMillis != 0, "timeout", duration(h.TimeoutMillis))
		o.put("healthCheck", check.short("path"))
	}

	o.putIf(b.TimeoutMillis != base.TimeoutMillis, "timeout", duration(b.TimeoutMillis))
	o.putIf(b.Retries != base.Retries, "retries", number(b.Retries))
	o.putIf(!slices.Equal(b.RetryOn, base.RetryOn), "retryOn", list(b.RetryOn, number))
	o.putIf(b.Protocol != base.Protocol, "protocol", text(b.Protocol))
	o.putIf(b.MaxRequestBody != base.MaxRequestBody, "maxRequestBody", text(native.FormatSize(b.MaxRequestBody)))
	preserve := b.HostHeader == config.HostOfClient
	o.putIf(preserve != (base.HostHeader == config.HostOfClient), "preserveHost", boolean(preserve))
	o.putIf(b.RewritesRedirects() != base.RewritesRedirects(), "rewriteRedirects", boolean(b.RewritesRedirects()))

	o.putIf(b.CACertificate != base.CACertificate, "caCertificate", text(b.CACertificate))
	if c := b.ClientCertificate; !reflect.DeepEqual(c, base.ClientCertificate) {
		var pair object
		pair.put("certificate", text(c.Certificate))
		pair.put("key", w.secret(c.Key, owner+"client key"))
		o.put("clientCertificate", pair.json())
	}

	if o.keys == nil {
		return ""
	}
	return o.short("url")
}

func (w *writer) auth() value {
	plugins := &w.model.Plugins
	var o object
	if k := plugins.APIKey; k != nil {
		var key object
		key.put("header", optionalText(k.Header))
		o.put("apiKey", key.json())
	}
	if j := plugins.JWT; j != nil {
		o.put("jwt", w.jwt(j))
	}
	if h := plugins.HMAC; h != nil {
		var hmac object
		hmac.put("secretKey", w.secret(h.SecretKey, "HMAC secret"))
		hmac.putIf(h.ClockSkew == 0, "clockSkew", text("none"))
		hmac.putIf(h.ClockSkew != 0, "clockSkew", duration(1000*h.ClockSkew))
		hmac.putIf(h.SingleUse, "singleUse", boolean(true))
		o.put("hmac", hmac.json())
	}

	switch {
	case o.keys == nil:
	case slices.ContainsFunc(w.model.Endpoints, func(e config.Endpoint) bool { return e.Access != nil }):
		o.put("require", text("openapi"))
	case len(o.keys) == 2:
		o.put("require", text(strings.Join(o.keys, " and ")))
	case o.json() == `{"apiKey":{}}`:
		return text("apiKey")
	}
	return o.optional()
}

func (w *writer) jwt(j *config.JWT) value {
	var o object
	defaultSkew := int64(config.DefaultTokenSkew)
	switch {
	case j.SecretKey != "":
		o.put("secretKey", w.secret(j.SecretKey, "JWT secret"))
		o.put("issuer", optionalText(j.Issuer))
		o.put("audience", optionalList(j.Audience, text))
		defaultSkew = 0
	case j.Providers != nil:
		o.put("providers", list(j.Providers, func(t config.Provider) value {
			provider := provider(t)
			return provider.json()
		}))
	default:
		o = provider(j.Provider)
	}

	o.putIf(j.ClockSkew != defaultSkew, "clockSkew", duration(1000*j.ClockSkew))
	if in, name, ok := strings.Cut(j.From, ":"); ok {
		o.put(in, text(name))
	}
	o.put("claimHeaders", sorted(j.ClaimHeaders, text))
	o.put("scopeClaims", optionalList(j.ScopeClaims, text))
	return o.json()
}

func provider(t config.Provider) (o object) {
	o.put("issuer", optionalText(t.Issuer))
	o.put("audience", cmp.Or(optionalList(t.Audience, text), text("any")))
	o.put("jwksUrl", optionalText(t.JWKSURL))
	o.put("keys", value(native.Escape(string(t.Keys))))
	return o
}

// corsMethods returns the methods that a CORS configuration allows.
func corsMethods(c *config.CORS) []string {
	if len(c.AllowedMethods) == 0 {
		return []string{"GET", "HEAD", "POST"}
	}
	return c.AllowedMethods
}

func cors(c *config.CORS) value {
	if c == nil {
		return ""
	}
	var o object
	o.put("origins", list(c.AllowedOrigins, text))
	o.put("methods", list(corsMethods(c), text))
	o.put("headers", list(c.AllowedHeaders, text))
	o.put("exposeHeaders", list(c.ExposedHeaders, text))
	o.putIf(c.MaxCredentialsAge != 0, "maxAge", duration(1000*c.MaxCredentialsAge))
	o.putIf(c.AllowCredentials, "credentials", boolean(true))
	return o.json()
}

func errorFormat(e *config.Errors) value {
	if e == nil {
		return text(config.ErrorsToast)
	}

	var o object
	o.putIf(e.Body == nil, "format", text(cmp.Or(e.Format, config.ErrorsToast)))
	o.put("body", value(native.Escape(string(e.Body))))

	statuses := map[string]int{}
	for code, status := range e.Statuses {
		statuses[string(number(code))] = status
	}
	if e.Body != nil || e.Format == config.ErrorsProblem {
		code := string(number(native.QuotaExceeded))
		statuses[code] = cmp.Or(statuses[code], http.StatusForbidden)
		if statuses[code] == http.StatusTooManyRequests {
			delete(statuses, code)
		}
	}
	o.put("statuses", sorted(statuses, number))

	// Customized errors make CORS expose Retry-After, even if they look like the default ones.
	o.putIf(o.short("format") == text(config.ErrorsToast), "statuses", "{}")
	return o.short("format")
}

func response(r config.Response) (o object) {
	o.put("status", number(r.StatusCode))
	o.put("headers", sorted(r.Headers, text))
	o.put("body", optionalText(r.Body))
	return o
}

func forwardAuth(f *config.ForwardAuth) value {
	switch {
	case f == nil:
		return ""
	case !f.IsEnabled():
		return text("none")
	}
	var o object
	o.put("url", text(f.URL))
	o.put("passHeaders", optionalList(f.PassHeaders, text))
	return o.short("url")
}

func validate(v *config.Validate) value {
	switch {
	case v == nil:
		return ""
	case !v.ChecksBody() && !v.ChecksParameters():
		return boolean(false)
	}

	var o object
	o.putIf(!v.ChecksBody(), "body", boolean(false))
	o.putIf(!v.ChecksParameters(), "parameters", boolean(false))
	o.putIf(v.Mode == config.ValidateReport, "mode", text(v.Mode))
	o.putIf(v.LargeBodies == config.LargePass, "largeBodies", text(v.LargeBodies))
	if o.keys == nil {
		return boolean(true)
	}
	return o.short("mode")
}

func rewrite(r *config.URIRewrite) value {
	if r == nil {
		return ""
	}
	var o object
	o.put("from", text(r.URIPattern))
	o.put("to", text(r.RewriteURI))
	return o.json()
}
