package native

import (
	"cmp"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// api builds the model of an API.
func (p *parser) api(n *node) {
	if n == nil {
		return
	}

	api := p.model
	api.Name = p.title(n)
	api.Schemes = []string{"http", "https"}
	api.GuardRoutes = true
	api.VerbatimPath = true
	api.IsNative = true
	api.HTTPSOnly = n.get("httpsOnly").isTrue()
	if api.HTTPSOnly {
		api.Schemes = []string{"https"}
	}

	p.urls(n.get("urls"))
	api.RequireSlash = n.get("requireSlash").isTrue()
	api.AllowEncodedSlashes = n.get("allowEncodedSlashes").isTrue()

	p.authMethods(n.get("auth")) // first, because other keys must not set the headers that carry claims
	if n.get("llm") != nil {
		p.llm(n)
	} else {
		api.Plugins.HTTPProxy = p.backend(n, nil)
	}

	api.Plugins.IPACL = p.addresses(n)
	api.Plugins.CORS = p.cors(n.get("cors"))
	api.Plugins.Errors = p.errors(n.get("errors"))
	if m := n.get("maintenance"); m != nil {
		api.Plugins.Maintenance = &config.Maintenance{
			Enabled:  !m.get("enabled").isFalse(),
			Response: p.response(m, http.StatusServiceUnavailable),
		}
	}

	api.KeyLifetime = p.keyLifetime(n)
	api.Grants.Plans = p.planScopes(n)
	p.routes(n)
	p.usagePath(n)

	if !reader.UsesTLS(api) {
		for _, key := range []string{"caCertificate", "clientCertificate", "serverName"} {
			if v := n.get("backend").get(key); v != nil {
				p.Warn(v.Value, "has no effect, because none of the API's backends uses https")
			}
		}
	}
	if count := len(api.AllLimits()); count > config.MaxLimits {
		p.Fail(n.Value, "has %d limits, but at most %d are allowed", count, config.MaxLimits)
	}
}

// urls reads where the API is served. The path /NAME is not a public URL in the model, but the default location.
func (p *parser) urls(n *node) {
	if n == nil {
		return
	}

	api := p.model
	api.OnlyPublicURLs = true
	for _, item := range n.all() {
		parse := reader.ParsePublicPath
		if strings.Contains(item.text, "://") {
			parse = reader.ParsePublicURL
		}
		u, err := parse(item.text)
		switch {
		case err != nil:
			p.Fail(item.Value, "%s %v", reader.ShowURL(item.text), err)
		case u.Host == "" && u.Path == "/"+api.Key:
			api.OnlyPublicURLs = false
		default:
			api.PublicURLs = append(api.PublicURLs, u)
			if u.Host != "" && p.Opts.PublicHost != nil {
				if err := p.Opts.PublicHost(u.Host); err != nil {
					p.Warn(item.Value, "%s: %v", u, err)
				}
			}
		}
	}

	api.PublicURLs = reader.DistinctURLs(api.PublicURLs)
	if len(api.PublicURLs) > config.MaxPublicURLs {
		p.Fail(n.Value, "has %d URLs besides /%s, but at most %d are allowed", len(api.PublicURLs), api.Key, config.MaxPublicURLs)
	}
}

// usagePathPattern matches a path without wildcards, escapes or dot segments.
const usagePathPattern = `(/\.?[A-Za-z0-9_~-][A-Za-z0-9._~-]*)+`

var usagePathSyntax = regexp.MustCompile(`^` + usagePathPattern + `$`)

// usagePath reads the key of that name for an API or product.
func (p *parser) usagePath(owner *node) {
	n := owner.get("usagePath")
	api := p.model
	if n == nil {
		return
	}
	api.UsagePath = n.text

	isShadowed := func(e config.Endpoint) bool {
		return e.Pattern == n.text && (e.Method == http.MethodGet || e.Method == config.AnyMethod)
	}
	switch {
	case !usagePathSyntax.MatchString(n.text) || len(n.text) > config.MaxPatternBytes:
		p.Fail(n.Value, "must be a path such as /usage, without wildcards or a trailing slash")
	case api.Product == nil && api.Plugins.APIKey == nil && api.Plugins.JWT == nil:
		p.conflict(n.Value, "needs to know who is asking; define auth.apiKey or auth.jwt")
	case slices.ContainsFunc(api.Endpoints, isShadowed):
		p.Warn(n.Value, "takes the GET requests of the route or operation with the same path")
	}
}

func (p *parser) addresses(api *node) *config.IPACL {
	allow, deny := api.get("allowIps"), api.get("denyIps")
	if allow == nil && deny == nil {
		return nil
	}

	p.exclusive(api, "allowIps", "denyIps")
	acl := &config.IPACL{Allow: allow != nil}
	for _, v := range cmp.Or(allow, deny).values() {
		acl.IPList = append(acl.IPList, config.IPIn{IP: p.IP(v)})
	}
	return acl
}

// exclusive reports each of the other keys that is set along with the first one.
func (p *parser) exclusive(n *node, key string, others ...string) {
	for _, other := range others {
		if v := n.get(other); v != nil && n.get(key) != nil {
			p.Fail(v.Value, "can't be combined with %s; remove one of them", key)
		}
	}
}

// needs reports that a key is set although the other key, which it depends on, is not.
func (p *parser) needs(n *node, key, other string) {
	if v := n.get(key); v != nil && n.get(other) == nil {
		p.Fail(v.Value, "has no effect without %s; set that too, or remove %s", other, key)
	}
}

// missing reports a key that the other keys of n make necessary.
func (p *parser) missing(n *node, key, format string, args ...any) {
	p.Fail(source.Value{At: n.At, Path: n.Path.Field(key)}, "is missing: "+format, args...)
}

// strings returns a list of text, and checks each item with the fault function.
func (p *parser) strings(n *node, fault func(string) string) (list []string) {
	for _, item := range n.all() {
		if f := fault(item.text); f != "" {
			p.Fail(item.Value, "%s %s", show(item.Value), f)
		}
		list = append(list, item.text)
	}
	return list
}

// RateLimitHeaders lists the response headers that CORS exposes by default.
var RateLimitHeaders = []string{"RateLimit", "RateLimit-Policy"}

func (p *parser) cors(n *node) *config.CORS {
	if n == nil {
		return nil
	}

	c := &config.CORS{
		MaxCredentialsAge: n.get("maxAge").numberOr(0) / second,
		AllowCredentials:  n.get("credentials").isTrue(),
	}
	read := func(key string, fault func(string) string, defaults ...string) []string {
		v := n.get(key)
		if v == nil {
			if c.AllowCredentials && defaults[0] == "*" {
				p.missing(n, key, "with credentials, browsers need an explicit list")
			}
			return defaults
		}
		return p.strings(v, func(s string) string {
			if s == "*" && c.AllowCredentials { // browsers would take it literally (Fetch standard, 3.3.3)
				return "can't be combined with credentials; list what is allowed"
			}
			return fault(s)
		})
	}

	c.AllowedOrigins = read("origins", reader.OriginFault)
	c.AllowedMethods = read("methods", reader.MethodFault, "*")
	c.AllowedHeaders = read("headers", reader.TokenFault, "*")
	c.ExposedHeaders = read("exposeHeaders", reader.TokenFault, RateLimitHeaders...)
	c.KeepExposed = n.get("exposeHeaders") == nil
	return c
}

// QuotaExceeded is the error code whose HTTP status depends on the error format.
const QuotaExceeded = 20004

func (p *parser) errors(n *node) *config.Errors {
	e := &config.Errors{Format: config.ErrorsProblem, Statuses: map[int]int{QuotaExceeded: http.StatusTooManyRequests}}
	if n.get("format").is(config.ErrorsToast) {
		if n.get("statuses") == nil && n.get("body") == nil {
			return nil
		}
		e.Format = config.ErrorsToast
		e.Statuses = map[int]int{}
	}

	if v := n.get("body"); v != nil {
		p.exclusive(n, "format", "body")
		e.Format = ""
		e.Body = p.ErrorBody(v.Value)
	}

	maps.Copy(e.Statuses, p.ErrorStatuses(n.get("statuses").fields()))
	for _, v := range n.get("statuses").all() {
		if v.number == http.StatusUnauthorized && p.definedMethods() == nil { // there would be no challenge (RFC 9110, 15.5.2)
			p.conflict(v.Value, "401 asks the client for credentials, but the API has no auth; use another status")
		}
	}
	return e
}

// response reads a fixed response.
func (p *parser) response(n *node, defaultStatus int64) config.Response {
	r := config.Response{
		StatusCode: int(n.get("status").numberOr(defaultStatus)),
		Headers:    p.Headers(n.get("headers").fields(), false),
	}
	body := n.get("body")
	if body == nil {
		return r
	}

	r.Body = body.text
	if !isScalar(body.Value) {
		r.Body = strings.Clone(body.Raw)
		r.Headers = mergeHeaders(map[string]string{"Content-Type": "application/json"}, r.Headers, n.get("headers"))
	}
	if reader.ForbidsBody(r.StatusCode) && r.Body != "" {
		p.Fail(body.Value, "a response with status %d has no body; remove it, or use another status", r.StatusCode)
	}
	return r
}

func (p *parser) forwardAuth(n *node) *config.ForwardAuth {
	switch {
	case n == nil:
		return nil
	case n.is(none):
		return &config.ForwardAuth{Enabled: new(false)}
	}

	f := &config.ForwardAuth{
		URL:         p.URL(n.get("url").Value, true),
		PassHeaders: p.strings(n.get("passHeaders"), reader.PassHeaderFault),
	}
	if f.PassHeaders != nil {
		p.CheckPassHeaders(n.get("passHeaders").Value, f.PassHeaders)
	}
	return f
}

func (p *parser) preCheck(n *node) *config.PreAPI {
	if n == nil || n.is(none) {
		return nil
	}
	return &config.PreAPI{
		URL:           p.URL(n.get("url").Value, true),
		Method:        cmp.Or(n.get("method").str(), http.MethodGet),
		TimeoutMillis: n.get("timeout").numberOr(0),
	}
}

func (p *parser) respond(n *node) *config.Mock {
	if n == nil || n.is(none) {
		return nil
	}
	return &config.Mock{Response: p.response(n, http.StatusOK)}
}

// rewrite reads a path rewrite. The wide argument is true if it receives paths of more than one form.
func (p *parser) rewrite(n *node, wide bool) *config.URIRewrite {
	if n == nil || n.is(none) {
		return nil
	}

	r := &config.URIRewrite{URIPattern: n.get("from").text, RewriteURI: n.get("to").text}
	if size := max(len(r.URIPattern), len(r.RewriteURI)); size > reader.MaxRewriteBytes {
		p.Fail(n.Value, "has a pattern of %d bytes, but at most %d are allowed", size, reader.MaxRewriteBytes)
		return r
	}
	if check := p.Opts.Rewrite; check != nil {
		if err := check(r.URIPattern, r.RewriteURI); err != nil {
			p.Fail(n.Value, "%s", rewriteKeys.Replace(err.Error()))
			return r
		}
	}
	if hint := p.Opts.RewriteHint; hint != nil {
		if text := hint(r.URIPattern, r.RewriteURI, wide); text != "" {
			p.Warn(n.Value, "%s", rewriteKeys.Replace(text))
		}
	}
	return r
}

// rewriteKeys translates the model's field names in the messages of the rewrite checks.
var rewriteKeys = strings.NewReplacer("uriPattern", "from", "rewriteUri", "to")

func (p *parser) validate(n *node) *config.Validate {
	if n == nil {
		return nil
	}

	v := &config.Validate{Body: n.get("body").flag(), Parameters: n.get("parameters").flag()}
	if n.get("mode").is(config.ValidateReport) {
		v.Mode = config.ValidateReport
	}
	if n.get("largeBodies").is(config.LargePass) {
		v.LargeBodies = config.LargePass
	}

	if p.spec == nil && (v.ChecksBody() || v.ChecksParameters()) {
		p.conflict(n.Value, "needs a document to validate against; name one with openapi")
	}
	return v
}
