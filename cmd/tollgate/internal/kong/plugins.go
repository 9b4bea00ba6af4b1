package kong

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

// policy is what a route does with a request, apart from stripping its path.
type policy struct {
	APIKey            *apiKeyAuth
	JWT               *jwtAuth
	CORS              *corsSettings
	AllowIPs, DenyIPs []string
	HTTPSOnly         bool
	PreserveHost      bool
	MaxBody           int64
	Request, Response headerRules
	Respond           *response
	// URI, if set, replaces the backend path.
	URI uriTemplate
	// Host, if set, replaces the Host header, even with PreserveHost.
	Host string
	// Scope, if set, is a scope that the API key must have.
	Scope string

	limiters []*limiter
	// id is the same for two routes if it doesn't matter which of them serves a request.
	id string
}

// effect is a translated plugin.
type effect struct {
	// apply adds the plugin to a route's policy. It is nil if there is nothing to add.
	apply func(*policy)
	// problem, if set, is why the plugin's routes must be closed.
	problem string
	limiter *limiter
	acl     *accessList
}

// unconverted returns the effect of a plugin that does something Tollgate can't.
func unconverted(p *plugin, what string) effect {
	remedy := "remove the plugin from the Kong file"
	if configSchemas[p.name] == nil { // otherwise the flag would also drop the instances that work
		remedy = "convert with --without " + p.name
	}
	return effect{
		problem: fmt.Sprintf("the %s plugin %s. Protect the backend in another way, and then %s", p.name, what, remedy),
	}
}

// effectOf translates a plugin once, however many routes it applies to.
func (f *file) effectOf(p *plugin) *effect {
	if p.effect == nil {
		p.effect = new(f.translate(p))
	}
	return p.effect
}

func (f *file) translate(p *plugin) effect {
	switch {
	case observers[p.name] != "":
		p.note(notes, "left out; %s", observers[p.name])
		return effect{}
	case omitted[p.name] != "":
		p.note(different, "left out, so %s", omitted[p.name])
		return effect{}
	case configSchemas[p.name] == nil:
		return unconverted(p, "has no equivalent, and may reject or change requests")
	}
	if fields := cmp.Or(p.review(), p.config.review()); fields != "" {
		return unconverted(p, "sets "+fields+", which has no equivalent")
	}

	switch p.name {
	case "key-auth":
		return keyAuth(p)
	case "jwt":
		return f.jwt(p)
	case "acl":
		return f.acl(p)
	case "ip-restriction":
		return ipRestriction(p)
	case "cors":
		return f.cors(p)
	case "rate-limiting", "rate-limiting-advanced":
		return f.rateLimiting(p)
	case "request-size-limiting":
		return sizeLimiting(p)
	case "request-termination":
		return termination(p)
	case "correlation-id":
		p.note(different, "the request ID is in X-Request-Id rather than %s", p.config.text("header_name"))
		return effect{}
	}
	return transformer(p)
}

// pluginsFor returns a route's plugins. Of those with the same name, only the most specific one applies.
func (f *file) pluginsFor(r *route) (list []*plugin) {
	levels := [][]*plugin{r.plugins, nil, f.global}
	if r.service != nil {
		levels[1] = r.service.plugins
	}

	for _, plugins := range levels {
		narrower := len(list)
		for _, p := range plugins {
			if at := slices.IndexFunc(list, func(other *plugin) bool { return other.name == p.name }); at < 0 {
				list = append(list, p)
			} else if at >= narrower && !reflect.DeepEqual(list[at].config.values, p.config.values) {
				r.close("it has two different %s plugins at the same level. Remove one", p.name)
			}
		}
	}

	// Their order matters if a transformer and its advanced version change the same header.
	slices.SortStableFunc(list, func(a, b *plugin) int { return strings.Compare(b.name, a.name) })
	return list
}

// decide sets a route's policy, or closes the route.
func (f *file) decide(r *route) {
	pol := &policy{
		HTTPSOnly:    r.httpsOnly(),
		PreserveHost: r.flag("preserve_host"),
		Request:      headerRules{},
		Response:     headerRules{},
	}

	var acl *plugin
	for _, p := range f.pluginsFor(r) {
		if e := f.effectOf(p); e.problem != "" {
			r.close("%s", e.problem)
		} else if e.apply != nil {
			e.apply(pol)
		}
		if p.name == "acl" {
			acl = p
		}
	}
	if acl != nil {
		f.applyACL(r, pol, acl)
	}

	switch {
	case pol.Respond != nil: // the backend doesn't matter
	case r.service == nil:
		r.close("it has no service, so Kong responds with 503 too")
	case r.service.problem != "":
		r.close("%s", r.service.problem)
	}
	if r.closed != nil {
		return
	}

	if pol.APIKey != nil || pol.JWT != nil {
		pol.Request.hideIdentity(pol.APIKey == nil)
	}
	if r.grpcOnly() {
		r.note(different, "requests that aren't gRPC are forwarded too; start the nodes with --h2c if clients don't use TLS")
	}

	text, _ := json.Marshal(pol) // it has only plain values
	pol.id = fmt.Sprintf("%p %s", r.service, text)
	for _, l := range pol.limiters {
		pol.id += fmt.Sprintf(" %p", l)
	}
	r.policy = pol
}

func keyAuth(p *plugin) effect {
	c := p.config
	names := c.texts("key_names")
	auth := &apiKeyAuth{Header: "none"}
	if len(names) == 0 || (!c.flag("key_in_header") && !c.flag("key_in_query")) {
		return unconverted(p, "reads the key from neither a header nor the query")
	}

	if c.flag("key_in_header") {
		auth.Header = names[0]
	}
	if c.flag("key_in_query") {
		auth.Query = names[0]
	}

	if len(names) > 1 {
		p.note(different, "the API key is only read from %s, not from %s", names[0], strings.Join(names[1:], " or "))
	}
	if !c.flag("hide_credentials") {
		p.note(different, "the backend doesn't receive the API key")
	}
	p.note(different, "the backend receives the consumer's name in X-Consumer-Id, and none of Kong's other consumer headers")
	return effect{apply: func(pol *policy) { pol.APIKey = auth }}
}

// jwt turns the consumers' public keys into providers, or uses their only shared secret.
func (f *file) jwt(p *plugin) effect {
	c := p.config
	auth := &jwtAuth{ClockSkew: "0s"}
	switch headers, cookies := c.texts("header_names"), c.texts("cookie_names"); {
	case slices.ContainsFunc(headers, func(h string) bool { return strings.EqualFold(h, "authorization") }):
	case len(headers) > 0:
		auth.Header = headers[0]
	case len(cookies) > 0:
		auth.Cookie = cookies[0]
	default:
		return unconverted(p, "reads the token only from the query")
	}

	var secrets []*object
	for _, holder := range f.consumers {
		for _, k := range holder.tokens {
			switch issuer, public := k.text("key"), k.text("rsa_public_key"); {
			case holder.suspended:
			case issuer == "" || isPlaceholder(issuer) || isPlaceholder(public):
				return effect{problem: "a JWT credential of " + holder.subject + " is incomplete: " + fillIn}
			case strings.HasPrefix(k.text("algorithm"), "HS"):
				secrets = append(secrets, k)
			default:
				auth.Providers = append(auth.Providers, provider{Issuer: issuer, Audience: "any", Keys: public})
			}
		}
	}

	switch {
	case len(secrets)+len(auth.Providers) == 0:
		return effect{problem: "the jwt plugin has no usable credentials in the file. Add the consumers' jwt_secrets"}
	case len(secrets) > 1 || (len(secrets) == 1 && auth.Providers != nil):
		return unconverted(p, "has a shared secret next to other credentials, but an API can have only one")
	case len(secrets) == 1:
		problem := auth.setSecret(p, secrets[0])
		if problem != "" {
			return effect{problem: problem}
		}
	}

	p.note(different, "tokens need an exp claim and are only read from %s, and the backend receives no consumer headers",
		cmp.Or(auth.Header, auth.Cookie, "Authorization"))
	return effect{apply: func(pol *policy) { pol.JWT = auth }}
}

// setSecret copies a credential's shared secret. It returns the reason to close the plugin's routes, if there is one.
func (a *jwtAuth) setSecret(p *plugin, credential *object) (problem string) {
	a.Issuer = credential.text("key")
	a.SecretKey = credential.text("secret")
	if a.SecretKey == "" || isPlaceholder(a.SecretKey) {
		return "the JWT secret is not in the file: " + fillIn
	}

	if p.config.flag("secret_is_base64") {
		urlSafe := strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(a.SecretKey)
		raw, err := base64.RawURLEncoding.DecodeString(urlSafe)
		a.SecretKey = string(raw)
		if err != nil || !utf8.Valid(raw) {
			return unconverted(p, "has a binary secret").problem
		}
	}

	if algorithm := credential.text("algorithm"); algorithm != "HS256" {
		return unconverted(p, "uses "+algorithm+", but Tollgate only supports HS256 with a shared secret").problem
	}
	return ""
}

func ipRestriction(p *plugin) effect {
	allow := p.config.texts("allow", "whitelist")
	deny := p.config.texts("deny", "blacklist")
	if (len(allow) > 0) == (len(deny) > 0) {
		return effect{
			problem: "the ip-restriction plugin has both allow and deny, or neither, but an API takes exactly one list. " +
				"Write the addresses as one of the two",
		}
	}
	p.note(notes, "if the nodes run behind a load balancer, set --trusted-proxies")
	return effect{apply: func(pol *policy) {
		pol.AllowIPs = allow
		pol.DenyIPs = deny
	}}
}

var sizeUnits = map[string]int64{"bytes": 1, "kilobytes": 1 << 10, "megabytes": 1 << 20}

func sizeLimiting(p *plugin) effect {
	unit := sizeUnits[p.config.text("size_unit")]
	if unit == 0 {
		p.config.invalid("size_unit", p.config.get("size_unit"), "bytes, kilobytes or megabytes")
	}
	size := max(1, min(min(p.config.number("allowed_payload_size"), 1<<40)*unit, 1<<40))
	return effect{apply: func(pol *policy) { pol.MaxBody = size }}
}

// defaultMessages holds the messages that request-termination sends if it has none.
var defaultMessages = map[int64]string{
	401: "Unauthorized",
	404: "Not found",
	405: "Method not allowed",
	500: "An unexpected error occurred",
	502: "Bad Gateway",
	503: "Service unavailable",
}

func termination(p *plugin) effect {
	c := p.config
	resp := &response{Status: c.number("status_code"), Body: c.text("body")}
	if message := cmp.Or(c.text("message"), defaultMessages[resp.Status]); resp.Body == "" && message != "" {
		text, _ := json.Marshal(map[string]string{"message": message})
		resp.Body = string(text)
	}
	if resp.Body != "" {
		resp.Headers = map[string]string{"Content-Type": cmp.Or(c.text("content_type"), "application/json; charset=utf-8")}
	}
	return effect{apply: func(pol *policy) { pol.Respond = resp }}
}
