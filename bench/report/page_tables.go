package report

import (
	"fmt"
	"math"
	"slices"
)

// system is who was measured, for a table.
func (r *Result) system() string {
	if r.System == tollgate {
		return "**tollgate**"
	}
	return r.System
}

// basics are the figures that all tables have, in the order of basicColumns.
func (r *Result) basics() []string {
	var cells []string
	for _, f := range figures {
		cells = append(cells, digits(f.over(r.Slices).median))
	}
	return cells
}

var basicColumns = []string{"requests/s", "p50 ms", "p99 ms", "CPU µs"}

// peers are the tables of what others did in the same run, and of who is
// missing.
func (p *page) peers() {
	groups := besides(p.all())
	if len(groups) == 0 && len(p.run.Missing) == 0 {
		return
	}
	p.sayf("## Other gateways and quota services")
	p.sayf("The CPU time of a peer includes the store that the peer needs.")
	var rows [][]string
	for _, g := range groups {
		for i, res := range g.results {
			what := ""
			if i == 0 {
				what = p.summary(g.scenario)
			}
			rows = append(rows, slices.Concat([]string{what, p.marked(res.system(), res)}, res.basics(), []string{res.Exactness.String()}))
		}
	}
	if len(rows) > 0 {
		p.table(2, slices.Concat([]string{"scenario", "system"}, basicColumns, []string{"quota"}), rows)
	}
	p.footnotes()
	p.picture("peers-proxy", "Gateways without a quota")
	if len(p.run.Missing) > 0 {
		p.sayf("Not measured:")
		for _, m := range p.run.Missing {
			fmt.Fprintf(p, "- %s: %s\n", m.System, m.Why)
		}
		p.WriteByte('\n')
	}
}

// mains is the table of the main scenarios.
func (p *page) mains() {
	var rows [][]string
	for _, res := range p.all() {
		if res.System == tollgate && res.main() {
			what := p.summary(res.Scenario)
			if res.Point != nil {
				what += " (" + res.Point.String() + ")"
			}
			rows = append(rows, slices.Concat([]string{p.marked(what, res), shorter.Replace(res.Load)}, res.basics()))
		}
	}
	if len(rows) == 0 {
		return
	}
	p.sayf("## Scenarios")
	p.sayf("A load with a rate, such as 5000/s, sends requests at fixed times, and the latency counts from these times. In other loads,\n" +
		"each connection sends the next request after the response.")
	p.table(2, slices.Concat([]string{"scenario", "load"}, basicColumns), rows)
	p.footnotes()
	p.picture("latency", "Latency by percentile")
	p.picture("time-failover", "The failover over time")
}

// exactness is the table of the quotas that were used up, or not kept.
func (p *page) exactness() {
	var rows [][]string
	far := 0 // results whose quota was not reached
	for _, res := range p.all() {
		e := res.Exactness
		switch {
		case e == nil:
			continue
		case e.Used == 0 && e.Over+e.Early+e.Late == 0 && len(res.Failed) == 0:
			far++
			continue
		}
		name := res.Name()
		if len(res.Failed) > 0 {
			name += " FAILED"
		}
		rows = append(rows, []string{
			name, thousands(e.Limit), thousands(uint64(e.Windows)), thousands(res.Counts.Rejected),
			thousands(e.Over), thousands(e.Early), thousands(e.Late), percent(e.Used),
		})
	}
	if len(rows) == 0 {
		return
	}
	p.sayf("## Exactness")
	p.sayf("*Over*: requests admitted above the limit. *Early*: units that nobody got although requests were refused. *Late*: requests\n" +
		"admitted after a refusal in the same window. *Used*: the admitted part of the quota.")
	p.table(1, []string{"result", "limit", "windows", "refused", "over", "early", "late", "used"}, rows)
	if far > 0 {
		p.sayf("In %s, the load did not reach the quota, and no count was wrong.", plural(uint64(far), "other result"))
	}
}

// growth is one table of all scenarios that vary an amount.
func (p *page) growth() {
	var rows [][]string
	for _, g := range growth(p.all()) {
		for i, res := range g.results {
			what := ""
			if i == 0 {
				what = p.summary(g.scenario)
			}
			amount := res.Point.tick()
			if res.System != tollgate {
				amount += " " + res.System
			}
			if len(res.Failed) > 0 {
				amount += " FAILED"
			}
			rows = append(rows, slices.Concat([]string{what, amount}, res.basics(), []string{digits(res.logRate().median), res.memory()}))
		}
	}
	if len(rows) == 0 {
		return
	}
	p.sayf("## How cost grows")
	p.sayf("*Log* is the entries that the cluster writes to its log in a second, *memory* that of the largest node.")
	p.table(2, slices.Concat([]string{"scenario", "amount"}, basicColumns, []string{"log", "memory"}), rows)
}

// memory is the largest node's.
func (r *Result) memory() string {
	if r.Cluster == nil || r.Cluster.PeakMemory <= 0 {
		return byteSize(math.NaN())
	}
	return byteSize(r.Cluster.PeakMemory)
}
