package config

import (
	"encoding/json"
	"net/url"
	"strings"
	"time"
)

// Domain is one published API as a Swagger document configures it, checked
// and typed. It is read-only once Parse has returned it.
type Domain struct {
	// Key is the first path segment of the domain's URL on every node.
	Key string
	// Name is for people; it decides nothing.
	Name string
	// Schemes are "http", "https" or both, in this order: what clients use to
	// reach the domain.
	Schemes []string
	// PublicURLs are where clients find the domain beside /{key}. No two have the same host
	// and path.
	PublicURLs []PublicURL
	// Plugins act on every endpoint of the domain.
	Plugins DomainPlugins
	// Endpoints is sorted by pattern, then method.
	Endpoints []Endpoint
	// Limits is set for a domain of the rate limit service, which is no API and has nothing
	// of the above but Key and Name.
	Limits *RateLimitConfig `json:",omitempty"`
	// Product is set for a product, which is no API either.
	Product *Product `json:",omitempty"`
	// Schemas are those of the Contracts, as JSON Schemas of draft 2020-12. They refer to each
	// other as "#/$defs/3".
	Schemas []string `json:",omitempty"`
}

// Endpoint is one HTTP method of one path pattern of a domain.
type Endpoint struct {
	// Method is one of GET POST PUT DELETE HEAD PATCH OPTIONS.
	Method string
	// Pattern is the AntPattern the path after /{domainKey} is matched against.
	Pattern string
	// Plugins act on this endpoint alone.
	Plugins EndpointPlugins
	// Access says which credentials are needed; nil: those of the domain's plugins.
	Access *Access `json:",omitempty"`
	// Contract says which requests are right; nil: VALIDATE does not act here.
	Contract *Contract `json:",omitempty"`
}

// ID is the endpoint's name in quota conditions, read-outs and metrics,
// such as "GET /x/**".
func (e *Endpoint) ID() string { return e.Method + " " + e.Pattern }

// DomainPlugins holds a domain's plugins; a nil one is not configured.
type DomainPlugins struct {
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
}

// EndpointPlugins holds an endpoint's plugins; a nil one is not configured.
type EndpointPlugins struct {
	// HTTPProxy is the domain's with what the endpoint says otherwise.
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
}

// IPACL admits or refuses clients by address (plugin IPACL).
type IPACL struct {
	// IsPermit true admits only the listed addresses, false all but them.
	IsPermit bool   `json:"isPermit"`
	IPList   []IPIn `json:"ipList"`
}

// IPIn is one address ("192.0.2.1") or subnet ("192.0.2.0/24"), IPv4 or IPv6.
type IPIn struct {
	IP string `json:"ip"`
}

// Maintenance answers every call of the domain by itself (plugin MAINTENANCE).
type Maintenance struct {
	// IsUse false keeps the setting without acting on it.
	IsUse bool `json:"isUse"`
	Response
}

// Response is an answer the gateway gives by itself.
type Response struct {
	// StatusCode is 200 to 599.
	StatusCode int               `json:"statusCode"`
	Headers    map[string]string `json:"headers"`
	Body       string            `json:"body"`
}

// CORS answers preflights and marks responses (plugin CORS).
type CORS struct {
	AllowedOrigins []string `json:"allowedOrigins"`
	AllowedMethods []string `json:"allowedMethods"`
	AllowedHeaders []string `json:"allowedHeaders"`
	ExposedHeaders []string `json:"exposedHeaders"`
	// MaxCredentialsAge in seconds, 0 to 86400: Access-Control-Max-Age.
	MaxCredentialsAge int64 `json:"maxCredentialsAge"`
	AllowCredentials  bool  `json:"allowCredentials"`
}

// PreAPI is asked before the backend (plugin PRE_API).
type PreAPI struct {
	Method string `json:"method"`
	URL    string `json:"url"`
	// TimeoutMillis bounds the call; 0 means DefaultPreAPITimeout. Ours.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
}

// URIRewrite changes the path sent to the backend (plugin
// URI_REWRITE). Its syntax is checked when called: the TOAST gateway answers
// 20005 and 20006 from a deployed domain.
type URIRewrite struct {
	URIPattern string `json:"uriPattern"`
	RewriteURI string `json:"rewriteUri"`
}

// Header sets headers, overwriting what is there (plugin HEADER).
type Header struct {
	RequestHeaders  map[string]string `json:"requestHeaders"`
	ResponseHeaders map[string]string `json:"responseHeaders"`
}

// Mock answers an endpoint's calls by itself (plugin MOCK).
type Mock struct {
	Response
}

// The plugins, by the names that documents give them.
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

// DefaultPreAPITimeout bounds a PRE_API call that sets no timeoutMillis.
const DefaultPreAPITimeout = 5 * time.Second

// Errors says how clients get the errors that the gateway makes for a domain (plugin
// ERRORS). Ours.
type Errors struct {
	// Statuses are HTTP statuses by error code, 400 to 599. A code without one has its
	// usual status.
	Statuses map[int]int `json:"statuses,omitempty"`
	// Format is ErrorsToast or ErrorsProblem; empty means the first.
	Format string `json:"format,omitempty"`
	// Body is a JSON value in place of the body of Format; nil: there is none. In its
	// texts, the names of ErrorValues in braces stand for values of the error.
	Body json.RawMessage `json:"body,omitempty"`
}

// Values of Errors.Format.
const (
	ErrorsToast   = "toast"
	ErrorsProblem = "problem" // RFC 9457
)

// ErrorValues are the names that Errors.Body can have in braces.
var ErrorValues = []string{"code", "status", "message", "requestId", "retryAfter"}

// Example is one call with where it goes, such as
// "GET /shop/items → http://10.0.0.5:8080/v1/items": whoever imports a document sees
// whether the path at the backend is the right one. It is empty where no call
// goes there.
func (d *Domain) Example() string {
	var found *Endpoint
	for i := range d.Endpoints {
		e := &d.Endpoints[i]
		if e.Plugins.Mock == nil && (found == nil || d.rank(e) < d.rank(found)) {
			found = e
		}
	}
	if found == nil {
		return ""
	}
	here := "/" + d.Key
	if d.PublicURLs != nil {
		here = d.PublicURLs[0].String()
	}
	example := found.Method + " " + here + found.Pattern + " → " + strings.TrimRight(d.Proxy(found).Servers()[0].URL, "/") + found.Pattern
	if d.rewrites(found) {
		example += ", unless " + PluginURIRewrite + " changes the path"
	}
	return example
}

// rank is lower for an endpoint that makes a better example.
func (d *Domain) rank(e *Endpoint) (rank int) {
	for i, worse := range []bool{e.Method != "GET", strings.ContainsAny(e.Pattern, "{*?"), d.rewrites(e)} {
		if worse {
			rank |= 1 << i
		}
	}
	return rank
}

func (d *Domain) rewrites(e *Endpoint) bool {
	return d.Plugins.URIRewrite != nil || e.Plugins.URIRewrite != nil
}

const (
	// MaxPublicURLs bounds the public URLs of one domain.
	MaxPublicURLs = 32
	// MaxPublicURLBytes bounds each of them as it is stored.
	MaxPublicURLBytes = 1024
)

// PublicURL is where clients find an API: requests to every URL that begins with it go to
// the domain.
type PublicURL struct {
	// Scheme is http or https. It is for people: it decides nothing.
	Scheme string
	// Host is a name in ASCII and lower case, without a port. Its first label may be *,
	// which stands for any one label.
	Host string
	// Path is decoded, with a slash in front of each segment; "" for the whole host.
	Path string
}

// String is the URL as it is stored.
func (u PublicURL) String() string { return u.Scheme + "://" + u.Location() }

// Location is the URL without its scheme.
func (u PublicURL) Location() string { return u.Host + (&url.URL{Path: u.Path}).EscapedPath() }

// LocationOf is what two domains cannot both have: a public URL, as it is stored, without its
// scheme.
func LocationOf(stored string) string {
	_, location, _ := strings.Cut(stored, "://")
	return location
}
