package quota

// This file says which limits get bulk leases, and how large those are. Every caller can lose a lease's units when its
// holder fails, so a quota, which is money, gets far smaller ones than a rate limit, which has recovered a minute later.

const (
	// MaxBulkUnits is the most that a bulk lease covers per caller, and therefore the most that a caller can lose
	// with it.
	MaxBulkUnits = 4
	// All bulk leases on a quota's window together, lost ones included, cover at most one part in quotaParts of the
	// smallest plan's limit.
	quotaParts = 100
	// From VersionBudgets on, a limit that recovers within rateSeconds is a rate. Each of its leases covers at most one
	// part in rateParts, and all of them together one part in allRateParts.
	rateSeconds  = 60
	rateParts    = 20
	allRateParts = 4
	// bulkMillis is the usual duration of a bulk lease. It outlasts several reports, but requests near a limit can
	// still wait for it after an election.
	bulkMillis = 500
)

// extent returns the fewest units that any plan can spend at once, and the longest that any takes to regain all of its
// units, in seconds.
func (l *Limit) extent() (units uint64, seconds int64) {
	if !l.IsBucket() {
		return l.LowestMax(), l.Seconds()
	}

	refill := func(burst uint32, rate uint64) int64 { return int64((uint64(burst)*uint64(l.Seconds())-1)/rate + 1) }
	minBurst := l.Burst
	seconds = refill(l.Burst, l.Max)
	for _, p := range l.Plans {
		burst := l.PlanBurst(p.Name)
		minBurst = min(minBurst, burst)
		seconds = max(seconds, refill(burst, p.Max))
	}
	return uint64(minBurst), seconds
}

// recoveryMillis returns the time after which a counter has forgotten a request: its window's length, or the time in which
// its bucket fills.
func (l *Limit) recoveryMillis() int64 {
	_, seconds := l.extent()
	return seconds * 1000
}

// bulkSize is the most that one bulk lease, and all of a window's together, may cover per caller.
type bulkSize struct{ each, all uint64 }

// IsRate reports whether the limit gets the larger bulk leases of a rate.
func (l *Limit) IsRate(v Version) bool {
	return v >= VersionBudgets && l.recoveryMillis() <= rateSeconds*1000
}

// bulkSize returns the zero value if the limit's kind or size allows no bulk leases.
func (l *Limit) bulkSize(p Params, v Version) bulkSize {
	units, _ := l.extent()
	switch {
	case v < VersionCaps || !l.Kind().Traits().BulkLeases || l.By == ByAll || l.Shadow || len(l.Regions) > 0:
		return bulkSize{}
	case l.IsRate(v):
		return bulkSize{min(units/rateParts, MaxBulkUnits), units / allRateParts}
	case l.IsCommon(p):
		return bulkSize{}
	}
	return bulkSize{min(units/quotaParts, MaxBulkUnits), units / quotaParts}
}

// AllowsBulk reports whether the limit's kind and size allow bulk leases.
func (l *Limit) AllowsBulk(p Params, v Version) bool { return l.bulkSize(p, v).each > 0 }

// isBelowMinLease reports whether Params.MinLease rules out bulk leases. A quota gets them only if it could get ordinary
// leases too, which a rate is usually too small for.
func (s *State) isBelowMinLease(l *Limit) bool {
	units, _ := l.extent()
	if !l.IsRate(s.version) {
		units /= 2 * uint64(max(s.members, 1))
	}
	return units < uint64(s.params.MinLease)
}

// bulkLeaseMillis returns the duration of a bulk lease. Its holder reports about four times in that span, so a window that
// a report opens begins little later than its first request.
func (s *State) bulkLeaseMillis(l *Limit) int64 {
	short := int64(s.params.LeaseMillis)
	usual := max(min(short*5/2, bulkMillis), short)
	return min(usual, l.recoveryMillis()/10)
}
