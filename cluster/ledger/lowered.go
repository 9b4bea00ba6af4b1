package ledger

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// The log lowers a per-caller window only when a request reaches it (see store/quota/revision.go). A node that applies such
// a deploy therefore stops spending the rule's leases, which sends each caller's next request to the log.

// loweredRules returns the IDs of the rules that a change lowers. The argument before holds the former classes.
func loweredRules(before map[string]map[string]*classes, changed map[string][]quota.Rule) map[uint64]bool {
	lowered := map[uint64]bool{}
	for domain, rules := range changed {
		former := map[uint64]*rule{}
		for _, cls := range before[domain] {
			for i := range cls {
				for _, r := range cls[i].rules {
					former[r.ID] = r
				}
			}
		}
		for i := range rules {
			if r, was := &rules[i], former[rules[i].ID]; was != nil && r.Revision != was.Revision && r.Lowers(&was.Limit) {
				lowered[r.ID] = true
			}
		}
	}
	return lowered
}

// voidLeases stops spending the rules' leases and returns them, including those whose grants are still in flight. The caller
// holds the lock.
func (l *Ledger) voidLeases(rules map[uint64]bool) {
	if len(rules) == 0 {
		return
	}
	var held []*localCounter
	l.callers.each(func(lc *localCounter) {
		if rules[lc.id.Rule] && (lc.lease.Load() != nil || lc.asking) {
			held = append(held, lc)
		}
	})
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
