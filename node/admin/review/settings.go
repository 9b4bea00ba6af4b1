package review

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// This file warns about settings that an earlier revision has and the next document lacks. For example, a
// regenerated OpenAPI document has no plugins, so deploying it would leave the API unprotected. It compares
// parsed values, so the two documents may have different formats. Limits are covered by removedQuotas.

// setting is something that an API or an endpoint may have, with its name in each format. A setting has no name
// in a format that cannot express it.
type setting struct {
	toast, native string
	// These report whether the setting is present. Either may be nil.
	ofAPI      func(*config.API) bool
	ofEndpoint func(*config.Endpoint) bool
}

// settings lists what a new revision may lose.
var settings = []setting{
	apiSetting(config.PluginIPACL, "allowIps", func(api *config.API) bool { return api.Plugins.IPACL != nil }),
	apiSetting(config.PluginMaintenance, "maintenance", func(api *config.API) bool {
		return api.Plugins.Maintenance != nil
	}),
	apiSetting(config.PluginAPIKey, "auth.apiKey", func(api *config.API) bool { return api.Plugins.APIKey != nil }),
	apiSetting("", "auth.apiKey.bearer", func(api *config.API) bool {
		return api.Plugins.APIKey != nil && api.Plugins.APIKey.Bearer
	}),
	apiSetting("", "auth.apiKey.basic", func(api *config.API) bool {
		return api.Plugins.APIKey != nil && api.Plugins.APIKey.Basic
	}),
	apiSetting("", "exclusive", func(api *config.API) bool { return api.Product != nil && api.Product.Exclusive }),
	apiSetting("", "keyLifetime", func(api *config.API) bool {
		return api.KeyLifetime.Seconds != 0 || api.KeyLifetime.Plans != nil
	}),
	apiSetting("", "auth.apiKey.query", func(api *config.API) bool {
		return api.Plugins.APIKey != nil && api.Plugins.APIKey.Query != ""
	}),
	apiSetting(config.PluginHMAC, "auth.hmac", func(api *config.API) bool { return api.Plugins.HMAC != nil }),
	apiSetting(config.PluginJWT, "auth.jwt", func(api *config.API) bool { return api.Plugins.JWT != nil }),
	apiSetting("", "auth.jwt.resource", func(api *config.API) bool { return api.Resource() != nil }),
	apiSetting(config.PluginCORS, "cors", func(api *config.API) bool { return api.Plugins.CORS != nil }),
	apiSetting(config.PluginErrors, "", func(api *config.API) bool { return api.Plugins.Errors != nil }),
	apiSetting("", "httpsOnly", func(api *config.API) bool { return api.HTTPSOnly }),
	apiSetting("", "llm", func(api *config.API) bool { return api.Plugins.LLM != nil }),
	backendSetting("balance", "balance", func(p *config.HTTPProxy) bool { return p.Balance != "" }),
	backendSetting("hashHeader", "hashHeader", func(p *config.HTTPProxy) bool { return p.HashHeader != "" }),
	backendSetting("healthCheck", "healthCheck", func(p *config.HTTPProxy) bool { return p.HealthCheck != nil }),
	backendSetting("caCertificate", "caCertificate", func(p *config.HTTPProxy) bool { return p.CACertificate != "" }),
	backendSetting("clientCertificate", "clientCertificate", func(p *config.HTTPProxy) bool {
		return p.ClientCertificate != nil
	}),
	backendSetting("hostHeader", "preserveHost", func(p *config.HTTPProxy) bool {
		return p.HostHeader == config.HostOfClient
	}),
	backendSetting("", "host", func(p *config.HTTPProxy) bool { return p.Host != "" }),
	backendSetting("", "serverName", func(p *config.HTTPProxy) bool { return p.ServerName != "" }),
	backendSetting("rewriteRedirects", "rewriteRedirects", func(p *config.HTTPProxy) bool {
		return p.RewriteRedirects != nil
	}),
	backendSetting("maxRequestBody", "maxRequestBody", func(p *config.HTTPProxy) bool { return p.MaxRequestBody != 0 }),
	backendSetting("timeoutMillis", "timeout", func(p *config.HTTPProxy) bool { return p.TimeoutMillis != 0 }),
	backendSetting("protocol", "protocol", func(p *config.HTTPProxy) bool { return p.Protocol != "" }),
	backendSetting("retries", "retries", func(p *config.HTTPProxy) bool { return p.Retries != 0 }),
	backendSetting("retryOn", "retryOn", func(p *config.HTTPProxy) bool { return p.RetryOn != nil }),
	{
		toast:      config.PluginForwardAuth,
		native:     "forwardAuth",
		ofAPI:      func(api *config.API) bool { return api.Plugins.ForwardAuth != nil },
		ofEndpoint: func(e *config.Endpoint) bool { return e.Plugins.ForwardAuth != nil },
	},
	{
		toast:      config.PluginValidate,
		native:     "validate",
		ofAPI:      func(api *config.API) bool { return api.Plugins.Validate != nil },
		ofEndpoint: func(e *config.Endpoint) bool { return e.Plugins.Validate != nil },
	},
	{
		toast:      config.PluginURIRewrite,
		native:     "rewrite",
		ofAPI:      func(api *config.API) bool { return api.Plugins.URIRewrite != nil },
		ofEndpoint: func(e *config.Endpoint) bool { return e.Plugins.URIRewrite != nil },
	},
	routeSetting(config.PluginHTTPProxy, "backend", func(e *config.Endpoint) bool { return e.Plugins.HTTPProxy != nil }),
	routeSetting(config.PluginUsageCost, "cost", func(e *config.Endpoint) bool { return e.Plugins.UsageCost != nil }),
	routeSetting(config.PluginPreAPI, "preCheck", func(e *config.Endpoint) bool { return e.Plugins.PreAPI != nil }),
	routeSetting(config.PluginHeader, "requestHeaders", func(e *config.Endpoint) bool { return e.Plugins.Header != nil }),
	routeSetting(config.PluginMCP, "mcp", func(e *config.Endpoint) bool { return e.Plugins.MCP != nil }),
	routeSetting(config.PluginMock, "respond", func(e *config.Endpoint) bool { return e.Plugins.Mock != nil }),
}

func apiSetting(toast, native string, has func(*config.API) bool) setting {
	return setting{toast: toast, native: native, ofAPI: has}
}

func routeSetting(toast, native string, has func(*config.Endpoint) bool) setting {
	return setting{toast: toast, native: native, ofEndpoint: has}
}

func backendSetting(toast, native string, has func(*config.HTTPProxy) bool) setting {
	if toast != "" {
		toast = config.PluginHTTPProxy + "." + toast
	}
	return setting{
		toast:  toast,
		native: "backend." + native,
		ofAPI: func(api *config.API) bool {
			return api.Plugins.HTTPProxy != nil && api.Plugins.LLM == nil && has(api.Plugins.HTTPProxy)
		},
	}
}

func (s *setting) inAPI(api *config.API) bool { return s.ofAPI != nil && s.ofAPI(api) }

func (s *setting) inEndpoint(e *config.Endpoint) bool { return s.ofEndpoint != nil && s.ofEndpoint(e) }

// nativeKey returns the key that configured the setting in an API, or in its endpoint e.
func (s *setting) nativeKey(api *config.API, e *config.Endpoint) string {
	switch {
	case s.toast == config.PluginIPACL && !api.Plugins.IPACL.Allow:
		return "denyIps"
	case s.toast == config.PluginHeader && len(e.Plugins.Header.RequestHeaders)+len(e.Plugins.Header.RequestEdits) == 0:
		return "responseHeaders"
	}
	return s.native
}

// parsedRevision is a parsed revision that a new document is compared with.
type parsedRevision struct {
	number uint64
	doc    *reader.Document
}

// parseEarlier parses the revisions that exist and differ from the next document. It skips unreadable ones, so
// that they don't block a deploy.
func parseEarlier(next *reader.Document, revisions ...catalog.Revision) (list []parsedRevision) {
	for _, rev := range revisions {
		repeated := len(list) > 0 && list[0].number == rev.Number
		if rev.Number == 0 || repeated {
			continue
		}
		if stored, err := rev.JSON(); err == nil && !bytes.Equal(stored, next.JSON) {
			if doc, err := formats.Parse(stored, reader.Options{}); err == nil {
				list = append(list, parsedRevision{rev.Number, doc})
			}
		}
	}
	return list
}

// settingsCheck collects the warnings about one new document.
type settingsCheck struct {
	Dialect
	next *config.API
	// endpoints holds the endpoints of next by ID.
	endpoints map[string]*config.Endpoint
	// reported holds what has been reported for a previous revision.
	reported map[settingAt]bool
	warnings []config.Problem
}

// settingAt identifies a setting of an endpoint, or of the API if endpoint is empty.
type settingAt struct{ name, endpoint string }

// lostSettings warns about the settings that the next document lacks.
func lostSettings(next *reader.Document, before []parsedRevision) []config.Problem {
	if len(before) == 0 {
		return nil
	}

	l := settingsCheck{
		Dialect:   DialectOf(next),
		next:      next.API,
		endpoints: map[string]*config.Endpoint{},
		reported:  map[settingAt]bool{},
	}
	for i := range l.next.Endpoints {
		l.endpoints[l.next.Endpoints[i].ID()] = &l.next.Endpoints[i]
	}

	for _, rev := range before {
		for i := range settings {
			l.compare(&settings[i], rev)
		}
		if l.native || rev.doc.Native {
			l.compareAccess(rev)
		}
	}
	return l.warnings
}

// markReported records a loss, and reports whether it is new.
func (l *settingsCheck) markReported(name, endpoint string) (isNew bool) {
	at := settingAt{name, endpoint}
	isNew = !l.reported[at]
	l.reported[at] = true
	return isNew
}

// compare warns if the next document lacks a setting that an earlier revision has.
func (l *settingsCheck) compare(s *setting, rev parsedRevision) {
	// In the native format, routes inherit from the API, so it doesn't matter where a setting is.
	inherits := l.native || rev.doc.Native
	if inherits && (s.native == "" || s.coversAllRoutes(l.next)) {
		return
	}

	l.compareAPI(s, rev)
	l.compareEndpoints(s, rev, inherits)
}

// coversAllRoutes reports whether the setting is on the API itself, or on each of its open endpoints.
func (s *setting) coversAllRoutes(api *config.API) bool {
	if s.inAPI(api) {
		return true
	}
	lacksSetting := func(e config.Endpoint) bool { return !e.Closed && !s.inEndpoint(&e) }
	return s.ofEndpoint != nil && len(api.Endpoints) > 0 && !slices.ContainsFunc(api.Endpoints, lacksSetting)
}

func (l *settingsCheck) compareAPI(s *setting, rev parsedRevision) {
	if !s.inAPI(rev.doc.API) || s.inAPI(l.next) {
		return
	}
	isNew := l.markReported(s.toast+s.native, "")
	if !isNew {
		return
	}

	var name, path string
	switch {
	case l.native:
		name = s.nativeKey(rev.doc.API, nil)
		path = l.root + "." + name
	case s.toast == "":
		name = s.native
		path = "$"
	default:
		name = s.toast
		path = pluginPath("$", s.toast)
	}
	l.warn(path, "revision %d has %s, but this document does not", rev.number, name)
}

func (l *settingsCheck) compareEndpoints(s *setting, rev parsedRevision, inherits bool) {
	previous := rev.doc.API
	var name string
	var ids []string
	for i := range previous.Endpoints {
		e := &previous.Endpoints[i]
		if !s.inEndpoint(e) || e.Closed {
			continue
		}

		next := l.endpoints[e.ID()]
		if inherits {
			next = l.successor(e)
			if next == nil || next.Closed {
				continue
			}
		}
		if next != nil && s.inEndpoint(next) {
			continue
		}

		isNew := l.markReported(s.toast, e.ID())
		if isNew {
			name = l.Pick(s.toast, s.nativeKey(previous, e))
			ids = append(ids, e.ID())
		}
	}

	if ids != nil {
		l.warn(l.routesPath(), "revision %d has %s at %s, but this document does not", rev.number, name, describe.List(ids))
	}
}

// successor returns the endpoint that takes over the requests of an earlier one, or nil. It only considers the
// same pattern and the catch-all.
func (l *settingsCheck) successor(e *config.Endpoint) *config.Endpoint {
	return cmp.Or(l.endpoints[e.ID()], l.endpoints[e.Pattern], l.endpoints["/**"])
}

// compareAccess warns about routes that become open to everybody, although the API's settings stay the same.
func (l *settingsCheck) compareAccess(rev parsedRevision) {
	previous := rev.doc.API
	var closed, guarded, scoped []string
	for i := range previous.Endpoints {
		e := &previous.Endpoints[i]
		next := l.successor(e)
		if next == nil || next.Closed {
			continue
		}

		isNew := l.markReported("access", e.ID())
		switch {
		case !isNew:
		case e.Closed:
			closed = append(closed, e.ID())
		case !hasAuth(l.next): // already reported for the API
		case needsCredentials(previous, e) && !needsCredentials(l.next, next):
			guarded = append(guarded, e.ID())
		case needsScopes(e) && !needsScopes(next):
			scoped = append(scoped, e.ID())
		}
	}

	report := func(protection string, ids []string) {
		if ids != nil {
			l.warn(l.routesPath(), "revision %d %s %s, unlike this document", rev.number, protection, describe.List(ids))
		}
	}
	report("does not serve", closed)
	report("requires credentials for", guarded)
	report("requires scopes for", scoped)
}

func (l *settingsCheck) warn(path, format string, args ...any) {
	l.warnings = append(l.warnings, describe.Problemf(path, format, args...))
}

func hasAuth(api *config.API) bool {
	return api.Plugins.APIKey != nil || api.Plugins.HMAC != nil || api.Plugins.JWT != nil
}

func needsCredentials(api *config.API, e *config.Endpoint) bool {
	if e.Access == nil {
		return hasAuth(api)
	}
	return len(e.Access.Ways) > 0 && !e.Access.Optional
}

func needsScopes(e *config.Endpoint) bool {
	return e.Access != nil && slices.ContainsFunc(e.Access.Ways, func(w config.Way) bool { return len(w.Scopes) > 0 })
}
