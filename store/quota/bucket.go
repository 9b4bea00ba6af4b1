package quota

import (
	"math/big"
	"slices"
	"time"
)

// A token bucket (GCRA) needs one number per caller: the time at which the bucket is full again. Each unit moves that
// time one interval later, and a request fits if the result is at most one burst away.
//
// A bucket reuses the window type. Its used field holds that time, in ns of cluster time, and ends is when the counter
// may be forgotten. While the bucket is busy, the leader leases it and decides in memory. Only the holder then knows
// the time, so the log assumes that a lost holder has taken all that it may: Pace.Leasable units since its latest report.

const (
	// MaxBurst is the highest Max and Burst of a bucket.
	MaxBurst = 1_000_000_000
	// MaxRefillSeconds is the longest that an empty bucket may take to fill.
	MaxRefillSeconds = 365 * 24 * 3600
	// burstBits is the number of low bits that hold the burst in a bucket's limit value. The others hold the rate.
	burstBits = 30
	// bucketLeaseMillis is the duration of a lease on a bucket. After a crash, requests wait for it to expire.
	bucketLeaseMillis = 400
	// A full bucket is kept for bucketLinger ms, so that the leader can lease it, and a leased one for leasedLinger ms
	// longer than it could take to fill, so that a new leader with a clock that is ahead still finds the lease.
	bucketLinger = 2000
	leasedLinger = 60_000
	// bucketUnits is the nominal size of a lease on a bucket, which its holder never uses up.
	bucketUnits = 1 << 40
	// A bucket's lease stores one of these values instead of its units. Before VersionBudgets, the holder may be a
	// release that ignores Pace.Leasable.
	wholeBucket  = 1
	partOfBucket = 2
	// leasableParts is the inverse of the share of a slow bucket's burst that its holder may take.
	leasableParts = 20

	// maxDebt bounds a bucket's debt, in ns.
	maxDebt = 2 * MaxRefillSeconds * int64(time.Second)

	millisecond = int64(time.Millisecond)
)

// IsBucket reports whether the limit refills continuously instead of in windows.
func (l *Limit) IsBucket() bool { return l.Burst > 0 }

// PlanBurst returns a bucket's burst for a caller on that plan.
func (l *Limit) PlanBurst(plan string) uint32 {
	if i := slices.IndexFunc(l.Plans, func(p Plan) bool { return p.Name == plan }); i >= 0 && l.Plans[i].Burst > 0 {
		return l.Plans[i].Burst
	}
	return l.Burst
}

// PlanValue returns Item.LimitValue for a caller on that plan. For a bucket, it includes the burst.
func (l *Limit) PlanValue(plan string) uint64 {
	if !l.IsBucket() {
		return l.PlanLimit(plan)
	}
	return l.PlanLimit(plan)<<burstBits | uint64(l.PlanBurst(plan))
}

// Pace is the rate and size of one caller's bucket.
type Pace struct {
	Max, Burst uint64
	// interval is the time in which one unit is refilled, in ns.
	interval int64
	// seconds is the time in which Max units are refilled.
	seconds int64
}

// Pace decodes a bucket's limit value.
func (l *Limit) Pace(value uint64) Pace {
	p := Pace{Max: max(value>>burstBits, 1), Burst: value & (1<<burstBits - 1), seconds: l.Seconds()}
	p.interval = (p.seconds*int64(time.Second)-1)/int64(p.Max) + 1
	return p
}

// Refill returns the time in which the units are refilled, in ns. A bucket's debt is the refill time of what it lacks.
func (p Pace) Refill(units uint64) int64 {
	return int64(min(units, uint64(maxDebt/p.interval))) * p.interval
}

// Left returns the units in a bucket with that debt.
func (p Pace) Left(debt int64) uint64 { return uint64(max(p.Refill(p.Burst)-debt, 0) / p.interval) }

// Wait returns how long a request of that cost has to wait at a bucket with that debt, in ns.
func (p Pace) Wait(debt int64, units uint32) int64 {
	return max(debt+p.Refill(uint64(units))-p.Refill(p.Burst), 0)
}

// Leasable returns how many units the holder of a lease may take beyond the debt in its latest report, and therefore how
// many can be lost with it. That is a second's refill or 5% of the burst, whichever is larger, rounded down.
func (p Pace) Leasable() uint64 { return max(p.Max/uint64(p.seconds), p.Burst/leasableParts) }

// convert returns the debt at which a bucket has as many units as it had with that debt at another pace, up to its
// burst. Keeping the debt itself would create units whenever the pace gets slower or the burst larger.
func (p Pace) convert(from Pace, debt int64) int64 {
	if from == p {
		return debt
	}

	credit := big.NewInt(from.Refill(from.Burst) - debt) // negative after an overrun
	credit.Mul(credit, big.NewInt(p.interval)).Div(credit, big.NewInt(from.interval))

	full := p.Refill(p.Burst)
	switch {
	case credit.Cmp(big.NewInt(full)) >= 0:
		return 0
	case credit.Cmp(big.NewInt(full-maxDebt)) <= 0:
		return maxDebt
	}
	return full - credit.Int64()
}

// Taken describes a bucket with that debt to a node. EndsIn is the wait for another request of the same cost, rounded
// up, and Max is the limit value.
func (p Pace) Taken(window, debt int64, units uint32) Taken {
	return Taken{
		Window: window,
		EndsIn: (p.Wait(debt, units) + millisecond - 1) / millisecond,
		Max:    p.Max<<burstBits | p.Burst,
		Left:   p.Left(debt),
	}
}

func (c *counter) isBucket() bool { return c.rule.limit.IsBucket() }

func (c *counter) pace() Pace { return c.rule.limit.Pace(c.window.limitValue) }

// fullAt returns the cluster time at which a bucket is full again, in ns. setBucketDebt stores it.
func (w *window) fullAt() int64 { return int64(w.used) }

// bucketDebt returns how long the bucket takes to fill, in ns. While it is leased, that is as of the latest report.
func (c *counter) bucketDebt(now int64) int64 { return max(c.window.fullAt()-now*millisecond, 0) }

// setBucketDebt is the inverse of bucketDebt.
func (c *counter) setBucketDebt(s *State, debt int64) {
	w := &c.window
	debt = min(max(debt, 0), maxDebt)
	w.used = uint64(s.now*millisecond + debt)
	w.ends = s.now + max(debt/millisecond+1, bucketLinger)
	if s.version >= VersionBudgets {
		w.ends = max(w.ends, s.now+debt/millisecond+1+backdatedMillis)
	}
	if len(w.leases) > 0 {
		pace := c.pace()
		fillMillis := pace.Refill(pace.Burst) / millisecond
		w.ends = max(w.ends, w.leases[0].deadline(&s.terms)+fillMillis+leasedLinger)
	}
	w.start = w.ends - c.rule.limit.Seconds()*1000 // matches record.counter
}

// openBucket is openFor for a bucket. A caller that changes its plan keeps its units, up to the new burst.
func (c *counter) openBucket(s *State, shown uint64) {
	limit := &c.rule.limit
	w := &c.window
	value := limit.PlanValue("")
	switch {
	case c.isOverflow:
		value = limit.overflowValue()
	case len(limit.Plans) > 0 && shown > 0:
		value = shown
	case len(limit.Plans) > 0 && c.running(s.now):
		value = w.limitValue
	}
	if custom := c.override(); custom != nil {
		value = custom.replace(limit, value)
	}

	shared := c.predecessor(s.now)
	if !c.running(s.now) {
		*w = window{windowID: s.nextWindowID(), limitValue: value}
		c.setBucketDebt(s, 0)
	}
	if shared != nil {
		c.inherit(shared)
	}

	c.endDraining(s)
	if len(w.leases) == 0 && value != w.limitValue {
		former := c.pace()
		w.limitValue = value
		c.setBucketDebt(s, c.pace().convert(former, c.bucketDebt(s.now)))
	}
}

// judgeBucket is judge for a bucket. The log decides nothing while the bucket is leased, and rejects nothing while the
// holder of a bulk lease may spend its units.
func (p *part) judgeBucket(s *State, t *Take) {
	if len(p.c.window.leases) > 0 {
		return
	}

	_, free := p.c.bucketLeft(s.now)
	p.fits = min(uint64(t.N), free/uint64(p.units))
	p.known = p.fits == uint64(t.N) || p.c.recallBucket(s)
	if !p.known {
		p.stayOpen(s) // the bucket must remember the recall
	}
}

// takeFromBucket removes units, along with those of lost bulk leases. If the bucket is leased, they are removed when the
// holder has returned it.
func (c *counter) takeFromBucket(s *State, units uint64) {
	units += c.collectLostBulk()
	if w := &c.window; len(w.leases) > 0 {
		w.debt += min(units, MaxBurst)
		c.drain(s)
		return
	}

	c.setBucketDebt(s, c.bucketDebt(s.now)+c.pace().Refill(units))
	c.liftRecall(s)
}

// taken describes the counter to a node that has asked for units at that cost.
func (c *counter) taken(s *State, units uint32) Taken {
	w := &c.window
	if !c.isBucket() {
		return Taken{Window: w.windowID, EndsIn: w.ends - s.now, Max: w.globalMax(), Left: c.free(), Used: w.shownUsed(s)}
	}
	if len(w.leases) > 0 { // another counter has rejected the requests
		return Taken{}
	}

	t := c.pace().Taken(w.windowID, c.bucketDebt(s.now), units)
	_, t.Left = c.bucketLeft(s.now)
	return t
}

// releaseBucket ends the lease. The new ID tells nodes that the bucket may be leased again.
func (c *counter) releaseBucket(s *State, debt int64) {
	w := &c.window
	recalled := w.phase != Leasing
	owed := w.debt
	w.leases = nil
	w.windowID = s.nextWindowID()
	w.phase = Leasing
	w.drained = 0
	w.debt = 0

	c.setBucketDebt(s, debt+c.pace().Refill(owed))
	if recalled {
		s.announce(c)
	}
}

// loseBucket gives up on the holder, which may have taken all that it could just before its lease expired.
func (c *counter) loseBucket(s *State) {
	debt := c.bucketDebt(s.now)
	for _, l := range c.window.leases {
		expiry := l.deadline(&s.terms)
		debt = max((expiry-s.now)*millisecond+c.worstDebt(&l, expiry), 0)
	}
	c.releaseBucket(s, debt)
}

// worstDebt returns the highest debt that the holder can have caused by the given cluster time.
func (c *counter) worstDebt(l *lease, at int64) int64 {
	pace := c.pace()
	reported := c.bucketDebt(at)
	empty := pace.Refill(pace.Burst)
	if l.units == wholeBucket {
		return empty
	}
	return max(min(reported+pace.Refill(pace.Leasable()), empty), reported) // an overrun can exceed the burst
}

// applyBucketReport notes the holder's debt, and ends the lease unless the report renews it.
func (c *counter) applyBucketReport(s *State, h holder, r Report) {
	switch w := &c.window; {
	case !r.Paced || w.windowID != r.Window || w.leaseOf(h) == nil:
	case r.Renew:
		c.setBucketDebt(s, r.Debt)
	default:
		c.releaseBucket(s, r.Debt)
	}
}

// grantBucket leases the bucket to a node that asks for a common lease, or renews that lease. It grants no lease whose
// holder couldn't admit anything, and none while bulk leases set units aside, which the holder would not know about.
func (c *counter) grantBucket(s *State, h holder, r Report) Grant {
	w := &c.window
	extent := uint64(wholeBucket)
	if s.version >= VersionBudgets {
		extent = partOfBucket
	}

	asks := r.Common && r.Window == 0 && len(w.leases) == 0 && !c.isOverflow
	mayGrant := asks && (extent == wholeBucket || c.pace().Leasable() > 0)
	if mayGrant {
		mayGrant = c.recallBucket(s)
	}
	if mayGrant {
		c.chargeLostBulk(s)
		w.leases = []lease{{holder: h, units: extent, term: s.terms.latest}}
	} else if !r.Renew || r.Window != w.windowID || w.leaseOf(h) == nil || w.phase != Leasing {
		return Grant{Phase: w.phase, Window: w.windowID, EndsIn: w.ends - s.now, Max: w.limitValue}
	}

	w.leases[0].renew(s, bucketLeaseMillis)
	debt := c.bucketDebt(s.now)
	c.setBucketDebt(s, debt) // extends w.ends to cover the renewed lease
	return Grant{
		Units:       bucketUnits,
		LeaseMillis: bucketLeaseMillis,
		Window:      w.windowID,
		EndsIn:      w.ends - s.now,
		Max:         w.limitValue,
		Debt:        debt,
	}
}

// isBucket reports whether a counter belongs to a deployed token bucket.
func (s *State) isBucket(id ID) bool {
	r := s.rules[id.Rule]
	return r != nil && r.limit.IsBucket()
}

// settleBucket replaces a reservation on a bucket with the final cost.
func (s *State) settleBucket(settle Settle) {
	s.withCounter(settle.Counter, settle.Window, holderEntry{}, func(c *counter) {
		if c.window.windowID == settle.Window && len(c.window.leases) == 0 {
			c.setBucketDebt(s, c.bucketDebt(s.now)-c.pace().Refill(min(settle.Back, settle.Reserved)))
		}
	})
	if settle.Over > 0 { // the bucket may have been forgotten while the request was running
		s.charge(Charge{Counter: settle.Counter, N: settle.Over})
	}
}

// chargeBucket counts requests that are already decided. A shadow limit takes only the units that it has, and tells the
// nodes when it would reject.
func (c *counter) chargeBucket(s *State, units uint64) {
	if !c.rule.limit.Shadow {
		c.takeFromBucket(s, units)
		return
	}

	pace := c.pace()
	c.takeFromBucket(s, min(units, pace.Left(c.bucketDebt(s.now))))
	if wait := pace.Wait(c.bucketDebt(s.now), 1) / millisecond; wait > 0 && !c.isOverflow {
		s.changed = append(s.changed, Info{
			ID:     c.id(),
			Phase:  Exhausted,
			Window: c.window.windowID,
			Ends:   s.now + wait,
			Max:    c.window.limitValue,
		})
	}
}

// readBucket is read for a bucket. Used and Pool add up to the burst, and WindowEnds is when the bucket is full.
func (c *counter) readBucket(now int64) Reading {
	r := c.unused()
	if !c.running(now) {
		return r
	}

	pace := c.pace()
	debt := c.bucketDebt(now)
	if len(r.Plans) == 0 {
		pace = r.Pace(r.PlanValue(""))
		debt = pace.convert(c.pace(), debt)
	}

	r.Pool = pace.Left(debt)
	r.WindowMax = pace.Burst
	r.Debt = debt
	r.pace = pace
	r.Used = pace.Burst - r.Pool
	r.Window = c.window.windowID
	r.WindowEnds = now + debt/millisecond + 1
	r.Phase = Strict
	if len(c.window.leases) > 0 {
		r.Phase = c.window.phase
	}
	r.addLostBulk(c)
	return r
}

// Bucket returns a bucket's pace and debt for a caller on that plan, which may have just changed.
func (r *Reading) Bucket(plan string) (pace Pace, debt int64) {
	pace = r.Pace(r.PlanValue(plan))
	if r.pace == (Pace{}) {
		return pace, 0
	}
	return pace, pace.convert(r.pace, r.Debt)
}

// unused is like rule.unused, but includes the caller's override.
func (c *counter) unused() Reading {
	r := c.rule.unused()
	if custom := c.override(); custom != nil {
		r.Override = custom.export(c.rule)
		r.Pool = r.PlanLimit("")
		if r.IsBucket() {
			r.Pool = uint64(r.PlanBurst(""))
		}
		r.WindowMax = r.Pool
	}
	return r
}

// unused returns the reading of a counter without a window.
func (r *rule) unused() Reading {
	capacity := r.limit.Max
	if r.limit.IsBucket() {
		capacity = uint64(r.limit.Burst)
	}
	return Reading{Limit: r.limit, Pool: capacity, WindowMax: capacity}
}
