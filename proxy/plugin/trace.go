package plugin

import "github.com/tollgate/tollgate/proxy/upstream"

// Trace is the trace of a call. Only the goroutine that serves the call uses it.
type Trace interface {
	// Request starts a span for a request that a plugin sends to another server. It adds the ID of
	// the span to r.
	Request(plugin string, r *upstream.Request) Span
}

// Span is the span of one request to another server.
type Span interface {
	// End ends the span. status is 0 if there is no response; err says why. resent is true if the
	// request was sent twice. End only uses the URL of server, and keeps no part of r.
	End(server URLer, r *upstream.Request, status int, resent bool, err error)
}

// URLer returns the URL of a request to a server.
type URLer interface {
	URL(path, query []byte) string
}

// beginSpan starts a span for a request that a plugin sends. It returns nil if the call is not
// traced.
func (c *Exchange) beginSpan(plugin string, r *upstream.Request) Span {
	if c.Trace == nil {
		return nil
	}
	return c.Trace.Request(plugin, r)
}

// endSpan ends a span of beginSpan.
func (c *Exchange) endSpan(span Span, server URLer, r *upstream.Request, retried bool, err error) {
	if span == nil {
		return
	}
	status := c.Response.Status
	if err != nil {
		status = 0
	}
	span.End(server, r, status, retried, err)
}
