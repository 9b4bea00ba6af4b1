package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/tollgate/tollgate/store/log/clocks"
)

// problems describes what this node knows to be wrong with it. A wrong clock only shows next to the other members'.
func (c *Cluster) problems() (list []string) {
	if hung := c.store.DiskHung(); hung != "" {
		list = append(list, "unresponsive disk: "+hung)
	} else if slow := c.store.DiskSlow(); slow != "" {
		list = append(list, "slow disk: "+slow)
	}

	if diverged := c.Diverged(); diverged != "" {
		list = append(list, diverged)
	}
	return list
}

// probePoll is how often a node checks whether its disk needs a probe.
const probePoll = 500 * time.Millisecond

// probeDisk keeps measuring this node's disk after a slow write, even if the cluster is idle.
func (c *Cluster) probeDisk(ctx context.Context) {
	tick := time.NewTicker(probePoll)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		if c.store.DiskNeedsProbe() {
			probe, cancel := context.WithTimeout(ctx, leaderWait)
			_, _ = c.Refresh(probe) // all that matters is the barrier entry, which every member writes
			cancel()
		}
	}
}

// noteWrongClocks adds a problem to each member whose clock is wrong. The log's time is logAhead ms ahead of this
// node's clock.
func noteWrongClocks(members []MemberStatus, logAhead int64) {
	reference, name := referenceClock(members, logAhead)
	for i := range members {
		m := &members[i]
		if !m.Reachable || distance(m.clockAhead(), reference) <= clocks.Tolerance {
			continue
		}

		offset := time.Duration(m.clockAhead()-reference) * time.Millisecond
		direction := "ahead of"
		if offset < 0 {
			direction = "behind"
		}

		if m.Problem != "" {
			m.Problem += "; "
		}
		m.Problem += fmt.Sprintf("wrong clock: %v %s %s", offset.Abs().Round(time.Second), direction, name)
	}
}

// referenceClock returns the offset and a description of the time that is most likely right. That is the majority's or,
// if no majority agrees, the clock that is closest to the log's time.
func referenceClock(members []MemberStatus, logAhead int64) (ahead int64, name string) {
	var survey clocks.Survey
	for _, m := range members {
		if m.Voter {
			survey.Voters++
		}
		if m.Voter && m.Reachable {
			survey.Clocks = append(survey.Clocks, m.clockAhead())
		}
	}
	if survey.Agrees() {
		return survey.Median(), "the majority"
	}

	for _, m := range members {
		if !m.Reachable {
			continue
		}
		if name == "" || distance(m.clockAhead(), logAhead) < distance(ahead, logAhead) {
			ahead = m.clockAhead()
			name = m.ID + ", and no majority of the clocks agrees"
		}
	}
	return ahead, name
}

// clockAhead returns how far a reachable member's clock is ahead of this node's, in ms.
func (m *MemberStatus) clockAhead() int64 { return int64(*m.ClockAheadSeconds * 1000) }

func distance(a, b int64) int64 { return max(a-b, b-a) }
