package telemetry

import (
	"time"

	"github.com/tollgate/tollgate/proxy/plugin"
)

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
