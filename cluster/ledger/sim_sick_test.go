package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/log/clocks"
)

// In these schedules one node is sick, in addition to the usual faults. Its clock is minutes off and may be corrected
// later, and its disk may be slow. Leaders choose and review their time with the log's own rules.

// sickSeeds is the first seed of these schedules.
const sickSeeds = 500_000_000

const (
	// simReviewInterval is how often a leader reviews its time.
	simReviewInterval = 50 * ms
	// timeError is how far cluster time may be from the healthy clocks, in ms.
	timeError = 3000
)

// simSick is the state of a schedule with a sick node.
type simSick struct {
	node *simNode
	// wrongBy is how far the node's clock is ahead, and writeDelay is what its disk adds to each write, both in ns.
	wrongBy, writeDelay int64
}

// TestSickNodeSimulation runs the schedules with a wrong clock and a slow disk.
func TestSickNodeSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, sickSeeds+*simFrom, max(simCount()/20, 1))
}

// sicken makes one node of a running cluster sick. The log's time is out of date, as it is after an idle period.
func (w *world) sicken() {
	idle := 6000 * ms
	if w.chance(2) {
		idle = 30_000 * ms
		w.check.mayBeLate = true // catching up skips the 10 s for which an ended window waits for corrections
	}

	offset := w.leader.offset + idle
	for _, n := range w.nodes {
		n.offset = offset
	}

	s := &simSick{node: w.nodes[1], wrongBy: -600_000 * ms}
	if w.chance(3) {
		s.wrongBy = -s.wrongBy
	}
	if w.chance(3) {
		s.writeDelay = w.between(20, 200)
	}
	s.node.offset += s.wrongBy
	w.sick = s

	w.crashFor(w.leader, w.between(50, 1000))
	w.leaderLost()

	w.after(w.between(50, 2000), func() {
		s.node.offset -= s.wrongBy
		s.wrongBy = 0
	})
	w.after(simReviewInterval, w.reviewTime)
}

// leaderWriteDelay returns what the leader's disk adds to a commit, in ns.
func (w *world) leaderWriteDelay() int64 {
	if w.sick == nil || w.sick.node != w.leader || w.faultsStopped {
		return 0
	}
	return w.sick.writeDelay
}

// survey reads the clocks of the nodes that the leader reaches. It also counts the clocks that are right.
func (w *world) survey() (s clocks.Survey, right int) {
	s.Voters = len(w.nodes)
	for _, n := range w.nodes {
		if !n.up || n.partitioned {
			continue
		}

		s.Clocks = append(s.Clocks, n.wall()/ms)
		if n != w.sick.node || w.sick.wrongBy == 0 {
			right++
		}
	}
	return s, right
}

// rightTime returns the time on a healthy node's clock, in ms.
func (w *world) rightTime() int64 { return w.nodes[0].wall() / ms }

// chooseTime returns the time at which the new leader's term begins.
func (w *world) chooseTime() int64 {
	own := w.leader.wall() / ms
	if w.sick == nil || w.faultsStopped { // the final audit moves the log's time ahead
		return own
	}

	survey, _ := w.survey()
	start := survey.Start(own, w.logState.Now())
	if ahead := start - w.rightTime(); ahead > timeError {
		w.check.fail("guarantee 1: one fast clock has moved cluster time ahead by %d ms", ahead)
	}
	if behind := w.logState.Now() - start; behind > timeError {
		w.check.fail("guarantee 8: one slow clock has paused cluster time for %d ms", behind)
	}
	return start
}

// reviewTime does the work of the log's watchTime.
func (w *world) reviewTime() {
	if w.trafficStopped {
		return
	}
	w.after(simReviewInterval, w.reviewTime)
	if !w.canCommit() {
		return
	}

	survey, right := w.survey()
	if survey.Review(w.stamp()) == clocks.Late {
		w.elect(w.leader)
	}

	if late := w.rightTime() - w.stamp(); right > len(w.nodes)/2 && late > timeError {
		w.check.fail("guarantee 8: cluster time stays %d ms late, although a majority of the clocks is right", late)
	}
}
