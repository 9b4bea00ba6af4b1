package report

import (
	"bytes"
	"fmt"
	"io"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// WritePage writes the run as a page in Markdown: tables and pictures. plots are the files
// that Plots has made, by paths relative to the page; the page leaves out pictures that are
// not among them. summaries say what each scenario does, by its name; a scenario without a
// summary shows its name only.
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

// page is a page while it is written.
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

// summary is what a scenario does.
func (p *page) summary(scenario string) string {
	if s := p.summaries[scenario]; s != "" {
		return s
	}
	return scenario
}

// table adds a table; the first columns, as many as left says, are text.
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

// picture shows the plot of a name, and leads to it in SVG, if they are there.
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

// head tells what the run is, and how to read its figures.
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

// all are the run's results.
func (p *page) all() (results []*Result) {
	for i := range p.run.Results {
		results = append(results, &p.run.Results[i])
	}
	return results
}

// marked is a name with what is to be known of the result.
func (p *page) marked(name string, r *Result) string {
	if refs := p.notes.of(r); refs != "" {
		return name + " " + refs
	}
	return name
}

// footnotes adds the notes of the tables since the last, and begins anew.
func (p *page) footnotes() {
	for i, text := range p.notes.texts {
		fmt.Fprintf(p, "- [%d] %s\n", i+1, text)
	}
	if len(p.notes.texts) > 0 {
		p.WriteByte('\n')
	}
	p.notes = footnotes{}
}

// noise tells how much the figures of the run vary by themselves.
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
