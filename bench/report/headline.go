package report

import (
	"fmt"
	"slices"
)

// The sections in this file lead the page, because they answer a user's first questions.

// passed returns the named result if it passed and has measurements, or else nil.
func (p *page) passed(name string) *Result {
	if res := p.run.Find(name); res != nil && slices.Contains(p.run.drawable(), res) {
		return res
	}
	return nil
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
	for _, group := range []struct{ scenario, work string }{{"latency", "proxying"}, {"open-loop", "proxying, and a limit shared by three nodes"}} {
		for _, res := range p.run.drawable() {
			if res.Scenario != group.scenario || res == direct {
				continue
			}
			m, work := res.Medians().Above(direct.Medians()), group.work
			if res.Scenario == "open-loop" && res.System != tollgate {
				m, work, service = res.Medians(), "only a limit shared by three instances", true
			}
			rows = append(rows, []string{res.system(), work, digits(m.P50), digits(m.P99), digits(m.CPU)})
		}
	}
	p.sayf("## Added latency and CPU")
	p.sayf("Each proxy's latency, minus that of the same load (%s) sent straight to the backend. CPU time per request\n"+
		"is higher than at full load, because fewer requests share each wake-up.", shorter.Replace(direct.Load))
	p.table(2, []string{"system", "work", "added p50 ms", "added p99 ms", "CPU µs"}, rows)
	if service {
		p.sayf("A rate limit service forwards nothing, so its row shows the whole gRPC call that a proxy would wait for. That proxy's\n" +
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
		with, without := p.passed(c.with), p.passed(c.without)
		if with == nil || without == nil {
			continue
		}
		m, base := with.Medians(), without.Medians()
		rows = append(rows, []string{
			c.load, shorter.Replace(with.Load), digits(base.CPU), digits(m.CPU), digits(m.CPU / base.CPU), digits(m.Above(base).P50), c.goal,
		})
	}
	if len(rows) == 0 {
		return
	}
	p.sayf("### The cost of a limit per API key")
	p.sayf("Three nodes check API keys and forward to a backend, with and without a per-key limit.")
	p.table(2, []string{"callers", "load", "CPU µs without", "CPU µs with", "ratio", "added p50 ms", "goal"}, rows)
}

// loss shows what a killed node cost each caller.
func (p *page) loss() {
	for _, res := range p.all() {
		if res.Loss == nil {
			continue
		}
		var rows [][]string
		for _, g := range res.Loss.Groups {
			rows = append(rows, []string{g.Kind, thousands(g.Callers), digits(float64(g.Units) / float64(g.Callers)), thousands(g.Most)})
		}
		p.sayf("### Units lost to a crash")
		p.sayf("In `%s`, the leader is killed, and callers are then driven to their limits. The killed node %s.\n"+
			"Before the kill, *idle* callers had sent nothing, *rare* ones at most one request to that node, and *busy* ones more. The run\n"+
			"fails if a caller loses more than the [guarantees](../docs/concepts/guarantees.md) allow.", res.Name(), res.Loss.held())
		p.table(1, []string{"kind", "callers at their limit", "mean loss", "largest loss"}, rows)
	}
}

// failover shows how long the cluster takes to replace a killed leader.
func (p *page) failover() {
	var rows [][]string
	for _, res := range p.all() {
		if n := len(res.Failovers); n > 0 {
			rows = append(rows, []string{
				shorter.Replace(res.Load), fmt.Sprint(n), digits(res.FailoverTime(50)), digits(res.FailoverTime(99)), digits(res.FailoverTime(100)),
			})
		}
	}
	if len(rows) == 0 {
		return
	}
	p.sayf("## Failover")
	p.sayf("The time from killing the leader's process until both other nodes again admit requests that need the Raft log. Requests\n" +
		"that a lease covers don't wait. With fewer than 100 kills, p99 is the slowest one.")
	p.table(1, []string{"load", "kills", "p50 ms", "p99 ms", "slowest ms"}, rows)
}
