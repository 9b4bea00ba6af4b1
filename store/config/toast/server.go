package toast

import (
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// ownServer reads the backend that the document itself says, in Extension or in
// its HTTP_PROXY, of which the first goes before. b is the document's own path, which goes
// before a request's where it is not the domain's key. into is where a plugin is missed.
func (p *parser) ownServer(into source.Value, ext *object, b base, isProxy bool, d *config.DomainPlugins) {
	prefix := b.path
	if isProxy || prefix == "/"+p.domain {
		prefix = "" // a document with an HTTP_PROXY says the whole way itself
	}
	v, said := source.Value{}, false
	if ext != nil {
		v, said = ext.take(fieldEndpointServer)
	}
	if !said {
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
func (p *parser) giveServer(o, ext *object, b base, proxy source.Value, d *config.DomainPlugins) {
	said := ""
	if ext != nil {
		if v, ok := ext.take(fieldEndpointServer); ok {
			said, _ = p.text(v, wantServer)
		}
	}
	isProxy := proxy.Raw != ""
	url := p.opts.Backend
	prefix := ""
	if b.path != "" && p.addsPath(url, said, b, isProxy, ext == nil || p.opts.Beside, d.HTTPProxy) {
		prefix = b.path
	}
	p.prefix = prefix
	p.checkGiven(o, url, prefix, b)
	url = joinURL(url, prefix)
	if said != "" || d.HTTPProxy == nil || d.HTTPProxy.URL != url {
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
func (p *parser) addsPath(given, said string, b base, isProxy, ordinary bool, own *config.HTTPProxy) bool {
	switch {
	case p.public != nil:
		return !hasPath(given)
	case endsInPath(given, b.path): // it is there
		return false
	case isProxy:
		return own != nil && own.URL == said && endsInPath(said, b.path)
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
