package plugin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/plugin/waitroom"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// API holds the API-level steps of one deployed API. It is immutable.
type API struct {
	env  *Env
	from *config.API
	// shared holds the steps that all endpoints share, with the same indexes as the order table.
	shared [len(order)]Step
	// cors is the CORS step, if any, which runs before routing.
	cors Step
	// keys is the API_KEY step, if any.
	keys *apiKey
}

// NewAPI builds the steps that an API's endpoints share.
func NewAPI(env *Env, from *config.API) (*API, error) {
	env.consumers = newConsumers(env, from)
	env.rewrites = map[config.URIRewrite]Step{}
	env.measure = measureOf(from)
	env.keyParameter.Add(from.Plugins.APIKey)
	d := &API{env: env, from: from}
	for i, p := range order {
		if p.api == nil {
			continue
		}
		s, err := p.api(env, from)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.plugins[0], err)
		}
		d.shared[i] = s
		if k, ok := s.(*apiKey); ok {
			d.keys = k
		}
	}
	d.cors = d.shared[0]
	return d, nil
}

// Admit runs CORS, the only step that comes before routing. It responds to preflight requests.
func (d *API) Admit(c *Exchange) (responded bool, err error) {
	if d.cors == nil {
		return false, nil
	}
	responded, err = d.cors.Serve(c)
	if responded || err != nil {
		c.By = order[0].plugins[0]
	}
	return responded, err
}

// Return adds the API-level headers to a response or error, just before it is sent.
func (d *API) Return(c *Exchange) {
	c.addRateLimitHeaders(d.from.IsNative)
	c.addCookies()
	if r, ok := d.cors.(Returner); ok {
		r.Return(c)
	}
}

// Chain holds one endpoint's steps in execution order, ending with HTTP_PROXY.
type Chain struct {
	steps []Step
	// returners[i] is steps[i] if that step is a Returner, and nil otherwise.
	returners []Returner
	// slots[i] is the index of steps[i] in the order table.
	slots []int
	// afterAuth is the index of the first step after authentication and quotas. backend is the index of the
	// first step that only runs for requests that need a backend.
	afterAuth, backend int
	// cost is set if the request's cost depends on a body. cost.begin runs just before the first quota step,
	// whose index is firstQuota.
	cost       *usageCost
	firstQuota int
	// showsUsage is true for a usagePath, whose step takes the place of MOCK but is free.
	showsUsage bool
}

// Chain builds the steps of one endpoint.
func (d *API) Chain(e *config.Endpoint) (*Chain, error) {
	if e.Plugins.MCP != nil {
		return d.mcpChain(e)
	}
	if d.from.Plugins.LLM != nil && reachesBackend(e) {
		return d.llmChain(e)
	}
	return d.chainOf(1, len(order), func(int) *config.Endpoint { return e }) // CORS runs in Domain.Admit
}

// chainOf builds the steps for a range of the order table. The function returns the endpoint that configures each one.
func (d *API) chainOf(from, to int, endpoint func(slot int) *config.Endpoint) (*Chain, error) {
	ch := &Chain{firstQuota: -1}
	for i := from; i < to; i++ {
		p, e := order[i], endpoint(i)
		s := d.authentication(i, e)
		ch.showsUsage = e.ShowsUsage
		if p.endpoint != nil {
			own, err := p.endpoint(d.env, d.from, e)
			if err != nil {
				return nil, fmt.Errorf("route %s: %s: %w", e.ID(), p.plugins[0], err)
			}
			if own != nil {
				s = own
			}
		}
		if s != nil {
			if i < firstAfterAuth {
				ch.afterAuth++
			}
			if i < firstOfBackend {
				ch.backend++
			}
			if _, ok := s.(*usageQuota); ok && ch.cost == nil {
				ch.cost, ch.firstQuota = newUsageCost(d.env, e.Plugins.UsageCost), len(ch.steps)
			}
			r, _ := s.(Returner)
			ch.steps, ch.returners, ch.slots = append(ch.steps, s), append(ch.returners, r), append(ch.slots, i)
		}
	}
	return ch, nil
}

// Admit runs the steps that don't need a backend. It rejects an oversized body right after authentication. At
// that point no Pre API has seen the request, but the quotas have counted it, just as they do when a chunked
// body grows too large.
func (ch *Chain) Admit(c *Exchange) (responded bool, err error) {
	for i, s := range ch.steps[:ch.backend] {
		if i == ch.afterAuth && c.TooLarge {
			return false, apierror.BodyTooLarge
		}
		if i == ch.firstQuota && ch.cost != nil {
			if err := ch.cost.begin(c); err != nil {
				return false, err
			}
		}
		if responded, err = s.Serve(c); err != nil {
			if c.By == "" { // a step that covers two plugins sets c.By itself
				c.By = ch.name(i)
			}
			return false, err
		}
		if responded {
			c.By = ch.name(i)
			if order[ch.slots[i]].responses == billed && !ch.showsUsage {
				ch.charge(c)
			}
			ch.runReturners(c, i)
			return true, nil
		}
	}
	if c.TooLarge {
		return false, apierror.BodyTooLarge
	}
	return false, nil
}

// charge bills a request that a step has served instead of a backend.
func (ch *Chain) charge(c *Exchange) {
	if c.accounts != nil {
		c.accounts.charge.Forward()
	}
	if ch.cost != nil {
		ch.cost.header.report(c)
		ch.cost.report(c)
	}
}

// Finish runs CONCURRENCY and HTTP_PROXY for a request that passed Admit.
func (ch *Chain) Finish(c *Exchange) error {
	last := len(ch.steps) - 1
	if ch.backend < last {
		defer func() { // even after a panic
			if c.Upstream.BackendSession != nil {
				c.Upstream.BackendSession.Done()
			}
		}()
		c.By = ch.name(ch.backend)
		if _, err := ch.steps[ch.backend].Serve(c); err != nil {
			return err
		}
	}
	c.By = ch.name(last)
	if ch.cost != nil {
		ch.cost.disableCompression(c)
	}
	if _, err := ch.steps[last].Serve(c); err != nil {
		return err
	}
	if ch.cost != nil {
		ch.cost.report(c)
	}
	ch.runReturners(c, last)
	return nil
}

// name returns the plugin name of step i. API and endpoint quotas share one step, which is named after the
// API-level plugin if that is configured.
func (ch *Chain) name(i int) string {
	if q, ok := ch.steps[i].(*usageQuota); ok {
		return q.name
	}
	return order[ch.slots[i]].plugins[0]
}

// runReturners passes the response from step i back through the earlier steps, in reverse order.
func (ch *Chain) runReturners(c *Exchange, i int) {
	for i--; i >= 0; i-- {
		if r := ch.returners[i]; r != nil {
			r.Return(c)
		}
	}
}

// order lists the plugins in the order in which they see a request (see docs/reference/toast.md). Responses pass
// through the Returners in reverse, so HEADER modifies mock and backend responses, and CORS modifies every
// response last.
var order = [...]stage{
	// CORS runs before routing, because preflights use OPTIONS without credentials and few APIs have an OPTIONS
	// endpoint.
	{[]string{config.PluginCORS}, perAPI(buildCORS), nil, free},
	// IPACL is the cheapest check. A denied client doesn't see the maintenance page, use up any quota or
	// trigger a signature check.
	{[]string{config.PluginIPACL}, perAPI(buildIPACL), nil, free},
	// MAINTENANCE follows IPACL, whose rejections are permanent. It precedes the quotas so that requests are
	// free during maintenance.
	{[]string{config.PluginMaintenance}, perAPI(buildMaintenance), nil, free},
	// These quotas precede authentication, as in the TOAST gateway, so guessing keys uses up quota. API and
	// endpoint quotas form one step because they are decided together.
	{[]string{config.PluginUsageQuota, config.PluginEndpointUsageQuota}, nil, buildUsageQuota(quota.BeforeAuth), free},
	// API_KEY precedes HMAC and JWT so that an unknown key is rejected without a signature check.
	{[]string{config.PluginAPIKey}, buildAPIKey, nil, free},
	// An API uses HMAC or JWT, never both. They precede every step that acts on the client's behalf.
	{[]string{config.PluginHMAC}, buildHMAC, nil, free},
	{[]string{config.PluginJWT}, buildJWT, nil, free},
	// These quotas follow authentication, because they count per authenticated client or only count valid
	// requests. The mcp step or the llm step, if there is one, comes just before them and chooses their settings.
	{[]string{config.PluginUsageQuota, config.PluginEndpointUsageQuota}, nil, buildUsageQuota(quota.AfterAuth), free},
	// FORWARD_AUTH follows the cheaper checks that need no other server. It precedes PRE_API, whose server
	// should only see authorized clients.
	{[]string{config.PluginForwardAuth}, buildForwardAuth, buildEndpointForwardAuth, free},
	// PRE_API follows authentication because it can also reject requests. It precedes HEADER, because the Pre
	// API receives the client's headers and HEADER is meant for the backend.
	{[]string{config.PluginPreAPI}, nil, buildPreAPI, free},
	// VALIDATE follows authentication because it reads bodies and its errors reveal parts of the spec. It
	// precedes any step that modifies the request, so that it checks what the client sent. It also precedes
	// MOCK, so that a mocked endpoint rejects the same requests as the real one.
	{[]string{config.PluginValidate}, nil, buildValidate, free},
	// URI_REWRITE follows all access checks, so that rejected clients never see the error from a broken rule.
	{[]string{config.PluginURIRewrite}, nil, buildRewrite, free},
	// HEADER is the last step to modify the request. It precedes MOCK and HTTP_PROXY because it also modifies
	// their responses.
	{[]string{config.PluginHeader}, nil, buildHeader, free},
	// MOCK follows quotas and authentication, so that a mocked endpoint rejects the same clients as the real
	// one.
	{[]string{config.PluginMock}, nil, buildMock, billed},
	// CONCURRENCY comes right before the backend, so that a request only holds a slot while it is using the
	// backend.
	{[]string{config.PluginConcurrency}, nil, buildConcurrency, free},
	// HTTP_PROXY comes last because it always responds. It is the only step that always needs the request body.
	{[]string{config.PluginHTTPProxy}, buildHTTPProxy, buildOwnProxy, billed},
}

// firstAfterAuth is the position in the order table of the first step after authentication and its quotas.
var firstAfterAuth = slices.IndexFunc(order[:], func(p stage) bool { return p.plugins[0] == config.PluginForwardAuth })

// firstOfBackend is the position in the order table of the first step that only runs for requests that need a
// backend.
var firstOfBackend = slices.IndexFunc(order[:], func(p stage) bool { return p.plugins[0] == config.PluginConcurrency })

// Order returns the plugin names of each step in execution order. Quotas appear twice, before and after
// authentication.
func Order() [][]string {
	var all [][]string
	for _, p := range order {
		all = append(all, p.plugins)
	}
	return all
}

// stage is an entry in the order table. It covers one plugin, or two plugins that share a step. Its builders
// return nil if the plugin is not configured, and an endpoint's step overrides the API's.
type stage struct {
	plugins []string
	// api builds the step that all endpoints share. It runs once per API.
	api func(env *Env, d *config.API) (Step, error)
	// endpoint builds the step of one endpoint.
	endpoint func(env *Env, d *config.API, e *config.Endpoint) (Step, error)
	// responses says what a request costs if the step responds to it. The table has no keys, so no entry can omit it.
	responses billing
}

// billing says whether a step's own responses are what the customer pays for.
type billing bool

const free, billed billing = false, true

// perAPI adapts a builder that doesn't need the Env.
func perAPI(build func(*config.API) (Step, error)) func(*Env, *config.API) (Step, error) {
	return func(_ *Env, d *config.API) (Step, error) { return build(d) }
}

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
	OverQuota func(product string, level quota.Scope)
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

// Decision is what a step would do with a request.
type Decision string

// The possible decisions.
const (
	// Passed means that the request continues to the next plugin.
	Passed Decision = "pass"
	// Responded means that the plugin sends a response that is not an error.
	Responded Decision = "answer"
	// Rejected means that the plugin rejects the request with the error in Finding.Response.
	Rejected Decision = "refuse"
	// Called means that the request is forwarded to the backend.
	Called Decision = "call"
	// Unknown means that the outcome cannot be known without a real request. Later findings assume that the
	// request continues.
	Unknown Decision = "unknown"
	// Unreached means that an earlier plugin ended the request.
	Unreached Decision = "unreached"
)

// Finding describes what one step would do with a request, and why. It never contains secrets.
type Finding struct {
	// Plugins holds the plugin's name, or two names for the step that decides API and endpoint quotas together.
	Plugins []string `json:"plugins"`
	// Key is the setting's key in the native format, such as "auth.jwt". It is only set for native APIs.
	Key      string   `json:"key,omitempty"`
	Decision Decision `json:"decision"`
	// Reason is a human-readable explanation.
	Reason string `json:"reason"`
	// StringToSign is the string that the client must sign, with LF line endings. Only HMAC sets it.
	StringToSign string `json:"stringToSign,omitempty"`
	// Response is set if Decision is Responded or Rejected.
	Response *Response `json:"answer,omitempty"`
}

// Ends reports whether the request ends at this step.
func (f *Finding) Ends() bool { return f.Decision == Responded || f.Decision == Rejected }

// Response describes a response that the gateway would generate.
type Response struct {
	Status int `json:"status"`
	// ResultCode and ResultMessage are only set for gateway errors.
	ResultCode    int    `json:"resultCode,omitempty"`
	ResultMessage string `json:"resultMessage,omitempty"`
	// Headers holds the configured headers.
	Headers map[string]string `json:"headers,omitempty"`
	// BodyBytes is the length of the configured body.
	BodyBytes int `json:"bodyBytes,omitempty"`
}

// RejectedWith converts an error to a Response.
func RejectedWith(e *apierror.Sealed) *Response {
	return &Response{Status: e.Status, ResultCode: e.Code, ResultMessage: e.Error()}
}

func pass(reason string) Finding {
	return Finding{Decision: Passed, Reason: reason}
}

func unknown(reason string) Finding {
	return Finding{Decision: Unknown, Reason: reason}
}

func reject(e *apierror.Sealed, reason string) Finding {
	return Finding{Decision: Rejected, Reason: reason, Response: RejectedWith(e)}
}

func respond(m *mock, reason string) Finding {
	a := &Response{Status: m.status, BodyBytes: len(m.body)}
	for _, h := range m.headers {
		if a.Headers == nil {
			a.Headers = map[string]string{}
		}
		name, value := string(h[0]), string(h[1])
		a.Headers[name] = Shown(name, value)
	}
	return Finding{Decision: Responded, Reason: reason, Response: a}
}

// Shown returns a configured header's value for display, masking it if the name suggests a credential.
func Shown(name, value string) string {
	lower := strings.ToLower(name)
	for _, word := range [...]string{"auth", "cookie", "token", "key", "secret", "password", "credential", "signature", "session"} {
		if strings.Contains(lower, word) {
			return config.SecretPlaceholder
		}
	}
	return value
}

// Explain describes what CORS would do with a request. The result is empty if CORS is not configured.
func (d *API) Explain(c *Exchange) (findings []Finding) {
	if d.cors != nil {
		findings = append(findings, explain(d.cors, 0, c))
	}
	return findings
}

// Explain describes what each step would do with a request.
func (ch *Chain) Explain(c *Exchange) (findings []Finding) {
	over := false
	for i, s := range ch.steps {
		if q, ok := s.(*usageQuota); ok && q.ignores(c) {
			continue
		}
		f := Finding{Plugins: pluginsOf(s, ch.slots[i]), Key: c.keyOf(s, ch.slots[i]), Decision: Unreached}
		f.Reason = c.term("an earlier plugin responds to the request", "an earlier step ends the request")
		if !over {
			f = explain(s, ch.slots[i], c)
			over = f.Ends()
		} else if h, signed := s.(*hmacAuth); signed { // useful even if the step isn't reached
			f.StringToSign = h.stringToSign(c)
		}
		findings = append(findings, f)
	}
	return findings
}

func explain(s Step, slot int, c *Exchange) Finding {
	f := s.Explain(c)
	f.Plugins, f.Key = pluginsOf(s, slot), c.keyOf(s, slot)
	return f
}
