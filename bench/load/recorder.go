package load

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/tollgate/tollgate/bench/report"
)

// recorder counts request outcomes for a group of connections. Connections share recorders because per-slice
// histograms would cost megabytes per connection. There is one recorder per core, which keeps the lock
// uncontended.
type recorder struct {
	mu sync.Mutex
	// latency holds one histogram per slice, allocated on the slice's first response.
	latency  []*hdrhistogram.Histogram
	lateness *hdrhistogram.Histogram // nil for a closed loop
	counts   [Unknown + 1]uint64     // excludes warm-up
	// recent holds the latencies since the last progress report.
	recent *hdrhistogram.Histogram
	failed uint64 // failed or unknown requests, including warm-up
}

// maxRecorders limits the memory used by recorders.
const maxRecorders = 8

func newRecorders(p *Plan) []*recorder {
	all := make([]*recorder, min(runtime.GOMAXPROCS(0), p.Connections, maxRecorders))
	for i := range all {
		all[i] = &recorder{latency: make([]*hdrhistogram.Histogram, p.Slices), recent: newHistogram()}
		if p.Rate > 0 {
			all[i].lateness = newHistogram()
		}
	}
	return all
}

// request records a completed or abandoned request. A negative slice means warm-up.
func (r *recorder) request(slice int, v Verdict, latency, lateness time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if v >= Failed {
		r.failed++
	}
	if v != Unknown {
		add(r.recent, latency)
	}

	if slice < 0 || slice >= len(r.latency) {
		return
	}
	r.counts[v]++
	if r.lateness != nil {
		add(r.lateness, lateness)
	}

	if v == Unknown {
		return
	}
	if r.latency[slice] == nil {
		r.latency[slice] = newHistogram()
	}
	add(r.latency[slice], latency)
}

// lost counts a request that outlasted the final slice and never got a response.
func (r *recorder) lost() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[Unknown]++
	r.failed++
}

// progress sums the recorders' activity since the previous call.
func progress(all []*recorder) (requests uint64, p99 time.Duration, failed uint64) {
	recent := newHistogram()
	for _, r := range all {
		next := newHistogram() // swap, because merging under the lock would delay requests
		r.mu.Lock()
		r.recent, next = next, r.recent
		failed += r.failed
		r.mu.Unlock()
		recent.Merge(next)
	}
	return uint64(recent.TotalCount()), time.Duration(recent.ValueAtQuantile(99)) * time.Microsecond, failed
}

// outcome merges the recorders after a load has finished. The caller fills in Requests and Counts.Unsent.
func outcome(p *Plan, all []*recorder) *Outcome {
	o := &Outcome{Slices: make([]report.Slice, p.Slices), Latency: newHistogram()}
	if p.Rate > 0 {
		o.Lateness = newHistogram()
	}

	for i := range o.Slices {
		slice := newHistogram()
		for _, r := range all {
			if r.latency[i] != nil {
				slice.Merge(r.latency[i])
			}
		}
		o.Slices[i] = report.Slice{
			Seconds: p.Slice.Seconds(), Requests: uint64(slice.TotalCount()),
			P50: toMillis(slice.ValueAtQuantile(50)), P99: toMillis(slice.ValueAtQuantile(99)),
		}
		o.Latency.Merge(slice)
	}

	c := &o.Counts
	for _, r := range all {
		if r.lateness != nil {
			o.Lateness.Merge(r.lateness)
		}
		c.Admitted += r.counts[Admitted]
		c.Rejected += r.counts[Rejected]
		c.Undecided += r.counts[Undecided]
		c.Failed += r.counts[Failed]
		c.Unknown += r.counts[Unknown]
	}
	c.Offered = c.Admitted + c.Rejected + c.Undecided + c.Failed + c.Unknown
	return o
}

// Histogram range in µs, and precision in significant digits.
const (
	maxLatency    = 60_000_000
	latencyDigits = 3
)

// newHistogram returns an empty histogram for latencies in µs. It occupies 140 KB.
func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, maxLatency, latencyDigits) }

// add records one latency, clamped to the histogram's range.
func add(h *hdrhistogram.Histogram, d time.Duration) {
	// Recording cannot fail for a value in range.
	_ = h.RecordValue(min(max((d+time.Microsecond/2).Microseconds(), 0), maxLatency))
}

// Summarize converts a histogram in µs to percentiles in ms, and stores the encoded histogram with them. An
// empty histogram yields zeros.
func Summarize(h *hdrhistogram.Histogram) report.Latency {
	encoded, err := h.EncodeV2()
	if err != nil { // encoding to memory cannot fail
		panic(err)
	}
	at := func(quantile float64) float64 { return toMillis(h.ValueAtQuantile(quantile)) }
	return report.Latency{
		Mean: h.Mean() / 1e3, P50: at(50), P90: at(90), P99: at(99), P999: at(99.9), P9999: at(99.99), Max: toMillis(h.Max()),
		Histogram: string(encoded),
	}
}

// Decode returns the histogram, in µs, that Summarize stored in l.
func Decode(l report.Latency) (*hdrhistogram.Histogram, error) {
	h, err := hdrhistogram.Decode([]byte(l.Histogram))
	if err != nil {
		return nil, fmt.Errorf("the histogram of a latency: %w", err)
	}
	return h, nil
}

func toMillis(us int64) float64 { return float64(us) / 1e3 }

// reportEvery is the interval between calls to Progress.
const reportEvery = time.Second

// watch calls OnSlice and Progress on schedule until the last slice ends or ctx is done.
func (l *load) watch(ctx context.Context) error {
	a, err := newAlarm()
	if err != nil {
		return err
	}
	defer a.close()

	nextSlice := 0 // the next slice to begin
	begins := func() time.Duration { return l.plan.Warmup + time.Duration(nextSlice)*l.plan.Slice }
	reported := l.clock()
	report := reported + reportEvery
	if l.plan.Progress == nil {
		report = l.whole + reportEvery
	}

	for nextSlice <= l.plan.Slices && ctx.Err() == nil {
		now := l.clock()
		switch {
		case now >= begins():
			if l.plan.OnSlice != nil {
				l.plan.OnSlice(nextSlice)
			}
			nextSlice++
		case now >= report:
			l.report(now, now-reported)
			reported = now
			report = now + reportEvery
		default:
			if err := a.sleep(min(begins()-now, report-now, longestSleep)); err != nil {
				return err
			}
		}
	}
	return nil
}

// report passes the activity since the previous report to Progress.
func (l *load) report(now, since time.Duration) {
	requests, p99, failed := progress(l.recorders)
	l.plan.Progress(Progress{
		Elapsed: now, Whole: l.whole, Warming: now < l.plan.Warmup,
		Requests: requests, Seconds: since.Seconds(), P99: p99, Failed: failed,
	})
}
