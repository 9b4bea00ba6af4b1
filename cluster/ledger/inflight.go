package ledger

import (
	"encoding/binary"

	"github.com/tollgate/tollgate/store/quota"
)

// inFlight is the frame in flight, with the calls and counters that wait for its result.
// The next frame reuses it.
type inFlight struct {
	batch quota.Batch
	buf   []byte
	// sent is the reading of the clocks from before the frame was first sent. Granted
	// leases start at this time.
	sent instant
	// groups has the calls of each of frame.Takes. reported has the counter of each of
	// frame.Reports.
	groups     [][]*request
	index      map[groupKey]int
	reported   []*localCounter
	signatures []*signatureUse
	scratch    []byte
}

// groupKey is what the calls of one Take have in common.
type groupKey struct {
	class   *class
	missing uint64
	units   uint32
	reserve bool
	// callers has the callers' digests and the maxima that their plans give. It is empty if
	// all calls of the class use the same counters.
	callers string
}

// key returns the key of the Take to which a call belongs.
func (fl *inFlight) key(c *request) groupKey {
	key := groupKey{class: c.class, missing: c.missing, units: c.units, reserve: c.reserve}
	if c.class.fixed == nil {
		fl.scratch = fl.scratch[:0]
		for _, a := range c.targets {
			fl.scratch = binary.LittleEndian.AppendUint64(append(fl.scratch, a.id.Caller[:]...), a.limitValue)
		}
		key.callers = string(fl.scratch)
	}
	return key
}

// Bounds of the lists of one frame. They keep every frame below quota.MaxBatchBytes.
const (
	maxTakes   = 1024
	maxReports = 512
	maxOthers  = 512
	// The sizes below are upper bounds of the encodings, in bytes.
	takeBytes      = 16
	targetBytes    = 10 // a counter of all calls
	callerBytes    = targetBytes + 16 + 6
	itemBytes      = 64
	signatureBytes = 96
	batchBudget    = quota.MaxBatchBytes - 1024
)

func (fl *inFlight) reset() {
	if fl.index == nil {
		fl.index = map[groupKey]int{}
	}
	clear(fl.index)
	f := &fl.batch
	f.Takes, f.Reports, f.Returns, f.Charges = f.Takes[:0], f.Reports[:0], f.Returns[:0], f.Charges[:0]
	f.Settles, f.Signatures, f.Corrections = f.Settles[:0], f.Signatures[:0], f.Corrections[:0]
	clear(fl.signatures)
	fl.signatures = fl.signatures[:0]
	for i := range fl.groups {
		clear(fl.groups[i])
		fl.groups[i] = fl.groups[i][:0]
	}
	clear(fl.reported)
	fl.reported = fl.reported[:0]
}

// addTake adds a Take for calls like c and returns its index.
func (fl *inFlight) addTake(key groupKey, c *request) int {
	i := len(fl.batch.Takes)
	fl.index[key] = i
	t := quota.Take{Units: key.units, Reserve: key.reserve}
	for n, a := range c.targets {
		if key.missing&(1<<n) != 0 {
			t.Items = append(t.Items, quota.Item{ID: a.id, LimitValue: a.limitValue})
		}
	}
	fl.batch.Takes = append(fl.batch.Takes, t)
	if i == len(fl.groups) {
		fl.groups = append(fl.groups, nil)
	}
	return i
}
