// Package telemetry writes what became of each request: into metrics, statistics, the access
// log and traces. One value tells all of them, so that they never differ.
package telemetry

import (
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// Outcome is what is known of a request when its answer has been made.
type Outcome struct {
	// Entry is what the access log tells, but for what only the end of the answer
	// brings: bytes, the whole time, and who has cut the answer off. Nothing of its
	// slices is kept.
	accesslog.Entry
	// Series are the numbers of its endpoint. Trace is its trace; nil: it has none.
	Series *Series
	Trace  Trace
	// Sold counts the calls of the consumer's product; nil: the consumer has none.
	Sold *reqstats.Series
	// Host and Scheme are those that the client, or a trusted proxy, says.
	Host   []byte
	Scheme string
	// Sent is how many bytes the body of the answer has, as far as that is known.
	Sent int64
	// Charged has Entry.QuotaUnits when the answer has ended; nil: they are final.
	Charged *atomic.Int64
	// Log gets a line; nil: there is no log.
	Log *accesslog.Log
}

// Request is the record of one request, from its answer to the end of that answer, which
// is later: the answer has to be sent. It belongs to the connection, or stream, that the
// request came by, and is used again for the next one.
type Request struct {
	// pending is true from Answer until End.
	pending atomic.Bool
	begin   time.Time
	series  *Series
	sold    *reqstats.Series  // as in Answered
	outcome reqstats.Outcome  // but for what is known at the end
	trace   Trace             // nil: it is not traced
	line    *accesslog.Record // nil: there is no log
	log     *accesslog.Log
	charged *atomic.Int64 // as in Answered
	// In and Out are bytes of the bodies; who moves them counts them here. In is set
	// by End where the body of the request has been read on since.
	In, Out int64
	// begun is the time to the answer's beginning where that is what counts as its
	// latency, since it ends when somebody has had enough; 0: the whole time counts.
	begun time.Duration
	// cut is who has cut the answer off, missing what was not sent of a write.
	cut     atomic.Uint32
	missing atomic.Int64
}

// Cut is who has cut an answer off.
type Cut uint32

// The values of Cut; the zero value is nobody.
const (
	ByClient Cut = 1 + iota
	ByServer
	ByGateway
)

var cutNames = [...]string{"", accesslog.Client, accesslog.Backend, accesslog.Gateway}

// Begin is for a request that begins.
func (r *Request) Begin() {
	r.cut.Store(0)
	r.missing.Store(0)
	r.begun = 0
}

// CutBy notes who has cut the answer off, if it is the first.
func (r *Request) CutBy(who Cut) { r.cut.CompareAndSwap(0, uint32(who)) }

// Unsent notes that n bytes could not be written to the client, if err says so,
// and returns err.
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

// Lasts notes that the answer goes on for as long as somebody wants it: its latency is
// the time to its beginning.
func (r *Request) Lasts(begun time.Duration) { r.begun = begun }

// Pending tells whether an answer has been made whose end is not told yet.
func (r *Request) Pending() bool { return r.pending.Load() }

// Respond tells of an answer that has been made, and keeps what End needs.
func (r *Request) Respond(a *Outcome) {
	a.Series.responded(a.Status)
	if a.ResultCode != 0 {
		a.Series.rejected(a.ResultCode)
	}
	if a.Upstream != "" {
		a.Series.called(a.Upstream, a.Status, a.ResultCode)
	}
	r.begin, r.series, r.sold, r.In, r.Out = a.Time, a.Series, a.Sold, a.BytesIn, a.Sent
	r.outcome = reqstats.Outcome{Status: a.Status, Code: a.ResultCode, ByGateway: a.ResultCode != 0 || a.Upstream == ""}
	if r.trace = a.Trace; r.trace != nil {
		r.trace.Responded(a)
	}
	if r.line = nil; a.Log != nil {
		r.log, r.line, r.charged = a.Log, a.Log.Record(&a.Entry), a.Charged
	}
	r.pending.Store(true)
}

// End tells of the end of the answer: it has been sent, or never will be. It may be called
// again, and does nothing then. received, unless it is nil, is asked for the bytes of the
// request's body.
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
	if r.begun > 0 {
		latency = r.begun
	}
	r.series.ended(latency, r.In, out)
	o := r.outcome
	o.Took, o.BytesOut = latency, out
	r.series.stats.Record(o)
	r.sold.Record(o)
	cut := cutNames[r.cut.Load()]
	if r.trace != nil {
		r.trace.Ended(r.In, out, cut)
		r.trace = nil
	}
	if line := r.line; line != nil {
		r.line = nil
		if r.charged != nil {
			line.QuotaUnits, r.charged = r.charged.Load(), nil
		}
		line.BytesIn, line.BytesOut, line.Total, line.Cut = r.In, out, took, cut
		r.log.Put(line)
	}
}

// Tracer records requests in traces. Begin may be called at the same time.
type Tracer interface {
	// Begin begins the record of a request whose head came at a time, in the trace
	// that its traceparent and tracestate say, empty where it has none. Nothing
	// of the two is kept.
	Begin(at time.Time, parent, state []byte) Trace
}

// Trace is the record of one request in a trace.
type Trace interface {
	plugin.Trace
	// ID is that of the trace, 32 hexadecimal digits.
	ID() string
	// Responded is told what is known when the answer has been made. Nothing of
	// the request's texts is kept.
	Responded(a *Outcome)
	// Ended is told when the answer has been sent, or who has cut it off; see
	// accesslog.Entry. It is the last, and perhaps another goroutine's.
	Ended(bytesIn, bytesOut int64, cut string)
}
