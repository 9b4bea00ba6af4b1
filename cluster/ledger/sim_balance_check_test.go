package ledger

import (
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// simPayment is an admitted request that a balance pays for.
type simPayment struct {
	book *simBook
	// settled is set once the node knows the final cost, which is units. It is 0 if the request was not served, and
	// voided is then what the node had settled before.
	settled       bool
	units, voided uint64
}

func consumerOf(r *simRequest) string { return r.request.Caller.(simCaller).name }

// checkPaidOnce checks that exactly one source pays for an admitted request, that every other limit counts it, and
// that the requests of a balance never need more than was added to it.
func (c *checker) checkPaidOnce(r *simRequest) {
	b, sources, others := &c.w.balances, 0, 0
	for _, k := range r.units {
		switch rule := c.w.bulk.rules[k.counter]; {
		case rule.ThenPrepaid:
			sources++
			b.byAllowance++
		case rule.Prepaid:
			sources++
			p := &simPayment{book: b.byRule[k.counter].forConsumer(consumerOf(r)), settled: !r.request.Reserve, units: r.cost}
			b.payments[r] = p
			p.book.committed += r.cost
			if was := p.book.restored; int64(p.book.committed+was.Paid+was.Reserved+was.Lost) > p.book.added {
				c.fail("never below zero: %s was admitted for %d units after %+v, but has only added %d", consumerOf(r), p.book.committed, was, p.book.added)
			}
		default:
			others++
		}
	}
	want := len(slices.DeleteFunc(slices.Clone(c.w.limits), func(c quota.Limit) bool { return c.Prepaid || c.ThenPrepaid }))
	if sources != 1 || others != want {
		c.fail("a request has %d payers and counts on %d other limits, want 1 and %d: %v", sources, others, want, r.units)
	}
}

// settled records a request's final cost.
func (b *simBalances) settled(r *simRequest, units uint64) {
	if p := b.payments[r]; p != nil {
		p.book.committed -= min(p.units, r.cost) - min(units, r.cost)
		p.settled, p.units = true, units
	}
}

// voided records that a settled request was not served after all.
func (b *simBalances) voided(r *simRequest) {
	if p := b.payments[r]; p != nil {
		p.voided = p.units
		b.settled(r, 0)
	}
}

// checkVerdictPayer checks that a verdict from the log says whether the balance pays.
func (c *checker) checkVerdictPayer(r *simRequest, v quota.Verdict) {
	if (v.Payment != nil) != (c.w.balances.payments[r] != nil) {
		c.fail("the verdict %+v is for a request that counts on %v", v, r.units)
	}
}

// checkLocalRejection checks that a node rejects a request only for a limit that is not an allowance.
func (c *checker) checkLocalRejection(by []counterWindow) {
	if c.w.balances.on && !slices.ContainsFunc(by, func(k counterWindow) bool { return !c.w.bulk.rules[k.counter].ThenPrepaid }) {
		c.fail("a node rejects a request that the balance might pay for")
	}
}

// checkBooks checks each balance's terms against each other and against the top-ups.
func (c *checker) checkBooks(s *quota.State) {
	for who := range c.w.kinds.callers {
		b := s.Balance("p", fmt.Sprint("c", who))
		added := c.w.balances.books.forConsumer(b.Consumer).added
		if free := added - int64(b.Paid) - int64(b.Reserved) - int64(b.Lost); free < 0 || int64(b.Free) != free || int64(b.Added) != added || int64(b.Paid) < 0 {
			c.fail("never below zero: the top-ups add up to %d, and the balance is %+v", added, b)
		}
	}
}

// checkChosenPayer checks a batch's decisions against the state after it. Within a batch, decisions only take units away.
func (c *checker) checkChosenPayer(s *quota.State, f *quota.Batch, res quota.Result) {
	b := &c.w.balances
	c.checkBooks(s)
	process := processOf(f.Node, f.Incarnation)
	for list := b.overruns[process]; len(list) > 0 && list[0].seq <= f.Seq; list = list[1:] {
		c.windowHistory(list[0].counterWindow).rejected -= list[0].units
		b.overruns[process] = list[1:]
	}
	for i, t := range f.Takes {
		d := res.Decisions[i]
		if d.Superseded {
			continue
		}
		var free uint64
		var allowance quota.Reading
		spent, byBalance, others := true, false, false
		for j, item := range t.Items {
			switch rule := c.w.bulk.rules[item.ID.Rule]; {
			case rule.Prepaid:
				free, byBalance = c.freeOf(s, rule, item.ID.Caller), d.Taken[j].Window != 0
			case rule.ThenPrepaid:
				allowance = c.readCounter(s, item.ID)
				k, units := counterWindow{rule.ID, allowance.Window}, c.w.costOn(counterWindow{counter: rule.ID}, uint64(t.Units))
				from := b.rejectsFrom[k]
				spent = from != 0 && units >= from
				if !spent && allowance.Pool+allowance.Leased+allowance.Reserved < units {
					spent, b.rejectsFrom[k] = true, units
				}
			default:
				others = true
			}
		}
		switch {
		case !spent && (byBalance || d.Insufficient):
			c.fail("allowance first: the balance decides requests of %d units, but the allowance is %+v", t.Units, allowance)
		case d.Insufficient && free >= uint64(t.Units):
			c.fail("a balance of %d is insufficient for %d units", free, t.Units)
		case d.Insufficient:
			b.insufficient++
		case d.Decided > d.Admitted && !others && allowance.Reserved == 0:
			c.fail("requests of %d units are rejected without regard to the balance of %d: %+v", t.Units, free, d)
		}
	}
}

func (c *checker) freeOf(s *quota.State, rule quota.Rule, caller quota.Digest) uint64 {
	for who := range c.w.kinds.callers {
		if name := fmt.Sprint("c", who); quota.DigestOf(rule.Seed, []byte(name)) == caller {
			return s.Balance("p", name).Free
		}
	}
	return 0
}

// restoredBalances notes the usage that the restored windows begin with.
func (c *checker) restoredBalances(s *quota.State) {
	c.mayRaise = true
	for _, rule := range rulesOf(s) {
		for who := range c.w.kinds.callers {
			id := quota.ID{Rule: rule.ID}
			if rule.By != quota.ByAll {
				id.Caller = quota.DigestOf(rule.Seed, fmt.Append(nil, "c", who))
			} else if who > 0 {
				break
			}
			r := c.readCounter(s, id)
			c.straddles[rule.ID] += r.Used
			if rule.ThenPrepaid { // the window remembers its rejections
				c.w.balances.rejectsFrom[counterWindow{rule.ID, r.Window}] = c.w.balances.books.forConsumer(fmt.Sprint("c", who)).rejectsFrom
			}
		}
	}
}

// auditBalances compares each balance with what its requests were served, once all nodes have reported. Without a crash
// they must agree to the unit. Otherwise only the requests of the lost processes are in doubt.
func (w *world) auditBalances() {
	c := &w.check
	for who := range w.kinds.callers {
		b := w.logState.Balance("p", fmt.Sprint("c", who))
		book := w.balances.books.forConsumer(b.Consumer)
		var certain, doubtful, committed, open uint64
		for r, p := range w.balances.payments {
			switch {
			case p.book != book:
				continue
			case !c.isLost(r.process):
				certain += p.units
			case p.settled:
				doubtful, open = doubtful+p.units+p.voided, open+r.cost
			default:
				open += r.cost
			}
			committed += min(p.units, r.cost)
		}
		for _, r := range c.waiting {
			if c.isLost(r.process) && consumerOf(r) == b.Consumer {
				open += r.cost
			}
		}
		was := book.restored
		charged, lost := b.Paid+b.Unpaid-was.Paid-was.Unpaid, b.Lost+b.Reserved-was.Lost-was.Reserved
		if charged < certain || charged > certain+doubtful || lost > open || b.Paid-was.Paid+lost < committed {
			c.fail("books: %s has %d units charged and %d lost, but %d were served, %d more perhaps, and %d died with a node: %+v", b.Consumer, charged, lost, certain, doubtful, open, b)
		}
		for _, h := range b.Holders {
			if n := w.nodes[slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.id == h.Node })]; w.logState.Incarnation(n.id) == n.incarnation {
				c.fail("books: %s still has %d units reserved for %s", n.id, h.Units, b.Consumer)
			}
		}
		w.balances.lost, w.balances.unpaid = w.balances.lost+b.Lost, w.balances.unpaid+b.Unpaid
	}
}
