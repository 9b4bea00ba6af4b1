package ledger

import (
	"errors"

	"github.com/tollgate/tollgate/store/quota"
)

var errNoResponse = errors.New("no answer in time")

// setUpCommonLeases makes the limits so small, and their windows so short, that the leader leases them on behalf of
// all nodes.
func (w *world) setUpCommonLeases() {
	w.commonLeases, w.params.MinLease = true, 40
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

// length returns the schedule's duration, which must let several short windows pass.
func (w *world) length() int64 {
	if w.commonLeases || w.bucket.on || w.hasRateWindow() {
		return 2 * simLength
	}
	return simLength
}

// follow tells a node's ledger who the leader is. Some nodes find out late and keep asking the former leader.
func (n *simNode) follow() {
	if n.w.relays && n.up && n != n.w.bucket.isolated {
		n.ledger.Follow(n.w.leader.id)
		n.w.afterOnNode(n, 0, n.step)
	}
}

// stepRelay sends the next relay request to the leader. If there is no response, its requests go through the
// log.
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
		if res.Stale { // the request was duplicated
			err = errNoResponse
		}
		if l := n.ledger; n.incarnation == inc && l.relay.running && n.relayRequest.batch.Seq == seq {
			l.applyRelay(&n.relayRequest, to, res, err)
			w.check.checkRelayed(n, err)
			w.afterOnNode(n, 0, n.step)
		}
	}
	w.afterOnNode(n, w.between(5, 60), func() { response(quota.Result{}, errNoResponse) })
	for _, leader := range w.nodes {
		if leader.id != to || !leader.up {
			continue
		}
		w.deliver(n, leader, func() {
			res := leader.ledger.Serve(relayRequest, responded)
			w.afterOnNode(leader, 0, leader.step)
			w.deliver(leader, n, func() { response(res, nil) })
		})
	}
}

// checkRelayed checks the requests that the leader admitted from its leases.
func (c *checker) checkRelayed(n *simNode, err error) {
	if c.w.mixed != nil {
		c.w.mixed.collect()
		return
	}
	if c.w.bucket.on {
		c.w.collectPaced()
		return
	}
	if c.w.region.isMixed() {
		c.w.region.collectMixed()
		return
	}
	for _, group := range n.relayRequest.groups[:len(n.relayRequest.batch.Takes)] {
		for _, request := range group {
			if c.recordAdmittedByLeader(n, request) && err != nil {
				c.fail("a request was admitted without a response from the leader")
			}
		}
	}
}

// recordAdmittedByLeader records that the leader admitted a request from its leases. It returns false if the request
// is still undecided.
func (c *checker) recordAdmittedByLeader(n *simNode, request *request) bool {
	select {
	case a := <-request.response:
		rec := c.waiting[request]
		delete(c.waiting, request)
		if a.err != nil || !a.verdict.Admitted || !a.relayed {
			c.fail("a relayed request got the response %+v", a)
			return true
		}
		c.relays++
		c.decided[processOf(n.id, n.incarnation)]++
		rec.paidBy(request)
		c.recordAdmitted(rec)
		c.w.giveBack(n, rec.request, rec)
		c.w.mayReject(n, rec, rec.cost)
		return true
	default:
		return false
	}
}

// moment is a cluster time in ms, according to the leader of the given term.
type moment struct {
	at   int64
	term uint64
}

// checkWindowCurrent checks that a request counts in a current window: it must not be admitted before the window starts,
// or begin after the window ends. Leaders' clocks may differ, so the start is checked only within a term.
func (c *checker) checkWindowCurrent(r *simRequest, k counterWindow) {
	const early, late = 5, 150 * ms // clocks drift, and machines are suspended without notice
	if start, ok := c.opened[k]; ok && start.term == c.w.term && c.w.stamp() < start.at-early {
		c.fail("guarantee 1: a request was admitted by counter %d in window %d, %d ms before the window began", k.counter, k.window, start.at-c.w.stamp())
	}
	if end, ok := c.closes[k]; ok && r.begun > end+late {
		c.fail("guarantee 1: a request was admitted by counter %d in window %d, which had ended %d ms before", k.counter, k.window, (r.begun-end)/ms)
	}
}

// paidBy records which windows paid for a request from leases.
func (r *simRequest) paidBy(c *request) {
	r.units = r.units[:0]
	for _, le := range c.paid {
		r.units = append(r.units, counterWindow{le.counter.Rule, le.window})
	}
}
