package ledger

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// The log lowers a per-caller window only when a request reaches it (see store/quota/revision.go). A node that applies such
// a deploy therefore stops spending the rule's leases, which sends each caller's next request to the log. The
// same goes for a caller whose override has changed.

// outdatedCounters returns the local counters whose leases a change of the rules makes void. The argument before holds
// the former classes. The caller holds the lock.
func (l *Ledger) outdatedCounters(
	before map[string]map[string]*classes, changed map[string][]quota.Rule,
) (counters []*localCounter) {
	lowered := map[uint64]bool{}
	for owner, rules := range changed {
		former := map[uint64]*rule{}
		for _, cls := range before[owner] {
			for i := range cls {
				for _, r := range cls[i].rules {
					former[r.ID] = r
				}
			}
		}

		for i := range rules {
			r := &rules[i]
			old := former[rules[i].ID]
			if old == nil {
				continue
			}

			if r.Revision != old.Revision && r.Lowers(&old.Limit) {
				lowered[r.ID] = true
			}
			for _, caller := range r.Overrides.Changed(old.Overrides) {
				if lc := l.callers.find(quota.ID{Rule: r.ID, Caller: caller}); lc != nil {
					lc.next = nil // the log has discarded it
					counters = append(counters, lc)
				}
			}
		}
	}

	if len(lowered) > 0 {
		l.callers.each(func(lc *localCounter) {
			if lowered[lc.id.Rule] {
				counters = append(counters, lc)
			}
		})
	}
	return counters
}

// voidLeases stops spending the counters' leases and returns them, including those whose grants are still in flight. The
// caller holds the lock.
func (l *Ledger) voidLeases(counters []*localCounter) {
	held := slices.DeleteFunc(counters, func(lc *localCounter) bool { return lc.lease.Load() == nil && !lc.asking })
	slices.SortFunc(held, func(a, b *localCounter) int { // keeps the simulation deterministic
		return cmp.Or(cmp.Compare(a.id.Rule, b.id.Rule), bytes.Compare(a.id.Caller[:], b.id.Caller[:]))
	})

	for _, lc := range held {
		lc.outdatedGrant = lc.asking
		if le := lc.lease.Load(); le != nil {
			le.deadline.Store(0)
		}
		l.handBack(lc)
	}
}

// usable returns a grant without its duration if the limit was lowered while it was in flight. The caller holds the lock.
func (lc *localCounter) usable(g quota.Grant) quota.Grant {
	if lc.outdatedGrant {
		g.LeaseMillis = 0
	}
	lc.outdatedGrant = false
	return g
}
