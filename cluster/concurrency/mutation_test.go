//go:build !race

package concurrency

import (
	"testing"

	"github.com/tollgate/tollgate/store/testutil/mutate"
)

// simDefault is the number of schedules in a test run.
const simDefault = 500

// missingRules are the safeguards whose removal the simulation must detect.
var missingRules = map[string]mutate.Change{
	"a partitioned node ends its requests":                 sourceChange("batches.go", "if l.leaseExpiry > 0 && !l.isValid() {", "if false {"),
	"old frames give no places":                            sourceChange("batches.go", "info.Seq < c.seq || info.Step", "info.Step"),
	"a new process takes over no places":                   sourceChange("batches.go", "info.Incarnation != l.process.Incarnation || ", ""),
	"the newest change counts":                             sourceChange("batches.go", " || info.Step < c.step", ""),
	"a place that goes back is not used":                   sourceChange("batches.go", " c.held,", " c.running,"),
	"a call returns a lost place to nobody":                sourceChange("limiter.go", "if s.generation == l.generation {", "if true {"),
	"a process that was heard keeps its places":            sourceChange("../../store/slots/state.go", " || ses.seq != p.Seq {", " {"),
	"a new process has none of the places before":          sourceChange("../../store/slots/state.go", "\t\ts.free(batch.Node)\n\tcase", "\tcase"),
	"a paused process gets no more places":                 sourceChange("../../store/slots/state.go", "<= silenceTimeout", "<= 1000*silenceTimeout"),
	"an answer must be newer than the question":            sourceChange("../../store/slots/state.go", "if item.Step >= reporter.asked {", "if true {"),
	"the first call gets the first place":                  sourceChange("../../store/slots/state.go", " || sh.queuedAt() < first.queuedAt())", ")"),
	"a forgotten counter takes no older news":              sourceChange("limiter.go", ", seq: l.responded}", "}"),
	"a free place goes to another node if its call waited": sourceChange("limiter.go", "return s.othersWaiting && s.othersSince <= since-s.headStart()", "return false"),
	"the leader waits until a lost node has ended calls":   sourceChange("detector.go", "now-h.at >= Silence", "now-h.at >= Silence/2"),
	"a new frame shows that a node lives":                  sourceChange("detector.go", "if !ok || h.process != p {", "if !ok {"),
	"a paused process keeps its places":                    sourceChange("detector.go", "r != Paused && ", ""),
	"a process that has ended has no places":               sourceChange("detector.go", "r == Ended, ", ""),
	"a node has at most one unconfirmed grant":             sourceChange("../../store/slots/state.go", "first == nil || first.unconfirmed", "first == nil"),
	"a paused node loses its turn":                         sourceChange("../../store/slots/state.go", " && !overdue", " && (overdue || true)"),
	"a node reports while slots are set aside":             sourceChange("batches.go", "if info.SetAside {", "if false {"),
	"a refused connection alone proves nothing":            sourceChange("detector.go", "w.closed && refused", "refused"),
	"an eviction is not an outage":                         sourceChange("limiter.go", "l.cfg.Now()-w.since < l.cfg.Wait", "false"),
	"a reset connection proves nothing":                    sourceChange("detector.go", "w.closed = byPeer", "w.closed = true"),
	"the end of one process says nothing about the next":   sourceChange("detector.go", "incarnation == w.ended", "w.ended > 0"),
}

// showsAt gives the starting seed for mutations that few schedules detect. If the simulation changes, the
// search still finds a failing schedule but takes longer.
var showsAt = map[string]uint64{
	"a new process has none of the places before":        525,
	"the leader waits until a lost node has ended calls": 163,
	"a process that has ended has no places":             109,
	"a partitioned node ends its requests":               163,
	"a paused process keeps its places":                  329,
	"a new process takes over no places":                 548,
	"a node reports while slots are set aside":           242,
	"a process that was heard keeps its places":          531,
	"an answer must be newer than the question":          1440,
	"a forgotten counter takes no older news":            18_783,
}

func sourceChange(file, is, becomes string) mutate.Change {
	return mutate.Change{File: file, Is: is, Becomes: becomes}
}

// TestSimulationCanFail removes one safeguard at a time. The simulation must then find a schedule that violates
// a guarantee.
func TestSimulationCanFail(t *testing.T) {
	var mutants []mutate.Mutant
	for name, change := range missingRules {
		search := mutate.Search{Test: "TestSimulation", From: max(1, showsAt[name]), Seeds: 2000}
		mutants = append(mutants, mutate.Mutant{Name: name, Changes: []mutate.Change{change}, Search: search})
	}
	mutate.Run(t, mutants)
}
