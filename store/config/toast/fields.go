package toast

import (
	"strconv"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// Description documents a plugin's fields. docs/reference/toast.md is generated from it, and a test checks it against
// the parser.
type Description struct {
	// Name is the plugin's name. API and Endpoint report the levels at which it can be set.
	Name          string
	API, Endpoint bool
	// Help describes what the plugin does.
	Help string
	// As names another plugin whose fields this one shares.
	As     string
	Fields []Field
}

// Field documents a field of a plugin or of a nested object.
type Field struct {
	Name     string
	Kind     FieldKind
	Required bool
	// Default is the default value, as JSON or in words. For a required field, it names the field that can be
	// set instead.
	Default string
	// Low and High bound a Number or the length of a List. A High of 0 means unbounded.
	Low, High int64
	// Words lists the allowed values of a Word.
	Words []string
	// Help is a Markdown sentence, with links relative to docs/reference.
	Help string
	// Fields describes the fields of an Object, or of each object in a List.
	Fields []Field
}

// FieldKind is the type of a field.
type FieldKind string

// Field types.
const (
	Text   FieldKind = "string"
	Number FieldKind = "number"
	// Fraction is a number with up to six decimal places.
	Fraction FieldKind = "decimal number"
	Boolean  FieldKind = "true or false"
	Word     FieldKind = "word"
	List     FieldKind = "list"
	Object   FieldKind = "object"
	// Map is an object with arbitrary keys.
	Map FieldKind = "map"
	// JSON is any value.
	JSON FieldKind = "JSON"
	// KeySet is a JWK set or a PEM string.
	KeySet FieldKind = "object or string"
)

// Descriptions lists all plugins.
func Descriptions() []Description {
	var all []Description
	for _, pl := range plugins {
		d := descriptions[pl.name]
		d.Name = pl.name
		d.API = pl.api != nil
		d.Endpoint = pl.endpoint != nil
		if d.As != "" {
			d.Fields = descriptions[d.As].Fields
		}
		all = append(all, d)
	}
	return all
}

const pemHelp = "PEM-encoded "

var descriptions = map[string]Description{
	config.PluginHTTPProxy: {
		Help: "Forwards requests to the backend, and is required on every API. On a route, " +
			"omitted fields are inherited from the API, except that `url` and `targets` replace each other.",
		Fields: []Field{
			{
				Name:     "url",
				Kind:     Text,
				Required: true,
				Default:  "targets",
				Help:     "the backend's URL, whose path is prepended to the request path",
			},
			{
				Name: "targets",
				Kind: List,
				Low:  1,
				High: config.MaxTargets,
				Help: "several backends to balance across, instead of `url`",
				Fields: []Field{
					{Name: "url", Kind: Text, Required: true, Help: "the target's URL"},
					{
						Name:    "weight",
						Kind:    Number,
						High:    reader.MaxWeight,
						Default: "1",
						Help:    "the target's relative share of requests; 0 sends it no new requests",
					},
				},
			},
			{
				Name:    "balance",
				Kind:    Word,
				Words:   []string{config.LeastRequests, config.RoundRobin, config.Hash},
				Default: config.LeastRequests,
				Help:    "the [load balancing](../guides/load-balancing.md) algorithm",
			},
			{Name: "hashHeader", Kind: Text, Default: "client address", Help: "the header to hash when `balance` is `hash`"},
			{
				Name: "healthCheck",
				Kind: Object,
				Help: "active health checks; targets that fail get no client requests",
				Fields: []Field{
					{
						Name:     "path",
						Kind:     Text,
						Required: true,
						Help:     "the full path to GET, where a status from 200 to 399 is healthy. Omit it with `grpc`",
					},
					{
						Name:    "grpc",
						Kind:    Boolean,
						Default: "false",
						Help:    "use the gRPC health service (`grpc.health.v1.Health`) instead of a path; SERVING is healthy",
					},
					{Name: "service", Kind: Text, Default: "the whole server", Help: "the service name to send in gRPC health checks"},
					{
						Name:    "intervalSeconds",
						Kind:    Number,
						Low:     1,
						High:    reader.MaxCheckSeconds,
						Default: strconv.Itoa(int(config.DefaultCheckInterval.Seconds())),
						Help:    "the time between checks",
					},
					{
						Name:    "timeoutMillis",
						Kind:    Number,
						Low:     reader.MinCheckMillis,
						High:    reader.MaxCheckMillis,
						Default: strconv.Itoa(int(config.DefaultCheckTimeout.Milliseconds())),
						Help:    "the timeout for each check",
					},
				},
			},
			{
				Name:    "timeoutMillis",
				Kind:    Number,
				Low:     reader.MinTimeoutMillis,
				High:    reader.MaxTimeoutMillis,
				Default: "`--upstream-timeout`",
				Help: "how long to wait for response headers, or during a stall in the body, " +
					"before failing with HTTP 504 (error 50400)",
			},
			{
				Name:    "retries",
				Kind:    Number,
				High:    reader.MaxRetries,
				Default: "0",
				Help:    "how many times to [retry](../guides/load-balancing.md) a request that got no usable response",
			},
			{Name: "retryOn", Kind: List, Low: 1, Default: "502, 503, 504", Help: "the HTTP statuses that trigger a retry"},
			{
				Name:    "maxRequestBody",
				Kind:    Number,
				Low:     1,
				High:    reader.MaxRequestBody,
				Default: "`--max-request-body`",
				Help: "the maximum request body size in bytes; larger requests get HTTP 413 (error 41300). " +
					"The node's limit also applies",
			},
			{
				Name:    "protocol",
				Kind:    Word,
				Words:   []string{config.HTTP1, config.H2, config.H2C},
				Default: config.HTTP1,
				Help: "the backend's protocol: HTTP/1.1, HTTP/2 over TLS or HTTP/2 without TLS. " +
					"[gRPC](../guides/grpc-websockets.md) needs HTTP/2",
			},
			{
				Name:    "hostHeader",
				Kind:    Word,
				Words:   []string{config.HostOfTarget, config.HostOfClient},
				Default: config.HostOfTarget,
				Help: "whether the backend's `Host` header comes from its URL or from the client's request. " +
					"TLS always uses the URL's host",
			},
			{
				Name:    "rewriteRedirects",
				Kind:    Boolean,
				Default: "true",
				Help:    "whether to rewrite the paths in redirects and cookies so that clients can use them",
			},
			{
				Name:    "caCertificate",
				Kind:    Text,
				Default: "`--upstream-ca`",
				Help:    pemHelp + "CA certificates for https backends; no others are trusted",
			},
			{
				Name: "clientCertificate",
				Kind: Object,
				Help: "the certificate to present to backends that use mutual TLS",
				Fields: []Field{
					{Name: "certificate", Kind: Text, Required: true, Help: pemHelp + "certificate, followed by any intermediates"},
					{Name: "key", Kind: Text, Required: true, Help: pemHelp + "private key without a passphrase; masked in exports"},
				},
			},
		},
	},
	config.PluginIPACL: {
		Help: "Allows or denies clients by IP address. Denied clients get HTTP 403 (error 40300).",
		Fields: []Field{
			{Name: "isPermit", Kind: Boolean, Required: true, Help: "`true` makes the list an allowlist, and `false` a denylist"},
			{Name: "ipList", Kind: List, Required: true, Low: 1, High: config.MaxIPs, Help: "addresses and subnets", Fields: []Field{
				{Name: "ip", Kind: Text, Required: true, Help: "an IPv4 or IPv6 address or subnet"},
			}},
		},
	},
	config.PluginMaintenance: {
		Help: "Returns a fixed response to every request. These requests don't count against any quota.",
		Fields: append([]Field{
			{Name: "isUse", Kind: Boolean, Required: true, Help: "`false` disables the plugin without removing it"},
		}, responseFields...),
	},
	config.PluginHMAC: {
		Help: "Requires an [HMAC signature](../guides/hmac.md), and rejects other requests with HTTP 401 (error 20001).",
		Fields: []Field{
			{Name: "secretKey", Kind: Text, Required: true, Help: "the signing key; masked in exports"},
			{
				Name:     "clockSkew",
				Kind:     Number,
				Required: true,
				High:     config.MaxClockSkew,
				Help:     "how many seconds a request's timestamp may differ from the node's clock; 0 accepts any well-formed timestamp",
			},
			{
				Name:    "singleUse",
				Kind:    Boolean,
				Default: "false",
				Help:    "accept each signature only once across the cluster; requires a `clockSkew` above 0",
			},
		},
	},
	config.PluginJWT: {
		Help: "Requires a valid [JWT](../guides/jwt.md), and rejects other requests with HTTP 401 (error 20002), " +
			"or with HTTP 503 (error 50302) if the node has never obtained the provider's keys. " +
			"For a [product](../guides/products.md) with `consumerClaim`, a consumer's token also replaces its API key.",
		Fields: append(append([]Field{
			{Name: "secretKey", Kind: Text, Default: "the provider's keys", Help: "the HS256 signing key; masked in exports"},
			{
				Name:    "clockSkew",
				Kind:    Number,
				High:    config.MaxClockSkew,
				Default: "60, or 0 with `secretKey`",
				Help:    "the leeway in seconds for `exp` and `nbf`",
			},
		}, providerFields...),
			Field{
				Name:   "providers",
				Kind:   List,
				Low:    1,
				High:   reader.MaxProviders,
				Help:   "several identity providers, selected by the `iss` claim, instead of the four fields above",
				Fields: requireFirst(providerFields),
			},
			Field{
				Name:    "from",
				Kind:    Text,
				Default: "`header:Authorization`",
				Help:    "where to find the token: `header:NAME` or `cookie:NAME`",
			},
			Field{
				Name: "claimHeaders",
				Kind: Map,
				Help: "maps headers for the backend to the claims that they carry. Clients cannot set these headers",
			},
			Field{
				Name:    "scopeClaims",
				Kind:    List,
				Low:     1,
				High:    reader.MaxScopeClaims,
				Default: "`scope`, `scp`",
				Help:    "the claims that hold a token's scopes, such as `permissions`, `roles` or `/realm_access/roles`",
			},
		),
	},
	config.PluginUsageQuota: {
		Help: "Sets [rate limits and quotas](../guides/rate-limits.md) for the whole API. " +
			"Requests over a limit get HTTP 403 (error 20004).",
		Fields: quotaFields,
	},
	config.PluginEndpointUsageQuota: {Help: "Sets rate limits and quotas for one route.", As: config.PluginUsageQuota},
	config.PluginConcurrency: {
		Help: "Limits [in-flight requests](../guides/concurrency.md) across the cluster. Requests over the limit wait, " +
			"or get HTTP 429 (error 42901).",
		Fields: []Field{
			{
				Name:     "limits",
				Kind:     List,
				Required: true,
				Low:      1,
				High:     config.MaxQuotaLimits,
				Help:     "the limits, which must differ in `by` or `shadow`",
				Fields:   limitFields,
			},
			{
				Name:    "onUnavailable",
				Kind:    Word,
				Words:   []string{"reject", "admit"},
				Default: "reject",
				Help:    "what to do with a request when the cluster cannot decide. A route inherits the API's value",
			},
		},
	},
	config.PluginUsageCost: {
		Help: "Sets how many quota units a request to this route consumes, instead of one. " +
			"See [Costs that the backend reports](../guides/costs.md).",
		Fields: usageCostFields,
	},
	config.PluginAPIKey: {
		Help: "Requires the [API key](../guides/api-keys.md) of a consumer of the API or of a product that includes it, " +
			"and rejects other requests with HTTP 401 (error 40100). The backend gets the consumer's ID in `X-Consumer-Id`, " +
			"but not the key.",
		Fields: []Field{
			{Name: "header", Kind: Text, Default: config.DefaultAPIKeyHeader, Help: "the request header that carries the key"},
		},
	},
	config.PluginCORS: {
		Help: "Lets web pages from other origins call the API. The gateway responds to preflight requests itself, " +
			"with HTTP 403 (error 40300) if they ask for more than the lists allow.",
		Fields: []Field{
			{Name: "allowedOrigins", Kind: List, Required: true, Low: 1, Help: "origins such as `https://app.example`, or `*`"},
			{Name: "allowedMethods", Kind: List, Default: "GET, HEAD, POST", Help: "methods, or `*`"},
			{Name: "allowedHeaders", Kind: List, Help: "request headers that a script may set, or `*`"},
			{Name: "exposedHeaders", Kind: List, Help: "response headers that a script may read, or `*`"},
			{
				Name:    "maxCredentialsAge",
				Kind:    Number,
				High:    config.MaxCORSAge,
				Default: "0",
				Help:    "how many seconds a browser may cache a preflight response",
			},
			{
				Name:    "allowCredentials",
				Kind:    Boolean,
				Default: "false",
				Help:    "whether browsers may send cookies and credentials; if so, no list may contain `*`",
			},
		},
	},
	config.PluginPreAPI: {
		Help: "Calls another server before each request. HTTP 200 admits the request, " +
			"and any other response is returned to the client. If the server doesn't respond, " +
			"the client gets HTTP 502 (error 20008).",
		Fields: []Field{
			{Name: "method", Kind: Text, Required: true, Help: "the method to call the server with"},
			{Name: "url", Kind: Text, Required: true, Help: "the URL to call, which may include a query"},
			{
				Name:    "timeoutMillis",
				Kind:    Number,
				High:    reader.MaxPreAPIMillis,
				Default: strconv.Itoa(int(config.DefaultPreAPITimeout.Milliseconds())),
				Help:    "the response timeout; 0 uses the default",
			},
		},
	},
	config.PluginURIRewrite: {
		Help: "Changes the path that the backend gets. On a route, it overrides the API-level plugin.",
		Fields: []Field{
			{
				Name:     "uriPattern",
				Kind:     Text,
				Required: true,
				Help:     "a regular expression for the whole path after the API's name, in which `{name}` matches a segment",
			},
			{Name: "rewriteUri", Kind: Text, Required: true, Help: "the new path, in which `{name}` or `%1` inserts a group"},
		},
	},
	config.PluginHeader: {
		Help: "Sets headers, replacing any with the same name. Response headers apply only to responses from the backend or MOCK.",
		Fields: []Field{
			{Name: "requestHeaders", Kind: Map, Help: "headers to send to the backend"},
			{Name: "responseHeaders", Kind: Map, Help: "headers to send to the client"},
		},
	},
	config.PluginForwardAuth: {
		Help: "Asks another service to authorize each request, like nginx's `auth_request`. " +
			"Any 2xx status admits the request, and any other response is returned to the client. " +
			"After 5 seconds without a response, the client gets HTTP 502 (error 20008). On a route, " +
			"it overrides the API-level plugin.",
		Fields: []Field{
			{
				Name:     "url",
				Kind:     Text,
				Required: true,
				Help:     "the service's URL, which may include a query. Optional with `\"isUse\": false`",
			},
			{
				Name: "passHeaders",
				Kind: List,
				High: reader.MaxPassHeaders,
				Help: "headers to copy from a 2xx response to the backend request. " +
					"Clients cannot send them to any of the API's backends",
			},
			{Name: "isUse", Kind: Boolean, Default: "true", Help: "`false` skips the check, for example on a login callback"},
		},
	},
	config.PluginValidate: {
		Help: "[Validates requests](../guides/validation.md) against the document, " +
			"and rejects invalid ones with HTTP 400 (error 40001). On a route, it overrides the API-level plugin.",
		Fields: validateFields,
	},
	config.PluginErrors: {
		Help: "Changes the status and body of the gateway's own errors. Backend responses are not affected.",
		Fields: []Field{
			{Name: "statuses", Kind: Map, Help: "maps [error codes](errors.md) to HTTP statuses from 400 to 599"},
			{
				Name:    "format",
				Kind:    Word,
				Words:   []string{config.ErrorsToast, config.ErrorsProblem},
				Default: config.ErrorsToast,
				Help:    "the error body: the [TOAST envelope](#error-codes) or a problem document (RFC 9457)",
			},
			{Name: "body", Kind: JSON, Help: "a custom body, instead of `format`"},
		},
	},
	config.PluginMock: {
		Help:   "Returns a fixed response instead of calling the backend. Quotas and authentication still apply.",
		Fields: responseFields,
	},
}

// providerFields can be set on JWT itself or on each of its providers.
var providerFields = []Field{
	{
		Name:    "issuer",
		Kind:    Text,
		Default: "any",
		Help: "the required `iss` claim. Without `secretKey`, `jwksUrl` or `keys`, " +
			"the keys are discovered at this URL's `/.well-known/openid-configuration`",
	},
	{
		Name:    "audience",
		Kind:    List,
		Low:     1,
		High:    reader.MaxAudiences,
		Default: "any",
		Help:    "the accepted `aud` values, of which a token needs one. A token without `aud` is matched by its `client_id`",
	},
	{Name: "jwksUrl", Kind: Text, Default: "discovered from the issuer", Help: "the URL of the provider's JWK set"},
	{Name: "keys", Kind: KeySet, Help: "the provider's public keys, as a JWK set or a PEM string"},
}

// requireFirst returns a copy of fields in which the first is required.
func requireFirst(fields []Field) []Field {
	first := fields[0]
	first.Required, first.Default = true, ""
	return append([]Field{first}, fields[1:]...)
}

// responseFields are shared by MAINTENANCE and MOCK.
var responseFields = []Field{
	{Name: "statusCode", Kind: Number, Required: true, Low: 200, High: 599, Help: "the response status"},
	{Name: "headers", Kind: Map, Help: "the response headers"},
	{Name: "body", Kind: Text, Help: "the response body"},
}

// Fields shared by quota limits and concurrency limits.
var (
	byField = Field{
		Name:    "by",
		Kind:    Text,
		Default: "one shared counter",
		Help:    "counts per caller: `ip`, `consumer`, `label:NAME`, `header:NAME` or `claim:NAME`",
	}
	planClaimField = Field{
		Name:    "planClaim",
		Kind:    Text,
		Default: "the consumer's plan",
		Help:    "the JWT claim that names the plan",
	}
	maxCallersField = Field{
		Name:    "maxCallers",
		Kind:    Number,
		Low:     1,
		High:    quota.MaxMaxCallers,
		Default: strconv.Itoa(quota.DefaultMaxCallers),
		Help: "how many callers get their own counter; the rest share one. For a limit by consumer, " +
			"the default value stands for the highest one",
	}
	shadowField = Field{Name: "shadow", Kind: Boolean, Default: "false", Help: "count requests without rejecting any"}
)

var limitFields = []Field{
	{
		Name:     "max",
		Kind:     Number,
		Required: true,
		Low:      1,
		High:     config.MaxInFlight,
		Help:     "the maximum number of in-flight requests",
	},
	{
		Name:    "waitMillis",
		Kind:    Number,
		High:    config.MaxWaitMillis,
		Default: "0",
		Help:    "how long a request may wait for a slot",
	},
	byField,
	{
		Name: "plans",
		Kind: Map,
		Help: "the limit per plan, if `by` is `consumer` or `claim:NAME`; callers without a plan get `max`",
	},
	planClaimField, maxCallersField, shadowField,
}

var quotaFields = []Field{
	{
		Name:     "usageQuotaBeans",
		Kind:     List,
		Required: true,
		Low:      1,
		High:     config.MaxQuotaLimits,
		Help:     "the limits, which must differ in window, `by` or `shadow`",
		Fields: []Field{
			{
				Name:     "maxUsageQuota",
				Kind:     Number,
				Required: true,
				Default:  "meter",
				Low:      1,
				High:     config.MaxQuota,
				Help:     "requests per window, or units with USAGE_COST",
			},
			{
				Name:     "resetTimeSeconds",
				Kind:     Number,
				Required: true,
				Default:  "period",
				Low:      1,
				High:     config.MaxResetSeconds,
				Help:     "the length of the window, which opens with the first request",
			},
			{Name: "period", Kind: Object, Help: "a calendar window, instead of `resetTimeSeconds`", Fields: []Field{
				{
					Name:     "unit",
					Kind:     Word,
					Required: true,
					Words:    []string{"minute", "hour", "day", "week", "month"},
					Help:     "the window's length; weeks begin on Monday",
				},
				{Name: "timeZone", Kind: Text, Required: true, Help: "an IANA name, such as `Asia/Seoul`"},
			}},
			byField,
			{
				Name: "plans",
				Kind: Map,
				Help: "the limit per plan, if `by` is `consumer` or `claim:NAME`; callers without a plan get `maxUsageQuota`",
			},
			planClaimField, maxCallersField, shadowField,
			{
				Name:    "meter",
				Kind:    Boolean,
				Default: "false",
				Help:    "only record usage, without a limit; needs a window of at least an hour",
			},
			{
				Name: "alertPercent",
				Kind: List,
				High: quota.MaxAlerts,
				Help: "percentages of the limit that trigger an [event](../operations/monitoring.md)",
			},
			{
				Name: "regions",
				Kind: Map,
				Help: "the [regions](../operations/regions.md) that share the quota, with weights from 1 to 1000, " +
					"such as `{\"eu\": 2, \"us\": 1}`; requires `period`",
			},
			{
				Name:    "atEnd",
				Kind:    Word,
				Words:   []string{config.AtEndAsk, config.AtEndRefuse},
				Default: config.AtEndAsk,
				Help:    "whether a region that has used its share asks the others for more, or rejects requests immediately",
			},
		},
	},
	{
		Name:    "onUnavailable",
		Kind:    Word,
		Words:   []string{"reject", "admit"},
		Default: "reject",
		Help: "what to do with a request when the cluster cannot decide. A route inherits the API's value; " +
			"if both set it, both must say `admit`",
	},
	{
		Name:  "order",
		Kind:  Word,
		Words: []string{config.OrderAfterAuthentication},
		Help:  "checks all limits after authentication, not only those by consumer, label or claim",
	},
	{Name: "headers", Kind: Boolean, Default: "false", Help: "send the `RateLimit-Policy` and `RateLimit` headers"},
}

// ProductFields documents the fields of a product file, for docs/reference/toast.md.
var ProductFields = []Field{
	{Name: fieldProduct, Kind: Text, Required: true, Help: "the product's name, which must differ from every API's"},
	{Name: "title", Kind: Text, Default: "the name", Help: "the display name"},
	{
		Name:     "apis",
		Kind:     List,
		Required: true,
		Low:      1,
		High:     config.MaxTOASTProductAPIs,
		Help:     "API names, in which `*` is a wildcard that also matches APIs added later",
	},
	{
		Name: "quotas",
		Kind: List,
		High: config.MaxQuotaLimits,
		Help: "limits across all of the product's APIs, with the fields of [`usageQuotaBeans`](#usage_quota)",
	},
	{
		Name: "concurrency",
		Kind: List,
		Low:  1,
		High: config.MaxQuotaLimits,
		Help: "concurrency limits across all of the product's APIs, with the fields of [`limits`](#concurrency); " +
			"can also be an object with `limits` and `onUnavailable`",
	},
	{Name: "consumerClaim", Kind: Object, Help: "identifies consumers by a JWT claim as well as by API key", Fields: []Field{
		{Name: "issuer", Kind: Text, Required: true, Help: "the tokens' `iss` claim"},
		{Name: "claim", Kind: Text, Required: true, Help: "a claim name such as `client_id`, or a JSON Pointer"},
	}},
	{
		Name: "passLabels",
		Kind: List,
		High: config.MaxLabels,
		Help: "labels to send to backends, in headers such as `X-Consumer-Label-Organisation`",
	},
}
