package ledger

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// request is a client request that is waiting for its decision.
type request struct {
	class   *class
	targets []target // not shared with other requests
	// missing has bit i set if the request has no units from targets[i] yet.
	missing uint64
	// paid lists the leases that the request has taken units from.
	paid    []*lease
	units   uint32
	reserve bool
	// receipt belongs to the caller, so the ledger may fill it only after setting the state to requestDecided.
	receipt *quota.Receipt
	// relayed holds the bits of the missing field that the leader is asked to pay. The relays field counts how
	// often the log has sent the request back to the leader.
	relayed uint64
	relays  int
	// state changes exactly once: either the ledger sets requestDecided, or the caller sets requestGone.
	state    atomic.Int32
	response chan response // buffered for one response
	budget   *time.Timer
	// begun is when the request was queued. The rules channel is closed when the request's original rules
	// change.
	begun time.Time
	rules <-chan struct{}
}

type response struct {
	verdict quota.Verdict
	err     error
	relayed bool // decided by the leader from its leases
}

const (
	requestWaiting int32 = iota
	requestDecided
	requestGone
)

// errSuperseded means that one of the request's rules no longer exists.
var errSuperseded = errors.New("the conditions have changed")

var requests = sync.Pool{New: func() any {
	c := &request{response: make(chan response, 1), budget: time.NewTimer(time.Hour)}
	c.budget.Stop()
	return c
}}

// Take decides a request against the limits of its stage, including the endpoint's if Endpoint is set. It
// returns within Config.Wait. After ErrUndecided the request may or may not have been counted, although any
// units granted to it are returned.
func (l *Ledger) Take(c *quota.Request) (quota.Verdict, error) {
	// This is Ledger.ask, inlined by hand. Most requests end here, and that method's extra results would make
	// them about 12% slower.
	rules := l.rulesChanged.Load()
	cl := l.class(c)
	if cl == nil {
		return l.undecided()
	}
	core := cores.Get().(*int)
	v, w := l.begin(cl, c, *core)
	cores.Put(core)
	if w == nil {
		l.shadow(cl, c, &v)
		return v, nil
	}
	if err := l.file(w, *rules); err != nil {
		return quota.Verdict{}, err
	}
	return l.finish(c, w)
}

// TakeEach decides several requests concurrently, as Take does, and passes each result to the decided callback.
// The requests count independently: if one is rejected, the others are not rejected, skipped or refunded.
func (l *Ledger) TakeEach(all []*quota.Request, decided func(i int, v quota.Verdict, err error)) {
	core := cores.Get().(*int)
	sent := l.askEach(all, *core, decided)
	cores.Put(core)
	for i, w := range sent {
		if w != nil {
			v, err := l.finish(all[i], w)
			decided(i, v, err)
		}
	}
}

// askEach calls Ledger.ask for each request. In the result, element i is non-nil if request i is waiting for
// the log.
func (l *Ledger) askEach(all []*quota.Request, core int, decided func(i int, v quota.Verdict, err error)) []*request {
	sent := make([]*request, len(all))
	for i, c := range all {
		v, w, err := l.ask(c, core)
		if sent[i] = w; w == nil {
			decided(i, v, err)
		}
	}
	return sent
}

// ask tries to decide a request locally. If it cannot, it queues the request for the log and returns it, to be
// passed to Ledger.finish. The core argument selects the lease stripe.
func (l *Ledger) ask(c *quota.Request, core int) (quota.Verdict, *request, error) {
	rules := l.rulesChanged.Load()
	cl := l.class(c)
	if cl == nil {
		v, err := l.undecided()
		return v, nil, err
	}
	v, w := l.begin(cl, c, core)
	if w == nil {
		l.shadow(cl, c, &v)
		return v, nil, nil
	}
	if err := l.file(w, *rules); err != nil {
		return quota.Verdict{}, nil, err
	}
	return v, w, nil
}

// file queues a request for the log. If that fails, it refunds what the request has paid. The rules channel is
// closed when the request's original rules change.
func (l *Ledger) file(w *request, rules <-chan struct{}) error {
	w.begun, w.rules = time.Now(), rules
	err := l.enqueue(w)
	if err == nil {
		return nil
	}
	l.metrics.unavailable.Inc()
	l.mu.Lock()
	l.refund(w)
	l.mu.Unlock()
	requests.Put(w)
	return err
}

// finish waits for the decision on a request that Ledger.ask has queued, and retries the request if its rules
// were superseded.
func (l *Ledger) finish(c *quota.Request, w *request) (quota.Verdict, error) {
	begin := w.begun
	for {
		cl, rules := w.class, w.rules
		a := l.wait(w, begin)
		if a.err == nil {
			l.shadow(cl, c, &a.verdict)
		}
		if a.err != errSuperseded {
			return a.verdict, a.err
		}
		if !l.waitForRules(rules, begin) {
			return l.undecided()
		}
		var v quota.Verdict
		var err error
		if v, w, err = l.ask(c, 0); w == nil {
			return v, err
		}
	}
}

func (l *Ledger) undecided() (quota.Verdict, error) {
	l.metrics.unavailable.Inc()
	return quota.Verdict{}, ErrUndecided
}

// wait blocks until the request is decided, or until Config.Wait has passed since the given start time.
func (l *Ledger) wait(c *request, begin time.Time) (a response) {
	c.budget.Reset(l.budget - time.Since(begin))
	select {
	case a = <-c.response:
	case <-c.budget.C:
		if c.state.CompareAndSwap(requestWaiting, requestGone) {
			l.metrics.unavailable.Inc()
			awaits, _ := l.awaitsRegions(c, time.Since(begin))
			a.err = undecidedError(awaits)
			return a // the ledger still references c, so it cannot return to the pool
		}
		a = <-c.response
	}
	c.budget.Stop()
	requests.Put(c)
	if a.err != errSuperseded {
		l.metrics.waited(a, time.Since(begin))
	}
	return a
}

// rulesTimeout is the longest that a superseded request waits for new rules before it retries.
const rulesTimeout = 50 * time.Millisecond

// waitForRules waits until this node's replica has new rules, or for rulesTimeout. It returns false if the
// request has already timed out.
func (l *Ledger) waitForRules(moved <-chan struct{}, begin time.Time) bool {
	left := l.budget - time.Since(begin)
	if left <= 0 {
		return false
	}
	t := time.NewTimer(min(left, rulesTimeout))
	defer t.Stop()
	select {
	case <-moved:
	case <-t.C:
	}
	return true
}

// shadow counts a request against its shadow limits, unless a per-caller limit rejected it.
func (l *Ledger) shadow(cl *class, c *quota.Request, v *quota.Verdict) {
	if len(cl.shadows) == 0 || v.ByCaller {
		return
	}
	var few [8]target
	at := l.clock()
	targets := l.targets(cl.shadows, nil, c, few[:0])
	for _, a := range targets {
		if ends := a.usedUpFor(l, at, a.limitValue); ends > 0 {
			v.Shadowed = true
		}
	}
	if v.Admitted {
		l.fillShadows(c.Receipt, cl.shadows, targets)
	}
	if v.Admitted && c.Reserve {
		l.shadowLater(targets, c, v)
		return
	}
	for _, a := range targets {
		l.oweShadow(a, uint64(c.Cost()), v.Admitted)
	}
}

// oweShadow charges a shadow limit and records whether the request was served.
func (l *Ledger) oweShadow(a target, units uint64, served bool) {
	if !served {
		a.owedUnserved.Add(int64(units)) // before calling l.owe, so that both counts go into the same batch
	}
	l.owe(a, units)
}

// shadowLater defers an admitted request's shadow charges until its final cost is known.
func (l *Ledger) shadowLater(targets []target, c *quota.Request, v *quota.Verdict) {
	r, ok := v.Reservation.(*reservation)
	if !ok { // only shadow limits apply
		r = &reservation{l: l, units: uint64(c.Cost())}
		v.Reservation = r
	}
	r.shadows = slices.Clone(targets)
}

// owe queues a charge for a request that is already decided.
func (l *Ledger) owe(a target, units uint64) {
	if a.limitValue > a.owedLimit.Load() {
		a.owedLimit.Store(a.limitValue)
	}
	if before := a.owed.Add(int64(units)) - int64(units); before == 0 {
		l.mu.Lock()
		l.owing = append(l.owing, a.localCounter)
		l.mu.Unlock()
	}
}

// reservation implements quota.Reservation.
type reservation struct {
	l     *Ledger
	units uint64
	parts []reservedPart
	// shadows are charged once the final cost is known.
	shadows []target
}

// reservedPart is a reservation on one counter.
type reservedPart struct {
	id     quota.ID
	window int64
	// lease is the lease that paid the units, or nil if the log granted them.
	lease *lease
}

// reserved builds an admitted request's reservation. The paid argument lists the leases that supplied units.
// For the other counters, which have a bit set in missing, taken says what the log supplied.
func (l *Ledger) reserved(targets []target, paid []*lease, missing uint64, units uint32, taken []quota.Taken) *reservation {
	r := &reservation{l: l, units: uint64(units), parts: make([]reservedPart, 0, len(targets))}
	p, t := 0, 0
	for i, a := range targets {
		part := reservedPart{id: a.id}
		if missing&(1<<i) == 0 {
			part.lease, part.window = paid[p], paid[p].window
			p++
		} else {
			part.window = taken[t].Window
			t++
		}
		r.parts = append(r.parts, part)
	}
	return r
}

// Settle implements quota.Reservation.
func (r *reservation) Settle(units uint64) {
	r.each(true, func(quota.ID) uint64 { return units })
}

// Refund implements quota.Reservation.
func (r *reservation) Refund(byCaller bool) {
	r.each(false, func(id quota.ID) uint64 {
		if byCaller || id.Caller != (quota.Digest{}) {
			return 0
		}
		return r.units
	})
}

// each settles every counter, calling the worth function to get its final cost. The served argument is false if
// those units are charged for a rejected request.
func (r *reservation) each(served bool, worth func(quota.ID) uint64) {
	l := r.l
	for _, a := range r.shadows {
		if units := worth(a.id); units > 0 {
			l.oweShadow(a, units, served)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range r.parts {
		units := worth(p.id)
		s := quota.Settle{Counter: p.id, Window: p.window, Reserved: r.units}
		if units < r.units {
			s.Back = r.units - units
		} else {
			s.Over = min(units-r.units, quota.MaxUnits*quota.MaxRequests)
		}
		l.settleLocked(p.lease, s)
		if !served && l.recorded[p.id.Rule] {
			l.corrected.add(p.id, p.window, -int64(units), 0)
		}
	}
	r.parts, r.shadows = nil, nil
}

// settleLocked settles reserved units, within the lease if they have not been reported yet and through the log
// otherwise. Units are interchangeable, so it does not matter which request reserved which. The caller holds
// the lock.
func (p *pending) settleLocked(le *lease, s quota.Settle) {
	if le != nil && le.reserved >= s.Reserved {
		le.reserved -= s.Reserved
		back := s.Back
		s.Reserved, s.Back = 0, 0
		if back > 0 && !le.putBack(int64(back)) {
			p.giveBack(le, back)
		}
	}
	if s.Reserved == 0 && s.Over == 0 {
		return
	}
	p.settles = append(p.settles, s)
	p.due()
}

// unreserve cancels a reservation. The caller holds the lock.
func (p *pending) unreserve(le *lease, units uint32) {
	n := uint64(units)
	p.settleLocked(le, quota.Settle{Counter: le.counter, Window: le.window, Reserved: n, Back: n})
}

// signatureUse is a signature check that is waiting for the log.
type signatureUse struct {
	quota.SignatureUse
	response chan signatureResponse // buffered for one response
}

type signatureResponse struct {
	result quota.SignatureResult
	err    error
}

// UseSignature reports whether this is the first use of a signature with timestamp at on that API. It returns
// within Config.Wait. After ErrUndecided, the signature may or may not count as used.
func (l *Ledger) UseSignature(domain string, signature []byte, at time.Time) (bool, error) {
	begin := time.Now()
	one := quota.SignatureUse{Domain: domain, Digest: quota.DigestOf(quota.Seed{}, signature), At: max(at.UnixMilli(), 0)}
	timer := time.NewTimer(l.budget)
	defer timer.Stop()
	for {
		moved := *l.rulesChanged.Load()
		c := &signatureUse{one, make(chan signatureResponse, 1)}
		if !l.enqueueSignature(c) {
			_, err := l.undecided()
			return false, err
		}
		var a signatureResponse
		select {
		case a = <-c.response:
		case <-timer.C:
			_, err := l.undecided()
			return false, err
		}
		switch {
		case a.err != nil:
			return false, a.err
		case a.result == quota.SignatureSuperseded:
			if !l.waitForRules(moved, begin) {
				_, err := l.undecided()
				return false, err
			}
		case a.result == quota.SignaturesFull:
			l.metrics.signaturesFull.Inc()
			return false, nil
		default:
			return a.result == quota.SignatureAccepted, nil
		}
	}
}

// enqueueSignature queues a signature check for the next batch, and returns false if it cannot.
func (p *pending) enqueueSignature(c *signatureUse) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closing || p.version < quota.Third || len(p.signatures) >= maxWaiting {
		return false
	}
	p.signatures = append(p.signatures, c)
	p.due()
	return true
}
