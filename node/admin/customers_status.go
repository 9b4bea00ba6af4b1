package admin

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// customer holds everything that decides whether a consumer's requests are admitted. This file gathers it, and
// customers_verdict.go judges it.
type customer struct {
	*catalog.Consumer
	now time.Time
	// owner is the live revision of the consumer's API or product, or nil.
	owner *config.API
	// apis lists the live APIs that identify the consumer, apart from the hidden ones outside the token's scope.
	apis   []*config.API
	hidden []string
	// exclusive names the product that keeps the API from having its own consumers, if any.
	exclusive string
	// keys describes Consumer.Keys, in the same order.
	keys    []api.Key
	limits  []appliedLimit
	balance *api.Balance
	// down lists the backends that are down, and members counts the members that were able to say so. Both are only read for
	// APIs with a health check.
	down    []DownTarget
	members int
}

// appliedLimit is a limit with the counter that the consumer's requests use.
type appliedLimit struct {
	api.LimitStatus
	reading quota.Reading
	// plan is the consumer's plan as far as this limit is concerned.
	plan string
	// counterID is set if the counter belongs to one key and its replacements.
	counterID string
	// enforced is Text with the current window's value, which differs after a downgrade or an adjustment.
	enforced string
}

// getConsumerStatus says whether a consumer can make a request right now.
func (s *server) getConsumerStatus(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	who, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	e, err := s.Control.API(r.Context(), key)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	sold, err := s.sellersOf(r, key)
	if err != nil {
		return nil, err
	}
	live := s.Control.Units(r.Context())
	c := &customer{Consumer: who, owner: live.API(key), exclusive: sold.exclusive}
	c.findAPIs(live, r.scope())
	missing, err := s.readCounters(r, c, live)
	if err != nil {
		return nil, err
	}
	described, err := s.describeConsumers(r, who)
	if err != nil {
		return nil, err
	}
	c.keys = described[0].Keys
	out := api.ConsumerStatus{
		Domain: key, Product: e.Draft.Offer != nil, Consumer: described[0], Now: c.now, Balance: c.balance, HiddenAPIs: len(c.hidden),
		Limits: []api.LimitStatus{}, APIs: []string{}, Scopes: []string{}, Plans: []string{}, Missing: append([]string{}, missing...),
	}
	c.judge(&out)
	for i := range c.limits {
		out.Limits = append(out.Limits, c.limits[i].LimitStatus)
	}
	for _, d := range c.apis {
		out.APIs = append(out.APIs, d.Key)
	}
	terms := c.owner
	if terms == nil { // consumers can be set up before the first deploy
		if draft := s.reread(e.Draft); draft != nil {
			terms = draft.API
		}
	}
	if terms != nil {
		out.Scopes, out.Plans = append(out.Scopes, terms.Grants.For(who.Plan)...), append(out.Plans, terms.PlanNames()...)
	}
	if terms != nil && terms.Product != nil {
		out.Claim = terms.Product.Claim
	}
	return out, nil
}

// findAPIs sets apis and hidden.
func (c *customer) findAPIs(live *currency.Index, scope Scope) {
	if c.owner == nil {
		return
	}
	all := []*config.API{c.owner}
	if c.owner.Product != nil {
		all = live.APIsOf(c.owner.Product)
	}
	for _, d := range all {
		switch {
		case d.Plugins.APIKey == nil && (d.Plugins.JWT == nil || !c.hasToken()):
		case scope.Includes(d.Key):
			c.apis = append(c.apis, d)
		default:
			c.hidden = append(c.hidden, d.Key)
		}
	}
}

// hasToken reports whether a JWT can identify the consumer.
func (c *customer) hasToken() bool {
	return c.Claim != "" && c.owner != nil && c.owner.Product != nil && c.owner.Product.Claim != ""
}

// readCounters sets now, limits, balance, down and members. It returns the members that didn't report their in-flight requests.
func (s *server) readCounters(r *request, c *customer, live *currency.Index) (missing []string, err error) {
	owners := c.apis
	if c.owner != nil && c.owner.Product != nil {
		owners = append([]*config.API{c.owner}, owners...)
	}
	limits, uses, silent := make([][]quota.Limit, len(owners)), make([][]slots.Use, len(owners)), make([][]string, len(owners))
	var limited []string
	var wg sync.WaitGroup
	for i, d := range owners {
		limits[i] = d.AllLimits()
		if len(limits[i]) > 0 {
			limited = append(limited, d.Key)
		}
		if slices.ContainsFunc(limits[i], isInFlight) {
			wg.Go(func() { _, uses[i], silent[i] = s.Control.InFlight(r.Context(), d.Key) })
		}
	}
	var healthErr error
	if slices.ContainsFunc(c.apis, hasHealthCheck) {
		wg.Go(func() { c.down, c.members, healthErr = s.downBackends(r.Context()) })
	}
	view, err := s.Control.View(r.Context(), limited...)
	wg.Wait()
	if err := cmp.Or(err, healthErr); err != nil {
		return nil, err
	}
	c.now = time.UnixMilli(view.Now()).UTC()
	for i, d := range owners {
		speller := limitSpeller{d.Key, live, hasCosts(d) || d.Product != nil && slices.ContainsFunc(c.apis, hasCosts)}
		c.addQuotas(speller, view)
		if slices.ContainsFunc(limits[i], isInFlight) {
			c.addConcurrency(speller, limits[i], uses[i], s.Control.Overrides(r.Context(), d.Key))
		}
	}
	prepaid := c.owner != nil && c.owner.Product != nil && c.owner.Product.Prepaid
	if b := view.Balance(c.Owner, c.ID); prepaid || !isUnused(&b) {
		c.balance = new(newBalance(c.Owner, c.ID, &b, live.OfCost(c.Owner), prepaid, true))
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(silent...)))), nil
}

func isInFlight(l quota.Limit) bool { return l.InFlight }

// planAt returns the plan that selects the value of a limit at an API or product.
func (c *customer) planAt(key string, l *quota.Limit) string {
	if l.PlanClaim != "" || c.Owner != key && c.Former != key {
		return ""
	}
	return c.Plan
}

// counterOwner is one of a consumer's identities under a limit.
type counterOwner struct {
	// value selects the counter, and name is how the quota routes refer to it.
	value, name string
}

// identities returns the consumer's counters under a limit of an API or product. There are none if only a request
// reveals its counter.
func (c *customer) identities(key string, by quota.By) (list []counterOwner) {
	if label, ok := by.Label(); ok {
		return []counterOwner{{c.Label(label), c.Label(label)}}
	}
	switch by {
	case quota.ByAll:
		return []counterOwner{{}}
	case quota.ByConsumer:
		name := c.ID
		if c.Owner != key {
			name = c.Owner + "/" + c.ID
		}
		return []counterOwner{{c.CounterName(key), name}}
	case quota.ByKey:
		for _, k := range (&namedCaller{consumer: c.Consumer}).keys() {
			if !k.Key.Expires().Passed(c.now) {
				list = append(list, counterOwner{k.Key.CounterID(), k.CallerName(key)})
			}
		}
	}
	return list
}

// addQuotas adds the windows, buckets, meters and caps of an API or product, shortest window first.
func (c *customer) addQuotas(sp limitSpeller, view View) {
	own := map[string][]quota.Reading{} // by the caller's value
	readings := view.Readings(sp.key)
	slices.SortStableFunc(readings, func(a, b quota.Reading) int {
		return cmp.Or(cmp.Compare(a.Endpoint, b.Endpoint), cmp.Compare(a.Seconds(), b.Seconds()))
	})
	for _, q := range readings {
		plan := c.planAt(sp.key, &q.Limit)
		owners := c.identities(sp.key, q.By)
		if owners == nil {
			c.limits = append(c.limits, appliedLimit{LimitStatus: sp.status(&q, plan), reading: q})
		}
		for _, who := range owners {
			reading := q
			if q.By != quota.ByAll {
				if own[who.value] == nil {
					own[who.value] = view.CallerReadings(sp.key, func(quota.By) []byte { return []byte(who.value) })
				}
				at := slices.IndexFunc(own[who.value], func(r quota.Reading) bool { return r.Name() == q.Name() })
				if at < 0 { // a deploy has just removed the limit
					continue
				}
				reading = own[who.value][at]
			}
			counter := counterOf(&reading, plan)
			if q.PlanClaim != "" && !reading.Shared { // the token's plan decides
				counter = nil
			}
			c.add(sp, &reading, who, counter)
		}
	}
}

// addConcurrency adds the concurrency limits among those of an API or product.
func (c *customer) addConcurrency(sp limitSpeller, limits []quota.Limit, uses []slots.Use, overrides []store.Override) {
	for _, l := range limits {
		if !l.InFlight {
			continue
		}
		plan, owners := c.planAt(sp.key, &l), c.identities(sp.key, l.By)
		if owners == nil || l.PlanClaim != "" {
			c.add(sp, &quota.Reading{Limit: l}, counterOwner{}, nil)
			continue
		}
		for _, who := range owners {
			q := quota.Reading{Limit: l}
			for _, o := range overrides {
				if o.Name == l.Name() && o.Caller == who.value {
					q.Override = o.Override
				}
			}
			counter := &api.Counter{Unlimited: isUnlimited(&l, q.PlanLimit(plan))}
			for _, u := range uses {
				if u.Limit == l.Name() && (u.Caller == who.value || l.By == quota.ByKey && u.Caller == who.name) {
					counter.Used += uint64(u.Running)
				}
			}
			if !counter.Unlimited {
				counter.Max = q.PlanLimit(plan)
				counter.Left = counter.Max - min(counter.Max, counter.Used)
			}
			c.add(sp, &q, who, counter)
		}
	}
}

func (c *customer) add(sp limitSpeller, q *quota.Reading, who counterOwner, counter *api.Counter) {
	l := appliedLimit{reading: *q, plan: c.planAt(sp.key, &q.Limit)}
	l.LimitStatus = sp.status(q, l.plan)
	l.Caller, l.Counter = who.name, counter
	l.enforced = l.Text
	if counter != nil && !counter.Unlimited && !q.IsBucket() {
		l.enforced = string(config.AppendLimit(nil, &q.Limit, counter.Max, sp.measure(l.Unit)))
	}
	if q.By == quota.ByKey {
		l.counterID = who.value
	}
	c.limits = append(c.limits, l)
}
