package toast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// plugin says where a plugin may stand and how its object is read there; a
// nil reader means not there.
type plugin struct {
	name     string
	domain   func(*object, *config.DomainPlugins)
	endpoint func(*object, *config.EndpointPlugins)
}

// plugins are all there are.
var plugins = []plugin{
	{config.PluginHTTPProxy,
		func(o *object, d *config.DomainPlugins) { d.HTTPProxy = readHTTPProxy(o, nil) },
		func(o *object, e *config.EndpointPlugins) { e.HTTPProxy = readOwnProxy(o) }},
	{config.PluginIPACL, func(o *object, d *config.DomainPlugins) { d.IPACL = readIPACL(o) }, nil},
	{config.PluginMaintenance, func(o *object, d *config.DomainPlugins) { d.Maintenance = readMaintenance(o) }, nil},
	{config.PluginHMAC, func(o *object, d *config.DomainPlugins) { d.HMAC = readHMAC(o) }, nil},
	{config.PluginJWT, func(o *object, d *config.DomainPlugins) { d.JWT = readJWT(o) }, nil},
	{config.PluginUsageQuota, func(o *object, d *config.DomainPlugins) { d.UsageQuota = readUsageQuota(o) }, nil},
	{config.PluginCORS, func(o *object, d *config.DomainPlugins) { d.CORS = readCORS(o) }, nil},
	{config.PluginEndpointUsageQuota, nil, func(o *object, e *config.EndpointPlugins) { e.UsageQuota = readUsageQuota(o) }},
	{config.PluginAPIKey, func(o *object, d *config.DomainPlugins) { d.APIKey = readAPIKey(o) }, nil},
	{config.PluginUsageCost, nil, func(o *object, e *config.EndpointPlugins) { e.UsageCost = readUsageCost(o) }},
	{config.PluginPreAPI, nil, func(o *object, e *config.EndpointPlugins) { e.PreAPI = readPreAPI(o) }},
	{config.PluginURIRewrite,
		func(o *object, d *config.DomainPlugins) { d.URIRewrite = readURIRewrite(o) },
		func(o *object, e *config.EndpointPlugins) { e.URIRewrite = readURIRewrite(o) }},
	{config.PluginHeader, nil, func(o *object, e *config.EndpointPlugins) { e.Header = readHeader(o) }},
	{config.PluginMock, nil, func(o *object, e *config.EndpointPlugins) { e.Mock = readMock(o) }},
	{config.PluginForwardAuth,
		func(o *object, d *config.DomainPlugins) { d.ForwardAuth = readForwardAuth(o) },
		func(o *object, e *config.EndpointPlugins) { e.ForwardAuth = readForwardAuth(o) }},
	{config.PluginValidate,
		func(o *object, d *config.DomainPlugins) { d.Validate = readValidate(o) },
		func(o *object, e *config.EndpointPlugins) { e.Validate = readValidate(o) }},
	{config.PluginConcurrency,
		func(o *object, d *config.DomainPlugins) { d.Concurrency = readConcurrency(o) },
		func(o *object, e *config.EndpointPlugins) { e.Concurrency = readConcurrency(o) }},
	{config.PluginErrors, func(o *object, d *config.DomainPlugins) { d.Errors = readErrors(o) }, nil},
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
	var found *source.Field
	for i, m := range o.list {
		switch {
		case m.Key != source.Extension && m.Key != source.ExtensionAlias:
		case found != nil && found.Key != m.Key:
			p.fail(m.Value, "%s stands here as well, which means the same: keep one, best under %s", found.Key, source.Extension)
		case found == nil:
			found = &o.list[i]
		}
	}
	if found == nil {
		return nil, false
	}
	if canonical := source.Quote(source.Extension); found.RawKey != canonical {
		p.edits = append(p.edits, source.Edit{From: found.KeyAt, To: found.KeyAt + len(found.RawKey), With: canonical})
	}
	return p.object(found.Value, `an object such as {"plugins":{}}`)
}

// pluginFields lists the plugins in an extension.
func (p *parser) pluginFields(ext *object) (v source.Value, list []source.Field, ok bool) {
	v, ok = ext.take("plugins")
	if ext.in.Path.Parent == nil { // the domain's
		for _, name := range []string{fieldKey, fieldName, fieldSchemes, fieldEndpointServer, fieldFormat, fieldSecurity, fieldPublicURLs} {
			ext.take(name)
		}
	}
	ext.done(source.Extension)
	if ok && v.Kind() != source.KindObject {
		p.wrong(v, "an object with a member for each plugin")
		return v, nil, true
	}
	if ok {
		list = v.Fields()
	}
	return v, list, ok
}

// plugin reads one plugin at a domain (e is nil) or at an endpoint (d is
// nil). What cannot stay where it is is read all the same, to say at once
// what else is wrong with it.
func (p *parser) plugin(m source.Field, d *config.DomainPlugins, e *config.EndpointPlugins) {
	here := func(pl plugin) bool {
		return d != nil && pl.domain != nil || e != nil && pl.endpoint != nil
	}
	i := slices.IndexFunc(plugins, func(pl plugin) bool { return pl.name == m.Key })
	if i < 0 && slices.Contains(formerPlugins, m.Key) {
		p.warn(m.Value, "%s is of the older original: it is kept and has no effect here; leave it out", m.Key)
		return
	}
	if i < 0 {
		p.fail(m.Value, "is not a plugin that can stand here: use one of %s", pluginNames(here))
		return
	}
	pl := plugins[i]
	if !here(pl) {
		p.fail(m.Value, "%s", wrongLevel(pl))
	}
	if built := p.opts.Built; built != nil && !built(pl.name) {
		p.fail(m.Value, "plugin %s is not available in this version of Tollgate; available: %s", pl.name,
			pluginNames(func(pl plugin) bool { return built(pl.name) }))
	}
	o, ok := p.object(m.Value, "an object with the fields of "+pl.name)
	if !ok {
		return
	}
	switch {
	case d != nil && pl.domain != nil:
		pl.domain(o, d)
	case e != nil && pl.endpoint != nil:
		pl.endpoint(o, e)
	case pl.domain != nil:
		pl.domain(o, &config.DomainPlugins{})
	default:
		pl.endpoint(o, &config.EndpointPlugins{})
	}
	o.done(pl.name)
}

func wrongLevel(pl plugin) string {
	switch {
	case pl.name == config.PluginUsageQuota:
		return "acts on a whole domain: an endpoint's quota is " + config.PluginEndpointUsageQuota
	case pl.name == config.PluginEndpointUsageQuota:
		return "acts on one endpoint: a domain's quota is " + config.PluginUsageQuota
	case pl.endpoint == nil:
		return fmt.Sprintf("acts on a whole domain: move it to $['%s'].plugins", source.Extension)
	}
	return fmt.Sprintf("acts on one endpoint: move it into an operation's %s", source.Extension)
}

// endpointPlugins reads the plugins of an operation.
func (p *parser) endpointPlugins(operation *object, e *config.EndpointPlugins) {
	ext, ok := p.extension(operation)
	if !ok {
		p.giveOwnServer(operation.in, nil, source.Value{}, e)
		return
	}
	v, list, _ := p.pluginFields(ext)
	for _, m := range list {
		p.plugin(m, nil, e)
	}
	if i := slices.IndexFunc(list, func(m source.Field) bool { return m.Key == config.PluginConcurrency }); i >= 0 && e.UsageQuota != nil {
		p.checkTogether(list[i].Value, len(e.UsageQuota.Beans), e.Concurrency)
	}
	if e.HTTPProxy == nil {
		p.giveOwnServer(operation.in, ext, v, e)
	}
}

// domainPlugins reads the plugins at the top of a document. b is the document's own
// path, which goes before a request's where it is not the domain's key. proxy is HTTP_PROXY,
// the zero value where there is none.
func (p *parser) domainPlugins(root, ext *object, d *config.DomainPlugins, b base) (proxy source.Value) {
	into := root.in
	seen := map[string]source.Value{}
	if ext != nil {
		into = ext.in
		if v, list, ok := p.pluginFields(ext); ok {
			into = v
			for _, m := range list {
				p.plugin(m, d, nil)
				seen[m.Key] = m.Value
			}
		}
	}
	if q := d.UsageQuota; q != nil {
		p.checkTogether(seen[config.PluginConcurrency], len(q.Beans), d.Concurrency)
	}
	hmac, isHMAC := seen[config.PluginHMAC]
	jwt, isJWT := seen[config.PluginJWT]
	if isHMAC && isJWT {
		later := hmac
		if jwt.At > hmac.At {
			later = jwt
		}
		p.fail(later, "%s and %s exclude each other: keep one", config.PluginHMAC, config.PluginJWT)
	}
	p.checkErrors(seen[config.PluginErrors], d)
	p.checkPassHeaders(seen[config.PluginForwardAuth], d.ForwardAuth)
	proxy, isProxy := seen[config.PluginHTTPProxy]
	if p.opts.Backend != "" {
		p.giveServer(root, ext, b, proxy, d)
	} else {
		p.ownServer(into, ext, b, isProxy, d)
	}
	p.proxy = d.HTTPProxy
	return proxy
}

var httpProxyPath = extensionPath.Field("plugins").Field(config.PluginHTTPProxy)
