package plugin

import (
	"fmt"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// An explanation should use the words that its reader finds in their own config file. This file holds the
// native format's terms, which only affect the text of findings.

// term picks the wording that the explanation was asked for.
func (e *Exchange) term(toast, native string) string {
	if e.NativeTerms {
		return native
	}
	return toast
}

// nativeKeys maps each step's first plugin to the key that configures it in the native format.
var nativeKeys = map[string]string{
	config.PluginCORS:        "cors",
	config.PluginIPACL:       "denyIps",
	config.PluginMaintenance: "maintenance",
	config.PluginUsageQuota:  "limits",
	config.PluginAPIKey:      "auth.apiKey",
	config.PluginHMAC:        "auth.hmac",
	config.PluginJWT:         "auth.jwt",
	config.PluginForwardAuth: "forwardAuth",
	config.PluginPreAPI:      "preCheck",
	config.PluginValidate:    "validate",
	config.PluginURIRewrite:  "rewrite",
	config.PluginHeader:      "requestHeaders",
	config.PluginMock:        "respond",
	config.PluginConcurrency: "concurrency",
	config.PluginHTTPProxy:   "backend",
}

// pluginsOf returns the Finding.Plugins of a step, given its position in the order table.
func pluginsOf(s Step, slot int) []string {
	switch s.(type) {
	case *mcpStep:
		return []string{config.PluginMCP}
	case *llmStep:
		return []string{config.PluginLLM}
	}
	return order[slot].plugins
}

// keyOf returns the Finding.Key of a step, given its position in the order table.
func (e *Exchange) keyOf(s Step, slot int) string {
	if !e.NativeTerms {
		return ""
	}

	switch s := s.(type) {
	case *ipacl:
		if s.permit {
			return "allowIps"
		}
	case *mcpStep:
		return "mcp"
	case *llmStep:
		return "llm"
	case *failover:
		if e.LLM != nil {
			return "llm.providers"
		}
	case *usagePath:
		return "usagePath"
	case *headers:
		if len(s.names)+len(s.requestEdits) == 0 {
			return "responseHeaders"
		}
	case *access:
		switch {
		case s.asksKey == s.asksToken:
			return "auth"
		case s.asksKey:
			return "auth.apiKey"
		}
		return "auth.jwt"
	}
	return nativeKeys[order[slot].plugins[0]]
}

// spellLimit describes a limit in full, such as "the API's limit (100 per minute, shared by all callers)", given
// its value for this caller.
func spellLimit(limit *quota.Limit, caller quotaCaller, value uint64) string {
	owner := "the API's limit"
	switch {
	case caller.product != "":
		owner = "the limit of the product " + caller.product
	case limit.Endpoint != "" && caller.request.MCP != nil && limit.Endpoint == caller.request.MCP.EntryID:
		owner = "the tool's limit"
	case limit.Endpoint != "":
		owner = "the route's limit"
	}

	details := []string{caller.request.CostUnit.SpellLimit(limit, value)}
	if limit.By != quota.ByAll {
		details = append(details, "caller: "+caller.shown(limit.By))
	}
	if limit.Wait > config.NoWaitMillis {
		details = append(details, fmt.Sprintf("waits up to %v", time.Duration(limit.Wait)*time.Millisecond))
	}
	return owner + " (" + strings.Join(details, "; ") + ")"
}
