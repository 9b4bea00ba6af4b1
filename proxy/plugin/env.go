package plugin

import (
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/plugin/waitroom"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Env provides the gateway services that one API's steps depend on.
type Env struct {
	Quota Quota
	// WaitingRoom holds the requests that wait for a limit on this node. If it is nil, no request waits.
	WaitingRoom *waitroom.Room
	// Usage and UsageLimiter may be nil if no endpoint shows usage. All of a node's APIs share the limiter.
	Usage        Usage
	UsageLimiter *UsageLimiter
	// Admitted counts requests that the onUnavailable setting let through, and Shadowed counts requests that a
	// shadow limit would have rejected. Unsettled counts responses that failed to report their cost.
	Admitted, Shadowed, Unsettled Counter
	// OverQuota counts a request rejected by a quota. product is the caller's product, if any.
	OverQuota func(product string, scope quota.Scope)
	// OverReserve counts the units charged in excess of reservations.
	OverReserve Counter
	// Lingering is shared by all of a node's APIs. Spent counts an LLM request's bill under its provider and its entry of the
	// prices.
	Lingering *LingeringRequests
	Spent     func(provider, model string, bill *accesslog.LLM)
	// Funds may be nil, in which case the rejection of an LLM request doesn't say what remains.
	Funds Funds

	// Slots allocates concurrency slots. If it is nil, APIs with concurrency limits fail to build. Running
	// observes the requests that are subject to those limits.
	Slots   Slots
	Running SlotObserver

	// Keys looks up consumers, and Products lists the products that include the API.
	Keys     Keys
	Products []Product
	// Latest returns the API's current deployment, or nil if it has none. Open streams call it concurrently.
	Latest func() *API

	// Tokens caches verified JWTs.
	Tokens *jwtauth.Cache

	// Providers returns an identity provider's keys. It is only called while the API is being built.
	Providers func(*config.Provider) (jwtauth.Keys, error)

	// Servers returns the target group for an HTTP_PROXY plugin, and equal configurations share a Group. It is
	// only called while the API is being built. Upstream observes backend requests.
	Servers  func(*config.HTTPProxy) (*upstream.Group, error)
	Upstream Observer
	// Retries limits concurrent retries.
	Retries *Retries

	// Serves reports whether the API has a non-OPTIONS endpoint for a path, which may include a query. Mounted
	// reports whether a path on the gateway belongs to any API, ignoring APIs that own a whole host. Both are
	// called concurrently while requests are being served.
	Serves  func(path []byte) bool
	Mounted func(host, path []byte) bool
	// Declares is like Serves, but only counts endpoints that spell out the path's first segment. It is nil for a
	// TOAST document.
	Declares func(path []byte) bool

	// PreAPIServer returns the shared server for an origin such as "http://host:port". It is only called while
	// the API is being built.
	PreAPIServer func(origin string) (*upstream.Server, error)
	// PreAPI observes requests to PRE_API and FORWARD_AUTH servers. Ended counts the requests whose response
	// came from such a server instead of the backend.
	PreAPI Observer
	Ended  Counter

	// Invalid observes the requests that fail validation.
	Invalid InvalidRequests
	// BodyBuffer is the size in bytes of the largest body that is buffered in memory.
	BodyBuffer int
	// Spelled returns a path pattern in the form that the router matches.
	Spelled func(pattern string) string

	measure config.Measure
	// consumers is shared by API_KEY and JWT.
	consumers *consumers
	// keyParameter is the query parameter that carries API keys, or nil.
	keyParameter KeyParameters
	// schemas holds the compiled schemas for VALIDATE. It is created on first use.
	schemas *schemacheck.Set
	// trusted lists the headers that FORWARD_AUTH passes to backends. See forwardAuth.
	trusted [][]byte
	// rewrites caches the compiled rules, which many endpoints may share.
	rewrites map[config.URIRewrite]Step
}

// Counter is a monotonic metric. It must be safe for concurrent use.
type Counter interface {
	Inc()
	Add(n float64)
}
