package config

import (
	"cmp"
	"encoding/json"
	"net/url"
	"strings"
	"time"
)

// API is the validated configuration of one API. It is read-only once a reader has returned it.
type API struct {
	// Key identifies the API. Unless OnlyPublicURLs is set, every node serves the API at /{key}.
	Key string
	// Name is used only for display.
	Name string
	// Schemes lists the schemes that clients may use: "http", "https" or both, in that order.
	Schemes []string
	// HTTPSOnly rejects plain HTTP even on a node that doesn't enforce Schemes.
	HTTPSOnly bool `json:",omitempty"`
	// PublicURLs lists where the API is served in addition to /{key}. No two of them have the same host and
	// path.
	PublicURLs []PublicURL
	// OnlyPublicURLs means that the API is not served at /{key}.
	OnlyPublicURLs bool `json:",omitempty"`
	// RequireSlash makes the API's URLs, including /{key}, match only if a slash follows their path.
	RequireSlash bool `json:",omitempty"`
	// AllowEncodedSlashes accepts %2F within a path segment, unless decoding it would lead to another endpoint or API.
	AllowEncodedSlashes bool `json:",omitempty"`
	// GuardRoutes keeps requests from reaching a wider endpoint by respelling a narrower one. A GET endpoint
	// also serves HEAD, a trailing slash is ignored, and a path is rejected if it would be routed differently
	// without regard to letter case, ; parameters and repeated slashes. /{key} also matches if it is percent-encoded.
	GuardRoutes bool `json:",omitempty"`
	// VerbatimPath sends the backend the rest of the path exactly as the client sent it. Otherwise, an empty
	// rest becomes a slash.
	VerbatimPath bool `json:",omitempty"`
	// UsagePath, if set, is the path at which customers can read their own usage.
	UsagePath string `json:",omitempty"`
	// KeyLifetime applies to the new keys of the API's or product's own consumers.
	KeyLifetime KeyLifetime `json:",omitzero"`
	// Grants holds the scopes of the API's or product's own consumers.
	Grants Grants `json:",omitzero"`
	// IsNative is true for the native format, whose APIs get the X-Consumer-Plan and X-Should-Retry headers.
	IsNative bool `json:"-"`
	// Plugins apply to every endpoint.
	Plugins APIPlugins
	// Endpoints is sorted by pattern, then method.
	Endpoints []Endpoint
	// Limits is set if this is a rate limit service configuration rather than an API. Of the fields above, only
	// Key and Name are then set.
	Limits *RateLimitConfig `json:",omitempty"`
	// Product is set if this is a product rather than an API.
	Product *Product `json:",omitempty"`
	// Schemas holds the JSON Schemas (draft 2020-12) that the Contracts use. They refer to each other by index,
	// as in "#/$defs/3".
	Schemas []string `json:",omitempty"`
	// Secrets lists the names of the secrets that the API refers to, sorted. See WithSecrets.
	Secrets []string `json:",omitempty"`
}

// AnyMethod is the Method of an endpoint that serves every method except CONNECT and TRACE.
const AnyMethod = ""

// Endpoint is a path pattern with one HTTP method, or with all of them.
type Endpoint struct {
	// Method is one of GET POST PUT DELETE HEAD PATCH OPTIONS, or AnyMethod.
	Method string
	// Pattern is the Ant-style pattern that the path after /{key} must match.
	Pattern string
	// Route names the group of endpoints that share this one's counters. They all have the same limits. If it
	// is empty, the endpoint is counted under its own ID.
	Route string `json:",omitempty"`
	// Closed rejects the endpoint's requests as if it didn't exist, instead of leaving them to a wider endpoint.
	Closed bool `json:",omitempty"`
	// ExtendsCatchAll is set under API.AllowEncodedSlashes if the endpoint only adds restrictions to an implicit
	// catch-all. Its requests then gain nothing if a backend reads their path as one of the catch-all's.
	ExtendsCatchAll bool `json:",omitempty"`
	// Free exempts the endpoint from the quotas of its API and of products, though not from concurrency limits.
	// A free endpoint has no quota itself.
	Free bool `json:",omitempty"`
	// ShowsUsage marks the endpoint that the proxy adds for a UsagePath. Readers never set it.
	ShowsUsage bool `json:",omitempty"`
	// RateLimitHeaders, if set, turns the RateLimit headers on or off for all limits that apply, including
	// those of products. Otherwise UsageQuota.Headers decides.
	RateLimitHeaders *bool `json:",omitempty"`
	// Plugins apply only to this endpoint.
	Plugins EndpointPlugins
	// Access lists the required credentials. If it is nil, the API's plugins decide.
	Access *Access `json:",omitempty"`
	// Contract describes valid requests. It is nil unless VALIDATE applies to the endpoint.
	Contract *Contract `json:",omitempty"`
}

// ID returns the name that identifies the endpoint in reports and metrics, such as "GET /x/**". For AnyMethod,
// it is just the pattern.
func (e *Endpoint) ID() string {
	if e.Method == AnyMethod {
		return e.Pattern
	}
	return e.Method + " " + e.Pattern
}

// SplitEndpointID is the inverse of Endpoint.ID.
func SplitEndpointID(id string) (method, pattern string) {
	if strings.HasPrefix(id, "/") {
		return AnyMethod, id
	}
	method, pattern, _ = strings.Cut(id, " ")
	return method, pattern
}

// RouteID returns the name that identifies the endpoint in counters and usage records.
func (e *Endpoint) RouteID() string { return cmp.Or(e.Route, e.ID()) }

// APIPlugins holds the API-level plugins. A nil plugin is not configured.
type APIPlugins struct {
	HTTPProxy   *HTTPProxy
	IPACL       *IPACL
	Maintenance *Maintenance
	HMAC        *HMAC
	JWT         *JWT
	APIKey      *APIKey
	UsageQuota  *UsageQuota
	CORS        *CORS
	URIRewrite  *URIRewrite
	Errors      *Errors
	ForwardAuth *ForwardAuth
	Validate    *Validate
	Concurrency *Concurrency
	LLM         *LLM `json:",omitempty"`
}

// EndpointPlugins holds an endpoint's plugins. A nil plugin is not configured.
type EndpointPlugins struct {
	// HTTPProxy is the API-level configuration with the endpoint's overrides applied.
	HTTPProxy   *HTTPProxy
	UsageQuota  *UsageQuota // ENDPOINT_USAGE_QUOTA
	UsageCost   *UsageCost
	PreAPI      *PreAPI
	URIRewrite  *URIRewrite
	Header      *Header
	Mock        *Mock
	ForwardAuth *ForwardAuth
	Validate    *Validate
	Concurrency *Concurrency
	MCP         *MCP `json:",omitempty"`
}

// IPACL configures the IPACL plugin, which filters clients by IP address.
type IPACL struct {
	// Allow makes IPList an allowlist. Otherwise it is a denylist.
	Allow  bool   `json:"isPermit"`
	IPList []IPIn `json:"ipList"`
}

// IPIn is one address ("192.0.2.1") or subnet ("192.0.2.0/24"), IPv4 or IPv6.
type IPIn struct {
	IP string `json:"ip"`
}

// Maintenance configures the MAINTENANCE plugin, which returns a fixed response to every request.
type Maintenance struct {
	// Enabled enables the plugin.
	Enabled bool `json:"isUse"`
	Response
}

// Response is a fixed response that the gateway returns without contacting a backend.
type Response struct {
	// StatusCode ranges from 200 to 599.
	StatusCode int               `json:"statusCode"`
	Headers    map[string]string `json:"headers"`
	Body       string            `json:"body"`
}

// CORS configures the CORS plugin, which handles preflight requests and adds CORS response headers.
type CORS struct {
	AllowedOrigins []string `json:"allowedOrigins"`
	AllowedMethods []string `json:"allowedMethods"`
	AllowedHeaders []string `json:"allowedHeaders"`
	ExposedHeaders []string `json:"exposedHeaders"`
	// KeepExposed also exposes the headers that the response itself lists. Only the native format sets it.
	KeepExposed bool `json:"-"`
	// MaxCredentialsAge sets Access-Control-Max-Age in seconds, up to 86400.
	MaxCredentialsAge int64 `json:"maxCredentialsAge"`
	AllowCredentials  bool  `json:"allowCredentials"`
}

// PreAPI configures the PRE_API plugin, which consults another server before forwarding a request.
type PreAPI struct {
	Method string `json:"method"`
	URL    string `json:"url"`
	// TimeoutMillis defaults to DefaultPreAPITimeout.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
}

// URIRewrite configures the URI_REWRITE plugin, which changes the path sent to the backend. As in the TOAST
// gateway, a rewrite with invalid syntax can be deployed, but requests then fail with error 20005 or 20006.
type URIRewrite struct {
	URIPattern string `json:"uriPattern"`
	RewriteURI string `json:"rewriteUri"`
}

// Header configures the HEADER plugin, which sets headers and overwrites existing values.
type Header struct {
	RequestHeaders  map[string]string `json:"requestHeaders"`
	ResponseHeaders map[string]string `json:"responseHeaders"`
	// RequestEdits and ResponseEdits cover the headers that are not simply set. A name never has both a value
	// and an edit.
	RequestEdits  map[string]HeaderEdit `json:"requestEdits,omitempty"`
	ResponseEdits map[string]HeaderEdit `json:"responseEdits,omitempty"`
}

// HeaderEdit removes a header, or sets it depending on whether the message has it. The zero value does nothing.
type HeaderEdit struct {
	// Remove excludes the other fields. In a request, it only affects the header that the client sent.
	Remove    bool    `json:"remove,omitempty"`
	IfAbsent  *string `json:"ifAbsent,omitempty"`
	IfPresent *string `json:"ifPresent,omitempty"`
}

// Mock configures the MOCK plugin, which returns a fixed response for an endpoint.
type Mock struct {
	Response
}

// Plugin names, as they appear in documents.
const (
	PluginHTTPProxy          = "HTTP_PROXY"
	PluginIPACL              = "IPACL"
	PluginMaintenance        = "MAINTENANCE"
	PluginHMAC               = "HMAC"
	PluginJWT                = "JWT"
	PluginUsageQuota         = "USAGE_QUOTA"
	PluginCORS               = "CORS"
	PluginEndpointUsageQuota = "ENDPOINT_USAGE_QUOTA"
	PluginPreAPI             = "PRE_API"
	PluginURIRewrite         = "URI_REWRITE"
	PluginHeader             = "HEADER"
	PluginMock               = "MOCK"
	PluginAPIKey             = "API_KEY"
	PluginUsageCost          = "USAGE_COST"
	PluginErrors             = "ERRORS"
	PluginForwardAuth        = "FORWARD_AUTH"
	PluginValidate           = "VALIDATE"
	PluginConcurrency        = "CONCURRENCY"
)

// DefaultPreAPITimeout is the timeout of a PRE_API request without timeoutMillis.
const DefaultPreAPITimeout = 5 * time.Second

// Errors configures the ERRORS plugin, which customizes the gateway's error responses for an API.
type Errors struct {
	// Statuses overrides the HTTP status (400 to 599) of individual error codes.
	Statuses map[int]int `json:"statuses,omitempty"`
	// Format is ErrorsToast (the default) or ErrorsProblem.
	Format string `json:"format,omitempty"`
	// Body, if set, is a JSON template that replaces Format. Its strings may contain the names in ErrorValues
	// as {placeholders}.
	Body json.RawMessage `json:"body,omitempty"`
}

// Values of Errors.Format.
const (
	ErrorsToast   = "toast"
	ErrorsProblem = "problem" // RFC 9457
)

// ErrorValues lists the placeholders that Errors.Body may use.
var ErrorValues = []string{"code", "status", "message", "requestId", "retryAfter"}

// Example returns a sample request and its destination, such as "GET /shop/items →
// http://10.0.0.5:8080/v1/items", so that users can check the backend path after an import. It returns "" if no
// endpoint uses a backend.
func (a *API) Example() string {
	var found *Endpoint
	for i := range a.Endpoints {
		e := &a.Endpoints[i]
		if e.Plugins.Mock == nil && !e.Closed && (found == nil || a.rank(e) < a.rank(found)) {
			found = e
		}
	}
	if found == nil {
		return ""
	}

	baseURL := "/" + a.Key
	if a.PublicURLs != nil {
		baseURL = strings.TrimSuffix(a.PublicURLs[0].String(), "/")
	}
	if a.Plugins.LLM != nil {
		return a.Plugins.HTTPProxy.Targets[0].example(baseURL)
	}

	backendURL := strings.TrimRight(a.Proxy(found).Servers()[0].URL, "/")
	example := cmp.Or(found.Method, "GET") + " " + baseURL + found.Pattern + " → " + backendURL + found.Pattern
	if a.rewrites(found) {
		example += ", unless " + PluginURIRewrite + " changes the path"
	}
	return example
}

// rank scores how good an example the endpoint would make. Lower is better.
func (a *API) rank(e *Endpoint) (rank int) {
	// Each drawback outweighs all of the ones before it.
	if e.Method != "GET" && e.Method != AnyMethod {
		rank++
	}
	if strings.ContainsAny(e.Pattern, "{*?") {
		rank += 2
	}
	if a.rewrites(e) {
		rank += 4
	}
	return rank
}

func (a *API) rewrites(e *Endpoint) bool {
	return a.Plugins.URIRewrite != nil || e.Plugins.URIRewrite != nil
}

const (
	// MaxPublicURLs is the maximum number of public URLs per API.
	MaxPublicURLs = 32
	// MaxPublicURLBytes limits the stored length of each one.
	MaxPublicURLBytes = 1024
)

// PublicURL is a URL prefix under which clients reach an API.
type PublicURL struct {
	// Scheme is http or https, or empty if Host is. It is used only for display.
	Scheme string
	// Host is a lowercase ASCII host name without a port. Its first label may be *, which matches any single
	// label. If Host is empty, the URL applies to every host.
	Host string
	// Path is decoded, and has a slash before each segment. It is empty if the API occupies the entire host.
	Path string
}

// String returns the URL in its stored form.
func (u PublicURL) String() string {
	if u.Host == "" {
		return u.Location()
	}
	return u.Scheme + "://" + u.Location()
}

// Location returns the URL without its scheme. It starts with a slash if there is no host.
func (u PublicURL) Location() string {
	return cmp.Or(u.Host+(&url.URL{Path: u.Path}).EscapedPath(), "/")
}

// LocationOf strips the scheme from a stored public URL. No two live APIs may share the result.
func LocationOf(stored string) string {
	if strings.HasPrefix(stored, "/") {
		return stored
	}
	_, location, _ := strings.Cut(stored, "://")
	return location
}
