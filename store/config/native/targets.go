package native

import (
	"cmp"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

const targetNamePattern = `[A-Za-z0-9][A-Za-z0-9._-]{0,63}`

var targetNameSyntax = regexp.MustCompile(`^` + targetNamePattern + `$`)

// targets reads the targets of a backend. The inOrder argument is true if the backend has balance: inOrder.
func (p *parser) targets(n *node, inOrder bool) (targets []config.Target) {
	names := map[string]bool{}
	servers := map[string]config.Target{}
	for _, item := range n.all() {
		t := p.target(item)
		url := item.get("url")
		if names[t.Name] && t.Name != "" {
			p.Fail(item.get("name").Value, "is also the name of an earlier target; give each target a different name")
		}
		switch earlier, twice := servers[reader.SameServer(t.URL)]; {
		case twice && !inOrder:
			p.Fail(url.Value, "%s is listed twice; give one entry a higher weight instead", reader.ShowURL(t.URL))
		case twice && (t.Name == "" || earlier.Name == ""):
			p.Fail(url.Value, "%s is listed twice; give both targets a name", reader.ShowURL(t.URL))
		}

		names[t.Name] = true
		servers[reader.SameServer(t.URL)] = t
		targets = append(targets, t)
	}

	if !slices.ContainsFunc(targets, func(t config.Target) bool { return t.Share() > 0 }) {
		p.Fail(n.Value, "all have weight 0, so no request could be forwarded")
	}
	return targets
}

func (p *parser) target(n *node) config.Target {
	t := config.Target{URL: p.URL(n.get("url").Value, false), Name: n.get("name").str(), Models: p.models(n.get("models"))}
	if weight := n.get("weight"); weight != nil {
		t.Weight = new(weight.number)
	}
	if name := n.get("name"); name != nil && !targetNameSyntax.MatchString(t.Name) {
		p.InvalidValue(name.Value, targetName.Want)
	}

	spellings := map[string]string{}
	for _, v := range n.get("requestHeaders").all() {
		if strings.EqualFold(v.key, "Host") {
			p.Fail(v.Value, "can't be set for a single target; to send it to all targets, set backend.host")
			continue
		}
		p.HeaderName(source.Field{Key: v.key, Value: v.Value}, true, spellings)
		p.CheckNotClaimHeader(v.Value, v.key)

		if t.RequestHeaders == nil {
			t.RequestHeaders = map[string]string{}
		}
		t.RequestHeaders[v.key] = p.headerValue(v)
		if v.text == config.SecretPlaceholder {
			t.RequestHeaders[v.key] = p.secretOf(targetOwner(n.Value), v, reader.MaxHeaderValueBytes)
		}
	}

	t.Limits, _ = p.limits(n)
	if t.Limits == nil {
		return t
	}
	switch earlier, known := p.caps[t.Name]; {
	case t.Name == "":
		p.missing(n, "name", "a target with limits needs a name, which identifies its counters")
	case known && !reflect.DeepEqual(earlier, t.Limits):
		p.Fail(n.get("limits").Value, "differ from the limits of another target named %s; "+
			"targets with the same name share their limits, so state them once or use another name",
			t.Name)
	case p.caps == nil:
		p.caps = map[string][]config.Limit{t.Name: t.Limits}
	default:
		p.caps[t.Name] = t.Limits
	}
	return t
}

// models reads the models that a target serves, from a map or a list.
func (p *parser) models(n *node) map[string]string {
	if n == nil {
		return nil
	}

	models := map[string]string{}
	for _, v := range n.all() {
		pattern, name := v.text, ""
		if n.Kind() == source.KindObject {
			pattern, name = v.key, v.text
		}
		switch _, twice := models[pattern]; {
		case pattern == "" || max(len(pattern), len(name)) > reader.MaxModelBytes:
			p.Fail(v.Value, "a model name must have 1 to %d bytes", reader.MaxModelBytes)
		case twice:
			p.Fail(v.Value, reader.ListedTwice)
		case strings.Contains(name, "*"):
			p.Fail(v.Value, `must be the provider's name for the model, without *; to keep the client's name, write ""`)
		}
		models[pattern] = name
	}
	return models
}

// checkFailover checks the keys of a backend, including those that it inherits, against its kind of targets.
func (p *parser) checkFailover(n *node, proxy *config.HTTPProxy) {
	at := func(key string) source.Value { return cmp.Or(n.get(key), n).Value }
	switch {
	case !proxy.FailsOver():
	case len(proxy.Targets) > 1 && proxy.Balance != config.InOrder:
		p.conflict(at("balance"), "needs balance: inOrder, because a target has models, limits or requestHeaders")
	case proxy.Retries > 0:
		p.conflict(at("retries"), "can't have retries, because a request tries each of these targets once; set retries: 0")
	case slices.ContainsFunc(proxy.Targets, func(t config.Target) bool { return t.Share() > 1 }):
		p.conflict(at("targets"), "has a weight above 1, but the order of these targets decides; "+
			"remove the weight, or set it to 0 to skip a target")
	}
}

// shareCaps gives every target the limits that were stated for its name, so that no route can bypass them.
func (p *parser) shareCaps(n *node, proxy *config.HTTPProxy) {
	if proxy == nil || n == nil || p.caps == nil {
		return
	}

	checked := proxy.HasProviders()
	for i := range proxy.Targets {
		proxy.Targets[i].Limits = p.caps[proxy.Targets[i].Name]
	}
	if !checked {
		p.checkFailover(n, proxy)
	}
}

// checkProviders runs once all the backends have been read. The API's settings must come first.
func (p *parser) checkProviders(all []*settings) {
	if p.model.Plugins.LLM != nil { // such an API has one set of targets, and closes the paths that it doesn't know
		return
	}

	p.shareCaps(all[0].get("backend"), p.model.Plugins.HTTPProxy)
	if i := slices.IndexFunc(all, func(s *settings) bool { return p.model.Proxy(&s.template).RoutesByModel() }); i >= 0 {
		p.needsCatchAll(all[0].node, all[i].get("backend"), "be forwarded too, possibly with a provider's key")
	}

	for _, s := range all {
		e := &s.template
		p.shareCaps(cmp.Or(s.get("backend"), hostEntry(s.node)), e.Plugins.HTTPProxy)
		proxy := p.model.Proxy(e)
		if e.Closed || e.Plugins.Mock != nil {
			continue
		}

		for i := range proxy.Targets {
			p.checkCostFitsCaps(s.cost, e.Plugins.UsageCost, &proxy.Targets[i])
		}
		if e.Free && s != all[0] && proxy.RoutesByModel() && proxy.HasCaps() {
			p.Warn(s.Value, "has cost 0, so the targets' limits don't cap what you spend on its requests")
		}
		if e.Plugins.MCP != nil && (proxy.RoutesByModel() || proxy.HasCaps()) {
			p.conflict(s.get("mcp").Value, "can't be combined with targets that have models or limits; give the route another backend")
		}
		if proxy.RoutesByModel() && slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodDelete}, s.method) {
			p.Warn(s.Value, "rejects requests without a JSON body, because its targets have models; "+
				"give the route a backend with one target and no models")
		}
	}
}

// checkCostFitsCaps is like checkCost, for the limits of a target.
func (p *parser) checkCostFitsCaps(n *node, c *config.UsageCost, t *config.Target) {
	if c == nil {
		return
	}
	for _, limit := range t.Limits {
		switch allowed := limit.QuotaLimit("", "").Max; {
		case uint64(c.Units) > allowed && n.get("reserve").get("default") != nil:
			p.conflict(n.Value, "reserves %d units, but the target %s allows only %d, "+
				"so it would always be skipped; a target's limits count cost, not requests",
				c.Units, t.Name, allowed)
			return
		case uint64(c.MaxUnits) > allowed:
			p.Warn(n.get("reserve").get("max").Value, "is more than the limit of %d on the target %s, "+
				"so the largest requests always skip that target",
				allowed, t.Name)
			return
		}
	}
}

// targetOwner identifies a target across revisions, so that a masked key never moves to another provider when the
// targets are reordered or a URL changes.
func targetOwner(v source.Value) (id string) {
	for _, key := range []string{"name", "url"} {
		if field, ok := child(v, key); ok {
			id += key + source.Quote(spelledAs(field))
		}
	}
	return id
}
