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
	Rejected(product string, level quota.Scope)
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

func buildConcurrency(env *Env, d *config.API, e *config.Endpoint) (Step, error) {
	p := &concurrency{slots: env.Slots, observer: env.Running, shadowed: env.Shadowed, isPublic: e.RateLimitHeaders != nil && *e.RateLimitHeaders}
	if own := e.Plugins.Concurrency; own != nil && len(own.Limits) == 0 {
		p.failsClosed = own.OnUnavailable == "reject"
	}
	mine := config.API{Plugins: d.Plugins, Endpoints: []config.Endpoint{*e}}
	for _, c := range mine.AllLimits() {
		if !c.InFlight {
			continue
		}
		p.limits = append(p.limits, c)
		p.api, p.waits = d.Key, p.waits || c.Wait > 0
		if c.Endpoint != "" {
			p.endpoint = c.Endpoint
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
	client   disconnectWatcher
	queue    slotQueue
	pass     slots.Pass
	observer SlotObserver
}

// ended releases the slots once the request is no longer using a backend.
func (p *slotHolder) ended() {
	if p.pass != nil {
		p.pass.Leave()
		p.observer.Ended()
	}
}

// Serve implements Step. The request holds its slots until its BackendSession ends.
func (p *concurrency) Serve(c *Exchange) (responded bool, err error) {
	byProduct := c.product != nil && c.product.LimitsRequests
	if len(p.limits) == 0 && !byProduct {
		return false, nil
	}
	mine := &slotHolder{observer: p.observer}
	mine.request = slots.Request{API: p.api, Endpoint: p.endpoint, Caller: c, End: mine.Cut, FailClosed: p.failsClosed}
	if byProduct {
		mine.request.Product, mine.request.ProductCaller = c.product.Key, (*productCaller)(c)
	}
	mine.client.of = c.Upstream.Client
	if mine.client.of != nil && (p.waits || byProduct && c.product.RequestsWait) {
		mine.queue.begin(c)
		mine.request.Gone = mine.client.watch(mine.queue.mayStay)
	}
	p.observer.Asked()
	v, err := p.slots.Enter(&mine.request)
	p.observer.Decided(v.Waited)
	left := mine.client.stop(v.Waited > 0)
	mine.queue.end()

	if v.Pass != nil {
		p.observer.Began()
		mine.pass = v.Pass
		mine.Begin(mine.ended)
		c.Upstream.BackendSession = &mine.BackendSession
	}
	c.addWait(v.Waited)
	if v.Shadowed {
		c.Shadowed = true
		p.shadowed.Inc()
	}

	outcome := charge.Undelivered
	switch {
	case left:
		err = upstream.ErrLeft
	case mine.queue.isOutdated(v.Waited):
		c.Cause = errReconfigured
		outcome = charge.NoCapacity
		err = p.reject(c, &slots.Verdict{Scope: p.level(), RetryAfter: quota.RejectedForNow})
	case err != nil:
		c.Cause = err
		err = apierror.QuotaUndecided
	case !v.Admitted:
		outcome = charge.NoCapacity
		err = p.reject(c, &v)
	case v.Waited > 0:
		err = c.verifyAgain()
	}

	if err != nil {
		c.accounting().outcome = outcome
	} else if c.accounts != nil {
		c.accounts.charge.Reach(charge.HasSlot)
	}
	return false, err
}

// level returns the narrowest level that has a limit.
func (p *concurrency) level() quota.Scope {
	switch {
	case p.endpoint != "":
		return quota.ScopeEndpoint
	case p.api != "":
		return quota.ScopeAPI
	}
	return quota.ScopeProduct
}

// reject returns the error for a request that gets no slot.
func (p *concurrency) reject(c *Exchange, v *slots.Verdict) error {
	c.RetryAfter = wholeSeconds(v.RetryAfter)
	c.LimitScope = v.Scope
	c.noteFull(v.Rejected, p.isPublic)
	p.observer.Rejected(c.ProductKey(), v.Scope)
	return tooMany[v.Scope]
}

// tooMany holds the error for each limit level.
var tooMany = [...]*apierror.Sealed{
	quota.NoScope: apierror.TooManyForAPI, quota.ScopeProduct: apierror.TooManyOfProduct,
	quota.ScopeAPI: apierror.TooManyForAPI, quota.ScopeEndpoint: apierror.TooManyOfEndpoint,
}

// Explain implements Step.
func (p *concurrency) Explain(c *Exchange) Finding {
	byProduct := c.product != nil && c.product.LimitsRequests
	if len(p.limits) == 0 && !byProduct {
		return pass("no concurrency limit applies to this caller; a product's limits apply only to its consumers")
	}
	var say []string
	who := quotaCaller{Caller: c, request: c}
	var uses []slots.Use
	if c.InFlight != nil && len(p.limits) > 0 {
		uses = c.InFlight(p.api)
	}
	for i := range p.limits {
		limit := &p.limits[i]
		text := describeInFlight(limit, who)
		if c.InFlight != nil {
			text += runningOf(limit, uses, string(c.CallerBy(limit.By)))
		}
		say = append(say, text)
	}
	if byProduct {
		say = append(say, "the limits of the product "+c.product.Key)
	}
	return unknown("a real request needs a slot in " + strings.Join(say, ", ") + fmt.Sprintf("; without one, it fails with HTTP 429 (error %d)", apierror.TooManyForAPI.Code))
}

// runningOf describes how many requests are running and waiting. It returns "" if the limit is keyed by
// something other than a consumer or label, because such limits only store a digest of the caller.
func runningOf(limit *quota.Limit, uses []slots.Use, caller string) string {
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
func describeInFlight(limit *quota.Limit, who quotaCaller) string {
	if who.request.NativeTerms {
		return spellLimit(limit, who, who.limit(limit))
	}
	whose := "the API's"
	if limit.Endpoint != "" {
		whose = "the route's"
	}
	said := fmt.Sprintf("%s concurrency limit of %d", whose, who.limit(limit))
	if limit.By != quota.ByAll {
		said += fmt.Sprintf(" by %s (%s)", limit.By, who.shown(limit.By))
	}
	if limit.Wait > 0 {
		said += fmt.Sprintf(", waiting up to %v", time.Duration(limit.Wait)*time.Millisecond)
	}
	if limit.Shadow {
		said += " (shadow mode: never rejects)"
	}
	return said
}
