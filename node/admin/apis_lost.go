package admin

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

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
	{config.PluginIPACL, "allowIps", func(d *config.API) bool { return d.Plugins.IPACL != nil }, nil},
	{config.PluginMaintenance, "maintenance", func(d *config.API) bool { return d.Plugins.Maintenance != nil }, nil},
	{config.PluginAPIKey, "auth.apiKey", func(d *config.API) bool { return d.Plugins.APIKey != nil }, nil},
	{"", "auth.apiKey.bearer", func(d *config.API) bool { return d.Plugins.APIKey != nil && d.Plugins.APIKey.Bearer }, nil},
	{"", "auth.apiKey.basic", func(d *config.API) bool { return d.Plugins.APIKey != nil && d.Plugins.APIKey.Basic }, nil},
	{"", "exclusive", func(d *config.API) bool { return d.Product != nil && d.Product.Exclusive }, nil},
	{"", "keyLifetime", func(d *config.API) bool { return d.KeyLifetime.Seconds != 0 || d.KeyLifetime.Plans != nil }, nil},
	{"", "auth.apiKey.query", func(d *config.API) bool { return d.Plugins.APIKey != nil && d.Plugins.APIKey.Query != "" }, nil},
	{config.PluginHMAC, "auth.hmac", func(d *config.API) bool { return d.Plugins.HMAC != nil }, nil},
	{config.PluginJWT, "auth.jwt", func(d *config.API) bool { return d.Plugins.JWT != nil }, nil},
	{"", "auth.jwt.resource", func(d *config.API) bool { return d.Resource() != nil }, nil},
	{config.PluginCORS, "cors", func(d *config.API) bool { return d.Plugins.CORS != nil }, nil},
	{config.PluginErrors, "", func(d *config.API) bool { return d.Plugins.Errors != nil }, nil},
	{"", "httpsOnly", func(d *config.API) bool { return d.HTTPSOnly }, nil},
	{"", "llm", func(d *config.API) bool { return d.Plugins.LLM != nil }, nil},
	backendField("balance", "balance", func(p *config.HTTPProxy) bool { return p.Balance != "" }),
	backendField("hashHeader", "hashHeader", func(p *config.HTTPProxy) bool { return p.HashHeader != "" }),
	backendField("healthCheck", "healthCheck", func(p *config.HTTPProxy) bool { return p.HealthCheck != nil }),
	backendField("caCertificate", "caCertificate", func(p *config.HTTPProxy) bool { return p.CACertificate != "" }),
	backendField("clientCertificate", "clientCertificate", func(p *config.HTTPProxy) bool { return p.ClientCertificate != nil }),
	backendField("hostHeader", "preserveHost", func(p *config.HTTPProxy) bool { return p.HostHeader == config.HostOfClient }),
	backendField("", "host", func(p *config.HTTPProxy) bool { return p.Host != "" }),
	backendField("", "serverName", func(p *config.HTTPProxy) bool { return p.ServerName != "" }),
	backendField("rewriteRedirects", "rewriteRedirects", func(p *config.HTTPProxy) bool { return p.RewriteRedirects != nil }),
	backendField("maxRequestBody", "maxRequestBody", func(p *config.HTTPProxy) bool { return p.MaxRequestBody != 0 }),
	backendField("timeoutMillis", "timeout", func(p *config.HTTPProxy) bool { return p.TimeoutMillis != 0 }),
	backendField("protocol", "protocol", func(p *config.HTTPProxy) bool { return p.Protocol != "" }),
	backendField("retries", "retries", func(p *config.HTTPProxy) bool { return p.Retries != 0 }),
	backendField("retryOn", "retryOn", func(p *config.HTTPProxy) bool { return p.RetryOn != nil }),
	{config.PluginForwardAuth, "forwardAuth", func(d *config.API) bool { return d.Plugins.ForwardAuth != nil },
		func(e *config.Endpoint) bool { return e.Plugins.ForwardAuth != nil }},
	{config.PluginValidate, "validate", func(d *config.API) bool { return d.Plugins.Validate != nil },
		func(e *config.Endpoint) bool { return e.Plugins.Validate != nil }},
	{config.PluginURIRewrite, "rewrite", func(d *config.API) bool { return d.Plugins.URIRewrite != nil },
		func(e *config.Endpoint) bool { return e.Plugins.URIRewrite != nil }},
	{config.PluginHTTPProxy, "backend", nil, func(e *config.Endpoint) bool { return e.Plugins.HTTPProxy != nil }},
	{config.PluginUsageCost, "cost", nil, func(e *config.Endpoint) bool { return e.Plugins.UsageCost != nil }},
	{config.PluginPreAPI, "preCheck", nil, func(e *config.Endpoint) bool { return e.Plugins.PreAPI != nil }},
	{config.PluginHeader, "requestHeaders", nil, func(e *config.Endpoint) bool { return e.Plugins.Header != nil }},
	{config.PluginMCP, "mcp", nil, func(e *config.Endpoint) bool { return e.Plugins.MCP != nil }},
	{config.PluginMock, "respond", nil, func(e *config.Endpoint) bool { return e.Plugins.Mock != nil }},
}

func backendField(toast, native string, has func(*config.HTTPProxy) bool) setting {
	if toast != "" {
		toast = config.PluginHTTPProxy + "." + toast
	}
	return setting{toast: toast, native: "backend." + native,
		ofAPI: func(d *config.API) bool {
			return d.Plugins.HTTPProxy != nil && d.Plugins.LLM == nil && has(d.Plugins.HTTPProxy)
		}}
}

func (s *setting) inAPI(d *config.API) bool { return s.ofAPI != nil && s.ofAPI(d) }

func (s *setting) inEndpoint(e *config.Endpoint) bool { return s.ofEndpoint != nil && s.ofEndpoint(e) }

// nativeKey returns the key that configured the setting in an API, or in its endpoint e.
func (s *setting) nativeKey(d *config.API, e *config.Endpoint) string {
	switch {
	case s.toast == config.PluginIPACL && !d.Plugins.IPACL.Allow:
		return "denyIps"
	case s.toast == config.PluginHeader && len(e.Plugins.Header.RequestHeaders)+len(e.Plugins.Header.RequestEdits) == 0:
		return "responseHeaders"
	}
	return s.native
}

// earlier is a parsed revision that a new document is compared with.
type earlier struct {
	number uint64
	doc    *reader.Document
}

// parseEarlier parses the revisions that exist and differ from the next document. It skips unreadable ones, so
// that they don't block a deploy.
func parseEarlier(next *reader.Document, revisions ...catalog.Revision) (list []earlier) {
	for _, rev := range revisions {
		if rev.Number == 0 || len(list) > 0 && list[0].number == rev.Number {
			continue
		}
		if stored, err := rev.JSON(); err == nil && !bytes.Equal(stored, next.JSON) {
			if doc, err := formats.Parse(stored, reader.Options{}); err == nil {
				list = append(list, earlier{rev.Number, doc})
			}
		}
	}
	return list
}

// losses collects the warnings about one new document.
type losses struct {
	dialect
	next *config.API
	// endpoints holds the endpoints of next by ID.
	endpoints map[string]*config.Endpoint
	// told holds what has been reported for a previous revision, by name and endpoint ID.
	told     map[[2]string]bool
	warnings []config.Problem
}

// lostSettings warns about the settings that the next document lacks.
func lostSettings(next *reader.Document, before []earlier) []config.Problem {
	if len(before) == 0 {
		return nil
	}
	l := losses{dialect: dialectOf(next), next: next.API, endpoints: map[string]*config.Endpoint{}, told: map[[2]string]bool{}}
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

// first reports whether this is the first time that a loss is seen.
func (l *losses) first(name, endpoint string) bool {
	seen := l.told[[2]string{name, endpoint}]
	l.told[[2]string{name, endpoint}] = true
	return !seen
}

func (l *losses) compare(s *setting, rev earlier) {
	was := rev.doc.API
	// In the native format, routes inherit from the API, so it doesn't matter where a setting is.
	inherits := l.native || rev.doc.Native
	if inherits && s.native == "" {
		return
	}
	everywhere := inherits && (s.inAPI(l.next) || s.ofEndpoint != nil && len(l.next.Endpoints) > 0 &&
		!slices.ContainsFunc(l.next.Endpoints, func(e config.Endpoint) bool { return !e.Closed && !s.inEndpoint(&e) }))
	if everywhere {
		return
	}
	if s.inAPI(was) && !s.inAPI(l.next) && l.first(s.toast+s.native, "") {
		name, path := s.toast, pluginPath("$", s.toast)
		if l.native {
			name = s.nativeKey(was, nil)
			path = l.root + "." + name
		} else if name == "" {
			name, path = s.native, "$"
		}
		l.warn(path, "revision %d has %s, but this document does not", rev.number, name)
	}
	var name string
	var ids []string
	for i := range was.Endpoints {
		e := &was.Endpoints[i]
		if !s.inEndpoint(e) || e.Closed {
			continue
		}
		now := l.endpoints[e.ID()]
		if inherits {
			now = l.successor(e)
			if now == nil || now.Closed {
				continue
			}
		}
		if (now == nil || !s.inEndpoint(now)) && l.first(s.toast, e.ID()) {
			name, ids = l.pick(s.toast, s.nativeKey(was, e)), append(ids, e.ID())
		}
	}
	if ids != nil {
		l.warn(l.pick("$.paths", l.root+".routes"), "revision %d has %s at %s, but this document does not", rev.number, name, some(ids))
	}
}

// successor returns the endpoint that takes over the requests of an earlier one, or nil. It only considers the
// same pattern and the catch-all.
func (l *losses) successor(e *config.Endpoint) *config.Endpoint {
	return cmp.Or(l.endpoints[e.ID()], l.endpoints[e.Pattern], l.endpoints["/**"])
}

// compareAccess warns about routes that become open to everybody, although the API's settings stay the same.
func (l *losses) compareAccess(rev earlier) {
	was := rev.doc.API
	var closed, guarded, scoped []string
	for i := range was.Endpoints {
		e := &was.Endpoints[i]
		now := l.successor(e)
		switch {
		case now == nil || now.Closed || !l.first("access", e.ID()):
		case e.Closed:
			closed = append(closed, e.ID())
		case !hasAuth(l.next): // already reported for the API
		case needsCredentials(was, e) && !needsCredentials(l.next, now):
			guarded = append(guarded, e.ID())
		case needsScopes(e) && !needsScopes(now):
			scoped = append(scoped, e.ID())
		}
	}
	for _, lost := range []struct {
		what string
		ids  []string
	}{{"does not serve", closed}, {"requires credentials for", guarded}, {"requires scopes for", scoped}} {
		if lost.ids != nil {
			l.warn(l.pick("$.paths", l.root+".routes"), "revision %d %s %s, unlike this document", rev.number, lost.what, some(lost.ids))
		}
	}
}

func (l *losses) warn(path, format string, args ...any) {
	l.warnings = append(l.warnings, config.Problem{Path: path, Message: fmt.Sprintf(format, args...)})
}

func hasAuth(d *config.API) bool {
	return d.Plugins.APIKey != nil || d.Plugins.HMAC != nil || d.Plugins.JWT != nil
}

func needsCredentials(d *config.API, e *config.Endpoint) bool {
	if e.Access == nil {
		return hasAuth(d)
	}
	return len(e.Access.Ways) > 0 && !e.Access.Optional
}

func needsScopes(e *config.Endpoint) bool {
	return e.Access != nil && slices.ContainsFunc(e.Access.Ways, func(w config.Way) bool { return len(w.Scopes) > 0 })
}

// lostURLs warns about the URLs of the live revision that the next document drops. before holds the live
// revision first, unless it equals the next document.
func lostURLs(next *reader.Document, live catalog.Revision, before []earlier) (warnings []config.Problem) {
	d, kept := dialectOf(next), next.API.PublicURLStrings()
	had := slices.Clip(live.PublicURLs)
	if next.API.OnlyPublicURLs && len(before) > 0 && before[0].number == live.Number && !before[0].doc.API.OnlyPublicURLs {
		had = append(had, "/"+next.API.Key)
	}
	for _, u := range had {
		if !slices.ContainsFunc(kept, func(v string) bool { return config.LocationOf(u) == config.LocationOf(v) }) {
			warnings = append(warnings, config.Problem{Path: d.urlsPath(), Message: fmt.Sprintf(d.pick(
				"does not have %s, a public URL of the live API, so clients that use it will fail after the deploy; keep it with --public-url (?publicUrl=)",
				"does not have %s, where the API is served now; add it to urls if clients still use it"), u)})
		}
	}
	return warnings
}
