package quota

import (
	"errors"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

// An override gives one caller its own limit, whatever its plan. Requests keep showing their plan's value, and the log
// replaces it, so a node that hasn't applied a change yet can't bring back an override that was removed.
//
// Bulk leases are sized for the smallest plan, which an override may be far below. They therefore stop covering a caller
// once their holders have seen its override.
//
// Overrides need VersionBudgets.

// MaxOverrides is the most overrides that one limit can have.
const MaxOverrides = 10_000

var (
	// ErrNoOverrides means that a limit is not one that can have overrides.
	ErrNoOverrides = errors.New("only a per-caller rate limit or quota without regions can have individual limits")
	// ErrManyOverrides means that a limit would exceed MaxOverrides.
	ErrManyOverrides = errors.New("a limit can have at most 10,000 individual limits; use plans for larger groups")
	// ErrNoOverride means that the caller has no override.
	ErrNoOverride = errors.New("the caller has no individual limit")
)

// Override is one caller's own value of a limit.
type Override struct {
	Name LimitName
	// Caller is the value that identifies the caller, as Caller.CallerBy returns it.
	Caller string
	// Max replaces the Max of the caller's plan, and may be Unlimited. Burst replaces a bucket's burst unless it is 0.
	Max   uint64
	Burst uint32
}

// Overrides lists a rule's overrides in the order of their callers' digests. It is never modified in place.
type Overrides []override

type override struct {
	digest Digest
	caller string
	max    uint64
	burst  uint32
	// since is the first entry with batches after the caller got an override; see BulkReport.Seen.
	since uint64
}

func (list Overrides) search(d Digest) (int, bool) {
	return slices.BinarySearchFunc(list, d, func(o override, d Digest) int { return o.digest.compare(d) })
}

// find returns a caller's override, or nil.
func (list Overrides) find(d Digest) *override {
	if len(list) == 0 {
		return nil
	}
	if i, ok := list.search(d); ok {
		return &list[i]
	}
	return nil
}

// Has reports whether a caller has an override.
func (list Overrides) Has(caller Digest) bool { return list.find(caller) != nil }

// Changed returns the callers whose overrides differ from those in a former list.
func (list Overrides) Changed(former Overrides) (callers []Digest) {
	for _, o := range list {
		if old := former.find(o.digest); old == nil || *old != o {
			callers = append(callers, o.digest)
		}
	}
	for _, old := range former {
		if !list.Has(old.digest) {
			callers = append(callers, old.digest)
		}
	}
	return callers
}

// replace returns the limit value that replaces a plan's.
func (o *override) replace(l *Limit, planValue uint64) uint64 {
	switch {
	case !l.IsBucket():
		return o.max
	case o.burst == 0:
		return o.max<<burstBits | l.Pace(planValue).Burst
	}
	return o.max<<burstBits | uint64(o.burst)
}

// CallerValue returns a caller's limit value, given the result of PlanValue for its plan.
func (r *Rule) CallerValue(caller Digest, planValue uint64) uint64 {
	if o := r.Overrides.find(caller); o != nil {
		return o.replace(&r.Limit, planValue)
	}
	return planValue
}

// override returns the override of the counter's caller, or nil.
func (c *counter) override() *override { return c.rule.overrides.find(c.caller) }

// AllowsOverrides reports whether callers can have their own values of the limit.
func (l *Limit) AllowsOverrides() bool {
	return l.Kind().Traits().Overrides && l.By != ByAll && len(l.Regions) == 0
}

// SetOverride gives a caller its own limit. That applies to the running window, which keeps its count. SetOverride
// fails with ErrNoLimit, ErrNoOverrides or ErrManyOverrides.
func (s *State) SetOverride(owner string, o Override) error {
	r := s.find(owner, o.Name)
	switch {
	case r == nil:
		return ErrNoLimit
	case !r.limit.AllowsOverrides():
		return ErrNoOverrides
	}

	stored := override{
		digest: DigestOf(r.seed, []byte(o.Caller)),
		caller: o.Caller,
		max:    min(max(o.Max, 1), Unlimited),
		since:  s.entries + 1,
	}
	if r.limit.IsBucket() {
		stored.max = min(stored.max, MaxBurst)
		stored.burst = min(o.Burst, MaxBurst)
	}
	if r.limit.IsBucket() && o.Max >= Unlimited {
		stored.burst = MaxBurst
	}

	at, replaces := r.overrides.search(stored.digest)
	if !replaces && len(r.overrides) == MaxOverrides {
		return ErrManyOverrides
	}
	before, after := r.overrides[:at], r.overrides[at:]
	if replaces {
		stored.since = after[0].since
		after = after[1:]
	}

	r.overrides = slices.Concat(before, Overrides{stored}, after)
	s.changeCaller(r, stored.digest, stored.max)
	return nil
}

// UnsetOverride returns a caller to its plan, which it also does in the running window. If tokens name the plans, the
// window gets the lowest limit until a request shows the plan. UnsetOverride fails with ErrNoLimit or ErrNoOverride.
func (s *State) UnsetOverride(owner string, name LimitName, caller, plan string) error {
	r := s.find(owner, name)
	if r == nil {
		return ErrNoLimit
	}

	digest := DigestOf(r.seed, []byte(caller))
	at, ok := r.overrides.search(digest)
	if !ok {
		return ErrNoOverride
	}

	r.overrides = slices.Concat(r.overrides[:at], r.overrides[at+1:])
	value := r.limit.PlanLimit(plan)
	if r.limit.PlanClaim != "" {
		value = r.limit.LowestMax()
	}
	s.changeCaller(r, digest, value)
	return nil
}

// changeCaller sets the limit of a caller's running window. A bucket changes with its next request instead.
func (s *State) changeCaller(r *rule, caller Digest, limitValue uint64) {
	s.spares.free()
	c := s.getCounter(r, caller)
	if c == nil || !c.running(s.now) || c.isBucket() {
		return
	}

	c.next = nil // the next window was leased under the former limit
	c.window.revision = r.revision
	c.raise(s, limitValue, c.window.adjust)
	s.usageChanged(c)
	s.storeCounter(c)
}

// Overrides returns the overrides of an API's limits, in the order of Rules.
func (s *State) Overrides(owner string) (list []Override) {
	deployed, _ := s.owners.Get(owner)
	if deployed == nil {
		return nil
	}

	for _, r := range deployed.rules {
		for i := range r.overrides {
			list = append(list, r.overrides[i].export(r))
		}
	}
	return list
}

func (o *override) export(r *rule) Override {
	return Override{Name: r.limit.Name(), Caller: o.caller, Max: o.max, Burst: o.burst}
}

// restored returns the list from a backup, whose entry numbers mean nothing here.
func (list Overrides) restored() Overrides {
	list = slices.Clone(list)
	for i := range list {
		list[i].since = 1
	}
	return list
}

// PlanLimit, PlanBurst and PlanValue are the methods of Limit, except that the caller's override beats the plan.
func (r *Reading) PlanLimit(plan string) uint64 {
	if r.Override.Max != 0 {
		return r.Override.Max
	}
	return r.Limit.PlanLimit(plan)
}

// PlanBurst is described at PlanLimit.
func (r *Reading) PlanBurst(plan string) uint32 {
	if r.Override.Burst != 0 {
		return r.Override.Burst
	}
	return r.Limit.PlanBurst(plan)
}

// PlanValue is described at PlanLimit.
func (r *Reading) PlanValue(plan string) uint64 {
	if !r.IsBucket() {
		return r.PlanLimit(plan)
	}
	return r.PlanLimit(plan)<<burstBits | uint64(r.PlanBurst(plan))
}

// maxCallerBytes bounds the value that identifies a caller with an override.
const maxCallerBytes = 64 << 10

// append appends overrides:u { caller:s max:u burst:u since:u }.
func (list Overrides) append(b []byte) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, o := range list {
		b = wire.AppendUints(wire.AppendString(b, o.caller), o.max, uint64(o.burst), o.since)
	}
	return b
}

func (r reader) overrides(seed Seed) Overrides {
	list := wire.List(r.Reader, "overrides", MaxOverrides, func() override {
		caller := r.String("caller", 0, maxCallerBytes)
		return override{
			digest: DigestOf(seed, []byte(caller)),
			caller: caller,
			max:    r.Uint("max", 1, Unlimited),
			burst:  uint32(r.Uint("burst", 0, MaxBurst)),
			since:  r.Uint("since", 1, math.MaxUint64),
		}
	})

	if len(list) == 0 || !isAscending(list, func(a, b override) int { return a.digest.compare(b.digest) }) {
		r.Fail("a list of overrides is empty or out of order")
	}
	return list
}
