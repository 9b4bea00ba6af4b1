package kong

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

// traits are what the plugins of a route come to.
type traits struct {
	// domain has plugins for a whole document, endpoint those for one endpoint, and proxy fields
	// of HTTP_PROXY.
	domain, endpoint, proxy map[string]any
	limits                  []limit
	// keyed is true if requests need an API key.
	keyed bool
	// rejection is why the route cannot be converted; empty: it can.
	rejection string
}

// What Kong's plugins do that change or refuse no requests by themselves. The nodes have settings for
// them, or nothing is like them.
var harmless = map[string]string{
	"prometheus":    "metrics: each node has them at /metrics of its admin port",
	"file-log":      "access log: --access-log writes one line of JSON for each request",
	"http-log":      "access log: --access-log writes one line of JSON for each request; a collector can send it on",
	"tcp-log":       "access log: --access-log writes one line of JSON for each request; a collector can send it on",
	"udp-log":       "access log: --access-log writes one line of JSON for each request; a collector can send it on",
	"syslog":        "access log: --access-log writes one line of JSON for each request; a collector can send it on",
	"loggly":        "access log: --access-log writes one line of JSON for each request; a collector can send it on",
	"kafka-log":     "access log: --access-log writes one line of JSON for each request; a collector can send it on",
	"datadog":       "metrics: each node has them at /metrics of its admin port",
	"statsd":        "metrics: each node has them at /metrics of its admin port",
	"zipkin":        "traces: the nodes send them by OpenTelemetry",
	"opentelemetry": "traces: the nodes send them by OpenTelemetry",
	"acme":          "certificates: --acme-email has the cluster order them",
}

// Plugins without an equivalent that let nobody in who would be refused otherwise.
var dropped = []string{"proxy-cache", "proxy-cache-advanced", "response-ratelimiting", "grpc-web", "ai-prompt-template", "ai-prompt-decorator"}

// pluginsFor are the plugins of a rule. The closest one of a name counts.
func (f *file) pluginsFor(r *route) (list []*plugin) {
	for _, from := range [][]*plugin{r.plugins, r.service.plugins, f.plugins} {
		for _, p := range from {
			if !slices.ContainsFunc(list, func(other *plugin) bool { return other.name == p.name }) {
				list = append(list, p)
			}
		}
	}
	return list
}

// traitsOf converts the plugins of a route.
func (f *file) traitsOf(r *route, opts *Options) *traits {
	t := &traits{domain: map[string]any{}, endpoint: map[string]any{}, proxy: map[string]any{}}
	list := f.pluginsFor(r)
	for _, p := range list {
		t.keyed = t.keyed || p.name == "key-auth" && !slices.Contains(opts.Without, p.name)
	}
	for _, p := range list {
		if slices.Contains(opts.Without, p.name) {
			f.report.add(missing, p.subject, "the plugin, as --without says")
			continue
		}
		if text, ok := harmless[p.name]; ok {
			f.report.add(settings, p.subject, "%s", text)
			continue
		}
		if slices.Contains(dropped, p.name) {
			f.report.add(missing, p.subject, "nothing is like this plugin")
			continue
		}
		rejection := ""
		switch p.name {
		case "cors":
			f.cors(p, t, opts)
		case "key-auth":
			rejection = f.keyAuth(p, t)
		case "jwt":
			rejection = f.jwt(p, t)
		case "acl":
			rejection = f.acl(p, t)
		case "ip-restriction":
			rejection = f.ipRestriction(p, t)
		case "rate-limiting", "rate-limiting-advanced":
			f.rateLimiting(p, t, slices.Contains(f.plugins, p))
		case "request-size-limiting":
			f.sizeLimiting(p, t)
		case "request-termination":
			rejection = f.termination(p, t)
		case "correlation-id":
			f.report.add(differs, p.subject, "the ID of a request is in X-Request-Id, for backends and clients, not in %s", or(p.config.text("header_name"), "Kong-Request-ID"))
			p.config.known("generator", "echo_downstream")
		case "request-transformer", "response-transformer", "request-transformer-advanced", "response-transformer-advanced":
			rejection = f.transformer(p, t)
		default:
			rejection = "nothing is like the plugin " + p.name + ", which may refuse or change requests. Do that in another way, then add --without " + p.name
		}
		if rejection != "" && t.rejection == "" {
			t.rejection = rejection
		}
		if rejection == "" {
			f.unreadConfig(p)
		}
	}
	if t.keyed && t.domain[catalog.PluginErrors] == nil && slices.ContainsFunc(f.plans, func(p plan) bool { return len(p.limits) > 0 }) {
		t.domain[catalog.PluginErrors] = map[string]any{"statuses": map[string]any{"20004": 429}}
	}
	return t
}

func or(text, otherwise string) string {
	if text == "" {
		return otherwise
	}
	return text
}

// unreadConfig tells which fields of a plugin have no effect here.
func (f *file) unreadConfig(p *plugin) {
	if list := p.config.unread(); list != nil {
		f.report.add(missing, p.subject, "the fields %s", strings.Join(list, ", "))
	}
}

// cors converts cors. In Kong, credentials with the origin * let every website call with the cookies
// of its visitors.
func (f *file) cors(p *plugin, t *traits, opts *Options) {
	c := p.config
	credentials := c.flag("credentials", false)
	var origins []string
	all := !c.has("origins")
	for _, o := range c.texts("origins") {
		switch {
		case o == "*":
			all = true
		case strings.Contains(o, "://") && !strings.ContainsAny(o, `*\()[]+?^$|`):
			origins = append(origins, strings.TrimSuffix(o, "/"))
		default:
			f.report.add(differs, p.subject, "scripts of %s are not admitted: name the origin, such as https://app.example, with --origin", o)
		}
	}
	if all || len(origins) == 0 {
		if len(opts.Origins) > 0 {
			origins = opts.Origins
		} else if all {
			origins = []string{"*"}
		}
	}
	if credentials && slices.Contains(origins, "*") {
		credentials = false
		f.report.add(differs, p.subject, "Kong lets every website call with the cookies of its visitors. Here, browsers send no credentials: name the websites with --origin to allow them")
	}
	methods := c.texts("methods")
	if len(methods) == 0 {
		methods = []string{"GET", "HEAD", "PUT", "PATCH", "POST", "DELETE", "OPTIONS"}
	}
	methods = slices.DeleteFunc(slices.Clone(methods), func(m string) bool { return m == "TRACE" || m == "CONNECT" })
	headers := c.texts("headers")
	if len(headers) == 0 {
		if headers = []string{"*"}; credentials {
			headers = []string{"Accept", "Accept-Language", "Authorization", "Content-Language", "Content-Type", "X-Requested-With"}
			f.report.add(differs, p.subject, "Kong admits all headers of scripts, here %s", strings.Join(headers, ", "))
		}
	}
	if c.flag("preflight_continue", false) {
		f.report.add(differs, p.subject, "the gateway answers preflight requests, not the backend")
	}
	if c.flag("private_network", false) {
		f.report.add(differs, p.subject, "pages of public websites cannot call into a private network")
	}
	c.get("allow_origin_absent")
	if len(origins) == 0 {
		return
	}
	made := map[string]any{"allowedOrigins": origins, "allowedMethods": methods, "allowedHeaders": headers}
	if exposed := c.texts("exposed_headers"); len(exposed) > 0 {
		if credentials {
			exposed = slices.DeleteFunc(slices.Clone(exposed), func(h string) bool { return h == "*" })
		}
		made["exposedHeaders"] = exposed
	}
	if age := c.number("max_age", 0); age > 0 {
		made["maxCredentialsAge"] = min(age, 86_400)
	}
	if credentials {
		made["allowCredentials"] = true
	}
	t.domain[catalog.PluginCORS] = made
}

func (f *file) keyAuth(p *plugin, t *traits) string {
	c := p.config
	names := c.texts("key_names")
	if len(names) == 0 {
		names = []string{"apikey"}
	}
	t.domain[catalog.PluginAPIKey] = map[string]any{"header": names[0]}
	if len(names) > 1 {
		f.report.add(differs, p.subject, "the key is read from the header %s, not from %s", names[0], strings.Join(names[1:], ", "))
	}
	if c.flag("key_in_query", true) || c.flag("key_in_body", false) {
		f.report.add(differs, p.subject, "the key must be in the header %s: it is not read from the query or the body", names[0])
	}
	if !c.flag("hide_credentials", false) {
		f.report.add(differs, p.subject, "the backend does not get the key")
	}
	f.report.add(differs, p.subject, "the backend gets the ID of the consumer in X-Consumer-Id, and neither X-Consumer-Username nor X-Consumer-Custom-ID")
	c.known("key_in_header", "run_on_preflight", "realm")
	if c.has("anonymous") {
		return "key-auth also admits requests without a key (anonymous): split the route, or let the document decide with \"security\": \"document\""
	}
	return ""
}

// acl converts acl only if all consumers may call: a product knows no groups.
func (f *file) acl(p *plugin, t *traits) string {
	allow, deny := append(p.config.texts("allow"), p.config.texts("whitelist")...), append(p.config.texts("deny"), p.config.texts("blacklist")...)
	p.config.known("hide_groups_header", "always_use_authenticated_groups")
	for _, c := range f.consumers {
		if !c.keyed {
			continue
		}
		in := func(list []string) bool {
			return slices.ContainsFunc(c.acls, func(g string) bool { return slices.Contains(list, g) })
		}
		if len(allow) > 0 && !in(allow) || in(deny) {
			return "acl refuses some consumers, such as " + c.id + ": make a product of its own for the consumers who may call, with this API, then add --without acl"
		}
	}
	if !t.keyed {
		return "acl without key-auth: nothing is like it"
	}
	f.report.add(same, p.subject, "all consumers of the file pass this acl, so it is left out. Later consumers pass, too")
	return ""
}

func (f *file) ipRestriction(p *plugin, t *traits) string {
	allow, deny := append(p.config.texts("allow"), p.config.texts("whitelist")...), append(p.config.texts("deny"), p.config.texts("blacklist")...)
	p.config.known("status", "message")
	if len(allow) > 0 && len(deny) > 0 {
		return "ip-restriction has both allow and deny: IPACL knows one list. Write the addresses as one of them"
	}
	made := []any{}
	for _, ip := range append(allow, deny...) {
		made = append(made, map[string]any{"ip": ip})
	}
	t.domain[catalog.PluginIPACL] = map[string]any{"isPermit": len(allow) > 0, "ipList": made}
	return ""
}

func (f *file) sizeLimiting(p *plugin, t *traits) {
	unit := map[string]int64{"bytes": 1, "kilobytes": 1 << 10}[p.config.text("size_unit")]
	if unit == 0 {
		unit = 1 << 20
	}
	t.proxy["maxRequestBody"] = max(1, p.config.number("allowed_payload_size", 128)*unit)
	if p.config.flag("require_content_length", false) {
		f.report.add(differs, p.subject, "requests without Content-Length pass; they end at the limit")
	}
}

func (f *file) termination(p *plugin, t *traits) string {
	c := p.config
	if c.has("trigger") || c.flag("echo", false) {
		return "request-termination answers only some requests, or with the request: nothing is like it"
	}
	kind, body := or(c.text("content_type"), "application/json; charset=utf-8"), c.text("body")
	if body == "" {
		if body = `{"message":"` + strings.ReplaceAll(or(c.text("message"), "Service unavailable"), `"`, `\"`) + `"}`; c.has("content_type") {
			body = c.text("message")
		}
	}
	status := c.number("status_code", 503)
	if status < 200 {
		return "request-termination answers with the status " + c.text("status_code")
	}
	t.endpoint[catalog.PluginMock] = map[string]any{"statusCode": status, "headers": map[string]any{"Content-Type": kind}, "body": body}
	return ""
}

// transformer converts what sets headers. A removed header stays as an empty one, so that the backend
// never gets the value of the client.
func (f *file) transformer(p *plugin, t *traits) string {
	if p.config.has("http_method") || p.config.inner("replace").has("uri") {
		return p.name + " changes the path or the method that the backend gets: write a URI_REWRITE, then add --without " + p.name
	}
	p.config.known("dots_in_keys")
	field := "requestHeaders"
	if strings.HasPrefix(p.name, "response") {
		field = "responseHeaders"
	}
	set := map[string]any{}
	for _, action := range []string{"add", "replace", "append", "remove", "rename"} {
		of := p.config.inner(action)
		for _, text := range of.texts("headers") {
			name, value, _ := strings.Cut(text, ":")
			switch {
			case action == "remove":
				set[strings.TrimSpace(text)] = ""
				f.report.add(differs, p.subject, "the removed header %s is still there, but empty", text)
			case action == "rename":
				f.report.add(missing, p.subject, "rename the header %s", text)
			case strings.Contains(value, "$("):
				f.report.add(missing, p.subject, "the header %s, which is computed for each request", text)
			case isReference(value):
				f.report.add(missing, p.subject, "the header %s, whose value is elsewhere", name)
			default:
				if set[strings.TrimSpace(name)] = strings.TrimSpace(value); action != "replace" {
					f.report.add(differs, p.subject, "HEADER replaces a header of the same name, where Kong keeps it")
				}
			}
		}
		for _, name := range of.unread() {
			f.report.add(missing, p.subject, "%s %s", action, name)
		}
	}
	if len(set) == 0 {
		return ""
	}
	header, _ := t.endpoint[catalog.PluginHeader].(map[string]any)
	if header == nil {
		header = map[string]any{}
	}
	header[field] = set
	t.endpoint[catalog.PluginHeader] = header
	return ""
}
