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
	// paid lists the leases that the request has taken units from. It follows targets, but skips the missing ones.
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
	// fullShare is the share of a bulk lease that had no room for the request, if any. The request may then wait for a
	// report, and causes no batch before notBefore, in monotonic ns.
	fullShare bulkSpender
	notBefore int64
	// state changes exactly once: either the ledger sets requestDecided, or the caller sets requestGone.
	state    atomic.Int32
	response chan response // buffered for one response
	timer    *time.Timer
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
	c := &request{response: make(chan response, 1), timer: time.NewTimer(time.Hour)}
	c.timer.Stop()
	return c
}}

// Take decides a request against the limits of its stage, including the endpoint's if Endpoint is set. It
// returns within Config.Wait. After ErrUndecided the request may or may not have been counted, although any
// units granted to it are returned.
func (l *Ledger) Take(req *quota.Request) (quota.Verdict, error) {
	// This is Ledger.ask, inlined by hand. Most requests end here, and that method's extra results would make
	// them about 12% slower.
	rules := l.rulesChanged.Load()
	cl := l.class(req)
	if cl == nil {
		return l.undecided()
	}

	core := cores.Get().(*int)
	v, queued := l.begin(cl, req, *core)
	cores.Put(core)
	if queued == nil {
		l.complete(cl, req, &v)
		return v, nil
	}

	if err := l.submit(queued, *rules); err != nil {
		return quota.Verdict{}, err
	}
	return l.finish(req, queued)
}

// TakeEach decides several requests concurrently, as Take does, and passes each result to the decided callback.
// The requests count independently: if one is rejected, the others are not rejected, skipped or refunded.
func (l *Ledger) TakeEach(reqs []*quota.Request, decided func(i int, v quota.Verdict, err error)) {
	core := cores.Get().(*int)
	sent := l.askEach(reqs, *core, decided)
	cores.Put(core)

	for i, queued := range sent {
		if queued != nil {
			v, err := l.finish(reqs[i], queued)
			decided(i, v, err)
		}
	}
}

// askEach calls Ledger.ask for each request. In the result, element i is non-nil if request i is waiting for
// the log.
func (l *Ledger) askEach(reqs []*quota.Request, core int, decided func(i int, v quota.Verdict, err error)) []*request {
	sent := make([]*request, len(reqs))
	for i, req := range reqs {
		v, queued, err := l.ask(req, core)
		sent[i] = queued
		if queued == nil {
			decided(i, v, err)
		}
	}
	return sent
}

// ask tries to decide a request locally. If it cannot, it queues the request for the log and returns it, to be
// passed to Ledger.finish. The core argument selects the lease stripe.
func (l *Ledger) ask(req *quota.Request, core int) (quota.Verdict, *request, error) {
	rules := l.rulesChanged.Load()
	cl := l.class(req)
	if cl == nil {
		v, err := l.undecided()
		return v, nil, err
	}

	v, queued := l.begin(cl, req, core)
	if queued == nil {
		l.complete(cl, req, &v)
		return v, nil, nil
	}

	if err := l.submit(queued, *rules); err != nil {
		return quota.Verdict{}, nil, err
	}
	return v, queued, nil
}

// submit queues a request for the log. If that fails, it refunds what the request has paid. The rules channel is
// closed when the request's original rules change.
func (l *Ledger) submit(queued *request, rules <-chan struct{}) error {
	queued.begun = time.Now()
	queued.rules = rules
	err := l.enqueue(queued)
	if err == nil {
		return nil
	}

	l.metrics.unavailable.Inc()
	l.mu.Lock()
	l.refund(queued)
	l.mu.Unlock()
	requests.Put(queued)
	return err
}

// finish waits for the decision on a request that Ledger.ask has queued, and retries the request if its rules
// were superseded.
func (l *Ledger) finish(req *quota.Request, queued *request) (quota.Verdict, error) {
	begin := queued.begun
	for {
		cl, rules := queued.class, queued.rules
		resp := l.wait(queued, begin)
		if resp.err == nil {
			l.extendRelayedRetry(&resp, cl, req)
			l.complete(cl, req, &resp.verdict)
		}
		if resp.err != errSuperseded {
			return resp.verdict, resp.err
		}

		if !l.waitForRules(rules, begin) {
			return l.undecided()
		}
		var v quota.Verdict
		var err error
		v, queued, err = l.ask(req, 0)
		if queued == nil {
			return v, err
		}
	}
}

func (l *Ledger) undecided() (quota.Verdict, error) {
	l.metrics.unavailable.Inc()
	return quota.Verdict{}, ErrUndecided
}

// wait blocks until the request is decided, or until Config.Wait has passed since the given start time.
func (l *Ledger) wait(req *request, begin time.Time) (resp response) {
	req.timer.Reset(l.maxWait - time.Since(begin))
	select {
	case resp = <-req.response:
	case <-req.timer.C:
		if req.state.CompareAndSwap(requestWaiting, requestGone) {
			l.metrics.unavailable.Inc()
			awaits, _ := l.awaitsRegions(req, time.Since(begin))
			resp.err = undecidedError(awaits)
			return resp // the ledger still references req, so it cannot return to the pool
		}
		resp = <-req.response
	}

	req.timer.Stop()
	requests.Put(req)
	if resp.err != errSuperseded {
		l.metrics.observeWait(resp, time.Since(begin))
	}
	return resp
}

// rulesTimeout is the longest that a superseded request waits for new rules before it retries.
const rulesTimeout = 50 * time.Millisecond

// waitForRules waits until this node's replica has new rules, or for rulesTimeout. It returns false if the
// request has already timed out.
func (l *Ledger) waitForRules(rulesChanged <-chan struct{}, begin time.Time) bool {
	left := l.maxWait - time.Since(begin)
	if left <= 0 {
		return false
	}

	t := time.NewTimer(min(left, rulesTimeout))
	defer t.Stop()
	select {
	case <-rulesChanged:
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
func (l *Ledger) UseSignature(api string, signature []byte, at time.Time) (bool, error) {
	begin := time.Now()
	signed := quota.SignatureUse{API: api, Digest: quota.DigestOf(quota.Seed{}, signature), At: max(at.UnixMilli(), 0)}
	timer := time.NewTimer(l.maxWait)
	defer timer.Stop()

	for {
		rulesChanged := *l.rulesChanged.Load()
		use := &signatureUse{signed, make(chan signatureResponse, 1)}
		if !l.enqueueSignature(use) {
			_, err := l.undecided()
			return false, err
		}

		var resp signatureResponse
		select {
		case resp = <-use.response:
		case <-timer.C:
			_, err := l.undecided()
			return false, err
		}

		switch {
		case resp.err != nil:
			return false, resp.err
		case resp.result == quota.SignatureSuperseded:
			if !l.waitForRules(rulesChanged, begin) {
				_, err := l.undecided()
				return false, err
			}
		case resp.result == quota.SignaturesFull:
			l.metrics.signaturesFull.Inc()
			return false, nil
		default:
			return resp.result == quota.SignatureAccepted, nil
		}
	}
}

// enqueueSignature queues a signature check for the next batch, and returns false if it cannot.
func (p *pending) enqueueSignature(use *signatureUse) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closing || p.version < quota.VersionCallers || len(p.signatures) >= maxWaiting {
		return false
	}

	p.signatures = append(p.signatures, use)
	p.wakeBatchLoop()
	return true
}
