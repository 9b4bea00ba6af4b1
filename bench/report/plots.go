package report

import (
	"errors"
	"fmt"
	"image/color"
	"math"
	"os"
	"path/filepath"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgimg"
	"gonum.org/v1/plot/vg/vgsvg"
)

// pngDPI renders a 720-point plot at 1,200 pixels.
const pngDPI = 120

// drawing is one image.
type drawing struct {
	name, title   string // file name without extension, and heading
	width, height vg.Length
	draw          func(draw.Canvas) // draws the area below the heading
}

// Plots writes each plot to dir as PNG and SVG, creating dir if necessary, and returns the file paths. It skips
// failed and unmeasured results, and plots that would be empty. The files are named as follows:
//
//	latency   latency by percentile for the main scenarios
//	growth-S  scenario S along its axis
//	peers-S   scenario S compared across systems
//	time-S    scenario S over time, if it has an event
//	log       log entries and disk bytes per request
func (r *Run) Plots(dir string) ([]string, error) { return r.plots(dir, pngDPI) }

func (r *Run) plots(dir string, dpi int) ([]string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}

	var drawings []drawing
	drawings = append(drawings, r.drawLatency()...)
	drawings = append(drawings, r.drawGrowth()...)
	drawings = append(drawings, r.drawPeers()...)
	drawings = append(drawings, r.drawTime()...)
	drawings = append(drawings, r.drawLog()...)

	var paths []string
	for _, d := range drawings {
		for _, format := range []struct {
			ending string
			canvas vg.CanvasWriterTo
		}{
			{".png", vgimg.PngCanvas{Canvas: vgimg.NewWith(vgimg.UseWH(d.width, d.height), vgimg.UseDPI(dpi))}},
			{".svg", vgsvg.New(d.width, d.height)},
		} {
			r.drawFramed(draw.New(format.canvas), d)
			path := filepath.Join(dir, d.name+format.ending)
			if err := writeCanvas(path, format.canvas); err != nil {
				return paths, fmt.Errorf("plot %s: %w", d.name, err)
			}
			paths = append(paths, path)
		}
	}
	return paths, nil
}

func writeCanvas(path string, canvas vg.CanvasWriterTo) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = canvas.WriteTo(f)
	return errors.Join(err, f.Close())
}

// drawFramed draws d with its title and a footer that identifies the run.
func (r *Run) drawFramed(c draw.Canvas, d drawing) {
	c.SetColor(white)
	c.Fill(c.Rectangle.Path())
	c = draw.Crop(c, margin, -margin, margin, -margin)

	title := textStyle(13, black)
	foot := textStyle(7.5, gray)
	title.YAlign = draw.YTop
	c.FillText(title, vg.Point{X: c.Min.X, Y: c.Max.Y}, d.title)
	c.FillText(foot, c.Min, fmt.Sprintf("%s, commit %s; %s",
		r.Began.UTC().Format(timeLayout), shortCommit(r.Commit), r.Machine))
	d.draw(draw.Crop(c, 0, 0, 18, -26))
}

// drawable returns the results that passed and have measurements.
func (r *Run) drawable() (results []*Result) {
	for i := range r.Results {
		if res := &r.Results[i]; len(res.Failed) == 0 && requestsPerSecond.over(res.Slices).known() {
			results = append(results, res)
		}
	}
	return results
}

const (
	margin = vg.Length(12)
	// minLatency is the minimum of a logarithmic latency axis, in ms. It equals the histogram resolution.
	minLatency = 0.001
)

var (
	white = color.Gray{Y: 255}
	black = color.Gray{Y: 20}
	gray  = color.Gray{Y: 110}
	light = color.Gray{Y: 225}

	// palette is the colorblind-safe Okabe-Ito palette, without yellow.
	palette = []color.Color{
		color.RGBA{R: 0, G: 114, B: 178, A: 255},
		color.RGBA{R: 213, G: 94, B: 0, A: 255},
		color.RGBA{R: 0, G: 158, B: 115, A: 255},
		color.RGBA{R: 204, G: 121, B: 167, A: 255},
		color.RGBA{R: 86, G: 180, B: 233, A: 255},
		color.RGBA{R: 230, G: 159, B: 0, A: 255},
		color.RGBA{R: 70, G: 70, B: 70, A: 255},
	}
	// dashes distinguish lines once the palette is exhausted.
	dashes = [][]vg.Length{nil, {6, 3}, {2, 2}}
)

func textStyle(size vg.Length, c color.Color) text.Style {
	return text.Style{
		Color:   c,
		Font:    font.From(font.Font{Typeface: "Liberation", Variant: "Sans"}, size),
		Handler: plot.DefaultTextHandler,
	}
}

// newPlot returns an empty panel in the common style.
func newPlot(title, x, y string) *plot.Plot {
	p := plot.New()
	p.Title.Text = title
	p.X.Label.Text = x
	p.Y.Label.Text = y
	p.Title.TextStyle = restyle(p.Title.TextStyle, 10.5, black)
	p.Title.Padding = 6

	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle = restyle(axis.Label.TextStyle, 9, black)
		axis.Label.Padding = 3
		axis.Tick.Label = restyle(axis.Tick.Label, 8.5, black)
		axis.Tick.Length = 4
		axis.Padding = 0
		axis.LineStyle.Color = gray
		axis.Tick.LineStyle.Color = gray
	}
	return p
}

// newGrid returns a light background grid.
func newGrid() *plotter.Grid {
	grid := plotter.NewGrid()
	grid.Vertical.Color = light
	grid.Horizontal.Color = light
	return grid
}

// restyle changes a style's size and color but keeps its alignment.
func restyle(old text.Style, size vg.Length, c color.Color) text.Style {
	s := textStyle(size, c)
	s.XAlign = old.XAlign
	s.YAlign = old.YAlign
	return s
}

// fromZero extends an axis from 0 to a tick above its maximum, so that adjacent panels line up.
func fromZero(a *plot.Axis) {
	ticks := evenTicks(a.Max*1.04, 4)
	a.Min = 0
	a.Max = ticks[len(ticks)-1].Value
	a.Tick.Marker = ticks
}

// evenTicks returns ticks from 0 to at least top, in about n round steps.
func evenTicks(top float64, n int) plot.ConstantTicks {
	if !(top > 0) || math.IsInf(top, 0) {
		top = 1
	}

	decade := math.Pow10(int(math.Floor(math.Log10(top / float64(n)))))
	step := 10 * decade
	for _, m := range []float64{1, 2, 2.5, 5} {
		if m*decade*float64(n) >= top*0.999 {
			step = m * decade
			break
		}
	}

	var ticks plot.ConstantTicks
	for i := 0; ; i++ {
		v := float64(i) * step
		ticks = append(ticks, plot.Tick{Value: v, Label: plain(v)})
		if v >= top*0.999 {
			return ticks
		}
	}
}

// lineStyle returns the style for line i.
func lineStyle(i int) draw.LineStyle {
	return draw.LineStyle{
		Color:  palette[i%len(palette)],
		Width:  1.6,
		Dashes: dashes[i/len(palette)%len(dashes)],
	}
}

// logTicks labels the powers of ten. If the range is short, it also labels 2 and 5 times each power.
type logTicks struct{}

// Ticks implements plot.Ticker.
func (logTicks) Ticks(low, high float64) (ticks []plot.Tick) {
	first := math.Floor(math.Log10(low))
	last := math.Ceil(math.Log10(high))
	for e := first; e <= last; e++ {
		for m := 1; m <= 9; m++ {
			t := plot.Tick{Value: float64(m) * math.Pow(10, e)}
			shortRange := last-first <= 3
			if m == 1 || (shortRange && (m == 2 || m == 5)) {
				t.Label = plain(t.Value)
			}
			if t.Value >= low*0.999 && t.Value <= high*1.001 {
				ticks = append(ticks, t)
			}
		}
	}
	return ticks
}

// drawPanels draws a grid of panels with aligned axes, skipping nil entries.
func drawPanels(c draw.Canvas, panels [][]*plot.Plot) {
	tiles := draw.Tiles{Rows: len(panels), Cols: len(panels[0]), PadX: 22, PadY: 18}
	for y, row := range plot.Align(panels, tiles, c) {
		for x, at := range row {
			if panels[y][x] != nil {
				panels[y][x].Draw(at)
			}
		}
	}
}

// legend is a legend drawn beside the plot rather than over it.
type legend struct{ plot.Legend }

func newLegend() *legend {
	l := legend{plot.NewLegend()}
	l.TextStyle = restyle(l.TextStyle, 9, black)
	l.Top = true
	l.Left = true
	l.Padding = 4
	l.ThumbnailWidth = 24
	l.YPosition = draw.PosCenter
	return &l
}

// draw draws the legend on the right and returns the remaining canvas.
func (l *legend) draw(c draw.Canvas) draw.Canvas {
	box := l.Rectangle(c)
	width := box.Size().X + 16
	l.Draw(draw.Crop(c, c.Size().X-width+8, 0, 0, 0))
	return draw.Crop(c, 0, -width, 0, 0)
}

// drawLog plots log entries and disk writes for the main scenarios.
func (r *Run) drawLog() []drawing {
	var names []string
	var g group
	for _, res := range r.drawable() {
		if res.System == tollgate && res.inOverview() && res.Cluster != nil {
			names = append(names, res.Name())
			g.results = append(g.results, res)
		}
	}
	if len(names) == 0 {
		return nil
	}

	panels := []*plot.Plot{
		bars(names, -1, "Log entries", "entries/s", g.each(func(res *Result) float64 { return res.logRate().median })),
		bars(nil, -1, "Log entries relative to requests", "entries per 1,000 requests", g.each(func(res *Result) float64 {
			return 1000 * res.perRequest(res.Cluster.LogEntries)
		})),
		bars(nil, -1, "Written to disk, all nodes", "bytes per request", g.each(func(res *Result) float64 {
			return res.diskPerRequest().median
		})),
	}

	return []drawing{{
		name: "log", title: "Writes in the main scenarios",
		width: 720, height: 110 + 24*lengthOf(names),
		draw: func(c draw.Canvas) { drawPanels(c, [][]*plot.Plot{panels}) },
	}}
}
