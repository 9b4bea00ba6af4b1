package catalog

import (
	"fmt"
	"slices"
	"strings"
)

// The plugins, by the names that documents give them.
const (
	PluginHTTPProxy          = "HTTP_PROXY"
	PluginIPACL              = "IPACL"
	PluginMaintenance        = "MAINTENANCE"
	PluginHMAC               = "HMAC"
	PluginJWT                = "JWT"
	PluginUsageQuota         = "USAGE_QUOTA"
	PluginCORS               = "CORS"
	PluginEndpointUsageQuota = "ENDPOINT_USAGE_QUOTA"
	PluginPreAPI             = "PRE_API"
	PluginURIRewrite         = "URI_REWRITE"
	PluginHeader             = "HEADER"
	PluginMock               = "MOCK"
	PluginAPIKey             = "API_KEY"
	PluginUsageCost          = "USAGE_COST"
	PluginErrors             = "ERRORS"
	PluginForwardAuth        = "FORWARD_AUTH"
	PluginValidate           = "VALIDATE"
	PluginConcurrency        = "CONCURRENCY"
)

// plugin says where a plugin may stand and how its object is read there; a
// nil reader means not there.
type plugin struct {
	name     string
	domain   func(*object, *DomainPlugins)
	endpoint func(*object, *EndpointPlugins)
}

// plugins are all there are.
var plugins = []plugin{
	{PluginHTTPProxy,
		func(o *object, d *DomainPlugins) { d.HTTPProxy = readHTTPProxy(o, nil) },
		func(o *object, e *EndpointPlugins) { e.HTTPProxy = readOwnProxy(o) }},
	{PluginIPACL, func(o *object, d *DomainPlugins) { d.IPACL = readIPACL(o) }, nil},
	{PluginMaintenance, func(o *object, d *DomainPlugins) { d.Maintenance = readMaintenance(o) }, nil},
	{PluginHMAC, func(o *object, d *DomainPlugins) { d.HMAC = readHMAC(o) }, nil},
	{PluginJWT, func(o *object, d *DomainPlugins) { d.JWT = readJWT(o) }, nil},
	{PluginUsageQuota, func(o *object, d *DomainPlugins) { d.UsageQuota = readUsageQuota(o) }, nil},
	{PluginCORS, func(o *object, d *DomainPlugins) { d.CORS = readCORS(o) }, nil},
	{PluginEndpointUsageQuota, nil, func(o *object, e *EndpointPlugins) { e.UsageQuota = readUsageQuota(o) }},
	{PluginAPIKey, func(o *object, d *DomainPlugins) { d.APIKey = readAPIKey(o) }, nil},
	{PluginUsageCost, nil, func(o *object, e *EndpointPlugins) { e.UsageCost = readUsageCost(o) }},
	{PluginPreAPI, nil, func(o *object, e *EndpointPlugins) { e.PreAPI = readPreAPI(o) }},
	{PluginURIRewrite,
		func(o *object, d *DomainPlugins) { d.URIRewrite = readURIRewrite(o) },
		func(o *object, e *EndpointPlugins) { e.URIRewrite = readURIRewrite(o) }},
	{PluginHeader, nil, func(o *object, e *EndpointPlugins) { e.Header = readHeader(o) }},
	{PluginMock, nil, func(o *object, e *EndpointPlugins) { e.Mock = readMock(o) }},
	{PluginForwardAuth,
		func(o *object, d *DomainPlugins) { d.ForwardAuth = readForwardAuth(o) },
		func(o *object, e *EndpointPlugins) { e.ForwardAuth = readForwardAuth(o) }},
	{PluginValidate,
		func(o *object, d *DomainPlugins) { d.Validate = readValidate(o) },
		func(o *object, e *EndpointPlugins) { e.Validate = readValidate(o) }},
	{PluginConcurrency,
		func(o *object, d *DomainPlugins) { d.Concurrency = readConcurrency(o) },
		func(o *object, e *EndpointPlugins) { e.Concurrency = readConcurrency(o) }},
	{PluginErrors, func(o *object, d *DomainPlugins) { d.Errors = readErrors(o) }, nil},
}

// formerPlugins are those of the older original that the original itself has
// dropped: documents that it exported have them.
var formerPlugins = []string{"CACHE", "MONITOR"}

// pluginNames lists the plugins that keep says yes to.
func pluginNames(keep func(plugin) bool) string {
	var names []string
	for _, pl := range plugins {
		if keep(pl) {
			names = append(names, pl.name)
		}
	}
	return strings.Join(names, ", ")
}

// extension finds the object that holds the plugins of o and opens it. Where
// its key is not spelled the canonical way, the stored document will.
func (p *parser) extension(o *object) (ext *object, ok bool) {
	var found *field
	for i, m := range o.list {
		switch {
		case m.key != Extension && m.key != extensionAlias:
		case found != nil && found.key != m.key:
			p.fail(m.value, "%s stands here as well, which means the same: keep one, best under %s", found.key, Extension)
		case found == nil:
			found = &o.list[i]
		}
	}
	if found == nil {
		return nil, false
	}
	if canonical := quote(Extension); found.rawKey != canonical {
		p.edits = append(p.edits, edit{found.keyAt, found.keyAt + len(found.rawKey), canonical})
	}
	return p.object(found.value, `an object such as {"plugins":{}}`)
}

// pluginFields lists the plugins in an extension.
func (p *parser) pluginFields(ext *object) (v value, list []field, ok bool) {
	v, ok = ext.take("plugins")
	if ext.in.path.parent == nil { // the domain's
		for _, name := range []string{fieldKey, fieldName, fieldSchemes, fieldEndpointServer, fieldFormat, fieldSecurity, fieldPublicURLs} {
			ext.take(name)
		}
	}
	ext.done(Extension)
	if ok && v.kind() != kindObject {
		p.wrong(v, "an object with a member for each plugin")
		return v, nil, true
	}
	if ok {
		list = v.fields()
	}
	return v, list, ok
}

// plugin reads one plugin at a domain (e is nil) or at an endpoint (d is
// nil). What cannot stay where it is is read all the same, to say at once
// what else is wrong with it.
func (p *parser) plugin(m field, d *DomainPlugins, e *EndpointPlugins) {
	here := func(pl plugin) bool {
		return d != nil && pl.domain != nil || e != nil && pl.endpoint != nil
	}
	i := slices.IndexFunc(plugins, func(pl plugin) bool { return pl.name == m.key })
	if i < 0 && slices.Contains(formerPlugins, m.key) {
		p.warn(m.value, "%s is of the older original: it is kept and has no effect here; leave it out", m.key)
		return
	}
	if i < 0 {
		p.fail(m.value, "is not a plugin that can stand here: use one of %s", pluginNames(here))
		return
	}
	pl := plugins[i]
	if !here(pl) {
		p.fail(m.value, "%s", wrongLevel(pl))
	}
	if built := p.opts.Built; built != nil && !built(pl.name) {
		p.fail(m.value, "plugin %s is not available in this version of Tollgate; available: %s", pl.name,
			pluginNames(func(pl plugin) bool { return built(pl.name) }))
	}
	o, ok := p.object(m.value, "an object with the fields of "+pl.name)
	if !ok {
		return
	}
	switch {
	case d != nil && pl.domain != nil:
		pl.domain(o, d)
	case e != nil && pl.endpoint != nil:
		pl.endpoint(o, e)
	case pl.domain != nil:
		pl.domain(o, &DomainPlugins{})
	default:
		pl.endpoint(o, &EndpointPlugins{})
	}
	o.done(pl.name)
}

func wrongLevel(pl plugin) string {
	switch {
	case pl.name == PluginUsageQuota:
		return "acts on a whole domain: an endpoint's quota is " + PluginEndpointUsageQuota
	case pl.name == PluginEndpointUsageQuota:
		return "acts on one endpoint: a domain's quota is " + PluginUsageQuota
	case pl.endpoint == nil:
		return fmt.Sprintf("acts on a whole domain: move it to $['%s'].plugins", Extension)
	}
	return fmt.Sprintf("acts on one endpoint: move it into an operation's %s", Extension)
}

// endpointPlugins reads the plugins of an operation.
func (p *parser) endpointPlugins(operation *object, e *EndpointPlugins) {
	ext, ok := p.extension(operation)
	if !ok {
		p.giveOwnServer(operation.in, nil, value{}, e)
		return
	}
	v, list, _ := p.pluginFields(ext)
	for _, m := range list {
		p.plugin(m, nil, e)
	}
	if i := slices.IndexFunc(list, func(m field) bool { return m.key == PluginConcurrency }); i >= 0 && e.UsageQuota != nil {
		p.checkTogether(list[i].value, len(e.UsageQuota.Beans), e.Concurrency)
	}
	if e.HTTPProxy == nil {
		p.giveOwnServer(operation.in, ext, v, e)
	}
}

// domainPlugins reads the plugins at the top of a document. b is the document's own
// path, which goes before a request's where it is not the domain's key. proxy is HTTP_PROXY,
// the zero value where there is none.
func (p *parser) domainPlugins(root, ext *object, d *DomainPlugins, b base) (proxy value) {
	into := root.in
	seen := map[string]value{}
	if ext != nil {
		into = ext.in
		if v, list, ok := p.pluginFields(ext); ok {
			into = v
			for _, m := range list {
				p.plugin(m, d, nil)
				seen[m.key] = m.value
			}
		}
	}
	if q := d.UsageQuota; q != nil {
		p.checkTogether(seen[PluginConcurrency], len(q.Beans), d.Concurrency)
	}
	hmac, isHMAC := seen[PluginHMAC]
	jwt, isJWT := seen[PluginJWT]
	if isHMAC && isJWT {
		later := hmac
		if jwt.at > hmac.at {
			later = jwt
		}
		p.fail(later, "%s and %s exclude each other: keep one", PluginHMAC, PluginJWT)
	}
	p.checkErrors(seen[PluginErrors], d)
	p.checkPassHeaders(seen[PluginForwardAuth], d.ForwardAuth)
	proxy, isProxy := seen[PluginHTTPProxy]
	if p.opts.Backend != "" {
		p.giveServer(root, ext, b, proxy, d)
	} else {
		p.ownServer(into, ext, b, isProxy, d)
	}
	p.proxy = d.HTTPProxy
	return proxy
}

var httpProxyPath = extensionPath.field("plugins").field(PluginHTTPProxy)
