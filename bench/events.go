package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/bench/rig"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// deployInterval is the time between the starts of consecutive deploys under load.
const deployInterval = 100 * time.Millisecond

// incident is the outcome of an event triggered during a load.
type incident struct {
	notes []string
	err   error
	// deaths lists the killed leaders in order.
	deaths []rig.Death
}

// triggerEvent triggers the setup's event while a load of the given duration runs. The "over" channel is closed when
// the load ends.
func (p *point) triggerEvent(
	ctx context.Context, c *rig.Cluster, origin string, whole time.Duration, over <-chan struct{},
) incident {
	switch p.During {
	case KillLeader:
		return killLeader(ctx, c, whole)
	case KillLeaders:
		return killLeaders(ctx, c, whole)
	case Deploy:
		return p.redeploy(ctx, c, origin, over)
	}
	return incident{}
}

// redeploy keeps deploying new revisions of the first API.
func (p *point) redeploy(ctx context.Context, c *rig.Cluster, origin string, over <-chan struct{}) incident {
	var in incident
	key := p.keys()[0]
	var took []time.Duration

	next := time.NewTicker(deployInterval)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			in.err = ctx.Err()
			return in
		case <-over:
			if len(took) > 0 {
				slices.Sort(took)
				in.notes = append(in.notes, fmt.Sprintf("%d deploys under load took %.1f ms at the median, %.1f ms at most",
					len(took), millis(took[len(took)/2]), millis(took[len(took)-1])))
			}
			return in
		case <-next.C:
		}

		doc, err := p.document(key, origin, len(took)+2)
		if err != nil {
			in.err = err
			return in
		}

		began := time.Now()
		in.err = c.Put(ctx, rig.API{Key: key, Document: doc})
		if in.err != nil {
			return in
		}
		took = append(took, time.Since(began))
	}
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// watch samples the nodes' metrics during a load. Everything except CPU time is read in the background, so that
// the load is not delayed.
type watch struct {
	ctx     context.Context // the load's context
	cluster *rig.Cluster
	slices  int
	// faulty means that a node may be down when the load ends, so the final sample is taken later.
	faulty bool
	wg     sync.WaitGroup // tracks background reads

	cpu           []float64 // one sample per slice boundary
	noCPUTime     bool      // the OS does not report CPU time
	before, after rig.Figures

	mu  sync.Mutex
	err error // the first error
}

// onSlice implements load.Plan.OnSlice.
func (w *watch) onSlice(i int) {
	used, err := w.cluster.CPU()
	if errors.Is(err, process.ErrNoProc) {
		w.noCPUTime = true
		err = nil
	}
	w.cpu = append(w.cpu, used)
	w.failed(err)

	switch {
	case i == 0:
		w.read(&w.before)
	case i == w.slices && !w.faulty:
		w.read(&w.after)
	}
}

// read samples the nodes' metrics into f in the background.
func (w *watch) read(f *rig.Figures) {
	w.wg.Go(func() {
		figures, err := w.cluster.Figures(w.ctx)
		w.failed(err)
		*f = figures
	})
}

func (w *watch) failed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
	}
}

// fill adds the nodes' resource usage to r, whose slices must already be set.
func (w *watch) fill(r *report.Result) {
	if w.noCPUTime {
		r.Notes = append(r.Notes, "CPU time, memory and disk bytes are unknown: they are read from /proc, which requires Linux")
	} else {
		for i := range r.Slices {
			r.Slices[i].CPUSeconds = max(0, w.cpu[i+1]-w.cpu[i]) // rounding can make the difference negative
		}
	}

	activity := w.after.Since(w.before)
	nodes, nonvoters := w.cluster.Size()
	r.Cluster = &report.Cluster{
		Nodes:      nodes,
		Nonvoters:  nonvoters,
		LogEntries: activity.LogEntries,
		DiskBytes:  activity.DiskBytes,
		Decisions:  activity.Decisions,
		PeakMemory: activity.PeakMemory,
	}
}

// fill copies the outcome of a load into r.
func fill(r *report.Result, out *load.Outcome) {
	r.Slices = out.Slices
	r.Counts = out.Counts
	r.Latency = load.Summarize(out.Latency)
	if out.Lateness != nil {
		late := load.Summarize(out.Lateness)
		r.Lateness = &late
	}
}

// console reports progress by printing one line per result. On a terminal it also shows a status line, which is
// updated every second.
type console struct {
	w        io.Writer
	terminal bool
}

// clearLine is the terminal sequence that returns to the start of the line and erases it.
const clearLine = "\r\x1b[K"

// maxStatusWidth is a line length that fits any terminal.
const maxStatusWidth = 79

// line prints a permanent line.
func (c console) line(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if c.terminal {
		text = clearLine + text
	}
	fmt.Fprintln(c.w, text) // progress output is best effort
}

// status overwrites the status line.
func (c console) status(text string) {
	if !c.terminal {
		return
	}
	if r := []rune(text); len(r) > maxStatusWidth {
		text = string(r[:maxStatusWidth])
	}
	fmt.Fprint(c.w, clearLine+text)
}

// progress returns a callback that shows a running load in the status line.
func (c console) progress(name string) func(load.Progress) {
	return func(p load.Progress) {
		text := fmt.Sprintf("%s  %s of %s  %.0f req/s  p99 %.2f ms",
			name, seconds(p.Elapsed), seconds(p.Whole), float64(p.Requests)/p.Seconds, millis(p.P99))
		if p.Warming {
			text += "  warming up"
		}
		if p.Failed > 0 {
			text += fmt.Sprintf("  %d FAILED", p.Failed)
		}
		c.status(text)
	}
}

// result prints the summary line for r, prefixed with its number in the run.
func (c console) result(number string, r *report.Result) {
	requests := uint64(0)
	span := 0.0
	for _, s := range r.Slices {
		requests += s.Requests
		span += s.Seconds
	}

	text := fmt.Sprintf("%s  %-28s", number, r.Name())
	if span > 0 {
		text += fmt.Sprintf("  %8.0f req/s  p99 %.2f ms", float64(requests)/span, r.Latency.P99)
	}
	for _, why := range r.Failed {
		text += "\n    FAILED: " + strings.ReplaceAll(why, "\n", "\n    ")
	}
	c.line("%s", text)
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.0f s", d.Seconds()) }
