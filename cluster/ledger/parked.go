package ledger

import "time"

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
