package ledger

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tollgate/tollgate/store/quota"
)

// class is the rules that apply to one kind of calls at one stage.
type class struct {
	// rules decide the calls. shadows only count them. Both are sorted by ID.
	rules, shadows []*rule
	// fixed has the counters of the calls if all calls of the class use the same ones. It
	// is nil if one of the rules has By.
	fixed []target
	// joined has the classes of the calls by consumers of products, by product: see with.
	joined atomic.Pointer[map[string]joint]
	// common has a bit for each of rules of which only the leader leases units.
	common uint64
	// recorded has a bit for each of rules whose windows are recorded.
	recorded uint64
	// askAgain marks a class with undecided calls while putBehind sorts the waiting calls.
	// It is protected by the ledger's lock.
	askAgain bool
}

// classes has the classes of an endpoint, by stage.
type classes [quota.AfterAuth + 1]class

// rule is a deployed condition.
type rule struct {
	quota.Rule
	total *localCounter // nil if the rule has By
	level quota.Level
	// isCommon: only the leader leases units.
	isCommon bool
}

// target is a counter that a call takes units from.
type target struct {
	*localCounter
	// limitValue is the deployed maximum of a caller, by the caller's plan if there are plans. If it
	// is above the maximum of the window, the log must decide, which then raises the window. It
	// is 0 for a meter, and for a counter of all calls: each deployment updates those windows.
	limitValue uint64
}

// targets returns the counters that a call uses by these rules. If fixed is set, it is the
// result. Else the counters are appended to few.
func (l *Ledger) targets(rules []*rule, fixed []target, c *quota.Request, few []target) []target {
	if fixed != nil {
		return fixed
	}
	for _, r := range rules {
		a := target{localCounter: r.total}
		if r.total == nil {
			who := c.Caller
			if r.level == quota.OfProduct {
				who = c.ProductCaller
			}
			a.localCounter = l.callers.get(quota.ID{Rule: r.ID, Caller: quota.DigestOf(r.Seed, who.CallerBy(r.By))})
			switch {
			case len(r.Plans) > 0:
				a.limitValue = r.PlanLimit(who.CallerPlan(r.PlanClaim))
			case !r.Meter:
				a.limitValue = r.Limit.Max
			}
		}
		few = append(few, a)
	}
	return few
}

// classify returns the classes by endpoint. The domain's rules apply to every endpoint.
// classify removes the local counters that stay in use from gone.
func (l *Ledger) classify(rules []quota.Rule, gone map[*localCounter]bool) map[string]*classes {
	own := &classes{}
	all := map[string]*classes{"": own}
	for _, one := range rules { // the domain's own rules come first
		cls := all[one.Endpoint]
		if cls == nil {
			cls = &classes{}
			for i := range own {
				cls[i].rules, cls[i].shadows = slices.Clone(own[i].rules), slices.Clone(own[i].shadows)
			}
			all[one.Endpoint] = cls
		}
		stage := quota.BeforeAuth
		if one.AfterAuth {
			stage = quota.AfterAuth
		}
		cl := &cls[stage]
		if r := l.rule(one, gone); one.Shadow {
			cl.shadows = append(cl.shadows, r)
		} else {
			cl.rules = append(cl.rules, r)
		}
	}
	for _, cls := range all {
		for i := range cls {
			cls[i].finish()
		}
	}
	return all
}

func (cl *class) finish() {
	byID := func(a, b *rule) int { return cmp.Compare(a.ID, b.ID) }
	slices.SortFunc(cl.rules, byID)
	slices.SortFunc(cl.shadows, byID)
	for i, r := range cl.rules {
		if r.isCommon {
			cl.common |= 1 << i
		}
		if r.IsRecorded() {
			cl.recorded |= 1 << i
		}
	}
	if slices.ContainsFunc(cl.rules, func(r *rule) bool { return r.total == nil }) {
		return
	}
	cl.fixed = make([]target, len(cl.rules))
	for i, r := range cl.rules {
		cl.fixed[i].localCounter = r.total
	}
}

// rule returns the rule with its local counter, which keeps its state if it exists. The
// caller holds the ledger's lock.
func (l *Ledger) rule(one quota.Rule, gone map[*localCounter]bool) *rule {
	r := &rule{Rule: one, level: quota.OfDomain, isCommon: !one.Shadow && one.IsCommon(l.collector.leases)}
	if one.Endpoint != "" {
		r.level = quota.OfEndpoint
	}
	if r.isCommon {
		l.commonRules[one.ID] = r
	}
	if one.IsRecorded() {
		l.recorded[one.ID] = true
	}
	if one.By != quota.ByAll {
		return r
	}
	id := quota.ID{Rule: one.ID}
	if r.total = l.counters[id]; r.total == nil {
		r.total = &localCounter{id: id}
		l.counters[id] = r.total
	}
	delete(gone, r.total)
	r.total.learn(one.Phase, span{one.Window, one.Ends, one.Info.Max})
	return r
}

// joint is the class of calls that count on the conditions of a domain and of a product.
type joint struct {
	// product is the class of the product from which both was made.
	product *class
	// both is nil if more conditions apply than one call can have.
	both *class
}

// class returns the class of a call. An endpoint without conditions of its own has the
// class of the domain. The result is nil if this node's replica knows no conditions for the
// domain: the domain may be deleted or not replicated yet, so the call cannot be decided.
func (l *Ledger) class(c *quota.Request) *class {
	all := *l.classes.Load()
	own := &l.noRules
	if c.Domain != "" || c.Product == "" {
		d := all[c.Domain]
		cls, ok := d[c.Endpoint]
		if !ok {
			cls = d[""]
		}
		if cls == nil {
			return nil
		}
		own = &cls[c.Stage]
	}
	if c.Product == "" {
		return own
	}
	product := all[c.Product][""]
	if product == nil { // it has no conditions: the store tells these before it shows the keys
		return own
	}
	return own.with(c.Product, &product[c.Stage])
}

// with returns the class of the calls that also count on the conditions of a product. The class
// is made by the first such call, and again when the product has new conditions. If two calls
// make it at the same time, each uses its own, which does no harm: both have the same counters.
func (cl *class) with(product string, of *class) *class {
	known := cl.joined.Load()
	if known != nil {
		if j := (*known)[product]; j.product == of {
			return j.both
		}
	}
	more := map[string]joint{}
	if known != nil {
		more = maps.Clone(*known)
	}
	both := cl.join(of)
	more[product] = joint{of, both}
	cl.joined.CompareAndSwap(known, &more)
	return both
}

// join returns a class with the rules of both; nil if these are too many for one call. Nobody
// can publish so many.
func (cl *class) join(product *class) *class {
	if len(cl.rules)+len(product.rules) > quota.MaxCounters {
		return nil
	}
	both := &class{rules: slices.Clone(cl.rules), shadows: slices.Clone(cl.shadows)}
	for _, r := range product.rules {
		both.rules = append(both.rules, r.ofProduct())
	}
	for _, r := range product.shadows {
		both.shadows = append(both.shadows, r.ofProduct())
	}
	both.finish()
	return both
}

// ofProduct returns a copy of the rule that counts consumers of the product.
func (r *rule) ofProduct() *rule {
	own := *r
	own.level = quota.OfProduct
	return &own
}

// maxCallers is the largest number of callers that a node remembers. Calls of other callers
// are decided in the log, one by one.
const maxCallers = 1 << 18

// callerShards is the number of shards. Each tick checks one of them for idle callers.
const callerShards = 64

// callerIdleTicks is how long a caller is remembered after its last call, in ticks.
const callerIdleTicks = 4 * callerShards

// callers has the local counters of callers that have called lately.
type callers struct {
	shards [callerShards]callerShard
	// shardLimit is the largest number of callers in a shard. maxIdleTicks is how long a
	// caller is remembered after its last call, in ticks.
	shardLimit   int
	maxIdleTicks int64
	tick         atomic.Int64
	// cache has some of the counters in the shards, each in the slot of its digest.
	// Frequent callers are found here, without the lock of a shard.
	cache [cachedCallers]atomic.Pointer[localCounter]
}

// cachedCallers is the number of slots in the cache. Together they take 64 KiB.
const cachedCallers = 1 << 13

type callerShard struct {
	mu       sync.RWMutex
	counters map[quota.ID]*localCounter
}

func newCallers() *callers {
	cs := &callers{shardLimit: maxCallers / callerShards, maxIdleTicks: callerIdleTicks}
	for i := range cs.shards {
		cs.shards[i].counters = map[quota.ID]*localCounter{}
	}
	return cs
}

func (cs *callers) shard(id quota.ID) *callerShard {
	return &cs.shards[binary.LittleEndian.Uint64(id.Caller[:])%callerShards]
}

func (cs *callers) slot(id quota.ID) *atomic.Pointer[localCounter] {
	return &cs.cache[binary.LittleEndian.Uint64(id.Caller[8:])%cachedCallers]
}

// find returns a caller's local counter; nil if the node does not remember the caller.
func (cs *callers) find(id quota.ID) *localCounter {
	near := cs.slot(id)
	if lc := near.Load(); lc != nil && lc.id == id {
		return lc
	}
	s := cs.shard(id)
	s.mu.RLock()
	defer s.mu.RUnlock()
	lc := s.counters[id]
	if lc != nil {
		near.Store(lc) // under the lock, so that forget cannot run in between
	}
	return lc
}

// get returns a caller's local counter. If the shard is full, the counter is new and serves
// only this call.
func (cs *callers) get(id quota.ID) *localCounter {
	lc := cs.find(id)
	if lc == nil {
		lc = cs.make(id)
	}
	if tick := cs.tick.Load(); lc.seen.Load() != tick {
		lc.seen.Store(tick)
	}
	return lc
}

func (cs *callers) make(id quota.ID) *localCounter {
	s := cs.shard(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	lc := s.counters[id]
	if lc == nil {
		lc = &localCounter{id: id}
		if len(s.counters) < cs.shardLimit {
			s.counters[id] = lc
		}
	}
	return lc
}

// forget removes callers from one shard if they have been idle for a while and the node
// holds nothing of them. The ledger calls forget at each tick, under its lock.
func (cs *callers) forget() {
	tick := cs.tick.Add(1)
	s := &cs.shards[tick%callerShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, lc := range s.counters {
		if tick-lc.seen.Load() > cs.maxIdleTicks && lc.lease.Load() == nil && lc.next == nil && lc.owed.Load() == 0 && !lc.marked && !lc.deferred && !lc.asking {
			delete(s.counters, id)
			cs.slot(id).CompareAndSwap(lc, nil)
		}
	}
}

// each visits all local counters of callers.
func (cs *callers) each(visit func(*localCounter)) {
	for i := range cs.shards {
		s := &cs.shards[i]
		s.mu.RLock()
		for _, lc := range s.counters {
			visit(lc)
		}
		s.mu.RUnlock()
	}
}
