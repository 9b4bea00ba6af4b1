package dev

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
)

// requests converts access log entries to human-readable lines.
type requests struct {
	out    *printer
	native *nativeAPIs
	node   string
	many   bool // whether there are several nodes
	rest   []byte
}

// entry contains the access log fields that are displayed.
type entry struct {
	Time       time.Time `json:"time"`
	Method     string    `json:"method"`
	Path       string    `json:"path"`
	API        string    `json:"domain"`
	Status     int       `json:"status"`
	ResultCode int       `json:"resultCode"`
	Plugin     string    `json:"plugin"`
	Upstream   string    `json:"upstreamAddress"`
	Cut        string    `json:"cut"`
	Endpoint   string    `json:"endpoint"`
	Product    string    `json:"product"`
	QuotaLevel string    `json:"quotaLevel"`

	// api and product are set if they come from a native file.
	api, product *config.API
}

// Write implements io.Writer for a stream of JSON lines.
func (r *requests) Write(text []byte) (int, error) {
	r.rest = append(r.rest, text...)
	var lines strings.Builder
	for {
		line, rest, whole := bytes.Cut(r.rest, []byte("\n"))
		if !whole {
			break
		}
		r.rest = rest

		var e entry
		if err := json.Unmarshal(line, &e); err != nil {
			return len(text), err
		}
		e.api = r.native.get(e.API)
		e.product = r.native.get(e.Product)

		lines.WriteString(e.Time.Local().Format("15:04:05  "))
		if r.many {
			lines.WriteString(r.node + "  ")
		}
		lines.WriteString(e.String() + "\n")
	}

	if lines.Len() > 0 {
		r.out.printf("%s", lines.String())
	}
	return len(text), nil
}

// String formats the request, its status and any explanation.
func (e entry) String() string {
	line := fmt.Sprintf("%s %-32s  %d", cmp.Or(printable(e.Method), "?"), cmp.Or(printable(e.Path), "?"), e.Status)
	if why := e.why(); why != "" {
		line += "  " + why
	}
	return line
}

// why explains where an error or a gateway-generated response came from. It returns "" for a successful backend
// response.
func (e entry) why() string {
	server := cmp.Or(e.Upstream, "its address")
	switch {
	case e.ResultCode != 0:
		why := reasons[e.ResultCode]
		if e.ResultCode == 40300 && e.Plugin == "CORS" {
			why = "CORS does not allow this origin, method or header"
		}
		if e.api != nil {
			why = e.nativeReason()
		}
		return fmt.Sprintf("%s (%d)", strings.ReplaceAll(cmp.Or(why, "rejected"), "SERVER", server), e.ResultCode)
	case e.Cut == "client":
		return "the client disconnected before the response was complete"
	case e.Cut != "":
		return "the response was interrupted"
	case e.Upstream != "" && e.Status >= 400:
		return "returned by the backend at " + e.Upstream
	case e.Plugin != "" && e.Upstream == "" && e.api != nil:
		return "served by " + cmp.Or(nativeKeys[e.Plugin], "the gateway")
	case e.Plugin != "" && e.Upstream == "":
		return "served by " + e.Plugin
	}
	return ""
}

// reasons explains each result code. SERVER is replaced with the backend's address.
var reasons = map[int]string{
	20001: "the HMAC signature is missing, invalid or too old",
	20002: "the JWT is missing, invalid or expired",
	20004: "the quota is used up; Retry-After says when to try again",
	20005: "the URI_REWRITE pattern is invalid",
	20006: "the URI_REWRITE replacement path is invalid",
	20008: "the PRE_API or FORWARD_AUTH server did not respond",
	40000: "the request is malformed",
	40001: "the request does not match the OpenAPI document",
	40002: "the LLM request uses a feature that has no price; to admit it, list it in llm.allow",
	40100: "the API key is missing or unknown",
	40101: "the API key has expired",
	40200: "the prepaid balance is insufficient; top it up with tollgate balance add",
	40201: "the API key's budget is used up; raise it with tollgate keys put",
	40300: "IPACL does not allow the client's IP address",
	40301: "the API requires HTTPS",
	40302: "the token lacks a scope that the route requires",
	40303: "the API key's product does not include this API",
	40304: "the consumer is suspended",
	40305: "mcp: the tool is not listed, or has serve: false",
	40306: "exclusive: the API only accepts the keys of a product's consumers",
	40400: "no API serves this path",
	40401: "no route matches this method and path",
	40402: "no target serves the requested model",
	40800: "timed out reading the request body",
	41300: "the request body is too large",
	41700: "the Expect header has an unsupported value",
	42900: "the client has too many connections or concurrent requests",
	42901: "the CONCURRENCY limit was reached",
	42902: "every target is over its cap or backing off; Retry-After says when to try again",
	43100: "the request headers are too large",
	50000: "internal error in Tollgate",
	50100: "the method is not supported",
	50200: "the backend at SERVER did not respond; is it running?",
	50201: "no backend is healthy",
	50202: "the provider rejected the key in the target's requestHeaders",
	50300: "the cluster cannot check the quota right now",
	50301: "the node is not ready, or is overloaded",
	50302: "the node has not been able to fetch the identity provider's signing keys",
	50303: "a secret of the API has no usable value; pass it with --secret NAME=FILE",
	50400: "the backend at SERVER timed out",
	50800: "the backend URL points back to this gateway",
}

// nativeReasons replaces entries of reasons for an API from a native file.
var nativeReasons = map[int]string{
	20001: "auth.hmac: the signature is missing, invalid or too old",
	20002: "auth.jwt: the token is missing, invalid or expired",
	20005: "rewrite: from is invalid",
	20006: "rewrite: to is invalid",
	20008: "the preCheck or forwardAuth server did not respond",
	40001: "validate: the request does not match the OpenAPI document",
	40100: "auth.apiKey: the API key is missing or unknown",
	40301: "httpsOnly: the API rejects plain HTTP",
	40302: "scopes: the API key or token lacks a scope that the route requires",
	40401: "no route of the API serves this method and path",
	50300: "the cluster cannot check the limits right now",
}

// nativeKeys maps the plugins that can respond to a request themselves to their keys in a native file.
var nativeKeys = map[string]string{
	config.PluginMock:        "respond",
	config.PluginMaintenance: "maintenance",
	config.PluginCORS:        "cors",
	config.PluginJWT:         "auth.jwt.resource",
	config.PluginPreAPI:      "preCheck",
	config.PluginForwardAuth: "forwardAuth",
}

// nativeReason explains a result code in the terms of a native file.
func (e entry) nativeReason() string {
	switch {
	case e.ResultCode == 20004 && e.Status == http.StatusOK: // a JSON-RPC response has no Retry-After
		return "limits: " + e.exceeded(false)
	case e.ResultCode == 20004:
		return "limits: " + e.exceeded(false) + "; Retry-After says when to try again"
	case e.ResultCode == 42901:
		return "concurrency: " + e.exceeded(true)
	case e.ResultCode == 40300 && e.Plugin == config.PluginCORS:
		return "cors: this origin, method or header is not allowed"
	case e.ResultCode == 40300 && e.api.Plugins.IPACL != nil && e.api.Plugins.IPACL.Allow:
		return "allowIps: the client's address is not listed"
	case e.ResultCode == 40300:
		return "denyIps: the client's address is listed"
	}
	return cmp.Or(nativeReasons[e.ResultCode], reasons[e.ResultCode])
}

// exceeded describes the limits that can have rejected the request. The access log only has their level.
func (e entry) exceeded(concurrency bool) string {
	owner := "the API"
	ownerConfig := e.api
	route := ""
	switch e.QuotaLevel {
	case "product":
		owner = "the product " + printable(e.Product)
		ownerConfig = e.product
	case "endpoint":
		route = e.Endpoint
		if concurrency { // an MCP tool has only quotas
			route, _ = config.SplitToolID(route)
		}
		if i := slices.IndexFunc(ownerConfig.Endpoints, func(p config.Endpoint) bool { return p.ID() == e.Endpoint }); i >= 0 {
			route = ownerConfig.Endpoints[i].RouteID()
		}
		owner = "the route " + printable(route)
	}

	var limits []string
	if ownerConfig != nil {
		units := new(currency.Index).With([]*config.API{ownerConfig}, nil)
		for _, l := range ownerConfig.AllLimits() {
			if l.Endpoint == route && l.InFlight == concurrency && !l.Shadow && !l.Meter {
				limits = append(limits, units.OfLimit(ownerConfig.Key, &l).SpellLimit(&l, l.Max))
			}
		}
	}

	if limits == nil {
		return owner + " has reached a limit"
	}
	return owner + " allows " + strings.Join(limits, ", and ")
}

// printable replaces control characters in client input.
func printable(text string) string {
	return strings.Map(func(c rune) rune {
		if c < ' ' || (c >= 0x7f && c < 0xa0) {
			return '?'
		}
		return c
	}, text)
}
