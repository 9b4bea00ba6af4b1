package ledger

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// This file draws the plan of a mixed schedule. As in swarm testing, each limit's kind, each of its options and each
// feature of the workload is chosen independently, and only the configuration's own rules exclude a combination.

// feature is a kind of limit, an option of a limit, or a feature of the workload.
type feature string

const (
	withRate      feature = "rate"  // a window of one or two seconds
	withQuota     feature = "quota" // a window that outlasts the schedule
	withBucket    feature = "bucket"
	withMeter     feature = "meter"
	withAllowance feature = "allowance"
	withBalance   feature = "balance"
	withCap       feature = "cap"

	withCallers       feature = "per caller"
	withPlans         feature = "plans"
	withOverflow      feature = "maxCallers"
	withCalendar      feature = "calendar"
	withShadow        feature = "shadow"
	withSingles       feature = "counts requests"
	withCountRejected feature = "countRejected"
	withBeforeAuth    feature = "beforeAuth"
	withRoute         feature = "route"
	withProduct       feature = "product"
	withExcept        feature = "except"
	withStatuses      feature = "statuses"
	withWait          feature = "wait"

	withCosts        feature = "costs"
	withReservations feature = "reserved costs"
	withQueue        feature = "concurrency" // admitted requests wait, and some are never served
	withBulkLeases   feature = "bulk leases"
	withDeploys      feature = "deploys"
	withCostStatuses feature = "cost.statuses"
	withOverrides    feature = "overrides"
	withBudgets      feature = "key budgets"
)

var (
	limitKinds   = []feature{withRate, withQuota, withBucket, withMeter, withAllowance, withBalance, withCap}
	basicOptions = []feature{withCallers, withPlans, withOverflow, withCalendar, withShadow, withSingles, withCountRejected, withBeforeAuth, withRoute, withProduct, withExcept}
	offerOptions = []feature{withStatuses, withWait}
	limitOptions = slices.Concat(basicOptions, offerOptions)

	basicWorkloads = []feature{withCosts, withReservations, withQueue, withBulkLeases, withDeploys}
	offerWorkloads = []feature{withCostStatuses, withOverrides, withBudgets}
	workloads      = slices.Concat(basicWorkloads, offerWorkloads)
)

type features map[feature]bool

// mixedLimit is a limit and the features that it was built from.
type mixedLimit struct {
	quota.Limit
	has features
}

func (l *mixedLimit) owner() string {
	if l.has[withProduct] {
		return "p"
	}
	return "d"
}

// implied lists the options that a kind or another option always comes with.
var implied = map[feature][]feature{
	withAllowance: {withProduct, withCallers}, withBalance: {withProduct, withCallers},
	withPlans: {withCallers}, withOverflow: {withCallers}, withExcept: {withProduct},
}

// buildLimit returns a limit of some kind with some options, and whether a config file could contain it.
func buildLimit(rng *rand.Rand, kind feature, options []feature) (l mixedLimit, accepted bool) {
	has := features{}
	for _, f := range append([]feature{kind}, options...) {
		has[f] = true
		for _, more := range implied[f] {
			has[more] = true
		}
	}
	size := func(least, most int) uint64 { return uint64(least + rng.IntN(most-least)) }
	l = mixedLimit{quota.Limit{Max: size(30, 900), ResetSeconds: longSeconds}, has}
	switch kind {
	case withRate:
		l.Max, l.ResetSeconds = size(10, 200), uint32(size(1, 3))
	case withBucket:
		l.Max, l.ResetSeconds, l.Burst = size(30, 300), 1, uint32(size(9, 40))
	case withMeter:
		l.Max, l.Meter = quota.MeterMax, true
	case withAllowance:
		l.Max, l.ThenPrepaid = size(10, 250), true
		switch rng.IntN(5) {
		case 0:
			l.ResetSeconds = 2
		case 1: // it is still being leased when a long fault ends
			l.Max *= 40
		}
	case withBalance:
		l.Limit = quota.BalanceLimit(quota.Period{}, 0)
		l.ResetSeconds = longSeconds
	case withCap:
		l.Endpoint, l.ResetSeconds = quota.TargetEndpoint("t"), []uint32{1, longSeconds}[rng.IntN(2)]
	}
	l.Shadow, l.CountsRequests, l.AdmittedOnly = has[withShadow], has[withSingles], !has[withCountRejected]
	l.AfterAuth = !has[withBeforeAuth] && kind != withCap
	if has[withCallers] && kind != withBalance {
		l.By, l.MaxCallers = quota.ByConsumer, 1000
	}
	if has[withCallers] && has[withBeforeAuth] {
		l.By = quota.ByIP
	}
	if has[withOverflow] {
		l.MaxCallers = 1
	}
	if has[withPlans] {
		l.Plans = []quota.Plan{{Name: "high", Max: 2 * l.Max, Burst: 2 * l.Burst}}
	}
	if has[withCalendar] {
		l.Period = quota.Period{Unit: quota.Hour, Zone: "UTC"}
		if l.ResetSeconds < longSeconds {
			l.Period.Unit = quota.Minute
		}
		l.ResetSeconds = 0
	}
	if has[withRoute] {
		l.Endpoint = "e"
	}
	if has[withExcept] {
		l.Except = []string{"x"}
	}
	if has[withStatuses] {
		l.Statuses = successes
	}
	if has[withWait] {
		l.Wait = 1000
	}
	// Products belong to no route and follow authentication, plans come from a consumer or a token, and a balance pays
	// for all of its product's APIs. The other conditions are the ones that a node checks before it stores a limit.
	misplaced := has[withProduct] && (has[withRoute] || has[withBeforeAuth] || kind == withCap) || has[withPlans] && has[withBeforeAuth] ||
		kind == withCap && (has[withRoute] || has[withBeforeAuth]) || kind == withBalance && has[withExcept]
	return l, !misplaced && config.CheckLimits([]quota.Limit{l.Limit}) == nil
}

// drawLimit returns a limit of the given kind, with random options, which include those of an offer if that is set.
func drawLimit(rng *rand.Rand, kind feature, offer bool) mixedLimit {
	for {
		var options []feature
		for _, f := range basicOptions {
			if rng.IntN(5) == 0 || f == withCallers && rng.IntN(2) == 0 {
				options = append(options, f)
			}
		}
		for _, f := range offerOptions {
			if offer && rng.IntN(2) == 0 {
				options = append(options, f)
			}
		}
		if l, accepted := buildLimit(rng, kind, options); accepted {
			return l
		}
	}
}

// drawPlan returns a schedule's limits, and its features, including those of the limits. Every third schedule may have the
// features of an offer, which would otherwise make the rare faults of plainer plans much harder to find.
func drawPlan(seed uint64) (limits []mixedLimit, has features) {
	rng := rand.New(rand.NewPCG(seed, 3))
	has = features{}
	offer := seed%3 == 0
	if offer && seed%9 == 0 {
		return ordinaryPlan(rng)
	}
	if offer && seed%81 == 6 {
		return waitingPlan(rng)
	}
	if offer && seed%81 == 15 {
		return queueingPlan(rng)
	}
	if offer && seed%81 == 24 {
		return stagedPlan(rng)
	}
	add := func(kind feature) {
		l := drawLimit(rng, kind, offer)
		twin := slices.ContainsFunc(limits, func(o mixedLimit) bool { return o.Name() == l.Name() && o.owner() == l.owner() })
		if !twin && !(has[kind] && (kind == withAllowance || kind == withBalance)) {
			limits = append(limits, l)
			maps.Copy(has, l.has)
		}
	}
	if rng.IntN(3) == 0 { // money matters most
		add(withAllowance)
	}
	for range 1 + rng.IntN(4) {
		add(limitKinds[rng.IntN(len(limitKinds))])
	}
	if has[withAllowance] {
		add(withBalance)
	}
	for _, f := range basicWorkloads {
		has[f] = rng.IntN(2) == 0
	}
	for _, f := range offerWorkloads {
		has[f] = offer && rng.IntN(2) == 0
	}
	return limits, has
}

// ordinaryPlan returns a rate and a quota per caller, of which the quota counts by status. Only such a plain plan lets bulk leases
// and the leader pay for most requests.
func ordinaryPlan(rng *rand.Rand) (limits []mixedLimit, has features) {
	has = features{withBulkLeases: rng.IntN(3) > 0, withOverrides: rng.IntN(2) == 0, withQueue: rng.IntN(2) == 0, withCosts: rng.IntN(4) == 0}
	for _, kind := range []feature{withQuota, []feature{withRate, withBucket}[rng.IntN(2)]}[:1+min(rng.IntN(4), 1)] {
		options := []feature{withCallers}
		for _, f := range []feature{withPlans, withCalendar, withWait, withStatuses} {
			if f == withStatuses && kind == withQuota || rng.IntN(4) == 0 && (f != withCalendar || kind == withQuota) {
				options = append(options, f)
			}
		}
		l, _ := buildLimit(rng, kind, options)
		limits = append(limits, l)
		maps.Copy(has, l.has)
	}
	return limits, has
}

// waitingPlan returns a shared rate that lets requests wait, next to a shared quota that counts rejected requests.
func waitingPlan(rng *rand.Rand) (limits []mixedLimit, has features) {
	rate, _ := buildLimit(rng, withRate, []feature{withWait})
	total, _ := buildLimit(rng, withQuota, []feature{withCountRejected})
	total.Max *= 10
	has = features{withCosts: rng.IntN(2) == 0}
	maps.Copy(has, rate.has)
	maps.Copy(has, total.has)
	return []mixedLimit{rate, total}, has
}

// stagedPlan returns an ample quota at each stage, and tight limits that make requests wait at the later ones.
func stagedPlan(rng *rand.Rand) (limits []mixedLimit, has features) {
	has = features{withDeploys: true, withCosts: true}
	for _, f := range []feature{withReservations, withQueue, withCostStatuses} {
		has[f] = rng.IntN(2) == 0
	}

	add := func(kind feature, value uint64, options ...feature) {
		l, _ := buildLimit(rng, kind, options)
		l.Max = value
		limits = append(limits, l)
		maps.Copy(has, l.has)
	}
	add(withQuota, 100_000, withBeforeAuth, withSingles)
	add(withRate, 200, withBeforeAuth, withCallers)
	add(withQuota, 100_000, withCallers)
	add(withRate, 150, withWait)
	if rng.IntN(2) == 0 {
		add(withCap, 100, withWait)
	}
	if rng.IntN(2) == 0 {
		add(withBalance, quota.MeterMax)
	}
	return limits, has
}

// queueingPlan returns a quota per caller that is large enough for bulk leases, on a route whose requests wait for a slot.
func queueingPlan(rng *rand.Rand) (limits []mixedLimit, has features) {
	limit, _ := buildLimit(rng, withQuota, []feature{withCallers, withCalendar}[:1+rng.IntN(2)])
	limit.Max *= 10
	has = features{withBulkLeases: true, withQueue: true, withCosts: rng.IntN(4) == 0}
	maps.Copy(has, limit.has)
	return []mixedLimit{limit}, has
}

// pair is two features that occur in one schedule, or on one limit.
type pair struct {
	a, b     feature
	oneLimit bool
}

func addPairs(to map[pair]int, has features, oneLimit bool) {
	for a := range has {
		for b := range has {
			if a < b && has[a] && has[b] {
				to[pair{a, b, oneLimit}]++
			}
		}
	}
}

// acceptedPairs returns the pairs that a configuration can contain. Any two features can meet in one plan, and those
// that can meet on one limit are found by trying every combination.
func acceptedPairs() map[pair]int {
	pairs, all, rng := map[pair]int{}, features{}, rand.New(rand.NewPCG(0, 0))
	for _, f := range slices.Concat(limitKinds, limitOptions, workloads) {
		all[f] = true
	}
	addPairs(pairs, all, false)
	for _, kind := range limitKinds {
		for mask := range 1 << len(limitOptions) {
			var options []feature
			for i, f := range limitOptions {
				if mask&(1<<i) != 0 {
					options = append(options, f)
				}
			}
			if l, accepted := buildLimit(rng, kind, options); accepted {
				addPairs(pairs, l.has, true)
			}
		}
	}
	return pairs
}

// TestMixedPairs prints how many of the default seeds cover each pair of features, and fails if a pair that the
// configuration accepts is missing.
func TestMixedPairs(t *testing.T) {
	t.Parallel()
	covered := map[pair]int{}
	for seed := range uint64(mixedDefault) {
		limits, has := drawPlan(mixedSeeds + 1 + seed)
		addPairs(covered, has, false)
		for _, l := range limits {
			addPairs(covered, l.has, true)
		}
	}
	accepted := acceptedPairs()
	for p := range accepted {
		if covered[p] == 0 {
			t.Errorf("no schedule combines %s with %s (on one limit: %t)", p.a, p.b, p.oneLimit)
		}
	}
	all := slices.Concat(limitKinds, limitOptions, workloads)
	var table strings.Builder
	for i, a := range all {
		fmt.Fprintf(&table, "\n%2d %-15s", i+1, a)
		for j, b := range all {
			if p := (pair{min(a, b), max(a, b), j > i}); accepted[p] == 0 {
				table.WriteString("    -")
			} else {
				fmt.Fprintf(&table, "%5d", covered[p])
			}
		}
	}
	t.Logf("%d pairs. Below the diagonal are the schedules with both features, and above it the limits with both:%s", len(accepted), &table)
}
