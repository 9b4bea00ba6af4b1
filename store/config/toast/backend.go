package toast

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// documentBackend reads the backend from the document, where endpointServer takes precedence over HTTP_PROXY.
// The base path b is appended to endpointServer, unless that path is the API's key. A missing backend is
// reported at the location of the into argument.
func (p *parser) documentBackend(into source.Value, ext *object, b base, hasProxy bool, d *config.APIPlugins) {
	prefix := b.path
	if hasProxy || prefix == "/"+p.apiName {
		prefix = "" // with HTTP_PROXY, the URL is already complete
	}

	v, present := ext.take(fieldEndpointServer)
	if !present {
		if !hasProxy {
			p.Problems.Add(into.At, httpProxyPath,
				`is missing: every API needs a backend, such as {"url":"http://10.0.0.5:8080"}; `+
					`or pass its URL with the document (--backend, ?endpointServer=)`)
		}
		return
	}

	server, ok := p.Text(v, wantServer)
	if !ok {
		return
	}
	p.prefix = prefix
	server = joinURL(server, prefix)
	if fault := p.TargetFault(server, false); fault != "" {
		p.Fail(v, "%s %s", reader.ShowURL(server), fault)
	}

	if !hasProxy {
		d.HTTPProxy = &config.HTTPProxy{}
	}
	if d.HTTPProxy != nil {
		d.HTTPProxy.URL, d.HTTPProxy.Targets = server, nil
	}
}

const wantServer = `an http or https URL, such as "http://10.0.0.5:8080"`

// checkGiven validates the backend that the import supplied, both alone and with the base path appended.
func (p *parser) checkGiven(o *object, given, prefix string, b base) {
	whose := "passed with the document"
	fault := p.TargetFault(given, false)
	if fault == "" && prefix != "" {
		given = joinURL(given, prefix)
		whose = "the backend passed with the document, plus the document's path"
		fault = p.TargetFault(given, false)
		if fault != "" && p.missingDefault(b) {
			return
		}
	}
	if fault != "" {
		p.Problems.Add(o.in.At, httpProxyPath.Field("url"), fmt.Sprintf("%s (%s) %s", reader.ShowURL(given), whose, fault))
	}
}

// overrideBackend writes reader.Options.Backend into the document, appending the base path if needed. The full
// URL is stored as both endpointServer and HTTP_PROXY.url, so that all releases agree on it. The proxy argument
// is the document's HTTP_PROXY, or the zero value.
func (p *parser) overrideBackend(o, ext *object, b base, proxy source.Value, d *config.APIPlugins) {
	declared := ""
	if v, ok := ext.take(fieldEndpointServer); ok {
		declared, _ = p.Text(v, wantServer)
	}

	hasProxy := proxy.Raw != ""
	url := p.Opts.Backend
	prefix := ""
	if b.path != "" && p.addsPath(url, declared, b, hasProxy, ext == nil || p.Opts.Merged, d.HTTPProxy) {
		prefix = b.path
	}

	p.prefix = prefix
	p.checkGiven(o, url, prefix, b)
	url = joinURL(url, prefix)

	if declared != "" || d.HTTPProxy == nil || d.HTTPProxy.URL != url {
		p.set(fieldEndpointServer, source.Quote(url))
	}
	if !hasProxy {
		p.addProxy(ext, url)
		d.HTTPProxy = &config.HTTPProxy{}
	}
	if d.HTTPProxy == nil {
		return // already reported
	}

	if hasProxy {
		for _, v := range proxy.Find([]string{"url"}) {
			p.Edits = append(p.Edits, source.Replace(v, source.Quote(url)))
		}
	}
	d.HTTPProxy.URL, d.HTTPProxy.Targets = url, nil
}

// addsPath reports whether to append the base path to the supplied backend. We append it for a plain OpenAPI
// document, because its server expects that path. We also append it if the document's previous import did.
func (p *parser) addsPath(given, declared string, b base, hasProxy, isPlain bool, proxy *config.HTTPProxy) bool {
	switch {
	case p.public != nil:
		return !hasPath(given)
	case endsInPath(given, b.path): // already there
		return false
	case hasProxy:
		return proxy != nil && proxy.URL == declared && endsInPath(declared, b.path)
	case b.path != "/"+p.apiName:
		return true
	case !isPlain:
		return false // in a document written for the gateway, the path is just the key
	}
	if !p.isServedWithout(b.path) {
		return true
	}
	p.Warn(b.Value, "this API's backend receives requests without %s, and will continue to; to include it, "+
		"set the backend to %s (--backend, ?endpointServer=)", b.path, source.Shorten(joinURL(given, b.path), source.MaxShown))
	return false
}

// isServedWithout reports whether the stored API has the same base path but does not send it to the backend.
// Earlier releases imported plain documents that way, and a reimport must not change where requests go.
func (p *parser) isServedWithout(path string) bool {
	text := p.stored()
	if text == "" {
		return false
	}
	previous, err := Parse([]byte(text), reader.Options{})
	if err != nil || len(previous.API.Plugins.HTTPProxy.Targets) > 0 {
		return false
	}

	scratch := &parser{}
	o, ok := scratch.object(source.Value{Raw: text}, source.WantDocument)
	return ok && scratch.version(o) && scratch.basePath(o).path == path && !endsInPath(previous.API.Plugins.HTTPProxy.URL, path)
}

// addProxy adds an HTTP_PROXY to a document that lacks one.
func (p *parser) addProxy(ext *object, url string) {
	added := source.Quote(config.PluginHTTPProxy) + `:{"url":` + source.Quote(url) + `}`
	if v, ok := ext.take("plugins"); ok {
		if v.Kind() == source.KindObject && v.Raw != "{}" {
			added += ","
		}
		p.Edits = append(p.Edits, source.Prepend(v, added))
		return
	}
	p.set("plugins", "{"+added+"}")
}

// joinURL appends a base path to a backend URL.
func joinURL(server, prefix string) string {
	if prefix == "" {
		return server
	}
	return strings.TrimRight(server, "/") + prefix
}

// endsInPath reports whether a URL's path ends with the given path.
func endsInPath(url, path string) bool {
	_, rest, _ := strings.Cut(url, "://")
	slash := strings.IndexByte(rest, '/')
	return path != "" && slash >= 0 && strings.HasSuffix(strings.TrimRight(rest[slash:], "/"), path)
}

// readEndpointProxy reads an operation's HTTP_PROXY.
func readEndpointProxy(o *object) *config.HTTPProxy {
	p := o.p

	p.Needs = max(p.Needs, 4)
	base := p.proxy
	if base == nil { // already reported
		base = &config.HTTPProxy{}
	}

	proxy := readHTTPProxy(o, base)
	url, named := p.endpointBackend(p.method)
	switch {
	case named:
		p.replaceServers(o, url)
		proxy.URL, proxy.Targets = url, nil
	case p.Opts.Backend != "" && (o.has("url") || o.has("targets")):
		p.Fail(o.in, "has its own backend, which the one passed with the document does not replace: "+
			"pass one for this route too, as in --backend '%s=URL' (?endpointServer=)", p.method)
	}
	return proxy
}

// endpointBackend returns the backend that the import supplied for an endpoint, and marks it as used. It
// appends the base path if the API's backend also gets one.
func (p *parser) endpointBackend(endpoint string) (url string, ok bool) {
	if url, ok = p.Opts.RouteBackends[endpoint]; !ok {
		return "", false
	}
	if p.named == nil {
		p.named = map[string]bool{}
	}
	p.named[endpoint] = true

	if !endsInPath(url, p.prefix) && (p.public == nil || !hasPath(url)) {
		url = joinURL(url, p.prefix)
	}
	if fault := p.TargetFault(url, false); fault != "" {
		p.Problems.Add(0, nil, fmt.Sprintf("%s (passed with the document for %s) %s",
			reader.ShowURL(url), source.Shorten(endpoint, source.MaxShown), fault))
	}
	return url, true
}

// replaceServers replaces the url or targets of an HTTP_PROXY with a single URL.
func (p *parser) replaceServers(proxy *object, url string) {
	field := source.Quote("url") + ":" + source.Quote(url)
	for _, m := range proxy.list {
		if m.Key == "url" || m.Key == "targets" {
			p.Edits = append(p.Edits, source.Edit{From: m.KeyAt, To: m.At + len(m.Raw), With: field})
			return
		}
	}
	p.addField(proxy.in, field)
}

// addField inserts a field at the start of an object.
func (p *parser) addField(in source.Value, field string) {
	if in.Raw != "{}" {
		field += ","
	}
	p.Edits = append(p.Edits, source.Prepend(in, field))
}

// overrideEndpointBackend adds an HTTP_PROXY to an endpoint that lacks one, if the import supplied a backend
// for it. The ext and plugins arguments are zero if the operation lacks those objects.
func (p *parser) overrideEndpointBackend(
	operation source.Value, ext *object, plugins source.Value, e *config.EndpointPlugins,
) {
	url, named := p.endpointBackend(p.method)
	if !named {
		return
	}

	p.Needs = max(p.Needs, 4)
	proxy := config.HTTPProxy{}
	if p.proxy != nil {
		proxy = *p.proxy
	}
	proxy.URL, proxy.Targets = url, nil
	e.HTTPProxy = &proxy

	field := source.Quote(config.PluginHTTPProxy) + `:{"url":` + source.Quote(url) + `}`
	switch {
	case plugins.Raw != "" && plugins.Kind() == source.KindObject:
		p.addField(plugins, field)
	case ext != nil:
		p.addField(ext.in, `"plugins":{`+field+`}`)
	default:
		p.addField(operation, source.Quote(source.Extension)+`:{"plugins":{`+field+`}}`)
	}
}

// unusedServers reports backends that were supplied for nonexistent endpoints.
func (p *parser) unusedServers(root *object) {
	for _, endpoint := range slices.Sorted(maps.Keys(p.Opts.RouteBackends)) {
		if !p.named[endpoint] {
			p.Problems.Add(root.in.At, root.in.Path.Field("paths"),
				fmt.Sprintf("has no route %s, for which a backend was passed (--backend, ?endpointServer=): "+
					"spell the method and path as the document does", reader.Quoted(endpoint)))
		}
	}
}

// withBase appends the base path to the backend URLs of an imported document that has public URLs. It skips
// URLs that already have a path, even just "/". Storing the full URLs ensures that every release, and any clone
// without public URLs, forwards requests to the same place.
func (p *parser) withBase(text string) string {
	root := source.Value{Raw: text}
	if root.Kind() != source.KindObject || !p.isPublic(root) {
		return text
	}

	scratch := &parser{} // discard problems, which the main pass reports
	o, ok := scratch.object(root, source.WantDocument)
	if !ok || !scratch.version(o) {
		return text
	}
	b := scratch.basePath(o)
	if b.path == "" {
		return text
	}

	extensions := root.Find(extensionNames)
	servers := source.Find(extensions, []string{fieldEndpointServer})
	hasProxy := len(source.Find(extensions, []string{"plugins"}, []string{config.PluginHTTPProxy})) > 0
	if !hasProxy && p.Opts.Backend == "" {
		for _, v := range servers {
			if v.Kind() == source.KindString {
				p.Opts.Backend = v.Text() // overrideBackend also adds the plugin
			}
		}
		servers = nil
	}
	operationExtensions := root.Find([]string{"paths"}, nil, nil, extensionNames)
	servers = append(servers, proxyURLs(append(extensions, operationExtensions...))...)

	var edits []source.Edit
	for _, v := range servers {
		if v.Kind() == source.KindString && strings.Contains(v.Text(), "://") && !hasPath(v.Text()) {
			edits = append(edits, source.Replace(v, source.Quote(joinURL(v.Text(), b.path))))
		}
	}
	if edits == nil {
		return text
	}
	return string(source.Apply(text, edits))
}

// proxyURLs returns the backend URLs of the HTTP_PROXY plugins in the given extensions.
func proxyURLs(extensions []source.Value) (urls []source.Value) {
	for _, proxy := range source.Find(extensions, []string{"plugins"}, []string{config.PluginHTTPProxy}) {
		urls = append(urls, proxy.Find([]string{"url"})...)
		for _, targets := range proxy.Find([]string{"targets"}) {
			if targets.Kind() == source.KindArray {
				urls = append(urls, source.Find(targets.Items(), []string{"url"})...)
			}
		}
	}
	return urls
}

// hasPath reports whether a URL has a path.
func hasPath(url string) bool {
	_, rest, _ := strings.Cut(url, "://")
	return strings.Contains(rest, "/")
}

// withoutPublicURLs removes the public URLs from a stored document.
func withoutPublicURLs(text string) string {
	for _, ext := range source.Find([]source.Value{{Raw: text}}, []string{source.Extension}) {
		if ext.Kind() != source.KindObject {
			continue
		}
		for i, m := range ext.Fields() {
			if m.Key == fieldPublicURLs {
				return string(source.Apply(text, []source.Edit{source.Cut(ext.Fields(), i)}))
			}
		}
	}
	return text
}
