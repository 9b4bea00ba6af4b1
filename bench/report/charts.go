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

// group is the results of a scenario at several amounts of what it varies.
type group struct {
	scenario, axis string
	results        []*Result
}

// growth groups those of the results that are at an amount of something.
func growth(results []*Result) (groups []group) {
	for _, res := range results {
		if res.main() {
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

// systems lists who was measured, in the order of the results.
func (g group) systems() (names []string) {
	for _, res := range g.results {
		if !slices.Contains(names, res.System) {
			names = append(names, res.System)
		}
	}
	return names
}

// axisUnits are what an axis counts, where its name does not say it.
var axisUnits = map[string]string{
	"rate":    "calls offered a second",
	"payload": "payload, there and back",
	"limit":   "limit, calls a window",
}

// drawGrowth draws each group: throughput, CPU time and latency, and what was
// written where the nodes tell.
func (r *Run) drawGrowth() (drawings []drawing) {
	for _, g := range growth(r.drawable()) {
		if len(g.results) < 2 {
			continue // no growth to be seen
		}
		x := newGrowthAxis(g)
		rows := [][]*plot.Plot{{
			x.panel(g, "Throughput", "calls/s", func(res *Result) spread { return requestsPerSecond.over(res.Slices) }),
			x.panel(g, "CPU time of the gateway", "µs a call", func(res *Result) spread { return cpuPerRequest.over(res.Slices) }),
		}, {
			x.panel(g, "Latency at the median", "ms", func(res *Result) spread { return medianLatency.over(res.Slices) }),
			x.panel(g, "Latency at p99", "ms", func(res *Result) spread { return tailLatency.over(res.Slices) }),
		}}
		if slices.ContainsFunc(g.results, func(res *Result) bool { return res.Cluster != nil }) {
			rows = append(rows, []*plot.Plot{
				x.panel(g, "Log entries", "entries/s", func(res *Result) spread { return res.logRate() }),
				x.panel(g, "Written to disk, all nodes", "bytes a call", func(res *Result) spread { return res.diskPerRequest() }),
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
			name: "growth-" + g.scenario, title: "Scenario " + g.scenario + ": medians of slices, bars from the lowest to the highest",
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

// one is a spread of a single value, none if it is no number.
func one(v float64) spread {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return spread{median: math.NaN()}
	}
	return spread{values: []float64{v}, median: v}
}

// logRate is the log entries a second, diskPerRequest the bytes that all nodes
// wrote a call.
func (r *Result) logRate() spread {
	if r.Cluster == nil {
		return one(math.NaN())
	}
	return one(r.Cluster.LogEntries / r.seconds())
}

func (r *Result) diskPerRequest() spread {
	if r.Cluster == nil {
		return one(math.NaN())
	}
	return one(r.perRequest(r.Cluster.DiskBytes))
}

// growthAxis lays out what a group varies: by value, logarithmic where the
// values span more than a decade, or side by side where labels stand for
// values or one of them is 0.
type growthAxis struct {
	title  string
	log    bool
	ranked []string // labels of places 0 and so on; nil if it goes by value
	ticks  plot.ConstantTicks
}

func newGrowthAxis(g group) growthAxis {
	a := growthAxis{title: g.axis}
	if unit := axisUnits[g.axis]; unit != "" {
		a.title = unit
	}
	low, high, labelled := math.Inf(1), 0.0, false
	var values []float64
	for _, res := range g.results {
		v := res.Point.Value
		low, high = min(low, v), max(high, v)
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

// tick is the point on its axis.
func (p *Point) tick() string {
	if p.Label != "" {
		return p.Label
	}
	return plain(p.Value)
}

// at is where a point is on the axis.
func (a growthAxis) at(p *Point) float64 {
	if a.ranked != nil {
		return float64(slices.Index(a.ranked, p.tick()))
	}
	if a.log {
		return math.Log10(p.Value) // as percentTicks says, with no scale of plot's
	}
	return p.Value
}

// points are what a line with bars is drawn from.
type points struct {
	plotter.XYs
	plotter.YErrors
}

// panel draws one value of the group's results, a line for each system; nil if
// no result has it.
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
	first, last := math.Inf(1), math.Inf(-1)
	for _, t := range a.ticks {
		first, last = min(first, t.Value), max(last, t.Value)
	}
	room := max(last-first, 1e-9) / 12
	p.X.Min, p.X.Max = first-room, last+room
	return p
}

// addLine adds points, in the order of the axis, joined by a line, with bars.
// It reports whether there are any.
func addLine(p *plot.Plot, pts points, i int) bool {
	if len(pts.XYs) == 0 {
		return false
	}
	line, dots, err := plotter.NewLinePoints(pts.XYs)
	if err != nil {
		return false // a value that is no number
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
	// nearest and farthest bound the percentile axis, log10(1/(1-p)): from 20 %
	// of the calls to all but one in a million.
	nearest, farthest = 0.0969, 6
	// perDecade is how many points a curve has from 90 % to 99 %, and so on.
	perDecade = 24
)

// drawLatency draws latency by percentile, as HdrHistogram's own plots do: the
// axis is 1/(1-p), logarithmic, so that the tail has as much room as the rest.
func (r *Run) drawLatency() []drawing {
	p := newPlot("", "share of the calls that were as fast or faster", "latency, ms")
	p.Add(newGrid())
	p.Y.Scale = plot.LogScale{}
	p.X.Tick.Marker, p.Y.Tick.Marker = percentTicks(), logTicks{}
	names := newLegend()
	n := 0
	for _, res := range r.drawable() {
		if res.System != tollgate || !res.main() {
			continue
		}
		curve := res.Latency.curve()
		if len(curve) < 2 {
			continue
		}
		line, err := plotter.NewLine(curve)
		if err != nil {
			continue // a value that is no number, which no histogram has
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
	p.Y.Min = math.Max(p.Y.Min/1.2, bottomless)
	p.Y.Max *= 1.2
	return []drawing{{
		name: "latency", title: "Latency by percentile", width: 760, height: 420,
		draw: func(c draw.Canvas) { drawPanels(names.draw(c), [][]*plot.Plot{{p}}) },
	}}
}

// main tells whether a result stands for its scenario in overviews: not if it
// is one of several amounts of something.
func (r *Result) main() bool { return r.Point == nil || !r.Point.amount() }

// amount tells whether the point is an amount, such as 64 connections, 3+2
// nodes or 1MiB, and not a kind, such as the authentication hmac.
func (p *Point) amount() bool {
	return p.Label == "" || strings.ContainsAny(p.Label[:1], "0123456789")
}

// curve is the latency by log10(1/(1-p)), as far as there were calls for it. Without
// the histogram it goes through the percentiles that are known.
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
		points = append(points, plotter.XY{X: x, Y: math.Max(ms, bottomless)})
		if x >= end {
			return points
		}
	}
}

// percentTicks mark 50 %, 90 %, 99 % and so on. The axis has logarithms for
// values: plot leaves room for the label of a logarithmic scale at the wrong
// place.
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

// lengthOf counts rows, for sums with lengths.
func lengthOf[T any](rows []T) vg.Length { return vg.Length(len(rows)) }

// besides groups those of the results that are of scenarios which others did,
// we as well or not.
func besides(results []*Result) (groups []group) {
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

// drawPeers draws what several systems did in the same scenario, as bars.
func (r *Run) drawPeers() (drawings []drawing) {
	for _, g := range besides(r.drawable()) {
		names := make([]string, len(g.results))
		for i, res := range g.results {
			names[i] = res.System
		}
		ours := slices.Index(names, tollgate)
		panels := []*plot.Plot{
			bars(names, ours, "Throughput", "calls/s", g.each(func(res *Result) float64 { return requestsPerSecond.over(res.Slices).median })),
			bars(nil, ours, "CPU time", "µs a call", g.each(func(res *Result) float64 { return cpuPerRequest.over(res.Slices).median })),
			bars(nil, ours, "Latency at p99", "ms", g.each(func(res *Result) float64 { return tailLatency.over(res.Slices).median })),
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
			name: "peers-" + g.scenario, title: "Scenario " + g.scenario + " by several, in the same run on the same machine: medians of slices",
			width: 240 + 150*lengthOf(panels), height: 110 + 30*lengthOf(names),
			draw: func(c draw.Canvas) { drawPanels(c, [][]*plot.Plot{panels}) },
		})
	}
	return drawings
}

// each is a value of every result.
func (g group) each(value func(*Result) float64) []float64 {
	values := make([]float64, len(g.results))
	for i, res := range g.results {
		values[i] = value(res)
	}
	return values
}

// bars draws a bar for each value, the first one on top, with the number at its
// end; "-" is where there is none. Names, if not nil, are to the left. The bar
// number ours, if there is one, is set off.
func bars(names []string, ours int, title, unit string, values []float64) *plot.Plot {
	p := newPlot(title, unit, "")
	grid := newGrid()
	grid.Horizontal.Color = nil // names are not values, and the numbers stay legible
	p.Add(grid)
	ticks := make(plot.ConstantTicks, len(values))
	top := 0.0
	style := textStyle(8.5, black)
	style.YAlign = draw.YCenter
	for i, v := range values {
		y := float64(len(values) - 1 - i)
		ticks[i].Value = y
		ticks[i].Label = " " // a tick with no text at all is a minor one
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
	p.Y.Tick.Marker, p.Y.Tick.Length = ticks, 0
	p.Y.Min, p.Y.Max = -0.6, float64(len(values))-0.4
	p.X.Tick.Marker = evenTicks(top, 2)
	p.X.Min, p.X.Max = 0, 1.05*top
	if top == 0 {
		p.X.Max = 1
	}
	return p
}

// eventful are the scenarios in which something happens during the load.
var eventful = []string{"failover", "deploy"}

// drawTime draws the slices of results in which something happens, one after
// the other.
func (r *Run) drawTime() (drawings []drawing) {
	for _, res := range r.drawable() {
		if !slices.Contains(eventful, res.Scenario) || res.System != tollgate || res.Point != nil || len(res.Slices) < 2 {
			continue
		}
		panels := []*plot.Plot{
			res.timeline("Throughput", "calls/s", requestsPerSecond),
			res.timeline("Latency at the median", "ms", medianLatency),
			res.timeline("Latency at p99", "ms", tailLatency),
		}
		panels = slices.DeleteFunc(panels, func(p *plot.Plot) bool { return p == nil })
		if len(panels) == 0 {
			continue
		}
		drawings = append(drawings, drawing{
			name: "time-" + res.Scenario, title: fmt.Sprintf("Scenario %s over time (%s), a point each slice of %.3g s", res.Scenario, res.Load, res.Slices[0].Seconds),
			width: 780, height: 250,
			draw: func(c draw.Canvas) { drawPanels(c, [][]*plot.Plot{panels}) },
		})
	}
	return drawings
}

// timeline draws a figure by slice, each in the middle of its stretch of time;
// nil if no slice has it.
func (r *Result) timeline(title, unit string, f figure) *plot.Plot {
	p := newPlot(title, "seconds since the figures began", unit)
	p.Add(newGrid())
	var pts points
	at := 0.0
	for _, s := range r.Slices {
		if v := one(f.of(s)); v.known() {
			pts.XYs = append(pts.XYs, plotter.XY{X: at + s.Seconds/2, Y: v.median})
			pts.YErrors = append(pts.YErrors, struct{ Low, High float64 }{})
		}
		at += s.Seconds
	}
	if !addLine(p, pts, 0) {
		return nil
	}
	fromZero(&p.Y)
	p.X.Tick.Marker = evenTicks(at, 5)
	p.X.Min, p.X.Max = 0, at
	return p
}
