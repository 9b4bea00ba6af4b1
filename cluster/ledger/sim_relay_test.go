package ledger

import (
	"errors"

	"github.com/tollgate/tollgate/store/quota"
)

var errNoResponse = errors.New("no answer in time")

// leaseForAll makes the limits so small, and their windows so short, that the leader leases them for
// all nodes.
func (w *world) leaseForAll() {
	w.forAll, w.params.MinLease = true, 40
	w.limits = append([]quota.Limit(nil), w.limits...)
	for i := range w.limits {
		if one := &w.limits[i]; one.ResetSeconds == longSeconds {
			one.ResetSeconds = []uint32{1, 2, 10}[w.rng.IntN(3)]
			one.Max = min(max(one.Max, 5*uint64(one.ResetSeconds)), 400)
			for j := range one.Plans {
				one.Plans[j].Max = 2 * one.Max
			}
		}
	}
}

// length returns how long the schedule is: short windows need time to follow each other.
func (w *world) length() int64 {
	if w.forAll {
		return 2 * simLength
	}
	return simLength
}

// follow tells a node's ledger who leads. Some nodes hear it late, and ask the former leader.
func (n *simNode) follow() {
	if n.w.relays && n.up {
		n.ledger.Follow(n.w.leader.id)
		n.w.on(n, 0, n.step)
	}
}

// stepRelay sends the next request to the leader. Without an answer, its calls go into the log.
func (n *simNode) stepRelay() {
	w := n.w
	if !w.relays || n.ledger.relay.running {
		return
	}
	to, responded, ok := n.ledger.collectRelay(&n.relayRequest)
	if !ok {
		return
	}
	seq, inc := n.relayRequest.batch.Seq, n.incarnation
	relayRequest, err := quota.DecodeBatch(n.relayRequest.buf, w.version)
	if err != nil {
		panic(err)
	}
	response := func(res quota.Result, err error) {
		if res.Stale { // the request came twice
			err = errNoResponse
		}
		if l := n.ledger; n.incarnation == inc && l.relay.running && n.relayRequest.batch.Seq == seq {
			l.applyRelay(&n.relayRequest, to, res, err)
			w.check.relayed(n, err)
			w.on(n, 0, n.step)
		}
	}
	w.on(n, w.between(5, 60), func() { response(quota.Result{}, errNoResponse) })
	for _, leader := range w.nodes {
		if leader.id != to || !leader.up {
			continue
		}
		w.deliver(n, leader, func() {
			res := leader.ledger.Serve(relayRequest, responded)
			w.on(leader, 0, leader.step)
			w.deliver(leader, n, func() { response(res, nil) })
		})
	}
}

// relayed checks the calls that the leader has admitted from its leases.
func (c *checker) relayed(n *simNode, err error) {
	for _, group := range n.relayRequest.groups[:len(n.relayRequest.batch.Takes)] {
		for _, request := range group {
			if c.byLeader(n, request) && err != nil {
				c.fail("a call was admitted without an answer of the leader")
			}
		}
	}
}

// byLeader notes that the leader has admitted a call from its leases. It returns false if the call has no
// answer yet.
func (c *checker) byLeader(n *simNode, request *request) bool {
	select {
	case a := <-request.response:
		rec := c.waiting[request]
		delete(c.waiting, request)
		if a.err != nil || !a.verdict.Admitted || !a.relayed {
			c.fail("a relayed call was answered with %+v", a)
			return true
		}
		c.relays++
		c.decided[processOf(n.id, n.incarnation)]++
		rec.paidBy(request)
		c.admitted(rec)
		c.w.giveBack(n, rec.request, rec)
		c.w.mayReject(n, rec, rec.cost)
		return true
	default:
		return false
	}
}

// moment is a cluster time, ms, by the clock of the leader of that term.
type moment struct {
	at   int64
	term uint64
}

// runsFor checks that a call counts in a window that runs: no call is admitted before the start of the
// window, and no call that begins after its end. The clocks of another leader may differ, so the start
// is checked within a term.
func (c *checker) runsFor(r *simRequest, k counterWindow) {
	const early, late = 5, 150 * ms // the rates of clocks differ, and machines are suspended without notice
	if start, ok := c.opened[k]; ok && start.term == c.w.term && c.w.stamp() < start.at-early {
		c.fail("promise 1: a call was admitted by counter %d in window %d, %d ms before the window began", k.counter, k.window, start.at-c.w.stamp())
	}
	if end, ok := c.closes[k]; ok && r.begun > end+late {
		c.fail("promise 1: a call was admitted by counter %d in window %d, which had ended %d ms before", k.counter, k.window, (r.begun-end)/ms)
	}
}

// paidBy notes which windows have paid for a call from leases.
func (r *simRequest) paidBy(c *request) {
	r.units = r.units[:0]
	for _, le := range c.paid {
		r.units = append(r.units, counterWindow{le.counter.Rule, le.window})
	}
}
