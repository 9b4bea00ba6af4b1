package ledger

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/tollgate/tollgate/store/quota"
)

// scaleBase holds the defaults for all simulations: a local network and production lease settings.
var scaleBase = scaleSpec{
	delay: 200 * time.Microsecond, lease: quota.DefaultLeaseMillis * time.Millisecond, long: quota.DefaultLongLeaseMillis * time.Millisecond,
	rate: 300_000, skew: 1.1,
	warmup: 3 * time.Second, measured: time.Second, endings: 3, endingRate: 10_000, seed: 1,
}

// scaleSpecs returns the simulations of BenchmarkScale. They vary the number of nodes and counters, lease
// duration, load, network latency, and the skew across counters.
func scaleSpecs() (specs []scaleSpec) {
	group := ""
	add := func(nodes, counters int, change func(*scaleSpec)) {
		s := scaleBase
		s.group, s.nodes, s.counters = group, nodes, counters
		change(&s)
		// During the warm-up, the leases find their size and are renewed.
		if s.delay > time.Millisecond {
			s.warmup, s.measured = max(6*time.Second, s.long), 2*time.Second
		}
		specs = append(specs, s)
	}
	group = "Nodes and counters"
	for _, nodes := range []int{3, 10, 50, 200} {
		for _, counters := range []int{1_000, 10_000, 100_000, 1_000_000} {
			add(nodes, counters, func(*scaleSpec) {})
		}
	}
	group = "Short leases only"
	for _, nodes := range []int{10, 50, 200} {
		add(nodes, 100_000, func(s *scaleSpec) { s.long = s.lease })
	}
	group = "Load"
	for _, nodes := range []int{10, 50, 200} {
		for _, rate := range []float64{100_000, 1_000_000} {
			add(nodes, 100_000, func(s *scaleSpec) { s.rate = rate })
		}
	}
	group = "Calls that have no favourites"
	for _, counters := range []int{1_000, 10_000} {
		add(50, counters, func(s *scaleSpec) { s.skew = 0 })
	}
	group = "Far apart"
	for _, delay := range []time.Duration{20 * time.Millisecond, 80 * time.Millisecond} {
		far := func(s *scaleSpec) { s.delay = delay }
		farther := func(s *scaleSpec) { s.delay, s.lease, s.long = delay, 2*time.Second, 10*time.Second }
		for _, leases := range []func(*scaleSpec){far, farther} {
			add(5, 1_000, leases)
			add(5, 100_000, leases)
			add(50, 1_000, leases)
		}
		add(50, 100_000, far)
	}
	add(200, 10_000, func(s *scaleSpec) { s.delay = 20 * time.Millisecond })
	return specs
}

// String returns the name of the simulation in the style of benchmarks.
func (s *scaleSpec) String() string {
	law := "even"
	if s.skew > 0 {
		law = fmt.Sprintf("zipf%g", s.skew)
	}
	return fmt.Sprintf("nodes=%d/counters=%d/delay=%gms/lease=%g-%gms/calls=%.0fk/law=%s",
		s.nodes, s.counters, s.delay.Seconds()*1000, s.lease.Seconds()*1000, s.long.Seconds()*1000, s.rate/1000, law)
}

// TestScale checks that a seed always gives the same result, and that counting is exact with near and distant
// nodes and with windows that end.
func TestScale(t *testing.T) {
	for name, delay := range map[string]time.Duration{"near": scaleBase.delay, "far": 20 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			spec := scaleBase
			spec.nodes, spec.counters, spec.delay, spec.rate, spec.endingRate = 5, 300, delay, 8000, 4000
			spec.warmup, spec.measured = 400*time.Millisecond, 400*time.Millisecond
			f := newFleet(spec)
			x := f.run()
			if again := newFleet(spec).run(); again != x {
				t.Errorf("the same seed gave other figures:\n%+v\n%+v", x, again)
			}
			spec.seed++
			if other := newFleet(spec).run(); other.scaleTally == x.scaleTally {
				t.Error("another seed gave the same requests")
			}
			if x.exactness != (scaleExactness{}) {
				t.Errorf("what went wrong: %+v", x.exactness)
			}
			if !x.finished || x.ends.n != spec.endings {
				t.Errorf("%d of %d windows ended, settled is %t", x.ends.n, spec.endings, x.finished)
			}
			for i, e := range f.windows.ends {
				if n := f.windows.admits[spec.counters+i]; uint64(n) != e.limit {
					t.Errorf("window %d admitted %d requests, its limit is %d", i, n, e.limit)
				}
			}
			if requests := x.local + x.logged; x.local < requests/2 || x.undecided > 0 {
				t.Errorf("of %d requests %d were decided locally, and %d were not decided", requests, x.local, x.undecided)
			}
		})
	}
}

// BenchmarkScale simulates clusters that are larger than this machine. One iteration is a
// simulation of some virtual seconds. All results are in virtual time and depend only on
// the seed, except apply-ns, which is real time.
func BenchmarkScale(b *testing.B) {
	var rows []scaleRow
	for _, spec := range scaleSpecs() {
		b.Run(spec.String(), func(b *testing.B) {
			var x scaleFigures
			var wall scaleWall
			for b.Loop() {
				f := newFleet(spec)
				x = f.run()
				wall = f.scaleWall
			}
			x.report(b, spec.measured)
			rows = append(rows, scaleRow{spec, x})
			b.ReportMetric(float64(wall.perBatch.ValueAtPercentile(50)), "apply-ns/frame")
			b.ReportMetric(float64(wall.perItem.ValueAtPercentile(50)), "apply-ns/item")
			if e := x.exactness; e.over+e.early+e.late > 0 || x.finished && e.miscounted > 0 {
				b.Errorf("a guarantee is broken: %+v", e)
			}
		})
	}
	if *scaleTables != "" {
		writeScale(b, *scaleTables, rows)
	}
}

// report reports the results of the measured time.
func (x *scaleFigures) report(b *testing.B, measured time.Duration) {
	second, entries := measured.Seconds(), float64(max(x.entries, 1))
	requests := float64(max(x.local+x.logged+x.undecided, 1))
	for unit, v := range map[string]float64{
		"local-%": 100 * float64(x.local) / requests, "undecided-%": 100 * float64(x.undecided) / requests,
		"p99-ms": x.requests.p99, "wait-p50-ms": x.waits.p50, "wait-p99-ms": x.waits.p99,
		"round-ms":  float64(x.round) / float64(max(x.responded, 1)) / float64(ms),
		"entries/s": entries / second, "frames/s": float64(x.batches) / second, "again/s": float64(x.retries) / second,
		"reports/s": float64(x.reports) / second, "takes/s": float64(x.takes) / second,
		"asks/s": float64(x.asks) / second, "idle/s": float64(x.idle) / second,
		"in-MB/s": float64(x.in) / second / 1e6, "out-MB/s": float64(x.out) / second / 1e6, "log-MB/s": float64(x.written) / second / 1e6,
		"cores": float64(x.cpu) / float64(measured), "apply-cores": float64(x.applying) / float64(measured),
		"cores-bound-%": 100 * float64(x.byCores) / entries, "wire-bound-%": 100 * float64(x.byWire) / entries,
		"back-ms": x.ends.back, "exhausted-ms": x.ends.exhausted, "known-ms": x.ends.known,
		"tail-p50-ms": x.tail.p50, "tail-p99-ms": x.tail.p99, "tail-max-ms": x.tail.max,
		"ended": float64(x.ends.n), "lost": float64(x.exactness.lost), "unused": float64(x.exactness.unused), "snapshot-MB": float64(x.snapshot) / 1e6,
	} {
		b.ReportMetric(v, unit)
	}
}

var scaleTables = flag.String("tables", "", "file that BenchmarkScale writes its figures to, as the tables of bench/SCALE.md")

// scaleRow is a simulation and its result.
type scaleRow struct {
	spec scaleSpec
	x    scaleFigures
}

// scaleColumn is a column of a table.
type scaleColumn struct {
	name string
	cell func(*scaleRow) string
}

var scaleColumns = []scaleColumn{
	{"nodes", func(r *scaleRow) string { return fmt.Sprint(r.spec.nodes) }},
	{"counters", func(r *scaleRow) string { return formatNumber(float64(r.spec.counters)) }},
	{"way, ms", func(r *scaleRow) string { return formatNumber(r.spec.delay.Seconds() * 1000) }},
	{"leases, s", func(r *scaleRow) string { return fmt.Sprintf("%v–%v", r.spec.lease.Seconds(), r.spec.long.Seconds()) }},
	{"calls/s", func(r *scaleRow) string { return formatNumber(r.spec.rate) }},
	{"local %", func(r *scaleRow) string { return r.percentage(r.x.local) }},
	{"undecided %", func(r *scaleRow) string { return r.percentage(r.x.undecided) }},
	{"waits p50 / p99, ms", func(r *scaleRow) string { return r.x.waits.String() }},
	{"entries/s", func(r *scaleRow) string { return r.perSecond(r.x.entries) }},
	{"frames/s", func(r *scaleRow) string { return r.perSecond(r.x.batches) }},
	{"items/s", func(r *scaleRow) string { return r.perSecond(r.x.takes + r.x.reports) }},
	{"in vain %", func(r *scaleRow) string {
		return fmt.Sprintf("%.0f", 200*float64(min(r.x.asks, r.x.idle))/float64(max(r.x.takes+r.x.reports, 1)))
	}},
	{"leader in / out, MB/s", func(r *scaleRow) string { return r.millionsPerSecond(r.x.in) + " / " + r.millionsPerSecond(r.x.out) }},
	{"log, MB/s", func(r *scaleRow) string { return r.millionsPerSecond(r.x.written) }},
	{"leader cores", func(r *scaleRow) string { return r.cores(r.x.cpu) }},
	{"applying", func(r *scaleRow) string { return r.cores(r.x.applying) }},
	{"leases back, ms", func(r *scaleRow) string { return r.ended(r.x.ends.back) }},
	{"used up, ms", func(r *scaleRow) string { return r.ended(r.x.ends.exhausted) }},
	{"tail p50 / p99, ms", func(r *scaleRow) string { return r.x.tail.String() }},
	{"unused", func(r *scaleRow) string { return fmt.Sprint(r.x.exactness.lost + r.x.exactness.unused) }},
}

// percentage returns n as a percentage of the requests.
func (r *scaleRow) percentage(n uint64) string {
	return fmt.Sprintf("%.1f", 100*float64(n)/float64(max(r.x.local+r.x.logged+r.x.undecided, 1)))
}

// perSecond returns n per measured second. millionsPerSecond returns the same in millions.
func (r *scaleRow) perSecond(n uint64) string {
	return formatNumber(float64(n) / r.spec.measured.Seconds())
}
func (r *scaleRow) millionsPerSecond(n uint64) string {
	return formatNumber(float64(n) / r.spec.measured.Seconds() / 1e6)
}

// cores returns how many cores d ns of work keep busy.
func (r *scaleRow) cores(d int64) string {
	return fmt.Sprintf("%.2f", float64(d)/float64(r.spec.measured))
}

// ended returns a time in ms, provided that all windows that should have ended did.
func (r *scaleRow) ended(d float64) string {
	if r.x.ends.n < r.spec.endings {
		return "-"
	}
	return formatNumber(d)
}

// String returns the waits in ms.
func (w scaleWaits) String() string {
	if w.n == 0 {
		return "-"
	}
	return formatNumber(w.p50) + " / " + formatNumber(w.p99)
}

// formatNumber formats a number with thousands separators and three significant digits, but never shortens its
// integer part.
func formatNumber(v float64) string {
	if v < 1000 {
		return fmt.Sprintf("%.3g", v)
	}
	s := fmt.Sprintf("%.0f", v)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// writeScale writes a table for each group of simulations.
func writeScale(b *testing.B, path string, rows []scaleRow) {
	var s strings.Builder
	for len(rows) > 0 {
		n := 1
		for n < len(rows) && rows[n].spec.group == rows[0].spec.group {
			n++
		}
		writeTable(&s, rows[:n])
		rows = rows[n:]
	}
	if err := os.WriteFile(path, []byte(s.String()), 0o644); err != nil {
		b.Fatal(err)
	}
}

// writeTable writes the table for one group. Values shared by all rows are printed above it.
func writeTable(s *strings.Builder, rows []scaleRow) {
	fmt.Fprintf(s, "### %s\n\n", rows[0].spec.group)
	var same []string
	var columns []scaleColumn
	for _, c := range scaleColumns {
		first := c.cell(&rows[0])
		if slices.ContainsFunc(rows, func(r scaleRow) bool { return c.cell(&r) != first }) {
			columns = append(columns, c)
		} else {
			same = append(same, c.name+": "+first)
		}
	}
	fmt.Fprintf(s, "%s.\n\n", strings.Join(same, "; "))
	for _, c := range columns {
		fmt.Fprintf(s, "| %s ", c.name)
	}
	fmt.Fprintf(s, "|\n|%s\n", strings.Repeat("--:|", len(columns)))
	for i := range rows {
		for _, c := range columns {
			fmt.Fprintf(s, "| %s ", c.cell(&rows[i]))
		}
		s.WriteString("|\n")
	}
	s.WriteString("\n")
}

// scaleTally holds a fleet's counts.
type scaleTally struct {
	// Requests on windows that do not end: admitted from a lease, decided in the log, or timed out.
	local, logged, undecided uint64
	// Batches that the leader received, retries among them, and batches that got a response. round is the total
	// round-trip time, in ns.
	batches, retries, responded uint64
	round                       int64
	// The contents of the sent batches. asks counts reports from nodes without a lease. idle counts reports
	// that return a lease unused since the last report.
	takes, reports, asks, idle uint64
	// Log entries, and how many of them were limited by their own path, by the leader's
	// cores, and by the leader's network.
	entries, byPath, byCores, byWire uint64
	// Bytes received and sent by the leader, and bytes of log entries.
	in, out, written uint64
	// The leader's CPU time, and the part spent applying entries, in ns.
	cpu, applying int64
}

// sent counts the contents of a batch.
func (t *scaleTally) sent(fl *inFlight) {
	t.takes += uint64(len(fl.batch.Takes))
	t.reports += uint64(len(fl.batch.Reports))
	for _, rep := range fl.batch.Reports {
		switch {
		case rep.Window == 0:
			t.asks++
		case rep.Back > 0 && rep.Spent == 0:
			t.idle++
		}
	}
}

// count counts a log entry.
func (t *scaleTally) count(e *scaleEntry) {
	t.entries++
	t.written += uint64(e.bytes)
	t.out += uint64(e.bytesSent())
	t.in += uint64(e.followers) * messageBytes
	t.cpu += e.cpu()
	t.applying += e.applyTime()
	switch path, cores, wire := e.bounds(); {
	case path >= max(cores, wire):
		t.byPath++
	case cores >= wire:
		t.byCores++
	default:
		t.byWire++
	}
}

// scaleFigures is the result of a simulation. All of it is in virtual time, so the same
// seed gives the same result.
type scaleFigures struct {
	// scaleTally covers only the measured period.
	scaleTally
	// These are the wait times of all decided requests, of those that waited, and of those on windows that had
	// begun to drain.
	requests, waits, tail scaleWaits
	ends                  scaleEnds
	exactness             scaleExactness
	// finished is set if all requests completed and all leases were returned in time.
	finished bool
	// snapshot is the size of the state's snapshot while units were leased, in bytes.
	snapshot int
}

// scaleWaits is a distribution of waits, in ms.
type scaleWaits struct {
	n             int64
	p50, p99, max float64
}

func waitsOf(h *hdrhistogram.Histogram) scaleWaits {
	at := func(p float64) float64 { return float64(h.ValueAtPercentile(p)) / 1000 }
	return scaleWaits{h.TotalCount(), at(50), at(99), float64(h.Max()) / 1000}
}

// scaleWall holds the real time spent decoding and applying batches, in ns per batch and per item. Taking the
// median over all entries filters out other load on the machine.
type scaleWall struct{ perBatch, perItem *hdrhistogram.Histogram }

func newScaleWall() scaleWall {
	upTo := time.Second.Nanoseconds()
	return scaleWall{hdrhistogram.New(1, upTo, 3), hdrhistogram.New(1, upTo, 3)}
}

// applied adds the time that an entry took.
func (w *scaleWall) applied(took time.Duration, e *scaleEntry) {
	for h, n := range map[*hdrhistogram.Histogram]int{w.perBatch: len(e.batches), w.perItem: max(e.items, 1)} {
		_ = h.RecordValues(min(took.Nanoseconds()/int64(n), h.HighestTrackableValue()), int64(n))
	}
}

// scaleWindows tracks how many requests each counter's window admits, and how the windows that should end do
// so.
type scaleWindows struct {
	counters uint64   // number of counters whose windows do not end; those that end have higher IDs
	admits   []uint32 // admitted requests per counter
	ends     []scaleWindow
	tail     *hdrhistogram.Histogram
	// early counts requests rejected by counters far from their limit. late counts admitted requests that began
	// after a rejection was returned.
	early, late uint64
}

// scaleWindow is a window that ends. It records when, in ns, the window entered each phase, first rejected a
// request, and was known by all nodes to be exhausted.
type scaleWindow struct {
	limit                       uint64
	draining, strict, exhausted int64
	rejected, heard             int64
	nodesInformed               int
}

// scaleEnds describes how n windows ended. It holds the mean times in ms from the start of draining until the
// leases were returned, the window was exhausted, and the last node knew.
type scaleEnds struct {
	n                      int
	back, exhausted, known float64
}

// scaleExactness counts errors, in units or requests. All must be 0, except that an exhausted window may have
// unused units that were taken for requests that gave up undecided.
type scaleExactness struct {
	// over counts requests admitted beyond a limit. early and late are as in scaleWindows.
	over, early, late uint64
	// lost counts units that the state wrote off, although no node has failed. unused
	// counts the units that exhausted windows did not use.
	lost, unused uint64
	// miscounted counts the counters whose usage differs from what was admitted.
	miscounted uint64
}

// init chooses limits that the windows reach one after the other during the measured time.
func (w *scaleWindows) init(s scaleSpec) {
	w.counters = uint64(s.counters)
	w.admits = make([]uint32, s.counters+s.endings)
	w.tail = waitHistogram()
	for i := range s.endings {
		at := s.warmup.Seconds() + s.measured.Seconds()*float64(i+1)/float64(s.endings+2)
		w.ends = append(w.ends, scaleWindow{limit: uint64(s.endingRate * at)})
	}
}

func (w *scaleWindows) limits() (limits []uint64) {
	for i := range w.ends {
		limits = append(limits, w.ends[i].limit)
	}
	return limits
}

// ending returns the window of a counter that is meant to end, or nil for other counters.
func (w *scaleWindows) ending(id uint64) *scaleWindow {
	if id <= w.counters {
		return nil
	}
	return &w.ends[id-w.counters-1]
}

// ended reports whether all nodes know that all these windows are exhausted.
func (w *scaleWindows) ended() bool {
	for i := range w.ends {
		if w.ends[i].heard == 0 {
			return false
		}
	}
	return true
}

// recordPhases notes that counters have entered a phase.
func (w *scaleWindows) recordPhases(now int64, news []quota.Info) {
	for _, info := range news {
		if e := w.ending(info.ID.Rule); e != nil {
			switch info.Phase {
			case quota.Draining:
				e.draining = now
			case quota.Strict:
				e.strict = now
			case quota.Exhausted:
				e.exhausted = now
			}
		}
	}
}

// recordInformed notes that one more of the nodes has learned of these phases.
func (w *scaleWindows) recordInformed(now int64, news []quota.Info, nodes int) {
	for _, info := range news {
		if e := w.ending(info.ID.Rule); e != nil && info.Phase == quota.Exhausted {
			e.nodesInformed++
			if e.nodesInformed == nodes {
				e.heard = now
			}
		}
	}
}

// admitted records an admitted request that began at begun.
func (w *scaleWindows) admitted(id uint64, begun int64) {
	w.admits[id-1]++
	if e := w.ending(id); e != nil && e.rejected > 0 && begun > e.rejected {
		w.late++
	}
}

// rejected records a rejected request.
func (w *scaleWindows) rejected(now int64, id uint64) {
	switch e := w.ending(id); {
	case e == nil:
		w.early++
	case e.rejected == 0:
		e.rejected = now
	}
}

// waited records how long a request waited. Requests that began after draining started form the tail.
func (w *scaleWindows) waited(now int64, id uint64, begun int64) {
	if e := w.ending(id); e != nil && e.draining > 0 && begun >= e.draining {
		recordDuration(w.tail, now-begun)
	}
}

// means returns the mean times of the windows that have ended.
func (w *scaleWindows) means() (m scaleEnds) {
	for _, e := range w.ends {
		if e.heard == 0 {
			continue
		}
		m.n++
		m.back += float64(e.strict-e.draining) / float64(ms)
		m.exhausted += float64(e.exhausted-e.draining) / float64(ms)
		m.known += float64(e.heard-e.draining) / float64(ms)
	}
	n := float64(max(m.n, 1))
	m.back, m.exhausted, m.known = m.back/n, m.exhausted/n, m.known/n
	return m
}

// check compares the admitted requests with the state. The nodes must already have reported all of them.
func (w *scaleWindows) check(s *quota.State) (x scaleExactness) {
	x.early, x.late = w.early, w.late
	for _, key := range s.Owners() {
		infos, readings := s.Rules(key), s.Readings(key, 0)
		for i, r := range readings {
			admitted := uint64(w.admits[infos[i].ID-1])
			x.over += admitted - min(admitted, r.Max)
			x.lost += r.Lost
			switch {
			case r.Phase == quota.Exhausted:
				x.unused += r.Max - min(r.Max, admitted+r.Lost)
			case r.Used != admitted+r.Lost || r.Leased > 0:
				x.miscounted++
			}
		}
	}
	return x
}

// recordDuration adds a time in ns to a histogram in µs.
func recordDuration(h *hdrhistogram.Histogram, d int64) {
	_ = h.RecordValue(min(d/1000, h.HighestTrackableValue()))
}
