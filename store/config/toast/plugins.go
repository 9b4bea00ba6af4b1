package toast

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// plugin holds a plugin's readers for the API and endpoint levels. A nil reader means that the plugin is not
// allowed at that level.
type plugin struct {
	name     string
	api      func(*object, *config.APIPlugins)
	endpoint func(*object, *config.EndpointPlugins)
}

var plugins = []plugin{
	{config.PluginHTTPProxy,
		func(o *object, d *config.APIPlugins) { d.HTTPProxy = readHTTPProxy(o, nil) },
		func(o *object, e *config.EndpointPlugins) { e.HTTPProxy = readEndpointProxy(o) }},
	{config.PluginIPACL, func(o *object, d *config.APIPlugins) { d.IPACL = readIPACL(o) }, nil},
	{config.PluginMaintenance, func(o *object, d *config.APIPlugins) { d.Maintenance = readMaintenance(o) }, nil},
	{config.PluginHMAC, func(o *object, d *config.APIPlugins) { d.HMAC = readHMAC(o) }, nil},
	{config.PluginJWT, func(o *object, d *config.APIPlugins) { d.JWT = readJWT(o) }, nil},
	{config.PluginUsageQuota, func(o *object, d *config.APIPlugins) { d.UsageQuota = readUsageQuota(o) }, nil},
	{config.PluginCORS, func(o *object, d *config.APIPlugins) { d.CORS = readCORS(o) }, nil},
	{config.PluginEndpointUsageQuota, nil, func(o *object, e *config.EndpointPlugins) { e.UsageQuota = readUsageQuota(o) }},
	{config.PluginAPIKey, func(o *object, d *config.APIPlugins) { d.APIKey = readAPIKey(o) }, nil},
	{config.PluginUsageCost, nil, func(o *object, e *config.EndpointPlugins) { e.UsageCost = readUsageCost(o) }},
	{config.PluginPreAPI, nil, func(o *object, e *config.EndpointPlugins) { e.PreAPI = readPreAPI(o) }},
	{config.PluginURIRewrite,
		func(o *object, d *config.APIPlugins) { d.URIRewrite = readURIRewrite(o) },
		func(o *object, e *config.EndpointPlugins) { e.URIRewrite = readURIRewrite(o) }},
	{config.PluginHeader, nil, func(o *object, e *config.EndpointPlugins) { e.Header = readHeader(o) }},
	{config.PluginMock, nil, func(o *object, e *config.EndpointPlugins) { e.Mock = readMock(o) }},
	{config.PluginForwardAuth,
		func(o *object, d *config.APIPlugins) { d.ForwardAuth = readForwardAuth(o) },
		func(o *object, e *config.EndpointPlugins) { e.ForwardAuth = readForwardAuth(o) }},
	{config.PluginValidate,
		func(o *object, d *config.APIPlugins) { d.Validate = readValidate(o) },
		func(o *object, e *config.EndpointPlugins) { e.Validate = readValidate(o) }},
	{config.PluginConcurrency,
		func(o *object, d *config.APIPlugins) { d.Concurrency = readConcurrency(o) },
		func(o *object, e *config.EndpointPlugins) { e.Concurrency = readConcurrency(o) }},
	{config.PluginErrors, func(o *object, d *config.APIPlugins) { d.Errors = readErrors(o) }, nil},
}

// formerPlugins were dropped from the TOAST gateway, but still appear in documents that its older versions
// exported.
var formerPlugins = []string{"CACHE", "MONITOR"}

// pluginNames lists the plugins that the keep function accepts.
func pluginNames(keep func(plugin) bool) string {
	var names []string
	for _, pl := range plugins {
		if keep(pl) {
			names = append(names, pl.name)
		}
	}
	return strings.Join(names, ", ")
}

// extension opens the gateway extension of o, and schedules an edit to store it under its canonical name.
func (p *parser) extension(o *object) (ext *object, ok bool) {
	var found *source.Field
	for i, m := range o.list {
		switch {
		case m.Key != source.Extension && m.Key != source.ExtensionAlias:
		case found != nil && found.Key != m.Key:
			p.Fail(m.Value, "%s is also set here and means the same: keep one, preferably %s", found.Key, source.Extension)
		case found == nil:
			found = &o.list[i]
		}
	}
	if found == nil {
		return nil, false
	}

	if canonical := source.Quote(source.Extension); found.RawKey != canonical {
		p.Edits = append(p.Edits, source.Edit{From: found.KeyAt, To: found.KeyAt + len(found.RawKey), With: canonical})
	}
	return p.object(found.Value, `an object such as {"plugins":{}}`)
}

// topLevelFields lists the fields other than plugins that the extension can have at the top of a document.
var topLevelFields = []string{
	fieldKey, fieldName, fieldSchemes, fieldEndpointServer, fieldFormat, fieldSecurity, fieldPublicURLs,
}

// pluginFields returns the plugins in an extension.
func (p *parser) pluginFields(ext *object) (v source.Value, list []source.Field, ok bool) {
	v, ok = ext.take("plugins")
	if ext.in.Path.Parent == nil { // top level
		for _, name := range topLevelFields {
			ext.take(name)
		}
	}
	ext.done(source.Extension)

	if ok && v.Kind() != source.KindObject {
		p.InvalidValue(v, "an object with a field for each plugin")
		return v, nil, true
	}
	if ok {
		list = v.Fields()
	}
	return v, list, ok
}

// plugin reads one plugin, either for an API (in which case e is nil) or for an endpoint (in which case d is
// nil). A plugin at the wrong level is still read, so that all of its problems are reported at once.
func (p *parser) plugin(m source.Field, d *config.APIPlugins, e *config.EndpointPlugins) {
	allowedHere := func(pl plugin) bool {
		return (d != nil && pl.api != nil) || (e != nil && pl.endpoint != nil)
	}
	i := slices.IndexFunc(plugins, func(pl plugin) bool { return pl.name == m.Key })
	if i < 0 && slices.Contains(formerPlugins, m.Key) {
		p.Warn(m.Value, "%s is a legacy TOAST plugin, which is kept but has no effect; you can remove it", m.Key)
		return
	}
	if i < 0 {
		p.Fail(m.Value, "is not a plugin that can be set here: use one of %s", pluginNames(allowedHere))
		return
	}

	pl := plugins[i]
	if !allowedHere(pl) {
		p.Fail(m.Value, "%s", wrongLevel(pl))
	}
	if built := p.Opts.Built; built != nil && !built(pl.name) {
		p.Fail(m.Value, "plugin %s is not available in this version of Tollgate; available: %s", pl.name,
			pluginNames(func(pl plugin) bool { return built(pl.name) }))
	}

	o, ok := p.object(m.Value, "an object with the fields of "+pl.name)
	if !ok {
		return
	}
	switch {
	case d != nil && pl.api != nil:
		pl.api(o, d)
	case e != nil && pl.endpoint != nil:
		pl.endpoint(o, e)
	case pl.api != nil:
		pl.api(o, &config.APIPlugins{})
	default:
		pl.endpoint(o, &config.EndpointPlugins{})
	}
	o.done(pl.name)
}

func wrongLevel(pl plugin) string {
	switch {
	case pl.name == config.PluginUsageQuota:
		return "applies to a whole API: for a route, use " + config.PluginEndpointUsageQuota
	case pl.name == config.PluginEndpointUsageQuota:
		return "applies to one route: for the whole API, use " + config.PluginUsageQuota
	case pl.endpoint == nil:
		return fmt.Sprintf("applies to a whole API: move it to $['%s'].plugins", source.Extension)
	}
	return fmt.Sprintf("applies to one route: move it into an operation's %s", source.Extension)
}

// endpointPlugins reads an operation's plugins.
func (p *parser) endpointPlugins(operation *object, e *config.EndpointPlugins) {
	ext, ok := p.extension(operation)
	if !ok {
		p.overrideEndpointBackend(operation.in, nil, source.Value{}, e)
		return
	}

	v, list, _ := p.pluginFields(ext)
	for _, m := range list {
		p.plugin(m, nil, e)
	}

	i := slices.IndexFunc(list, func(m source.Field) bool { return m.Key == config.PluginConcurrency })
	if i >= 0 && e.UsageQuota != nil {
		p.checkLimitCount(list[i].Value, len(e.UsageQuota.Limits), e.Concurrency)
	}
	if e.HTTPProxy == nil {
		p.overrideEndpointBackend(operation.in, ext, v, e)
	}
}

// apiPlugins reads the API-level plugins and determines the backend, given the base path b. It returns the
// HTTP_PROXY value, which is zero if the document has none.
func (p *parser) apiPlugins(root, ext *object, d *config.APIPlugins, b base) (proxy source.Value) {
	into := root.in
	seen := map[string]source.Value{}
	if ext != nil {
		into = ext.in
		if v, list, ok := p.pluginFields(ext); ok {
			into = v
			for _, m := range list {
				p.plugin(m, d, nil)
				seen[m.Key] = m.Value
			}
		}
	}

	if q := d.UsageQuota; q != nil {
		p.checkLimitCount(seen[config.PluginConcurrency], len(q.Limits), d.Concurrency)
	}
	hmac, hasHMAC := seen[config.PluginHMAC]
	jwt, hasJWT := seen[config.PluginJWT]
	if hasHMAC && hasJWT {
		later := hmac
		if jwt.At > hmac.At {
			later = jwt
		}
		p.Fail(later, "%s and %s are mutually exclusive: keep one", config.PluginHMAC, config.PluginJWT)
	}
	p.checkErrors(seen[config.PluginErrors], d)
	p.checkPassHeaders(seen[config.PluginForwardAuth], d.ForwardAuth)

	proxy, hasProxy := seen[config.PluginHTTPProxy]
	if p.Opts.Backend != "" {
		p.overrideBackend(root, ext, b, proxy, d)
	} else {
		p.documentBackend(into, ext, b, hasProxy, d)
	}
	p.proxy = d.HTTPProxy
	return proxy
}

var httpProxyPath = extensionPath.Field("plugins").Field(config.PluginHTTPProxy)

func readIPACL(o *object) *config.IPACL {
	const want = `a list of at least one {"ip":"192.0.2.0/24"}`
	acl := &config.IPACL{Allow: o.boolean("isPermit", true, "true (allow only the listed addresses) or false (deny them)")}
	items := o.array("ipList", true, want)
	if len(items) > config.MaxIPs {
		o.p.Fail(items[config.MaxIPs], "there are %d entries, but the limit is %d", len(items), config.MaxIPs)
		return acl
	}

	for _, item := range items {
		entry, ok := o.p.object(item, `an object such as {"ip":"192.0.2.0/24"}`)
		if !ok {
			continue
		}
		if v, ok := entry.need("ip", reader.WantIP); ok {
			acl.IPList = append(acl.IPList, config.IPIn{IP: o.p.IP(v)})
		}
		entry.done("an entry of ipList")
	}
	return acl
}

func readMaintenance(o *object) *config.Maintenance {
	return &config.Maintenance{
		Enabled:  o.boolean("isUse", true, "true (return this response to every request) or false (disable the plugin)"),
		Response: readResponse(o),
	}
}

func readHMAC(o *object) *config.HMAC {
	// clockSkew has no default, so that omitting it cannot disable the timestamp check by accident.
	h := &config.HMAC{
		SecretKey: o.secret("secretKey"),
		ClockSkew: o.integer("clockSkew", 0, config.MaxClockSkew),
		SingleUse: o.boolean("singleUse", false, "true (accept each signature only once) or false"),
	}
	if v, _ := o.take("singleUse"); h.SingleUse && h.ClockSkew == 0 {
		o.p.Fail(v, "requires a clockSkew of at least 1, because signatures that never expire would have to be remembered forever")
	} else if h.SingleUse {
		o.p.WarnOfSingleUse(v, h.ClockSkew)
	}
	return h
}

func readCORS(o *object) *config.CORS {
	c := &config.CORS{
		AllowedOrigins: o.strings("allowedOrigins", true,
			`a list of at least one origin, such as "https://example.com", or "*"`, reader.OriginFault),
		AllowedMethods:    o.strings("allowedMethods", false, `a list of methods, such as "GET", or "*"`, reader.MethodFault),
		AllowedHeaders:    o.strings("allowedHeaders", false, `a list of header names, or "*"`, reader.TokenFault),
		ExposedHeaders:    o.strings("exposedHeaders", false, `a list of header names, or "*"`, reader.TokenFault),
		MaxCredentialsAge: o.integerOrZero("maxCredentialsAge", config.MaxCORSAge),
		AllowCredentials:  o.boolean("allowCredentials", false, "true or false"),
	}
	if !c.AllowCredentials {
		return c
	}

	// With credentials, browsers treat "*" as a literal name, so it would allow nothing in any of these lists
	// (Fetch standard, 3.3.3).
	for _, name := range []string{"allowedOrigins", "allowedMethods", "allowedHeaders", "exposedHeaders"} {
		for _, list := range o.in.Find([]string{name}) {
			if list.Kind() != source.KindArray && list.Kind() != source.KindString {
				continue
			}
			for _, item := range o.listed(name, false, "") {
				if item.Kind() == source.KindString && item.Text() == "*" {
					o.p.Fail(item, `"*" cannot be combined with allowCredentials true: list the allowed values, `+
						`or set allowCredentials to false`)
				}
			}
		}
	}
	return c
}

func readPreAPI(o *object) *config.PreAPI {
	const want = "one of " + methodNames
	p := &config.PreAPI{}
	if v, ok := o.need("method", want); ok {
		if p.Method, ok = o.p.Text(v, want); ok && !reader.IsMethod(p.Method) {
			o.p.InvalidValue(v, want)
		}
	}
	p.URL = o.url("url", true)
	p.TimeoutMillis = o.integerOrZero("timeoutMillis", reader.MaxPreAPIMillis)
	return p
}

// readURIRewrite only warns about invalid syntax. For compatibility with the TOAST gateway, such a rewrite can
// be deployed, and makes requests fail with error 20005 or 20006.
func readURIRewrite(o *object) *config.URIRewrite {
	r := &config.URIRewrite{
		URIPattern: o.text("uriPattern", true, "a path pattern, such as /{version}/{path}"),
		RewriteURI: o.text("rewriteUri", true, "a rewrite template, such as /{path}/{version}"),
	}
	for _, s := range []string{r.URIPattern, r.RewriteURI} {
		if len(s) > reader.MaxRewriteBytes {
			o.p.Fail(o.in, "has a pattern of %d bytes, but the limit is %d", len(s), reader.MaxRewriteBytes)
			return r
		}
	}

	if check := o.p.Opts.Rewrite; check != nil {
		if err := check(r.URIPattern, r.RewriteURI); err != nil {
			o.p.Warnings.Add(o.in.At, o.in.Path, "is accepted, but requests will fail with an error: "+err.Error())
		}
	}
	if hint := o.p.Opts.RewriteHint; hint != nil {
		wide := o.p.endpoint == "" || strings.ContainsAny(o.p.endpoint, "*?{")
		if text := hint(r.URIPattern, r.RewriteURI, wide); text != "" {
			o.p.Warn(o.in, "%s", text)
		}
	}
	return r
}

func readHeader(o *object) *config.Header {
	return &config.Header{
		RequestHeaders:  o.headers("requestHeaders", true),
		ResponseHeaders: o.headers("responseHeaders", false),
	}
}

func readMock(o *object) *config.Mock { return &config.Mock{Response: readResponse(o)} }

// readResponse reads the fields that MAINTENANCE and MOCK share.
func readResponse(o *object) config.Response {
	const want = "a string (encode JSON as a string)"
	r := config.Response{
		StatusCode: int(o.integer("statusCode", 200, 599)),
		Headers:    o.headers("headers", false),
		Body:       o.text("body", false, want),
	}
	if reader.ForbidsBody(r.StatusCode) && r.Body != "" {
		v, _ := o.take("body")
		o.p.Fail(v, "a response with status %d cannot have a body: remove it, or use another statusCode", r.StatusCode)
	}
	return r
}

func readErrors(o *object) *config.Errors {
	o.p.Needs = max(o.p.Needs, 4)
	return &config.Errors{
		Statuses: o.errorStatuses("statuses"),
		Format:   o.oneOf("format", config.ErrorsToast, config.ErrorsProblem),
		Body:     o.errorBody("body"),
	}
}

// errorStatuses reads a map from error codes to HTTP statuses.
func (o *object) errorStatuses(name string) map[int]int {
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	list, ok := o.p.object(v, `an object of HTTP statuses by error code, such as {"20004":429}`)
	if !ok {
		return nil
	}
	return o.p.ErrorStatuses(list.list)
}

// errorBody reads a custom error body.
func (o *object) errorBody(name string) json.RawMessage {
	v, ok := o.take(name)
	if !ok {
		return nil
	}
	if _, both := o.take("format"); both {
		o.p.Fail(v, "cannot be combined with format, which it replaces: keep one of the two")
	}
	return o.p.ErrorBody(v)
}

// checkErrors rejects status 401 on an API without authentication, because the response could not include a
// challenge (RFC 9110, 15.5.2).
func (p *parser) checkErrors(errors source.Value, d *config.APIPlugins) {
	if d.Errors == nil || d.APIKey != nil || d.HMAC != nil || d.JWT != nil {
		return
	}
	for _, v := range errors.Find([]string{"statuses"}, nil) {
		if v.Raw == "401" {
			p.Fail(v, "401 asks the client for credentials, but the API has none of %s, %s and %s: use another status",
				config.PluginAPIKey, config.PluginHMAC, config.PluginJWT)
		}
	}
}

var validateFields = []Field{
	{Name: "body", Kind: Boolean, Default: "true", Help: "whether to validate request bodies"},
	{Name: "parameters", Kind: Boolean, Default: "true", Help: "whether to validate path, query, header and cookie parameters"},
	{
		Name:    "mode",
		Kind:    Word,
		Words:   []string{config.ValidateRefuse, config.ValidateReport},
		Default: config.ValidateRefuse,
		Help:    "`report` admits invalid requests, and records them in a metric and the access log",
	},
	{
		Name:    "largeBodies",
		Kind:    Word,
		Words:   []string{config.LargeRefuse, config.LargePass},
		Default: config.LargeRefuse,
		Help: "what to do with JSON and form bodies that cannot be validated, " +
			"because they exceed `--body-buffer` or use a compression other than gzip",
	},
}

func readValidate(o *object) *config.Validate {
	o.p.Needs = max(o.p.Needs, 4)
	v := &config.Validate{
		Mode:        o.oneOf("mode", config.ValidateRefuse, config.ValidateReport),
		LargeBodies: o.oneOf("largeBodies", config.LargeRefuse, config.LargePass),
	}
	if o.has("body") {
		on := o.boolean("body", false, "true (bodies are checked) or false")
		v.Body = &on
	}
	if o.has("parameters") {
		on := o.boolean("parameters", false, "true (parameters are checked) or false")
		v.Parameters = &on
	}
	return v
}
