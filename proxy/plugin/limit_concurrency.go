package plugin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Slots allocates concurrency slots. It must be safe for concurrent use.
type Slots interface {
	// Enter blocks until the request has a slot in every applicable limit, or one of them rejects it. An error
	// means that no decision is currently possible. The slots are held until Pass.Leave is called.
	Enter(*slots.Request) (slots.Verdict, error)
}

// SlotObserver observes an API's requests that are subject to a concurrency limit. It must be safe for
// concurrent use.
type SlotObserver interface {
	// Asked is called when a request asks for a slot, and Decided when the wait is over.
	Asked()
	Decided(waited time.Duration)
	// Began is called when a request acquires a slot, and Ended when it releases it.
	Began()
	Ended()
	// Rejected is called when a request gets no slot. product is the caller's product, if any.
	Rejected(product string, scope quota.Scope)
}

// concurrency implements the CONCURRENCY plugin and the concurrency limits of products.
type concurrency struct {
	slots    Slots
	observer SlotObserver
	shadowed Counter
	// api is empty if none of the API's limits apply, and endpoint is empty if the endpoint has no limit.
	api, endpoint string
	limits        []quota.Limit
	// waits is true if any of the API's limits lets requests queue.
	waits bool
	// failsClosed is true if the endpoint has no limits, but overrides the others' OnUnavailable with "reject".
	failsClosed bool
	// isPublic is true if a rejection may name its limit.
	isPublic bool
}

func buildConcurrency(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
	p := &concurrency{
		slots:    env.Slots,
		observer: env.Running,
		shadowed: env.Shadowed,
		isPublic: endpoint.RateLimitHeaders != nil && *endpoint.RateLimitHeaders,
	}
	if override := endpoint.Plugins.Concurrency; override != nil && len(override.Limits) == 0 {
		p.failsClosed = override.OnUnavailable == "reject"
	}

	narrowed := config.API{Plugins: api.Plugins, Endpoints: []config.Endpoint{*endpoint}}
	for _, limit := range narrowed.AllLimits() {
		if !limit.InFlight {
			continue
		}
		p.limits = append(p.limits, limit)
		p.api = api.Key
		p.waits = p.waits || limit.Wait > 0
		if limit.Endpoint != "" {
			p.endpoint = limit.Endpoint
		}
	}

	if len(p.limits) == 0 && !env.consumers.limitsRequests() {
		return nil, nil
	}
	if p.slots == nil {
		return nil, errors.New("this node cannot enforce concurrency limits")
	}
	return p, nil
}

// slotHolder is a request that holds slots or is waiting for them.
type slotHolder struct {
	upstream.BackendSession
	request  slots.Request
	watcher  disconnectWatcher
	queue    slotQueue
	pass     slots.Pass
	observer SlotObserver
}

// ended releases the slots once the request is no longer using a backend.
func (h *slotHolder) ended() {
	if h.pass != nil {
		h.pass.Leave()
		h.observer.Ended()
	}
}

// Serve implements Step. The request holds its slots until its BackendSession ends.
func (c *concurrency) Serve(e *Exchange) (responded bool, err error) {
	byProduct := e.product != nil && e.product.LimitsRequests
	if len(c.limits) == 0 && !byProduct {
		return false, nil
	}

	holder := &slotHolder{observer: c.observer}
	holder.request = slots.Request{API: c.api, Endpoint: c.endpoint, Caller: e, End: holder.Cut, FailClosed: c.failsClosed}
	if byProduct {
		holder.request.Product = e.product.Key
		holder.request.ProductCaller = (*productCaller)(e)
	}

	holder.watcher.client = e.Upstream.Client
	mayQueue := c.waits || (byProduct && e.product.RequestsWait)
	if holder.watcher.client != nil && mayQueue {
		holder.queue.begin(e)
		holder.request.Gone = holder.watcher.watch(holder.queue.mayStay)
	}

	c.observer.Asked()
	v, err := c.slots.Enter(&holder.request)
	c.observer.Decided(v.Waited)
	left := holder.watcher.stop(v.Waited > 0)
	holder.queue.end()

	if v.Pass != nil {
		c.observer.Began()
		holder.pass = v.Pass
		holder.Begin(holder.ended)
		e.Upstream.BackendSession = &holder.BackendSession
	}
	e.addWait(v.Waited)
	if v.Shadowed {
		e.Shadowed = true
		c.shadowed.Inc()
	}

	outcome := charge.Undelivered
	switch {
	case left:
		err = upstream.ErrLeft
	case holder.queue.isOutdated(v.Waited):
		e.Cause = errReconfigured
		outcome = charge.NoCapacity
		err = c.reject(e, &slots.Verdict{Scope: c.narrowestScope(), RetryAfter: quota.RejectedForNow})
	case err != nil:
		e.Cause = err
		err = apierror.QuotaUndecided
	case !v.Admitted:
		outcome = charge.NoCapacity
		err = c.reject(e, &v)
	case v.Waited > 0:
		err = e.verifyAgain()
	}

	if err != nil {
		e.accounting().outcome = outcome
	} else if e.state != nil {
		e.state.accounts.charge.Reach(charge.HasSlot)
	}
	return false, err
}

// narrowestScope returns the narrowest scope that has a limit.
func (c *concurrency) narrowestScope() quota.Scope {
	switch {
	case c.endpoint != "":
		return quota.ScopeEndpoint
	case c.api != "":
		return quota.ScopeAPI
	}
	return quota.ScopeProduct
}

// reject returns the error for a request that gets no slot.
func (c *concurrency) reject(e *Exchange, v *slots.Verdict) error {
	e.RetryAfter = wholeSeconds(v.RetryAfter)
	e.LimitScope = v.Scope
	e.noteFull(v.Rejected, c.isPublic)
	c.observer.Rejected(e.ProductKey(), v.Scope)
	return tooMany[v.Scope]
}

// tooMany holds the error for each scope.
var tooMany = [...]*apierror.Sealed{
	quota.NoScope:       apierror.TooManyForAPI,
	quota.ScopeProduct:  apierror.TooManyOfProduct,
	quota.ScopeAPI:      apierror.TooManyForAPI,
	quota.ScopeEndpoint: apierror.TooManyOfEndpoint,
}

// Explain implements Step.
func (c *concurrency) Explain(e *Exchange) Finding {
	byProduct := e.product != nil && e.product.LimitsRequests
	if len(c.limits) == 0 && !byProduct {
		return pass("no concurrency limit applies to this caller; a product's limits apply only to its consumers")
	}

	var parts []string
	caller := quotaCaller{Caller: e, request: e}
	var uses []slots.Use
	if e.InFlight != nil && len(c.limits) > 0 {
		uses = e.InFlight(c.api)
	}

	for i := range c.limits {
		limit := &c.limits[i]
		text := describeInFlight(limit, caller)
		if e.InFlight != nil {
			text += describeRunning(limit, uses, string(e.CallerBy(limit.By)))
		}
		parts = append(parts, text)
	}
	if byProduct {
		parts = append(parts, "the limits of the product "+e.product.Key)
	}

	return unknown(fmt.Sprintf("a real request needs a slot in %s; without one, it fails with HTTP 429 (error %d)",
		strings.Join(parts, ", "), apierror.TooManyForAPI.Code))
}

// describeRunning describes how many requests are running and waiting. It returns "" if the limit is keyed by
// something other than a consumer or label, because such limits only store a digest of the caller.
func describeRunning(limit *quota.Limit, uses []slots.Use, caller string) string {
	_, isLabel := limit.By.Label()
	switch {
	case limit.By == quota.ByAll:
		caller = ""
	case limit.By != quota.ByConsumer && !isLabel:
		return ""
	}

	i := slices.IndexFunc(uses, func(u slots.Use) bool { return u.Limit == limit.Name() && u.Caller == caller })
	if i < 0 {
		return ", with none in flight now"
	}
	return fmt.Sprintf(", with %d in flight and %d waiting now", uses[i].Running, uses[i].Waiting)
}

// describeInFlight returns a human-readable description of a concurrency limit.
func describeInFlight(limit *quota.Limit, caller quotaCaller) string {
	if caller.request.NativeTerms {
		return spellLimit(limit, caller, caller.limit(limit))
	}

	owner := "the API's"
	if limit.Endpoint != "" {
		owner = "the route's"
	}

	text := fmt.Sprintf("%s concurrency limit of %d", owner, caller.limit(limit))
	if limit.By != quota.ByAll {
		text += fmt.Sprintf(" by %s (%s)", limit.By, caller.shown(limit.By))
	}
	if limit.Wait > 0 {
		text += fmt.Sprintf(", waiting up to %v", time.Duration(limit.Wait)*time.Millisecond)
	}
	if limit.Shadow {
		text += " (shadow mode: never rejects)"
	}
	return text
}
