package catalog

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// A key with a budget is disposable. Package quota counts the budget for as long as any of the keys that share it is
// open. When a key expires, SweepKeys closes it, and removes it ClosedKeyRetention later. Once all of a budget's keys are
// closed, the count is gone, so none of them can be extended or rotated.

// ClosedKeyRetention is how long an expired key with a budget stays listed, unless a new key needs its room.
const ClosedKeyRetention = 24 * time.Hour

func (k *Key) isClosed() bool { return k.attrs != nil && k.attrs.final != nil }

func (k *Key) hasOpenBudget() bool { return k.Budget() != 0 && !k.isClosed() }

// FinalBudget returns the state of the key's budget when the key expired, if it has.
func (k *Key) FinalBudget() (_ quota.Budget, closed bool) {
	if !k.isClosed() {
		return quota.Budget{}, false
	}
	return quota.Budget{Units: k.attrs.budget, Used: k.attrs.final.used, Lost: k.attrs.final.lost}, true
}

// OpenBudgets returns the units of the budgets that are being counted for the consumer, by CounterID. The consumer may be
// nil.
func (c *Consumer) OpenBudgets() (units map[string]uint64) {
	for i := 0; c != nil && i < len(c.Keys); i++ {
		if k := &c.Keys[i]; k.hasOpenBudget() {
			if units == nil {
				units = map[string]uint64{}
			}
			units[k.CounterID()] = k.Budget()
		}
	}
	return units
}

// hasClosedBudget reports whether one of the consumer's keys has a budget that is no longer counted.
func (c *Consumer) hasClosedBudget(k *Key) bool {
	return k.Budget() != 0 && c.OpenBudgets()[k.CounterID()] == 0
}

// withoutClosed drops the oldest closed keys until at most n keys are left, or no closed ones. It doesn't modify keys.
func withoutClosed(keys []Key, n int) []Key {
	for len(keys) > n {
		i := slices.IndexFunc(keys, func(k Key) bool { return k.isClosed() })
		if i < 0 {
			break
		}
		keys = slices.Concat(keys[:i], keys[i+1:])
	}
	return keys
}

// sweepAt returns when SweepKeys next has to change the key.
func (k *Key) sweepAt() Expiry {
	switch {
	case k.Budget() == 0:
		return Never
	case k.isClosed():
		return k.Expires() + Expiry(ClosedKeyRetention/time.Second)
	}
	return k.Expires()
}

// sweep is an entry in the index of consumers with disposable keys, which is derived from the consumers.
type sweep struct {
	at       Expiry
	consumer *Consumer
}

func sweepLess(a, b sweep) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	return consumerLess(a.consumer, b.consumer)
}

// nextSweep returns the entry for a consumer, which may be nil. Its time is Never if the consumer needs none.
func nextSweep(c *Consumer) sweep {
	next := sweep{consumer: c}
	for i := 0; c != nil && i < len(c.Keys); i++ {
		if at := c.Keys[i].sweepAt(); at.Before(next.at) {
			next.at = at
		}
	}
	return next
}

// reindex updates the indexes after a consumer has been replaced. Either argument may be nil.
func (cs *consumers) reindex(old, updated *Consumer) {
	cs.reschedule(old, updated)
	cs.callers.replace(old, updated)
	cs.journal.add(old, updated)
}

// reschedule is the part of reindex that concerns disposable keys.
func (cs *consumers) reschedule(old, updated *Consumer) {
	if next := nextSweep(old); next.at != Never {
		cs.sweeps.Delete(next)
	}
	if next := nextSweep(updated); next.at != Never {
		cs.sweeps.Set(next)
	}
}

// SweepKeys closes or removes the expired disposable keys of up to n consumers, at the given cluster time in ms. The
// budget function reads a budget by CounterID. SweepKeys returns the previous versions of the consumers that it changed.
func (s *State) SweepKeys(now int64, n int, budget func(id string) quota.Budget) (changed []*Consumer) {
	at := time.UnixMilli(now)
	for len(changed) < n {
		next, ok := s.sweeps.Min()
		if !ok || !next.at.Passed(at) {
			break
		}

		updated := *next.consumer
		updated.Keys = slices.Clone(updated.Keys)
		for i := range updated.Keys {
			if k := &updated.Keys[i]; k.hasOpenBudget() && k.Expires().Passed(at) {
				b := budget(k.CounterID())
				k.edit().final = &finalCount{b.Used, b.Lost}
			}
		}
		updated.Keys = slices.DeleteFunc(updated.Keys, func(k Key) bool { return k.sweepAt().Passed(at) })

		s.replace(next.consumer, &updated)
		changed = append(changed, next.consumer)
	}
	return changed
}
