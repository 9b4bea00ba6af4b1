package ledger

import (
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// maxWaiting is the largest number of calls that wait for a decision at one node. Further
// calls are undecided at once.
const maxWaiting = 1 << 16

// pending is the state that the parts of a ledger share: what the node holds, and what
// waits for the next frame.
type pending struct {
	// The store calls the ledger under its own lock, so that lock comes before mu. Under
	// mu, never call anything that may take the lock of the store.
	mu sync.Mutex

	// node is the ID of this node.
	node string
	// version is the newest version in which frames may be encoded.
	version  quota.Version
	counters map[quota.ID]*localCounter // the counters of all calls; callers has the others
	callers  *callers
	leased   leaseQueue

	waiting    []*request
	parked     parked
	marked     []*localCounter // to report in the next frame
	deferred   []*localCounter // to report with another frame, or at deferredUntil
	owing      []*localCounter // to charge
	returns    []quota.Return
	returned   uint64 // how many of them were put into frames
	settles    []quota.Settle
	signatures []*signatureUse
	corrected  corrections
	recalled   recall

	// relay asks the leader's ledger. served is what this node has decided for others while it
	// leads.
	relay  relay
	served map[string]*served
	// commonRules has the rules of which only the leader leases units. leastCommon is the least
	// number of units for which it asks.
	commonRules map[uint64]*rule
	leastCommon uint32
	// recorded has the rules whose windows are recorded.
	recorded map[uint64]bool

	sending bool // a frame is in flight
	closing bool
	// deferredUntil is the earliest renewal tick for which one of deferred waits, in mono
	// ns.
	deferredUntil int64
	// responded is the Seq of the newest answered frame. batchResponded is closed and
	// replaced with each answer.
	responded      uint64
	batchResponded chan struct{}
	// wake holds a value when a frame may be due.
	wake chan struct{}
}

func newPending() pending {
	return pending{
		version: quota.First, counters: map[quota.ID]*localCounter{}, callers: newCallers(), relay: newRelay(), served: map[string]*served{},
		commonRules: map[uint64]*rule{}, recorded: map[uint64]bool{}, batchResponded: make(chan struct{}), wake: make(chan struct{}, 1),
	}
}

// enqueue makes a call wait for the leader or for the next frame. It fails if the call cannot wait, or
// if it depends on an unreachable region.
func (l *Ledger) enqueue(c *request) error {
	awaits, unreachable := l.awaitsRegions(c, 0)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waits(c)
	if unreachable || l.closing || len(l.waiting)+len(l.parked.requests)+len(l.relay.requests) >= maxWaiting || l.version < quota.Third && (c.units > 1 || c.reserve) {
		return undecidedError(awaits)
	}
	l.route(c)
	return nil
}

// due wakes the loop, because a frame may be due.
func (p *pending) due() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// markLocked puts a report on the counter into the next frame. The report asks for at least
// want units. The caller holds the lock.
func (p *pending) markLocked(lc *localCounter, want uint32) {
	lc.want = max(lc.want, want)
	if !lc.marked {
		lc.marked = true
		p.marked = append(p.marked, lc)
	}
}

// refund puts back the units that a call has paid without being admitted. The caller holds
// the lock.
func (p *pending) refund(c *request) {
	p.decides(c)
	for _, le := range c.paid {
		if c.reserve {
			p.unreserve(le, c.units)
		} else {
			p.unspend(le, uint64(c.units))
		}
	}
	c.paid = c.paid[:0]
}

// unspend returns units that a call took from a lease and did not use. Units that no report
// contains yet go back into the lease. All others go back through the log: there, they count
// as used, so the log may have refused a call since. In the lease, they would admit a later
// call. Only the numbers matter, not which call took which units. The caller holds the lock.
func (p *pending) unspend(le *lease, n uint64) {
	switch {
	case le.theirs:
		p.relay.returns = append(p.relay.returns, quota.Return{Counter: le.counter, Window: le.window, N: n})
		p.relay.due()
	case le.left()+le.reserved+le.promised+n > le.out || !le.putBack(int64(n)):
		p.giveBack(le, n)
	}
}

// giveBack returns units in the next frame that were reported as spent, but were not. The
// log ignores them if the window has refused a call. The caller holds the lock.
func (p *pending) giveBack(le *lease, n uint64) {
	p.returns = append(p.returns, quota.Return{Counter: le.counter, Window: le.window, N: n})
	p.due()
}

// done notes that the frame in flight was answered. The caller holds the lock.
func (p *pending) done(seq uint64) {
	p.sending = false
	p.responded = seq
	close(p.batchResponded)
	p.batchResponded = make(chan struct{})
}

// fail answers calls with an error and puts back the units that they have paid. The
// caller holds the lock.
func (p *pending) fail(group []*request, err error) {
	for _, c := range group {
		p.refund(c)
		if c.state.CompareAndSwap(requestWaiting, requestDecided) {
			c.response <- response{err: err}
		}
	}
}

// busy reports whether anything is left to send or to be answered, or whether another node has still
// to tell which units it has used.
func (p *pending) busy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, to := range p.served {
		if len(to.promised) > 0 {
			return true
		}
	}
	return p.sending || p.relay.running ||
		len(p.waiting)+len(p.parked.requests)+len(p.relay.requests)+len(p.marked)+len(p.returns)+len(p.settles)+len(p.signatures)+len(p.owing)+len(p.corrected.list) > 0
}

// Bounds of the pause before undecided calls ask again. The pause doubles from minBackoff
// to maxBackoff.
const (
	minBackoff = int64(2 * time.Millisecond)
	maxBackoff = int64(50 * time.Millisecond)
)

// parked has the calls that are undecided, because other nodes may still return units. They
// ask again when a phase has changed, or after a pause, and then queue behind other calls.
// New calls of the same kinds are parked, too.
type parked struct {
	requests []*request
	kinds    map[groupKey]bool
	// until is when the calls ask again, in mono ns. pause is the length of the newest
	// pause, in ns.
	until, backoff int64
}

// park parks undecided calls of one kind. The caller holds the lock.
func (p *pending) park(kind groupKey, undecided []*request, now int64) {
	parked := &p.parked
	if len(parked.requests) == 0 {
		parked.backoff = min(max(2*parked.backoff, minBackoff), maxBackoff)
		parked.until = now + parked.backoff
		parked.kinds = map[groupKey]bool{}
	}
	parked.kinds[kind] = true
	parked.requests = append(parked.requests, undecided...)
}

// has reports whether calls of a kind are parked.
func (p *parked) has(kind groupKey) bool { return len(p.requests) > 0 && p.kinds[kind] }

// unpark moves the parked calls to the calls that wait for the next frame. The caller holds
// the lock.
func (p *pending) unpark() {
	parked := &p.parked
	p.putBehind(parked.requests)
	clear(parked.requests)
	parked.requests = parked.requests[:0]
}

// putBehind queues undecided calls again, behind waiting calls of other kinds. Otherwise,
// calls that wait for the units of a lost node could keep the calls of other domains from
// being sent. Later calls of the same kinds stay behind the undecided ones. The caller
// holds the lock.
func (p *pending) putBehind(again []*request) {
	if len(again) == 0 {
		return
	}
	for _, c := range again {
		c.class.askAgain = true
	}
	sorted, later := make([]*request, 0, len(p.waiting)+len(again)), []*request(nil)
	for _, c := range p.waiting {
		if c.class.askAgain {
			later = append(later, c)
		} else {
			sorted = append(sorted, c)
		}
	}
	for _, c := range again {
		c.class.askAgain = false
	}
	p.waiting = append(append(sorted, again...), later...)
}

// regionWaitLasts is how long a regionWait stays valid, in ns. When it expires, the next request asks the log
// again, which is how the node notices units that came back locally, or that it has lost its own quorum.
const regionWaitLasts = int64(time.Second)

// regionWait records that the log left requests undecided on a counter because of other regions.
type regionWait struct {
	until int64 // mono, ns
	// The wait applies to requests that cost more than left, unless their plan allows more than max.
	left, max uint64
	// unreachable is set if such requests can fail without asking the log. It applies until rules is closed,
	// which also happens when a region becomes reachable or is removed.
	unreachable bool
	rules       <-chan struct{}
}

// noteRegionWait remembers the counters that keep a request undecided. The caller holds the lock.
func noteRegionWait(c *request, d quota.Decision, sent instant) {
	taken := d.Taken
	for i, one := range c.targets {
		if c.missing&(1<<i) == 0 {
			continue
		}
		if t := taken[0]; t.EndsIn > 0 {
			until := sent.mono + min(regionWaitLasts, t.EndsIn*int64(time.Millisecond))
			// An adjustment can lower the window's maximum below the plan that the log has just seen.
			one.regionWait.Store(&regionWait{until, t.Left, max(t.Max, one.limitValue), d.Unreachable, c.rules})
		}
		taken = taken[1:]
	}
}

// askLogAgain sends the counter's next request to the log, because units may have arrived.
func (lc *localCounter) askLogAgain() {
	if w := lc.regionWait.Load(); w != nil && w.unreachable {
		again := *w
		again.unreachable = false
		lc.regionWait.Store(&again)
	}
}

// awaitsRegions reports whether the request's outcome has depended on other regions at any time while it waited,
// and whether one of those is unreachable.
func (l *Ledger) awaitsRegions(c *request, waited time.Duration) (awaits, unreachable bool) {
	for _, one := range c.targets {
		w := one.regionWait.Load()
		if w == nil || uint64(c.units) <= w.left || one.limitValue > w.max || l.clock().mono-int64(waited) >= w.until {
			continue
		}
		awaits = true
		select {
		case <-w.rules:
		default:
			unreachable = unreachable || w.unreachable
		}
	}
	return awaits, unreachable
}

// undecidedError returns the error for a request that got no decision.
func undecidedError(awaitsRegions bool) error {
	if awaitsRegions {
		return quota.ErrAwaitsRegions
	}
	return ErrUndecided
}
