package quota

import "time"

// A Reading shows a counter as its latest request left it, but the next request may bring another plan or follow a
// deploy. This file works out what that request will find. Everything that shows a limit or a remainder asks here, so
// that all views agree with State.decide.

// Remainder is a caller's limit, and what its next request will find left of it.
type Remainder struct {
	// Max is the limit for the rest of the window, including adjustments. For a bucket, it is the burst.
	Max uint64
	// Used includes reserved and lost units, and can exceed Max.
	Used uint64
	// Left includes leased units, so it is exact only once the nodes have reported what they have spent.
	Left uint64
	// Unlimited means that Max and Left are merely too high to reach, and should not be shown.
	Unlimited bool
	// Pace is set for a bucket.
	Pace Pace

	// here is this region's part of Max.
	here uint64
	// rejectedCost is the lowest cost that the window rejects whatever comes back, or 0.
	rejectedCost uint64
	// These fields are as in Reading.
	leased, reserved, stranded uint64
	debt                       int64
	// unopened is set if the request will open a window.
	unopened bool
	// mayBorrow is set if other regions may transfer units.
	mayBorrow bool
}

// For returns the remainder of a caller on a plan. An unknown plan gets the base limit, and an override replaces both.
func (r *Reading) For(plan string) Remainder {
	if r.IsBucket() {
		return r.bucketRemainder(plan)
	}

	value := r.valueFor(plan)
	rest := Remainder{
		Max:      uint64(max(value+r.Adjusted, 0)),
		Used:     r.Used,
		leased:   r.Leased,
		reserved: r.Reserved,
		stranded: r.Stranded,
		unopened: r.Window == 0,
	}
	rest.Unlimited = r.Meter || r.IsUnlimited(max(uint64(value), rest.Max))

	rest.here = rest.Max
	if r.Window != 0 && len(r.Regions) > 0 {
		rest.here = minus(r.Here+rest.Max, r.WindowMax)
		rest.mayBorrow = !r.RejectAtEnd
	}

	rest.Left = minus(rest.here, r.Used)
	if rest.mayBorrow {
		rest.Left = minus(rest.Max, r.Used)
	}

	rest.rejectedCost = r.rejectedUnder(rest.Max)
	if rest.rejectedCost == 1 {
		rest.Left = 0
	}
	return rest
}

// valueFor returns the limit that a request on a plan gives the window, before adjustments.
func (r *Reading) valueFor(plan string) int64 {
	deployed := int64(r.PlanLimit(plan))
	current := int64(r.WindowMax) - r.Adjusted

	switch {
	case r.Window == 0 || r.WindowMax == 0: // in the latter case, an adjustment hides the current value
		return deployed
	case r.By == ByAll: // deploys update such a window themselves
		return current
	case len(r.Plans) > 0 && r.Override.Max == 0: // a downgrade waits for the next window
		return max(deployed, current)
	}
	return deployed
}

// rejectedUnder returns the lowest cost that the window keeps rejecting if a request gives it that limit, or 0.
func (r *Reading) rejectedUnder(limit uint64) uint64 {
	switch {
	case r.Window == 0 || limit > r.WindowMax: // a higher limit reopens the window
		return 0
	case r.Phase == Exhausted:
		return 1
	}
	return uint64(r.RejectedCost)
}

func (r *Reading) bucketRemainder(plan string) Remainder {
	pace, debt := r.Bucket(plan)
	debt += pace.Refill(r.Lost) // the next decision writes off lost bulk leases
	left := pace.Left(debt)

	return Remainder{
		Max:       pace.Burst,
		Used:      pace.Burst - left,
		Left:      left,
		Unlimited: r.IsUnlimited(pace.Max),
		Pace:      pace,
		here:      pace.Burst,
		debt:      debt,
	}
}

// Unleased returns the units that are certainly left in this region, because no node can have spent them.
func (r Remainder) Unleased() uint64 { return min(minus(r.here, r.Used+r.leased), r.Left) }

// LeftHere returns the part of Left that needs no transfer from another region.
func (r Remainder) LeftHere() uint64 { return min(minus(r.here, r.Used), r.Left) }

// Wait returns how long a bucket takes to refill enough for a request of that cost.
func (r Remainder) Wait(cost uint64) time.Duration {
	return time.Duration(r.Pace.Wait(r.debt, uint32(min(cost, MaxUnits))))
}

// WithoutStranded returns the remainder on the assumption that silent nodes never settle; see Reading.Stranded.
func (r Remainder) WithoutStranded() Remainder {
	r.reserved = minus(r.reserved, r.stranded)
	r.stranded = 0
	return r
}

// Outlook is what a limit would do with a request.
type Outlook uint8

// The outlooks, from best to worst.
const (
	// Admits means that the units are there.
	Admits Outlook = iota
	// MayAdmit means that the outcome depends on leases or on other regions.
	MayAdmit
	// RejectsForNow means that the request may fit once running requests have settled their reservations.
	RejectsForNow
	// Rejects means that the request has to wait until the window ends or the bucket has refilled.
	Rejects
	// NeverAdmits means that the request costs more than a new window or a full bucket has.
	NeverAdmits
)

// Outlook predicts the decision on a request that needs that many of the limit's units.
func (r Remainder) Outlook(cost uint64) Outlook {
	isBucket := r.Pace != Pace{}
	available := r.Unleased()

	switch {
	case cost > r.Max && (r.unopened || isBucket):
		return NeverAdmits
	case r.rejectedCost != 0 && cost >= r.rejectedCost:
		return Rejects
	case cost <= available:
		return Admits
	case cost <= available+r.leased:
		return MayAdmit
	case cost <= available+r.leased+r.reserved:
		return RejectsForNow
	case r.mayBorrow:
		return MayAdmit
	}
	return Rejects
}

// Left returns the units that the key's next request can use.
func (b Budget) Left() uint64 { return minus(b.Units, b.Used) }

// minus subtracts without going below zero.
func minus(a, b uint64) uint64 { return a - min(a, b) }
