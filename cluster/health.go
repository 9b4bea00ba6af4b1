package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/tollgate/tollgate/store/log/clocks"
)

// problems describes what this node knows to be wrong with it. A wrong clock only shows next to the other members'.
func (c *Cluster) problems() (list []string) {
	if disk, _ := c.DiskProblem(); disk != "" {
		kind := "slow disk: "
		if c.store.DiskHung() != "" {
			kind = "unresponsive disk: "
		}
		list = append(list, kind+disk)
	}

	if diverged := c.Diverged(); diverged != "" {
		list = append(list, diverged)
	}
	return list
}

// DiskProblem describes this node's disk if it is slow or hung. The stale result is set if that keeps the node from
// learning of changes, such as a revoked key, in which case clients should use other nodes.
func (c *Cluster) DiskProblem() (problem string, stale bool) {
	if hung := c.store.DiskHung(); hung != "" {
		return hung, true
	}

	slow := c.store.DiskSlow()
	switch {
	case slow == "":
		return "", false
	case c.lagging.Load():
		return fmt.Sprintf("%s, and the node is more than %v behind the leader", slow, maxLag), true
	}
	return slow, false
}

const (
	// probeInterval is the delay between the probes of a disk that has had slow writes.
	probeInterval = 2 * time.Second
	// maxLag is how long a node with a slow disk may take to apply a change and still be ready.
	maxLag = 10 * time.Second
)

// probeDisk makes linearizable reads while this node's disk has had slow writes. Each one writes a barrier entry, which
// measures the disk even in an idle cluster, and shows whether the replica keeps up.
func (c *Cluster) probeDisk(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(probeInterval):
		}

		c.lagging.Store(c.store.HasSlowWrites() && c.lagsBehind(ctx))
	}
}

// lagsBehind reports whether the leader responds, but this node doesn't reach its state within maxLag.
func (c *Cluster) lagsBehind(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, maxLag)
	defer cancel()

	leaderTime, err := c.Refresh(ctx)
	return leaderTime != 0 && err != nil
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
