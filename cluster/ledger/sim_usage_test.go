package ledger

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// After each schedule, all windows end and are recorded. The records must agree with what the simulated
// backend has served.

// longSeconds is the length of windows that do not end during a schedule. They are recorded.
const longSeconds = 3600

// losesNodes reports whether processes may crash. If not, the records must match exactly what was served.
func (w *world) losesNodes() bool {
	return w.seed%3 != 2 || w.broken != intact && w.broken != sourceChanged
}

// recordAll ends all windows. In a third of the schedules, the nodes return their units first. In another
// third, they do so soon after each window ends, and the records wait for them. In the rest, the nodes come
// back only after all windows have been recorded.
func (w *world) recordAll() {
	if w.kinds.refunds { // only other gateways' clients refund units, and their requests are not recorded
		return
	}
	if w.version < quota.VersionCommonLeases || w.broken != intact && w.broken != sourceChanged {
		return
	}
	w.faultsStopped = true
	switch w.seed / 3 % 3 {
	case 0:
		w.returnAll()
	case 1:
		w.runUntil(w.now + 700*ms) // windows wait 10 s for in-flight batches
		w.moveTime(20)             // calendar windows ended during the schedule
		w.returnAll()
		w.moveTime(longSeconds)
		w.returnAll()
	case 2:
		if w.moves.on { // the check of a move covers one window, so every request must be decided in it
			w.runUntil(w.now + 700*ms)
		}
		w.moveTime(longSeconds, longSeconds, longSeconds)
		w.check.mayBeLate = true
		w.returnAll()
	}
	w.moveTime(longSeconds, longSeconds, longSeconds)
	w.check.checkBills()
}

// returnAll lets all nodes return their units.
func (w *world) returnAll() {
	for range 3 {
		for _, n := range w.nodes {
			w.afterOnNode(n, 0, func() {
				l := n.ledger
				l.mu.Lock()
				l.bulkPolicy.requests = math.MaxInt
				for _, h := range l.leased {
					if h.lease.Load() != nil {
						h.returnLease = true
						l.markLocked(h.localCounter, 0)
					}
				}
				l.mu.Unlock()
				n.step()
			})
		}
		w.runUntil(w.now + 700*ms)
	}
}

// moveTime advances cluster time by each number of seconds in turn. Windows wait an hour for reports, so
// longSeconds is enough to end the wait.
func (w *world) moveTime(seconds ...int64) {
	for !w.canCommit() || w.inFlight != nil {
		if !w.canCommit() {
			w.leaderLost()
		}
		w.runUntil(w.now + 20*ms)
	}
	at := max(w.logState.Now(), w.stamp())
	for _, wait := range seconds {
		at += wait*1000 + 20_000
		w.commit(simEntry{term: w.term, stamp: at})
		for w.bulk.on && w.logState.HasUnrecorded(at) { // as the leader does in an idle cluster
			w.commit(simEntry{term: w.term, stamp: at})
		}
	}
}

// checkSameRecords checks that a replica records the same as the log.
func (c *checker) checkSameRecords(node string, entry int, got []quota.Record) {
	if want := c.w.records[entry]; !slices.Equal(got, want) {
		c.fail("%s records %+v with entry %d, the log has %+v", node, got, entry+1, want)
	}
}

// bill compares recorded and served units, for one window or all windows of a counter. uncorrected counts the
// units of rejected requests whose corrections were lost in a crash.
type bill struct{ units, lost, served, uncorrected int64 }

// checkBills compares the records with the requests that were served.
func (c *checker) checkBills() {
	windows, rules := map[counterWindow]*bill{}, map[uint64]*bill{}
	of := func(k counterWindow) (*bill, *bill) {
		if windows[k] == nil {
			windows[k] = &bill{}
		}
		if rules[k.counter] == nil {
			rules[k.counter] = &bill{}
		}
		return windows[k], rules[k.counter]
	}
	final := map[counterWindow]bool{}
	for _, list := range c.w.records {
		for _, r := range list {
			k := counterWindow{r.Rule, r.Window}
			if !r.Late && final[k] {
				c.fail("window %d of counter %d is recorded twice", r.Window, r.Rule)
			}
			if r.Late && !c.mayBeLate {
				c.fail("%d units of window %d of counter %d came after its record", r.Units, r.Window, r.Rule)
			}
			final[k] = final[k] || !r.Late
			one, all := of(k)
			one.units, all.units = one.units+r.Units, all.units+r.Units
			one.lost, all.lost = one.lost+r.Lost, all.lost+r.Lost
			c.recorded += int(r.Units)
		}
	}
	recorded := map[uint64]bool{}
	for _, r := range slices.AppendSeq(rulesOf(c.w.logState), maps.Values(c.w.bulk.rules)) {
		recorded[r.ID] = r.IsRecorded()
		c.mayRaise = c.mayRaise || len(r.Plans) > 0
	}
	for k, wl := range c.windows {
		if recorded[k.counter] {
			one, all := of(k)
			served := int64(wl.admitted - wl.rejected)
			one.served, all.served = one.served+served, all.served+served
		}
	}
	for process, list := range c.w.rejections.unlogged {
		for _, r := range list {
			if c.isLost(process) && recorded[r.counter] {
				one, all := of(r.counterWindow)
				one.uncorrected, all.uncorrected = one.uncorrected+int64(r.units), all.uncorrected+int64(r.units)
			}
		}
	}
	unacknowledged := int64(0) // units of requests whose process died before responding
	for _, rec := range c.waiting {
		if c.isLost(rec.process) {
			unacknowledged += int64(rec.cost)
		}
	}
	for rule, b := range rules {
		c.agrees(fmt.Sprint("counter ", rule), b, unacknowledged)
	}
	if c.w.bulk.on {
		c.checkInvoices(unacknowledged)
		return
	}
	if c.mayRaise {
		return
	}
	for k, b := range windows {
		c.agrees(fmt.Sprintf("window %d of counter %d", k.window, k.counter), b, unacknowledged)
	}
}

func (c *checker) isLost(process string) bool {
	for _, n := range c.w.nodes {
		if process == processOf(n.id, n.incarnation) {
			return false
		}
	}
	return true
}

func (c *checker) agrees(what string, b *bill, unacknowledged int64) {
	switch {
	case c.crashes == 0 && (b.units != b.served || b.lost != 0):
		c.fail("records: %s has %d units and %d lost ones, %d were served, and no node was lost", what, b.units, b.lost, b.served)
	case b.units < 0 && len(c.w.limits) == 1 && !c.w.commonLeases: // the node that rejects a request also reports its units
		c.fail("records: %s has %d units", what, b.units)
	case b.units > b.served+unacknowledged+b.uncorrected:
		c.fail("records: %s has %d units, %d were served, and %d requests got no response", what, b.units, b.served, unacknowledged)
	case b.served > b.units+b.lost:
		c.fail("records: %s has %d units and %d lost ones, %d were served", what, b.units, b.lost, b.served)
	}
}
