package toast

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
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
	domain  *config.Domain
	servers string // the document's own, as JSON
	secured bool   // it was told what security is not checked
	open    bool   // it was told what is not public
	schemes *accessReader
}

// advise warns of what will not work as the document says.
func (p *parser) advise(root source.Value, d *config.Domain) {
	a := &adviser{parser: p, refs: references{root: root}, domain: d}
	var paths source.Value
	for _, m := range root.Fields() {
		a.topLevel(m)
		switch m.Key {
		case "paths":
			paths = m.Value
		case "servers":
			a.servers = m.Raw
			a.relative(m.Value)
		case "security":
			a.security(m.Value)
		}
	}
	a.balance(root)
	if paths.Raw == "" {
		return
	}
	for _, item := range paths.Fields() {
		if item.Kind() == source.KindObject {
			a.pathItem(item)
		}
	}
}

// topLevel names the nearest field for one that the specification does not have: a slip
// in paths leaves an API without endpoints.
func (a *adviser) topLevel(m source.Field) {
	version, fields := "Swagger 2.0", swaggerFields
	if a.openapi {
		version, fields = "OpenAPI 3", openapiFields
	}
	if slices.Contains(fields, m.Key) || a.extensionSlip(m) {
		return
	}
	hint := "extensions begin with x-"
	if strings.Contains(m.Key, "\u00a0") {
		hint = "a non-breaking space stands in it, write an ordinary one"
	} else if near := spelling.Nearest(m.Key, fields); near != "" {
		hint = fmt.Sprintf("did you mean %s?", near)
	} else if other := successors[m.Key]; other != "" {
		hint = version + " has " + other
	}
	a.warn(m.Value, "is not a field of %s and has no effect: %s", version, hint)
}

// extensionSlip looks at extensions, which may have any name: plugins under a name like
// that of the gateway's own are not read. ok tells that m is an extension.
func (a *adviser) extensionSlip(m source.Field) (ok bool) {
	if len(m.Key) < 2 || !strings.EqualFold(m.Key[:2], "x-") {
		return false
	}
	if m.Key == source.Extension || m.Key == source.ExtensionAlias || strings.HasPrefix(m.Key, kept) {
		return true
	}
	if lower := strings.ToLower(m.Key); min(spelling.Distance(lower, source.Extension), spelling.Distance(lower, source.ExtensionAlias)) <= 3 {
		a.warn(m.Value, "is not an extension of the gateway and has no effect: did you mean %s?", source.Extension)
	}
	return true
}

// relative warns of a server without a scheme or a slash in front: it is relative to
// where the document was found, or a host that is taken for a path.
func (a *adviser) relative(servers source.Value) {
	if servers.Kind() != source.KindArray {
		return
	}
	for _, server := range servers.Items()[:min(1, len(servers.Items()))] {
		for _, v := range source.Find([]source.Value{server}, []string{"url"}) {
			if v.Kind() != source.KindString {
				continue // of Swagger 2.0, which has no servers
			}
			if s := v.Text(); s != "" && s[0] != '/' && s[0] != '{' && !strings.Contains(s, "://") {
				a.warn(v, "is relative to the address of the document, which an import does not know: it is read as the path /%s; write / in front of a path, and https:// in front of a host", strings.TrimLeft(s, "./"))
			}
		}
	}
}

// security warns, once, of security that is demanded and that the gateway does not check.
func (a *adviser) security(v source.Value) {
	d := &a.domain.Plugins
	if a.secured || a.access != nil || d.HMAC != nil || v.Kind() != source.KindArray || len(v.Items()) == 0 {
		return
	}
	scoped := false
	for _, item := range v.Items() {
		if item.Kind() != source.KindObject || item.Raw == "{}" {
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
		a.warn(v, "demands scopes, and the gateway checks only that the token is valid: write \"security\":\"document\" into %s", source.Extension)
		return
	}
	if d.APIKey != nil || d.JWT != nil {
		for _, m := range v.Items()[0].Fields() {
			if _, fault := a.schemes.scheme(m.Key); fault != "" {
				// The advice to remove "security" from the extension only applies to documents that have it there.
				fault, _, _ = strings.Cut(fault, ", or remove ")
				a.warn(v, "demands %s, and the gateway checks nothing of it, because this scheme %s", source.Shorten(m.Key, source.MaxShown), fault)
				return
			}
		}
	}
	a.warn(v, "demands %s, and the gateway checks nothing of it: the backend must, or the domain needs the plugin %s, %s or %s",
		source.Shorten(v.Items()[0].Fields()[0].Key, source.MaxShown), config.PluginAPIKey, config.PluginJWT, config.PluginHMAC)
}

// public warns, once, of an endpoint that the document says is public, and that the plugins of the
// domain protect all the same.
func (a *adviser) public(v source.Value) {
	d := &a.domain.Plugins
	if a.open || a.access != nil || d.JWT == nil && d.APIKey == nil || v.Kind() != source.KindArray {
		return
	}
	if items := v.Items(); len(items) == 0 || slices.ContainsFunc(items, func(item source.Value) bool { return item.Raw == "{}" }) {
		a.open = true
		a.warn(v, "makes the endpoint public, and the plugins of the domain demand credentials all the same: write \"security\":\"document\" into %s", source.Extension)
	}
}

// checks tells whether plugins of the domain check all schemes of a requirement, and whether
// scopes are demanded as well.
func (a *adviser) checks(requirement source.Value) (checked, scopes bool) {
	if a.schemes == nil {
		a.schemes = a.newAccessReader(a.refs.root, &a.domain.Plugins)
	}
	for _, m := range requirement.Fields() {
		if _, fault := a.schemes.scheme(m.Key); fault != "" {
			return false, false
		}
		scopes = scopes || m.Kind() == source.KindArray && len(m.Items()) > 0
	}
	return true, scopes
}

// balance warns of a hash that has one name to choose from: it chooses a target, not one
// of the addresses that a name has.
func (a *adviser) balance(root source.Value) {
	proxy := a.domain.Plugins.HTTPProxy
	if proxy == nil || proxy.Balance != config.Hash || len(proxy.Servers()) > 1 {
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
	for _, v := range source.Find([]source.Value{root}, []string{source.Extension, source.ExtensionAlias}, []string{"plugins"}, []string{config.PluginHTTPProxy}, []string{"balance"}) {
		a.warn(v, "chooses among targets, and there is one: if %s has several addresses, calls of one key go to any of them; list the addresses as targets", host)
	}
}

// anyMethod is what AWS API Gateway exports for all methods at once.
const anyMethod = "x-amazon-apigateway-any-method"

func (a *adviser) pathItem(item source.Field) {
	var shared source.Value
	for _, m := range item.Fields() {
		if m.Key == "parameters" {
			shared = m.Value
		}
	}
	for _, m := range item.Fields() {
		switch {
		case m.Key == "servers":
			a.otherServers(m.Value, item.Key, "")
		case m.Key == anyMethod:
			a.warn(m.Value, "stands for all methods at AWS and is not served: write get, post and each other method that the path has")
		case isMethod(strings.ToUpper(m.Key)) && m.Kind() == source.KindObject:
			a.operation(item.Key, strings.ToUpper(m.Key), shared, m.Value)
		}
	}
}

func (a *adviser) operation(pattern, method string, shared, operation source.Value) {
	var parameters []source.Value
	if shared.Raw != "" && shared.Kind() == source.KindArray {
		parameters = shared.Items()
	}
	for _, m := range operation.Fields() {
		switch m.Key {
		case "servers":
			a.otherServers(m.Value, pattern, method)
		case "security":
			a.public(m.Value)
			a.security(m.Value)
		case "parameters":
			if m.Kind() == source.KindArray {
				parameters = append(m.Value.Items(), parameters...)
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
func (a *adviser) otherServers(v source.Value, pattern, method string) {
	if v.Raw == a.servers || v.Raw == "[]" {
		return
	}
	all := a.domain.Endpoints // by pattern, then method
	i, _ := slices.BinarySearchFunc(all, pattern, func(e config.Endpoint, p string) int { return strings.Compare(e.Pattern, p) })
	for ; i < len(all) && all[i].Pattern == pattern; i++ {
		if e := &all[i]; (method == "" || e.Method == method) && e.Plugins.HTTPProxy == nil {
			a.warn(v, "is not followed: requests go to the backend of the domain, %s; name another one in an %s of the operation, or with --endpoint-server '%s=URL' (?endpointServer=)",
				source.Shorten(a.domain.Plugins.HTTPProxy.Servers()[0].URL, source.MaxShown), config.PluginHTTPProxy, source.Shorten(e.ID(), source.MaxShown))
			return
		}
	}
}

// negated are character classes that name what does not match.
var negated = regexp.MustCompile(`\[\^[^\]]*\]`)

// slashes warns of a path parameter whose values have slashes, as grpc-gateway writes
// them: a variable of a path is a part of one segment.
func (a *adviser) slashes(pattern string, v source.Value) {
	v = a.follow(v)
	var name, in, expression string
	for _, m := range v.Fields() {
		switch {
		case m.Key == "name" && m.Kind() == source.KindString:
			name = m.Text()
		case m.Key == "in" && m.Kind() == source.KindString:
			in = m.Text()
		case m.Key == "pattern" && m.Kind() == source.KindString:
			expression = m.Text()
		case m.Key == "schema":
			for _, s := range source.Find([]source.Value{a.follow(m.Value)}, []string{"pattern"}) {
				if s.Kind() == source.KindString {
					expression = s.Text()
				}
			}
		}
	}
	if in != "path" || !strings.Contains(pattern, "{"+name+"}") || !strings.Contains(negated.ReplaceAllString(expression, ""), "/") {
		return
	}
	segments := strings.ReplaceAll(negated.ReplaceAllString(strings.Trim(expression, "^$"), "*"), "*+", "*")
	a.warn(v, "{%s} matches one segment of a path here, and values of this pattern have several: write them out, as in %s", name,
		source.Shorten(strings.Replace(pattern, "{"+name+"}", strings.ReplaceAll(segments, `\/`, "/"), 1), source.MaxPathKey))
}

// follow is what a value with a $ref leads to, or the value; an empty object where it is
// none.
func (a *adviser) follow(v source.Value) source.Value {
	for _, ref := range source.Find([]source.Value{v}, []string{"$ref"}) {
		if ref.Kind() == source.KindString {
			if found, ok := a.refs.find(ref.Text()); ok {
				found.At, found.Path = v.At, v.Path // where it is used
				v = found
			}
		}
	}
	if v.Kind() != source.KindObject {
		v.Raw = "{}"
	}
	return v
}

// PublicNotes say which public URLs take a whole host, where the keys of domains do not
// count.
func PublicNotes(d *config.Domain) (notes []config.Problem) {
	for _, u := range d.PublicURLs {
		if u.Path == "" {
			notes = append(notes, config.Problem{Path: extensionPath.Field(fieldPublicURLs).String(),
				Message: fmt.Sprintf("%s has no path, so all requests to that host are for this API, but for those of public URLs with a path; /{key} of other domains does not work there", u)})
		}
	}
	return notes
}

// Notes are what whoever publishes an API for the first time may want to know. Unlike a
// warning, none says that something is wrong.
func Notes(d *config.Domain) []config.Problem {
	options := slices.ContainsFunc(d.Endpoints, func(e config.Endpoint) bool { return e.Method == "OPTIONS" })
	if d.Plugins.CORS != nil || options || len(d.Endpoints) == 0 {
		return nil
	}
	return []config.Problem{{Path: extensionPath.Field("plugins").Field(config.PluginCORS).String(),
		Message: "is not set, so web pages of other sites cannot call this API; other clients can"}}
}
