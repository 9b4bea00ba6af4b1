package native

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// toolPattern matches the characters that the MCP specification recommends for tool names, a few more that servers use
// for namespaces, and the wildcard.
const toolPattern = `[A-Za-z0-9_./:@*-]{1,128}`

var toolSyntax = regexp.MustCompile(`^` + toolPattern + `$`)

// mcp reads the mcp key of a route, whose other settings are complete.
func (p *parser) mcp(s, base *settings) {
	n := s.get("mcp")
	if n == nil {
		return
	}

	p.needsCatchAll(base.node, n, "reach the MCP server without passing the tool list")
	switch {
	case s.method != config.AnyMethod:
		p.Fail(n.Value, "must be on a route for all methods, because MCP uses POST, GET and DELETE; write the route as %s",
			s.pattern)
	case strings.Contains(s.key, "#") || len(s.key)+1+config.MaxToolBytes > config.MaxEndpointBytes:
		p.Fail(n.Value, "needs a route without # and of at most %d bytes, because each tool is counted as ROUTE#TOOL",
			config.MaxEndpointBytes-1-config.MaxToolBytes)
	case base.get("openapi") != nil && (strings.ContainsAny(s.pattern, "{*?") || s.get("serve") == nil):
		p.Fail(n.Value, "needs a route with a literal path and serve: true, "+
			"or the operations of the openapi document could take some of its requests")
	case len(s.get("limits").all()) > 0:
		p.Fail(s.get("limits").Value, "can't be combined with mcp, "+
			"because each call counts under its tool instead of the route; move the limits to the API or to the tools")
	}
	p.checkMCPCost(s.cost, s.template.Plugins.UsageCost)

	m := &config.MCP{}
	for _, item := range n.get("tools").all() {
		m.Tools = append(m.Tools, p.tool(item, s))
	}
	config.RankTools(m.Tools)
	s.template.Plugins.MCP = m
	p.checkMCPBackend(n, s)
}

func (p *parser) tool(n *node, route *settings) config.Tool {
	e := &route.template
	t := config.Tool{
		Name:       n.key,
		Closed:     n.get("serve").isFalse(),
		Free:       e.Free,
		UsageCost:  e.Plugins.UsageCost,
		UsageQuota: e.Plugins.UsageQuota,
	}
	if !toolSyntax.MatchString(n.key) {
		p.Fail(n.Value, "must be a tool name of 1 to %d letters, digits and _-./:@, in which * matches anything",
			config.MaxToolBytes)
	}

	cost := cmp.Or(n.get("cost"), route.cost)
	if n.get("cost") != nil {
		t.UsageCost = p.cost(cost, t.UsageCost)
		t.Free = isFree(cost)
		p.checkCost(cost, t.UsageCost, p.model.Plugins.UsageQuota)
		p.checkMCPCost(cost, t.UsageCost)
	}

	if rates, _ := p.limits(n); rates != nil {
		t.UsageQuota = &config.UsageQuota{
			Limits:        rates,
			Order:         config.OrderAfterAuthentication,
			OnUnavailable: onUnavailable(route.get("failOpen"), failLimits),
		}
		p.checkCost(cost, t.UsageCost, t.UsageQuota)
		if t.Free {
			p.conflict(n.get("limits").Value, "can't be combined with cost: 0, which exempts the tool from all limits")
		}
	}
	for _, limit := range n.get("limits").all() {
		if v := limit.get("beforeAuth"); v.isTrue() {
			p.Fail(v.Value, "can't be set on a tool, because the request body is read only after authentication")
		}
	}

	p.checkNarrowPlans(n, "tool")
	if v := n.get("scopes"); v != nil {
		if p.model.Plugins.JWT == nil {
			p.needsMethod(v, methodKey, "come from an API key or a verified token")
			p.Needs = max(p.Needs, level8)
		}
		t.Scopes = p.requirement(nil, v, route.requirement).scopes
	}
	return t
}

// checkMCPCost checks the cost of an MCP route or tool.
func (p *parser) checkMCPCost(n *node, c *config.UsageCost) {
	if c == nil {
		return
	}
	if c.IncludeUsage {
		p.Fail(n.get("includeUsage").Value, "can't be combined with mcp, because it only applies to OpenAI-style requests")
	}

	needsCostEarly := func(l config.Limit) bool { return l.BeforeAuth && !l.CountsRequests }
	if q := p.model.Plugins.UsageQuota; q != nil && slices.ContainsFunc(q.Limits, needsCostEarly) {
		p.conflict(n.Value, "is known only once the MCP message has been read, "+
			"which is too late for the API's limit with beforeAuth; give that limit counts: requests")
	}
}

// checkMCPBackend warns about the backend of the route whose mcp key is at n.
func (p *parser) checkMCPBackend(n *node, s *settings) {
	backend := p.model.Proxy(&s.template)
	if backend == nil || s.template.Closed || s.template.Plugins.Mock != nil {
		return
	}

	if backend.TimeoutMillis == 0 {
		p.Warn(n.Value, "uses the default timeout of 30s (--upstream-timeout), which cuts off slow tools; set backend.timeout")
	}
	isSticky := backend.Balance == config.Hash && !strings.EqualFold(backend.HashHeader, "Mcp-Session-Id")
	if len(backend.Servers()) > 1 && !isSticky {
		p.Warn(n.Value, "has several targets, but a session exists on only one of them, "+
			"and its first request has no Mcp-Session-Id; "+
			"unless the server is stateless, set backend.balance to hash, without hashHeader")
	}
}
