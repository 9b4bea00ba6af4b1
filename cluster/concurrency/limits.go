package concurrency

import (
	"cmp"
	"encoding/hex"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// ownerLimits holds the concurrency limits of an API or product. Each endpoint's list includes the API-level limits.
type ownerLimits struct {
	api       []*rule
	product   []*rule // the same limits as the api field, at the product level
	endpoints map[string][]*rule
}

// rule is a deployed concurrency limit.
type rule struct {
	slots.Rule
	scope quota.Scope
}

// RulesChanged implements store.SlotsObserver.
func (l *Limiter) RulesChanged(changed map[string][]slots.Rule) {
	l.mu.Lock()
	defer l.mu.Unlock()

	all := map[string]*ownerLimits{}
	for owner, limits := range *l.rules.Load() {
		all[owner] = limits
	}
	for owner, list := range changed {
		delete(all, owner)
		if len(list) > 0 {
			all[owner] = groupByEndpoint(list)
			l.inUseOnce.Do(func() { close(l.inUse) })
		}
	}
	l.rules.Store(&all)

	for _, c := range l.counters {
		if limits := all[c.rule.Owner]; limits != nil {
			l.adjust(c, limits)
		}
	}
}

// InUse returns a channel that is closed once a concurrency limit has been deployed.
func (l *Limiter) InUse() <-chan struct{} { return l.inUse }

// adjust updates a counter after its limit was redeployed. Otherwise, waiting requests would keep using their
// plan's old value.
func (l *Limiter) adjust(c *localSlots, limits *ownerLimits) {
	list := limits.api
	switch c.rule.scope {
	case quota.ScopeProduct:
		list = limits.product
	case quota.ScopeEndpoint:
		list = limits.endpoints[c.rule.Endpoint]
	}

	i := slices.IndexFunc(list, func(r *rule) bool { return r.ID == c.rule.ID })
	if i < 0 {
		return
	}
	c.rule = list[i]

	if len(c.queue) == 0 {
		return
	}
	if limitValue := c.rule.limitOf(c.queue[0].request); c.limitValue != limitValue {
		c.limitValue = limitValue
		l.mark(c)
	}
}

// groupByEndpoint groups an API's limits by endpoint.
func groupByEndpoint(list []slots.Rule) *ownerLimits {
	limits := &ownerLimits{endpoints: map[string][]*rule{}}
	for _, r := range list {
		if r.Endpoint == "" {
			limits.api = append(limits.api, &rule{r, quota.ScopeAPI})
			limits.product = append(limits.product, &rule{r, quota.ScopeProduct})
		}
	}

	for _, r := range list {
		if r.Endpoint != "" {
			if limits.endpoints[r.Endpoint] == nil {
				limits.endpoints[r.Endpoint] = slices.Clone(limits.api)
			}
			limits.endpoints[r.Endpoint] = append(limits.endpoints[r.Endpoint], &rule{r, quota.ScopeEndpoint})
		}
	}

	slices.SortFunc(limits.api, acquisitionOrder)
	for _, rules := range limits.endpoints {
		slices.SortFunc(rules, acquisitionOrder)
	}
	return limits
}

// acquisitionOrder defines the order in which requests acquire slots. Shared limits come last, so that a request never
// occupies a shared slot while it waits for a per-caller one.
func acquisitionOrder(a, b *rule) int {
	forAll := func(r *rule) int {
		if r.By == quota.ByAll {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(forAll(a), forAll(b)), cmp.Compare(a.ID, b.ID))
}

// rulesFor appends the limits that apply to a request.
func (l *Limiter) rulesFor(request *slots.Request, buf []*rule) []*rule {
	all := *l.rules.Load()
	if limits := all[request.API]; limits != nil {
		if rules, ok := limits.endpoints[request.Endpoint]; ok {
			buf = append(buf, rules...)
		} else {
			buf = append(buf, limits.api...)
		}
	}

	if limits := all[request.Product]; limits != nil && request.Product != "" {
		buf = append(buf, limits.product...)
		slices.SortFunc(buf, acquisitionOrder)
	}
	return buf
}

// counter returns the request's counter ID, the limit value from the caller's plan, and the caller's display
// name.
func (r *rule) counter(request *slots.Request) (id quota.ID, limitValue uint32, name string) {
	id.Rule = r.ID
	if r.By == quota.ByAll {
		return id, 0, ""
	}

	value := r.callerOf(request).CallerBy(r.By)
	id.Caller = quota.DigestOf(r.Seed, value)
	if _, label := r.By.Label(); label || r.By == quota.ByConsumer {
		name = string(value)
	} else {
		name = hex.EncodeToString(id.Caller[:])
	}
	return id, r.limitOf(request), name
}

// callerOf returns the caller that the limit is keyed by.
func (r *rule) callerOf(request *slots.Request) quota.Caller {
	if r.scope == quota.ScopeProduct {
		return request.ProductCaller
	}
	return request.Caller
}

// limitOf returns the limit value from the caller's plan, or 0 without plans.
func (r *rule) limitOf(request *slots.Request) uint32 {
	if r.By == quota.ByAll || len(r.Plans) == 0 {
		return 0
	}
	return uint32(r.PlanLimit(r.callerOf(request).CallerPlan(r.PlanClaim)))
}

// Slots returns this node's usage of an API's or product's concurrency limits.
func (l *Limiter) Slots(owner string) []slots.Use {
	l.mu.Lock()
	defer l.mu.Unlock()

	var list []slots.Use
	for _, c := range l.counters {
		idle := c.running == 0 && len(c.queue) == 0
		if c.rule.Owner != owner || idle {
			continue
		}

		u := slots.Use{Limit: c.rule.Name(), Caller: c.name, Max: c.rule.Max, Running: int(c.running), Waiting: len(c.queue)}
		if c.limitValue > 0 {
			u.Max = uint64(c.limitValue)
		}
		if len(c.queue) > 0 {
			u.Waited = l.cfg.Now() - c.queue[0].since
		}

		list = append(list, u)
		if len(list) == maxUses {
			break
		}
	}
	return list
}

// maxUses limits the length of the list that Slots returns.
const maxUses = 1000
