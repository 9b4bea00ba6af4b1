package report

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/HdrHistogram/hdrhistogram-go"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// group holds a scenario's results for several values on its axis.
type group struct {
	scenario, axis string
	results        []*Result
}

// growth groups the results that have a numeric axis, by scenario and axis.
func growth(results []*Result) (groups []group) {
	for _, res := range results {
		if res.inOverview() {
			continue
		}
		at := slices.IndexFunc(groups, func(g group) bool { return g.scenario == res.Scenario && g.axis == res.Point.Axis })
		if at < 0 {
			at = len(groups)
			groups = append(groups, group{scenario: res.Scenario, axis: res.Point.Axis})
		}
		groups[at].results = append(groups[at].results, res)
	}
	return groups
}

// systems returns the measured systems in result order.
func (g group) systems() (names []string) {
	for _, res := range g.results {
		if !slices.Contains(names, res.System) {
			names = append(names, res.System)
		}
	}
	return names
}

// axisUnits holds titles for axes whose names don't convey the unit.
var axisUnits = map[string]string{
	"rate":    "offered requests per second",
	"payload": "request and response payload",
	"limit":   "limit, requests per window",
}

// drawGrowth plots each group's throughput, CPU time and latency, as well as log and disk writes if available.
func (r *Run) drawGrowth() (drawings []drawing) {
	for _, g := range growth(r.drawable()) {
		if len(g.results) < 2 {
			continue // one point shows no trend
		}

		x := newGrowthAxis(g)
		rows := [][]*plot.Plot{{
			x.panel(g, "Throughput", "req/s", requestsPerSecond.spreadOf),
			x.panel(g, "Gateway CPU time", "µs per request", cpuPerRequest.spreadOf),
		}, {
			x.panel(g, "Median latency", "ms", medianLatency.spreadOf),
			x.panel(g, "p99 latency", "ms", tailLatency.spreadOf),
		}}
		if slices.ContainsFunc(g.results, func(res *Result) bool { return res.Cluster != nil }) {
			rows = append(rows, []*plot.Plot{
				x.panel(g, "Log entries", "entries/s", (*Result).logRate),
				x.panel(g, "Written to disk, all nodes", "bytes per request", (*Result).diskPerRequest),
			})
		}

		var names *legend
		if systems := g.systems(); len(systems) > 1 {
			names = newLegend()
			for i, system := range systems {
				names.Add(system, &plotter.Line{LineStyle: lineStyle(i)})
			}
		}

		drawings = append(drawings, drawing{
			name: "growth-" + g.scenario, title: "Scenario " + g.scenario + ": medians of slices, bars show the range",
			width: 720, height: 200*lengthOf(rows) + 44,
			draw: func(c draw.Canvas) {
				if names != nil {
					c = names.draw(c)
				}
				drawPanels(c, rows)
			},
		})
	}
	return drawings
}

// singleValue returns a spread containing only v, or an empty one if v is not finite.
func singleValue(v float64) spread {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return spread{median: math.NaN()}
	}
	return spread{values: []float64{v}, median: v}
}

// logRate returns the log entries per second. diskPerRequest returns the bytes written per request, summed over
// all nodes.
func (r *Result) logRate() spread {
	if r.Cluster == nil {
		return singleValue(math.NaN())
	}
	return singleValue(r.Cluster.LogEntries / r.seconds())
}

func (r *Result) diskPerRequest() spread {
	if r.Cluster == nil {
		return singleValue(math.NaN())
	}
	return singleValue(r.perRequest(r.Cluster.DiskBytes))
}

// growthAxis lays out a group's x axis. It is linear, or logarithmic if the values span more than a decade.
// Points are spaced evenly instead if they have labels or include 0.
type growthAxis struct {
	title  string
	log    bool
	ranked []string // labels of evenly spaced points, or nil for a numeric axis
	ticks  plot.ConstantTicks
}

func newGrowthAxis(g group) growthAxis {
	a := growthAxis{title: g.axis}
	if unit := axisUnits[g.axis]; unit != "" {
		a.title = unit
	}

	low := math.Inf(1)
	high := 0.0
	labelled := false
	var values []float64
	for _, res := range g.results {
		v := res.Point.Value
		low = min(low, v)
		high = max(high, v)
		labelled = labelled || res.Point.Label != ""
		if name := res.Point.tick(); !slices.Contains(a.ranked, name) {
			a.ranked = append(a.ranked, name)
			values = append(values, v)
		}
	}

	a.log = !labelled && low > 0 && high > 10*low
	if !a.log && (labelled || high > 10*low) {
		for i, name := range a.ranked {
			a.ticks = append(a.ticks, plot.Tick{Value: float64(i), Label: name})
		}
		return a
	}

	for i, name := range a.ranked {
		if a.log {
			values[i] = math.Log10(values[i])
		}
		a.ticks = append(a.ticks, plot.Tick{Value: values[i], Label: name})
	}
	a.ranked = nil
	return a
}

// tick returns the point's axis label.
func (p *Point) tick() string {
	if p.Label != "" {
		return p.Label
	}
	return plain(p.Value)
}

// at returns p's position on the axis.
func (a growthAxis) at(p *Point) float64 {
	if a.ranked != nil {
		return float64(slices.Index(a.ranked, p.tick()))
	}
	if a.log {
		return math.Log10(p.Value) // avoids plot.LogScale; see percentTicks
	}
	return p.Value
}

// points is the data for a line with error bars.
type points struct {
	plotter.XYs
	plotter.YErrors
}

// panel plots one metric with a line per system. It returns nil if no result has the metric.
func (a growthAxis) panel(g group, title, unit string, value func(*Result) spread) *plot.Plot {
	p := newPlot(title, a.title, unit)
	p.Add(newGrid())
	p.X.Tick.Marker = a.ticks

	drawn := false
	for i, system := range g.systems() {
		var pts points
		for _, res := range g.results {
			if s := value(res); res.System == system && s.known() {
				pts.XYs = append(pts.XYs, plotter.XY{X: a.at(res.Point), Y: s.median})
				pts.YErrors = append(pts.YErrors, struct{ Low, High float64 }{s.median - s.low(), s.high() - s.median})
			}
		}
		drawn = addLine(p, pts, i) || drawn
	}
	if !drawn {
		return nil
	}

	fromZero(&p.Y)
	first := math.Inf(1)
	last := math.Inf(-1)
	for _, t := range a.ticks {
		first = min(first, t.Value)
		last = max(last, t.Value)
	}
	padding := max(last-first, 1e-9) / 12
	p.X.Min = first - padding
	p.X.Max = last + padding
	return p
}

// addLine draws pts, which must be in axis order, as a line with error bars. It reports whether it drew
// anything.
func addLine(p *plot.Plot, pts points, i int) bool {
	if len(pts.XYs) == 0 {
		return false
	}
	line, dots, err := plotter.NewLinePoints(pts.XYs)
	if err != nil {
		return false // a value is not finite
	}
	bars, err := plotter.NewYErrorBars(pts)
	if err != nil {
		return false
	}

	line.LineStyle = lineStyle(i)
	dots.GlyphStyle = draw.GlyphStyle{Color: palette[i%len(palette)], Radius: 2.6, Shape: draw.CircleGlyph{}}
	bars.LineStyle = draw.LineStyle{Color: palette[i%len(palette)], Width: 0.9}
	p.Add(line, bars, dots)
	return true
}

const (
	// nearest and farthest bound the percentile axis, log10(1/(1-p)), from p20 to p99.9999.
	nearest, farthest = 0.0969, 6
	// perDecade is the number of points per decade, such as from p90 to p99.
	perDecade = 24
)

// drawLatency plots latency by percentile in HdrHistogram's style. The axis is 1/(1-p) on a log scale, which
// makes the tail visible.
func (r *Run) drawLatency() []drawing {
	p := newPlot("", "percentile", "latency, ms")
	p.Add(newGrid())
	p.Y.Scale = plot.LogScale{}
	p.X.Tick.Marker = percentTicks()
	p.Y.Tick.Marker = logTicks{}

	names := newLegend()
	n := 0
	for _, res := range r.drawable() {
		if res.System != tollgate || !res.inOverview() {
			continue
		}
		curve := res.Latency.curve()
		if len(curve) < 2 {
			continue
		}
		line, err := plotter.NewLine(curve)
		if err != nil {
			continue // unreachable, since histogram values are finite
		}

		line.LineStyle = lineStyle(n)
		p.Add(line)
		names.Add(res.Name(), line)
		n++
	}
	if n == 0 {
		return nil
	}

	p.X.Min = nearest
	p.Y.Min = math.Max(p.Y.Min/1.2, minLatency)
	p.Y.Max *= 1.2
	return []drawing{{
		name: "latency", title: "Latency by percentile", width: 760, height: 420,
		draw: func(c draw.Canvas) { drawPanels(names.draw(c), [][]*plot.Plot{{p}}) },
	}}
}

// inOverview reports whether r belongs in overviews, which omit points on a numeric axis.
func (r *Result) inOverview() bool { return r.Point == nil || !r.Point.isQuantity() }

// isQuantity reports whether p is a quantity, such as 64 connections, 3+2 nodes or 1MiB, rather than a category,
// such as hmac.
func (p *Point) isQuantity() bool {
	return p.Label == "" || strings.ContainsAny(p.Label[:1], "0123456789")
}

// curve returns latency against log10(1/(1-p)), as far as the sample size allows. Without a histogram, it uses
// the stored percentiles.
func (l Latency) curve() (points plotter.XYs) {
	h, err := hdrhistogram.Decode([]byte(l.Histogram))
	if err != nil || h.TotalCount() == 0 {
		for _, at := range []struct{ p, ms float64 }{{50, l.P50}, {90, l.P90}, {99, l.P99}, {99.9, l.P999}, {99.99, l.P9999}} {
			if at.ms > 0 {
				points = append(points, plotter.XY{X: -math.Log10(1 - at.p/100), Y: at.ms})
			}
		}
		return points
	}

	end := math.Min(math.Log10(float64(h.TotalCount())), farthest)
	for x := nearest; ; x += 1.0 / perDecade {
		x = math.Min(x, end)
		ms := float64(h.ValueAtQuantile(100*(1-math.Pow(10, -x)))) / 1000
		points = append(points, plotter.XY{X: x, Y: math.Max(ms, minLatency)})
		if x >= end {
			return points
		}
	}
}

// percentTicks marks 50 %, 90 %, 99 % and so on. We take the logarithms ourselves because package plot puts
// label padding in the wrong position on a log scale.
func percentTicks() plot.ConstantTicks {
	ticks := plot.ConstantTicks{{Value: math.Log10(2), Label: "50 %"}, {Value: 1, Label: "90 %"}}
	for x := 2; x <= farthest; x++ {
		name := "99"
		if x > 2 {
			name += "." + strings.Repeat("9", x-2)
		}
		ticks = append(ticks, plot.Tick{Value: float64(x), Label: fmt.Sprintf("%s %%", name)})
	}
	return ticks
}

// lengthOf returns len(rows) as a vg.Length.
func lengthOf[T any](rows []T) vg.Length { return vg.Length(len(rows)) }

// peerGroups groups results by scenario, keeping only the scenarios in which a peer was measured.
func peerGroups(results []*Result) (groups []group) {
	for _, res := range results {
		if res.Point != nil {
			continue
		}
		at := slices.IndexFunc(groups, func(g group) bool { return g.scenario == res.Scenario })
		if at < 0 {
			at = len(groups)
			groups = append(groups, group{scenario: res.Scenario})
		}
		groups[at].results = append(groups[at].results, res)
	}
	return slices.DeleteFunc(groups, func(g group) bool { return slices.Equal(g.systems(), []string{tollgate}) })
}

// drawPeers draws bar charts that compare the systems in each scenario.
func (r *Run) drawPeers() (drawings []drawing) {
	for _, g := range peerGroups(r.drawable()) {
		names := make([]string, len(g.results))
		for i, res := range g.results {
			names[i] = res.System
		}
		ours := slices.Index(names, tollgate)

		panels := []*plot.Plot{
			bars(names, ours, "Throughput", "req/s", g.each(requestsPerSecond.medianOf)),
			bars(nil, ours, "CPU time", "µs per request", g.each(cpuPerRequest.medianOf)),
			bars(nil, ours, "p99 latency", "ms", g.each(tailLatency.medianOf)),
		}
		if slices.ContainsFunc(g.results, func(res *Result) bool { return res.Exactness != nil }) {
			panels = append(panels, bars(nil, ours, "Over the limit", "units", g.each(func(res *Result) float64 {
				if res.Exactness == nil {
					return math.NaN()
				}
				return float64(res.Exactness.Over)
			})))
		}

		drawings = append(drawings, drawing{
			name:   "peers-" + g.scenario,
			title:  "Scenario " + g.scenario + ": systems compared in one run on one machine, medians of slices",
			width:  240 + 150*lengthOf(panels),
			height: 110 + 30*lengthOf(names),
			draw:   func(c draw.Canvas) { drawPanels(c, [][]*plot.Plot{panels}) },
		})
	}
	return drawings
}

// each calls the value function for every result and returns the values.
func (g group) each(value func(*Result) float64) []float64 {
	values := make([]float64, len(g.results))
	for i, res := range g.results {
		values[i] = value(res)
	}
	return values
}

// bars draws a labeled horizontal bar per value, from top to bottom, with "-" for missing values. Any names
// appear on the left. The "ours" argument is the index of the bar to highlight.
func bars(names []string, ours int, title, unit string, values []float64) *plot.Plot {
	p := newPlot(title, unit, "")
	grid := newGrid()
	grid.Horizontal.Color = nil // horizontal lines would cross the labels
	p.Add(grid)

	ticks := make(plot.ConstantTicks, len(values))
	top := 0.0
	style := textStyle(8.5, black)
	style.YAlign = draw.YCenter
	for i, v := range values {
		y := float64(len(values) - 1 - i)
		ticks[i].Value = y
		ticks[i].Label = " " // an empty label would make it a minor tick
		if names != nil {
			ticks[i].Label = names[i]
		}

		label := plotter.Labels{
			XYs:       plotter.XYs{{Y: y}},
			Labels:    []string{digits(v)},
			TextStyle: []text.Style{style},
			Offset:    vg.Point{X: 4},
		}
		if !math.IsNaN(v) && !math.IsInf(v, 0) {
			top = max(top, v)
			label.XYs[0].X = v
			bar := &plotter.BarChart{Values: plotter.Values{v}, Width: 15, XMin: y, Horizontal: true, Color: palette[4]}
			if i == ours {
				bar.Color = palette[0]
			}
			p.Add(bar)
		}
		p.Add(&label)
	}

	p.Y.Tick.Marker = ticks
	p.Y.Tick.Length = 0
	p.Y.Min = -0.6
	p.Y.Max = float64(len(values)) - 0.4
	p.X.Tick.Marker = evenTicks(top, 2)
	p.X.Min = 0
	p.X.Max = 1.05 * top
	if top == 0 {
		p.X.Max = 1
	}
	return p
}

// eventful lists the scenarios that trigger an event during the load.
var eventful = []string{"failover", "tail-failover", "deploy"}

// drawTime plots a time series for each scenario that has an event.
func (r *Run) drawTime() (drawings []drawing) {
	for _, res := range r.drawable() {
		if !slices.Contains(eventful, res.Scenario) || res.System != tollgate || res.Point != nil || len(res.Slices) < 2 {
			continue
		}

		panels := []*plot.Plot{
			res.timeline("Throughput", "req/s", requestsPerSecond),
			res.timeline("Median latency", "ms", medianLatency),
			res.timeline("p99 latency", "ms", tailLatency),
		}
		panels = slices.DeleteFunc(panels, func(p *plot.Plot) bool { return p == nil })
		if len(panels) == 0 {
			continue
		}

		drawings = append(drawings, drawing{
			name: "time-" + res.Scenario,
			title: fmt.Sprintf("Scenario %s over time (%s), one point per slice of %.3g s",
				res.Scenario, res.Load, res.Slices[0].Seconds),
			width:  780,
			height: 250,
			draw:   func(c draw.Canvas) { drawPanels(c, [][]*plot.Plot{panels}) },
		})
	}
	return drawings
}

// timeline plots a metric at the midpoint of each slice. It returns nil if no slice has the metric.
func (r *Result) timeline(title, unit string, f figure) *plot.Plot {
	p := newPlot(title, "seconds since measurement started", unit)
	p.Add(newGrid())

	var pts points
	at := 0.0
	for _, s := range r.Slices {
		if v := singleValue(f.value(s)); v.known() {
			pts.XYs = append(pts.XYs, plotter.XY{X: at + s.Seconds/2, Y: v.median})
			pts.YErrors = append(pts.YErrors, struct{ Low, High float64 }{})
		}
		at += s.Seconds
	}
	drawn := addLine(p, pts, 0)
	if !drawn {
		return nil
	}

	fromZero(&p.Y)
	p.X.Tick.Marker = evenTicks(at, 5)
	p.X.Min = 0
	p.X.Max = at
	return p
}
