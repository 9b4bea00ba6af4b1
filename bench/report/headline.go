package report

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// The sections in this file lead the page, because they answer a user's first questions.

// passed returns the named result if it passed and has measurements, or else nil.
func (p *page) passed(name string) *Result {
	if res := p.run.Find(name); res != nil && slices.Contains(p.run.drawable(), res) {
		return res
	}
	return nil
}

// planRows lists the points of the plan scenarios, starting with the baseline.
var planRows = []struct{ label, limits, goal string }{
	{"none", "none", ""},
	{"month", "`100_000/month`", ""},
	{"second", "**plus `20/s`**", planGoal},
	{"minute", "plus `60/m`", planGoal},
	{"bucket", "plus `{max: 20, per: s, burst: 40}`", planGoal},
}

const planGoal = "ratio ≤ 2.5, added p50 ≤ 1.5 ms"

// planMedians returns the medians of a point in a plan scenario, which are NaN unless it passed.
func (p *page) planMedians(scenario, label string) Medians {
	if res := p.passed(scenario + "/limits=" + label); res != nil {
		return res.Medians()
	}
	return Medians{math.NaN(), math.NaN(), math.NaN()}
}

// plans shows what a monthly quota and a rate limit per API key add to a load.
func (p *page) plans() {
	var loads []string
	for _, c := range []struct{ scenario, columns string }{
		{"plan", "first three figures"}, {"plan-rate", "last two figures"},
	} {
		if res := p.run.Find(c.scenario + "/limits=none"); res != nil {
			loads = append(loads, fmt.Sprintf("The load for the %s is %s.", c.columns, shorter.Replace(res.Load)))
		}
	}
	if len(loads) == 0 {
		return
	}

	base := p.planMedians("plan", "none")
	pacedBase := p.planMedians("plan-rate", "none")
	var rows [][]string
	for _, row := range planRows {
		m := p.planMedians("plan", row.label)
		paced := p.planMedians("plan-rate", row.label)
		rows = append(rows, []string{
			row.limits, digits(m.CPU), digits(m.CPU / base.CPU), digits(m.P50), digits(paced.P50),
			digits(paced.Above(pacedBase).P50), row.goal,
		})
	}

	p.paragraphf("## A rate limit plus a quota")
	p.paragraphf("Three nodes check 50,000 API keys with a long tail, and forward to a backend. The rows take turns, "+
		"and none of their\n"+
		"requests is rejected. %s", strings.Join(loads, " "))
	p.table(1, []string{
		"limits per consumer", "CPU µs", "ratio to none", "p50 ms", "p50 ms at a fixed rate", "added p50 ms", "goal",
	}, rows)
}

// added compares each system's latency with the backend's own latency.
func (p *page) added() {
	at := slices.IndexFunc(p.run.Results, func(r Result) bool { return r.System == Direct })
	if at < 0 {
		return
	}

	direct := &p.run.Results[at]
	var rows [][]string
	service := false
	for _, group := range []struct{ scenario, work string }{
		{"latency", "proxying"}, {"open-loop", "proxying, and a limit shared by three nodes"},
	} {
		for _, res := range p.run.drawable() {
			if res.Scenario != group.scenario || res.System == Direct {
				continue
			}
			m := res.Medians().Above(direct.Medians())
			work := group.work
			if res.Scenario == "open-loop" && res.System != tollgate {
				m = res.Medians()
				work = "only a limit shared by three instances"
				service = true
			}
			rows = append(rows, []string{res.system(), work, digits(m.P50), digits(m.P99), digits(m.CPU)})
		}
	}

	p.paragraphf("## Added latency and CPU")
	p.paragraphf("Each proxy's latency, minus that of the same load (%s) sent straight to the backend. CPU time per request\n"+
		"is higher than at full load, because fewer requests share each wake-up.", shorter.Replace(direct.Load))
	p.table(2, []string{"system", "work", "added p50 ms", "added p99 ms", "CPU µs"}, rows)
	if service {
		p.paragraphf("A rate limit service forwards nothing, so its row shows the whole gRPC call that a proxy would " +
			"wait for. That proxy's\n" +
			"own latency and CPU time come on top.")
	}
}

// limitCosts pairs each scenario that has per-caller limits with the same load without them.
var limitCosts = []struct{ load, with, without, goal string }{
	{"100,000 Zipf-distributed keys, monthly limit", "tail-month", "tail", "ratio ≤ 1.6"},
	{"100,000 Zipf-distributed keys, per-minute limit", "tail-minute", "tail", "ratio ≤ 2"},
	{"10,000 evenly loaded keys, monthly limit", "even-month", "even", "ratio ≤ 1.6"},
	{"100,000 Zipf-distributed keys, monthly limit", "tail-rate-month", "tail-rate", "added p50 ≤ 0.5 ms"},
}

// limitCost shows what a limit per API key adds to a load.
func (p *page) limitCost() {
	var rows [][]string
	for _, c := range limitCosts {
		with := p.passed(c.with)
		without := p.passed(c.without)
		if with == nil || without == nil {
			continue
		}
		m := with.Medians()
		base := without.Medians()
		rows = append(rows, []string{
			c.load, shorter.Replace(with.Load), digits(base.CPU), digits(m.CPU), digits(m.CPU / base.CPU),
			digits(m.Above(base).P50), c.goal,
		})
	}
	if len(rows) == 0 {
		return
	}

	p.paragraphf("### The cost of a limit per API key")
	p.paragraphf("Three nodes check API keys and forward to a backend, with and without a per-key limit.")
	p.table(2, []string{"callers", "load", "CPU µs without", "CPU µs with", "ratio", "added p50 ms", "goal"}, rows)
}

// loss shows what a killed node cost each caller.
func (p *page) loss() {
	titled := false
	for _, res := range p.all() {
		if res.Loss == nil {
			continue
		}
		var rows [][]string
		for _, g := range res.Loss.Groups {
			rows = append(rows, []string{
				g.Kind, thousands(g.Callers), digits(float64(g.Units) / float64(g.Callers)), thousands(g.Most),
			})
		}

		if !titled {
			p.paragraphf("### Units lost to a crash")
			titled = true
		}
		if res.Scenario == "plan-failover" {
			p.paragraphf("In `%s`, the killed leader %s. *Idle* callers began to exceed their rate limit after the\n"+
				"kill, and *busy* ones before it. Each caller's worst window counts as its loss.", res.Name(), res.Loss.held())
		} else {
			p.paragraphf("In `%s`, the leader is killed, and callers are then driven to their limits. The killed node %s.\n"+
				"Before the kill, *idle* callers had sent nothing, *rare* ones at most one request to that node, "+
				"and *busy* ones more. The run\n"+
				"fails if a caller loses more than the [guarantees](../docs/concepts/guarantees.md) allow.",
				res.Name(), res.Loss.held())
		}
		p.table(1, []string{"kind", "callers at their limit", "mean loss", "largest loss"}, rows)
	}
}

// failover shows how long the cluster takes to replace a killed leader.
func (p *page) failover() {
	var rows [][]string
	for _, res := range p.all() {
		if n := len(res.Failovers); n > 0 {
			rows = append(rows, []string{
				shorter.Replace(res.Load), fmt.Sprint(n), digits(res.FailoverTime(50)), digits(res.FailoverTime(99)),
				digits(res.FailoverTime(100)),
			})
		}
	}
	if len(rows) == 0 {
		return
	}

	p.paragraphf("## Failover")
	p.paragraphf("The time from killing the leader's process until both other nodes again admit requests that need " +
		"the Raft log. Requests\n" +
		"that a lease covers don't wait. With fewer than 100 kills, p99 is the slowest one.")
	p.table(1, []string{"load", "kills", "p50 ms", "p99 ms", "slowest ms"}, rows)
}
