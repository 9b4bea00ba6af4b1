package ledger

import (
	"errors"
	"iter"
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
	paid []*lease
	price
	// held is set while the units in paid stay leased, and released has a bit set for each counter whose units
	// have gone back since. Both apply only if the class pays together.
	held     bool
	released uint64
	// receipt belongs to the caller, so the ledger may fill it only after setting the state to requestDecided.
	receipt *quota.Receipt
	// relayed holds the bits of the missing field that the leader is asked to pay. The relays field counts how
	// often the log has sent the request back to the leader.
	relayed uint64
	relays  int
	// full is the share of a bulk lease that had no room for the request, if any. The request may then wait for a report,
	// and causes no batch before notBefore, in monotonic ns.
	full      bulkSpender
	notBefore int64
	// state changes exactly once: either the ledger sets requestDecided, or the caller sets requestGone.
	state    atomic.Int32
	response chan response // buffered for one response
	budget   *time.Timer
	// begun is when the request was queued. The rules channel is closed when the request's original rules
	// change.
	begun time.Time
	rules <-chan struct{}
}

// payments iterates over the leases that the request has taken units from, along with their index in targets.
func (r *request) payments() iter.Seq2[int, *lease] {
	return func(yield func(int, *lease) bool) {
		for i, paid := 0, r.paid; len(paid) > 0; i++ {
			if r.missing&(1<<i) != 0 {
				continue
			}
			if !yield(i, paid[0]) {
				return
			}
			paid = paid[1:]
		}
	}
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
var errSuperseded = errors.New("the limits have changed")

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
		l.complete(cl, c, &v)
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
		sent[i] = w
		if w == nil {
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
		l.complete(cl, c, &v)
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
			l.extendRelayedRetry(&a, cl, c)
			l.complete(cl, c, &a.verdict)
		}
		if a.err != errSuperseded {
			return a.verdict, a.err
		}
		if !l.waitForRules(rules, begin) {
			return l.undecided()
		}
		var v quota.Verdict
		var err error
		v, w, err = l.ask(c, 0)
		if w == nil {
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
	one := quota.SignatureUse{API: domain, Digest: quota.DigestOf(quota.Seed{}, signature), At: max(at.UnixMilli(), 0)}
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
	if p.closing || p.version < quota.VersionCallers || len(p.signatures) >= maxWaiting {
		return false
	}
	p.signatures = append(p.signatures, c)
	p.due()
	return true
}
