package plugin

import (
	"cmp"
	"errors"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/proxy/upstream"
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
	quota   Quota
	// units is what a cap reserves if the cost doesn't depend on the request body.
	units  int64
	byBody bool
	headerCharge
}

// overflowTarget is one target, together with the httpProxy that forwards to it alone.
type overflowTarget struct {
	*httpProxy
	from *config.Target
	// request is the template for taking units from the caps. It is nil if there are none, or if the route is free.
	request *quota.Request
	caps    []quota.Limit
	headers targetHeaders
}

func newOverflow(env *Env, d *config.Domain, e *config.Endpoint) (Step, error) {
	backend, cost := d.Proxy(e), e.Plugins.UsageCost
	o := &overflow{quota: env.Quota, units: 1, modelFrom: config.DefaultModelFrom, headerCharge: newHeaderCharge(env, cost)}
	if cost != nil {
		o.units, o.byBody, o.modelFrom = cost.Units, cost.ReadsBody(), cmp.Or(cost.ModelFrom, o.modelFrom)
	}
	if backend.RoutesByModel() {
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
		t := &overflowTarget{httpProxy: forward, from: from, headers: newTargetHeaders(from)}
		if from.Limits != nil && !e.Free {
			t.request = &quota.Request{API: d.Key, Domain: d.Key, Endpoint: quota.TargetEndpoint(from.Name), Stage: quota.AtTarget, Reserve: true}
			for i := range from.Limits {
				t.caps = append(t.caps, from.Limits[i].Limit(t.request.Endpoint, config.OrderAfterAuthentication))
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
	bill := &c.accounting().bill
	if err = o.forward(c); err != nil && !bill.reached {
		c.Units = 0 // no target did any work, so the request is free
		c.SettleUnits(0)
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
	if o.spec != nil {
		body, err := c.readJSON(o.spec)
		if err != nil {
			return "", nil, err
		}
		if model, _ = body.Text(0); model == "" {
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
	// final is true if the attempt has consumed a streamed body, so that no other target can be tried.
	final bool
}

// forward tries each candidate once.
func (o *overflow) forward(c *Exchange) error {
	model, candidates, err := o.candidates(c)
	if err != nil {
		return err
	}
	o.account.hideClient(c)
	common := commonHeadersOf(c)
	wait, limited := time.Duration(math.MaxInt64), false
	var s skip
	for i, t := range candidates {
		last := i == len(candidates)-1
		if s = o.backoff(t, last); s.why == "" {
			t.headers.apply(&c.Upstream, common)
			t.rename(c, model)
			if s, err = o.try(c, t, last); s.why == "" {
				return err
			}
		}
		t.servers.Overflowed(s.why)
		wait, limited = min(wait, s.wait), limited || s.why != upstream.Unreachable
		if s.final {
			break
		}
	}
	if !limited || o.account == nil { // an outage must not look like a rate limit
		return s.failure
	}
	c.RetryAfter = wholeSeconds(wait)
	return apierror.NoTargetLeft
}

const (
	// defaultBackoff applies if a target doesn't say how long to wait, and longestBackoff limits what it may ask for.
	defaultBackoff, longestBackoff = 5 * time.Second, 5 * time.Minute
	// unreachableScope is the backoff scope for failed connections. It is not a valid model name.
	unreachableScope = "\x00"
)

// backoff returns the reason to skip a target without trying it, if any. The last candidate is tried even if it was
// unreachable or keeps failing. Without models it is always tried, because one client's 429 would otherwise block
// the whole route.
func (o *overflow) backoff(t candidate, last bool) skip {
	if wait := t.servers.Backoff(t.model); wait > 0 && !(last && o.spec == nil) {
		return skip{why: upstream.BackingOff, wait: wait}
	}
	if last {
		return skip{}
	}
	if wait := t.servers.Backoff(unreachableScope); wait > 0 {
		return skip{why: upstream.Unreachable, wait: wait}
	}
	if wait := t.servers.Suspension(); wait > 0 {
		return skip{why: upstream.Unreachable, wait: wait}
	}
	return skip{}
}

// rename puts the target's name for the model into the body, or restores the name that the client sent.
func (t candidate) rename(c *Exchange, requested string) {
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
	customers := len(n.reserved)
	switch v, err := o.reserve(c, t); {
	case err != nil:
		return skip{}, err
	case !v.Admitted:
		return skip{why: upstream.OverCap, wait: v.RetryAfter}, nil
	}
	// From here on, the cap is settled together with the customer's limits, however the request ends.
	n.bill.reached, c.Cause = true, nil
	release := func() {
		for _, r := range n.reserved[customers:] {
			r.Settle(0)
		}
		n.reserved, n.bill.reached, c.Broken = n.reserved[:customers], false, nil
		c.Response.DropBody()
	}
	streams := c.Upstream.Coming != nil
	_, err := t.Serve(c)
	consumed := streams && c.Upstream.Coming == nil
	failed, _ := c.Cause.(*upstream.Error)
	// A gRPC client chooses its own timeout, so that says nothing about the target.
	impatient := failed != nil && failed.Reason == upstream.Timeout && c.Upstream.Timeout != 0
	if !impatient && (failed == nil || !failed.Unsent) {
		t.servers.Record(c.Response.Status, c.Cause)
	}
	switch status := c.Response.Status; {
	case failed != nil && failed.Unsent:
		release()
		if failed.Reason == upstream.Connect || failed.Reason == upstream.Timeout && !impatient {
			t.servers.BackOff(unreachableScope, defaultBackoff)
		}
		return skip{upstream.Unreachable, defaultBackoff, err, consumed}, nil
	case err != nil: // the target may charge for the request
		return skip{}, err
	case isOverloaded(status) && (o.account != nil || !last):
		wait := requestedWait(c.Response.Fields, time.Now())
		t.servers.BackOff(t.model, wait)
		if consumed && o.account == nil { // the client gets this response, and its retry goes to the next target
			break
		}
		release()
		return skip{why: upstream.Overloaded, wait: wait, final: consumed}, nil
	case status == http.StatusUnauthorized && o.account != nil:
		release()
		c.Cause = errKeyRejected
		t.observer.Failed(c.Server, errKeyRejected)
		return skip{}, apierror.ProviderKeyRejected
	}
	o.settleRequest(c)
	o.account.hideProvider(&c.Response)
	return skip{}, nil
}

var errKeyRejected = &upstream.Error{Reason: upstream.Broken, Err: errors.New("the provider responded with HTTP 401; check the key in the target's requestHeaders")}

// reserve takes the request's reservation from the target's caps, and adds it to the customer's reservations. It
// never fails open, because a cap limits what the operator pays.
func (o *overflow) reserve(c *Exchange, t candidate) (quota.Verdict, error) {
	if t.request == nil {
		return quota.Verdict{Admitted: true}, nil
	}
	n := c.accounting()
	if n.bill.undecided != nil { // the request has already waited in vain for the log, which decides every cap
		c.Cause = n.bill.undecided
		return quota.Verdict{}, apierror.QuotaUndecided
	}
	units := cmp.Or(n.bill.units, o.units)
	n.request = *t.request
	n.request.Units, n.request.Caller = uint32(units), c
	v, err := o.quota.Take(&n.request)
	if err != nil {
		c.Cause = err
		return v, apierror.QuotaUndecided
	}
	if v.Reservation != nil {
		n.reserved = append(n.reserved, v.Reservation)
		c.Units, n.bill.reserved = units, units
	}
	return v, nil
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
