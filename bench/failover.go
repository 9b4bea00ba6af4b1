package bench

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/bench/rig"
)

// kill kills the current leader, records its death and returns it.
func (in *incident) kill(ctx context.Context, c *rig.Cluster) (*rig.Node, error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return nil, fmt.Errorf("finding the leader to kill: %w", err)
	}
	death, err := c.Kill(ctx, leader)
	if err != nil {
		return nil, err
	}
	in.deaths = append(in.deaths, death)
	return leader, nil
}

// restart starts a killed node and waits until it is ready.
func restart(ctx context.Context, c *rig.Cluster, n *rig.Node) error {
	if err := c.Start(n); err != nil {
		return err
	}
	return c.AwaitReady(ctx, n)
}

// killLeader kills the leader a quarter of the way through the load and restarts it at the halfway point.
func killLeader(ctx context.Context, c *rig.Cluster, whole time.Duration) (in incident) {
	began := time.Now()
	in.err = sleep(ctx, whole/4)
	if in.err != nil {
		return in
	}

	var leader *rig.Node
	leader, in.err = in.kill(ctx, c)
	if in.err != nil {
		return in
	}
	killed := time.Since(began)

	in.err = sleep(ctx, whole/2-killed)
	if in.err != nil {
		return in
	}

	started := time.Now()
	in.err = restart(ctx, c, leader)
	if in.err != nil {
		return in
	}

	in.notes = append(in.notes, fmt.Sprintf("the leader was killed %.1f s into the run and restarted %.1f s later; "+
		"it was ready %.2f s after that",
		killed.Seconds(), started.Sub(began).Seconds()-killed.Seconds(), time.Since(started).Seconds()))
	return in
}

const (
	// settleTime is how long a complete cluster serves the load before its leader is killed again.
	settleTime = 250 * time.Millisecond
	// lastKill is how long before the end of the load the kills stop, so that requests can observe the last one.
	lastKill = 2 * time.Second
)

// killLeaders kills one leader after another for as long as the load lasts.
func killLeaders(ctx context.Context, c *rig.Cluster, whole time.Duration) (in incident) {
	for end := time.Now().Add(whole - lastKill); in.err == nil && time.Now().Before(end); {
		in.err = in.replaceLeader(ctx, c)
	}
	return in
}

// replaceLeader kills the leader, and restarts it once the others have elected a new one without its help.
func (in *incident) replaceLeader(ctx context.Context, c *rig.Cluster) error {
	if err := sleep(ctx, settleTime); err != nil {
		return err
	}
	leader, err := in.kill(ctx, c)
	if err != nil {
		return err
	}
	if err := c.AwaitSuccessor(ctx, leader); err != nil {
		return err
	}
	if err := restart(ctx, c, leader); err != nil {
		return err
	}
	return c.AwaitFormed(ctx)
}

// timeFailovers records how long it took after each kill until every surviving node had admitted a new request.
// Requests that began before the old leader was gone don't count, because it may have decided them.
func (p *point) timeFailovers(r *report.Result, out *load.Outcome, deaths []rig.Death) {
	if len(deaths) == 0 {
		r.Failed = append(r.Failed, fmt.Sprintf("no leader was killed: the load must last longer than %v", lastKill))
	}

	for i, d := range deaths {
		gone := d.Gone.Sub(out.Began)
		first := map[int]time.Duration{} // by node
		for _, request := range out.Requests {
			node := p.node(request.Counter)
			if node == d.Node || request.Begin < gone || request.Verdict != load.Admitted {
				continue
			}
			if end, ok := first[node]; !ok || request.End < end {
				first[node] = request.End
			}
		}

		if len(first) < p.Nodes-1 {
			r.Failed = append(r.Failed, fmt.Sprintf("after kill %d, only %d of %d surviving nodes admitted a request",
				i+1, len(first), p.Nodes-1))
			continue
		}

		var last time.Duration
		for _, end := range first {
			last = max(last, end)
		}
		r.Failovers = append(r.Failovers, millis(last-d.Signaled.Sub(out.Began)))
	}
}

// longestSilence returns the longest gap between quota decisions on the surviving nodes. It also returns the
// number of requests to those nodes that failed or got no response.
func (p *point) longestSilence(requests []load.Request, victim int) (silence time.Duration, lost int) {
	var decided []time.Duration
	for _, request := range requests {
		if p.node(request.Counter) == victim {
			continue
		}
		switch request.Verdict {
		case load.Admitted, load.Rejected:
			decided = append(decided, request.End)
		case load.Failed, load.Unknown:
			lost++
		}
	}

	slices.SortFunc(decided, cmp.Compare)
	for i := range len(decided) - 1 {
		silence = max(silence, decided[i+1]-decided[i])
	}
	return silence, lost
}
