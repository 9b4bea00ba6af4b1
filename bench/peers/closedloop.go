package peers

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
)

const (
	// mostMicros is the largest recordable latency, in µs.
	mostMicros = 60_000_000
	// flushEvery is how often a caller merges its statistics into the totals.
	flushEvery = time.Second
	// errorInterval keeps callers from spinning when the server does not respond.
	errorInterval = 10 * time.Millisecond
)

// closedLoop generates closed-loop load for protocols other than HTTP, which load.Run does not support. Its
// fields mirror load.Plan.
type closedLoop struct {
	callers       int
	warmup, slice time.Duration
	slices        int
	// timeout limits the wait for responses after the load ends.
	timeout time.Duration
	// counter is the quota counter that requests use. If it is -1, individual requests are not recorded.
	counter int
	// request sends one request. It is called concurrently for different callers.
	request  func(ctx context.Context, caller int) load.Verdict
	onSlice  func(i int)
	progress func(load.Progress)

	began time.Time

	mu     sync.Mutex
	hists  []*hdrhistogram.Histogram // one per slice
	since  *hdrhistogram.Histogram   // since the last report
	failed uint64
	out    load.Outcome
}

// caller is one worker, with the statistics that it has not yet merged.
type caller struct {
	loop     *closedLoop
	number   int
	hist     *hdrhistogram.Histogram
	slice    int // the slice that hist and counts cover, or -1
	flushed  time.Duration
	counts   report.Counts
	failed   uint64
	requests []load.Request
}

func newLatencies() *hdrhistogram.Histogram { return hdrhistogram.New(1, mostMicros, 3) }

// whole returns how long the loop keeps starting new requests, including warm-up.
func (l *closedLoop) whole() time.Duration {
	return l.warmup + time.Duration(l.slices)*l.slice
}

// run generates the load and returns once the last request completes.
func (l *closedLoop) run(ctx context.Context) (*load.Outcome, error) {
	bounded, cancel := context.WithTimeout(ctx, l.whole()+l.timeout)
	defer cancel()
	l.since = newLatencies()
	for range l.slices {
		l.hists = append(l.hists, newLatencies())
	}
	l.began = time.Now()
	var wg sync.WaitGroup
	for i := range l.callers {
		c := &caller{loop: l, number: i, hist: newLatencies(), slice: -1}
		wg.Go(func() { c.run(bounded) })
	}
	l.watch(ctx)
	wg.Wait()
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	return l.outcome(), nil
}

// watch calls onSlice and progress on schedule until the last slice ends.
func (l *closedLoop) watch(ctx context.Context) {
	second := time.NewTicker(time.Second)
	defer second.Stop()
	reported := l.began
	for i := 0; ; {
		border := time.NewTimer(time.Until(l.began.Add(l.warmup + time.Duration(i)*l.slice)))
		select {
		case <-ctx.Done():
			border.Stop()
			return
		case now := <-second.C:
			border.Stop()
			l.report(now.Sub(reported))
			reported = now
			continue
		case <-border.C:
		}
		if l.onSlice != nil {
			l.onSlice(i)
		}
		if i == l.slices {
			return
		}
		i++
	}
}

// report calls the progress callback, if there is one.
func (l *closedLoop) report(since time.Duration) {
	if l.progress == nil {
		return
	}
	elapsed := time.Since(l.began)
	p := load.Progress{Elapsed: elapsed, Whole: l.whole(), Warming: elapsed < l.warmup, Seconds: since.Seconds()}
	l.mu.Lock()
	p.Requests, p.Failed = uint64(l.since.TotalCount()), l.failed
	p.P99 = time.Duration(l.since.ValueAtQuantile(99)) * time.Microsecond
	l.since.Reset()
	l.mu.Unlock()
	l.progress(p)
}

// outcome returns the result. All callers must have merged their statistics.
func (l *closedLoop) outcome() *load.Outcome {
	out := &l.out
	out.Latency = newLatencies()
	for _, h := range l.hists {
		out.Slices = append(out.Slices, report.Slice{
			Seconds: l.slice.Seconds(), Requests: uint64(h.TotalCount()),
			P50: float64(h.ValueAtQuantile(50)) / 1e3, P99: float64(h.ValueAtQuantile(99)) / 1e3,
		})
		out.Latency.Merge(h)
	}
	return out
}

// run sends requests until the load ends.
func (c *caller) run(ctx context.Context) {
	defer c.handOver(-1)
	l := c.loop
	for {
		begin := time.Since(l.began)
		if begin >= l.whole() || ctx.Err() != nil {
			return
		}
		verdict := l.request(ctx, c.number)
		end := time.Since(l.began)
		c.record(verdict, begin, end)
		if verdict == load.Unknown {
			pause := time.NewTimer(errorInterval)
			select {
			case <-pause.C:
			case <-ctx.Done():
				pause.Stop()
			}
		}
	}
}

// record counts a request in the slice in which it completed.
func (c *caller) record(verdict load.Verdict, begin, end time.Duration) {
	l := c.loop
	slice := -1
	if measured := end - l.warmup; measured >= 0 && measured < time.Duration(l.slices)*l.slice {
		slice = int(measured / l.slice)
	}
	if slice != c.slice || end-c.flushed >= flushEvery {
		c.handOver(slice)
		c.flushed = end
	}
	if l.counter >= 0 {
		c.requests = append(c.requests, load.Request{Counter: int32(l.counter), Verdict: verdict, Begin: begin, End: end})
	}
	if verdict == load.Failed || verdict == load.Unknown {
		c.failed++
	}
	if verdict != load.Unknown {
		// Recording cannot fail for a value in range.
		_ = c.hist.RecordValue(min(max((end-begin).Microseconds(), 1), mostMicros))
	}
	if slice < 0 {
		return
	}
	c.counts.Offered++
	switch verdict {
	case load.Admitted:
		c.counts.Admitted++
	case load.Rejected:
		c.counts.Rejected++
	case load.Undecided:
		c.counts.Undecided++
	case load.Failed:
		c.counts.Failed++
	default:
		c.counts.Unknown++
	}
}

// handOver merges the caller's statistics into the totals and moves on to the given slice.
func (c *caller) handOver(next int) {
	l := c.loop
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.slice >= 0 {
		l.hists[c.slice].Merge(c.hist)
	}
	l.since.Merge(c.hist)
	c.hist.Reset()
	c.slice = next
	sum, own := &l.out.Counts, &c.counts
	sum.Offered += own.Offered
	sum.Admitted += own.Admitted
	sum.Rejected += own.Rejected
	sum.Undecided += own.Undecided
	sum.Failed += own.Failed
	sum.Unknown += own.Unknown
	*own = report.Counts{}
	l.failed += c.failed
	c.failed = 0
	l.out.Requests = append(l.out.Requests, c.requests...)
	c.requests = c.requests[:0]
}
