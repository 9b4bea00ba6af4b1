package toast

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// ownServer reads the backend that the document itself says, in Extension or in
// its HTTP_PROXY, of which the first goes before. b is the document's own path, which goes
// before a request's where it is not the domain's key. into is where a plugin is missed.
func (p *parser) documentBackend(into source.Value, ext *object, b base, isProxy bool, d *config.DomainPlugins) {
	prefix := b.path
	if isProxy || prefix == "/"+p.domain {
		prefix = "" // a document with an HTTP_PROXY says the whole way itself
	}
	v, present := source.Value{}, false
	if ext != nil {
		v, present = ext.take(fieldEndpointServer)
	}
	if !present {
		if !isProxy {
			p.problems.Add(into.At, httpProxyPath, `is missing: every domain needs a backend, such as {"url":"http://10.0.0.5:8080"}; or send its URL with the document (?endpointServer=, --endpoint-server)`)
		}
		return
	}
	server, ok := p.text(v, wantServer)
	if !ok {
		return
	}
	p.prefix = prefix
	server = joinURL(server, prefix)
	if fault := p.targetFault(server, false); fault != "" {
		p.fail(v, "%s %s", showURL(server), fault)
	}
	if !isProxy {
		d.HTTPProxy = &config.HTTPProxy{}
	}
	if d.HTTPProxy != nil {
		d.HTTPProxy.URL, d.HTTPProxy.Targets = server, nil
	}
}

const wantServer = `an http or https URL, such as "http://10.0.0.5:8080"`

// checkGiven reports what is wrong with the backend that was given beside the
// document, or with the document's path behind it.
func (p *parser) checkGiven(o *object, given, prefix string, b base) {
	whose := "sent with the document"
	fault := p.targetFault(given, false)
	if fault == "" && prefix != "" {
		given = joinURL(given, prefix)
		whose = "the backend sent with the document, and the path of the document"
		fault = p.targetFault(given, false)
		if fault != "" && p.missingDefault(b) {
			return
		}
	}
	if fault != "" {
		p.problems.Add(o.in.At, httpProxyPath.Field("url"), fmt.Sprintf("%s (%s) %s", showURL(given), whose, fault))
	}
}

// giveServer puts the backend that was given beside a new document into it,
// with the document's own path behind it. The whole URL is written as endpointServer
// and as HTTP_PROXY.url, so that all releases read the same. proxy is the document's
// HTTP_PROXY, the zero value where it has none.
func (p *parser) overrideBackend(o, ext *object, b base, proxy source.Value, d *config.DomainPlugins) {
	declared := ""
	if ext != nil {
		if v, ok := ext.take(fieldEndpointServer); ok {
			declared, _ = p.text(v, wantServer)
		}
	}
	isProxy := proxy.Raw != ""
	url := p.opts.Backend
	prefix := ""
	if b.path != "" && p.addsPath(url, declared, b, isProxy, ext == nil || p.opts.Beside, d.HTTPProxy) {
		prefix = b.path
	}
	p.prefix = prefix
	p.checkGiven(o, url, prefix, b)
	url = joinURL(url, prefix)
	if declared != "" || d.HTTPProxy == nil || d.HTTPProxy.URL != url {
		p.set(fieldEndpointServer, source.Quote(url))
	}
	if !isProxy {
		p.addProxy(ext, url)
		d.HTTPProxy = &config.HTTPProxy{}
	}
	if d.HTTPProxy == nil {
		return // reported already
	}
	if isProxy {
		for _, v := range source.Find([]source.Value{proxy}, []string{"url"}) {
			p.edits = append(p.edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: source.Quote(url)})
		}
	}
	d.HTTPProxy.URL, d.HTTPProxy.Targets = url, nil
}

// addsPath tells whether the document's own path goes behind the backend that
// was given. It does for an ordinary document, whose calls go to that path everywhere
// else, and for one that an earlier import has given a server with it.
func (p *parser) addsPath(given, declared string, b base, isProxy, ordinary bool, own *config.HTTPProxy) bool {
	switch {
	case p.public != nil:
		return !hasPath(given)
	case endsInPath(given, b.path): // it is there
		return false
	case isProxy:
		return own != nil && own.URL == declared && endsInPath(declared, b.path)
	case b.path != "/"+p.domain:
		return true
	case !ordinary:
		return false // such a document is made for the gateway: the path is the key
	}
	if !p.isServedWithout(b.path) {
		return true
	}
	p.warn(b.Value, "the backend of this domain gets calls without %s, and goes on so: if it wants them with it, give it as %s (?endpointServer=, --endpoint-server)", b.path, source.Shorten(joinURL(given, b.path), source.MaxShown))
	return false
}

// isServedWithout tells whether the domain is stored already, with the same path, and
// a backend that gets calls without it: earlier releases imported ordinary
// documents so, and a new import must not send calls elsewhere.
func (p *parser) isServedWithout(path string) bool {
	text := p.stored()
	if text == "" {
		return false
	}
	had, err := Parse([]byte(text), ParseOptions{})
	if err != nil || len(had.Domain.Plugins.HTTPProxy.Targets) > 0 {
		return false
	}
	q := &parser{}
	o, ok := q.object(source.Value{Raw: text}, source.WantDocument)
	return ok && q.version(o) && q.basePath(o).path == path && !endsInPath(had.Domain.Plugins.HTTPProxy.URL, path)
}

// addProxy writes an HTTP_PROXY into a document without one.
func (p *parser) addProxy(ext *object, url string) {
	added := source.Quote(config.PluginHTTPProxy) + `:{"url":` + source.Quote(url) + `}`
	if ext != nil {
		if v, ok := ext.take("plugins"); ok {
			if v.Kind() == source.KindObject && v.Raw != "{}" {
				added += ","
			}
			p.edits = append(p.edits, source.Edit{From: v.At + 1, To: v.At + 1, With: added})
			return
		}
	}
	p.set("plugins", "{"+added+"}")
}

// joinURL puts a document's own path behind the URL of the backend.
func joinURL(server, prefix string) string {
	if prefix == "" {
		return server
	}
	return strings.TrimRight(server, "/") + prefix
}

// endsInPath tells whether the path of a URL ends in another one.
func endsInPath(url, path string) bool {
	_, rest, _ := strings.Cut(url, "://")
	slash := strings.IndexByte(rest, '/')
	return path != "" && slash >= 0 && strings.HasSuffix(strings.TrimRight(rest[slash:], "/"), path)
}

// An endpoint can have a server of its own, in an HTTP_PROXY in its operation. An import can
// give servers beside the document: one for the domain, and one for each such endpoint.

// GiveServers takes the values of --endpoint-server: "URL" for the domain, "GET /x=URL" for one
// endpoint. Its error is of type Problems.
func (o *ParseOptions) GiveServers(given []string) error {
	o.Backend, o.OwnServers = "", nil
	for _, s := range given {
		method, rest, _ := strings.Cut(s, " ")
		pattern, url, isOwn := cutServer(rest)
		switch endpoint := strings.ToUpper(method) + " " + pattern; {
		case !isMethod(strings.ToUpper(method)) || !isOwn:
			if o.Backend != "" {
				return source.RootProblem("two backends are sent with the document, %s and %s: give one for the domain, and others as in --endpoint-server 'GET /reports=http://10.0.0.9:8080' (?endpointServer=)", showURL(o.Backend), showURL(s))
			}
			o.Backend = s
		case o.OwnServers[endpoint] != "":
			return source.RootProblem("two backends are sent with the document for %s: give one", source.Shorten(source.Quote(endpoint), source.MaxShown))
		default:
			if o.OwnServers == nil {
				o.OwnServers = map[string]string{}
			}
			o.OwnServers[endpoint] = url
		}
	}
	return nil
}

// GivenServers is what GiveServers has taken.
func (o *ParseOptions) GivenServers() (list []string) {
	if o.Backend != "" {
		list = append(list, o.Backend)
	}
	for _, endpoint := range slices.Sorted(maps.Keys(o.OwnServers)) {
		list = append(list, endpoint+"="+o.OwnServers[endpoint])
	}
	return list
}

// CheckServers says what is wrong with the URLs of GivenServers, by themselves.
func (o *ParseOptions) CheckServers() error {
	for _, url := range append(slices.Collect(maps.Values(o.OwnServers)), o.Backend) {
		if fault := urlFault(url, false); url != "" && fault != "" {
			return fmt.Errorf("%s %s", showURL(url), fault)
		}
	}
	return nil
}

// cutServer cuts "/x=URL". A pattern may have a = of its own.
func cutServer(s string) (pattern, url string, ok bool) {
	lower := strings.ToLower(s)
	for _, scheme := range []string{"=http://", "=https://"} {
		if i := strings.Index(lower, scheme); i > 0 {
			return s[:i], s[i+1:], true
		}
	}
	return strings.Cut(s, "=")
}

// readOwnProxy reads HTTP_PROXY in an operation.
func readEndpointProxy(o *object) *config.HTTPProxy {
	p := o.p
	p.needs = max(p.needs, 4)
	base := p.proxy
	if base == nil { // which is a problem already
		base = &config.HTTPProxy{}
	}
	own := readHTTPProxy(o, base)
	url, named := p.endpointBackend(p.method)
	switch {
	case named:
		p.replaceServers(o, url)
		own.URL, own.Targets = url, nil
	case p.opts.Backend != "" && (o.has("url") || o.has("targets")):
		p.fail(o.in, "has a backend of its own, which the one sent with the document does not replace: send one for this endpoint too, as in --endpoint-server '%s=URL' (?endpointServer=)", p.method)
	}
	return own
}

// ownServerOf is the server that was given for an endpoint, with the document's path behind
// it where the domain's server has that. Each is given out once.
func (p *parser) endpointBackend(endpoint string) (url string, ok bool) {
	if url, ok = p.opts.OwnServers[endpoint]; !ok {
		return "", false
	}
	if p.named == nil {
		p.named = map[string]bool{}
	}
	p.named[endpoint] = true
	if !endsInPath(url, p.prefix) && (p.public == nil || !hasPath(url)) {
		url = joinURL(url, p.prefix)
	}
	if fault := p.targetFault(url, false); fault != "" {
		p.problems.Add(0, nil, fmt.Sprintf("%s (sent with the document for %s) %s", showURL(url), source.Shorten(endpoint, source.MaxShown), fault))
	}
	return url, true
}

// replaceServers writes a URL into an HTTP_PROXY, in place of its url or targets.
func (p *parser) replaceServers(proxy *object, url string) {
	field := source.Quote("url") + ":" + source.Quote(url)
	for _, m := range proxy.list {
		if m.Key == "url" || m.Key == "targets" {
			p.edits = append(p.edits, source.Edit{From: m.KeyAt, To: m.At + len(m.Raw), With: field})
			return
		}
	}
	p.addField(proxy.in, field)
}

// addField writes a member at the beginning of an object.
func (p *parser) addField(in source.Value, field string) {
	if in.Raw != "{}" {
		field += ","
	}
	p.edits = append(p.edits, source.Edit{From: in.At + 1, To: in.At + 1, With: field})
}

// giveOwnServer gives an endpoint without HTTP_PROXY the server that is named for it. ext and
// plugins are the objects of the operation that exist.
func (p *parser) overrideEndpointBackend(operation source.Value, ext *object, plugins source.Value, e *config.EndpointPlugins) {
	url, named := p.endpointBackend(p.method)
	if !named {
		return
	}
	p.needs = max(p.needs, 4)
	own := config.HTTPProxy{}
	if p.proxy != nil {
		own = *p.proxy
	}
	own.URL, own.Targets = url, nil
	e.HTTPProxy = &own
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

// unusedServers reports the endpoints for which a server was given and that do not exist.
func (p *parser) unusedServers(root *object) {
	for _, endpoint := range slices.Sorted(maps.Keys(p.opts.OwnServers)) {
		if !p.named[endpoint] {
			p.problems.Add(root.in.At, root.in.Path.Field("paths"), fmt.Sprintf("has no endpoint %s, for which a backend was sent with the document (?endpointServer=, --endpoint-server): write method and path as the document does", source.Shorten(source.Quote(endpoint), source.MaxShown)))
		}
	}
}

// withBase writes out where the requests of a new document with public URLs go. Behind a
// public URL, a backend gets the document's own path and the rest, unless its URL has a path
// of its own, which may be "/". The stored document has the whole URLs, so that every
// release, and a copy without public URLs, sends requests to the same place.
func (p *parser) withBase(text string) string {
	root := source.Value{Raw: text}
	if root.Kind() != source.KindObject || !p.isPublic(root) {
		return text
	}
	q := &parser{} // what is wrong is reported when the document is read
	o, ok := q.object(root, source.WantDocument)
	if !ok || !q.version(o) {
		return text
	}
	b := q.basePath(o)
	if b.path == "" {
		return text
	}
	own := source.Find([]source.Value{root}, []string{source.Extension, source.ExtensionAlias})
	servers := source.Find(own, []string{fieldEndpointServer})
	if proxies := source.Find(own, []string{"plugins"}, []string{config.PluginHTTPProxy}); len(proxies) == 0 && p.opts.Backend == "" {
		for _, v := range servers {
			if v.Kind() == source.KindString {
				p.opts.Backend = v.Text() // giveServer writes the plugin, too
			}
		}
		servers = nil
	}
	operations := source.Find([]source.Value{root}, []string{"paths"}, nil, nil, []string{source.Extension, source.ExtensionAlias})
	for _, proxy := range source.Find(append(own, operations...), []string{"plugins"}, []string{config.PluginHTTPProxy}) {
		servers = append(servers, source.Find([]source.Value{proxy}, []string{"url"})...)
		for _, targets := range source.Find([]source.Value{proxy}, []string{"targets"}) {
			if targets.Kind() == source.KindArray {
				servers = append(servers, source.Find(targets.Items(), []string{"url"})...)
			}
		}
	}
	var edits []source.Edit
	for _, v := range servers {
		if v.Kind() == source.KindString && strings.Contains(v.Text(), "://") && !hasPath(v.Text()) {
			edits = append(edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: source.Quote(joinURL(v.Text(), b.path))})
		}
	}
	if edits == nil {
		return text
	}
	return string(source.Apply(text, edits))
}

// hasPath tells whether a URL has a path.
func hasPath(url string) bool {
	_, rest, _ := strings.Cut(url, "://")
	return strings.Contains(rest, "/")
}

// withoutPublicURLs is a stored document without its public URLs.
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
