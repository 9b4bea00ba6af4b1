package plugin

import (
	"slices"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// order lists the plugins in the order in which a request passes them (docs/plugins.md).
// Responses pass the Returners in reverse order. So HEADER changes the responses of MOCK and of
// the backend, and CORS comes last and changes all responses of the domain.
var order = [...]stage{
	// CORS runs before the endpoint is known. Browsers send preflights with OPTIONS and without
	// credentials, and few APIs have an endpoint for OPTIONS.
	{[]string{catalog.PluginCORS}, ofDomain(buildCORS), nil},
	// IPACL is the cheapest step that refuses. A client that it refuses does not see the
	// maintenance page, uses no quota and costs no signature check.
	{[]string{catalog.PluginIPACL}, ofDomain(buildIPACL), nil},
	// MAINTENANCE comes after IPACL, whose refusals are permanent. It comes before the quotas: a
	// call during maintenance costs nothing.
	{[]string{catalog.PluginMaintenance}, ofDomain(buildMaintenance), nil},
	// These quotas come before authentication, as in the TOAST gateway: a client that guesses
	// keys uses up the quota. The quotas of domain and endpoint are one step, because one
	// decision covers both.
	{[]string{catalog.PluginUsageQuota, catalog.PluginEndpointUsageQuota}, nil, buildUsageQuota(quota.BeforeAuth)},
	// API_KEY comes before HMAC and JWT: an unknown key is refused without a signature check.
	{[]string{catalog.PluginAPIKey}, buildAPIKey, nil},
	// A domain has HMAC or JWT, not both. They come before all steps that act in the name of the
	// client.
	{[]string{catalog.PluginHMAC}, buildHMAC, nil},
	{[]string{catalog.PluginJWT}, buildJWT, nil},
	// These quotas come after authentication. They count each authenticated client separately, or
	// only count clients with valid credentials.
	{[]string{catalog.PluginUsageQuota, catalog.PluginEndpointUsageQuota}, nil, buildUsageQuota(quota.AfterAuth)},
	// FORWARD_AUTH comes after all steps that refuse without a call to another server. It comes
	// before PRE_API, whose server only sees admitted clients.
	{[]string{catalog.PluginForwardAuth}, buildForwardAuth, buildEndpointForwardAuth},
	// PRE_API comes after authentication, because it may refuse, too. It comes before HEADER: the
	// Pre API gets the headers of the client, and HEADER is for the backend.
	{[]string{catalog.PluginPreAPI}, nil, buildPreAPI},
	// VALIDATE comes after authentication: its errors show parts of the document, and it reads
	// bodies. It comes before all steps that change the request, because it checks what the
	// client sent. It comes before MOCK: a mocked endpoint refuses the same requests as the real
	// one.
	{[]string{catalog.PluginValidate}, nil, buildValidate},
	// URI_REWRITE comes after all steps that may refuse a client. Refused clients must not see
	// the error of a broken rewrite rule.
	{[]string{catalog.PluginURIRewrite}, buildDomainRewrite, buildEndpointRewrite},
	// HEADER is the last step that changes the request. It comes before MOCK and HTTP_PROXY,
	// because it also changes their responses.
	{[]string{catalog.PluginHeader}, nil, buildHeader},
	// MOCK comes after quotas and authentication: a mocked endpoint refuses the same clients as
	// the real one.
	{[]string{catalog.PluginMock}, nil, buildMock},
	// CONCURRENCY comes right before the backend: only a call that needs the backend takes a place,
	// and the call holds the place for as long as the backend works for it.
	{[]string{catalog.PluginConcurrency}, nil, buildConcurrency},
	// HTTP_PROXY comes last: it always answers. It is the only step that always needs the request
	// body.
	{[]string{catalog.PluginHTTPProxy}, buildHTTPProxy, buildOwnProxy},
}

// firstAfterAuth is the index in order of the first step after authentication and its quotas.
var firstAfterAuth = slices.IndexFunc(order[:], func(p stage) bool { return p.plugins[0] == catalog.PluginForwardAuth })

// firstOfBackend is the index in order of the first step that runs only if the call needs a backend.
var firstOfBackend = slices.IndexFunc(order[:], func(p stage) bool { return p.plugins[0] == catalog.PluginConcurrency })

// Order lists the plugins of each step in the order in which a request passes them. The quotas
// are listed twice: before and after authentication.
func Order() [][]string {
	var all [][]string
	for _, p := range order {
		all = append(all, p.plugins)
	}
	return all
}

// stage is one entry of order: one plugin, or two that share a step. Its functions return nil if
// the plugin is not configured. The step of an endpoint replaces the step of the domain.
type stage struct {
	plugins []string
	// domain builds the step that all endpoints share. It runs once for each domain.
	domain func(env *Env, d *catalog.Domain) (Step, error)
	// endpoint builds the step of one endpoint.
	endpoint func(env *Env, d *catalog.Domain, e *catalog.Endpoint) (Step, error)
}

// ofDomain adapts a function that needs only the domain.
func ofDomain(build func(*catalog.Domain) (Step, error)) func(*Env, *catalog.Domain) (Step, error) {
	return func(_ *Env, d *catalog.Domain) (Step, error) { return build(d) }
}

// Env has what the steps of one domain need from the gateway.
type Env struct {
	Quota Quota
	// Admitted counts calls that onUnavailable admitted. Shadowed counts calls that a shadow
	// condition would have refused. Unsettled counts responses that should report the cost of the
	// call and do not.
	Admitted, Shadowed, Unsettled Counter
	// OverQuota counts a call that a quota has refused. product is the key of the caller's product,
	// if it has one.
	OverQuota func(product string, level quota.Level)
	// OverReserve counts the units that calls cost beyond their reservation.
	OverReserve Counter

	// Slots decides whether calls may run. nil: limits of running calls cannot be kept. Running
	// observes the calls that they count.
	Slots   Slots
	Running SlotObserver

	// Keys finds consumers by their credentials. Products are the products that include the domain.
	Keys     Keys
	Products []Product

	// Tokens caches valid tokens of JWT.
	Tokens *jwtauth.Cache

	// Providers returns the keys of an identity provider. It is called only while the domain is
	// built.
	Providers func(*catalog.Provider) (jwtauth.Keys, error)

	// Servers returns the targets of an HTTP_PROXY. Equal configurations get the same Group.
	// Servers is called only while the domain is built. Upstream observes the calls to the
	// targets.
	Servers  func(*catalog.HTTPProxy) (*upstream.Group, error)
	Upstream Observer
	// Retries limits how many retries run at the same time.
	Retries *Retries

	// Serves reports whether the domain has an endpoint for a path, with any method except
	// OPTIONS. The path may include a query. Mounted reports whether a path of the gateway
	// belongs to a domain; domains that have a whole host do not count. Both may be called at the
	// same time, after the domain has started to serve.
	Serves  func(path []byte) bool
	Mounted func(host, path []byte) bool

	// PreAPIServer returns the server for an origin such as "http://host:port". Equal origins get
	// the same server. It is called only while the domain is built.
	PreAPIServer func(origin string) (*upstream.Server, error)
	// PreAPI observes the calls to the servers of PRE_API and FORWARD_AUTH. Ended counts the
	// calls that such a server answered in place of the backend.
	PreAPI Observer
	Ended  Counter

	// Invalid observes the requests in which VALIDATE finds a mistake.
	Invalid InvalidRequests
	// BodyBuffer is the largest body that the gateway holds in memory, in bytes.
	BodyBuffer int
	// Spelled returns a path pattern in the form that the router matches.
	Spelled func(pattern string) string

	// consumers is what API_KEY and JWT share.
	consumers *consumers
	// schemas are the schemas of VALIDATE. They are nil until an endpoint needs them.
	schemas *schemacheck.Set
	// trusted are the headers that FORWARD_AUTH passes to backends: see forwardAuth.
	trusted [][]byte
}

// Counter is a metric that only grows. Its methods may be called at the same time.
type Counter interface {
	Inc()
	Add(n float64)
}
