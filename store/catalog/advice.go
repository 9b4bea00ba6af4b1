package catalog

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/spelling"
)

// This file warns of what a document says and the gateway does not do (Advise).

// swaggerFields and openapiFields are the members that the specifications have at the
// top of a document, those of OpenAPI 3.2 included.
var (
	swaggerFields = []string{"swagger", "info", "host", "basePath", "schemes", "consumes", "produces", "paths", "definitions", "parameters", "responses", "securityDefinitions", "security", "tags", "externalDocs"}
	openapiFields = []string{"openapi", "info", "jsonSchemaDialect", "servers", "paths", "webhooks", "components", "security", "tags", "externalDocs", "$self"}
)

// successors are the fields of one version that the other has under another name.
var successors = map[string]string{
	"host": "servers", "basePath": "servers", "schemes": "servers", "definitions": "components.schemas",
	"parameters": "components.parameters", "responses": "components.responses", "securityDefinitions": "components.securitySchemes",
	"servers": "host and basePath", "components": "definitions, parameters and responses",
}

// adviser looks through one document.
type adviser struct {
	*parser
	refs    references
	domain  *Domain
	servers string // the document's own, as JSON
	secured bool   // it was told what security is not checked
	open    bool   // it was told what is not public
	schemes *accessReader
}

// advise warns of what will not work as the document says.
func (p *parser) advise(root value, d *Domain) {
	a := &adviser{parser: p, refs: references{root: root}, domain: d}
	var paths value
	for _, m := range root.fields() {
		a.topLevel(m)
		switch m.key {
		case "paths":
			paths = m.value
		case "servers":
			a.servers = m.raw
			a.relative(m.value)
		case "security":
			a.security(m.value)
		}
	}
	a.balance(root)
	if paths.raw == "" {
		return
	}
	for _, item := range paths.fields() {
		if item.kind() == kindObject {
			a.pathItem(item)
		}
	}
}

// topLevel names the nearest field for one that the specification does not have: a slip
// in paths leaves an API without endpoints.
func (a *adviser) topLevel(m field) {
	version, fields := "Swagger 2.0", swaggerFields
	if a.openapi {
		version, fields = "OpenAPI 3", openapiFields
	}
	if slices.Contains(fields, m.key) || a.extensionSlip(m) {
		return
	}
	hint := "extensions begin with x-"
	if strings.Contains(m.key, "\u00a0") {
		hint = "a non-breaking space stands in it, write an ordinary one"
	} else if near := spelling.Nearest(m.key, fields); near != "" {
		hint = fmt.Sprintf("did you mean %s?", near)
	} else if other := successors[m.key]; other != "" {
		hint = version + " has " + other
	}
	a.warn(m.value, "is not a field of %s and has no effect: %s", version, hint)
}

// extensionSlip looks at extensions, which may have any name: plugins under a name like
// that of the gateway's own are not read. ok tells that m is an extension.
func (a *adviser) extensionSlip(m field) (ok bool) {
	if len(m.key) < 2 || !strings.EqualFold(m.key[:2], "x-") {
		return false
	}
	if m.key == Extension || m.key == extensionAlias || strings.HasPrefix(m.key, kept) {
		return true
	}
	if lower := strings.ToLower(m.key); min(spelling.Distance(lower, Extension), spelling.Distance(lower, extensionAlias)) <= 3 {
		a.warn(m.value, "is not an extension of the gateway and has no effect: did you mean %s?", Extension)
	}
	return true
}

// relative warns of a server without a scheme or a slash in front: it is relative to
// where the document was found, or a host that is taken for a path.
func (a *adviser) relative(servers value) {
	if servers.kind() != kindArray {
		return
	}
	for _, server := range servers.items()[:min(1, len(servers.items()))] {
		for _, v := range find([]value{server}, []string{"url"}) {
			if v.kind() != kindString {
				continue // of Swagger 2.0, which has no servers
			}
			if s := v.text(); s != "" && s[0] != '/' && s[0] != '{' && !strings.Contains(s, "://") {
				a.warn(v, "is relative to the address of the document, which an import does not know: it is read as the path /%s; write / in front of a path, and https:// in front of a host", strings.TrimLeft(s, "./"))
			}
		}
	}
}

// security warns, once, of security that is demanded and that the gateway does not check.
func (a *adviser) security(v value) {
	d := &a.domain.Plugins
	if a.secured || a.access != nil || d.HMAC != nil || v.kind() != kindArray || len(v.items()) == 0 {
		return
	}
	scoped := false
	for _, item := range v.items() {
		if item.kind() != kindObject || item.raw == "{}" {
			return // it goes without, too
		}
		checked, scopes := a.checks(item)
		if checked && !scopes {
			return
		}
		scoped = scoped || checked
	}
	a.secured = true
	if scoped {
		a.warn(v, "demands scopes, and the gateway checks only that the token is valid: write \"security\":\"document\" into %s", Extension)
		return
	}
	if d.APIKey != nil || d.JWT != nil {
		for _, m := range v.items()[0].fields() {
			if _, fault := a.schemes.scheme(m.key); fault != "" {
				// The advice to remove "security" from the extension only applies to documents that have it there.
				fault, _, _ = strings.Cut(fault, ", or remove ")
				a.warn(v, "demands %s, and the gateway checks nothing of it, because this scheme %s", shorten(m.key, maxShown), fault)
				return
			}
		}
	}
	a.warn(v, "demands %s, and the gateway checks nothing of it: the backend must, or the domain needs the plugin %s, %s or %s",
		shorten(v.items()[0].fields()[0].key, maxShown), PluginAPIKey, PluginJWT, PluginHMAC)
}

// public warns, once, of an endpoint that the document says is public, and that the plugins of the
// domain protect all the same.
func (a *adviser) public(v value) {
	d := &a.domain.Plugins
	if a.open || a.access != nil || d.JWT == nil && d.APIKey == nil || v.kind() != kindArray {
		return
	}
	if items := v.items(); len(items) == 0 || slices.ContainsFunc(items, func(item value) bool { return item.raw == "{}" }) {
		a.open = true
		a.warn(v, "makes the endpoint public, and the plugins of the domain demand credentials all the same: write \"security\":\"document\" into %s", Extension)
	}
}

// checks tells whether plugins of the domain check all schemes of a requirement, and whether
// scopes are demanded as well.
func (a *adviser) checks(requirement value) (checked, scopes bool) {
	if a.schemes == nil {
		a.schemes = a.newAccessReader(a.refs.root, &a.domain.Plugins)
	}
	for _, m := range requirement.fields() {
		if _, fault := a.schemes.scheme(m.key); fault != "" {
			return false, false
		}
		scopes = scopes || m.kind() == kindArray && len(m.items()) > 0
	}
	return true, scopes
}

// balance warns of a hash that has one name to choose from: it chooses a target, not one
// of the addresses that a name has.
func (a *adviser) balance(root value) {
	proxy := a.domain.Plugins.HTTPProxy
	if proxy == nil || proxy.Balance != Hash || len(proxy.Servers()) > 1 {
		return
	}
	_, host, _ := strings.Cut(proxy.Servers()[0].URL, "://")
	host, _, _ = strings.Cut(host, "/")
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host = host[:i]
	}
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil || strings.EqualFold(host, "localhost") {
		return
	}
	for _, v := range find([]value{root}, []string{Extension, extensionAlias}, []string{"plugins"}, []string{PluginHTTPProxy}, []string{"balance"}) {
		a.warn(v, "chooses among targets, and there is one: if %s has several addresses, calls of one key go to any of them; list the addresses as targets", host)
	}
}

// anyMethod is what AWS API Gateway exports for all methods at once.
const anyMethod = "x-amazon-apigateway-any-method"

func (a *adviser) pathItem(item field) {
	var shared value
	for _, m := range item.fields() {
		if m.key == "parameters" {
			shared = m.value
		}
	}
	for _, m := range item.fields() {
		switch {
		case m.key == "servers":
			a.otherServers(m.value, item.key, "")
		case m.key == anyMethod:
			a.warn(m.value, "stands for all methods at AWS and is not served: write get, post and each other method that the path has")
		case isMethod(strings.ToUpper(m.key)) && m.kind() == kindObject:
			a.operation(item.key, strings.ToUpper(m.key), shared, m.value)
		}
	}
}

func (a *adviser) operation(pattern, method string, shared, operation value) {
	var parameters []value
	if shared.raw != "" && shared.kind() == kindArray {
		parameters = shared.items()
	}
	for _, m := range operation.fields() {
		switch m.key {
		case "servers":
			a.otherServers(m.value, pattern, method)
		case "security":
			a.public(m.value)
			a.security(m.value)
		case "parameters":
			if m.kind() == kindArray {
				parameters = append(m.value.items(), parameters...)
			}
		default:
			a.extensionSlip(m)
		}
	}
	if !strings.Contains(pattern, "{") {
		return
	}
	for _, v := range parameters {
		a.slashes(pattern, v)
	}
}

// otherServers warns of servers of a path or of an operation. Only HTTP_PROXY says where the
// requests of an endpoint go. method is empty for a path.
func (a *adviser) otherServers(v value, pattern, method string) {
	if v.raw == a.servers || v.raw == "[]" {
		return
	}
	all := a.domain.Endpoints // by pattern, then method
	i, _ := slices.BinarySearchFunc(all, pattern, func(e Endpoint, p string) int { return strings.Compare(e.Pattern, p) })
	for ; i < len(all) && all[i].Pattern == pattern; i++ {
		if e := &all[i]; (method == "" || e.Method == method) && e.Plugins.HTTPProxy == nil {
			a.warn(v, "is not followed: requests go to the backend of the domain, %s; name another one in an %s of the operation, or with --endpoint-server '%s=URL' (?endpointServer=)",
				shorten(a.domain.Plugins.HTTPProxy.Servers()[0].URL, maxShown), PluginHTTPProxy, shorten(e.ID(), maxShown))
			return
		}
	}
}

// negated are character classes that name what does not match.
var negated = regexp.MustCompile(`\[\^[^\]]*\]`)

// slashes warns of a path parameter whose values have slashes, as grpc-gateway writes
// them: a variable of a path is a part of one segment.
func (a *adviser) slashes(pattern string, v value) {
	v = a.follow(v)
	var name, in, expression string
	for _, m := range v.fields() {
		switch {
		case m.key == "name" && m.kind() == kindString:
			name = m.text()
		case m.key == "in" && m.kind() == kindString:
			in = m.text()
		case m.key == "pattern" && m.kind() == kindString:
			expression = m.text()
		case m.key == "schema":
			for _, s := range find([]value{a.follow(m.value)}, []string{"pattern"}) {
				if s.kind() == kindString {
					expression = s.text()
				}
			}
		}
	}
	if in != "path" || !strings.Contains(pattern, "{"+name+"}") || !strings.Contains(negated.ReplaceAllString(expression, ""), "/") {
		return
	}
	segments := strings.ReplaceAll(negated.ReplaceAllString(strings.Trim(expression, "^$"), "*"), "*+", "*")
	a.warn(v, "{%s} matches one segment of a path here, and values of this pattern have several: write them out, as in %s", name,
		shorten(strings.Replace(pattern, "{"+name+"}", strings.ReplaceAll(segments, `\/`, "/"), 1), maxPathKey))
}

// follow is what a value with a $ref leads to, or the value; an empty object where it is
// none.
func (a *adviser) follow(v value) value {
	for _, ref := range find([]value{v}, []string{"$ref"}) {
		if ref.kind() == kindString {
			if found, ok := a.refs.find(ref.text()); ok {
				found.at, found.path = v.at, v.path // where it is used
				v = found
			}
		}
	}
	if v.kind() != kindObject {
		v.raw = "{}"
	}
	return v
}
