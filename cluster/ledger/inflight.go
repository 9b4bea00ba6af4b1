package ledger

import (
	"encoding/binary"

	"github.com/tollgate/tollgate/store/quota"
)

// inFlight is the batch in flight, along with the requests and counters that await its result. It is reused for
// the next batch.
type inFlight struct {
	batch quota.Batch
	buf   []byte
	// sent is the clock reading from just before the batch was first sent. Granted leases start at this time.
	sent instant
	// periodic is described at BatchSender.
	periodic bool

	groups     [][]*request     // the requests for each element of batch.Takes
	index      map[groupKey]int // positions in groups
	reported   []*localCounter  // the counter for each element of batch.Reports
	bulks      []*bulk          // the state for each element of batch.Bulks
	uses       []quota.BulkUse  // the backing array of the lists in batch.Bulks
	signatures []*signatureUse
	// holds has the reservations of each use that has any.
	holds   [][]*bulkHold
	scratch []byte
}

// groupKey is what the requests in one Take have in common.
type groupKey struct {
	class   *class
	missing uint64
	price
	// callers encodes the callers' digests and plan limits. It is empty if the class has no per-caller rules.
	callers string
}

// key returns the key of the Take that a request belongs in.
func (fl *inFlight) key(req *request) groupKey {
	key := groupKey{class: req.class, missing: req.missing, price: req.price}
	if req.class.fixed == nil {
		fl.scratch = fl.scratch[:0]
		for _, tgt := range req.targets {
			fl.scratch = append(fl.scratch, tgt.id.Caller[:]...)
			fl.scratch = binary.LittleEndian.AppendUint64(fl.scratch, tgt.planValue)
		}
		key.callers = string(fl.scratch)
	}
	return key
}

// These limits keep every batch below quota.MaxBatchBytes.
const (
	maxTakes   = 1024
	maxReports = 512
	maxOthers  = 512
	// The remaining constants are upper bounds on encoded sizes, in bytes.
	takeBytes      = 36
	targetBytes    = 10 // a limit-wide counter
	callerBytes    = targetBytes + 16 + 6
	itemBytes      = 64
	signatureBytes = 96
	batchBudget    = quota.MaxBatchBytes - 1024

	bulkReportBytes = 48
	bulkUseBytes    = 16 + 7 + 2 + 8
	bulkBudget      = batchBudget * 7 / 8 // leaves room for other reports
)

func (fl *inFlight) reset() {
	if fl.index == nil {
		fl.index = map[groupKey]int{}
	}
	clear(fl.index)
	fl.periodic = false

	batch := &fl.batch
	batch.Takes = batch.Takes[:0]
	batch.Reports = batch.Reports[:0]
	batch.Returns = batch.Returns[:0]
	batch.Charges = batch.Charges[:0]
	batch.Settles = batch.Settles[:0]
	batch.Signatures = batch.Signatures[:0]
	batch.Corrections = batch.Corrections[:0]
	clear(fl.bulks)
	batch.Bulks = batch.Bulks[:0]
	fl.bulks = fl.bulks[:0]
	fl.uses = fl.uses[:0]

	clear(fl.holds)
	fl.holds = fl.holds[:0]
	clear(fl.signatures)
	fl.signatures = fl.signatures[:0]
	for i := range fl.groups {
		clear(fl.groups[i])
		fl.groups[i] = fl.groups[i][:0]
	}
	clear(fl.reported)
	fl.reported = fl.reported[:0]
}

// addTake adds a Take for requests like req and returns its index.
func (fl *inFlight) addTake(key groupKey, req *request) int {
	i := len(fl.batch.Takes)
	fl.index[key] = i
	t := quota.Take{Units: key.units, Reserve: key.reserve}

	// The Take has items only for the missing rules, so the masks are renumbered from rules to items.
	for n, tgt := range req.targets {
		if key.missing&(1<<n) == 0 {
			continue
		}
		if key.singles&(1<<n) != 0 {
			t.Singles |= 1 << len(t.Items)
			t.Provisional = key.provisional
		}
		if key.conditional&(1<<n) != 0 {
			t.Conditional |= 1 << len(t.Items)
		}
		t.Items = append(t.Items, quota.Item{ID: tgt.id, LimitValue: req.class.rules[n].Shown(tgt.planValue)})
	}

	fl.batch.Takes = append(fl.batch.Takes, t)
	if i == len(fl.groups) {
		fl.groups = append(fl.groups, nil)
	}
	return i
}
