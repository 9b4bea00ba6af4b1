package quota

import (
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

// A deploy that lowers a limit applies to running windows, but a caller's move to a smaller plan doesn't. A request shows
// only its plan's value, which is lower than the window's in both cases. To tell them apart, a per-caller rule numbers its
// revisions and remembers the values of the recent ones. Windows and requests name the revision that their value comes
// from, so the log can look up the plan that had this value, and what that plan allows now. A window catches up with its
// next request, and grants no leases until then.
//
// Revisions need VersionBudgets.

const (
	// keptRevisions is how many former revisions a rule remembers. An older window gets the limit of its next request.
	keptRevisions = 32
	// valueBits is the number of low bits that hold the value in the result of Rule.Shown. The others hold the revision.
	valueBits = 40
)

// revisionValues holds a revision's Max and Plans.
type revisionValues struct {
	max   uint64
	plans []Plan
}

// hasRevisions reports whether the limit's windows depend on revisions. Buckets follow their latest request instead, and
// other gateways' requests may bring their own limit.
func (l *Limit) hasRevisions() bool {
	return l.By != ByAll && !l.IsBucket() && !l.TakesMaxFromRequest()
}

// Lowers reports whether replacing the former limit with l lowers the limit of a per-caller window on any plan.
func (l *Limit) Lowers(former *Limit) bool {
	lower := func(p Plan) bool { return l.PlanLimit(p.Name) < p.Max }
	return l.hasRevisions() && (l.Max < former.Max || slices.ContainsFunc(former.Plans, lower))
}

// Shown returns Item.LimitValue for a result of PlanValue, by adding the rule's revision.
func (r *Rule) Shown(value uint64) uint64 { return withRevision(value, r.Revision) }

func withRevision(value uint64, revision uint16) uint64 {
	if value == 0 {
		return 0
	}
	return value | uint64(revision)<<valueBits
}

// Value is the inverse of Rule.Shown for any limit but a bucket.
func (i Item) Value() uint64 { return i.LimitValue & (1<<valueBits - 1) }

func (i Item) revision() uint16 { return uint16(i.LimitValue >> valueBits) }

// revise starts a new revision if the limit that is about to be deployed has other values.
func (r *rule) revise(s *State, next *Limit) {
	if s.version < VersionBudgets || !next.hasRevisions() {
		return
	}
	if next.Max == r.limit.Max && slices.Equal(next.Plans, r.limit.Plans) {
		return
	}

	r.revision++
	kept := r.former[:min(len(r.former), keptRevisions-1)]
	r.former = slices.Concat([]revisionValues{{r.limit.Max, r.limit.Plans}}, kept)
}

// successors returns the lowest and the highest current limit of the plans that had a value in some revision. If there
// were none, or the revision is forgotten, both are the lowest limit that any caller has.
func (r *rule) successors(value uint64, revision uint16) (lowest, highest uint64) {
	age := int(r.revision - revision)
	if age == 0 {
		return value, value
	}

	add := func(current uint64) {
		if highest == 0 || current < lowest {
			lowest = current
		}
		highest = max(highest, current)
	}

	if age <= len(r.former) {
		former := r.former[age-1]
		if former.max == value {
			add(r.limit.Max)
		}
		for _, p := range former.plans {
			if p.Max == value {
				add(r.limit.PlanLimit(p.Name))
			}
		}
	}

	if highest == 0 {
		add(min(value, r.limit.LowestMax()))
	}
	return lowest, highest
}

// current returns the current limit of the plan that an Item.LimitValue stands for. It returns false, along with the lowest
// candidate, if the value belonged to several plans whose limits now differ.
func (r *rule) current(shown uint64) (value uint64, ok bool) {
	if len(r.former) == 0 || len(r.limit.Plans) == 0 || shown == 0 {
		return shown, true
	}
	item := Item{LimitValue: shown}
	lowest, highest := r.successors(item.Value(), item.revision())
	return lowest, lowest == highest
}

// guessRevision adds a revision to a value that came without one, which is the latest in which some plan had the value.
func (r *rule) guessRevision(value uint64) uint64 {
	if len(r.former) == 0 {
		return value
	}

	has := func(v revisionValues) bool {
		return v.max == value || slices.ContainsFunc(v.plans, func(p Plan) bool { return p.Max == value })
	}
	age := 0
	if !has(revisionValues{r.limit.Max, r.limit.Plans}) {
		age = slices.IndexFunc(r.former, has) + 1
	}
	return withRevision(value, r.revision-uint16(age))
}

// keptLimit returns how much of a window's limit value the deploys since its revision have left.
func (r *rule) keptLimit(value uint64, revision uint16) uint64 {
	switch {
	case len(r.former) == 0:
		return value
	case len(r.limit.Plans) == 0:
		return min(value, r.limit.Max)
	}
	lowest, _ := r.successors(value, revision)
	return min(value, lowest)
}

// isOutdated reports whether a deploy may have lowered the window's limit.
func (c *counter) isOutdated() bool {
	w := &c.window
	return !c.isOverflow && c.override() == nil && c.rule.keptLimit(w.limitValue, w.revision) < w.limitValue
}

// followPlan updates a window for a request whose plan currently has that limit. The window keeps a higher limit from the
// caller's former plan, as far as no deploy has lowered it.
func (c *counter) followPlan(s *State, limitValue uint64) {
	w := &c.window
	next := max(c.rule.keptLimit(w.limitValue, w.revision), limitValue)
	if next != w.limitValue || next == limitValue { // otherwise only the old revision may show where the value comes from
		w.revision = c.rule.revision
	}
	if next != w.limitValue {
		c.raise(s, next, w.adjust)
	}
}

// preview gives a read-only copy of a counter the limit that a request would give it. The limitValue is 0 if the caller's
// plan is unknown.
func (c *counter) preview(limitValue uint64) {
	w := &c.window
	next := max(c.rule.keptLimit(w.limitValue, w.revision), limitValue)
	if c.isBucket() || c.isOverflow || c.override() != nil || next == w.limitValue {
		return
	}

	if next > w.limitValue && w.rejectedCost != 0 {
		w.rejectedCost = 0
		w.phase = Strict
	}
	w.limitValue = next
	w.elsewhere = c.rule.elsewhere(next, w.ends)
}

// appendRevisions appends revision:u former:u { max:u plans:u { name:s max:u } }, the latest first.
func (r *rule) appendRevisions(b []byte) []byte {
	b = wire.AppendUints(b, uint64(r.revision), uint64(len(r.former)))
	for _, v := range r.former {
		b = wire.AppendUints(b, v.max)
		b = appendPlans(b, v.plans)
	}
	return b
}

func (r reader) revisions(dst *rule) {
	dst.revision = r.revision()
	dst.former = wire.List(r.Reader, "revisions", keptRevisions, func() revisionValues {
		return revisionValues{r.number("max"), r.plans()}
	})
	if len(dst.former) == 0 {
		r.Fail("an empty list of revisions")
	}
}

func (r reader) revision() uint16 { return uint16(r.Uint("revision", 0, 1<<16-1)) }
