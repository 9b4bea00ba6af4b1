package support

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Customer holds everything that decides whether a consumer's requests are admitted. This file gathers it, and
// verdict.go judges it.
type Customer struct {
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
	down    []DownBackend
	members int
	// missing lists the members that didn't report their in-flight requests.
	missing []string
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

// findAPIs sets apis and hidden.
func (c *Customer) findAPIs(live *currency.Index, inScope func(name string) bool) {
	if c.owner == nil {
		return
	}

	candidates := []*config.API{c.owner}
	if c.owner.Product != nil {
		candidates = live.APIsOf(c.owner.Product)
	}
	for _, candidate := range candidates {
		acceptsToken := candidate.Plugins.JWT != nil && c.hasToken()
		if candidate.Plugins.APIKey == nil && !acceptsToken {
			continue
		}

		if inScope(candidate.Key) {
			c.apis = append(c.apis, candidate)
		} else {
			c.hidden = append(c.hidden, candidate.Key)
		}
	}
}

// hasToken reports whether a JWT can identify the consumer.
func (c *Customer) hasToken() bool {
	return c.Claim != "" && c.owner != nil && c.owner.Product != nil && c.owner.Product.Claim != ""
}

// readCounters sets now, limits, balance, down, members and missing.
func (c *Customer) readCounters(ctx context.Context, cluster Cluster, live *currency.Index) error {
	owners := c.apis
	if c.owner != nil && c.owner.Product != nil {
		owners = append([]*config.API{c.owner}, owners...)
	}

	// Each of these reads may wait for other members, so they run in parallel.
	limits := make([][]quota.Limit, len(owners))
	uses := make([][]slots.Use, len(owners))
	missing := make([][]string, len(owners))
	var limited []string
	var wg sync.WaitGroup
	for i, owner := range owners {
		limits[i] = owner.AllLimits()
		if len(limits[i]) > 0 {
			limited = append(limited, owner.Key)
		}
		if slices.ContainsFunc(limits[i], isInFlight) {
			wg.Go(func() { _, uses[i], missing[i] = cluster.InFlight(ctx, owner.Key) })
		}
	}
	var healthErr error
	if slices.ContainsFunc(c.apis, hasHealthCheck) {
		wg.Go(func() { c.down, c.members, healthErr = cluster.DownBackends(ctx) })
	}
	counters, err := cluster.Counters(ctx, limited...)
	wg.Wait()
	if err := cmp.Or(err, healthErr); err != nil {
		return err
	}

	c.now = time.UnixMilli(counters.Now()).UTC()
	c.missing = slices.Concat(missing...)
	slices.Sort(c.missing)
	c.missing = slices.Compact(c.missing)

	for i, owner := range owners {
		sellsCosts := owner.Product != nil && slices.ContainsFunc(c.apis, describe.HasCosts)
		speller := describe.LimitSpeller{Owner: owner.Key, Units: live, HasCosts: describe.HasCosts(owner) || sellsCosts}
		c.addQuotas(speller, counters)
		if slices.ContainsFunc(limits[i], isInFlight) {
			c.addConcurrency(speller, limits[i], uses[i], cluster.Overrides(ctx, owner.Key))
		}
	}

	prepaid := c.owner != nil && c.owner.Product != nil && c.owner.Product.Prepaid
	if b := counters.Balance(c.Owner, c.ID); prepaid || !describe.IsUnused(&b) {
		c.balance = new(describe.Balance(c.Owner, c.ID, &b, live.OfCost(c.Owner), prepaid, true))
	}
	return nil
}

func isInFlight(l quota.Limit) bool { return l.InFlight }

// planAt returns the plan that selects the value of a limit at an API or product.
func (c *Customer) planAt(key string, l *quota.Limit) string {
	belongsHere := c.Owner == key || c.Former == key
	if l.PlanClaim != "" || !belongsHere {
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
func (c *Customer) identities(key string, by quota.By) (list []counterOwner) {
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
		for i := range c.Keys {
			k := catalog.OwnedKey{Consumer: c.Consumer, Key: &c.Keys[i]}
			isLatest := c.KeyByCounter(k.Key.CounterID()) == k.Key // a key shares its counter with its replacements
			if isLatest && !k.Key.Expires().Passed(c.now) {
				list = append(list, counterOwner{k.Key.CounterID(), k.CallerName(key)})
			}
		}
	}
	return list
}

// addQuotas adds the windows, buckets, meters and caps of an API or product, shortest window first.
func (c *Customer) addQuotas(speller describe.LimitSpeller, counters Counters) {
	byCaller := map[string][]quota.Reading{} // by the caller's value
	readings := counters.Readings(speller.Owner)
	slices.SortStableFunc(readings, func(a, b quota.Reading) int {
		return cmp.Or(cmp.Compare(a.Endpoint, b.Endpoint), cmp.Compare(a.Seconds(), b.Seconds()))
	})

	for _, q := range readings {
		plan := c.planAt(speller.Owner, &q.Limit)
		owners := c.identities(speller.Owner, q.By)
		if owners == nil {
			c.limits = append(c.limits, appliedLimit{LimitStatus: speller.Status(&q, plan), reading: q})
		}

		for _, owner := range owners {
			reading := q
			if q.By != quota.ByAll {
				if byCaller[owner.value] == nil {
					value := func(quota.By) []byte { return []byte(owner.value) }
					byCaller[owner.value] = counters.CallerReadings(speller.Owner, value)
				}
				at := slices.IndexFunc(byCaller[owner.value], func(r quota.Reading) bool { return r.Name() == q.Name() })
				if at < 0 { // a deploy has just removed the limit
					continue
				}
				reading = byCaller[owner.value][at]
			}

			counter := describe.Counter(&reading, plan)
			if q.PlanClaim != "" && !reading.Shared { // the token's plan decides
				counter = nil
			}
			c.addLimit(speller, &reading, owner, counter)
		}
	}
}

// addConcurrency adds the concurrency limits among those of an API or product.
func (c *Customer) addConcurrency(
	speller describe.LimitSpeller, limits []quota.Limit, uses []slots.Use, overrides []store.Override,
) {
	for _, l := range limits {
		if !l.InFlight {
			continue
		}

		plan := c.planAt(speller.Owner, &l)
		owners := c.identities(speller.Owner, l.By)
		if owners == nil || l.PlanClaim != "" {
			c.addLimit(speller, &quota.Reading{Limit: l}, counterOwner{}, nil)
			continue
		}

		for _, owner := range owners {
			q := quota.Reading{Limit: l}
			for _, o := range overrides {
				if o.Name == l.Name() && o.Caller == owner.value {
					q.Override = o.Override
				}
			}

			counter := &api.Counter{Unlimited: describe.IsUnlimited(&l, q.PlanLimit(plan))}
			for _, u := range uses {
				sameCaller := u.Caller == owner.value || (l.By == quota.ByKey && u.Caller == owner.name)
				if u.Limit == l.Name() && sameCaller {
					counter.Used += uint64(u.Running)
				}
			}
			if !counter.Unlimited {
				counter.Max = q.PlanLimit(plan)
				counter.Left = counter.Max - min(counter.Max, counter.Used)
			}
			c.addLimit(speller, &q, owner, counter)
		}
	}
}

func (c *Customer) addLimit(speller describe.LimitSpeller, q *quota.Reading, owner counterOwner, counter *api.Counter) {
	l := appliedLimit{reading: *q, plan: c.planAt(speller.Owner, &q.Limit)}
	l.LimitStatus = speller.Status(q, l.plan)
	l.Caller = owner.name
	l.Counter = counter
	l.enforced = l.Text
	if counter != nil && !counter.Unlimited && !q.IsBucket() {
		l.enforced = string(config.AppendLimit(nil, &q.Limit, counter.Max, speller.Measure(l.Unit)))
	}
	if q.By == quota.ByKey {
		l.counterID = owner.value
	}
	c.limits = append(c.limits, l)
}
