package toast

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/openapi"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// This file warns about parts of a document that the gateway does not honor (see reader.Options.Advise).

// adviser collects the warnings for one document.
type adviser struct {
	*parser
	api     *config.API
	servers string // top-level servers, as JSON
	secured bool   // already warned about unenforced security
	open    bool   // already warned about a public endpoint
	schemes *openapi.Security
}

// advise warns about anything that will not work as the document describes.
func (p *parser) advise(root source.Value, d *config.API) {
	a := &adviser{parser: p, api: d}

	var paths source.Value
	for _, m := range root.Fields() {
		a.misspelledExtension(m)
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
	p.spec.Advise(p.operations)

	if paths.Raw == "" {
		return
	}
	for _, item := range paths.Fields() {
		if item.Kind() == source.KindObject {
			a.pathItem(item)
		}
	}
}

// misspelledExtension warns about a field that looks like a misspelling of the gateway extension, because plugins
// under it would be ignored.
func (a *adviser) misspelledExtension(m source.Field) {
	lower := strings.ToLower(m.Key)
	if !strings.HasPrefix(lower, "x-") || source.IsExtension(m.Key) || strings.HasPrefix(m.Key, kept) {
		return
	}
	if min(spelling.Distance(lower, source.Extension), spelling.Distance(lower, source.ExtensionAlias)) <= 3 {
		a.Warn(m.Value, "is not a gateway extension and has no effect: did you mean %s?", source.Extension)
	}
}

// relative warns about a server URL without a scheme or leading slash. Such a URL is either relative to the
// document's location or a host name that will be mistaken for a path.
func (a *adviser) relative(servers source.Value) {
	if servers.Kind() != source.KindArray {
		return
	}
	for _, server := range servers.Items()[:min(1, len(servers.Items()))] {
		for _, v := range server.Find([]string{"url"}) {
			if v.Kind() != source.KindString {
				continue // possible in Swagger 2.0, which does not define servers
			}
			if s := v.Text(); s != "" && s[0] != '/' && s[0] != '{' && !strings.Contains(s, "://") {
				a.Warn(v, "is relative to the document's own URL, which the import doesn't know, "+
					"so it is read as the path /%s; start a path with / and a host with https://", strings.TrimLeft(s, "./"))
			}
		}
	}
}

// security warns once about security requirements that the gateway does not enforce.
func (a *adviser) security(v source.Value) {
	plugins := &a.api.Plugins
	if a.secured || a.access != nil || plugins.HMAC != nil || v.Kind() != source.KindArray || len(v.Items()) == 0 {
		return
	}

	scoped := false
	for _, item := range v.Items() {
		if item.Kind() != source.KindObject || item.Raw == "{}" {
			return // credentials are optional
		}
		checked, scopes := a.checks(item)
		if checked && !scopes {
			return
		}
		scoped = scoped || checked
	}

	a.secured = true
	if scoped {
		a.Warn(v, `requires scopes, but the gateway only checks that the token is valid: add "security":"document" to %s`,
			source.Extension)
		return
	}

	if plugins.APIKey != nil || plugins.JWT != nil {
		for _, m := range v.Items()[0].Fields() {
			if _, fault := a.schemes.Scheme(m.Key); fault != "" {
				a.Warn(v, "requires %s, which the gateway does not enforce, because this scheme %s",
					source.Shorten(m.Key, source.MaxShown), fault)
				return
			}
		}
	}

	a.Warn(v, "requires %s, which the gateway does not enforce: check it in the backend, or add the %s, "+
		"%s or %s plugin to the API",
		source.Shorten(v.Items()[0].Fields()[0].Key, source.MaxShown), config.PluginAPIKey, config.PluginJWT, config.PluginHMAC)
}

// public warns once about an endpoint that the document declares public but the API's plugins still protect.
func (a *adviser) public(v source.Value) {
	needsCredentials := a.api.Plugins.JWT != nil || a.api.Plugins.APIKey != nil
	if a.open || a.access != nil || !needsCredentials || v.Kind() != source.KindArray {
		return
	}

	isEmpty := func(requirement source.Value) bool { return requirement.Raw == "{}" }
	if requirements := v.Items(); len(requirements) == 0 || slices.ContainsFunc(requirements, isEmpty) {
		a.open = true
		a.Warn(v, `makes the route public, but the API's plugins still require credentials: add "security":"document" to %s`,
			source.Extension)
	}
}

// checks reports whether the API's plugins enforce every scheme in a security requirement, and whether the
// requirement also demands scopes.
func (a *adviser) checks(requirement source.Value) (checked, scopes bool) {
	if a.schemes == nil {
		a.schemes = a.spec.Security(&a.api.Plugins)
	}
	for _, m := range requirement.Fields() {
		if _, fault := a.schemes.Scheme(m.Key); fault != "" {
			return false, false
		}
		if m.Kind() == source.KindArray && len(m.Items()) > 0 {
			scopes = true
		}
	}
	return true, scopes
}

// balance warns about hash balancing over a single host name. The hash selects a target, not one of the
// addresses that a name resolves to.
func (a *adviser) balance(root source.Value) {
	proxy := a.api.Plugins.HTTPProxy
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

	for _, v := range root.Find(extensionNames, []string{"plugins"}, []string{config.PluginHTTPProxy}, []string{"balance"}) {
		a.Warn(v, "has only one target to choose from: if %s resolves to several addresses, "+
			"requests with the same key can go to any of them; list the addresses as targets", host)
	}
}

func (a *adviser) pathItem(item source.Field) {
	for _, m := range item.Fields() {
		switch {
		case m.Key == "servers":
			a.otherServers(m.Value, item.Key, "")
		case reader.IsMethod(strings.ToUpper(m.Key)) && m.Kind() == source.KindObject:
			a.operation(item.Key, strings.ToUpper(m.Key), m.Value)
		}
	}
}

func (a *adviser) operation(pattern, method string, operation source.Value) {
	for _, m := range operation.Fields() {
		switch m.Key {
		case "servers":
			a.otherServers(m.Value, pattern, method)
		case "security":
			a.public(m.Value)
			a.security(m.Value)
		default:
			a.misspelledExtension(m)
		}
	}
}

// otherServers warns about a servers field on a path or operation, since only HTTP_PROXY can change an
// endpoint's backend. For a path, the method is empty.
func (a *adviser) otherServers(v source.Value, pattern, method string) {
	if v.Raw == a.servers || v.Raw == "[]" {
		return
	}

	all := a.api.Endpoints // sorted by pattern, then method
	i, _ := slices.BinarySearchFunc(all, pattern,
		func(e config.Endpoint, p string) int { return strings.Compare(e.Pattern, p) })
	for ; i < len(all) && all[i].Pattern == pattern; i++ {
		if e := &all[i]; (method == "" || e.Method == method) && e.Plugins.HTTPProxy == nil {
			a.Warn(v, "is ignored: requests go to the API's backend, %s; to use a different one, "+
				"add an %s plugin to the operation, or pass --backend '%s=URL' (?endpointServer=)",
				source.Shorten(a.api.Plugins.HTTPProxy.Servers()[0].URL, source.MaxShown), config.PluginHTTPProxy,
				source.Shorten(e.ID(), source.MaxShown))
			return
		}
	}
}

// PublicNotes returns a note for each public URL that occupies an entire host, because other APIs cannot be
// reached by their key on that host.
func PublicNotes(d *config.API) (notes []config.Problem) {
	for _, u := range d.PublicURLs {
		if u.Path == "" {
			notes = append(notes, config.Problem{Path: extensionPath.Field(fieldPublicURLs).String(),
				Message: fmt.Sprintf("%s has no path, so this API gets every request to that host unless a public URL with a "+
					"path matches; other APIs cannot be reached at /NAME there", u)})
		}
	}
	return notes
}

// Notes returns hints for someone who publishes an API for the first time. Unlike warnings, they do not
// indicate that anything is wrong.
func Notes(d *config.API) []config.Problem {
	options := slices.ContainsFunc(d.Endpoints, func(e config.Endpoint) bool { return e.Method == "OPTIONS" })
	if d.Plugins.CORS != nil || options || len(d.Endpoints) == 0 {
		return nil
	}
	return []config.Problem{{Path: extensionPath.Field("plugins").Field(config.PluginCORS).String(),
		Message: "is not set, so web pages on other sites cannot call this API; other clients can"}}
}
