package catalog

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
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

// HTTPProxy says where requests go (plugin HTTP_PROXY, required at the domain).
type HTTPProxy struct {
	// URL is the backend: http or https, host, optional port and
	// path. The path is put before the request's. It is empty where there are
	// Targets.
	URL string `json:"url,omitempty"`
	// Targets are the backends where there are several, up to
	// MaxTargets. All that follows is ours, not the original's.
	Targets []Target `json:"targets,omitempty"`
	// Balance is LeastRequests, RoundRobin or Hash; empty means the first.
	Balance string `json:"balance,omitempty"`
	// HashHeader is the header that Hash goes by; empty means the client's
	// address.
	HashHeader string `json:"hashHeader,omitempty"`
	// HealthCheck asks each target again and again; nil: nobody does.
	HealthCheck *HealthCheck `json:"healthCheck,omitempty"`
	// CACertificate is the certificates, in PEM, that alone are trusted at https
	// servers; empty means those that the node trusts.
	CACertificate string `json:"caCertificate,omitempty"`
	// ClientCertificate is shown to https servers; nil: none is.
	ClientCertificate *ClientCertificate `json:"clientCertificate,omitempty"`
	// HostHeader is HostOfTarget or HostOfClient; empty means the first.
	HostHeader string `json:"hostHeader,omitempty"`
	// RewriteRedirects makes a Location under the backend's address one
	// of the gateway's; nil means true.
	RewriteRedirects *bool `json:"rewriteRedirects,omitempty"`
	// MaxRequestBody is bytes of a request's body, up to 1 TiB; 0: what the node
	// allows, which more never is.
	MaxRequestBody int64 `json:"maxRequestBody,omitempty"`
	// TimeoutMillis takes the place of the node's --upstream-timeout; 0: that one
	// holds.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
	// Protocol is HTTP1, H2 or H2C; empty means the first.
	Protocol string `json:"protocol,omitempty"`
	// Retries is how often a request is sent again that brought no usable answer, 0 to 5.
	// RetryOn are the statuses that are not usable; nil means DefaultRetryOn.
	Retries int64 `json:"retries,omitempty"`
	RetryOn []int `json:"retryOn,omitempty"`
}

// Target is one of several backends.
type Target struct {
	// URL is as HTTPProxy.URL.
	URL string `json:"url"`
	// Weight is its share of the calls, beside the other targets', 0 to 1,000; nil
	// means 1. With 0 it gets no new calls.
	Weight *int64 `json:"weight,omitempty"`
}

// HealthCheck is a GET that a healthy target answers with 200 to 399, or a call of the health service
// of gRPC.
type HealthCheck struct {
	// Path is the whole path, perhaps with a query; empty with GRPC.
	Path string `json:"path,omitempty"`
	// GRPC asks the health service (grpc.health.v1.Health) for Service; empty: the whole server.
	GRPC    bool   `json:"grpc,omitempty"`
	Service string `json:"service,omitempty"`
	// IntervalSeconds is the pause between two checks of a target, 1 to 3,600; 0
	// means DefaultCheckInterval.
	IntervalSeconds int64 `json:"intervalSeconds,omitempty"`
	// TimeoutMillis bounds one check, 10 to 60,000; 0 means DefaultCheckTimeout.
	TimeoutMillis int64 `json:"timeoutMillis,omitempty"`
}

// ClientCertificate is a certificate with its private key, both in PEM.
type ClientCertificate struct {
	// Certificate is the certificate, then those between it and its CA.
	Certificate string `json:"certificate"`
	// Key is the certificate's, without a passphrase.
	Key string `json:"key"`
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

// HMAC checks signed requests (plugin HMAC).
type HMAC struct {
	SecretKey string `json:"secretKey"`
	// ClockSkew in seconds, 0 to 86400; 0 switches the time check off.
	ClockSkew int64 `json:"clockSkew"`
	// SingleUse has each signature be good once in the cluster; ClockSkew is not 0
	// then. Ours.
	SingleUse bool `json:"singleUse,omitempty"`
}

// APIKey lets in who sends the key of a consumer (plugin API_KEY). Ours.
type APIKey struct {
	// Header holds the key; empty means DefaultAPIKeyHeader.
	Header string `json:"header,omitempty"`
}

// DefaultAPIKeyHeader is the header of an APIKey that names none.
const DefaultAPIKeyHeader = "X-Api-Key"

// DefaultTokenSkew is the ClockSkew for tokens of identity providers: their clocks are often ahead.
const DefaultTokenSkew = 60

// JWT checks tokens (plugin JWT).
type JWT struct {
	// SecretKey checks HS256 tokens; empty: Trusted has the keys.
	SecretKey string `json:"secretKey"`
	// ClockSkew in seconds, 0 to 86400: leeway for exp and nbf. A document that names none has
	// DefaultTokenSkew, or 0 if it has a SecretKey.
	ClockSkew int64 `json:"clockSkew"`
	Provider
	// Providers are several, in place of the one above; each has an issuer of its own.
	Providers []Provider `json:"providers,omitempty"`
	// From is where the token stands: header:NAME or cookie:NAME; empty is Authorization.
	From string `json:"from,omitempty"`
	// ClaimHeaders are headers for the backend, by name, and the claims that they tell. A
	// claim that begins with a slash is a JSON Pointer.
	ClaimHeaders map[string]string `json:"claimHeaders,omitempty"`
	// ScopeClaims are the claims that have the scopes of a token, also as JSON Pointers; nil
	// means scope and scp.
	ScopeClaims []string `json:"scopeClaims,omitempty"`
}

// Provider is who issues tokens.
type Provider struct {
	// Issuer that the iss claim must equal; empty accepts any. Without JWKSURL and Keys, it is
	// the URL whose discovery document names the keys.
	Issuer string `json:"issuer"`
	// Audience has the values of which the token needs one; empty accepts any.
	Audience []string `json:"audience,omitempty"`
	// JWKSURL is where the keys are; empty: Keys or Issuer say.
	JWKSURL string `json:"jwksUrl,omitempty"`
	// Keys are an object, a JWK set, or a string with PEM.
	Keys json.RawMessage `json:"keys,omitempty"`
}

// UsageQuota limits calls (plugins USAGE_QUOTA and ENDPOINT_USAGE_QUOTA).
type UsageQuota struct {
	Beans []UsageQuotaBean `json:"usageQuotaBeans"`
	// OnUnavailable is what happens to a call that cannot be decided in
	// time: "reject" or "admit". Empty means reject; at an endpoint it means
	// what the domain says. Ours, not the original's.
	OnUnavailable string `json:"onUnavailable,omitempty"`
	// Order is OrderAfterAuthentication, or empty: conditions by consumer or claim
	// are decided behind authentication, the others before. Ours.
	Order string `json:"order,omitempty"`
	// Headers has every answer tell where the call stands. Ours.
	Headers bool `json:"headers,omitempty"`
}

// OrderAfterAuthentication has all conditions of a quota decided behind authentication.
const OrderAfterAuthentication = "afterAuthentication"

// UsageQuotaBean is one condition of a quota.
type UsageQuotaBean struct {
	// MaxUsageQuota is calls per window, 1 to 10^12; 0 of a Meter.
	MaxUsageQuota uint64 `json:"maxUsageQuota,omitempty"`
	// ResetTimeSeconds is the window's length, 1 to 31,536,000 s; 0 where there is
	// a Period. Conditions of one quota differ in window, By or Shadow.
	ResetTimeSeconds uint32 `json:"resetTimeSeconds,omitempty"`
	// The rest is ours, and as in quota.Condition.
	Period       *Period           `json:"period,omitempty"`
	By           string            `json:"by,omitempty"`
	Plans        map[string]uint64 `json:"plans,omitempty"`
	PlanClaim    string            `json:"planClaim,omitempty"`
	MaxCallers   uint32            `json:"maxCallers,omitempty"` // 0 means quota.DefaultMaxCallers
	Shadow       bool              `json:"shadow,omitempty"`
	Meter        bool              `json:"meter,omitempty"`
	AlertPercent []uint8           `json:"alertPercent,omitempty"`
	// Regions are the weights of the regions that share the units, by name.
	Regions map[string]uint32 `json:"regions,omitempty"`
	// AtEnd is AtEndAsk or AtEndRefuse: what happens to a call when its region has no units left. Empty
	// means the first.
	AtEnd string `json:"atEnd,omitempty"`
}

// Period is a window of the calendar.
type Period struct {
	// Unit is "minute", "hour", "day", "week" or "month".
	Unit string `json:"unit"`
	// TimeZone is a name of the IANA database, such as "Asia/Seoul".
	TimeZone string `json:"timeZone"`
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

// Proxy says where the requests of an endpoint go.
func (d *Domain) Proxy(e *Endpoint) *HTTPProxy {
	if e.Plugins.HTTPProxy != nil {
		return e.Plugins.HTTPProxy
	}
	return d.Plugins.HTTPProxy
}

// AllLimits lists the domain's quota conditions, its own first, then its
// endpoints' in order: what a deploy hands to the quota state machine.
func (d *Domain) AllLimits() []quota.Limit {
	if d.Limits != nil {
		return d.Limits.limits()
	}
	if d.Product != nil {
		return d.Product.limits()
	}
	var list []quota.Limit
	add := func(endpoint string, q *UsageQuota) {
		if q == nil {
			return
		}
		for _, b := range q.Beans {
			list = append(list, b.limit(endpoint, q.Order))
		}
	}
	add("", d.Plugins.UsageQuota)
	inFlight, onUnavailable := d.Plugins.Concurrency, ""
	if inFlight != nil {
		onUnavailable = inFlight.OnUnavailable
	}
	list = append(list, inFlight.limits("", "")...)
	for i := range d.Endpoints {
		e := &d.Endpoints[i]
		add(e.ID(), e.Plugins.UsageQuota)
		list = append(list, e.Plugins.Concurrency.limits(e.ID(), onUnavailable)...)
	}
	return list
}

// singleUse is Draft.SingleUse.
func (d *Domain) singleUse() uint32 {
	if h := d.Plugins.HMAC; h != nil && h.SingleUse {
		return uint32(h.ClockSkew)
	}
	return 0
}

// limit is the bean as the quota state machine takes it.
func (b *UsageQuotaBean) limit(endpoint, order string) quota.Limit {
	c := quota.Limit{
		Endpoint: endpoint, Max: b.MaxUsageQuota, ResetSeconds: b.ResetTimeSeconds,
		By: quota.By(b.By), Shadow: b.Shadow, PlanClaim: b.PlanClaim, Alerts: b.AlertPercent, Meter: b.Meter,
		Regions: b.shares(), RejectAtEnd: b.AtEnd == AtEndRefuse,
	}
	if b.Meter {
		c.Max = quota.MeterMax
	}
	if b.Period != nil {
		c.Period.Unit, _ = quota.ParseUnit(b.Period.Unit)
		c.Period.Zone = b.Period.TimeZone
	}
	for _, name := range slices.Sorted(maps.Keys(b.Plans)) {
		c.Plans = append(c.Plans, quota.Plan{Name: name, Max: b.Plans[name]})
	}
	if c.By != quota.ByAll {
		c.MaxCallers = cmp.Or(b.MaxCallers, quota.DefaultMaxCallers)
	}
	_, byClaim := c.By.Claim()
	_, byLabel := c.By.Label()
	c.AfterAuth = order == OrderAfterAuthentication || byClaim || byLabel || c.By == quota.ByConsumer
	return c
}

// AdmitsUndecided tells whether a call of the endpoint passes when its quotas
// cannot be decided in time: when each quota it counts on says so. One of an
// endpoint that says nothing does as the domain's.
func (d *Domain) AdmitsUndecided(e *Endpoint) bool {
	domain, endpoint := d.Plugins.UsageQuota, e.Plugins.UsageQuota
	switch {
	case domain != nil && domain.OnUnavailable != "admit":
		return false
	case endpoint != nil && endpoint.OnUnavailable != "":
		return endpoint.OnUnavailable == "admit"
	}
	return domain != nil
}
