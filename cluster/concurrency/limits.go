package concurrency

import (
	"cmp"
	"encoding/hex"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// domain has the conditions of a domain or product. Those of an endpoint include the domain's.
type domain struct {
	own       []*rule
	product   []*rule // own, for the calls of a product's consumers
	endpoints map[string][]*rule
}

// rule is a deployed condition.
type rule struct {
	slots.Rule
	level quota.Level
}

// RulesChanged implements store.SlotsObserver.
func (d *Limiter) RulesChanged(changed map[string][]slots.Rule) {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := map[string]*domain{}
	for key, of := range *d.rules.Load() {
		all[key] = of
	}
	for key, list := range changed {
		delete(all, key)
		if len(list) > 0 {
			all[key] = arrange(list)
			d.inUseOnce.Do(func() { close(d.inUse) })
		}
	}
	d.rules.Store(&all)
	for _, c := range d.counters {
		if of := all[c.rule.Domain]; of != nil {
			d.adjust(c, of)
		}
	}
}

// InUse returns a channel that is closed once a concurrency limit has been deployed.
func (d *Limiter) InUse() <-chan struct{} { return d.inUse }

// adjust gives a counter the newest version of its condition. Otherwise, its waiting calls would keep the maximum
// that their plan had before.
func (d *Limiter) adjust(c *localSlots, of *domain) {
	list := of.own
	switch c.rule.level {
	case quota.OfProduct:
		list = of.product
	case quota.OfEndpoint:
		list = of.endpoints[c.rule.Endpoint]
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
		d.mark(c)
	}
}

// arrange sorts the conditions of a domain by endpoint.
func arrange(list []slots.Rule) *domain {
	of := &domain{endpoints: map[string][]*rule{}}
	for _, one := range list {
		if one.Endpoint == "" {
			of.own = append(of.own, &rule{one, quota.OfDomain})
			of.product = append(of.product, &rule{one, quota.OfProduct})
		}
	}
	for _, one := range list {
		if one.Endpoint != "" {
			if of.endpoints[one.Endpoint] == nil {
				of.endpoints[one.Endpoint] = slices.Clone(of.own)
			}
			of.endpoints[one.Endpoint] = append(of.endpoints[one.Endpoint], &rule{one, quota.OfEndpoint})
		}
	}
	slices.SortFunc(of.own, inOrder)
	for _, rules := range of.endpoints {
		slices.SortFunc(rules, inOrder)
	}
	return of
}

// inOrder is the order in which all calls take their places. A place of all calls comes last, so that no call
// holds one while it waits for a place of its caller.
func inOrder(a, b *rule) int {
	forAll := func(r *rule) int {
		if r.By == quota.ByAll {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(forAll(a), forAll(b)), cmp.Compare(a.ID, b.ID))
}

// rulesFor appends the conditions that apply to a call.
func (d *Limiter) rulesFor(request *slots.Request, few []*rule) []*rule {
	all := *d.rules.Load()
	if of := all[request.Domain]; of != nil {
		if own, ok := of.endpoints[request.Endpoint]; ok {
			few = append(few, own...)
		} else {
			few = append(few, of.own...)
		}
	}
	if of := all[request.Product]; of != nil && request.Product != "" {
		few = append(few, of.product...)
		slices.SortFunc(few, inOrder)
	}
	return few
}

// counter returns the counter of a call, and the maximum that the caller's plan gives. name is for people.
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

// callerOf returns the caller as the condition sees it.
func (r *rule) callerOf(request *slots.Request) quota.Caller {
	if r.level == quota.OfProduct {
		return request.ProductCaller
	}
	return request.Caller
}

// limitOf returns the maximum that the caller's plan gives; 0 without plans.
func (r *rule) limitOf(request *slots.Request) uint32 {
	if r.By == quota.ByAll || len(r.Plans) == 0 {
		return 0
	}
	return uint32(r.PlanLimit(r.callerOf(request).CallerPlan(r.PlanClaim)))
}

// Slots lists how this node uses the conditions of a domain or product.
func (d *Limiter) Slots(key string) []slots.Use {
	d.mu.Lock()
	defer d.mu.Unlock()
	var list []slots.Use
	for _, c := range d.counters {
		if c.rule.Domain != key || c.running == 0 && len(c.queue) == 0 {
			continue
		}
		u := slots.Use{Limit: c.rule.Name(), Caller: c.name, Max: c.rule.Max, Running: int(c.running), Waiting: len(c.queue)}
		if c.limitValue > 0 {
			u.Max = uint64(c.limitValue)
		}
		if len(c.queue) > 0 {
			u.Waited = d.cfg.Now() - c.queue[0].since
		}
		if list = append(list, u); len(list) == maxUses {
			break
		}
	}
	return list
}

// maxUses is the greatest length of the list of Places.
const maxUses = 1000
