package plugin

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/proxy/plugin/provider"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// failover replaces httpProxy for a backend whose targets are tried in order. A request goes to the first target that
// serves its model, is not backing off and has budget left. It moves on only if the target certainly did no work.
type failover struct {
	targets []*failoverTarget
	// spec finds the model, which is its first field, at modelFrom. It is nil if no target has models.
	spec      *jsonstrict.Spec
	modelFrom string
	// holdsBody is true if the whole body is needed for the model or for a second provider. Ordinary backends get the
	// body as they would with any other balancing method.
	holdsBody bool
	// account is nil unless the targets are providers.
	account *provider.Account
	env     *Env
	// units is what a cap reserves if the cost doesn't depend on the request body.
	units  int64
	byBody bool
	// llmWait is how long a request waits for the reservations under its last target's caps.
	llmWait time.Duration
	headerCharge
}

// failoverTarget is one target, together with the httpProxy that forwards to it alone.
type failoverTarget struct {
	*httpProxy
	from *config.Target
	// needs is nil if the target has no caps, or if the route is free.
	needs   *charge.Needs
	caps    []quota.Limit
	headers provider.TargetHeaders
	keys    provider.Keys
}

func newFailover(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
	backend := api.Proxy(endpoint)
	cost := endpoint.Plugins.UsageCost
	f := &failover{env: env, units: 1, modelFrom: config.DefaultModelFrom, headerCharge: newHeaderCharge(env, cost)}
	if cost != nil {
		f.units = cost.Units
		f.byBody = cost.ReadsBody()
		f.modelFrom = cmp.Or(cost.ModelFrom, f.modelFrom)
	}
	if l := api.Plugins.LLM; l != nil { // the llm step reads the body
		f.byBody = true
		f.llmWait = l.Wait
	} else if backend.RoutesByModel() {
		f.spec = jsonstrict.NewSpec(append([]string{f.modelFrom}, costPointers(cost)...)...)
	}
	if backend.HasProviders() {
		f.account = provider.NewAccount(api, backend)
	}

	for i := range backend.Targets {
		if backend.Targets[i].Share() == 0 {
			continue
		}
		target, err := newFailoverTarget(env, api, endpoint, i)
		if err != nil {
			return nil, err
		}
		f.targets = append(f.targets, target)
	}

	hasSecondProvider := f.account != nil && len(f.targets) > 1
	f.holdsBody = (f.spec != nil || hasSecondProvider) && reachesBackend(endpoint)
	return f, nil
}

// newFailoverTarget builds the target with the given index in an endpoint's backend.
func newFailoverTarget(env *Env, api *config.API, endpoint *config.Endpoint, index int) (*failoverTarget, error) {
	backend := *api.Proxy(endpoint)
	from := &backend.Targets[index]
	backend.Targets = backend.Targets[index : index+1]
	backend.Balance = ""
	forward, err := newHTTPProxy(env, &backend)
	if err != nil {
		return nil, err
	}

	t := &failoverTarget{
		httpProxy: forward,
		from:      from,
		headers:   provider.NewTargetHeaders(from),
		keys:      provider.NewKeys(from.RequestHeaders),
	}
	if from.Limits != nil && !endpoint.Free {
		t.needs = chargedRoute(env, api, endpoint).TargetNeeds(from.Name)
		for i := range from.Limits {
			t.caps = append(t.caps, from.Limits[i].QuotaLimit(t.needs.Request.Endpoint, config.OrderAfterAuthentication))
		}
	}
	return t, nil
}

// reachesBackend reports whether the endpoint's requests are forwarded, rather than served by the gateway.
func reachesBackend(endpoint *config.Endpoint) bool {
	return endpoint.Plugins.Mock == nil && !endpoint.ShowsUsage
}

// maxBody implements wholeBodyStep.
func (f *failover) maxBody() int64 {
	if !f.holdsBody {
		return 0
	}
	return defaultModelBody
}

func (f *failover) Serve(e *Exchange) (responded bool, err error) {
	accounts := e.accounting()
	if e.LLM != nil {
		err = e.LLM.serve(e, f.forward)
	} else {
		err = f.forward(e)
	}

	if err != nil && !accounts.charge.IsForwarded() && accounts.outcome == charge.Completed {
		accounts.outcome = charge.Undelivered
	}
	return err == nil, err
}

// candidate is a target that serves the request, and its name for the model.
type candidate struct {
	*failoverTarget
	model string
}

// candidates reads the request's model, and returns the targets that serve it.
func (f *failover) candidates(e *Exchange) (model string, list []candidate, err error) {
	if e.LLM != nil {
		return "", e.LLM.candidates(f.targets), nil
	}

	if f.spec != nil {
		body, err := e.readJSON(f.spec)
		if err != nil {
			return "", nil, err
		}
		model, _ = body.Text(0)
		if model == "" {
			return "", nil, apierror.Malformed("the body must name a model at " + f.modelFrom)
		}
	} else if f.holdsBody {
		if _, err := e.holdAll(); err != nil {
			return "", nil, err
		}
	}

	for _, t := range f.targets {
		if name, served := t.from.ModelName(model); served {
			list = append(list, candidate{t, name})
		}
	}
	if list == nil {
		return "", nil, apierror.UnknownModel
	}
	return model, list, nil
}

// skip explains why a request moves past a target, and how long the target should take to accept it. failure is the
// error for a target that could not be reached.
type skip struct {
	why     upstream.FailoverReason
	wait    time.Duration
	failure error
	// final is true if no other target can be tried, because a streamed body is consumed or the client has left.
	final bool
	// message is the provider's reason for its HTTP 429, without account names.
	message string
}

// forward tries each candidate once.
func (f *failover) forward(e *Exchange) error {
	model, candidates, err := f.candidates(e)
	if err != nil {
		return err
	}

	f.account.HideClient(&e.Upstream, len(e.Request.Fields))
	common := provider.NewCommonHeaders(&e.Upstream, e.hasReadJSON())

	var skips []skip
	for i, t := range candidates {
		last := i == len(candidates)-1
		s := f.backoff(e, t, last)
		if s.why == "" {
			t.headers.Apply(&e.Upstream, common)
			t.rename(e, model)
			s, err = f.try(e, t, last)
		}
		if s.why == "" {
			return err
		}

		t.servers.FailedOver(s.why)
		skips = append(skips, s)
		if s.final {
			break
		}
	}
	return f.noneLeft(e, skips)
}

// noneLeft returns the error for a request that has moved past all of its targets.
func (f *failover) noneLeft(e *Exchange, skips []skip) error {
	wait := time.Duration(math.MaxInt64)
	limited := false
	message := ""
	for _, s := range skips {
		if s.why == upstream.AccountRejected {
			e.Cause = s.failure
			return apierror.ProviderKeyRejected
		}
		wait = min(wait, s.wait)
		limited = limited || s.why != upstream.Unreachable
		message = cmp.Or(message, s.message)
	}

	if !limited || f.account == nil { // an outage must not look like a rate limit
		return skips[len(skips)-1].failure
	}

	e.RetryAfter = wholeSeconds(wait)
	e.state.accounts.outcome = charge.NoCapacity
	isOverCap := func(s skip) bool { return s.why == upstream.OverCap }
	if message == "" && e.LLM != nil && slices.ContainsFunc(skips, isOverCap) {
		cost := config.FormatDollars(uint64(e.state.accounts.bill.units))
		message = "this request may cost up to " + cost + ", which is more than the provider's spending cap has left"
	}
	if message != "" {
		return apierror.NoTargetLeft.Because(message)
	}
	return apierror.NoTargetLeft
}

const (
	// silentStream is how long a provider must have failed to begin a stream for the client's disconnect to count against it.
	// Clients give up long before the timeout.
	silentStream = 15 * time.Second
	// unreachableScope is the backoff scope for failed connections. It is not a valid model name.
	unreachableScope = "\x00"
)

// backoff returns the reason to skip a target without trying it, if any. The last candidate is tried even if it was
// unreachable or keeps failing. Without models it is always tried, because one client's 429 would otherwise block
// the whole route.
func (f *failover) backoff(e *Exchange, t candidate, last bool) skip {
	alwaysTried := last && t.model == ""
	if wait := t.servers.Backoff(t.model, e.size()); wait > 0 && !alwaysTried {
		return skip{why: upstream.BackingOff, wait: wait}
	}
	if last {
		return skip{}
	}

	if wait := t.servers.Backoff(unreachableScope, upstream.Size{}); wait > 0 {
		return skip{why: upstream.Unreachable, wait: wait}
	}
	if wait := t.servers.Suspension(e.customer); wait > 0 {
		return skip{why: upstream.Unreachable, wait: wait}
	}
	return skip{}
}

// size measures the request, for the backoff after a provider's HTTP 429.
func (e *Exchange) size() upstream.Size {
	s := upstream.Size{Bytes: max(e.Request.Length, 0), Output: e.state.accounts.bill.units}
	if e.LLM != nil { // a reservation mostly reflects the model's maxOutput
		s.Output = e.LLM.request.TokenLimit()
	}
	if w := &e.state.buffers.whole; w.held {
		s.Bytes = 0
		for _, p := range w.pieces {
			s.Bytes += int64(len(p))
		}
	}
	return s
}

// rename puts the target's name for the model into the body, or restores the name that the client sent.
func (t candidate) rename(e *Exchange, requested string) {
	if e.LLM != nil {
		e.LLM.addressTo(e, t.model)
		return
	}
	if requested == "" { // the backend has no models
		return
	}

	body := e.strictBody()
	if t.model == requested {
		body.Set(0, nil)
	} else {
		body.Set(0, []byte(source.Quote(t.model)))
	}
	e.Upstream.Body = body.Pieces()
}
