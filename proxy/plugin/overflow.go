package plugin

import (
	"cmp"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// overflow replaces httpProxy for a backend whose targets are tried in order. A request goes to the first target that
// serves its model, is not backing off and has budget left. It moves on only if the target certainly did no work.
type overflow struct {
	targets []*overflowTarget
	// spec finds the model, which is its first field, at modelFrom. It is nil if no target has models.
	spec      *jsonstrict.Spec
	modelFrom string
	// holdsBody is true if the whole body is needed for the model or for a second provider. Ordinary backends get the
	// body as they would with any other balancing method.
	holdsBody bool
	// account is nil unless the targets are providers.
	account *providerAccount
	env     *Env
	// units is what a cap reserves if the cost doesn't depend on the request body.
	units  int64
	byBody bool
	// llmWait is how long a request waits for the reservations under its last target's caps.
	llmWait time.Duration
	headerCharge
}

// overflowTarget is one target, together with the httpProxy that forwards to it alone.
type overflowTarget struct {
	*httpProxy
	from *config.Target
	// needs is nil if the target has no caps, or if the route is free.
	needs   *charge.Needs
	caps    []quota.Limit
	headers targetHeaders
	keys    providerKeys
}

func newOverflow(env *Env, d *config.API, e *config.Endpoint) (Step, error) {
	backend, cost := d.Proxy(e), e.Plugins.UsageCost
	o := &overflow{env: env, units: 1, modelFrom: config.DefaultModelFrom, headerCharge: newHeaderCharge(env, cost)}
	if cost != nil {
		o.units, o.byBody, o.modelFrom = cost.Units, cost.ReadsBody(), cmp.Or(cost.ModelFrom, o.modelFrom)
	}
	if l := d.Plugins.LLM; l != nil { // the llm step reads the body
		o.byBody, o.llmWait = true, l.Wait
	} else if backend.RoutesByModel() {
		o.spec = jsonstrict.NewSpec(append([]string{o.modelFrom}, costPointers(cost)...)...)
	}
	if backend.HasProviders() {
		o.account = newProviderAccount(d, backend)
	}
	for i := range backend.Targets {
		from, alone := &backend.Targets[i], *backend
		if from.Share() == 0 {
			continue
		}
		alone.Targets, alone.Balance = backend.Targets[i:i+1], ""
		forward, err := newHTTPProxy(env, &alone)
		if err != nil {
			return nil, err
		}
		t := &overflowTarget{httpProxy: forward, from: from, headers: newTargetHeaders(from), keys: newProviderKeys(from.RequestHeaders)}
		if from.Limits != nil && !e.Free {
			t.needs = chargedRoute(env, d, e).TargetNeeds(from.Name)
			for i := range from.Limits {
				t.caps = append(t.caps, from.Limits[i].QuotaLimit(t.needs.Request.Endpoint, config.OrderAfterAuthentication))
			}
		}
		o.targets = append(o.targets, t)
	}
	o.holdsBody = (o.spec != nil || o.account != nil && len(o.targets) > 1) && reachesBackend(e)
	return o, nil
}

// reachesBackend reports whether the endpoint's requests are forwarded, rather than served by the gateway.
func reachesBackend(e *config.Endpoint) bool { return e.Plugins.Mock == nil && !e.ShowsUsage }

// maxBody implements wholeBodyStep.
func (o *overflow) maxBody() int64 {
	if !o.holdsBody {
		return 0
	}
	return defaultModelBody
}

func (o *overflow) Serve(c *Exchange) (responded bool, err error) {
	n := c.accounting()
	if c.LLM != nil {
		err = c.LLM.serve(c, o.forward)
	} else {
		err = o.forward(c)
	}
	if err != nil && !n.charge.IsForwarded() && n.outcome == charge.Completed {
		n.outcome = charge.Undelivered
	}
	return err == nil, err
}

// candidate is a target that serves the request, and its name for the model.
type candidate struct {
	*overflowTarget
	model string
}

// candidates reads the request's model, and returns the targets that serve it.
func (o *overflow) candidates(c *Exchange) (model string, list []candidate, err error) {
	if c.LLM != nil {
		return "", c.LLM.candidates(o.targets), nil
	}
	if o.spec != nil {
		body, err := c.readJSON(o.spec)
		if err != nil {
			return "", nil, err
		}
		model, _ = body.Text(0)
		if model == "" {
			return "", nil, apierror.Malformed("the body must name a model at " + o.modelFrom)
		}
	} else if o.holdsBody {
		if _, err := c.holdAll(); err != nil {
			return "", nil, err
		}
	}
	for _, t := range o.targets {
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
	why     upstream.Overflow
	wait    time.Duration
	failure error
	// final is true if no other target can be tried, because a streamed body is consumed or the client has left.
	final bool
	// message is the provider's reason for its HTTP 429, without account names.
	message string
}

// forward tries each candidate once.
func (o *overflow) forward(c *Exchange) error {
	model, candidates, err := o.candidates(c)
	if err != nil {
		return err
	}
	o.account.hideClient(c)
	common := commonHeadersOf(c)
	var skips []skip
	for i, t := range candidates {
		last := i == len(candidates)-1
		s := o.backoff(c, t, last)
		if s.why == "" {
			t.headers.apply(&c.Upstream, common)
			t.rename(c, model)
			s, err = o.try(c, t, last)
		}
		if s.why == "" {
			return err
		}
		t.servers.Overflowed(s.why)
		skips = append(skips, s)
		if s.final {
			break
		}
	}
	return o.noneLeft(c, skips)
}

// noneLeft returns the error for a request that has moved past all of its targets.
func (o *overflow) noneLeft(c *Exchange, skips []skip) error {
	wait, limited, message := time.Duration(math.MaxInt64), false, ""
	for _, s := range skips {
		if s.why == upstream.AccountRejected {
			c.Cause = s.failure
			return apierror.ProviderKeyRejected
		}
		wait, limited, message = min(wait, s.wait), limited || s.why != upstream.Unreachable, cmp.Or(message, s.message)
	}
	if !limited || o.account == nil { // an outage must not look like a rate limit
		return skips[len(skips)-1].failure
	}
	c.RetryAfter = wholeSeconds(wait)
	c.accounts.outcome = charge.NoCapacity
	if message == "" && c.LLM != nil && slices.ContainsFunc(skips, func(s skip) bool { return s.why == upstream.OverCap }) {
		message = "this request may cost up to " + config.FormatDollars(uint64(c.accounts.bill.units)) + ", which is more than the provider's spending cap has left"
	}
	if message != "" {
		return apierror.NoTargetLeft.Because(message)
	}
	return apierror.NoTargetLeft
}

const (
	// defaultBackoff applies if a target doesn't say how long to wait, and longestBackoff limits what it may ask for.
	defaultBackoff, longestBackoff = 5 * time.Second, 5 * time.Minute
	// silentStream is how long a provider must have failed to begin a stream for the client's disconnect to count against it.
	// Clients give up long before the timeout.
	silentStream = 15 * time.Second
	// unreachableScope is the backoff scope for failed connections. It is not a valid model name.
	unreachableScope = "\x00"
)

// backoff returns the reason to skip a target without trying it, if any. The last candidate is tried even if it was
// unreachable or keeps failing. Without models it is always tried, because one client's 429 would otherwise block
// the whole route.
func (o *overflow) backoff(c *Exchange, t candidate, last bool) skip {
	if wait := t.servers.Backoff(t.model, c.size()); wait > 0 && !(last && t.model == "") {
		return skip{why: upstream.BackingOff, wait: wait}
	}
	if last {
		return skip{}
	}
	if wait := t.servers.Backoff(unreachableScope, upstream.Size{}); wait > 0 {
		return skip{why: upstream.Unreachable, wait: wait}
	}
	if wait := t.servers.Suspension(c.customer); wait > 0 {
		return skip{why: upstream.Unreachable, wait: wait}
	}
	return skip{}
}

// size measures the request, for the backoff after a provider's HTTP 429.
func (c *Exchange) size() upstream.Size {
	s := upstream.Size{Bytes: max(c.Request.Length, 0), Output: c.accounts.bill.units}
	if c.LLM != nil { // a reservation mostly reflects the model's maxOutput
		s.Output = c.LLM.request.TokenLimit()
	}
	if w := &c.accounts.whole; w.held {
		s.Bytes = 0
		for _, p := range w.pieces {
			s.Bytes += int64(len(p))
		}
	}
	return s
}

// customer identifies whoever has composed the request, as far as the gateway can tell.
func (c *Exchange) customer() string {
	if c.Consumer != nil {
		return c.Consumer.Owner + "/" + c.Consumer.ID
	}
	return cmp.Or(string(c.keylessCaller()), c.callerAddress())
}

// rename puts the target's name for the model into the body, or restores the name that the client sent.
func (t candidate) rename(c *Exchange, requested string) {
	if c.LLM != nil {
		c.LLM.aim(c, t.model)
		return
	}
	if requested == "" { // the backend has no models
		return
	}
	body := c.strictBody()
	if t.model == requested {
		body.Set(0, nil)
	} else {
		body.Set(0, []byte(source.Quote(t.model)))
	}
	c.Upstream.Body = body.Pieces()
}

// try sends the request to one target, if its caps allow that. An empty skip means that the result is final.
func (o *overflow) try(c *Exchange, t candidate, last bool) (skip, error) {
	n := c.accounting()
	v, err := o.reserve(c, t, last)
	switch {
	case err != nil:
		return skip{}, err
	case v.Reason == quota.Reconfigured: // the remaining targets are outdated too
		n.outcome = charge.RejectedBy(&v)
		c.RetryAfter = wholeSeconds(v.RetryAfter)
		return skip{}, apierror.NoTargetLeft
	case !v.Admitted:
		return skip{why: upstream.OverCap, wait: v.RetryAfter}, nil
	}
	if err := c.retake(quota.AtTarget); err != nil {
		return skip{}, err
	}

	// From here on, the cap is settled together with the customer's limits, however the request ends.
	n.charge.Forward()
	c.Cause = nil
	release := func() {
		n.charge.ReleaseTarget()
		n.outcome = charge.Completed
		c.Broken = nil
		c.Response.DropBody()
	}
	streams := c.Upstream.Coming != nil
	err = c.LLM.send(c, t.httpProxy)
	final := (streams && c.Upstream.Coming == nil) || c.hasHungUp()
	failed, _ := c.Cause.(*upstream.Error)
	// A gRPC client chooses its own timeout, so that says nothing about the target.
	impatient := failed != nil && failed.Reason == upstream.Timeout && c.Upstream.Timeout != 0
	if o.account != nil && failed != nil && !failed.Unsent && c.Response.Status >= http.StatusBadRequest {
		failed, err, c.Cause = nil, nil, nil // only an error's body is missing, and its status shows that no work was done
	}
	var problem providerError
	if err == nil && o.account != nil && c.Response.Status >= http.StatusBadRequest {
		problem = readError(&c.Response, t.keys)
	}
	if problem.blamesAccount { // a customer may be able to provoke this, so it must not affect later requests
		cause := &upstream.Error{Reason: upstream.Broken, Err: fmt.Errorf("the provider responded with HTTP %d; check the target's key and its account's credit", c.Response.Status)}
		release()
		t.observer.Failed(c.Server, cause)
		return skip{why: upstream.AccountRejected, failure: cause, final: final}, nil
	}
	switch {
	case impatient, failed != nil && failed.Unsent:
	case err == upstream.ErrLeft:
		if c.LLM != nil && c.LLM.request.Stream && c.ServerTook > silentStream {
			t.servers.Record(http.StatusGatewayTimeout, nil, c.customer)
		}
	case err == nil && c.Response.Status < http.StatusMultipleChoices && c.LLM != nil && c.LLM.client != nil:
		c.LLM.servers = t.servers // only the body shows whether the request has succeeded
	default:
		t.servers.Record(c.Response.Status, c.Cause, c.customer)
	}
	switch status := c.Response.Status; {
	case failed != nil && failed.Unsent:
		release()
		if failed.Reason == upstream.Connect || failed.Reason == upstream.Timeout && !impatient {
			t.servers.BackOff(unreachableScope, upstream.Size{}, defaultBackoff)
		}
		return skip{why: upstream.Unreachable, wait: defaultBackoff, failure: err, final: final}, nil
	case err != nil: // the target may charge for the request
		o.reportUnseen(c, err)
		return skip{}, err
	case isOverloaded(status) && (o.account != nil || !last):
		s := skip{why: upstream.Overloaded, wait: requestedWait(c.Response.Fields, time.Now()), final: final}
		var size upstream.Size
		if status == http.StatusTooManyRequests && o.account != nil { // the request itself may be too large for the account's rate limit
			size, s.message = c.size(), withoutAccountNames(problem.message, c.Response.Fields)
		}
		if c.LLM == nil || c.LLM.request.IsOrdinary() {
			t.servers.BackOff(t.model, size, s.wait)
		}
		if final && o.account == nil { // the client gets this response, and its retry goes to the next target
			break
		}
		release()
		return s, nil
	}
	o.report(c)
	o.account.hideProvider(&c.Response, t.keys)
	if c.LLM != nil { // an SDK would follow it with the prompt and the customer's key
		c.Response.Fields = c.Response.Fields.Without(header.Location)
	}
	return skip{}, nil
}

// reserve takes the request's reservation from the target's caps. It never fails open,
// because a cap limits what the operator pays.
func (o *overflow) reserve(c *Exchange, t candidate, last bool) (quota.Verdict, error) {
	if t.needs == nil {
		return quota.Verdict{Admitted: true}, nil
	}
	n := c.accounting()
	if n.undecided != nil { // the request has already waited in vain for the log, which decides every cap
		c.Cause = n.undecided
		return quota.Verdict{}, apierror.QuotaUndecided
	}
	n.charge.Ask(&n.request, t.needs, charge.Payer{Caller: c})
	llmWait := o.llmWait
	if !last { // the next target can take the request at once
		llmWait = 0
	}
	v, err := c.decide(o.env, t.needs, llmWait)
	if err != nil && !endsWait(err) {
		c.Cause, err = err, apierror.QuotaUndecided
	}
	return v, err
}

// statusOverloaded is Anthropic's status for a lack of capacity.
const statusOverloaded = 529

func isOverloaded(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable || status == statusOverloaded
}

// requestedWait returns the backoff that a response asks for.
func requestedWait(fields header.List, now time.Time) time.Duration {
	number := func(text []byte, unit time.Duration) (time.Duration, bool) {
		n, err := strconv.ParseFloat(string(text), 64)
		return time.Duration(min(n*float64(unit), float64(longestBackoff))), err == nil && n >= 0
	}
	value, _ := fields.Value([]byte("Retry-After-Ms"))
	if wait, ok := number(value, time.Millisecond); ok {
		return wait
	}
	value, _ = fields.Value([]byte("Retry-After"))
	if wait, ok := number(value, time.Second); ok {
		return wait
	}
	if date, err := http.ParseTime(string(value)); err == nil {
		return min(max(date.Sub(now), 0), longestBackoff)
	}
	return defaultBackoff
}
