package ledger

import (
	"runtime"
	"sync"
)

// A request that one limit rejects must consume nothing from AdmittedOnly limits. Returning its units after the
// rejection would be too late: if a report had counted them as spent, the log could already have exhausted the
// window. A request with such a limit therefore pays all of its counters together, in one of three ways:
//   - This node's leases pay for everything.
//   - The leader pays the common counters. Until it responds, the request holds its other units, which stay leased.
//   - The log pays for everything. The request first releases what it holds, because two requests could otherwise
//     each wait for the other's units.

// gates keeps reports from seeing units that a request has taken from some leases, but has neither spent nor
// marked as held. They do the same for bulk leases. A request locks one gate for that time, and the collector locks
// them all. There is one gate per core, so that requests do not contend.
type gates []gate

// gate fills a whole cache line.
type gate struct {
	sync.Mutex
	// spent lists the callers for which requests in this gate have spent bulk leases since the last batch.
	spent []bulkSpender
	_     [32]byte
}

func newGates() gates { return make(gates, runtime.GOMAXPROCS(0)) }

// enter locks a core's gate and returns it.
func (gs gates) enter(core int) *gate {
	g := &gs[core%len(gs)]
	g.Lock()
	return g
}

func (gs gates) lock() {
	for i := range gs {
		gs[i].Lock()
	}
}

func (gs gates) unlock() {
	for i := range gs {
		gs[i].Unlock()
	}
}

// hold keeps the units that a request has taken from being reported as spent. A request that reserves its units
// releases them instead, because it always goes to the log. The caller holds the lock.
func (p *pending) hold(req *request) {
	if req.reserve {
		p.release(req)
		return
	}

	req.held = true
	for i, le := range req.payments() {
		units, _ := req.cost(i)
		le.promised += uint64(units)
		le.held += uint64(units)
	}
}

// endHold spends the units that a request holds, or returns them to their leases. Conditional units are reserved instead of
// spent. The caller holds the lock.
func (p *pending) endHold(req *request, spent bool) {
	req.held = false
	for i, le := range req.payments() {
		units, reserve := req.cost(i)
		le.held -= uint64(units)
		if spent && reserve {
			le.reserved += uint64(units)
		}
		p.endPromise(promise{lease: le, lc: req.targets[i].localCounter, units: uint64(units)}, spent)
	}
}

// release leaves all of a request's counters to the log, if they must be paid together. The caller holds the lock.
func (p *pending) release(req *request) {
	if !req.class.together || len(req.paid) == 0 {
		return
	}

	p.refund(req)
	all := uint64(1)<<len(req.targets) - 1
	req.released = all &^ req.missing
	req.missing = all
}

// holdAgain prepares a released request for the leader, by holding units for every counter that is not common. It
// holds nothing and returns false if a lease cannot supply them. The caller holds the lock.
func (l *Ledger) holdAgain(req *request) bool {
	var buf [8]promise
	parts := buf[:0]
	for i, tgt := range req.targets {
		if req.class.common&(1<<i) != 0 {
			continue
		}
		le := tgt.lease.Load()
		if le == nil || tgt.limitValue > le.base.Load() {
			return false
		}
		units, _ := req.cost(i)
		parts = append(parts, promise{lease: le, units: uint64(units)})
	}

	if req.class.common == 0 || !l.spendAll(parts) {
		return false
	}

	for _, p := range parts {
		req.paid = append(req.paid, p.lease)
	}
	req.missing = req.class.common
	l.hold(req)
	return true
}
