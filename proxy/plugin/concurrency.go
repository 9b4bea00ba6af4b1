package plugin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Slots decides whether calls may run. Many calls may use it at the same time.
type Slots interface {
	// Enter waits until the call has a place in each condition, or one of them refuses the call. An
	// error says that nobody can decide now. An admitted call holds its places until Pass.Leave.
	Enter(*slots.Request) (slots.Verdict, error)
}

// SlotObserver gets what happens to the calls of a domain whose number is limited. Its methods may be
// called at the same time.
type SlotObserver interface {
	// Asked reports a call that asks for a place, and Decided the answer to it.
	Asked()
	Decided(waited time.Duration)
	// Began reports a call that holds a place, and Ended its end.
	Began()
	Ended()
	// Rejected reports a call without a place. product is the key of the caller's product, if it has one.
	Rejected(product string, level quota.Level)
}

// concurrency is CONCURRENCY, and the same limits of products.
type concurrency struct {
	slots    Slots
	observer SlotObserver
	shadowed Counter
	// domain is empty if no limit of the domain applies, and endpoint if the endpoint has none.
	domain, endpoint string
	limits           []quota.Limit
	// waits is true if a condition of the domain lets calls wait.
	waits bool
}

func buildConcurrency(env *Env, d *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	p := &concurrency{slots: env.Slots, observer: env.Running, shadowed: env.Shadowed}
	mine := catalog.Domain{Plugins: d.Plugins, Endpoints: []catalog.Endpoint{*e}}
	for _, c := range mine.AllLimits() {
		if !c.InFlight {
			continue
		}
		p.limits = append(p.limits, c)
		p.domain, p.waits = d.Key, p.waits || c.Wait > 0
		if c.Endpoint != "" {
			p.endpoint = c.Endpoint
		}
	}
	if len(p.limits) == 0 && !env.consumers.limitsRequests() {
		return nil, nil
	}
	if p.slots == nil {
		return nil, errors.New("this node cannot count the calls that run at the same time")
	}
	return p, nil
}

// slotHolder is a call that holds places, or waits for them.
type slotHolder struct {
	upstream.BackendSession
	request  slots.Request
	client   disconnectWatcher
	pass     slots.Pass
	observer SlotObserver
}

// ended frees the places: no backend works for the call any more.
func (p *slotHolder) ended() {
	if p.pass != nil {
		p.pass.Leave()
		p.observer.Ended()
	}
}

// Serve implements Step. The call holds its places until c.Upstream.Stay is over.
func (p *concurrency) Serve(c *Exchange) (responded bool, err error) {
	byProduct := c.product != nil && c.product.LimitsRequests
	if len(p.limits) == 0 && !byProduct {
		return false, nil
	}
	mine := &slotHolder{observer: p.observer}
	mine.request = slots.Request{Domain: p.domain, Endpoint: p.endpoint, Caller: c, End: mine.Cut}
	if byProduct {
		mine.request.Product, mine.request.ProductCaller = c.product.Key, (*productCaller)(c)
	}
	if mine.client.of = c.Upstream.Client; mine.client.of != nil && (p.waits || byProduct && c.product.RequestsWait) {
		mine.request.Gone = mine.client.watch()
	}
	p.observer.Asked()
	v, err := p.slots.Enter(&mine.request)
	p.observer.Decided(v.Waited)
	left := mine.client.stop(v.Waited > 0)
	if v.Pass != nil {
		p.observer.Began()
		mine.pass = v.Pass
		mine.Begin(mine.ended)
		c.Upstream.BackendSession = &mine.BackendSession
	}
	c.Waited = v.Waited
	if v.Shadowed {
		c.Shadowed = true
		p.shadowed.Inc()
	}
	if (left || err != nil || !v.Admitted) && c.hasReserved() { // no backend will report the cost
		c.Units = 0
		c.SettleUnits(0)
	}
	switch {
	case left:
		return false, upstream.ErrLeft
	case err != nil:
		c.Cause = err
		return false, apierror.QuotaUndecided
	case !v.Admitted:
		c.RetryAfter, c.Level = wholeSeconds(v.RetryAfter), v.Level
		p.observer.Rejected(c.ProductKey(), v.Level)
		return false, tooMany[v.Level]
	}
	if c.Upstream.Timeout > 0 { // the client counts from its request
		c.Upstream.Timeout = max(c.Upstream.Timeout-v.Waited, time.Millisecond)
	}
	return false, nil
}

// tooMany are the refusals by the level of the limit.
var tooMany = [...]*apierror.Sealed{
	quota.NoLevel: apierror.TooManyOfDomain, quota.OfProduct: apierror.TooManyOfProduct,
	quota.OfDomain: apierror.TooManyOfDomain, quota.OfEndpoint: apierror.TooManyOfEndpoint,
}

// disconnectWatcher finds out whether a client leaves while its call waits for a place.
type disconnectWatcher struct {
	of upstream.Client

	mu      sync.Mutex
	gone    chan struct{}
	timer   *time.Timer
	left    bool
	stopped bool
}

// lookEvery is the time between two looks at a client whose call waits.
const lookEvery = 500 * time.Millisecond

// watch returns a channel that is closed when the client has left.
func (l *disconnectWatcher) watch() <-chan struct{} {
	l.gone = make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(lookEvery, l.look)
	return l.gone
}

// look calls Client.Look in place of the goroutine of the call, which waits.
func (l *disconnectWatcher) look() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return
	}
	left, again := l.of.Look()
	if left {
		l.left = true
		close(l.gone)
		return
	}
	if again == 0 {
		again = lookEvery
	}
	l.timer.Reset(again)
}

// stop ends watch, and reports whether the client has left. With again, stop looks once more: the
// client of a call that has waited may have left since the last look.
func (l *disconnectWatcher) stop(again bool) (left bool) {
	if l.timer == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped = true
	l.timer.Stop()
	if again && !l.left {
		l.left, _ = l.of.Look()
	}
	return l.left
}

// Explain implements Step.
func (p *concurrency) Explain(c *Exchange) Finding {
	byProduct := c.product != nil && c.product.LimitsRequests
	if len(p.limits) == 0 && !byProduct {
		return pass("no limit counts the running calls of this caller; those of products count their consumers")
	}
	var say []string
	who := quotaCaller{Caller: c, request: c}
	var uses []slots.Use
	if c.InFlight != nil && len(p.limits) > 0 {
		uses = c.InFlight(p.domain)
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
	return unknown("a real call needs a place in " + strings.Join(say, ", ") + fmt.Sprintf("; without one, it gets %d", apierror.TooManyOfDomain.Code))
}

// runningOf says how many calls run and wait now. Limits by other things than consumers and labels know
// their callers only by digests; it says nothing of those.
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
		return ", of which none runs now"
	}
	return fmt.Sprintf(", of which %d run and %d wait now", uses[i].Running, uses[i].Waiting)
}

// describeInFlight describes a condition for people.
func describeInFlight(limit *quota.Limit, who quotaCaller) string {
	whose := "the domain's"
	if limit.Endpoint != "" {
		whose = "the endpoint's"
	}
	said := fmt.Sprintf("%s limit of %d calls at the same time", whose, who.limit(limit))
	if limit.By != quota.ByAll {
		said += fmt.Sprintf(" by %s (%s)", limit.By, who.shown(limit.By))
	}
	if limit.Wait > 0 {
		said += fmt.Sprintf(", for which it waits up to %v", time.Duration(limit.Wait)*time.Millisecond)
	}
	if limit.Shadow {
		said += " (shadow: it refuses nobody)"
	}
	return said
}
