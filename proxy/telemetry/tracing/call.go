package tracing

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// requestSpan is the record of a call: a server span. It implements telemetry.Trace.
type requestSpan struct {
	tracer trace.Tracer
	ctx    context.Context // of the span
	span   trace.Span
}

// ID implements telemetry.Trace.
func (c *requestSpan) ID() string { return c.span.SpanContext().TraceID().String() }

// Responded implements telemetry.Trace.
func (c *requestSpan) Responded(t *telemetry.Outcome) {
	if !c.span.IsRecording() {
		return
	}
	method := t.Method
	if method == "" {
		method = "_OTHER" // what the convention calls those that are not known
	}
	path, _, _ := bytes.Cut(t.Path, []byte{'?'}) // queries are in no span
	_, pattern, _ := strings.Cut(t.Endpoint, " ")
	attributes := []attribute.KeyValue{
		semconv.HTTPRequestMethodKey.String(method),
		semconv.URLScheme(t.Scheme), semconv.URLPath(string(path)),
		semconv.HTTPResponseStatusCode(t.Status), semconv.ClientAddress(string(t.ClientAddress)),
		keyRequestID.String(string(t.RequestID)),
	}
	attributes = append(attributes, serverOf(string(t.Host))...)
	name := method
	if t.Method == "" {
		name = "HTTP"
	}
	if pattern != "" {
		route := "/" + t.Domain + pattern
		name += " " + route
		attributes = append(attributes, semconv.HTTPRoute(route))
	}
	if t.Domain != "" {
		attributes = append(attributes, keyDomain.String(t.Domain))
	}
	if t.Plugin != "" {
		attributes = append(attributes, keyPlugin.String(t.Plugin))
	}
	if t.ResultCode != 0 {
		attributes = append(attributes, keyResultCode.Int(t.ResultCode))
	}
	if t.Status >= 500 { // what a client has done wrong is no error of a server span
		attributes = append(attributes, semconv.ErrorTypeKey.String(strconv.Itoa(t.Status)))
		c.span.SetStatus(codes.Error, "")
	}
	c.span.SetName(name)
	c.span.SetAttributes(attributes...)
}

// Ended implements telemetry.Trace.
func (c *requestSpan) Ended(bytesIn, bytesOut int64, cut string) {
	if c.span.IsRecording() {
		c.span.SetAttributes(semconv.HTTPRequestBodySize(int(bytesIn)), semconv.HTTPResponseBodySize(int(bytesOut)))
		if cut != "" {
			c.span.SetAttributes(keyCut.String(cut))
			c.span.SetStatus(codes.Error, "the answer was cut off")
		}
	}
	c.span.End()
}

// Request implements plugin.Trace.
func (c *requestSpan) Request(name string, r *upstream.Request) plugin.Span {
	ctx, span := c.tracer.Start(c.ctx, r.Method, trace.WithSpanKind(trace.SpanKindClient))
	var to carrier
	parentage.Inject(ctx, &to)
	r.Trace = append(append(append(r.Trace[:0], "traceparent: "...), to.parent...), "\r\n"...)
	if to.state != "" {
		r.Trace = append(append(append(r.Trace, "tracestate: "...), to.state...), "\r\n"...)
	}
	return request{span, name}
}

// request is the record of a request to another server: a client span. It
// implements plugin.Span.
type request struct {
	span   trace.Span
	plugin string
}

// End implements plugin.Span.
func (q request) End(server plugin.URLer, r *upstream.Request, status int, resent bool, err error) {
	defer q.span.End()
	if !q.span.IsRecording() {
		return
	}
	attributes := []attribute.KeyValue{semconv.HTTPRequestMethodKey.String(r.Method), keyPlugin.String(q.plugin)}
	full := server.URL(r.Path, nil) // a query may hold keys
	if u, err := url.Parse(full); err == nil && full != "" {
		attributes = append(attributes, semconv.URLFull(full))
		host := u.Host
		if u.Port() == "" {
			host = net.JoinHostPort(u.Hostname(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
		}
		attributes = append(attributes, serverOf(host)...)
	}
	if status != 0 {
		attributes = append(attributes, semconv.HTTPResponseStatusCode(status))
	}
	if resent {
		attributes = append(attributes, semconv.HTTPRequestResendCount(1))
	}
	switch {
	case err != nil:
		attributes = append(attributes, semconv.ErrorTypeKey.String(reasonOf(err)))
		q.span.SetStatus(codes.Error, err.Error())
	case status >= 400:
		attributes = append(attributes, semconv.ErrorTypeKey.String(strconv.Itoa(status)))
		q.span.SetStatus(codes.Error, "")
	}
	q.span.SetAttributes(attributes...)
}

// reasonOf is one of few words for why there is no answer.
func reasonOf(err error) string {
	var failed *upstream.Error
	var cut *upstream.SourceError
	switch {
	case errors.As(err, &failed):
		return failed.Reason.String()
	case errors.As(err, &cut):
		return "request_body"
	}
	return "_OTHER"
}

// serverOf are the attributes of a host and port.
func serverOf(host string) []attribute.KeyValue {
	name, port, err := net.SplitHostPort(host)
	if err != nil {
		if host == "" {
			return nil
		}
		return []attribute.KeyValue{semconv.ServerAddress(host)}
	}
	attributes := []attribute.KeyValue{semconv.ServerAddress(name)}
	if n, err := strconv.Atoi(port); err == nil {
		attributes = append(attributes, semconv.ServerPort(n))
	}
	return attributes
}
