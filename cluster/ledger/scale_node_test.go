package ledger

import (
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// scaleNode is one node: its ledger, and a model of the loop that sends its frames.
type scaleNode struct {
	f      *fleet
	ledger *Ledger
	// classes has one class for each counter that the node has used.
	classes map[uint64]*class
	heard   int // number of the leader's changes that the node knows

	calling bool
	nextAt  int64 // when the next call is due
	ticks   int
	waiting map[*request]scaleRequest
	// queue has the calls that had to wait, in their order. Some of them are answered. free
	// has calls that can be reused.
	queue []queuedRequest
	gone  int // number of calls in queue that are done
	free  []*request

	inFlight inFlight
	sending  bool
	retried  int64 // when the parked calls ask again
	attempt  int   // number of the present attempt to send the frame
	sentAt   int64
	tried    int64 // when the attempt started
}

// As in package cluster: the time limit of one attempt to send a frame, and the pause after
// a failed one.
const (
	batchAttempt = time.Second
	retryPause   = 20 * time.Millisecond
)

// scaleRequest is a waiting call.
type scaleRequest struct {
	counter uint64
	begun   int64
}

// queuedRequest is a call in the queue. The call may have been answered and reused since.
type queuedRequest struct {
	request *request
	begun   int64
}

func newScaleNode(f *fleet, i int) *scaleNode {
	n := &scaleNode{f: f, classes: map[uint64]*class{}, waiting: map[*request]scaleRequest{}, calling: true}
	n.ledger = newLedger(Config{Node: fmt.Sprintf("n%03d", i+1), Incarnation: 1, Wait: scaleWait, Leases: f.params()}, simMetrics, n.clock)
	n.ledger.applier.stripes = 2 // not the number of cores: a seed gives the same result on any machine
	n.nextAt = n.gap()
	f.after(scaleGroup*int64(i)/int64(f.spec.nodes), n.group) // the nodes call at different moments
	return n
}

func (n *scaleNode) clock() instant { return instant{mono: n.f.now} }

// gap returns the time until the node's next call, in ns.
func (n *scaleNode) gap() int64 {
	s := &n.f.spec
	rate := (s.rate + float64(s.endings)*s.endingRate) / float64(s.nodes)
	return int64(n.f.rng.ExpFloat64() / rate * float64(time.Second))
}

// group makes the calls that are due, and does the work of the ledger's ticker.
func (n *scaleNode) group() {
	n.f.after(scaleGroup, n.group)
	n.expire()
	for n.calling && n.nextAt <= n.f.now {
		n.request(n.f.counter())
		n.nextAt += n.gap()
	}
	if n.ticks++; int64(n.ticks)*scaleGroup%int64(tick) == 0 {
		n.ledger.checkLeases()
	}
	if n.sending && n.f.now-n.tried >= int64(batchAttempt) {
		n.retry()
	}
	n.step()
}

// request makes one call, in the same way as Ledger.begin and Take.
func (n *scaleNode) request(id uint64) {
	l, f := n.ledger, n.f
	cl := n.class(id)
	if _, ok := l.reject(cl.rules, cl.fixed, 1, 0); ok {
		f.decided(scaleRequest{id, f.now}, false, true)
		return
	}
	var few [8]*lease
	paid, missing := l.spend(cl.fixed, 1, false, 0, few[:0])
	if missing == 0 {
		f.decided(scaleRequest{id, f.now}, true, true)
		return
	}
	c := n.newRequest()
	c.class, c.missing, c.paid, c.units = cl, missing, append(c.paid[:0], paid...), 1
	c.targets = append(c.targets[:0], cl.fixed...)
	c.state.Store(requestWaiting)
	if l.enqueue(c) != nil {
		l.refund(c)
		n.free = append(n.free, c)
		f.givenUp(id)
		return
	}
	n.waiting[c] = scaleRequest{id, f.now}
	n.queue = append(n.queue, queuedRequest{c, f.now})
}

func (n *scaleNode) newRequest() *request {
	if last := len(n.free) - 1; last >= 0 {
		c := n.free[last]
		n.free = n.free[:last]
		return c
	}
	return &request{response: make(chan response, 1)}
}

// class returns the class of a counter's calls, which use only this counter.
func (n *scaleNode) class(id uint64) *class {
	cl := n.classes[id]
	if cl == nil {
		lc := &localCounter{id: of(id)}
		for _, info := range n.f.leader.changes[:n.heard] {
			if info.ID == of(id) {
				lc.learn(info.Phase, span{info.Window, info.Ends, info.Max})
			}
		}
		n.ledger.counters[of(id)] = lc
		cl = &class{rules: []*rule{{}}, fixed: []target{{localCounter: lc}}}
		n.classes[id] = cl
	}
	return cl
}

// expire gives up the calls whose wait budget is over.
func (n *scaleNode) expire() {
	for ; n.gone < len(n.queue); n.gone++ {
		q := n.queue[n.gone]
		if n.f.now-q.begun < int64(scaleWait) {
			break
		}
		if w, ok := n.waiting[q.request]; ok && w.begun == q.begun && q.request.state.CompareAndSwap(requestWaiting, requestGone) {
			delete(n.waiting, q.request) // the ledger still uses the call
			n.f.givenUp(w.counter)
		}
	}
	if n.gone > len(n.queue)/2 {
		n.queue = slices.Delete(n.queue, 0, n.gone)
		n.gone = 0
	}
}

// step does the work of the ledger's loop: it sends one frame after the other.
func (n *scaleNode) step() {
	if n.sending {
		return
	}
	if !n.ledger.collector.collect(&n.inFlight) {
		if parked := &n.ledger.parked; len(parked.requests) > 0 && n.retried != parked.until { // they ask again later
			n.retried = parked.until
			n.f.after(parked.until-n.f.now, n.step)
		}
		return
	}
	n.sending, n.sentAt = true, n.f.now
	n.f.sent(&n.inFlight)
	n.send()
}

// send sends the frame to the leader, and the answer back.
func (n *scaleNode) send() {
	n.tried = n.f.now
	leader, attempt := &n.f.leader, n.attempt
	batch := scaleBatch{from: n, bytes: slices.Clone(n.inFlight.buf), response: func(res quota.Result) {
		if n.sending && n.attempt == attempt {
			n.responded(res)
		}
	}}
	n.f.after(n.f.way(n, leader.node()), func() { leader.receive(batch) })
}

// retry starts a new attempt after a pause, as package cluster does. The answer to the old
// attempt is ignored.
func (n *scaleNode) retry() {
	n.attempt++
	n.f.retries++
	n.tried = n.f.now + int64(retryPause)
	attempt := n.attempt
	n.f.after(int64(retryPause), func() {
		if n.attempt == attempt {
			n.send()
		}
	})
}

// responded applies the frame's result.
func (n *scaleNode) responded(res quota.Result) {
	n.sending = false
	n.attempt++
	n.f.round += n.f.now - n.sentAt
	n.f.responded++
	n.ledger.applier.apply(&n.inFlight, res, nil)
	for i := range n.inFlight.batch.Takes {
		for _, c := range n.inFlight.groups[i] {
			select {
			case a := <-c.response:
				n.decided(c, a)
			default:
			}
		}
	}
	n.step()
}

// decided notes the answer to a waiting call.
func (n *scaleNode) decided(c *request, a response) {
	w := n.waiting[c]
	delete(n.waiting, c)
	if a.err != nil {
		n.f.givenUp(w.counter)
	} else {
		n.f.decided(w, a.verdict.Admitted, false)
	}
	n.free = append(n.free, c)
}

// hear applies the leader's first changes, up to that number, at the node's replica.
func (n *scaleNode) hear(changes int) {
	if changes <= n.heard {
		return
	}
	news := n.f.leader.changes[n.heard:changes]
	n.heard = changes
	n.ledger.PhasesChanged(news)
	n.f.windows.told(n.f.now, news, n.f.spec.nodes)
	n.step()
}

// giveBack makes the ledger return all its units, as when it closes.
func (n *scaleNode) giveBack() {
	l := n.ledger
	before := len(l.marked)
	l.closing = true
	for _, lc := range l.counters {
		if lc.lease.Load() != nil {
			lc.returnLease = true
			l.markLocked(lc, 0)
		}
	}
	slices.SortFunc(l.marked[before:], func(a, b *localCounter) int { return int(a.id.Rule) - int(b.id.Rule) })
	n.step()
}
