package native

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// This file and table_llm.go define every key of the format. The format has no version field, so a key's meaning and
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
	{Name: "urls", Type: list(&Type{Want: "a URL such as https://api.shop.example/v1 or a path such as /v1", Pattern: `\s*(/|[Hh][Tt][Tt][Pp][Ss]?://)[\s\S]*`}, 1, config.MaxPublicURLs+1), Default: "`/NAME`",
		Help: "Where clients reach the API. A path applies to every host. Setting this removes `/NAME`."},
	{Name: "requireSlash", Type: boolean, Default: "`false`", Help: "Match a URL only if a slash follows its path. A request for the bare path goes to the API with the next shorter URL."},
	{Name: "allowEncodedSlashes", Type: boolean, Level: level8, Default: "`false`", Help: "Accept `%2F` within a path segment, and forward it unchanged. The path is still rejected if its decoded form has a `..` segment or matches another route or API."},
	{Name: "backend", Type: backend, Required: true, Unless: "llm", Help: "Where requests are forwarded."},
	{Name: "llm", Type: llm, Level: level8, Help: "Forward requests to language model providers, and count their cost in dollars. Replaces `backend` and `cost`."},
	{Name: "openapi", Type: &Type{Kind: Spec, Want: "a file name or an OpenAPI document"},
		Help: "Serve only the operations of this OpenAPI document. A file name is relative to this file. Without a document, every path and method passes."},
	{Name: "auth", Type: auth, Default: "`none`", Help: "How clients authenticate."},
	{Name: "usagePath", Type: usagePath, Help: "Where customers can `GET` their own limits and usage. Needs `auth.apiKey` or `auth.jwt`."},
	keyLifetime,
	{Name: "httpsOnly", Type: boolean, Default: "`false`", Help: "Reject plain HTTP with error 40301, whatever `--require-https` says."},
	{Name: "allowIps", Type: addresses, Help: "Admit only these clients."},
	{Name: "denyIps", Type: addresses, Help: "Reject these clients. Can't be combined with `allowIps`."},
	{Name: "cors", Type: cors, Help: "Let web pages from other origins call the API."},
	{Name: "maintenance", Type: maintenance, Default: "`false`", Help: "Return a fixed response to every request."},
	{Name: "errors", Type: errorFormat, Default: "`problem`", Help: "The format of the gateway's error responses."},
	{Name: "routes", Type: &Type{Kind: Map, Elem: route, Blank: true, Max: config.MaxEndpoints - 1, Pattern: `((` + strings.Join(reader.Methods, "|") + `) )?/[\s\S]*`, Want: "a map from `METHOD /pattern` or `/pattern` to route settings"},
		Help: "Settings for some of the API's requests."},
}, shared)}

var route = &Type{Kind: Object, Name: "route", Want: "a map of route settings", Fields: slices.Concat([]Field{
	{Name: "serve", Type: boolean, Help: "`false` rejects the route's requests with HTTP 404 (error 40401). With `openapi`, `true` also serves a pattern that the document lacks."},
	{Name: "backend", Type: backend, Help: "Overrides the API's backend, key by key."},
	{Name: "auth", Type: rule, Help: "Replaces the API's `auth.require`."},
	{Name: "mcp", Type: mcp, Help: "Serve an MCP server. Needs an explicit `/**` route, and can't be combined with the route's `limits`."},
}, shared)}

var mcp = &Type{Kind: Object, Name: "mcp", Want: "a map with tools", Fields: []Field{
	{Name: "tools", Type: &Type{Kind: Map, Elem: tool, Blank: true, Min: 1, Max: config.MaxTools, Pattern: toolPattern, Want: "a map from tool names to tool settings"}, Required: true,
		Help: "The tools that clients may call. Names may contain `*`."},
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
	{Name: "concurrency", Type: concurrency, Help: "Limits on in-flight requests. A route's limits count in addition to the API's."},
	{Name: "plans", Type: plans, Help: "Other values for the `limits` and `concurrency` next to this key, by plan."},
	{Name: "cost", Type: cost, Default: "`1`", Help: "How many units a request consumes. `0` exempts it from the `limits` of the API, products and targets."},
	{Name: "failOpen", Type: boolean.or(failLimits, failConcurrency), Default: "`false`",
		Help: "Admit requests while the cluster can't decide, for both kinds of limit or only one. On a route, it doesn't affect the API's limits."},
	{Name: "rateLimitHeaders", Type: boolean, Default: "`true`", Help: "Send the `RateLimit` and `RateLimit-Policy` headers, also for the limits of products."},
	{Name: "scopes", Type: scopes.or(none), Help: "Scopes that the API key or JWT must have. If the rule needs both, the JWT must have them."},
	{Name: "forwardAuth", Type: forwardAuth.or(none), Help: "Ask another service to authorize each request."},
	{Name: "preCheck", Type: preCheck.or(none), Help: "Call another server first, and forward the request only if it responds with HTTP 200."},
	{Name: "validate", Type: validate, Default: "`false`", Help: "Check requests against the `openapi` document."},
	{Name: "rewrite", Type: rewrite.or(none), Help: "Change the path that the backend gets."},
	{Name: "requestHeaders", Type: requestHeaders, Help: "Headers to set or remove on requests to the backend. Values may contain `${secret:NAME}`. A route's are merged with the API's by name."},
	{Name: "responseHeaders", Type: headerEdits, Help: "Headers to set or remove on responses from the backend or from `respond`. A route's are merged with the API's by name."},
	{Name: "respond", Type: respond.or(none), Help: "Return a fixed response instead of calling the backend."},
}

var product = &Type{Kind: Object, Name: "product", Want: "a map with at least apis", Fields: []Field{
	{Name: "apis", Type: apiNames, Required: true, Help: "The APIs that the product's consumers may use."},
	{Name: "title", Type: text, Default: "the name", Help: "The display name."},
	{Name: "limits", Type: limits, Help: "Rate limits and quotas across all of the product's APIs."},
	{Name: "concurrency", Type: concurrency, Help: "Limits on in-flight requests across all of the product's APIs."},
	{Name: "plans", Type: plans, Help: "Other values for `limits` and `concurrency`, and additional `scopes`, by plan."},
	{Name: "scopes", Type: scopes, Level: level8, Help: "Scopes that all of the product's consumers have."},
	{Name: "exclusive", Type: boolean, Level: level8, Default: "`false`", Help: "Reject the APIs' own consumers with HTTP 403 (error 40306), so that every API key must come from a product. Public routes and tokens are unaffected."},
	keyLifetime,
	{Name: "prepaid", Type: boolean, Default: "`false`", Help: "Make every request pay its cost from the consumer's balance, and reject it with HTTP 402 if that is insufficient."},
	{Name: "lowBalance", Type: maximum, Help: "Send a `lowBalance` event when a balance falls below this amount. It is sent again only after a top-up."},
	{Name: "consumerClaim", Type: &Type{Kind: Object, Name: "consumerClaim", Want: "a map with issuer and claim", Fields: []Field{
		{Name: "issuer", Type: text, Required: true, Help: "The `iss` claim of the tokens."},
		{Name: "claim", Type: claim, Required: true, Help: "The claim that identifies the consumer, such as `client_id`."},
	}}, Help: "Identify consumers by a verified JWT as well as by API key."},
	{Name: "usagePath", Type: usagePath, Help: "Where the product's consumers can `GET` their own limits and usage, at each of its APIs."},
	{Name: "passLabels", Type: list(&Type{Want: "a label name"}, 0, config.MaxLabels), Help: "Consumer labels to send to backends as headers."},
	{Name: "failOpen", Type: &Type{Kind: Boolean, Want: "false", Words: []string{failConcurrency}}, Default: "`false`",
		Help: "Ignore the product's concurrency limits while the cluster can't decide. Its `limits` never fail open."},
}}

var keyLifetime = Field{Name: "keyLifetime", Type: seconds(1, config.MaxKeyLifetime), Help: "The default and maximum lifetime of its consumers' new API keys."}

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

func integer(least, most int64) *Type { return &Type{Kind: Integer, Min: least, Max: most} }
func amount(most int64) *Type         { return &Type{Kind: Integer, Min: 1, Max: most, Dollars: true} }
func decimal(least, most int64) *Type { return &Type{Kind: Decimal, Min: least, Max: most} }
func millis(least, most int64) *Type  { return &Type{Kind: Duration, Min: least, Max: most} }
func oneOf(words ...string) *Type     { return &Type{Kind: Word, Words: words} }

func seconds(least, most int64) *Type {
	return &Type{Kind: Duration, Min: least * second, Max: most * second, WholeSeconds: true}
}

func list(elem *Type, least, most int64) *Type {
	return &Type{Kind: List, Elem: elem, Min: least, Max: most}
}

// Backends.

var backend = &Type{Kind: Object, Name: "backend", Want: "a URL such as http://127.0.0.1:3000, a list of URLs, or a map",
	Short: []*Type{webURL, list(target, 1, config.MaxTargets)},
	expand: func(v source.Value) []source.Field {
		if isScalar(v) {
			return as("url", v)
		}
		return as("targets", v)
	},
	Fields: []Field{
		{Name: "url", Type: webURL, Help: "The backend. It gets its own path, followed by the rest of the request path."},
		{Name: "targets", Type: list(target, 1, config.MaxTargets), Help: "Several backends to balance across, instead of `url`."},
		{Name: "balance", Type: oneOf(config.LeastRequests, config.RoundRobin, config.Hash, config.InOrder), Default: "`leastRequests`", Help: "How a target is chosen. `inOrder` takes the first that serves the model, has budget left and is not backing off."},
		{Name: "hashHeader", Type: header, Default: "the client's address", Help: "The header that `balance: hash` hashes."},
		{Name: "healthCheck", Type: healthCheck, Help: "Probe the targets, and skip those that fail."},
		{Name: "timeout", Type: millis(reader.MinTimeoutMillis, reader.MaxTimeoutMillis), Default: "`--upstream-timeout`", Help: "How long to wait for the backend's response."},
		{Name: "retries", Type: integer(0, reader.MaxRetries), Default: "`0`", Help: "How often to retry a request that gets no usable response."},
		{Name: "retryOn", Type: list(errStatus, 1, 200), Default: "`[502, 503, 504]`", Help: "The statuses that trigger a retry."},
		{Name: "protocol", Type: oneOf(config.HTTP1, config.H2, config.H2C), Default: "`http1`", Help: "`h2` is HTTP/2 over TLS, and `h2c` is HTTP/2 without it. gRPC needs one of the two."},
		{Name: "maxRequestBody", Type: &Type{Kind: Size, Min: 1, Max: reader.MaxRequestBody}, Help: "The largest request body. The node's own limit applies too."},
		{Name: "preserveHost", Type: boolean, Default: "`false`", Help: "Send the client's `Host` header instead of the backend's host."},
		{Name: "host", Type: fixedHost.or(none), Level: level8, Default: "the URL's host", Help: "A fixed `Host` header for requests and health checks. Setting `Host` in `requestHeaders` does the same."},
		{Name: "serverName", Type: serverName.or(none), Level: level8, Default: "the URL's host", Help: "The name to send to https backends in the TLS handshake (SNI), and to expect in their certificates."},
		{Name: "rewriteRedirects", Type: boolean, Default: "`true`", Help: "Rewrite `Location` headers that point at the backend, so that they point at the gateway."},
		{Name: "caCertificate", Type: pemText, Default: "the node's roots", Help: "The CAs to trust for https backends."},
		{Name: "clientCertificate", Type: &Type{Kind: Object, Name: "clientCertificate", Want: "a map with certificate and key", Fields: []Field{
			{Name: "certificate", Type: pemText, Required: true, Help: "The certificate, followed by any intermediates."},
			{Name: "key", Type: secret, Required: true, Help: "The private key in PEM, without a passphrase, or `${secret:NAME}`. Exports mask a literal key."},
		}}, Help: "The certificate to present to https backends."},
	}}

var target = &Type{Kind: Object, Name: "target", Want: "a URL or a map with at least url", Short: []*Type{webURL}, expand: scalarAs("url"), Fields: []Field{
	{Name: "url", Type: webURL, Required: true, Help: "The backend."},
	{Name: "weight", Type: integer(0, reader.MaxWeight), Default: "`1`", Help: "The target's relative share of requests. With 0, it gets no new ones."},
	{Name: "name", Type: targetName, Default: "the host and port", Help: "Identifies the target in metrics and logs. Required with `limits`."},
	{Name: "models", Type: &Type{Kind: Map, Elem: text, Min: 1, Max: reader.MaxModels, Short: []*Type{list(&Type{Want: "a model name"}, 1, reader.MaxModels)}, Want: "a model name, a list of them, or a map"}, Default: "all",
		Help: "The models that the target serves. Names may contain `*`. In a map, the value is the provider's name for the model, and `\"\"` keeps the name."},
	{Name: "limits", Type: list(targetLimit, 1, config.MaxQuotaLimits), Help: "Cluster-wide spending caps, which never fail open. An API's targets with the same `name` share them."},
	{Name: "requestHeaders", Type: &Type{Kind: Map, Elem: targetHeader, Min: 1, Max: reader.MaxHeaders, Want: headers.Want, Credential: true},
		Help: "Headers for this target only. Exports mask values without `${secret:NAME}`."},
}}

var (
	targetName   = &Type{Want: "a name of 1 to 64 letters, digits and ._- that begins with a letter or digit", Pattern: targetNamePattern}
	targetHeader = &Type{Secret: true}
	fixedHost    = &Type{Want: "a host such as shop.internal or shop.internal:8080"}
	serverName   = &Type{Want: "a host name such as shop.internal"}
)

var targetLimit = &Type{Kind: Object, Name: "targetLimit", Want: "a limit such as 1000/day, or a map with max and per", Short: rateForm, expand: expandRate,
	Fields: []Field{
		{Name: "max", Type: maximum, Required: true, Help: "The units or dollars per window, across all customers."},
		{Name: "per", Type: window, Required: true, Help: "The window."},
		*limits.Elem.field("timeZone"),
		*limits.Elem.field("alertAt"),
		{Name: "wait", Type: waitTime, Level: level8, Default: "`0s`, or `llm.wait` for dollars", Help: "Hold a request for up to this long if the cap will have its units by then."},
	}}

var checkPath = &Type{Want: "a path such as /healthz", Pattern: `/.*`}

var healthCheck = &Type{Kind: Object, Name: "healthCheck", Want: "a path such as /healthz, or a map", Short: []*Type{checkPath}, expand: scalarAs("path"), Fields: []Field{
	{Name: "path", Type: checkPath, Help: "The full path to GET. A status from 200 to 399 is healthy."},
	{Name: "grpc", Type: boolean, Default: "`false`", Help: "Use the gRPC health service instead of `path`."},
	{Name: "service", Type: text, Default: "the whole server", Help: "The gRPC service to ask about."},
	{Name: "interval", Type: seconds(1, reader.MaxCheckSeconds), Default: "`10s`", Help: "The time between checks."},
	{Name: "timeout", Type: millis(reader.MinCheckMillis, reader.MaxCheckMillis), Default: "`2s`", Help: "The timeout of one check."},
}}

// Authentication.

const rulePattern = `\s*(openapi|(apiKey|jwt|hmac|none)(\s+(and|or)\s+(apiKey|jwt|hmac|none)){0,2})\s*`

var rule = &Type{Want: "a rule such as apiKey, jwt, apiKey or jwt, or none", Pattern: rulePattern}

var keyParameter = &Type{Want: "a parameter name such as apikey", Pattern: `[A-Za-z0-9._~-]{1,64}`}

var auth = &Type{Kind: Object, Name: "auth", Want: "apiKey, or a map that defines apiKey, jwt or hmac", Words: []string{none}, Short: []*Type{oneOf(methodKey)},
	expand: func(v source.Value) []source.Field {
		if v.Raw != source.Quote(methodKey) {
			return nil
		}
		v.Raw = "{}"
		return as(methodKey, v)
	},
	Fields: []Field{
		{Name: methodKey, Type: &Type{Kind: Object, Name: "apiKey", Want: "a map, which may be {}", Fields: []Field{
			{Name: "header", Type: header.or(none), Default: "`" + config.DefaultAPIKeyHeader + "`", Help: "The header that carries the API key. With `none`, only `bearer`, `basic` and `query` apply."},
			{Name: "bearer", Type: boolean, Default: "`false`", Help: "Also read the key from `Authorization: Bearer KEY`, and remove that header from every request."},
			{Name: "basic", Type: boolean, Level: level8, Default: "`false`", Help: "Also read the key from the password of HTTP Basic, or from the user name if the password is empty. The `Authorization` header is removed from every request."},
			{Name: "query", Type: keyParameter.or(none), Default: "`none`", Help: "The query parameter that carries the API key if the header doesn't. It is removed from every request."},
		}}, Help: "Accept the API keys of consumers. On an API with `llm`, `{}` accepts them wherever the providers' SDKs send them."},
		{Name: methodJWT, Type: jwt, Help: "Accept JSON Web Tokens."},
		{Name: methodHMAC, Type: &Type{Kind: Object, Name: "hmac", Want: "a map with secretKey", Fields: []Field{
			{Name: "secretKey", Type: secret, Required: true, Help: "The signing key, or `${secret:NAME}`. Exports mask a literal key."},
			{Name: "clockSkew", Type: seconds(1, config.MaxClockSkew).or(none), Default: "`5m`", Help: "How far a request's timestamp may be off. `none` skips the check."},
			{Name: "singleUse", Type: boolean, Default: "`false`", Help: "Accept each signature only once across the cluster."},
		}}, Help: "Accept signed requests. Can't be combined with `jwt`."},
		{Name: "require", Type: rule, Default: "the only method", Help: "Which credentials a request needs. Required if two methods are defined."},
	}}

var providerFields = []Field{
	{Name: "issuer", Type: text, Help: "The `iss` claim. Without `jwksUrl`, `keys` or `secretKey`, the keys are discovered at this URL."},
	{Name: "audience", Type: list(&Type{Want: "an audience"}, 1, reader.MaxAudiences).or(anyAudience), Help: "The accepted values of the `aud` claim. Required unless `secretKey` or `resource` is set; `any` skips the check."},
	{Name: "jwksUrl", Type: webURL, Help: "The URL of the provider's JWK set."},
	{Name: "keys", Type: &Type{Kind: Data, Want: "a JWK set or public keys in PEM"}, Help: "The provider's public keys."},
}

var jwt = &Type{Kind: Object, Name: "jwt", Want: "a map with issuer and audience, or with secretKey", Fields: slices.Concat(providerFields, []Field{
	{Name: "providers", Type: list(&Type{Kind: Object, Name: "provider", Want: "a map with issuer and audience", Fields: providerFields}, 1, reader.MaxProviders), Help: "Several identity providers, instead of the four keys above."},
	{Name: "resource", Type: &Type{Want: "a URL such as https://tools.example/mcp", Pattern: webURL.Pattern}, Help: "The exact URL that clients connect to. Lets them discover the login (RFC 9728), and is the default `audience`."},
	{Name: "secretKey", Type: secret, Help: "The signing key of HS256 tokens, or `${secret:NAME}`. Exports mask a literal key."},
	{Name: "clockSkew", Type: seconds(0, config.MaxClockSkew), Default: "`1m`, or `0s` with `secretKey`", Help: "The leeway for `exp` and `nbf`."},
	{Name: "header", Type: header, Default: "`Authorization`", Help: "The header that carries the token."},
	{Name: "cookie", Type: &Type{Want: "a cookie name"}, Help: "The cookie that carries the token, instead of a header."},
	{Name: "claimHeaders", Type: &Type{Kind: Map, Elem: claim, Max: reader.MaxClaimHeaders, Want: "a map from header names to claims"}, Help: "Claims to send to the backend as headers."},
	{Name: "scopeClaims", Type: list(claim, 1, reader.MaxScopeClaims), Default: "`[scope, scp]`", Help: "The claims that hold the token's scopes."},
})}

var forwardAuth = &Type{Kind: Object, Name: "forwardAuth", Want: "a URL or a map", Short: []*Type{webURL}, expand: scalarAs("url"), Fields: []Field{
	{Name: "url", Type: webURL, Required: true, Help: "The authorization service."},
	{Name: "passHeaders", Type: list(header, 0, reader.MaxPassHeaders), Help: "Headers to copy from its response to the backend request."},
}}

var preCheck = &Type{Kind: Object, Name: "preCheck", Want: "a URL or a map", Short: []*Type{webURL}, expand: scalarAs("url"), Fields: []Field{
	{Name: "url", Type: webURL, Required: true, Help: "The server to call."},
	{Name: "method", Type: oneOf(reader.Methods...), Default: "`GET`", Help: "The method of the call."},
	{Name: "timeout", Type: millis(1, reader.MaxPreAPIMillis), Default: "`5s`", Help: "The timeout of the call."},
}}

// Requests and responses.

var headerEdits = &Type{Kind: Map, Elem: headerEdit, Max: reader.MaxHeaders, Want: headers.Want}

var requestHeaders = &Type{Kind: Map, Elem: headerEdit, Max: reader.MaxHeaders, Want: headers.Want, Credential: true}

var headerEdit = &Type{Kind: Object, Name: "header", Want: "a string, or a map with remove, ifAbsent or ifPresent", Short: []*Type{text}, Fields: []Field{
	{Name: "remove", Type: boolean, Default: "`false`", Help: "Remove the header that the client or backend sent. Can't be combined with the other keys."},
	{Name: "ifAbsent", Type: text, Help: "The value to set if the message lacks the header."},
	{Name: "ifPresent", Type: text, Help: "The value that replaces the header if the message has it."},
}}

var origins = list(&Type{Want: `an origin such as https://app.example or "*"`}, 1, 0)

var cors = &Type{Kind: Object, Name: "cors", Want: "an origin, a list of origins, or a map", Short: []*Type{origins},
	expand: func(v source.Value) []source.Field { return as("origins", v) },
	Fields: []Field{
		{Name: "origins", Type: origins, Required: true, Help: "The allowed origins."},
		{Name: "methods", Type: list(&Type{Want: "a method"}, 1, 0), Default: "all", Help: "The allowed methods."},
		{Name: "headers", Type: list(header, 0, 0), Default: "all", Help: "The allowed request headers."},
		{Name: "exposeHeaders", Type: list(header, 0, 0), Default: "the RateLimit headers and those that the backend exposes", Help: "The response headers that scripts may read. Replaces the backend's list."},
		{Name: "maxAge", Type: seconds(0, config.MaxCORSAge), Default: "`0s`", Help: "How long browsers may cache a preflight response."},
		{Name: "credentials", Type: boolean, Default: "`false`", Help: "Allow cookies and other credentials. Needs `methods` and `headers`, and no list may contain `*`."},
	}}

func responseFields(defaultStatus string) []Field {
	return []Field{
		{Name: "status", Type: status, Default: defaultStatus, Help: "The HTTP status."},
		{Name: "headers", Type: headers, Help: "The response headers."},
		{Name: "body", Type: body, Help: "The response body. A map or list is sent as JSON."},
	}
}

var respond = &Type{Kind: Object, Name: "respond", Want: "a map with status, headers and body", Fields: responseFields("`200`")}

var maintenance = &Type{Kind: Object, Name: "maintenance", Want: "true, false or a map", Short: []*Type{boolean}, expand: scalarAs("enabled"),
	Fields: append(responseFields("`503`"), Field{Name: "enabled", Type: boolean, Default: "`true`", Help: "Set to `false` to keep the response for later."})}

var errorFormats = oneOf(config.ErrorsProblem, config.ErrorsToast)

var errorFormat = &Type{Kind: Object, Name: "errors", Want: "problem, toast or a map", Short: []*Type{errorFormats}, expand: scalarAs("format"), Fields: []Field{
	{Name: "format", Type: errorFormats, Default: "`problem`", Help: "`problem` means RFC 9457 bodies and HTTP 429 for error 20004. `toast` means the bodies and statuses of the TOAST format."},
	{Name: "body", Type: body, Help: "A JSON template that replaces `format`. Its strings may contain `{" + strings.Join(config.ErrorValues, "}`, `{") + "}`."},
	{Name: "statuses", Type: &Type{Kind: Map, Elem: errStatus, Pattern: `[0-9]{5}`, Want: "a map from error codes to HTTP statuses"}, Help: "Overrides the HTTP status of individual errors."},
}}

var validate = &Type{Kind: Object, Name: "validate", Want: "true, false, report or a map", Short: []*Type{boolean, oneOf(config.ValidateReport)},
	expand: func(v source.Value) []source.Field {
		switch s := spelledAs(v); {
		case s == config.ValidateReport:
			return as("mode", v)
		case slices.Contains(trueWords, s) || slices.Contains(falseWords, s):
			return append(as("body", v), as("parameters", v)...)
		}
		return nil
	},
	Fields: []Field{
		{Name: "body", Type: boolean, Default: "`true`", Help: "Check request bodies."},
		{Name: "parameters", Type: boolean, Default: "`true`", Help: "Check the parameters in the path, query, headers and cookies."},
		{Name: "mode", Type: oneOf(reject, config.ValidateReport, config.ValidateRefuse), Default: "`reject`", Help: "`report` counts and logs invalid requests, but lets them pass. `refuse` is the same as `reject`."},
		{Name: "largeBodies", Type: oneOf(reject, config.LargePass, config.LargeRefuse), Default: "`reject`", Help: "What to do with a body that can't be checked because it exceeds `--body-buffer` or is compressed other than with gzip."},
	}}

var rewrite = &Type{Kind: Object, Name: "rewrite", Want: "a map with from and to", Fields: []Field{
	{Name: "from", Type: text, Required: true, Help: "A regular expression for the whole path after the API's URL, in which `{name}` captures a segment."},
	{Name: "to", Type: text, Required: true, Help: "The new path, in which `{name}` and `%1` to `%9` insert what was captured."},
}}

// Limits.

const (
	callerPattern = `(ip|consumer|key|(label|header|claim):[\s\S]+)`
	windowPattern = `(s|m|h|second|min|minute|hour|day|week|month|` + digitsPattern + `(ms|s|m|h|d))`
)

var (
	maximum = amount(config.MaxQuota)
	burst   = amount(quota.MaxBurst)
	caller  = &Type{Want: "ip, consumer, key, label:NAME, header:NAME or claim:NAME", Pattern: callerPattern}
	window  = &Type{Want: "a duration such as s, m, h, 10s or 24h, or one of the calendar words minute, hour, day, week and month", Pattern: windowPattern}
	zone    = &Type{Want: "a time zone such as Asia/Seoul"}
	slots   = integer(1, config.MaxInFlight)

	waitTime      = millis(0, config.MaxWaitMillis)
	statusOrClass = &Type{Want: "a status such as 401 or a class such as 2xx", Pattern: statusPattern}
	statuses      = list(statusOrClass, 1, maxStatuses)

	rateForm      = []*Type{{Pattern: `(unlimited|` + digitsPattern + `|` + dollarsPattern + `) */ *` + windowPattern + `( +by +` + callerPattern + `)?`}}
	slotsForm     = []*Type{slots, {Pattern: digitsPattern + ` +by +` + callerPattern}}
	planSlotsForm = []*Type{slots, {Pattern: `(unlimited|` + digitsPattern + `)( +by +` + callerPattern + `)?`}}

	expandRate      = matchAs(`([^/ ][^/]*?) */ *(\S+)(?: +by +(\S+))?`, "max", "per", "by")
	expandSlots     = matchAs(`([0-9][^\s/]*)(?: +by +(\S+))?`, "max", "by")
	expandPlanSlots = matchAs(`(unlimited|[0-9][^\s/]*)(?: +by +(\S+))?`, "max", "by")
)

// maxStatuses limits the items of a statuses key.
const maxStatuses = 32

const (
	wantRate  = "a limit such as 100/m or 1000/day by consumer, or a map with max and per"
	wantSlots = "a limit such as 8 or 8 by consumer, or a map with max"
)

var callerFields = []Field{
	{Name: "by", Type: caller, Default: "all requests together", Help: "Count each caller separately."},
	{Name: "shadow", Type: boolean, Default: "`false`", Help: "Count and report, but never reject."},
	{Name: "maxCallers", Type: integer(1, quota.MaxMaxCallers), Default: "`" + FormatInteger(quota.DefaultMaxCallers) + "`", Help: "How many callers get a separate counter. Further callers share one. For a limit by `consumer` or `key`, the default value stands for the highest one."},
	{Name: "planClaim", Type: claim, Default: "the consumer's plan", Help: "The claim that names the caller's plan."},
}

var limits = list(&Type{Kind: Object, Name: "limit", Want: wantRate, Short: rateForm, expand: expandRate, Fields: slices.Concat([]Field{
	{Name: "max", Type: maximum.or(unlimited), Required: true, Help: "The units or dollars per window. `unlimited` only records usage, and needs a window of at least an hour."},
	{Name: "per", Type: window, Required: true, Help: "The window. A duration begins with the first request, and a calendar word follows the clock."},
	{Name: "timeZone", Type: zone, Default: "`UTC`", Help: "The time zone of a calendar window."},
	{Name: "burst", Type: burst, Help: "Makes the limit a token bucket of this size, which refills continuously by `max` per `per`. Needs a duration, and can't be combined with `regions`, `alertAt` or `countRejected`."},
}, callerFields, []Field{
	{Name: "beforeAuth", Type: boolean, Default: "`false`", Help: "Also count requests with wrong credentials. Not for limits by consumer, key, label or claim."},
	{Name: "countRejected", Type: boolean, Default: "`false`", Help: "Also count requests that another limit without `by` rejects. Not with `by`."},
	{Name: "counts", Type: oneOf("cost", countRequests), Default: "`cost`, or `requests` with a `burst` that isn't in dollars", Help: "`requests` counts one unit per request, whatever its `cost`. If a bucket counts cost, no request may cost more than its `burst`."},
	{Name: "statuses", Type: statuses, Level: level8, Default: "all", Help: "Count and bill only the requests whose response has one of these statuses. 101 counts as `2xx`. Can't be combined with `regions`, `then` or `countRejected`."},
	{Name: "wait", Type: waitTime, Level: level8, Default: "`0s`, or `llm.wait` for dollars", Help: "Hold a request for up to this long if its units will be available by then, instead of rejecting it. Can't be combined with `regions`, `then` or `shadow`."},
	{Name: "except", Type: apiNames, Help: "Only in a product: the APIs whose requests this limit neither counts nor rejects."},
	{Name: "then", Type: oneOf("prepaid"), Help: "Only in a prepaid product: use this limit as an allowance, and let the balance pay for the requests that it would reject. Needs `by: consumer`, and no `regions`, `shadow` or `burst`. At most one such limit may apply to a request."},
	{Name: "alertAt", Type: list(&Type{Want: "a percentage such as 80%", Pattern: `([1-9][0-9]?|100)%?`}, 0, quota.MaxAlerts), Help: "Send an event when this much of the limit is used."},
	{Name: "regions", Type: &Type{Kind: Map, Elem: integer(1, quota.MaxWeight), Min: 1, Max: quota.MaxRegions, Want: "a map from region names to weights"}, Help: "Share the limit between regions. Needs a calendar window."},
	{Name: "atEnd", Type: oneOf(config.AtEndAsk, reject, config.AtEndRefuse), Default: "`ask`", Help: "Whether a region that has used its share waits for units from the others, or rejects at once. `refuse` is the same as `reject`."},
})}, 0, config.MaxQuotaLimits)

var concurrency = list(&Type{Kind: Object, Name: "concurrencyLimit", Want: wantSlots, Short: slotsForm, expand: expandSlots, Fields: slices.Concat([]Field{
	{Name: "max", Type: slots, Required: true, Help: "How many requests may be in flight across the cluster."},
	{Name: "wait", Type: waitTime, Default: "`0s`", Help: "How long a request may wait for a slot."},
}, callerFields)}, 0, config.MaxQuotaLimits)

const selects = "Selects the limit if several fit."

var plans = &Type{Kind: Map, Want: "a map from plan names to plans", Elem: &Type{Kind: Object, Name: "plan", Want: "a map with limits, concurrency, scopes or keyLifetime", Fields: []Field{
	{Name: "limits", Type: list(&Type{Kind: Object, Name: "planLimit", Want: wantRate, Short: rateForm, expand: expandRate, Fields: []Field{
		{Name: "max", Type: maximum.or(unlimited), Required: true, Help: "The plan's units or dollars per window. With `unlimited`, they are still counted and billed, and `burst` only selects the limit."},
		{Name: "per", Type: window, Required: true, Help: "The window of the limit whose `max` this replaces."},
		{Name: "burst", Type: burst, Default: "the bucket's", Help: "The plan's burst. If a window and a bucket both fit, an item with this key selects the bucket, and one without it the window."},
		{Name: "by", Type: caller, Help: selects},
		{Name: "timeZone", Type: zone, Help: selects},
		{Name: "shadow", Type: boolean, Help: selects},
	}}, 0, config.MaxQuotaLimits), Help: "Each item replaces the `max` of the limit with the same window, which must count by consumer, key or claim."},
	{Name: "concurrency", Type: list(&Type{Kind: Object, Name: "planConcurrency", Want: wantSlots, Short: planSlotsForm, expand: expandPlanSlots, Fields: []Field{
		{Name: "max", Type: slots.or(unlimited), Required: true, Help: "The plan's number of in-flight requests."},
		{Name: "by", Type: caller, Help: selects},
		{Name: "shadow", Type: boolean, Help: selects},
	}}, 0, config.MaxQuotaLimits), Help: "Each item replaces the `max` of a concurrency limit by consumer, key or claim."},
	{Name: "scopes", Type: scopes, Level: level8, Help: "Scopes that the plan's consumers have. An API's plans grant nothing to a product's consumers. Not on a route."},
	{Name: "keyLifetime", Type: keyLifetime.Type, Help: "Replaces the `keyLifetime` of the API or product. Not on a route."},
}}}

var units = integer(1, quota.MaxUnits)

var cost = &Type{Kind: Object, Name: "cost", Want: "a number of units, or a map with reserve and charge", Short: []*Type{integer(0, quota.MaxUnits)},
	expand: func(v source.Value) []source.Field {
		if spelledAs(v) == "0" {
			return []source.Field{} // see isFree
		}
		return scalarAs("reserve")(v)
	},
	Fields: []Field{
		{Name: "reserve", Type: &Type{Kind: Object, Name: "reserve", Want: "a number of units or a map", Short: []*Type{units}, expand: scalarAs("default"), Fields: []Field{
			{Name: "from", Type: list(pointer, 1, reader.MaxUnitsFrom), Help: "Where the request body states its size, such as `/max_tokens`. The largest number found is reserved."},
			{Name: "weight", Type: decimal(0, reader.MaxCostWeight), Default: "`1`", Help: "Multiplies the number at `from`."},
			{Name: "default", Type: units, Default: "`max` with `from`, otherwise `1`", Help: "The reservation if `from` finds no number."},
			{Name: "perByte", Type: decimal(0, reader.MaxPerByte), Default: "`0`", Help: "Further units per byte of the request body."},
			{Name: "max", Type: units, Help: "The largest reservation, which is also used for a body that can't be read. Required with `from`, `perByte` or `cost.models`."},
		}}, Default: "`1`", Help: "The units to take before the request is forwarded. Without `charge`, this is the cost."},
		{Name: "charge", Type: list(&Type{Kind: Object, Name: "charge", Want: "header:NAME, a JSON Pointer, or a map with from and weight",
			Short: []*Type{chargeSource}, expand: scalarAs("from"), Fields: []Field{
				{Name: "from", Type: list(chargeSource, 1, reader.MaxPointers), Required: true, Help: "Where the response body has the number. The last one found counts, and `*` as an index sums over a list."},
				{Name: "weight", Type: decimal(-reader.MaxCostWeight, reader.MaxCostWeight), Default: "`1`", Help: "Multiplies the number. A negative weight subtracts it."},
			}}, 1, reader.MaxSettlements), Help: "The actual cost, which replaces the reservation: a response header, or the sum of numbers in the response body."},
		{Name: "statuses", Type: statuses, Level: level8, Default: "the API's, or else all", Help: "Charge only the requests whose response has one of these statuses, in balances and in every limit that counts cost, apart from the targets' caps. 101 counts as `2xx`."},
		{Name: "includeUsage", Type: boolean, Default: "`false`", Help: "Make OpenAI-style streams report their usage, even if the client doesn't ask for it."},
		{Name: "models", Type: &Type{Kind: Object, Name: "models", Want: "a map with from and weights", Fields: []Field{
			{Name: "from", Type: pointer, Default: "`/model`", Help: "Where the request body names the model, for `weights` and the targets' `models`."},
			{Name: "weights", Type: &Type{Kind: Map, Elem: decimal(0, reader.MaxCostWeight), Min: 1, Max: reader.MaxModels, Want: "a map from model names to factors"},
				Help: "Multiplies the reservation and any charge from the body. Names may contain `*`."},
		}}, Help: "Price models differently."},
	}}

var chargeSource = &Type{Want: pointer.Want, Pattern: `(/|` + chargeHeader + `)[\s\S]*`}

// chargeHeader is the prefix of a charge that comes from a response header.
const chargeHeader = "header:"

// reservedKeys lists the keys that later releases will add, by Type.Name.
var reservedKeys = map[string][]string{
	"API": {"prepaid"},
}

// synonyms maps the lowercase words of other gateways to our keys, for suggestions.
var synonyms = map[string]string{
	"ratelimit": "limits", "ratelimits": "limits", "rate_limit": "limits", "rate-limit": "limits", "rate": "limits", "quota": "limits", "quotas": "limits",
	"upstream": "backend", "upstreams": "backend", "proxy": "backend", "target": "backend", "service": "backend", "servers": "backend",
	"host": "urls", "hosts": "urls", "path": "urls", "prefix": "urls", "basepath": "urls",
	"paths": "routes", "endpoints": "routes", "swagger": "openapi", "spec": "openapi", "name": "title",
	"authentication": "auth", "security": "auth", "apikey": "auth", "jwt": "auth", "hmac": "auth", "headers": "requestHeaders", "mock": "respond",
	"limit": "max", "window": "per", "period": "per", "statuscode": "status", "secret": "secretKey",
	"baseurl": "url", "base_url": "url", "api_base": "url", "api_key": "key", "pricing": "prices",
}
