package native

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// The table*.go files define every key of the format. The format has no version field, so a key's meaning and
// default must never change once they are released. A new key needs Field.Level.

// File is the type of a whole file, apart from the x- keys that may hold YAML anchors.
var File = &Type{Kind: Object, Name: "file", Fields: []Field{
	{Name: keyAPIs, Type: named(api), Help: "The APIs, by name."},
	{Name: keyProducts, Type: named(product), Help: "The products, by name. An API and a product can't share a name."},
}}

func named(t *Type) *Type {
	return &Type{Kind: Map, Elem: t, Pattern: `[A-Za-z0-9._~-]{1,64}`, Want: "a map from names to " + t.Name + " settings"}
}

var api = &Type{Kind: Object, Name: "API", Want: "a map with at least a backend", Fields: slices.Concat([]Field{
	{Name: "title", Type: text, Default: "the name", Help: "The display name."},
	{
		Name:    "urls",
		Type:    list(publicURL, 1, config.MaxPublicURLs+1),
		Default: "`/NAME`",
		Help:    "Where clients reach the API. A path applies to every host. Setting this removes `/NAME`.",
	},
	{
		Name:    "requireSlash",
		Type:    boolean,
		Default: "`false`",
		Help: "Match a URL only if a slash follows its path. " +
			"A request for the bare path goes to the API with the next shorter URL.",
	},
	{
		Name:    "allowEncodedSlashes",
		Type:    boolean,
		Level:   level8,
		Default: "`false`",
		Help: "Accept `%2F` within a path segment, and forward it unchanged. " +
			"The path is still rejected if its decoded form has a `..` segment or matches another route or API.",
	},
	{Name: "backend", Type: backend, Required: true, Unless: "llm", Help: "Where requests are forwarded."},
	{
		Name:  "llm",
		Type:  llm,
		Level: level8,
		Help: "Forward requests to language model providers, and count their cost in dollars. " +
			"Replaces `backend` and `cost`.",
	},
	{
		Name: "openapi",
		Type: &Type{Kind: Spec, Want: "a file name or an OpenAPI document"},
		Help: "Serve only the operations of this OpenAPI document. A file name is relative to this file. " +
			"Without a document, every path and method passes.",
	},
	{Name: "auth", Type: auth, Default: "`none`", Help: "How clients authenticate."},
	{
		Name: "usagePath",
		Type: usagePath,
		Help: "Where customers can `GET` their own limits and usage. Needs `auth.apiKey` or `auth.jwt`.",
	},
	keyLifetime,
	{
		Name:    "httpsOnly",
		Type:    boolean,
		Default: "`false`",
		Help:    "Reject plain HTTP with error 40301, whatever `--require-https` says.",
	},
	{Name: "allowIps", Type: addresses, Help: "Admit only these clients."},
	{Name: "denyIps", Type: addresses, Help: "Reject these clients. Can't be combined with `allowIps`."},
	{Name: "cors", Type: cors, Help: "Let web pages from other origins call the API."},
	{Name: "maintenance", Type: maintenance, Default: "`false`", Help: "Return a fixed response to every request."},
	{Name: "errors", Type: errorFormat, Default: "`problem`", Help: "The format of the gateway's error responses."},
	{
		Name: "routes",
		Type: &Type{
			Kind:    Map,
			Elem:    route,
			Blank:   true,
			Max:     config.MaxEndpoints - 1,
			Pattern: `((` + strings.Join(reader.Methods, "|") + `) )?/[\s\S]*`,
			Want:    "a map from `METHOD /pattern` or `/pattern` to route settings",
		},
		Help: "Settings for some of the API's requests.",
	},
}, shared)}

var publicURL = &Type{
	Want:    "a URL such as https://api.shop.example/v1 or a path such as /v1",
	Pattern: `\s*(/|[Hh][Tt][Tt][Pp][Ss]?://)[\s\S]*`,
}

var route = &Type{Kind: Object, Name: "route", Want: "a map of route settings", Fields: slices.Concat([]Field{
	{
		Name: "serve",
		Type: boolean,
		Help: "`false` rejects the route's requests with HTTP 404 (error 40401). " +
			"With `openapi`, `true` also serves a pattern that the document lacks.",
	},
	{Name: "backend", Type: backend, Help: "Overrides the API's backend, key by key."},
	{Name: "auth", Type: rule, Help: "Replaces the API's `auth.require`."},
	{
		Name: "mcp",
		Type: mcp,
		Help: "Serve an MCP server. Needs an explicit `/**` route, and can't be combined with the route's `limits`.",
	},
}, shared)}

var mcp = &Type{Kind: Object, Name: "mcp", Want: "a map with tools", Fields: []Field{
	{
		Name: "tools",
		Type: &Type{
			Kind:    Map,
			Elem:    tool,
			Blank:   true,
			Min:     1,
			Max:     config.MaxTools,
			Pattern: toolPattern,
			Want:    "a map from tool names to tool settings",
		},
		Required: true,
		Help:     "The tools that clients may call. Names may contain `*`.",
	},
}}

var tool = &Type{Kind: Object, Name: "tool", Want: "a map of tool settings", Fields: []Field{
	{Name: "serve", Type: boolean, Default: "`true`", Help: "`false` rejects the calls."},
	{Name: "limits", Type: limits, Help: "Count in addition to the API's."},
	{Name: "plans", Type: plans, Help: "Other values for `limits`, by plan."},
	{Name: "cost", Type: cost, Default: "the route's", Help: "The units per call."},
	{Name: "scopes", Type: scopes, Help: "Required in addition to the route's."},
}}

// shared lists the keys that APIs and routes have in common.
var shared = []Field{
	{Name: "limits", Type: limits, Help: "Rate limits and quotas. A route's limits count in addition to the API's."},
	{
		Name: "concurrency",
		Type: concurrency,
		Help: "Limits on in-flight requests. A route's limits count in addition to the API's.",
	},
	{Name: "plans", Type: plans, Help: "Other values for the `limits` and `concurrency` next to this key, by plan."},
	{
		Name:    "cost",
		Type:    cost,
		Default: "`1`",
		Help: "How many units a request consumes. " +
			"`0` exempts it from the `limits` of the API, products and targets.",
	},
	{
		Name:    "failOpen",
		Type:    boolean.or(failLimits, failConcurrency),
		Default: "`false`",
		Help: "Admit requests while the cluster can't decide, for both kinds of limit or only one. " +
			"On a route, it doesn't affect the API's limits.",
	},
	{
		Name:    "rateLimitHeaders",
		Type:    boolean,
		Default: "`true`",
		Help:    "Send the `RateLimit` and `RateLimit-Policy` headers, also for the limits of products.",
	},
	{
		Name: "scopes",
		Type: scopes.or(none),
		Help: "Scopes that the API key or JWT must have. If the rule needs both, the JWT must have them.",
	},
	{Name: "forwardAuth", Type: forwardAuth.or(none), Help: "Ask another service to authorize each request."},
	{
		Name: "preCheck",
		Type: preCheck.or(none),
		Help: "Call another server first, and forward the request only if it responds with HTTP 200.",
	},
	{Name: "validate", Type: validate, Default: "`false`", Help: "Check requests against the `openapi` document."},
	{Name: "rewrite", Type: rewrite.or(none), Help: "Change the path that the backend gets."},
	{
		Name: "requestHeaders",
		Type: requestHeaders,
		Help: "Headers to set or remove on requests to the backend. Values may contain `${secret:NAME}`. " +
			"A route's are merged with the API's by name.",
	},
	{
		Name: "responseHeaders",
		Type: headerEdits,
		Help: "Headers to set or remove on responses from the backend or from `respond`. " +
			"A route's are merged with the API's by name.",
	},
	{Name: "respond", Type: respond.or(none), Help: "Return a fixed response instead of calling the backend."},
}

var product = &Type{Kind: Object, Name: "product", Want: "a map with at least apis", Fields: []Field{
	{Name: "apis", Type: apiNames, Required: true, Help: "The APIs that the product's consumers may use."},
	{Name: "title", Type: text, Default: "the name", Help: "The display name."},
	{Name: "limits", Type: limits, Help: "Rate limits and quotas across all of the product's APIs."},
	{Name: "concurrency", Type: concurrency, Help: "Limits on in-flight requests across all of the product's APIs."},
	{Name: "plans", Type: plans, Help: "Other values for `limits` and `concurrency`, and additional `scopes`, by plan."},
	{Name: "scopes", Type: scopes, Level: level8, Help: "Scopes that all of the product's consumers have."},
	{
		Name:    "exclusive",
		Type:    boolean,
		Level:   level8,
		Default: "`false`",
		Help: "Reject the APIs' own consumers with HTTP 403 (error 40306), " +
			"so that every API key must come from a product. Public routes and tokens are unaffected.",
	},
	keyLifetime,
	{
		Name:    "prepaid",
		Type:    boolean,
		Default: "`false`",
		Help: "Make every request pay its cost from the consumer's balance, " +
			"and reject it with HTTP 402 if that is insufficient.",
	},
	{
		Name: "lowBalance",
		Type: maximum,
		Help: "Send a `lowBalance` event when a balance falls below this amount. It is sent again only after a top-up.",
	},
	{
		Name: "consumerClaim",
		Type: &Type{Kind: Object, Name: "consumerClaim", Want: "a map with issuer and claim", Fields: []Field{
			{Name: "issuer", Type: text, Required: true, Help: "The `iss` claim of the tokens."},
			{Name: "claim", Type: claim, Required: true, Help: "The claim that identifies the consumer, such as `client_id`."},
		}},
		Help: "Identify consumers by a verified JWT as well as by API key.",
	},
	{
		Name: "usagePath",
		Type: usagePath,
		Help: "Where the product's consumers can `GET` their own limits and usage, at each of its APIs.",
	},
	{
		Name: "passLabels",
		Type: list(&Type{Want: "a label name"}, 0, config.MaxLabels),
		Help: "Consumer labels to send to backends as headers.",
	},
	{
		Name:    "failOpen",
		Type:    &Type{Kind: Boolean, Want: "false", Words: []string{failConcurrency}},
		Default: "`false`",
		Help: "Ignore the product's concurrency limits while the cluster can't decide. " +
			"Its `limits` never fail open.",
	},
}}

var keyLifetime = Field{
	Name: "keyLifetime",
	Type: seconds(1, config.MaxKeyLifetime),
	Help: "The default and maximum lifetime of its consumers' new API keys.",
}

// Keywords.
const (
	none            = "none"
	unlimited       = "unlimited"
	anyAudience     = "any"
	failLimits      = "limits"
	failConcurrency = "concurrency"
	countRequests   = "requests"
	// reject is the format's word for the model's "refuse", which is accepted too.
	reject = "reject"
)

var (
	text      = &Type{}
	boolean   = &Type{Kind: Boolean}
	secret    = &Type{Secret: true, Credential: true}
	claim     = &Type{Want: "a claim name or JSON Pointer"}
	pointer   = &Type{Want: "a JSON Pointer such as /usage/total_tokens", Pattern: `/[\s\S]*`}
	header    = &Type{Want: "a header name"}
	webURL    = &Type{Want: "a URL such as http://10.0.0.5:8080", Pattern: `[Hh][Tt][Tt][Pp][Ss]?://.*`}
	pemText   = &Type{Want: "certificates in PEM"}
	headers   = &Type{Kind: Map, Elem: text, Max: reader.MaxHeaders, Want: "a map from header names to values"}
	usagePath = &Type{Want: "a path such as /usage", Pattern: usagePathPattern}
	apiNames  = list(&Type{Want: "an API name or a pattern such as orders-*"}, 1, config.MaxProductAPIs)
	scopes    = list(&Type{Want: "a scope"}, 1, reader.MaxScopes)
	addresses = list(&Type{Want: "an IP address or subnet"}, 1, config.MaxIPs)
	body      = &Type{Kind: Data, Want: "a string, map or list"}
	status    = integer(200, 599)
	errStatus = integer(reader.MinErrorStatus, reader.MaxErrorStatus)
)

func integer(low, high int64) *Type { return &Type{Kind: Integer, Min: low, Max: high} }
func amount(high int64) *Type       { return &Type{Kind: Integer, Min: 1, Max: high, Dollars: true} }
func decimal(low, high int64) *Type { return &Type{Kind: Decimal, Min: low, Max: high} }
func millis(low, high int64) *Type  { return &Type{Kind: Duration, Min: low, Max: high} }
func oneOf(words ...string) *Type   { return &Type{Kind: Word, Words: words} }

func seconds(low, high int64) *Type {
	return &Type{Kind: Duration, Min: low * second, Max: high * second, WholeSeconds: true}
}

func list(elem *Type, minItems, maxItems int64) *Type {
	return &Type{Kind: List, Elem: elem, Min: minItems, Max: maxItems}
}

// reservedKeys lists the keys that later releases will add, by Type.Name.
var reservedKeys = map[string][]string{
	"API": {"prepaid"},
}

// synonyms maps the lowercase words of other gateways to our keys, for suggestions.
var synonyms = map[string]string{
	"ratelimit":      "limits",
	"ratelimits":     "limits",
	"rate_limit":     "limits",
	"rate-limit":     "limits",
	"rate":           "limits",
	"quota":          "limits",
	"quotas":         "limits",
	"upstream":       "backend",
	"upstreams":      "backend",
	"proxy":          "backend",
	"target":         "backend",
	"service":        "backend",
	"servers":        "backend",
	"host":           "urls",
	"hosts":          "urls",
	"path":           "urls",
	"prefix":         "urls",
	"basepath":       "urls",
	"paths":          "routes",
	"endpoints":      "routes",
	"swagger":        "openapi",
	"spec":           "openapi",
	"name":           "title",
	"authentication": "auth",
	"security":       "auth",
	"apikey":         "auth",
	"jwt":            "auth",
	"hmac":           "auth",
	"headers":        "requestHeaders",
	"mock":           "respond",
	"limit":          "max",
	"window":         "per",
	"period":         "per",
	"statuscode":     "status",
	"secret":         "secretKey",
	"baseurl":        "url",
	"base_url":       "url",
	"api_base":       "url",
	"api_key":        "key",
	"pricing":        "prices",
}
