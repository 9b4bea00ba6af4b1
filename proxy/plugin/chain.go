package plugin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Domain has the steps of one deployed domain. It does not change after NewDomain.
type Domain struct {
	env  *Env
	from *catalog.Domain
	// shared has the steps of the whole domain. The index is the same as in order.
	shared [len(order)]Step
	// cors is the step CORS, which runs before the endpoint is known. It may be nil.
	cors Step
	// keys is the step API_KEY. It may be nil.
	keys *apiKey
}

// NewDomain builds the steps that all endpoints of a domain share.
func NewDomain(env *Env, from *catalog.Domain) (*Domain, error) {
	env.consumers = newConsumers(env, from)
	d := &Domain{env: env, from: from}
	for i, p := range order {
		if p.domain == nil {
			continue
		}
		s, err := p.domain(env, from)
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

// Admit runs CORS, the only step that needs no endpoint. CORS answers preflights.
func (d *Domain) Admit(c *Exchange) (responded bool, err error) {
	if d.cors == nil {
		return false, nil
	}
	responded, err = d.cors.Serve(c)
	if responded || err != nil {
		c.By = order[0].plugins[0]
	}
	return responded, err
}

// Return adds the headers of the domain to a response or refusal. It runs last, just before the
// client gets the response.
func (d *Domain) Return(c *Exchange) {
	c.addRateLimitHeaders()
	c.addCookies()
	if r, ok := d.cors.(Returner); ok {
		r.Return(c)
	}
}

// Chain has the steps of one endpoint in their order. HTTP_PROXY is the last step.
type Chain struct {
	steps []Step
	// returners has an entry for each step: the step itself if it is a Returner, otherwise nil.
	returners []Returner
	// slots has the index in order of each step.
	slots []int
	// afterAuth is the index of the first step after authentication and quotas. backend is the index
	// of the first step that runs only if the call needs a backend.
	afterAuth, backend int
	// cost reads the cost of a call from bodies. It is nil if the cost does not depend on a body.
	// firstQuota is the index of the first quota step; cost.begin runs just before that step.
	cost       *usageCost
	firstQuota int
}

// Chain builds the steps of one endpoint.
func (d *Domain) Chain(e *catalog.Endpoint) (*Chain, error) {
	ch := &Chain{firstQuota: -1}
	for i, p := range order {
		s := d.authentication(i, e)
		if i == 0 { // CORS belongs to the domain
			continue
		}
		if p.endpoint != nil {
			own, err := p.endpoint(d.env, d.from, e)
			if err != nil {
				return nil, fmt.Errorf("endpoint %s: %s: %w", e.ID(), p.plugins[0], err)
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

// Admit runs the steps that need no backend. If the body is too large, Admit refuses the call after
// authentication. So quotas count the call, as they count a call whose chunked body grows too
// large, and no Pre API sees it.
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
			if c.By == "" { // a step for two plugins may have set it
				c.By = ch.name(i)
			}
			return false, err
		}
		if responded {
			c.By = ch.name(i)
			if _, ok := s.(*mock); ok && ch.cost != nil {
				ch.cost.settle(c)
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

// Finish runs CONCURRENCY and HTTP_PROXY for a call that Admit has let through.
func (ch *Chain) Finish(c *Exchange) error {
	last := len(ch.steps) - 1
	if ch.backend < last {
		defer func() { // also after a panic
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
		ch.cost.settle(c)
	}
	ch.runReturners(c, last)
	return nil
}

// name returns the plugin name of step i. The quotas of domain and endpoint share one step. This
// step has the name of the domain's quota if the domain has one.
func (ch *Chain) name(i int) string {
	plugins := order[ch.slots[i]].plugins
	if q, ok := ch.steps[i].(*usageQuota); ok && !q.ofDomain {
		return plugins[1]
	}
	return plugins[0]
}

// runReturners passes a response of step i to all earlier Returners, the nearest first.
func (ch *Chain) runReturners(c *Exchange, i int) {
	for i--; i >= 0; i-- {
		if r := ch.returners[i]; r != nil {
			r.Return(c)
		}
	}
}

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

// Decision is what a step would do with a call.
type Decision string

// The decisions.
const (
	// Passed: the call continues with the next plugin.
	Passed Decision = "pass"
	// Responded: the plugin answers, and the answer is not an error.
	Responded Decision = "answer"
	// Rejected: the plugin refuses the call. Answer has the error.
	Rejected Decision = "refuse"
	// Called: the gateway calls the backend, and the client gets its response.
	Called Decision = "call"
	// Unknown: only a real call can show the decision. The findings of later plugins assume that
	// the call continues.
	Unknown Decision = "unknown"
	// Unreached: an earlier plugin has ended the call.
	Unreached Decision = "unreached"
)

// Finding is what one step would do with a call, and why. It never contains a secret.
type Finding struct {
	// Plugins has the name of the plugin. It has two names if domain and endpoint both may have a
	// quota, because the quotas are decided together.
	Plugins  []string `json:"plugins"`
	Decision Decision `json:"decision"`
	// Reason is a text for people.
	Reason string `json:"reason"`
	// StringToSign is the text that the client must sign for HMAC. Other plugins leave it empty.
	// Its lines end with LF.
	StringToSign string `json:"stringToSign,omitempty"`
	// Response is the response to the client. It is nil unless Decision is Answered or Refused.
	Response *Response `json:"answer,omitempty"`
}

// Ends reports whether the call ends at this step.
func (f *Finding) Ends() bool { return f.Decision == Responded || f.Decision == Rejected }

// Response is a response that the gateway itself would give.
type Response struct {
	Status int `json:"status"`
	// ResultCode and ResultMessage are the fields of an error. They are 0 and empty if the
	// response is not an error of the gateway.
	ResultCode    int    `json:"resultCode,omitempty"`
	ResultMessage string `json:"resultMessage,omitempty"`
	// Headers are the configured headers, by name.
	Headers map[string]string `json:"headers,omitempty"`
	// BodyBytes is the length of the configured body.
	BodyBytes int `json:"bodyBytes,omitempty"`
}

// RejectedWith converts an error to an Answer.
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

// Shown returns the value of a configured header for display. It returns a placeholder if the
// name suggests that the value is a credential.
func Shown(name, value string) string {
	lower := strings.ToLower(name)
	for _, word := range [...]string{"auth", "cookie", "token", "key", "secret", "password", "credential", "signature", "session"} {
		if strings.Contains(lower, word) {
			return catalog.SecretPlaceholder
		}
	}
	return value
}

// Explain says what CORS would do with a call. The list is empty if the domain has no CORS.
func (d *Domain) Explain(c *Exchange) (findings []Finding) {
	if d.cors != nil {
		findings = append(findings, explain(d.cors, 0, c))
	}
	return findings
}

// Explain says what each step would do with a call, in the order of the steps.
func (ch *Chain) Explain(c *Exchange) (findings []Finding) {
	over := false
	for i, s := range ch.steps {
		f := Finding{Plugins: order[ch.slots[i]].plugins, Decision: Unreached, Reason: "an earlier plugin answers the request"}
		if !over {
			f = explain(s, ch.slots[i], c)
			over = f.Ends()
		} else if _, signed := s.(*hmacAuth); signed { // people may call Explain to see stringToSign
			f.StringToSign = stringToSign(c)
		}
		findings = append(findings, f)
	}
	return findings
}

func explain(s Step, slot int, c *Exchange) Finding {
	f := s.Explain(c)
	f.Plugins = order[slot].plugins
	return f
}
