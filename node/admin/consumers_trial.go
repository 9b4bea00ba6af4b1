package admin

import (
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// A key's expiry is set when the key is created, so a customer who leaves a trial plan still loses access when the trial
// would have ended. This file warns about that.

// trialWarnings warns about the keys that still expire after a change of plan. For a new consumer, before is nil.
func (s *server) trialWarnings(r *request, before, after *catalog.Consumer) (warnings []config.Problem) {
	if before == nil || before.Plan == after.Plan {
		return nil
	}

	lifetime, _ := s.keyLifetime(r, after.Owner) // if it is unknown, every expiry is worth a warning
	now := s.Clock()
	for _, k := range trialKeys(before, after.Plan, lifetime, now) {
		expires := "still expires"
		if k.Expires().Passed(now) {
			expires = "expired"
		}
		warnings = append(warnings, problemf("$.plan",
			"the key %s… %s at %v, because a new plan doesn't extend existing keys; "+
				"to keep it working, run tollgate keys put %s %s %[1]s --expires %[6]s",
			k.Prefix, expires, k.Expires(), after.Owner, after.ID, longestExpiry(lifetime.For(after.Plan))))
	}
	return warnings
}

// longestExpiry returns the value of --expires that makes full use of a key lifetime.
func longestExpiry(seconds int64) string {
	const day = 24 * 3600
	switch {
	case seconds == 0:
		return "never"
	case seconds%day == 0:
		return fmt.Sprintf("%dd", seconds/day)
	}
	return fmt.Sprintf("%ds", seconds)
}

// importedTrialWarnings is trialWarnings for an import that has not been applied yet.
func (s *server) importedTrialWarnings(
	r *request, key string, list []catalog.ConsumerImport, policy *catalog.KeyPolicy,
) ([]config.Problem, error) {
	setsPlan := func(in catalog.ConsumerImport) bool { return in.Keep&catalog.KeepPlan == 0 }
	if !slices.ContainsFunc(list, setsPlan) {
		return nil, nil
	}

	state, err := s.Control.Catalog(r.Context())
	if err != nil {
		return nil, err
	}

	var ids []string
	for _, in := range list {
		c := state.Consumer(key, in.ID)
		if c != nil && setsPlan(in) && trialKeys(c, in.Plan, policy.Lifetime, policy.Now) != nil {
			ids = append(ids, in.ID)
		}
	}
	if ids == nil {
		return nil, nil
	}
	return []config.Problem{problemf("$.consumers",
		"a new plan doesn't extend existing keys, so the keys of %s still expire (%s); "+
			"to keep them working, use tollgate keys put --expires",
		describe.Consumers(len(ids)), describe.List(ids))}, nil
}

// trialKeys returns the consumer's keys that expire although keys on its next plan last longer. It leaves out keys that
// are meant to expire: those with a budget, those that were replaced, and expired ones if another key still works.
func trialKeys(c *catalog.Consumer, plan string, lifetime config.KeyLifetime, now time.Time) (list []*catalog.Key) {
	current, next := lifetime.For(c.Plan), lifetime.For(plan) // 0 means forever
	lastsLonger := next == 0 || (current != 0 && next > current)
	if plan == c.Plan || !lastsLonger {
		return nil
	}

	hasAccess := slices.ContainsFunc(c.Keys, func(k catalog.Key) bool { return !k.Expires().Passed(now) })
	for i := range c.Keys {
		k := &c.Keys[i]
		superseded := hasAccess && k.Expires().Passed(now)
		if k.Expires() == catalog.Never || k.Budget() != 0 || superseded {
			continue
		}

		replacesKey := func(later catalog.Key) bool { return later.CounterID() == k.CounterID() }
		if !slices.ContainsFunc(c.Keys[i+1:], replacesKey) {
			list = append(list, k)
		}
	}
	return list
}
