package toast

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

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
func readOwnProxy(o *object) *config.HTTPProxy {
	p := o.p
	p.needs = max(p.needs, 4)
	base := p.proxy
	if base == nil { // which is a problem already
		base = &config.HTTPProxy{}
	}
	own := readHTTPProxy(o, base)
	url, named := p.ownServerOf(p.method)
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
func (p *parser) ownServerOf(endpoint string) (url string, ok bool) {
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
	said := source.Quote("url") + ":" + source.Quote(url)
	for _, m := range proxy.list {
		if m.Key == "url" || m.Key == "targets" {
			p.edits = append(p.edits, source.Edit{From: m.KeyAt, To: m.At + len(m.Raw), With: said})
			return
		}
	}
	p.addField(proxy.in, said)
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
func (p *parser) giveOwnServer(operation source.Value, ext *object, plugins source.Value, e *config.EndpointPlugins) {
	url, named := p.ownServerOf(p.method)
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
	said := source.Quote(config.PluginHTTPProxy) + `:{"url":` + source.Quote(url) + `}`
	switch {
	case plugins.Raw != "" && plugins.Kind() == source.KindObject:
		p.addField(plugins, said)
	case ext != nil:
		p.addField(ext.in, `"plugins":{`+said+`}`)
	default:
		p.addField(operation, source.Quote(source.Extension)+`:{"plugins":{`+said+`}}`)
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
