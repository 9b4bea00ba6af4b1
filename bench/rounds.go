package bench

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/peers"
	"github.com/tollgate/tollgate/bench/report"
)

// A machine's speed drifts over minutes, so results that are compared with each other take turns, in several
// rounds. Every turn starts its own processes and stops them again, so that nothing idles beside a measurement.

// compared lists the scenarios that also apply to peers.
var compared = []string{
	peers.ScenarioProxy,
	peers.ScenarioLatency,
	peers.ScenarioOpenLoop,
	peers.ScenarioSharedQuota,
	peers.ScenarioSharedExact,
}

// group holds one scenario's points, and says what else takes a turn in its rounds.
type group struct {
	points []point
	peers  bool
	direct bool // the same load goes straight to the backend, as the baseline for added latency
	// slices holds the number of slices in each round.
	slices []int
}

// groups divides the points by scenario, and each scenario's slices between its rounds.
func (c *Config) groups(points []point) (groups []group) {
	baseline := false
	for len(points) > 0 {
		p := &points[0]
		n := slices.IndexFunc(points, func(other point) bool { return other.scenario != p.scenario })
		if n < 0 {
			n = len(points)
		}

		g := group{points: points[:n], peers: c.Peers && slices.Contains(compared, p.scenario)}
		paced := p.scenario == peers.ScenarioLatency || p.scenario == peers.ScenarioOpenLoop // both have the same rate
		if paced && !baseline {
			g.direct = true
			baseline = true
		}

		rounds := 1
		if (g.peers || p.Alternate) && !p.Cold { // a cold load needs all its time to exhaust the quota
			rounds = min(c.Rounds, c.Slices)
		}
		for i := range rounds {
			g.slices = append(g.slices, (c.Slices+rounds-1-i)/rounds)
		}

		groups = append(groups, g)
		points = points[n:]
	}
	return groups
}

// estimate returns the expected duration of the run.
func (r *run) estimate(points []point) time.Duration {
	var sum time.Duration
	for _, g := range r.cfg.groups(points) {
		cfg := r.cfg
		first := &g.points[0]
		for _, n := range g.slices {
			cfg.Slices = n
			for i := range g.points {
				sum += cfg.loadTime(&g.points[i]) + pointOverhead
			}
			if g.direct {
				sum += cfg.loadTime(first)
			}
			for i := range peers.Peers {
				if g.peers && peers.Peers[i].Loads([]string{first.scenario}) > 0 {
					sum += cfg.loadTime(first) + peerOverhead
				}
			}
		}
	}
	return sum.Round(time.Second)
}

// measureGroup runs a group's rounds, and returns their combined results. The group's own points come first.
func (r *run) measureGroup(ctx context.Context, g group) (results []report.Result, err error) {
	for i, n := range g.slices {
		if len(g.slices) > 1 {
			r.console.line("%s: round %d of %d", g.points[0].scenario, i+1, len(g.slices))
		}

		round := *r
		round.cfg.Slices = n
		turns, err := round.measureRound(ctx, g)
		if err != nil {
			return nil, err
		}

		for _, turn := range turns {
			at := slices.IndexFunc(results, func(r report.Result) bool { return r.Name() == turn.Name() })
			if at < 0 {
				results = append(results, turn)
			} else if err := addRound(&results[at], &turn); err != nil {
				return nil, err
			}
		}
	}
	return results, nil
}

// measureRound gives everything in the group one turn.
func (r *run) measureRound(ctx context.Context, g group) (turns []report.Result, err error) {
	for i := range g.points {
		result, err := r.measure(ctx, &g.points[i])
		if err != nil {
			return nil, err
		}
		turns = append(turns, result)
	}

	if g.direct {
		result, err := r.measureDirect(ctx, &g.points[0])
		if err != nil {
			return nil, err
		}
		turns = append(turns, result)
	}

	if !g.peers {
		return turns, nil
	}
	others, err := r.measurePeers(ctx, &g.points[0])
	return append(turns, others...), err
}

// measureDirect sends the point's load straight to the backend.
func (r *run) measureDirect(ctx context.Context, p *point) (report.Result, error) {
	result := report.Result{
		Scenario: p.scenario,
		System:   report.Direct,
		Load:     report.LoadText(p.Rate, p.Connections),
		Speed:    speed(),
	}
	out, err := load.Run(ctx, load.Plan{
		Addresses: []string{r.origin.Addr()}, Connections: p.Connections, Rate: p.Rate,
		Warmup: r.cfg.Warmup, Slice: r.cfg.Slice, Slices: r.cfg.Slices,
		Prepare: load.Plain(load.Target{URI: "/", Counter: -1}), Progress: r.console.progress(result.Name()),
	})
	if err != nil {
		return result, err
	}
	fill(&result, out)
	return result, nil
}

// measurePeers sends the point's load to the peers that are installed, and records those that are missing.
func (r *run) measurePeers(ctx context.Context, p *point) ([]report.Result, error) {
	dir, err := os.MkdirTemp(r.dir, "peers-") // a peer must not find the counts of an earlier round
	if err != nil {
		return nil, err
	}

	doing := "peers"
	results, missing, err := peers.Measure(ctx, peers.Config{
		Dir: dir, Origin: r.origin.Addr(), Scenarios: []string{p.scenario}, Connections: p.Connections, Rate: p.Rate,
		Warmup: r.cfg.Warmup, Slice: r.cfg.Slice, Slices: r.cfg.Slices,
		Speed: speed,
		Log: func(text string) {
			doing = text
			r.console.line("%s", text)
		},
		Progress: func(p load.Progress) { r.console.progress(doing)(p) },
	})
	r.report.Missing = union(r.report.Missing, missing)
	return results, err
}

// addRound adds a later round's measurements to r.
func addRound(r, round *report.Result) error {
	r.Notes = union(r.Notes, round.Notes)
	r.Failed = union(r.Failed, round.Failed)
	if len(r.Slices) == 0 || len(round.Slices) == 0 { // that round has failed, and with it the result
		return nil
	}

	before := float64(len(r.Slices))
	added := float64(len(round.Slices))
	r.Speed = (r.Speed*before + round.Speed*added) / (before + added)
	r.Slices = append(r.Slices, round.Slices...)
	r.Counts.Add(round.Counts)

	if r.Exactness != nil && round.Exactness != nil {
		r.Exactness.Add(*round.Exactness)
	}
	if r.Cluster != nil && round.Cluster != nil {
		r.Cluster.Add(round.Cluster)
	}
	if r.Lateness != nil && round.Lateness != nil {
		if err := addLatency(r.Lateness, *round.Lateness); err != nil {
			return err
		}
	}
	return addLatency(&r.Latency, round.Latency)
}

// addLatency adds another distribution to l.
func addLatency(l *report.Latency, other report.Latency) error {
	sum, err := load.Decode(*l)
	if err != nil {
		return err
	}
	more, err := load.Decode(other)
	if err != nil {
		return err
	}

	if dropped := sum.Merge(more); dropped > 0 {
		return fmt.Errorf("%d latencies are outside the histogram's range", dropped)
	}
	*l = load.Summarize(sum)
	return nil
}

// union appends the items that list doesn't contain yet.
func union[T comparable](list, items []T) []T {
	for _, item := range items {
		if !slices.Contains(list, item) {
			list = append(list, item)
		}
	}
	return list
}
