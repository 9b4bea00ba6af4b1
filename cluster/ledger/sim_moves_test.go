package ledger

import (
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// In some schedules, the consumers of API "d" migrate to product "p" while they send requests. Once all nodes
// know of the move, the consumers' usage of the API's quota is carried over to the product's.

// simMoves is the state of a schedule's migration.
type simMoves struct {
	on bool
	// at is the log length from which nodes see the consumers in the product, or 0 before the move.
	at int
	// recalledAt is when the nodes were asked to return their leases, in real ns, or 0 until then. recalled
	// holds the processes that received the recall.
	recalledAt int64
	recalled   map[string]bool
	// carriedAt is when the usage was carried over, in real ns, or 0 until then.
	carriedAt int64
	// requests counts the admitted requests per consumer. carried is the usage on the product's quota at the
	// carry-over. most is the product's highest limit.
	requests, carried map[string]uint64
	most              uint64
	// after counts the admitted requests that started after the carry-over.
	after int
}

func (w *world) moveConsumers() {
	w.version = w.recentVersion()
	w.kinds = simKinds{products: true, callers: 1 + w.rng.IntN(12), evictsCallers: w.chance(2)}
	byConsumer := quota.Limit{Max: 100_000, ResetSeconds: longSeconds, AfterAuth: true, By: quota.ByConsumer, MaxCallers: 100}
	ofProduct := byConsumer
	ofProduct.Max, ofProduct.ResetSeconds = uint64(100+w.rng.IntN(1500)), productSeconds
	w.limits = []quota.Limit{byConsumer, ofProduct}
	w.moves = simMoves{on: true, requests: map[string]uint64{}, carried: map[string]uint64{}, recalled: map[string]bool{}, most: ofProduct.Max}
	w.after(w.between(100, 900), w.move)
}

// move migrates the consumers. It carries their usage over once all nodes know of the move and have either
// returned their leases or timed out.
func (w *world) move() {
	m := &w.moves
	switch {
	case !w.canCommit() || w.inFlight != nil:
	case m.at == 0:
		w.commit(simEntry{term: w.term, stamp: w.stamp()})
		m.at = len(w.log)
	case m.recalledAt == 0:
		if w.allKnow(m.at) {
			w.recall()
		}
	case w.allReturned() || w.now > m.recalledAt+300*ms:
		w.check.checkLeasesReturned()
		for id, own := range w.check.latestWindows { // other windows follow, as after a reset
			own.reset = true
			w.check.latestWindows[id] = own
		}
		w.commit(simEntry{term: w.term, stamp: w.stamp(), carry: true})
		m.carriedAt = w.now
		for i := range w.kinds.callers {
			name := fmt.Sprint("c", i)
			for _, r := range w.logState.Callers("p", 0, func(quota.By) []byte { return []byte(name) }) {
				m.carried[name] = r.Used
			}
			if w.bulk.on && !w.faultsStopped && m.carried[name] < m.requests[name] {
				w.check.fail("move: consumer %s has made %d requests, but only %d are carried over", name, m.requests[name], m.carried[name])
			}
		}
		return
	}
	w.after(w.between(1, 20), w.move)
}

func (w *world) allKnow(index int) bool {
	for _, n := range w.nodes {
		if !n.up || n.applied < index {
			return false
		}
	}
	return true
}

// recall asks all nodes to return their leases. The requests can be lost or delayed.
func (w *world) recall() {
	w.moves.recalledAt = w.now
	for _, n := range w.nodes {
		w.deliver(w.leader, n, func() {
			n.ledger.mu.Lock()
			n.ledger.recallLocked(simOwners[:])
			n.ledger.mu.Unlock()
			w.moves.recalled[processOf(n.id, n.incarnation)] = true
			n.step()
		})
	}
}

// hasReturned reports whether Recall has returned at a node.
func (w *world) hasReturned(n *simNode) bool {
	return n.up && w.moves.recalled[processOf(n.id, n.incarnation)] && !n.ledger.returnsLeases()
}

func (w *world) allReturned() bool {
	return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return !w.hasReturned(n) })
}

// checkLeasesReturned checks that a move loses no units at a node that has confirmed the recall. Only the leases of
// a crashed process remain, and count as used.
func (c *checker) checkLeasesReturned() {
	for _, n := range c.w.nodes {
		if n.incarnation > 1 || !c.w.hasReturned(n) || n.mono() >= n.ledger.recalled.until {
			continue
		}
		for i := range c.w.kinds.callers {
			for _, owner := range simOwners {
				for _, r := range c.w.logState.Callers(owner, 0, func(quota.By) []byte { return fmt.Append(nil, "c", i) }) {
					if slices.ContainsFunc(r.Holders, func(h quota.Holding) bool { return h.Node == n.id }) {
						c.fail("move: %s has confirmed the recall, but consumer c%d has leases in %s: %v", n.id, i, owner, r.Holders)
					}
				}
			}
		}
	}
}

// carry applies the entry that carries the usage over.
func (w *world) carry(s *quota.State) {
	list := make([]quota.Carried, w.kinds.callers)
	for i := range list {
		name := fmt.Sprint("c", i)
		list[i] = quota.Carried{From: name, To: name}
	}
	s.Carry("d", w.limits[0].Name(), "p", w.limits[1].Name(), list)
}

// assignMovedOwner assigns requests to the API or the product, according to the node's view of the consumers.
func (w *world) assignMovedOwner(n *simNode, all []*quota.Request) []*quota.Request {
	if !w.moves.on {
		return all
	}
	for _, c := range all {
		c.Product, c.ProductCaller = "", nil
		if w.moves.at != 0 && n.applied >= w.moves.at {
			c.Product, c.ProductCaller = "p", c.Caller
		}
	}
	return all
}

// admitted checks that no consumer exceeds the product's limit, counting requests from both before and after
// the move. Nodes may briefly keep admitting requests that were counted in advance.
func (m *simMoves) admitted(c *checker, r *simRequest) {
	if !m.on {
		return
	}
	for _, limit := range c.w.limits {
		if simOwner(limit) == "p" {
			m.most = max(m.most, limit.Max)
		}
	}
	name := r.request.Caller.(simCaller).name
	m.requests[name]++
	if m.carriedAt == 0 || r.begun <= m.carriedAt {
		return
	}
	m.after++
	if m.requests[name] > max(m.most, m.carried[name]) {
		c.fail("guarantee 1: the consumer %s was admitted %d requests before and after the move, the product allows %d", name, m.requests[name], m.most)
	}
}
