package kong

import (
	"encoding/base64"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
)

// traits is the result of converting a route's plugins.
type traits struct {
	// The domain and endpoint fields contain the API-level and endpoint-level plugins. The proxy field contains
	// the HTTP_PROXY settings.
	domain, endpoint, proxy map[string]any
	limits                  []limit
	// keyed is true if requests need an API key.
	keyed bool
	// rejection, if set, is why the route cannot be converted.
	rejection string
}

// harmless lists the Kong plugins that neither modify nor reject requests, with the Tollgate feature to use
// instead.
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

// dropped lists the plugins that have no equivalent, but can be omitted without granting access to anyone new.
var dropped = []string{"proxy-cache", "proxy-cache-advanced", "response-ratelimiting", "grpc-web", "ai-prompt-template", "ai-prompt-decorator"}

// pluginsFor returns a route's effective plugins. For each name, the most specific one wins.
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

// traitsOf converts a route's plugins.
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
	if t.keyed && t.domain[config.PluginErrors] == nil && slices.ContainsFunc(f.plans, func(p plan) bool { return len(p.limits) > 0 }) {
		t.domain[config.PluginErrors] = map[string]any{"statuses": map[string]any{"20004": 429}}
	}
	return t
}

func or(text, otherwise string) string {
	if text == "" {
		return otherwise
	}
	return text
}

// unreadConfig reports the plugin fields that were not converted.
func (f *file) unreadConfig(p *plugin) {
	if list := p.config.unread(); list != nil {
		f.report.add(missing, p.subject, "the fields %s", strings.Join(list, ", "))
	}
}

// cors converts the cors plugin. In Kong, allowing credentials together with the * origin lets any website send
// requests with its visitors' cookies.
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
	t.domain[config.PluginCORS] = made
}

func (f *file) keyAuth(p *plugin, t *traits) string {
	c := p.config
	names := c.texts("key_names")
	if len(names) == 0 {
		names = []string{"apikey"}
	}
	t.domain[config.PluginAPIKey] = map[string]any{"header": names[0]}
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

// acl accepts an acl plugin only if every consumer passes it, because products have no groups.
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
	t.domain[config.PluginIPACL] = map[string]any{"isPermit": len(allow) > 0, "ipList": made}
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
	t.endpoint[config.PluginMock] = map[string]any{"statusCode": status, "headers": map[string]any{"Content-Type": kind}, "body": body}
	return ""
}

// transformer converts header transformations. A removed header is set to an empty value, so that the client's
// value never reaches the backend.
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
	header, _ := t.endpoint[config.PluginHeader].(map[string]any)
	if header == nil {
		header = map[string]any{}
	}
	header[field] = set
	t.endpoint[config.PluginHeader] = header
	return ""
}

// maxProviders is the maximum number of JWT providers.
const maxProviders = 8

// jwt converts the jwt plugin, turning the consumers' public keys into providers. It also supports a single
// shared secret.
func (f *file) jwt(p *plugin, t *traits) string {
	c := p.config
	if c.has("anonymous") {
		return "jwt also admits requests without a token (anonymous): split the route, or let the document decide with \"security\": \"document\""
	}
	if name := or(c.text("key_claim_name"), "iss"); name != "iss" {
		return "jwt finds the key by the claim " + name + ", Tollgate by iss"
	}
	if t.keyed {
		return "the route has key-auth and jwt: Tollgate cannot tell the consumer of a token with these keys"
	}
	c.known("run_on_preflight", "realm", "claims_to_verify", "maximum_expiration", "uri_param_names", "cookie_names")
	if names := c.texts("header_names"); len(names) > 0 && names[0] != "authorization" {
		f.report.add(differs, p.subject, "the token is read from the header Authorization")
	}
	f.report.add(differs, p.subject, "the token must be in the header, not in the query or a cookie, and needs the claim exp. The backend does not get the consumer")
	var providers []any
	var secrets []*object
	for _, who := range f.consumers {
		for _, k := range who.tokens {
			if pem := k.text("rsa_public_key"); pem != "" && k.text("algorithm") != "HS256" {
				if isReference(pem) {
					return "a public key is a reference to a value elsewhere: write the key into the file"
				}
				providers = append(providers, map[string]any{"issuer": k.text("key"), "keys": pem})
			} else {
				secrets = append(secrets, k)
			}
		}
	}
	switch {
	case len(providers)+len(secrets) == 0:
		return "jwt has no keys in the file: no token would be good"
	case len(secrets) > 1 || len(secrets) == 1 && len(providers) > 0:
		return "jwt has several secrets: a domain has one. Give the consumers API keys, or tokens of an identity provider"
	case len(providers) > maxProviders:
		return "jwt has more than 8 public keys: use an identity provider for the tokens"
	case len(secrets) == 0:
		t.domain[config.PluginJWT] = map[string]any{"providers": providers}
		return ""
	}
	k := secrets[0]
	secret := k.text("secret")
	if c.flag("secret_is_base64", false) {
		raw, err := base64.StdEncoding.DecodeString(secret)
		if err != nil || !utf8.Valid(raw) {
			return "the secret of jwt is no text once it is decoded"
		}
		secret = string(raw)
	}
	switch {
	case secret == "" || isReference(secret):
		return "the secret of jwt is not in the file: write it into the document, in place of the plugin"
	case or(k.text("algorithm"), "HS256") != "HS256":
		return "jwt uses " + k.text("algorithm") + " with a secret: Tollgate knows HS256"
	case k.text("key") == "":
		return "the secret of jwt has no key for the claim iss in the file"
	}
	t.domain[config.PluginJWT] = map[string]any{"secretKey": secret, "issuer": k.text("key"), "clockSkew": 0}
	return ""
}

// baseOf returns the backend path for a location's prefix: the service's path, followed by whatever strip_path
// leaves of the prefix.
func (r *routePath) baseOf(prefix string) string {
	if r.route.strip && r.regex != nil {
		prefix = ""
	} else if r.route.strip {
		prefix = strings.TrimPrefix(prefix, strings.TrimRight(r.path, "/"))
	}
	if prefix != "" && prefix[0] != '/' {
		prefix = "/" + prefix
	}
	return r.route.service.path + prefix
}

// proxyOf returns the HTTP_PROXY configuration for a route path. The base argument becomes the path of the
// backend URL.
func (f *file) proxyOf(r *routePath, base string, t *traits) map[string]any {
	s := r.route.service
	if base == "" {
		base = "/"
	}
	scheme := map[string]string{"grpc": "http", "grpcs": "https"}[s.protocol]
	if scheme == "" {
		scheme = s.protocol
	}
	address := func(host string, port int64) string {
		if port == map[string]int64{"http": 80, "https": 443}[scheme] {
			if strings.Contains(host, ":") {
				host = "[" + host + "]"
			}
			return scheme + "://" + host + base
		}
		return scheme + "://" + net.JoinHostPort(host, fmt.Sprint(port)) + base
	}
	p := map[string]any{"timeoutMillis": min(max(s.number("read_timeout", 60_000), 10), 3_600_000), "rewriteRedirects": false}
	if u := f.upstreams[s.host]; u != nil {
		f.balance(u, p, address)
	} else {
		p["url"] = address(s.host, s.port)
	}
	switch {
	case s.protocol == "grpc":
		p["protocol"] = "h2c"
	case s.protocol == "grpcs":
		p["protocol"] = "h2"
	}
	if r.route.preserveHost {
		p["hostHeader"] = "client"
	}
	for name, value := range t.proxy {
		p[name] = value
	}
	f.reportService(s, scheme)
	return p
}

// reportService reports the service settings that HTTP_PROXY lacks.
func (f *file) reportService(s *service, scheme string) {
	if n := s.number("connect_timeout", 60_000); n != 60_000 {
		f.report.add(settings, s.subject, "connect_timeout is %d ms: --upstream-connect-timeout is for all backends", n)
	}
	if s.number("retries", 5) > 0 {
		f.report.add(differs, "", "retries: the nodes repeat requests that a backend cannot have seen. HTTP_PROXY has `retries` for more")
	}
	if scheme == "https" && !s.flag("tls_verify", false) {
		f.report.add(differs, s.subject, "the nodes check the certificate of the backend. If its CA is your own, set --upstream-ca")
	}
	for _, name := range []string{"ca_certificates", "client_certificate", "tls_verify_depth", "tls_sans"} {
		if s.has(name) {
			f.report.add(missing, s.subject, "%s: HTTP_PROXY has caCertificate and clientCertificate", name)
		}
	}
}

// balance adds an upstream's targets to an HTTP_PROXY configuration.
func (f *file) balance(u *upstream, p map[string]any, address func(string, int64) string) {
	most := int64(1)
	for _, t := range u.targets {
		most = max(most, t.number("weight", 100))
	}
	targets := []any{}
	for _, t := range u.targets {
		host, port, err := net.SplitHostPort(t.text("target"))
		number, _ := strconv.ParseInt(port, 10, 64)
		if err != nil {
			host, number = strings.Trim(t.text("target"), "[]"), 8000
		}
		weight := t.number("weight", 100)
		if most > 1000 && weight > 0 {
			weight = max(1, weight*1000/most)
		}
		targets = append(targets, map[string]any{"url": address(host, number), "weight": weight})
	}
	p["targets"] = targets
	switch u.text("algorithm") {
	case "least-connections", "latency":
		p["balance"] = "leastRequests"
	case "consistent-hashing":
		p["balance"] = "hash"
	default:
		p["balance"] = "roundRobin"
	}
	switch on := u.text("hash_on"); on {
	case "", "none":
	case "header":
		p["balance"], p["hashHeader"] = "hash", u.text("hash_on_header")
	default:
		if p["balance"] = "hash"; on != "ip" {
			f.report.add(differs, u.subject, "Kong selects the target by %s, here by the address of the client", on)
		}
	}
	active := u.inner("healthchecks").inner("active")
	if interval := active.inner("healthy").number("interval", 0); interval > 0 && active.text("type") != "tcp" {
		p["healthCheck"] = map[string]any{"path": or(active.text("http_path"), "/"), "intervalSeconds": interval, "timeoutMillis": min(60_000, 1000*active.number("timeout", 1))}
	}
	if u.has("host_header") {
		f.report.add(differs, u.subject, "the backend gets the host of its own address, not host_header: HEADER cannot set Host")
	} else {
		f.report.add(differs, u.subject, "the backend gets the host of its own address, not the name of the upstream")
	}
	u.known("slots", "hash_fallback", "hash_on_cookie_path", "use_srv_name", "hash_on_cookie", "hash_on_query_arg", "hash_on_uri_capture", "hash_fallback_header")
}
