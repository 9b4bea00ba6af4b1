// Package telemetry records each request's outcome in the metrics, statistics, access log and traces. All four
// are fed from the same value, so they always agree.
package telemetry

import (
	"cmp"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// Outcome is what is known about a request when its response is ready to send.
type Outcome struct {
	// Entry is the access log entry, except for the byte counts, total time and Cut, which are filled in at the
	// end. Its slices are not retained.
	accesslog.Entry
	// Series holds the endpoint's metrics. Trace is nil if the request is not traced.
	Series *Series
	Trace  Trace
	// Sold is the series for the consumer's product, if any.
	Sold *reqstats.Series
	// Host and Scheme are as reported by the client or a trusted proxy.
	Host   []byte
	Scheme string
	// ErrorStatus, if set, replaces Entry.Status in the statistics, so that a rejection with HTTP 200 is a failure.
	ErrorStatus int
	// Sent is the size of the response body in bytes, if it is already known.
	Sent int64
	// Charged, if set, holds the final Entry.QuotaUnits once the response has ended.
	Charged *atomic.Int64
	// Metered, if set, does the same for Entry.LLM.
	Metered *atomic.Pointer[accesslog.LLM]
	// Log is the access log, if any.
	Log *accesslog.Log
}

// Request tracks a request from the time its response is ready until it has been sent. It belongs to the
// connection or stream, and is reused for the next request.
type Request struct {
	// pending is true between Respond and End.
	pending      atomic.Bool
	begin        time.Time
	series       *Series
	productStats *reqstats.Series  // see Outcome.Sold
	outcome      reqstats.Outcome  // completed by End
	trace        Trace             // nil if the request is not traced
	line         *accesslog.Record // nil without an access log
	log          *accesslog.Log
	// See Outcome for these fields.
	charged *atomic.Int64
	metered *atomic.Pointer[accesslog.LLM]
	// In and Out count body bytes, and are updated by the code that transfers them. End refreshes In if the
	// request body was still being read.
	In, Out int64
	// timeToStart, if nonzero, is how long an open-ended response took to start. It is reported as that response's
	// latency.
	timeToStart time.Duration
	// cut records who aborted the response, and missing counts the bytes that could not be written.
	cut     atomic.Uint32
	missing atomic.Int64
}

// Cut identifies who aborted a response.
type Cut uint32

// The values of Cut. Zero means that the response was not aborted.
const (
	ByClient Cut = 1 + iota
	ByServer
	ByGateway
)

var cutNames = [...]string{"", accesslog.Client, accesslog.Backend, accesslog.Gateway}

// Begin resets the record for a new request.
func (r *Request) Begin() {
	r.cut.Store(0)
	r.missing.Store(0)
	r.timeToStart = 0
}

// CutBy records who aborted the response. Only the first call counts.
func (r *Request) CutBy(who Cut) { r.cut.CompareAndSwap(0, uint32(who)) }

// Unsent records that n bytes could not be written to the client, unless err is nil. It returns err.
func (r *Request) Unsent(n int, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, net.ErrClosed) {
		r.CutBy(ByGateway)
	} else {
		r.CutBy(ByClient)
	}
	r.missing.Add(int64(n))
	return err
}

// Lasts marks the response as open-ended, so that its latency is the time until it started.
func (r *Request) Lasts(timeToStart time.Duration) { r.timeToStart = timeToStart }

// Pending reports whether Respond has been called but End has not.
func (r *Request) Pending() bool { return r.pending.Load() }

// Respond records a response and saves the values that End needs.
func (r *Request) Respond(o *Outcome) {
	o.Series.countResponse(o.Status)
	if o.ResultCode != 0 {
		o.Series.countRejection(o.ResultCode)
	}
	if o.Upstream != "" {
		o.Series.countBackendRequest(o.Upstream, o.Status, o.ResultCode)
	}

	r.begin = o.Time
	r.series = o.Series
	r.productStats = o.Sold
	r.In = o.BytesIn
	r.Out = o.Sent
	r.outcome = reqstats.Outcome{
		Status:    cmp.Or(o.ErrorStatus, o.Status),
		Code:      o.ResultCode,
		ByGateway: o.ResultCode != 0 || o.Upstream == "",
	}

	r.trace = o.Trace
	if r.trace != nil {
		r.trace.Responded(o)
	}

	r.line = nil
	if o.Log != nil {
		r.log = o.Log
		r.line = o.Log.Record(&o.Entry)
		r.charged = o.Charged
		r.metered = o.Metered
	}

	r.pending.Store(true)
}

// End completes the record, whether or not the response was sent. Further calls do nothing. If received is not
// nil, it supplies the request body's size.
func (r *Request) End(received func() int64) {
	if !r.pending.Load() || !r.pending.CompareAndSwap(true, false) {
		return
	}

	took := time.Since(r.begin)
	if received != nil {
		r.In = received()
	}
	out := max(0, r.Out-r.missing.Load())
	latency := took
	if r.timeToStart > 0 {
		latency = r.timeToStart
	}

	r.series.ended(latency, r.In, out)
	o := r.outcome
	o.Took = latency
	o.BytesOut = out
	r.series.stats.Record(o)
	r.productStats.Record(o)

	cut := cutNames[r.cut.Load()]
	if r.trace != nil {
		r.trace.Ended(r.In, out, cut)
		r.trace = nil
	}

	if line := r.line; line != nil {
		r.line = nil
		if r.charged != nil {
			line.QuotaUnits = r.charged.Load()
			r.charged = nil
		}
		if r.metered != nil {
			line.LLM = r.metered.Load()
			r.metered = nil
		}
		line.BytesIn = r.In
		line.BytesOut = out
		line.Total = took
		line.Cut = cut
		r.log.Put(line)
	}
}

// Tracer traces requests. It must be safe for concurrent use.
type Tracer interface {
	// Begin starts the span for a request that arrived at the given time. The parent and state arguments are
	// the request's traceparent and tracestate values. They may be empty and are not retained.
	Begin(at time.Time, parent, state []byte) Trace
}

// Trace is one request's server span.
type Trace interface {
	plugin.Trace
	// ID returns the trace ID as 32 hexadecimal digits.
	ID() string
	// Responded is called when the response is ready. It must not retain the Outcome's slices.
	Responded(o *Outcome)
	// Ended is called last, possibly from another goroutine, when the response has been sent or aborted. The
	// cut argument has the same values as accesslog.Entry.Cut.
	Ended(bytesIn, bytesOut int64, cut string)
}
