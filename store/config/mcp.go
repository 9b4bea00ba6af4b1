package config

import (
	"cmp"
	"slices"
	"strings"
)

// PluginMCP names the step that reads MCP messages. Only the native format can configure it.
const PluginMCP = "MCP"

const (
	// MaxMCPRoutes is the maximum number of MCP routes per API, and MaxTools is the maximum number of entries in each.
	MaxMCPRoutes = 100
	MaxTools     = 1000
	// MaxToolBytes limits the length of a tool's name or pattern.
	MaxToolBytes = 128
)

// MCP makes an endpoint decide each Model Context Protocol message by its content. Such an endpoint has no quota
// limits itself, because a request counts under only one endpoint ID.
type MCP struct {
	// Tools is in the order of RankTools.
	Tools []Tool
}

// Tool holds the settings of the tools that match one name or pattern.
type Tool struct {
	// Name may contain * wildcards.
	Name string
	// Closed rejects the calls as if the tool weren't listed.
	Closed bool `json:",omitempty"`
	// Free, UsageQuota and UsageCost replace the endpoint's.
	Free       bool        `json:",omitempty"`
	UsageQuota *UsageQuota `json:",omitempty"`
	UsageCost  *UsageCost  `json:",omitempty"`
	// Scopes are required in addition to the endpoint's.
	Scopes []string `json:",omitempty"`
}

// RankTools puts the longest patterns first. Of two patterns with the same length, the stricter one wins: a closed
// one, then the more expensive one, then the one with more scopes.
func RankTools(tools []Tool) {
	slices.SortFunc(tools, func(a, b Tool) int {
		return cmp.Or(
			len(b.Name)-len(a.Name),
			cmp.Compare(b.price(), a.price()),
			len(b.Scopes)-len(a.Scopes),
			strings.Compare(a.Name, b.Name),
		)
	})
}

// price returns the most that a call reserves, which is more than any cost for a closed tool.
func (t *Tool) price() int64 {
	switch {
	case t.Closed:
		return MaxQuota
	case t.Free:
		return 0
	case t.UsageCost != nil:
		return max(t.UsageCost.Units, t.UsageCost.MaxUnits)
	}
	return 1
}

// Find returns the index of the entry that admits a tool, or -1. An exact name wins, followed by the first matching
// pattern. A pattern doesn't admit a name that would belong to another entry if letter case and surrounding spaces
// were ignored, because the server might ignore them too.
func (m *MCP) Find(name string) int {
	i := m.match(name, func(s string) string { return s })
	if i < 0 || m.Tools[i].Closed {
		return -1
	}
	if m.Tools[i].Name != name && m.match(strings.TrimSpace(name), foldCase) != i {
		return -1
	}
	return i
}

func foldCase(s string) string { return strings.ToLower(strings.ToUpper(s)) }

func (m *MCP) match(name string, normalize func(string) string) int {
	name = normalize(name)
	isExact := func(t Tool) bool { return len(t.Name) == len(name) && normalize(t.Name) == name }
	if i := slices.IndexFunc(m.Tools, isExact); i >= 0 {
		return i
	}
	return slices.IndexFunc(m.Tools, func(t Tool) bool {
		return strings.Contains(t.Name, "*") && matches(normalize(t.Name), name)
	})
}

// toolSeparator can occur neither in an MCP route's key nor in a tool entry.
const toolSeparator = "#"

// ToolID returns the name that identifies a tool entry in counters, usage records, metrics and logs, such as
// "/mcp#export_*".
func (e *Endpoint) ToolID(t *Tool) string { return e.RouteID() + toolSeparator + t.Name }

// SplitToolID is the inverse of Endpoint.ToolID. For the ID of a route, tool is empty.
func SplitToolID(id string) (route, tool string) {
	route, tool, _ = strings.Cut(id, toolSeparator)
	return route, tool
}

// Tools returns the endpoint's tool entries, if any.
func (e *Endpoint) Tools() []Tool {
	if e.Plugins.MCP == nil {
		return nil
	}
	return e.Plugins.MCP.Tools
}

// ForTool returns the endpoint under which a tool's calls count against quotas. It has no concurrency limits, since
// those belong to the route.
func (e *Endpoint) ForTool(t *Tool) *Endpoint {
	endpoint := *e
	endpoint.Route = e.ToolID(t)
	endpoint.Free = t.Free
	endpoint.Plugins.UsageQuota = t.UsageQuota
	endpoint.Plugins.UsageCost = t.UsageCost
	endpoint.Plugins.Concurrency = nil
	endpoint.Plugins.MCP = nil
	return &endpoint
}
