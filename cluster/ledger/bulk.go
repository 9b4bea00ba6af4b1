package ledger

import (
	"math"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Rare callers never qualify for leases, so each of their requests would go through the log. While a rule has many
// such requests, the node holds a bulk lease on it, admits a few units for any caller that its replica shows to be far
// enough from the limit, and reports them at the next renewal tick. See store/quota/bulk.go for why that is exact.

// Replica is the node's copy of the quota state. The ledger calls it concurrently, and never while holding its lock.
// The methods are those of quota.State.
type Replica interface {
	Progress(node string, incarnation uint64) (entries, seq uint64)
	ViewBulk(node string, incarnation uint64, item quota.Item) quota.BulkView
}

// bulkPolicy says when a bulk lease is worth its price. The simulation scales it down.
type bulkPolicy struct {
	// The node asks for a lease once it has sent rare callers' requests to the log the given number of times within
	// one interval, in ns. It returns the lease after an interval with fewer than half as many.
	requests int
	interval int64
}

var defaultBulkPolicy = bulkPolicy{requests: 100, interval: int64(time.Second)}

const (
	// minBulkBudget is the smallest budget to ask for; see quota.BulkReport.Want.
	minBulkBudget = 64
	// keptBulkGrants is how many grants may wait for a lagging replica.
	keptBulkGrants = 4
	// bulkHeldFor is how long after a report a lease is assumed to be in use, in ns.
	bulkHeldFor = 5 * renewalTick
)

// bulk is this node's state for the bulk lease on one rule.
type bulk struct {
	rule uint64
	// grants holds the recent grants, oldest first. It is nil while nothing may be spent.
	grants atomic.Pointer[[]bulkGrant]
	// left is the part of the budget that is not spent.
	left atomic.Int64

	// The remaining fields are protected by the ledger's lock. A bulk is active while it is in pending.activeBulks.
	active bool
	// maxBudget caps the budget. It is 0 if the rule was removed or no longer allows bulk leases.
	maxBudget uint32
	// lease and budget come from the latest grant. While a report is in flight, withheld is what its grant will add
	// to left.
	lease, withheld int64
	budget          uint32
	// due is the time of the next report, in monotonic ns. Without a lease, it is the earliest time to ask for one.
	due int64
	// reportInterval is the interval between reports, in ns, and lastFull is when a request last found its share full.
	reportInterval, lastFull int64
	// seen is quota.BulkReport.Seen in the latest complete report.
	seen uint64
	// mustReturn is set if the lease must be returned, and urgent if the next report must not wait until it is due.
	mustReturn, urgent bool
	// unreported lists the callers with units to report, and voids the corrections that must follow those reports.
	unreported []*localCounter
	voids      []quota.BulkUse
	// current and previous measure the traffic in the interval that began at since, and in the one before it.
	current, previous bulkTraffic
	since             int64
	// heldUntil is bulkHeldFor after the latest report of any node, in monotonic ns. Only the leader sees the others'.
	heldUntil int64
}

// bulkTraffic counts the requests of rare callers, and the units that a bulk lease has paid or could have paid.
type bulkTraffic struct{ rare, units int }

// bulkGrant permits spending until its deadline, but only on the basis of a replica that has applied the batch seq. An
// older replica could miss windows in which the log has stopped waiting for this node.
type bulkGrant struct {
	incarnation, seq uint64
	perCaller        uint32
	ends             int64 // see quota.BulkGrant
	deadline, drift  int64 // as in lease
}

// bulkShare is one caller's part of a bulk lease.
type bulkShare struct {
	mu sync.Mutex
	// tracked is set while this is the caller's only local counter. Any other would get a second share.
	tracked bool
	// open counts the units that are not reported yet. They belong to the window that ends at ends, and limitValue is
	// the highest among their requests.
	open uint32
	// sent counts the reported units, which still occupy the share until the replica has applied the batch sentIn.
	sent       uint32
	sentIn     uint64
	ends       int64
	limitValue uint64
	// taken is when a rate's open units count as taken, in cluster time. It is undated if that is unknown.
	taken int64
	// holds lists the reservations among the open units.
	holds []*bulkHold
}

const undated = math.MaxInt64

// take adds units to the share if it has room. It returns the units that the share holds now, or 0 if it has none. For a
// rate, now is an upper bound on cluster time, and refill is the time in which the counter regains one unit, both in ms.
func (s *bulkShare) take(units uint32, shown uint64, v quota.BulkView, g *bulkGrant, now, refill int64) (held uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if v.Applied >= s.sentIn {
		s.sent = 0
	}
	// Units from before the caller had a window belong to the one that has opened since.
	otherWindow := s.open > 0 && s.ends != 0 && s.ends != v.Ends
	if !s.tracked || s.open+s.sent+units > g.perCaller || otherWindow {
		return 0
	}

	if now != undated { // taking all units that much earlier has the same effect
		now -= int64(s.open) * refill
	}
	s.taken = max(s.taken, now)
	s.open += units
	s.ends = v.Ends
	s.limitValue = max(s.limitValue, shown)
	return s.open + s.sent
}

// report returns the open units as a use, and marks them as sent in a batch. The caller holds the share's lock.
func (s *bulkShare) report(caller quota.Digest, seq uint64) quota.BulkUse {
	use := quota.BulkUse{Caller: caller, Ends: s.ends, Units: s.open, LimitValue: s.limitValue}
	if s.taken != undated && s.ends == 0 {
		use.Taken = s.taken
	}

	s.sent += s.open
	s.sentIn = seq
	s.open = 0
	s.limitValue = 0
	s.taken = 0
	return use
}

// untrack gives up the share, unless it has units that a replica with the batch seq doesn't know.
func (s *bulkShare) untrack(applied uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	replicaLags := s.sent > 0 && applied < s.sentIn
	s.tracked = s.open > 0 || replicaLags
	return !s.tracked
}

// bulkSpend records that a bulk lease has paid for a caller.
type bulkSpend struct {
	bulkSpender
	units uint32
	// ends is quota.BulkView.Ends, and standing is the caller's state afterward.
	ends     int64
	standing decision
}

// admitInBulk pays a request's missing counters from bulk leases, either all of them or none. Other leases have paid
// for the rest. The gate is nil unless the request already holds it. If a caller's share was full, admitInBulk returns it.
func (l *Ledger) admitInBulk(
	g *gate, core int, cl *class, targets []target, paid []*lease, missing uint64, req *quota.Request,
) (fullShare bulkSpender, v quota.Verdict) {
	if cl.rules[bits.TrailingZeros64(missing)].bulk.grants.Load() == nil {
		return fullShare, v
	}
	if g == nil {
		g = l.gates.enter(core)
		defer g.Unlock()
	}

	var buf [4]bulkSpend
	spends := buf[:0]
	price := cl.price(req)
	for rest := missing; rest != 0; rest &= rest - 1 {
		i := bits.TrailingZeros64(rest)
		units, _ := price.cost(i)
		spend, ok := l.takeBulk(cl.rules[i], targets[i], units)
		if !ok {
			for _, earlier := range spends {
				earlier.undo()
			}
			return spend.bulkSpender, v
		}
		spends = append(spends, spend)
	}

	v.Admitted = true
	if price.conditional != 0 {
		v.Reservation = l.newBulkReservation(cl, targets, paid, missing, price, spends)
	}

	for i, tgt := range targets {
		item := quota.ReceiptItem{Counter: tgt.id, Single: cl.rules[i].CountsRequests, Bulk: missing&(1<<i) != 0}
		if item.Bulk {
			tgt.learnStanding(cl.rules[i], spends[0].standing)
			g.spent = append(g.spent, spends[0].bulkSpender)
			item.Window, spends = spends[0].ends, spends[1:]
		} else {
			item.Window, paid = paid[0].window, paid[1:]
		}
		if r := req.Receipt; r != nil && cl.recorded&(1<<i) != 0 {
			r.Issuer = l
			r.Items = append(r.Items, item)
		}
	}
	return fullShare, v
}

// learnStanding stores a caller's state after a bulk lease has paid.
func (lc *localCounter) learnStanding(r *rule, d decision) {
	if r.IsBucket() {
		lc.bucket.Store(&bucketState{value: d.max, left: d.left})
		return
	}
	stored := d // only this copy is allocated
	lc.lastDecision.Store(&stored)
}

// bulkSpender is a caller that may have units to report on a bulk lease.
type bulkSpender struct {
	*bulk
	lc *localCounter
}

// takeBulk takes units for one counter from its rule's bulk lease. If that fails because the caller's earlier requests
// occupy its share, the result names that share.
func (l *Ledger) takeBulk(r *rule, tgt target, units uint32) (spend bulkSpend, ok bool) {
	grants := r.bulk.grants.Load()
	if grants == nil {
		return spend, false
	}

	view := l.replica.ViewBulk(l.node, (*grants)[0].incarnation, quota.Item{ID: tgt.id, LimitValue: tgt.limitValue})
	grant := latestApplied(*grants, view.Applied)
	if grant == nil || !view.Open {
		return spend, false
	}
	if grant.ends != 0 && grant.ends != view.Ends { // the grant is for another calendar window
		return spend, false
	}
	if !takeFrom(&r.bulk.left, int64(units)) {
		return spend, false
	}

	if l.mayHaveEnded(r, view.Ends) {
		view.Ends = 0
	}
	now := int64(undated)
	refill := int64(0)
	if r.isRate && view.Ends == 0 {
		now = l.latestTime(grant)
		refill = r.Seconds() * 1000
	}
	if r.IsBucket() {
		refill = r.Pace(tgt.limitValue).Refill(1) / int64(time.Millisecond)
	}

	held := tgt.share.take(units, r.Shown(tgt.limitValue), view, grant, now, refill)
	if held == 0 {
		r.bulk.left.Add(int64(units))
		if units <= grant.perCaller {
			spend.bulkSpender = bulkSpender{r.bulk, tgt.localCounter}
		}
		return spend, false
	}
	spend = bulkSpend{bulkSpender: bulkSpender{r.bulk, tgt.localCounter}, units: units, ends: view.Ends}

	at := l.clock() // as with any lease, the clock must be read after taking the units
	millisLeft := r.Seconds() * 1000
	if view.Ends != 0 {
		millisLeft, _ = l.timeLeft(at, view.Ends)
	}
	if !isBefore(at, grant.deadline, grant.drift) || millisLeft == 0 {
		spend.undo()
		return bulkSpend{}, false
	}

	spend.standing = decision{
		ends: at.mono + millisLeft*int64(time.Millisecond),
		max:  view.Max,
		left: view.Left - min(view.Left, uint64(held)),
		used: view.Used + uint64(held),
	}
	return spend, true
}

// latestApplied returns the latest grant that the replica has applied, or nil.
func latestApplied(grants []bulkGrant, applied uint64) (latest *bulkGrant) {
	for i := range grants {
		if grants[i].seq <= applied {
			latest = &grants[i]
		}
	}
	return latest
}

// mayHaveEnded reports whether a caller's window on a rate is too close to its end to say which window a request belongs to.
// That is common for short windows. Both windows set the units aside, so the request can count in whichever is open when it is
// reported. Windows that follow a calendar need the log instead, because their leases cover only one.
func (l *Ledger) mayHaveEnded(r *rule, ends int64) bool {
	if ends == 0 || !r.isRate || r.Period.Unit != quota.NoUnit {
		return false
	}
	_, over := l.timeLeft(l.clock(), ends)
	return over
}

// latestTime returns an upper bound on cluster time that includes any suspension since a grant, or undated.
func (l *Ledger) latestTime(g *bulkGrant) int64 {
	at := l.clock()
	now, known := l.cluster.upperBound(at)
	if !known {
		return undated
	}
	return now + max(at.drift-g.drift, 0)/int64(time.Millisecond)
}

// undo returns the units. The collector cannot have seen them, because the request still holds its gate.
func (s bulkSpend) undo() {
	s.lc.share.mu.Lock()
	s.lc.share.putBack(s.units)
	s.lc.share.mu.Unlock()
	s.left.Add(int64(s.units))
}

// putBack removes units that are not reported yet. The caller holds the share's lock.
func (s *bulkShare) putBack(units uint32) {
	s.open -= units
	s.taken = 0
	if s.open > 0 { // another request's date may rely on these units
		s.taken = undated
	}
}

// bulkFor returns the bulk state for a deployed rule, or nil if the rule cannot have bulk leases. The caller holds the
// lock.
func (l *Ledger) bulkFor(r *quota.Rule) *bulk {
	if l.replica == nil || !r.AllowsBulk(l.collector.leases, l.version) {
		return nil
	}

	b := l.findBulk(r.ID)
	// Each unit may be for a new caller, and quota leaves a tenth of the counters for those.
	b.maxBudget = max(r.MaxCallers/10, quota.MaxBulkUnits)
	l.bulks[r.ID] = b
	return b
}

// findBulk returns the rule's bulk state, which may be new. The caller holds the lock.
func (p *pending) findBulk(rule uint64) *bulk {
	if b := p.bulks[rule]; b != nil {
		return b
	}
	if i := slices.IndexFunc(p.activeBulks, func(b *bulk) bool { return b.rule == rule }); i >= 0 {
		return p.activeBulks[i]
	}
	return &bulk{rule: rule}
}

func (p *pending) activate(b *bulk) {
	if !b.active {
		b.active = true
		p.activeBulks = append(p.activeBulks, b)
	}
}
