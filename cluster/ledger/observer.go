package ledger

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// RulesChanged implements store.QuotaObserver. changed has the new rules of some domains; a
// removed domain has none. Calls read the map without a lock, so RulesChanged replaces the
// map by a changed copy, one for all domains.
func (l *Ledger) RulesChanged(changed map[string][]quota.Rule, v quota.Version) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.version = max(l.version, v)
	l.unpark() // ask again by the new rules
	all := maps.Clone(*l.classes.Load())
	gone := map[*localCounter]bool{}
	for domain, rules := range changed {
		for _, cls := range all[domain] {
			for i := range cls {
				for _, r := range append(cls[i].rules, cls[i].shadows...) {
					delete(l.commonRules, r.ID)
					delete(l.recorded, r.ID)
					if r.total != nil {
						gone[r.total] = true
					}
				}
			}
		}
		delete(all, domain)
		if len(rules) > 0 {
			all[domain] = l.classify(rules, gone)
		}
	}
	for _, lc := range slices.SortedFunc(maps.Keys(gone), func(a, b *localCounter) int { return cmp.Compare(a.id.Rule, b.id.Rule) }) {
		delete(l.counters, lc.id)
		if le := lc.lease.Load(); le != nil && le.recorded { // nothing else returns it now
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	l.classes.Store(&all)
	moved := make(chan struct{})
	close(*l.rulesChanged.Swap(&moved))
}

// Restored implements store.QuotaObserver. After a restore, earlier refusals mean nothing,
// so the ledger forgets them.
func (l *Ledger) Restored() {
	l.mu.Lock()
	defer l.mu.Unlock()
	forget := func(lc *localCounter) {
		lc.exhausted.Store(nil)
		lc.rejectedCost.Store(nil)
	}
	for _, lc := range l.counters {
		forget(lc)
	}
	l.callers.each(forget)
}

// PhasesChanged implements store.QuotaObserver. If a counter drains, or its window was
// ended, the next frame returns the node's units. Callers that this node does not remember
// are skipped.
func (l *Ledger) PhasesChanged(changed []quota.Info) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, info := range changed {
		lc := l.counter(info.ID)
		if lc == nil {
			continue
		}
		l.unpark() // parked calls may have waited for this change
		l.parked.backoff = 0
		lc.askLogAgain()
		lc.learn(info.Phase, span{info.Window, info.Ends, info.Max})
		if lc.next != nil && lc.next.window < info.Window { // the log has forgotten it
			lc.next = nil
		}
		le := lc.lease.Load()
		switch {
		case le == nil:
		case le.window == info.Window && info.Phase == quota.Draining:
			l.metrics.drains.Inc()
			if lc.common && le.left() > 0 {
				lc.inLogUntil = l.clock().mono + calledBackInterval
			}
			l.markLocked(lc, 0)
		case le.window == info.Window: // the cluster has stopped waiting for this lease
			l.metrics.lost.Add(float64(le.out))
			l.markLocked(lc, 0)
		case le.window < info.Window: // the window was reset or raised
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	l.due()
}

// counter returns the local counter with that ID; nil if the node has none. The caller
// holds the lock.
func (p *pending) counter(id quota.ID) *localCounter {
	if id.Caller != (quota.Digest{}) {
		return p.callers.find(id)
	}
	return p.counters[id]
}
