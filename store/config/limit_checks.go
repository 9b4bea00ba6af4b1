package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// CheckLimits returns an error if a limit is out of range, or if two limits would share a counter.
func CheckLimits(list []quota.Limit) error {
	if len(list) > MaxLimits {
		return fmt.Errorf("%d limits, but the limit is %d", len(list), MaxLimits)
	}

	seen := make(map[quota.LimitName]bool, len(list))
	for i := range list {
		l := &list[i]
		name := l.Name()
		if err := checkLimit(l); err != nil {
			return err
		}
		if seen[name] {
			return fmt.Errorf("two limits of %q have the same resetTimeSeconds %d, period %v, by %q, shadow %v and inFlight %v",
				l.Endpoint, l.ResetSeconds, l.Period, l.By, l.Shadow, l.InFlight)
		}
		seen[name] = true
	}
	return nil
}

func checkLimit(l *quota.Limit) error {
	checks := []func(*quota.Limit) error{
		checkBounds,
		checkConcurrency,
		checkWindow,
		checkCallers,
		checkAlerts,
		checkBucket,
		checkExcept,
		checkRegions,
		checkPrepaid,
		checkCap,
		checkVariations,
	}
	for _, check := range checks {
		if err := check(l); err != nil {
			return err
		}
	}
	return nil
}

func checkBounds(l *quota.Limit) error {
	switch {
	case len(l.Endpoint) > MaxEndpointBytes:
		return fmt.Errorf("a route has %d bytes, but at most %d are allowed", len(l.Endpoint), MaxEndpointBytes)
	case l.Meter && (l.Max != quota.MeterMax || !l.IsRecorded() || l.Shadow || len(l.Plans) > 0 || len(l.Alerts) > 0):
		return errors.New("a meter cannot have a limit, a short window, plans or alerts")
	case !l.Meter && (l.Max < 1 || l.Max > MaxQuota):
		return fmt.Errorf("maxUsageQuota is %d, must be 1 to %d", l.Max, uint64(MaxQuota))
	}
	return nil
}

// checkConcurrency checks the options that set concurrency limits apart from quotas.
func checkConcurrency(l *quota.Limit) error {
	hasWindow := l.ResetSeconds != 0 || l.Period != quota.Period{} || l.Fixed
	switch {
	case l.InFlight && (l.HighestMax() > MaxInFlight || l.Wait > MaxWaitMillis):
		return fmt.Errorf("a concurrency limit of %d with a wait of %d ms: at most %d and %d are allowed",
			l.HighestMax(), l.Wait, MaxInFlight, MaxWaitMillis)
	case l.InFlight && (hasWindow || !l.AfterAuth || len(l.Alerts) > 0):
		return errors.New("a concurrency limit cannot have a window or alerts, or run before authentication")
	case (l.InFlight || l.Fixed) && (l.AdmittedOnly || l.CountsRequests):
		return errors.New("only a quota can ignore rejected requests or costs")
	case !l.InFlight && l.Uncounted:
		return errors.New("only a concurrency limit can let requests run without a slot")
	}
	return nil
}

func checkWindow(l *quota.Limit) error {
	isCalendar := l.Period.Unit != quota.NoUnit
	hasValidLength := l.ResetSeconds >= 1 && l.ResetSeconds <= MaxResetSeconds
	switch {
	case !l.InFlight && !isCalendar && (!hasValidLength || l.Period.Zone != ""):
		return fmt.Errorf("resetTimeSeconds is %d, must be 1 to %d", l.ResetSeconds, MaxResetSeconds)
	case isCalendar && (l.ResetSeconds != 0 || l.Period.Zone == ""):
		return fmt.Errorf("invalid period in time zone %q with resetTimeSeconds %d", l.Period.Zone, l.ResetSeconds)
	case l.Fixed && l.ResetSeconds == 0:
		return errors.New("a fixed window needs a length")
	}
	return nil
}

// checkCallers checks the options that only a per-caller limit has.
func checkCallers(l *quota.Limit) error {
	switch {
	case (l.By == quota.ByAll) != (l.MaxCallers == 0):
		return fmt.Errorf("by %q with maxCallers %d", l.By, l.MaxCallers)
	case l.By == quota.ByAll && (len(l.Plans) > 0 || l.PlanClaim != ""):
		return fmt.Errorf("%d plans on a limit that is not per caller", len(l.Plans))
	}

	for i := 1; i < len(l.Plans); i++ {
		if l.Plans[i-1].Name >= l.Plans[i].Name {
			return errors.New("plans are not sorted by name")
		}
	}
	return nil
}

func checkAlerts(l *quota.Limit) error {
	for i, percent := range l.Alerts {
		ascending := i == 0 || percent > l.Alerts[i-1]
		if percent < 1 || percent > 100 || !ascending {
			return fmt.Errorf("alerts %v: must be ascending, from 1 to 100", l.Alerts)
		}
	}
	return nil
}

// checkVariations checks where a limit counts by status or by key, makes requests wait, or has an unlimited plan.
func checkVariations(l *quota.Limit) error {
	waits := l.Wait > 0 && !l.InFlight
	byStatus := len(l.Statuses) > 0
	switch {
	case len(l.Regions) > 0 && (waits || byStatus || l.By == quota.ByKey || l.IsUnlimited(l.HighestMax())):
		return errors.New("a limit with regions cannot count by status or by key, make requests wait, or have an unlimited plan")
	case waits && (l.Wait > MaxWaitMillis || l.Shadow || l.Meter || l.ThenPrepaid || l.Fixed):
		return fmt.Errorf("only a limit that rejects requests can make them wait, and for at most %d ms", MaxWaitMillis)
	case byStatus && (l.InFlight || l.Fixed || l.ThenPrepaid):
		return errors.New("only a window, token bucket or meter can count by status")
	}
	return nil
}

func checkBucket(l *quota.Limit) error {
	if !l.IsBucket() {
		if slices.ContainsFunc(l.Plans, func(p quota.Plan) bool { return p.Burst > 0 }) {
			return errors.New("only the plans of a token bucket can have a burst")
		}
		return nil
	}

	if l.ResetSeconds == 0 || l.Fixed || l.Meter || !l.AdmittedOnly || len(l.Regions)+len(l.Alerts) > 0 {
		return errors.New("a token bucket needs a duration, and cannot have regions or alerts, or count rejected requests")
	}
	for _, p := range append(slices.Clone(l.Plans), quota.Plan{Max: l.Max}) {
		if fault := BucketFault(p.Max, cmp.Or(p.Burst, l.Burst), l.ResetSeconds); fault != "" {
			return errors.New("a token bucket " + fault)
		}
	}
	return nil
}

// BucketFault says what is wrong with a token bucket that gains refill units in the given number of seconds, or
// returns "".
func BucketFault(refill uint64, burst, seconds uint32) string {
	switch {
	case refill > quota.MaxBurst || burst > quota.MaxBurst:
		return fmt.Sprintf("can have a max and burst of at most %d", quota.MaxBurst)
	case uint64(burst)*uint64(seconds) > refill*quota.MaxRefillSeconds:
		return "would take more than a year to refill; lower burst or raise max"
	}
	return ""
}

func checkPrepaid(l *quota.Limit) error {
	balance := quota.BalanceLimit(l.Period, min(l.LowBalance, quota.MaxTopUp))
	balance.Except = l.Except
	isOrdinaryQuota := !l.IsBucket() && !l.Meter && !l.Shadow && !l.Fixed && !l.InFlight && len(l.Regions) == 0

	switch {
	case (l.Prepaid || l.LowBalance != 0) && !l.Equal(balance):
		return fmt.Errorf("a balance must be a meter by consumer, with a threshold of at most %d", uint64(quota.MaxTopUp))
	case l.ThenPrepaid && (l.By != quota.ByConsumer || !isOrdinaryQuota):
		return errors.New("only a quota by consumer, without shadow, burst or regions, can fall back to a balance")
	}
	return nil
}

func checkExcept(l *quota.Limit) error {
	mayExcept := !l.InFlight && !l.Fixed && l.Endpoint == ""
	if len(l.Except) > quota.MaxExcept || (len(l.Except) > 0 && !mayExcept) {
		return fmt.Errorf("only a product's quota can except APIs, and at most %d", quota.MaxExcept)
	}

	for i, api := range l.Except {
		if i > 0 && quota.CompareAPIs(l.Except[i-1], api) >= 0 {
			return errors.New("the excepted APIs are not sorted")
		}
		if err := CheckLength("API", len(api), 1, MaxKeyBytes); err != nil {
			return err
		}
	}
	return nil
}

func checkRegions(l *quota.Limit) error {
	switch {
	case len(l.Regions) == 0 && l.RejectAtEnd:
		return errors.New("a limit without regions cannot set what happens when its share runs out")
	case len(l.Regions) == 0:
		return nil
	case len(l.Regions) > quota.MaxRegions:
		return fmt.Errorf("%d regions, but the limit is %d", len(l.Regions), quota.MaxRegions)
	case l.Period.Unit == quota.NoUnit || l.Meter || l.InFlight || l.Fixed:
		return errors.New("a limit with regions needs a calendar window and a limit value")
	}

	for i, r := range l.Regions {
		fault := RegionFault(r.Name)
		switch {
		case fault != "":
			return fmt.Errorf("the region %q: %s", r.Name, fault)
		case r.Weight < 1 || r.Weight > quota.MaxWeight:
			return fmt.Errorf("region %q has weight %d, but it must be 1 to %d", r.Name, r.Weight, quota.MaxWeight)
		case i > 0 && cmp.Compare(l.Regions[i-1].Name, r.Name) >= 0:
			return errors.New("regions are not sorted by name")
		}
	}
	return nil
}

// checkCap rejects the options that a target's spending cap does not support. AfterAuth has no effect on a cap.
func checkCap(l *quota.Limit) error {
	if !l.IsCap() {
		return nil
	}

	supported := quota.Limit{
		Endpoint:     l.Endpoint,
		Max:          l.Max,
		ResetSeconds: l.ResetSeconds,
		Period:       l.Period,
		Alerts:       l.Alerts,
		AfterAuth:    l.AfterAuth,
		AdmittedOnly: true,
		Wait:         l.Wait,
	}
	if l.TargetName() == "" || !l.Equal(supported) {
		return errors.New("a spending cap needs a named target, counts the cost of all admitted requests together, " +
			"and has no option but alerts and a wait")
	}
	return nil
}
