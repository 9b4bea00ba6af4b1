package toast

import (
	"strconv"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// Description documents a plugin's fields. docs/plugins.md is generated from it, and a test checks it against
// the parser.
type Description struct {
	// Name is the plugin's name. Domain and Endpoint report the levels at which it can be set.
	Name             string
	Domain, Endpoint bool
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
	// Help is a Markdown sentence, with links relative to the docs directory.
	Help string
	// Fields describes the fields of an Object, or of each object in a List.
	Fields []Field
}

// FieldKind is the type of a field.
type FieldKind string

// Field types.
const (
	Text   FieldKind = "text"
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
	KeySet FieldKind = "object or text"
)

// Descriptions lists all plugins.
func Descriptions() []Description {
	var all []Description
	for _, pl := range plugins {
		d := descriptions[pl.name]
		d.Name, d.Domain, d.Endpoint = pl.name, pl.domain != nil, pl.endpoint != nil
		if d.As != "" {
			d.Fields = descriptions[d.As].Fields
		}
		all = append(all, d)
	}
	return all
}

const pemHelp = "PEM text with "

var descriptions = map[string]Description{
	config.PluginHTTPProxy: {Help: "Sends requests to the backend. Each domain needs this plugin. Fields that the plugin of an endpoint leaves out come from the domain; `url` and `targets` replace each other.", Fields: []Field{
		{Name: "url", Kind: Text, Required: true, Default: "targets", Help: "URL of the backend; the gateway puts its path in front of the path of the request"},
		{Name: "targets", Kind: List, Low: 1, High: config.MaxTargets, Help: "several different backends, in place of `url`", Fields: []Field{
			{Name: "url", Kind: Text, Required: true, Help: "URL of this backend"},
			{Name: "weight", Kind: Number, High: reader.MaxWeight, Default: "1", Help: "share of the requests, compared with the other targets; 0: no new requests"},
		}},
		{Name: "balance", Kind: Word, Words: []string{config.LeastRequests, config.RoundRobin, config.Hash}, Default: config.LeastRequests, Help: "rule that [selects a target](operate.md#backends) for each request"},
		{Name: "hashHeader", Kind: Text, Default: "client address", Help: "header whose value selects the target, if `balance` is `hash`"},
		{Name: "healthCheck", Kind: Object, Help: "checks each target; targets that fail get no requests of clients", Fields: []Field{
			{Name: "path", Kind: Text, Required: true, Help: "whole path of a GET request; a status from 200 to 399 passes. Leave it out with `grpc`"},
			{Name: "grpc", Kind: Boolean, Default: "false", Help: "asks the health service of gRPC (`grpc.health.v1.Health`) in place of a path; SERVING passes"},
			{Name: "service", Kind: Text, Default: "the whole server", Help: "service that the health service of gRPC is asked for"},
			{Name: "intervalSeconds", Kind: Number, Low: 1, High: reader.MaxCheckSeconds, Default: strconv.Itoa(int(config.DefaultCheckInterval.Seconds())), Help: "time between two checks"},
			{Name: "timeoutMillis", Kind: Number, Low: reader.MinCheckMillis, High: reader.MaxCheckMillis, Default: strconv.Itoa(int(config.DefaultCheckTimeout.Milliseconds())), Help: "time limit of a check"},
		}},
		{Name: "timeoutMillis", Kind: Number, Low: reader.MinTimeoutMillis, High: reader.MaxTimeoutMillis, Default: "`--upstream-timeout`", Help: "time until the backend sends response headers, before the client gets 50400. The limit also holds for a pause in the body"},
		{Name: "retries", Kind: Number, High: reader.MaxRetries, Default: "0", Help: "how often the gateway [sends a request again](operate.md#retries) that got no usable response"},
		{Name: "retryOn", Kind: List, Low: 1, Default: "502, 503, 504", Help: "HTTP statuses after which the gateway sends a request again"},
		{Name: "maxRequestBody", Kind: Number, Low: 1, High: reader.MaxRequestBody, Default: "`--max-request-body`", Help: "size of a request body in bytes; larger requests get 41300. The setting of the node also holds"},
		{Name: "protocol", Kind: Word, Words: []string{config.HTTP1, config.H2, config.H2C}, Default: config.HTTP1, Help: "what the backend speaks: HTTP/1.1, HTTP/2 over TLS, or HTTP/2 without TLS; [gRPC](operate.md#http2-and-grpc) needs one of the last two"},
		{Name: "hostHeader", Kind: Word, Words: []string{config.HostOfTarget, config.HostOfClient}, Default: config.HostOfTarget, Help: "host name in the header `Host` for the backend: that of its URL, or that of the client's request. TLS always uses that of the URL"},
		{Name: "rewriteRedirects", Kind: Boolean, Default: "true", Help: "whether the gateway [corrects the paths of redirects and cookies](publish.md#redirects-and-cookies)"},
		{Name: "caCertificate", Kind: Text, Default: "`--upstream-ca`", Help: pemHelp + "the CA certificates for https backends; no others are trusted"},
		{Name: "clientCertificate", Kind: Object, Help: "certificate of the gateway for https backends that ask for one", Fields: []Field{
			{Name: "certificate", Kind: Text, Required: true, Help: pemHelp + "the certificate, then those between it and its CA"},
			{Name: "key", Kind: Text, Required: true, Help: pemHelp + "the private key, without a passphrase; exports hide it"},
		}},
	}},
	config.PluginIPACL: {Help: "Admits or rejects clients by IP address. Rejected clients get 40300.", Fields: []Field{
		{Name: "isPermit", Kind: Boolean, Required: true, Help: "`true`: only clients in the list may send requests; `false`: only clients outside the list"},
		{Name: "ipList", Kind: List, Required: true, Low: 1, High: config.MaxIPs, Help: "addresses and subnets", Fields: []Field{
			{Name: "ip", Kind: Text, Required: true, Help: "an IPv4 or IPv6 address or subnet"},
		}},
	}},
	config.PluginMaintenance: {Help: "Answers all requests of the domain with one response. These requests count on no quota.", Fields: append([]Field{
		{Name: "isUse", Kind: Boolean, Required: true, Help: "`false`: the plugin has no effect, but stays in the document"},
	}, responseFields...)},
	config.PluginHMAC: {Help: "Admits requests with a [signature](clients.md#hmac-signatures). Others get 20001.", Fields: []Field{
		{Name: "secretKey", Kind: Text, Required: true, Help: "secret that the clients sign with; exports hide it"},
		{Name: "clockSkew", Kind: Number, Required: true, High: config.MaxClockSkew, Help: "seconds by which the timestamp of a request may differ from the clock of the node; 0: any timestamp is valid"},
		{Name: "singleUse", Kind: Boolean, Default: "false", Help: "whether each signature is valid only once in the cluster; needs a `clockSkew` above 0"},
	}},
	config.PluginJWT: {Help: "Admits requests with a valid [token](clients.md#jwt). Others get 20002, or 50302 if the node has never had the keys of the provider. If a [product](products.md) has `consumerClaim`, the token of a consumer also replaces the API key.", Fields: append(append([]Field{
		{Name: "secretKey", Kind: Text, Default: "keys of the provider", Help: "secret that the tokens are signed with (HS256); exports hide it"},
		{Name: "clockSkew", Kind: Number, High: config.MaxClockSkew, Default: "60, or 0 with `secretKey`", Help: "seconds by which a token may be used too early or too late"},
	}, providerFields...),
		Field{Name: "providers", Kind: List, Low: 1, High: reader.MaxProviders, Help: "several identity providers, in place of the four fields above. The claim `iss` selects one", Fields: requireFirst(providerFields)},
		Field{Name: "from", Kind: Text, Default: "`header:Authorization`", Help: "place of the token in the request: `header:NAME` or `cookie:NAME`"},
		Field{Name: "claimHeaders", Kind: Map, Help: "headers for the backend, each with the [claim](clients.md#claims-for-the-backend) that it contains. Clients cannot send these headers"},
		Field{Name: "scopeClaims", Kind: List, Low: 1, High: reader.MaxScopeClaims, Default: "`scope`, `scp`", Help: "claims with the [scopes](clients.md#public-endpoints-and-scopes) of a token, such as `permissions`, `roles` or `/realm_access/roles`"},
	)},
	config.PluginUsageQuota:         {Help: "Limits the requests of the whole domain. Further requests get 20004.", Fields: quotaFields},
	config.PluginEndpointUsageQuota: {Help: "Limits the requests of one endpoint.", As: config.PluginUsageQuota},
	config.PluginConcurrency: {Help: "Limits the requests that run [at the same time](quotas.md#calls-in-flight), at all nodes together. Further requests wait, or get 42901.", Fields: []Field{
		{Name: "limits", Kind: List, Required: true, Low: 1, High: config.MaxQuotaLimits, Help: "limits; they differ in `by` or `shadow`", Fields: limitFields},
		{Name: "onUnavailable", Kind: Word, Words: []string{"reject", "admit"}, Default: "reject", Help: "what happens to a request if the cluster cannot decide. An endpoint without the field follows its domain"},
	}},
	config.PluginUsageCost: {Help: "Sets how many units of each quota one request of the endpoint uses. Without the plugin, a request uses one unit. [Budgets](budgets.md) shows the fields together.", Fields: usageCostFields},
	config.PluginAPIKey: {Help: "Admits requests with the key of a [consumer](clients.md#api-keys) of the domain, or of a [product](products.md) that includes the domain. Others get 40100. The backend gets the ID of the consumer in `X-Consumer-Id`, but not the key.", Fields: []Field{
		{Name: "header", Kind: Text, Default: config.DefaultAPIKeyHeader, Help: "request header with the key"},
	}},
	config.PluginCORS: {Help: "Lets scripts on other websites use the API. The gateway answers preflight requests; those that ask for more than the lists allow get 40300.", Fields: []Field{
		{Name: "allowedOrigins", Kind: List, Required: true, Low: 1, Help: "websites, such as `https://app.example`, or `*`"},
		{Name: "allowedMethods", Kind: List, Default: "GET, HEAD, POST", Help: "methods, or `*`"},
		{Name: "allowedHeaders", Kind: List, Help: "request headers that a script may set, or `*`"},
		{Name: "exposedHeaders", Kind: List, Help: "response headers that a script may read, or `*`"},
		{Name: "maxCredentialsAge", Kind: Number, High: config.MaxCORSAge, Default: "0", Help: "seconds for which a browser may remember the answer to a preflight request"},
		{Name: "allowCredentials", Kind: Boolean, Default: "false", Help: "whether browsers may send cookies and credentials; then no list may have `*`"},
	}},
	config.PluginPreAPI: {Help: "Asks another server before each request. Status 200 lets the request pass; any other response goes to the client. Without a response, the client gets 20008.", Fields: []Field{
		{Name: "method", Kind: Text, Required: true, Help: "method of the request to that server"},
		{Name: "url", Kind: Text, Required: true, Help: "URL of the request, also with a query"},
		{Name: "timeoutMillis", Kind: Number, High: reader.MaxPreAPIMillis, Default: strconv.Itoa(int(config.DefaultPreAPITimeout.Milliseconds())), Help: "time limit for the response; 0 is the default"},
	}},
	config.PluginURIRewrite: {Help: "Changes the path that the backend gets. An endpoint with this plugin ignores that of the domain.", Fields: []Field{
		{Name: "uriPattern", Kind: Text, Required: true, Help: "regular expression for the whole path after the key; `{name}` matches a segment"},
		{Name: "rewriteUri", Kind: Text, Required: true, Help: "new path, in which `{name}` or `%1` inserts a group"},
	}},
	config.PluginHeader: {Help: "Sets headers, and replaces those of the same name. Only responses of the backend and of MOCK get them.", Fields: []Field{
		{Name: "requestHeaders", Kind: Map, Help: "headers for the backend"},
		{Name: "responseHeaders", Kind: Map, Help: "headers for the client"},
	}},
	config.PluginForwardAuth: {Help: "Asks another service before each request, for example a login. Any 2xx status lets the request pass; any other response goes to the client. Without a response in 5 seconds, the client gets 20008. An endpoint with this plugin ignores that of the domain.", Fields: []Field{
		{Name: "url", Kind: Text, Required: true, Help: "URL of the service, also with a query. Only `\"isUse\": false` needs none"},
		{Name: "passHeaders", Kind: List, High: reader.MaxPassHeaders, Help: "headers of a 2xx response that the backend gets. Clients cannot send these headers to any backend of the domain"},
		{Name: "isUse", Kind: Boolean, Default: "true", Help: "`false`: nobody is asked"},
	}},
	config.PluginValidate: {Help: "Checks requests against the document. Requests with a mistake get 40001, and no backend sees them. An endpoint with this plugin ignores that of the domain.", Fields: validateFields},
	config.PluginErrors: {Help: "Changes the status and the body of the errors that the gateway makes for the domain. Responses of backends stay.", Fields: []Field{
		{Name: "statuses", Kind: Map, Help: "HTTP statuses by [error code](errors.md#error-codes), 400 to 599"},
		{Name: "format", Kind: Word, Words: []string{config.ErrorsToast, config.ErrorsProblem}, Default: config.ErrorsToast, Help: "body of errors: that of the [TOAST gateway](errors.md#error-codes), or a problem document (RFC 9457)"},
		{Name: "body", Kind: JSON, Help: "your own body, in place of `format`"},
	}},
	config.PluginMock: {Help: "Answers the requests of an endpoint in place of the backend. Quotas and authentication apply.", Fields: responseFields},
}

// providerFields can be set on JWT itself or on each of its providers.
var providerFields = []Field{
	{Name: "issuer", Kind: Text, Default: "any", Help: "required value of the claim `iss`. Without `secretKey`, `jwksUrl` and `keys`, it is also the URL whose `/.well-known/openid-configuration` names the keys"},
	{Name: "audience", Kind: List, Low: 1, High: reader.MaxAudiences, Default: "any", Help: "values of `aud` that are for this API; a token needs one of them. If a token has no `aud`, its `client_id` counts"},
	{Name: "jwksUrl", Kind: Text, Default: "the issuer's", Help: "URL of the JWK set with the provider's keys"},
	{Name: "keys", Kind: KeySet, Help: "the provider's public keys: a JWK set, or a text in PEM"},
}

// requireFirst returns a copy of fields in which the first is required.
func requireFirst(fields []Field) []Field {
	first := fields[0]
	first.Required, first.Default = true, ""
	return append([]Field{first}, fields[1:]...)
}

// responseFields are shared by MAINTENANCE and MOCK.
var responseFields = []Field{
	{Name: "statusCode", Kind: Number, Required: true, Low: 200, High: 599, Help: "HTTP status of the response"},
	{Name: "headers", Kind: Map, Help: "headers of the response"},
	{Name: "body", Kind: Text, Help: "body of the response"},
}

// Fields shared by quota limits and concurrency limits.
var (
	byField         = Field{Name: "by", Kind: Text, Default: "all together", Help: "gives [each caller](quotas.md#a-quota-for-each-caller) a counter: `ip`, `consumer`, `label:NAME`, `header:NAME` or `claim:NAME`"}
	planClaimField  = Field{Name: "planClaim", Kind: Text, Default: "plan of the consumer", Help: "claim of the JWT with the name of the plan"}
	maxCallersField = Field{Name: "maxCallers", Kind: Number, Low: 1, High: quota.MaxMaxCallers, Default: strconv.Itoa(quota.DefaultMaxCallers), Help: "callers with a counter of their own; the others share one"}
	shadowField     = Field{Name: "shadow", Kind: Boolean, Default: "false", Help: "`true`: the condition counts, but refuses no request"}
)

var limitFields = []Field{
	{Name: "max", Kind: Number, Required: true, Low: 1, High: config.MaxInFlight, Help: "requests that may run at the same time"},
	{Name: "waitMillis", Kind: Number, High: config.MaxWaitMillis, Default: "0", Help: "time that a request may wait for a place before it gets 42901"},
	byField,
	{Name: "plans", Kind: Map, Help: "maximum of each plan, if `by` is `consumer` or `claim:NAME`; callers without a plan have `max`"},
	planClaimField, maxCallersField, shadowField,
}

var quotaFields = []Field{
	{Name: "usageQuotaBeans", Kind: List, Required: true, Low: 1, High: config.MaxQuotaLimits, Help: "conditions; they differ in window, `by` or `shadow`", Fields: []Field{
		{Name: "maxUsageQuota", Kind: Number, Required: true, Default: "meter", Low: 1, High: config.MaxQuota, Help: "requests in a window, or units with USAGE_COST"},
		{Name: "resetTimeSeconds", Kind: Number, Required: true, Default: "period", Low: 1, High: config.MaxResetSeconds, Help: "length of the window, which begins with a request"},
		{Name: "period", Kind: Object, Help: "calendar window, in place of `resetTimeSeconds`", Fields: []Field{
			{Name: "unit", Kind: Word, Required: true, Words: []string{"minute", "hour", "day", "week", "month"}, Help: "length; weeks begin on Monday"},
			{Name: "timeZone", Kind: Text, Required: true, Help: "IANA name, such as `Asia/Seoul`"},
		}},
		byField,
		{Name: "plans", Kind: Map, Help: "maximum of each plan, if `by` is `consumer` or `claim:NAME`; callers without a plan have `maxUsageQuota`"},
		planClaimField, maxCallersField, shadowField,
		{Name: "meter", Kind: Boolean, Default: "false", Help: "`true`: the condition only records usage, in windows of an hour or more, and has no maximum"},
		{Name: "alertPercent", Kind: List, High: quota.MaxAlerts, Help: "percentages of the maximum at which the window creates [an event](quotas.md#tell-clients-and-yourself)"},
		{Name: "regions", Kind: Map, Help: "weights of the regions that [share the units](regions.md), 1 to 1000, such as `{\"eu\": 2, \"us\": 1}`; needs `period`"},
		{Name: "atEnd", Kind: Word, Words: []string{config.AtEndAsk, config.AtEndRefuse}, Default: config.AtEndAsk, Help: "what a region does when it has no units left: it asks the other `regions` for more, or rejects requests immediately"},
	}},
	{Name: "onUnavailable", Kind: Word, Words: []string{"reject", "admit"}, Default: "reject", Help: "what happens to a request if the cluster cannot decide. An endpoint without the field follows its domain. If both have it, both must say `admit`"},
	{Name: "order", Kind: Word, Words: []string{config.OrderAfterAuthentication}, Help: "checks all conditions after authentication, not only those by `consumer`, label or claim"},
	{Name: "headers", Kind: Boolean, Default: "false", Help: "`true`: responses have the headers [`RateLimit-Policy` and `RateLimit`](quotas.md#tell-clients-and-yourself)"},
}

// ProductFields documents the fields of a product file, for docs/products.md.
var ProductFields = []Field{
	{Name: fieldProduct, Kind: Text, Required: true, Help: "key of the product, which no domain has"},
	{Name: "title", Kind: Text, Default: "the key", Help: "name for people"},
	{Name: "apis", Kind: List, Required: true, Low: 1, High: config.MaxProductAPIs, Help: "keys of domains; `*` stands for any text, and also takes later domains"},
	{Name: "quotas", Kind: List, High: config.MaxQuotaLimits, Help: "conditions with the fields of [`usageQuotaBeans`](plugins.md#usage_quota); they count the calls to all APIs together"},
	{Name: "concurrency", Kind: List, Low: 1, High: config.MaxQuotaLimits, Help: "limits with the fields of [`limits`](plugins.md#concurrency) for the calls to all APIs that run at the same time; also an object with `limits` and `onUnavailable`"},
	{Name: "consumerClaim", Kind: Object, Help: "claim that identifies a consumer [by token](#tokens-in-place-of-keys)", Fields: []Field{
		{Name: "issuer", Kind: Text, Required: true, Help: "value of `iss` in these tokens"},
		{Name: "claim", Kind: Text, Required: true, Help: "name of the claim, such as `client_id`, or a JSON Pointer"},
	}},
	{Name: "passLabels", Kind: List, High: config.MaxLabels, Help: "labels that backends get, in headers such as `X-Consumer-Label-Organisation`"},
}
