package report

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"text/tabwriter"

	"golang.org/x/perf/benchmath"
)

const (
	// alpha is the significance level, or the accepted false positive rate.
	alpha = 0.05
	// minSlices is the smallest sample size at which the Mann-Whitney test can reach alpha.
	minSlices = 4
	// maxNoise is the noise level above which agreement between two runs is meaningless, and is therefore not
	// reported. Effects confined to a few slices, such as failover latency, show in plots rather than in
	// medians.
	maxNoise = 0.5
)

// Comparison is the result of Compare.
type Comparison struct {
	a, b *Run
	// pairs holds the metrics that both runs have, ordered by metric and then by the order of results in run a.
	// The unpaired field lists the results that could not be paired.
	pairs    []pair
	unpaired []reason
	// broken names results that failed in one run only.
	broken []reason
}

// reason explains why a result is listed separately.
type reason struct{ name, why string }

// pair holds one metric of one result from both runs.
type pair struct {
	name   string
	figure figure
	a, b   spread
	noise  float64 // as a fraction
	p      float64
	// drift is the relative change in machine speed from run a to run b, measured around the time of this
	// result. For example, 0.1 means 10% faster. It is 0 if speed was not measured.
	drift float64
}

// Compare compares two runs, pairing their results by name.
func Compare(a, b *Run) *Comparison {
	c := &Comparison{a: a, b: b}
	paired := c.pairResults()
	for _, f := range figures {
		for _, r := range paired {
			if p := newPair(f, r.a, r.b, r.drift); p.a.known() && p.b.known() {
				c.pairs = append(c.pairs, p)
			}
		}
	}
	return c
}

// resultPair holds one result from both runs. Its drift is as in pair, but is NaN if speed was not measured.
type resultPair struct {
	a, b  *Result
	drift float64
}

// pairResults returns the results that can be compared, and records why the others can't.
func (c *Comparison) pairResults() (paired []resultPair) {
	a := c.a
	b := c.b
	for i := range a.Results {
		old := &a.Results[i]
		at := slices.IndexFunc(b.Results, func(r Result) bool { return r.Name() == old.Name() })
		if at < 0 {
			c.unpaired = append(c.unpaired, reason{old.Name(), "only in the old run"})
			continue
		}

		now := &b.Results[at]
		switch {
		case len(old.Failed) > 0 && len(now.Failed) > 0:
			c.unpaired = append(c.unpaired, reason{old.Name(), "failed in both runs"})
		case len(old.Failed) > 0:
			c.broken = append(c.broken, reason{old.Name(), "failed in the old run: " + old.Failed[0]})
		case len(now.Failed) > 0:
			c.broken = append(c.broken, reason{old.Name(), "failed in the new run: " + now.Failed[0]})
		case old.Load != now.Load:
			c.unpaired = append(c.unpaired, reason{old.Name(), "different load: " + old.Load + ", then " + now.Load})
		default:
			paired = append(paired, resultPair{old, now, b.speedAround(at)/a.speedAround(i) - 1})
		}
	}

	for i := range b.Results {
		name := b.Results[i].Name()
		if !slices.ContainsFunc(a.Results, func(r Result) bool { return r.Name() == name }) {
			c.unpaired = append(c.unpaired, reason{name, "only in the new run"})
		}
	}
	return paired
}

// speedAround averages the machine speeds measured before results i and i+1, because one short sample is
// unreliable on a shared machine. It returns NaN if speed was not measured.
func (r *Run) speedAround(i int) float64 {
	before := r.Results[i].Speed
	if before <= 0 {
		return math.NaN()
	}
	if i+1 < len(r.Results) && r.Results[i+1].Speed > 0 {
		return (before + r.Results[i+1].Speed) / 2
	}
	return before
}

func newPair(f figure, a, b *Result, drift float64) pair {
	p := pair{name: a.Name(), figure: f, a: f.over(a.Slices), b: f.over(b.Slices), p: 1}
	if !math.IsNaN(drift) {
		p.drift = drift
	}
	if !p.a.known() || !p.b.known() {
		return p
	}

	p.noise = noise(f, p.a, p.b, p.drift)
	thresholds := benchmath.Thresholds{CompareAlpha: alpha}
	p.p = benchmath.AssumeNothing.Compare(
		benchmath.NewSample(p.a.values, &thresholds), benchmath.NewSample(p.b.values, &thresholds)).P
	return p
}

// noise returns the fraction by which a metric may differ between two runs of the same code.
//
// A significance test alone is not enough, because it assumes that slices are independent. It would report a
// difference whenever a whole run was slowed by another workload or by thread placement. We therefore multiply
// two allowances. The first is the variation within a run, for which we take the wider of the two runs' ranges.
// It is never less than the metric's floor, since a range may be narrow by chance. The second is the change in
// machine speed between the runs.
//
// We use the full range, from minimum to maximum. For two samples of five slices from the same normal
// distribution, the medians differ by more than the wider range once in 260 times. A run's 200 metrics thus
// yield less than one false positive. Using half the range would yield 18, and using p < 0.05 alone would yield
// six.
func noise(f figure, a, b spread, drift float64) float64 {
	faster := math.Exp(math.Abs(math.Log1p(drift))) // whichever run was faster
	return (1+max(f.floor, a.span(), b.span()))*faster - 1
}

// delta returns the relative change in the median, or NaN if the old median is 0.
func (p pair) delta() float64 {
	if p.a.median == 0 {
		return math.NaN()
	}
	return p.b.median/p.a.median - 1
}

// tooFewSlices reports whether there are too few slices to detect a difference.
func (p pair) tooFewSlices() bool { return min(len(p.a.values), len(p.b.values)) < minSlices }

// differs reports whether the change is statistically significant and exceeds the noise. Changes are compared
// as ratios, so halving counts the same as doubling.
func (p pair) differs() bool {
	if p.tooFewSlices() || p.p >= alpha {
		return false
	}
	d := p.delta()
	if math.IsNaN(d) {
		return p.b.median != 0
	}
	return math.Abs(math.Log1p(d)) > math.Log1p(p.noise)
}

// inconclusive reports whether the comparison is inconclusive.
func (p pair) inconclusive() bool { return p.tooFewSlices() || (p.noise > maxNoise && !p.differs()) }

// better reports whether the change is an improvement.
func (p pair) better() bool { return (p.b.median > p.a.median) == p.figure.higher }

// same reports whether both runs are known to be of the same commit.
func (c *Comparison) same() bool {
	return c.a.Commit == c.b.Commit && c.a.Commit != "" && c.a.Commit != unknownCommit
}

// Differing returns the number of metrics that differ by more than their noise, plus the number of results that
// failed in only one run.
func (c *Comparison) Differing() int {
	n := len(c.broken)
	for _, p := range c.pairs {
		if p.differs() {
			n++
		}
	}
	return n
}

// timeLayout formats times, which must be in UTC.
const timeLayout = "2006-01-02 15:04:05 UTC"

// shownDiffering is the maximum number of metrics that a verdict lists.
const shownDiffering = 12

// Write prints the comparison in the style of benchstat, with a header, one table per metric, and a verdict.
func (c *Comparison) Write(w io.Writer) error {
	var out bytes.Buffer
	c.writeHead(&out)
	for _, f := range figures {
		c.writeFigure(&out, f)
	}
	writeReasons(&out, "not compared:", c.unpaired)
	writeReasons(&out, "failed in one run only:", c.broken)
	c.writeLegend(&out)
	fmt.Fprintf(&out, "\n%s\n", c.verdict())

	var text strings.Builder
	for line := range strings.Lines(out.String()) {
		text.WriteString(strings.TrimRight(line, " \n") + "\n") // tables leave trailing spaces
	}
	_, err := io.WriteString(w, text.String())
	return err
}

// writeHead describes both runs and warns if they may not be comparable.
func (c *Comparison) writeHead(out *bytes.Buffer) {
	for _, run := range []struct {
		name string
		*Run
	}{{"old", c.a}, {"new", c.b}} {
		fmt.Fprintf(out, "%s: %s, %s, %s\n     %s\n",
			run.name, shortCommit(run.Commit), run.Began.UTC().Format(timeLayout), run.Machine, run.Command)
	}

	if median, low, high, ok := c.drift(); ok {
		fmt.Fprintf(out, "machine speed, new relative to old: median %s, from %s to %s for individual results\n",
			change(median), change(low), change(high))
	} else {
		fmt.Fprintln(out, "machine speed: not measured in both runs, so drift is not accounted for")
	}

	if c.a.Machine != c.b.Machine {
		fmt.Fprintln(out, "WARNING: the machines differ; a difference may come from the hardware rather than the code")
	}
	if c.a.Command != c.b.Command {
		fmt.Fprintln(out, "WARNING: the commands differ; results with the same name may have been measured differently")
	}
	if c.same() && strings.HasSuffix(c.a.Commit, dirtySuffix) {
		fmt.Fprintln(out, "WARNING: both were built with uncommitted changes; the code may differ")
	}
}

// drift summarizes the change in machine speed between the runs.
func (c *Comparison) drift() (median, low, high float64, ok bool) {
	var drifts []float64
	seen := map[string]bool{}
	for _, p := range c.pairs {
		if !seen[p.name] && p.drift != 0 {
			seen[p.name] = true
			drifts = append(drifts, p.drift)
		}
	}
	if len(drifts) == 0 {
		return 0, 0, 0, false
	}
	s := benchmath.NewSample(drifts, &benchmath.DefaultThresholds)
	return benchmath.AssumeNothing.Summary(s, 0).Center, drifts[0], drifts[len(drifts)-1], true
}

// writeFigure writes the table for one metric.
func (c *Comparison) writeFigure(out *bytes.Buffer, f figure) {
	var rows []pair
	for _, p := range c.pairs {
		if p.figure.name == f.name {
			rows = append(rows, p)
		}
	}
	if len(rows) == 0 {
		return
	}

	fmt.Fprintln(out)
	tw := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(tw, "%s\told\tnew\tdelta\tnoise\t\n", f.name)
	for _, p := range rows {
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\t(p=%.3f n=%s)\n",
			p.name, p.a, p.b, p.deltaText(), plusMinus(p.noise), p.p, p.sizes())
	}
	if a, b, n := geomean(rows); n > 0 {
		fmt.Fprintf(tw, "geomean of %d\t%s\t%s\t%s\t\t\n", n, digits(a), digits(b), change(b/a-1))
	}
	_ = tw.Flush() // writing to memory cannot fail
}

// deltaText formats the change, using "~" if it is within the noise and "?" if it is inconclusive.
func (p pair) deltaText() string {
	switch {
	case p.inconclusive():
		return "?"
	case !p.differs():
		return "~"
	case p.a.median == 0:
		return "from 0"
	}
	return change(p.delta())
}

// sizes formats the slice count, or both counts if they differ.
func (p pair) sizes() string {
	if a, b := len(p.a.values), len(p.b.values); a != b {
		return fmt.Sprintf("%d+%d", a, b)
	}
	return fmt.Sprint(len(p.a.values))
}

// geomean returns the geometric means of the positive medians, and the number of rows included.
func geomean(rows []pair) (a, b float64, n int) {
	for _, p := range rows {
		if p.a.median > 0 && p.b.median > 0 {
			a += math.Log(p.a.median)
			b += math.Log(p.b.median)
			n++
		}
	}
	return math.Exp(a / float64(n)), math.Exp(b / float64(n)), n
}

func writeReasons(out *bytes.Buffer, title string, reasons []reason) {
	if len(reasons) == 0 {
		return
	}
	fmt.Fprintf(out, "\n%s\n", title)
	tw := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, r := range reasons {
		fmt.Fprintf(tw, "  %s\t%s\n", r.name, r.why)
	}
	_ = tw.Flush()
}

// writeLegend explains the columns and how noise is estimated.
func (c *Comparison) writeLegend(out *bytes.Buffer) {
	if len(c.pairs) == 0 {
		return
	}
	var floors []string
	for _, f := range figures {
		floors = append(floors, fmt.Sprintf("%s %.0f %%", f.name, 100*f.floor))
	}
	fmt.Fprintf(out, `
Each figure is the median of a result's slices, ± half their range.
Noise estimates how much two runs of the same code can differ. It is the wider of the two runs' ranges, but at
least %s. It also includes the drift in
machine speed, because a slow machine affects all slices alike.
A delta is shown only if the median changed by more than the noise and a Mann-Whitney test agrees (p < %.2f),
since with this many figures, some pass that test by chance. Otherwise the delta is ~, or ? if the comparison is
inconclusive because a run has fewer than %d slices or the noise exceeds %.0f %%.
`, strings.Join(floors, ", "), alpha, minSlices, 100*maxNoise)
}

// verdict summarizes whether the runs differ.
func (c *Comparison) verdict() string {
	var conclusive, differ []pair
	for _, p := range c.pairs {
		if !p.inconclusive() {
			conclusive = append(conclusive, p)
		}
		if p.differs() {
			differ = append(differ, p)
		}
	}

	words := ""
	switch inconclusive := len(c.pairs) - len(conclusive); {
	case len(c.broken) > 0 || len(differ) > 0:
		words = c.disagreement(differ)
	case len(c.pairs) == 0:
		words = "the runs cannot be compared: they have no figure in common"
	case len(conclusive) <= inconclusive:
		words = fmt.Sprintf("the runs cannot be compared: %d of %s have too few slices or too much noise",
			inconclusive, plural(uint64(len(c.pairs)), "figure"))
		if len(conclusive) > 0 {
			words += "; " + within("none of the others", conclusive)
		}
	case c.same():
		words = "the runs agree: " + within("none of "+plural(uint64(len(conclusive)), "figure"), conclusive) +
			c.leftOut(inconclusive)
	default:
		words = "no significant difference: " + within("none of "+plural(uint64(len(conclusive)), "figure"), conclusive) +
			c.leftOut(inconclusive)
	}

	if n := len(c.unpaired); n > 0 {
		words += "\nnot compared: " + plural(uint64(n), "result")
	}
	return words
}

// leftOut describes the metrics that the verdict excludes.
func (c *Comparison) leftOut(inconclusive int) string {
	if inconclusive == 0 {
		return ""
	}
	return fmt.Sprintf("\nexcluded for too few slices or too much noise: %s of %d",
		plural(uint64(inconclusive), "figure"), len(c.pairs))
}

// within describes the noise range of the unchanged metrics.
func within(none string, conclusive []pair) string {
	noises := make([]float64, len(conclusive))
	for i, p := range conclusive {
		noises[i] = p.noise
	}
	slices.Sort(noises)
	return fmt.Sprintf("%s differs by more than its noise, which is %s to %s with a median of %s", none,
		plusMinus(noises[0]), plusMinus(noises[len(noises)-1]), plusMinus(noises[len(noises)/2]))
}

// disagreement returns the verdict for runs that differ.
func (c *Comparison) disagreement(differ []pair) string {
	var parts []string
	if len(c.broken) > 0 {
		parts = append(parts, plural(uint64(len(c.broken)), "result")+" failed in one of them only")
	}
	if len(differ) > 0 {
		better := 0
		for _, p := range differ {
			if p.better() {
				better++
			}
		}
		words := fmt.Sprintf("%d of %s differ beyond their noise, %d for the better",
			len(differ), plural(uint64(len(c.pairs)), "figure"), better)

		var names []string
		for _, p := range differ[:min(len(differ), shownDiffering)] {
			names = append(names, fmt.Sprintf("%s %s %s (noise %s)", p.name, p.figure.name, p.deltaText(), plusMinus(p.noise)))
		}
		if rest := len(differ) - len(names); rest > 0 {
			names = append(names, fmt.Sprintf("and %d more", rest))
		}
		parts = append(parts, words+":\n  "+strings.Join(names, "\n  ")+"\n")
	}

	words := "the runs differ: "
	if c.same() {
		words = "the runs do NOT agree: "
	}
	return words + strings.TrimSuffix(strings.Join(parts, "; "), "\n")
}
