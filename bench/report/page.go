package report

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// WritePage writes the run as a Markdown page with tables and plots. It includes only the plot files that are
// passed in. These come from Plots, and their paths must be relative to the page. The summaries map describes
// each scenario, and a scenario without an entry is shown by name.
func (r *Run) WritePage(w io.Writer, plots []string, summaries map[string]string) error {
	p := &page{run: r, plots: plots, summaries: summaries}
	p.head()
	p.peers()
	p.mains()
	p.exactness()
	p.growth()
	p.noise()
	_, err := w.Write(append(bytes.TrimRight(p.Bytes(), "\n"), '\n'))
	return err
}

// page builds a Markdown page.
type page struct {
	bytes.Buffer
	run       *Run
	plots     []string
	summaries map[string]string
	notes     footnotes
}

// sayf adds a paragraph.
func (p *page) sayf(format string, args ...any) {
	fmt.Fprintf(p, format+"\n\n", args...)
}

// summary returns a scenario's description, or else its name.
func (p *page) summary(scenario string) string {
	if s := p.summaries[scenario]; s != "" {
		return s
	}
	return scenario
}

// table adds a table. The left argument is the number of leading columns to align left, and the rest are
// aligned right.
func (p *page) table(left int, head []string, rows [][]string) {
	rule := make([]string, len(head))
	for i := range rule {
		rule[i] = "--:"
		if i < left {
			rule[i] = "---"
		}
	}
	for _, row := range slices.Concat([][]string{head, rule}, rows) {
		p.WriteByte('|')
		for _, cell := range row {
			fmt.Fprintf(p, " %s |", strings.ReplaceAll(cell, "|", `\|`))
		}
		p.WriteByte('\n')
	}
	p.WriteByte('\n')
}

// picture embeds the named PNG plot, if it exists, and links it to the SVG version.
func (p *page) picture(name, title string) {
	var png, svg string
	for _, file := range p.plots {
		file = filepath.ToSlash(file)
		link := (&url.URL{Path: file}).String()
		switch path.Base(file) {
		case name + ".png":
			png = link
		case name + ".svg":
			svg = link
		}
	}
	switch {
	case png == "":
	case svg == "":
		p.sayf("![%s](%s)", title, png)
	default:
		p.sayf("[![%s](%s)](%s)", title, png, svg)
	}
}

// head describes the run and explains how to read its numbers.
func (p *page) head() {
	r := p.run
	p.sayf("# Results of the benchmark")
	p.sayf("`%s` wrote this page. [The method](README.md) explains how to repeat the run.", r.Command)
	p.table(2, []string{"", ""}, [][]string{
		{"begun", r.Began.UTC().Format(timeLayout)},
		{"commit", "`" + r.Commit + "`"},
		{"machine", r.Machine.String()},
	})
	if failed := r.failed(); len(failed) > 0 {
		p.sayf("**%d of %s FAILED:**", len(failed), plural(uint64(len(r.Results)), "result"))
		for _, res := range failed {
			for _, why := range res.Failed {
				fmt.Fprintf(p, "- `%s`: %s\n", res.Name(), why)
			}
		}
		p.WriteByte('\n')
	}
	p.sayf("The gateway, the load generator and the backend share the cores of this machine. So compare the figures of this page with\n" +
		"each other, not with those of other machines. *CPU* is the CPU time of all processes of the gateway for one request. Each\n" +
		"figure is the median of several seconds.")
	if len(p.plots) > 0 {
		directory := (&url.URL{Path: path.Dir(filepath.ToSlash(p.plots[0]))}).String()
		p.sayf("[The folder of the run](%s) has all figures in `report.json`, and a plot for each scenario.", directory)
	}
}

// all returns pointers to the run's results.
func (p *page) all() (results []*Result) {
	for i := range p.run.Results {
		results = append(results, &p.run.Results[i])
	}
	return results
}

// marked returns name followed by r's footnote references.
func (p *page) marked(name string, r *Result) string {
	if refs := p.notes.of(r); refs != "" {
		return name + " " + refs
	}
	return name
}

// footnotes writes and clears the pending footnotes.
func (p *page) footnotes() {
	for i, text := range p.notes.texts {
		fmt.Fprintf(p, "- [%d] %s\n", i+1, text)
	}
	if len(p.notes.texts) > 0 {
		p.WriteByte('\n')
	}
	p.notes = footnotes{}
}

// noise adds a section on variation within the run.
func (p *page) noise() {
	var texts []string
	for i, f := range figures {
		var halves []float64
		for _, res := range p.run.drawable() {
			if s := f.over(res.Slices); len(s.values) > 1 {
				halves = append(halves, s.span()/2)
			}
		}
		if len(halves) > 0 {
			slices.Sort(halves)
			texts = append(texts, basicColumns[i]+" "+plusMinus(halves[len(halves)/2]))
		}
	}
	if len(texts) == 0 {
		return
	}
	p.sayf("## Noise")
	p.sayf("In half of the results, the seconds differ from the median by at most: %s.", strings.Join(texts, ", "))
}

// system formats the system's name for a table.
func (r *Result) system() string {
	if r.System == tollgate {
		return "**tollgate**"
	}
	return r.System
}

// basics returns the cells for basicColumns, which the performance tables share.
func (r *Result) basics() []string {
	var cells []string
	for _, f := range figures {
		cells = append(cells, digits(f.over(r.Slices).median))
	}
	return cells
}

var basicColumns = []string{"requests/s", "p50 ms", "p99 ms", "CPU µs"}

// peers adds the peer comparison and lists the peers that are missing.
func (p *page) peers() {
	groups := peerGroups(p.all())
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

// mains adds the table of main scenarios.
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

// exactness adds a table of the quotas that were exhausted or violated.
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

// growth adds a single table for all scenarios with a numeric axis.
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

// memory formats the highest peak memory of any node.
func (r *Result) memory() string {
	if r.Cluster == nil || r.Cluster.PeakMemory <= 0 {
		return byteSize(math.NaN())
	}
	return byteSize(r.Cluster.PeakMemory)
}
