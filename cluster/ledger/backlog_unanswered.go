package ledger

import (
	"math"

	"github.com/tollgate/tollgate/store/quota"
)

// The log may or may not have applied the batch that was in flight when a ledger stopped. The backlog repeats it under
// the same sequence number, but without asking for anything. If the original was applied, the log responds with the
// original result, and whatever that has granted must go back.

// unanswered is what the next process needs in order to act on that result. Each list follows a list in the result.
type unanswered struct {
	// Takes has the costs of each Decision's requests.
	Takes  [][]unansweredCost `json:"takes"`
	Grants []unansweredGrant  `json:"grants"`
	// Budgets has each BulkReport's Want.
	Budgets []uint32 `json:"budgets"`
	// Holds follows Result.BulkWindows.
	Holds []unansweredHold `json:"holds"`
}

// savedID is a quota.ID with stable field names.
type savedID struct {
	Rule   uint64       `json:"rule"`
	Caller quota.Digest `json:"caller"`
}

// unansweredCost is what each admitted request has to return to one counter.
type unansweredCost struct {
	Counter  savedID `json:"counter"`
	Units    uint32  `json:"units"`
	Reserved bool    `json:"reserved"`
}

// unansweredGrant describes the lease that a report was about.
type unansweredGrant struct {
	// Held counts the units in the report's window that the node already had, and that later reports account for.
	Held   uint64 `json:"held"`
	Bucket bool   `json:"bucket"`
}

// unansweredHold adds up the ended requests that one BulkUse has reported as reserved.
type unansweredHold struct {
	Counter savedID `json:"counter"`
	Ends    int64   `json:"ends"`
	// Of the Reserved units, Back return to the window, and Unserved count but must not be billed.
	Reserved uint64 `json:"reserved"`
	Back     uint64 `json:"back"`
	Unserved uint64 `json:"unserved"`
}

// describeTakes returns unanswered.Takes, by the same rules as applier.returnAbandoned. The caller holds the lock.
func describeTakes(fl *inFlight) [][]unansweredCost {
	takes := make([][]unansweredCost, len(fl.batch.Takes))
	for i := range takes {
		r := fl.groups[i][0]
		for n, target := range r.targets {
			if r.missing&(1<<n) == 0 {
				continue
			}

			units, reserved := r.cost(n)
			kind := r.class.rules[n].Kind()
			if kind == quota.KindBucket { // it may have refilled since
				units = 0
			}
			takes[i] = append(takes[i], unansweredCost{
				Counter:  savedID(target.id),
				Units:    units,
				Reserved: reserved || kind == quota.KindBalance,
			})
		}
	}
	return takes
}

// describeLeases fills in everything but Takes. The caller holds the lock.
func (p *pending) describeLeases(fl *inFlight, u *unanswered) {
	for i, report := range fl.batch.Reports {
		lc := fl.reported[i]
		grant := unansweredGrant{Bucket: lc.paced}
		switch le := lc.lease.Load(); {
		case le != nil && le.window == report.Window:
			grant.Held = le.outstanding
		case report.Renew: // the lease is gone, so any unit may have been spent
			grant.Held = math.MaxUint64
		}
		u.Grants = append(u.Grants, grant)
	}

	for _, report := range fl.batch.Bulks {
		u.Budgets = append(u.Budgets, report.Want)
	}
	for _, holds := range fl.holds {
		u.Holds = append(u.Holds, p.describeHolds(holds))
	}
}

// describeHolds runs the settlements that are waiting for a window ID, and intercepts what they queue. The caller holds
// the lock.
func (p *pending) describeHolds(holds []*bulkHold) unansweredHold {
	settles, kept := p.settles, p.kept
	corrected := p.corrected
	p.settles, p.kept = nil, nil
	p.corrected = corrections{}

	for _, h := range holds {
		if h.settle != nil {
			h.window = math.MaxInt64 // any ID will do
			h.settle()
		}
	}

	sum := unansweredHold{Counter: savedID(holds[0].lc.id), Ends: holds[0].ends}
	for _, s := range append(p.settles, p.kept...) {
		sum.Reserved += s.Reserved
		sum.Back += s.Back
	}
	for _, c := range p.corrected.list {
		sum.Unserved += uint64(-c.Served)
	}

	p.settles, p.kept = settles, kept
	p.corrected = corrected
	return sum
}

// followUp appends items to a backlog, in as many new batches as they need.
type followUp struct {
	*Backlog
	items int
}

// batch returns a batch with room for one more item.
func (f *followUp) batch() *quota.Batch {
	if f.items%maxOthers == 0 {
		f.extend()
	}
	f.items++
	return f.batches[len(f.batches)-1]
}

// resolve adds the consequences of the first batch's result to the backlog. The result has no decisions unless the
// original batch was applied, and no lists at all if it is stale.
func (u *unanswered) resolve(res quota.Result, b *Backlog) {
	first := b.batches[0]
	f := followUp{Backlog: b}

	for i := range min(len(u.Takes), len(res.Decisions)) {
		f.returnTaken(u.Takes[i], res.Decisions[i])
	}
	for i := range min(len(u.Grants), len(first.Reports), len(res.Grants)) {
		f.returnGrant(first.Reports[i], u.Grants[i], res.Grants[i])
	}
	for i := range min(len(u.Budgets), len(first.Bulks), len(res.Bulks)) {
		f.returnBulk(first.Bulks[i], u.Budgets[i], res.Bulks[i])
	}
	for i := range min(len(u.Holds), len(res.BulkWindows)) {
		f.settleHold(u.Holds[i], res.BulkWindows[i])
	}
}

// returnTaken returns the units of requests that never learned that they were admitted.
func (f *followUp) returnTaken(costs []unansweredCost, d quota.Decision) {
	for i := range min(len(costs), len(d.Taken)) {
		id, window := quota.ID(costs[i].Counter), d.Taken[i].Window
		units := uint64(d.Admitted) * uint64(costs[i].Units)
		if units == 0 || window == 0 {
			continue
		}

		batch := f.batch()
		if costs[i].Reserved {
			batch.Settles = append(batch.Settles, quota.Settle{Counter: id, Window: window, Reserved: units, Back: units})
		} else {
			batch.Returns = append(batch.Returns, quota.Return{Counter: id, Window: window, N: units})
		}
	}
}

// returnGrant returns the leased units that never reached the node.
func (f *followUp) returnGrant(asked quota.Report, lease unansweredGrant, g quota.Grant) {
	report := quota.Report{Counter: asked.Counter, Window: g.Window, Back: g.Units, Paced: lease.Bucket, Debt: g.Debt}
	if g.Window == asked.Window {
		report.Back -= min(report.Back, lease.Held)
	}

	renewedBucket := lease.Bucket && asked.Renew // a later report ends that lease
	if report.Back > 0 && !renewedBucket {
		batch := f.batch()
		batch.Reports = append(batch.Reports, report)
	}
}

// returnBulk returns a new bulk lease. A renewed one is returned by a later report, which must name the new budget,
// because that is what the log has recorded if it has given up on the lease.
func (f *followUp) returnBulk(asked quota.BulkReport, budget uint32, g quota.BulkGrant) {
	if g.Lease == 0 {
		return
	}
	if asked.Lease == 0 {
		batch := f.batch()
		batch.Bulks = append(batch.Bulks, quota.BulkReport{Rule: asked.Rule, Lease: g.Lease})
	}

	for _, batch := range f.batches {
		for i := range batch.Bulks {
			if batch.Bulks[i].Lease == g.Lease {
				batch.Bulks[i].Budget = budget
			}
		}
	}
}

// settleHold settles reservations that a bulk lease has paid. Without a window, the log has counted them as served.
func (f *followUp) settleHold(h unansweredHold, window int64) {
	id := quota.ID(h.Counter)
	if window == 0 {
		if unbilled := h.Back + h.Unserved; unbilled > 0 {
			use := quota.BulkUse{Caller: id.Caller, Ends: h.Ends, Unserved: uint32(unbilled)}
			batch := f.batch()
			batch.Bulks = append(batch.Bulks, quota.BulkReport{Rule: id.Rule, Uses: []quota.BulkUse{use}})
		}
		return
	}

	if h.Reserved > 0 {
		batch := f.batch()
		batch.Settles = append(batch.Settles, quota.Settle{Counter: id, Window: window, Reserved: h.Reserved, Back: h.Back})
	}
	if h.Unserved > 0 {
		correction := quota.Correction{Counter: id, Window: window, Served: -int64(h.Unserved)}
		batch := f.batch()
		batch.Corrections = append(batch.Corrections, correction)
	}
}
