//go:build !race

package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/testutil/mutate"
)

// simDefault is the number of schedules in a test run. The simulation runs in one
// goroutine, so the race detector has nothing to find in it.
const simDefault = 2500

// simMutated is the number of schedules within which a disabled safeguard must be detected.
const simMutated = 3000

// showsAt gives the starting seed for mutations that few schedules detect. If the simulation changes, the
// search still finds a failing schedule but takes longer.
var showsAt = map[mutation]uint64{
	timerFromReceipt: 119,
	"a node forgets an unused lease when the window ends":   176,
	"the leader keeps units whose answer was lost":          admittedOnlySeeds + 1,
	"a caller that the node does not remember gets a lease": 333,
	trustStoredExpiry: 337,
	"a raised window forgets the units of its former name":      369,
	"the leader serves from a lease that has ended":             554,
	"a unit is reported as spent before its answer has arrived": 755,
	"a call counts as served before its decision":               1044,
	windowByNodesClock: 1243,
	recallInFlight:     159,
	"admitted only: a rejection ignores the reservations of its own batch": 101,
	"native: the leader pays before the log decides":                       38,
	"a rejected request is corrected in the running window":                268,
	"a correction is sent before the report of its units":                  1282,
	reportedUnits: 1436,
	"a window is recorded before its holders have reported": 2115,
}

// TestSimulatedFlawsCanFail makes the simulated nodes and log ignore one rule at a time. The simulation must then
// find a schedule that violates a guarantee.
func TestSimulatedFlawsCanFail(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	for _, m := range []mutation{timerFromReceipt, stopAfterReport, trustStoredExpiry, retryUnderNewID, windowByNodesClock, lookAtOnce} {
		t.Run(string(m), func(t *testing.T) {
			t.Parallel()
			for i := range uint64(simMutated) {
				seed := max(showsAt[m], 1) + i
				w := newWorld(seed, m)
				w.run(w.length())
				if len(w.check.failed) > 0 {
					t.Logf("seed %d: %s", seed, w.check.failed[0])
					return
				}
			}
			t.Error("no schedule broke a guarantee: the simulation would not notice that this rule is missing")
		})
	}
}

// TestSimulationCanFail removes one safeguard at a time from the source. The simulation must then find a schedule
// that violates a guarantee.
func TestSimulationCanFail(t *testing.T) {
	var mutants []mutate.Mutant
	for name, changes := range sourceChanges {
		with := sourceChanged
		switch name {
		case reportedUnits:
			with = sourceChangedHalfPaid
		case bothOwners, exceptedAPIs:
			with = sourceChangedSold
		case recallReturns, recallPauses, recallInFlight:
			with = sourceChangedMoved
		}
		mutants = append(mutants, simMutant(name, with, max(showsAt[mutation(name)], 1), changes...))
	}
	for name, change := range admittedOnlyChanges {
		mutants = append(mutants, simMutant(name, intact, admittedOnlySeeds+showsAt[mutation(name)], change))
	}
	for _, family := range []struct {
		name      string
		firstSeed uint64
		mutations map[string]seededMutation
	}{
		{"sick", sickSeeds, sickMutations},
		{"bucket", bucketSeeds, bucketMutations},
		{"plans", planSeeds, planMutations},
		{"upgrade", upgradeSeeds, upgradeMutations},
		{"overflow", overflowSeeds, overflowMutations},
		{"alert", alertSeeds, alertMutations},
		{"retry", retrySeeds, retryMutations},
		{"balance", balanceSeeds, balanceMutations},
		{"cap", capSeeds, capMutations},
		{"bulk", bulkSeeds, bulkMutations},
		{"rate", rateSeeds, rateMutations},
		{"bulk bucket", bulkBucketSeeds, bulkBucketMutations},
		{"mixed", mixedSeeds, mixedMutations},
		{"offer", mixedSeeds, offerMutations},
	} {
		for name, m := range family.mutations {
			mutants = append(mutants, simMutant(family.name+": "+name, intact, family.firstSeed+m.showsAt, m.sourceChange))
		}
	}
	mutate.Run(t, mutants)
}

// simMutant returns a mutant that TestSimulation must detect, starting at the given seed.
func simMutant(name string, with mutation, from uint64, changes ...sourceChange) mutate.Mutant {
	m := mutate.Mutant{
		Name:   name,
		Search: mutate.Search{Test: "TestSimulation", From: from, Seeds: simMutated, Flags: []string{"-broken", string(with)}},
	}
	for _, c := range changes {
		m.Changes = append(m.Changes, mutate.Change{File: c.file, Is: c.is, Becomes: c.becomes})
	}
	return m
}

// admittedOnlyChanges remove the safeguards that matter only in the schedules of setUpAdmittedOnly.
var admittedOnlyChanges = map[string]sourceChange{
	"admitted only: the log charges rejected requests": {
		"../../store/quota/decide.go", "case !byCaller && !p.c.rule.limit.AdmittedOnly:", "case !byCaller:"},
	"admitted only: a node charges rejected requests": {
		"class.go", "r.total != nil && !r.AdmittedOnly", "r.total != nil"},
	"admitted only: a rejection ignores the reservations of its own batch": {
		"../../store/quota/decide.go", "reserved += p.fits * units", ""},
	"admitted only: held units are reported as spent": {
		"fastpath.go", "if cl.together && len(paid) > 0 {", "if false {"},
	"admitted only: a request keeps its units while the log decides": {
		"collector.go", "c.release(req)", ""},
	"admitted only: the leader pays before the log decides": {
		"relay.go", "if req.class.together && counters != req.missing {", "if false {"},
	"admitted only: a limit that counts requests is charged the cost": {
		"../../store/quota/batch.go", "return 1, t.Provisional", "return t.Units, t.Provisional"},
}

// sourceChange removes a safeguard from the source; see package mutate.
type sourceChange struct{ file, is, becomes string }

// reportedUnits is a safeguard that matters only to partly paid requests.
const reportedUnits = "a unit that was reported as spent returns to its lease"

// These safeguards matter only to a product's consumers.
const (
	bothOwners   = "a request counts against its product's limits"
	exceptedAPIs = "a limit ignores the APIs that it excepts"
)

// These safeguards matter only when consumers move to a product.
const (
	recallReturns  = "a recall leaves idle leases with the node"
	recallPauses   = "a node takes new leases right after a recall"
	recallInFlight = "a recall misses a grant that is in flight"
)

// sourceChanges lists the changes per mutation. There are several where two safeguards protect the same
// guarantee.
var sourceChanges = map[string][]sourceChange{
	reportedUnits: {{
		file:    "pending.go",
		is:      "reported := le.left()+le.reserved+le.promised+n > le.outstanding",
		becomes: "reported := false",
	}},
	"a unit is reported as spent before its answer has arrived": {{
		file:    "collector.go",
		is:      "rep.Spent = le.outstanding - le.left() - le.promised",
		becomes: "rep.Spent = le.outstanding - le.left()",
	}},
	"the leader takes units back whose answer has arrived": {{
		file:    "serve.go",
		is:      "if !spent && !le.putBack(",
		becomes: "if !le.putBack(",
	}},
	"the leader keeps units whose answer was lost": {{
		file:    "serve.go",
		is:      "if !spent && !le.putBack(",
		becomes: "if false && !le.putBack(",
	}},
	"the leader serves a request twice": {{
		file:    "serve.go",
		is:      "batch.Incarnation < peer.incarnation || batch.Seq <= peer.seq {",
		becomes: "batch.Incarnation < peer.incarnation {",
	}},
	"the leader serves from a lease that has ended": {{
		file:    "serve.go",
		is:      "ok = ok && parts[i].lease.alive(at)",
		becomes: "_, _ = at, i",
	}},
	"the next window begins before the running one ends": {{
		file:    "serve.go",
		is:      "next == nil || at.mono < next.starts {",
		becomes: "next == nil {",
	}},
	exceptedAPIs: {{file: "class.go", is: "if productClass.excepts {", becomes: "if false {"}},
	bothOwners: {{
		file:    "class.go",
		is:      "\tboth.rules = appendProductRules(both.rules, product.rules, key.rules)\n",
		becomes: "",
	}},
	"a refused call of a request refuses those after it": {{
		file:    "request.go",
		is:      "\tfor i, req := range reqs {\n\t\tv, queued, err := l.ask(req, core)\n",
		becomes: "\tv, queued, err := quota.Verdict{Admitted: true}, (*request)(nil), error(nil)\n\tfor i, req := range reqs {\n\t\tif queued != nil || v.Admitted {\n\t\t\tv, queued, err = l.ask(req, core)\n\t\t}\n",
	}},
	"a refused call of a request gives back what those before it took": {{
		file:    "request.go",
		is:      "\t\t\tdecided(i, v, err)\n\t\t}\n\t}\n\treturn sent\n",
		becomes: "\t\t\tdecided(i, v, err)\n\t\t\tfor j := 0; j < i && err == nil && !v.Admitted; j++ {\n\t\t\t\tfor _, a := range l.class(reqs[j]).fixed {\n\t\t\t\t\tif le := a.lease.Load(); le != nil {\n\t\t\t\t\t\tle.putBack(int64(reqs[j].Cost()))\n\t\t\t\t\t}\n\t\t\t\t}\n\t\t\t}\n\t\t}\n\t}\n\treturn sent\n",
	}},
	"the calls of a request share their limits": {{
		file:    "class.go",
		is:      "\t\tcls := all[deployed.Endpoint]\n",
		becomes: "\t\tall[deployed.Endpoint] = apiWide\n\t\tcls := apiWide\n",
	}},
	"a caller is removed before its window's end": {{
		file:    "../../store/quota/callers.go",
		is:      "if !ok || first.at > s.now {",
		becomes: "if !ok || first.at > s.now+300 {",
	}},
	"a caller gets a counter of its own while the shared window runs": {{
		file:    "../../store/quota/overflow.go",
		is:      "return !s.mustShare(r, now) && (",
		becomes: "return (",
	}},
	"a caller that the node does not remember gets a lease": {{
		file:    "collector.go",
		is:      "(seldom || c.callers.find(tgt.id) != tgt.localCounter) {",
		becomes: "seldom {",
	}, {
		file:    "../../store/quota/lease.go",
		is:      "r.Want > 0 && !c.hasWindowID(s, r.Window) {",
		becomes: "false {",
	}},
	"a refusal of costly calls exhausts the window": {{
		file:    "../../store/quota/decide.go",
		is:      "\tif units == 1 {\n\t\tc.exhaust(s)\n",
		becomes: "\tif units >= 1 {\n\t\tc.exhaust(s)\n",
	}},
	"a refusal leaves a fixed window open": {{
		file:    "../../store/quota/decide.go",
		is:      "if p.c.kind() == KindFixed && !t.Reserve {",
		becomes: "if false {",
	}},
	"a fixed window begins with its first call": {{
		file:    "../../store/quota/rule.go",
		is:      "return (now/length + 1) * length",
		becomes: "return now + length",
	}},
	"units come back to a later window": {{
		file:    "../../store/quota/counter.go",
		is:      " || !c.hasWindowID(s, windowID) || w.phase == Exhausted {",
		becomes: " || w.phase == Exhausted {",
	}},
	"a window's name comes again": {{
		file:    "../../store/quota/counter.go",
		is:      "\ts.windowID = max(s.windowID, s.now) + 1\n",
		becomes: "\ts.windowID = s.now\n",
	}},
	"a raised window keeps its name": {{
		file:    "../../store/quota/counter.go",
		is:      "\tw.windowID = s.nextWindowID()\n",
		becomes: "",
	}},
	"a raised window forgets what was used": {{
		file:    "../../store/quota/counter.go",
		is:      "\tw.rejectedCost = 0\n",
		becomes: "\tw.rejectedCost, w.used = 0, 0\n",
	}},
	"a refused call counts as served": {{
		file:    "corrections.go",
		is:      "if le.recorded && units > 0 {",
		becomes: "if false {",
	}},
	"a rejected request stays in the usage record": {{
		file:    "corrections.go",
		is:      "l.corrected.add(item.Counter, item.Window, -int64(units), 0)",
		becomes: "",
	}},
	"a rejected request is corrected in the running window": {{
		file:    "corrections.go",
		is:      "l.corrected.add(item.Counter, item.Window, -int64(units),",
		becomes: "l.corrected.add(item.Counter, 0, -int64(units),",
	}},
	"a request that the log admits gets no receipt": {{
		file:    "applier.go",
		is:      "a.ledger.fillReceipt(req.receipt,",
		becomes: "a.ledger.fillReceipt(nil,",
	}},
	"a correction is sent before the report of its units": {{
		file:    "corrections.go",
		is:      "size = c.reportVoided(fl, size)",
		becomes: "",
	}},
	recallReturns: {{
		file:    "giveback.go",
		is:      "l.markLocked(check.localCounter, 0)",
		becomes: "",
	}},
	recallPauses: {{
		file:    "collector.go",
		is:      "lc.returnLease = true\n\t\tlc.want = 0",
		becomes: "lc.returnLease = true",
	}},
	recallInFlight: {{
		file:    "applier.go",
		is:      "if g.Units > 0 && a.recalled.has(",
		becomes: "if false && a.recalled.has(",
	}},
	"a call counts as served before its decision": {{
		file:    "corrections.go",
		is:      "if le == nil || le.undecided == le.reportedUndecided {",
		becomes: "if true {",
	}},
	"a node forgets an unused lease when the window ends": {{
		file:    "lease.go",
		is:      " || (l.recorded && l.outstanding > 0)",
		becomes: "",
	}},
	"a window is recorded before its holders have reported": {{
		file:    "../../store/quota/usage.go",
		is:      "if s.isLatest(h.holder) && s.now",
		becomes: "if false && s.now",
	}},
	"a report after the record is ignored": {{
		file:    "../../store/quota/usage.go",
		is:      "if e.served != 0 || lost != 0 {\n\t\ts.addRecord(r, Record{Caller: caller,",
		becomes: "if false {\n\t\ts.addRecord(r, Record{Caller: caller,",
	}},
	"reserved units count as served": {{
		file:    "../../store/quota/usage.go",
		is:      "served: int64(r.Spent - r.Reserved)",
		becomes: "served: int64(r.Spent)",
	}},
	"a caller's window is not recorded": {{
		file:    "../../store/quota/callers.go",
		is:      "if r.isRecorded() {",
		becomes: "if false {",
	}},
	"a window is recorded twice": {{
		file:    "../../store/quota/usage.go",
		is:      "\tw.tally = tally{}\n",
		becomes: "",
	}},
	"a raised window forgets the units of its former name": {{
		file:    "../../store/quota/usage.go",
		is:      "t.first <= windowID && windowID <= latest",
		becomes: "windowID == latest",
	}},
	"an expired lease is credited": {{
		file:    "../../store/quota/counter.go",
		is:      "\tw.used += w.leased()\n\tw.lost += w.leased()\n",
		becomes: "",
	}},
	"units come back to an exhausted window": {{
		file:    "../../store/quota/counter.go",
		is:      " || !c.hasWindowID(s, windowID) || w.phase == Exhausted {\n\t\treturn\n\t}\n",
		becomes: " || !c.hasWindowID(s, windowID) {\n\t\treturn\n\t}\n\tw.phase, w.rejectedCost = min(w.phase, Strict), 0\n",
	}},
}
