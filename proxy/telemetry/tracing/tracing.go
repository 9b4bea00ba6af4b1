// Package tracing records requests as OpenTelemetry spans and exports them using OTLP over HTTP.
package tracing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

const (
	// maxQueue limits the spans waiting for export. Further spans are dropped.
	maxQueue = 8192
	// A batch is exported once it has batchSpans spans or has waited for batchTimeout.
	batchSpans   = 512
	batchTimeout = time.Second
	// exportTimeout limits an export, including retries.
	exportTimeout = 10 * time.Second
	// tracesPath is the OTLP traces path, relative to the collector's URL.
	tracesPath = "/v1/traces"
)

// Config configures a Tracer.
type Config struct {
	// Endpoint is the collector's URL, which must pass CheckEndpoint.
	Endpoint string
	// Ratio is the sampling rate for new traces, from 0 to 1. Requests that already belong to a trace follow
	// its sampling decision.
	Ratio float64
	// NodeID and Version are attached to every span.
	NodeID, Version string
	// Logger receives export failures, at most once per minute.
	Logger *slog.Logger
}

// Tracer implements telemetry.Tracer.
type Tracer struct {
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer
	counts   *counts
}

// CheckEndpoint validates a collector's URL.
func CheckEndpoint(endpoint string) error {
	u, err := url.Parse(endpoint)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	switch {
	case !isHTTP || u.Hostname() == "":
		return fmt.Errorf("must be an http:// or https:// URL of an OTLP collector, such as http://127.0.0.1:4318")
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return fmt.Errorf("must not have a user, query or fragment; put credentials in OTEL_EXPORTER_OTLP_HEADERS")
	}
	return nil
}

// tracesURL appends tracesPath to the collector's URL unless it is already there.
func tracesURL(endpoint string) string {
	base := strings.TrimRight(endpoint, "/")
	if strings.HasSuffix(base, tracesPath) {
		return base
	}
	return base + tracesPath
}

// Open returns a Tracer. The collector doesn't have to be reachable, because spans that cannot be sent are
// dropped without delaying requests.
func Open(ctx context.Context, cfg Config) (*Tracer, error) {
	if err := CheckEndpoint(cfg.Endpoint); err != nil {
		return nil, err
	}

	client, err := otlptracehttp.New(ctx,
		otlptracehttp.WithEndpointURL(tracesURL(cfg.Endpoint)),
		otlptracehttp.WithTimeout(exportTimeout),
		otlptracehttp.WithRetry(otlptracehttp.RetryConfig{
			Enabled:         true,
			InitialInterval: 500 * time.Millisecond,
			MaxInterval:     2 * time.Second,
			MaxElapsedTime:  exportTimeout,
		}),
	)
	if err != nil {
		return nil, err
	}

	defaults := resource.NewSchemaless(
		semconv.ServiceName("tollgate"),
		semconv.ServiceVersion(cfg.Version),
		semconv.ServiceInstanceID(cfg.NodeID),
	)
	// OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES take precedence.
	service, err := resource.Merge(defaults, resource.Environment())
	if err != nil {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w", err)
	}

	spanCounts := &counts{}
	t := &Tracer{counts: spanCounts, provider: sdktrace.NewTracerProvider(
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(cfg.Ratio))),
		sdktrace.WithResource(service),
		sdktrace.WithSpanProcessor(spanCounts),
		sdktrace.WithBatcher(&exporter{SpanExporter: client, counts: spanCounts, log: cfg.Logger},
			sdktrace.WithMaxQueueSize(maxQueue), sdktrace.WithMaxExportBatchSize(batchSpans),
			sdktrace.WithBatchTimeout(batchTimeout), sdktrace.WithExportTimeout(exportTimeout)),
	)}
	t.tracer = t.provider.Tracer("github.com/tollgate/tollgate")
	return t, nil
}

// Close flushes the queued spans until ctx expires, and stops the Tracer.
func (t *Tracer) Close(ctx context.Context) error {
	if err := t.provider.Shutdown(ctx); err != nil {
		return fmt.Errorf("traces: spans were not sent: %w", err)
	}
	return nil
}

// propagator propagates traceparent and tracestate.
var propagator propagation.TraceContext

// carrier holds the traceparent and tracestate values.
type carrier struct{ parent, state string }

func (c *carrier) Get(key string) string {
	switch key {
	case "traceparent":
		return c.parent
	case "tracestate":
		return c.state
	}
	return ""
}

func (c *carrier) Set(key, value string) {
	switch key {
	case "traceparent":
		c.parent = value
	case "tracestate":
		c.state = value
	}
}

func (c *carrier) Keys() []string { return []string{"traceparent", "tracestate"} }

// Begin implements telemetry.Tracer.
func (t *Tracer) Begin(at time.Time, parent, state []byte) telemetry.Trace {
	ctx := context.Background()
	if len(parent) > 0 {
		ctx = propagator.Extract(ctx, &carrier{string(parent), string(state)})
	}
	// The span is renamed once the endpoint is known.
	ctx, span := t.tracer.Start(ctx, "HTTP", trace.WithTimestamp(at), trace.WithSpanKind(trace.SpanKindServer))
	return &requestSpan{tracer: t.tracer, ctx: ctx, span: span}
}

// Attributes that the semantic conventions don't cover.
const (
	keyAPI        = attribute.Key("tollgate.domain")
	keyPlugin     = attribute.Key("tollgate.plugin")
	keyResultCode = attribute.Key("tollgate.result_code")
	keyRequestID  = attribute.Key("tollgate.request_id")
	keyCut        = attribute.Key("tollgate.cut")
)

// requestSpan implements telemetry.Trace with a server span.
type requestSpan struct {
	tracer trace.Tracer
	ctx    context.Context // contains span
	span   trace.Span
}

// ID implements telemetry.Trace.
func (c *requestSpan) ID() string { return c.span.SpanContext().TraceID().String() }

// Responded implements telemetry.Trace.
func (c *requestSpan) Responded(o *telemetry.Outcome) {
	if !c.span.IsRecording() {
		return
	}

	path, _, _ := bytes.Cut(o.Path, []byte{'?'}) // spans never include the query
	_, pattern := config.SplitEndpointID(o.Endpoint)
	if o.Tool != "" {
		pattern, _ = config.SplitToolID(pattern)
	}

	attributes := append(methodAttributes(o.Method),
		semconv.URLScheme(o.Scheme), semconv.URLPath(string(path)),
		semconv.HTTPResponseStatusCode(o.Status), semconv.ClientAddress(string(o.ClientAddress)),
		keyRequestID.String(string(o.RequestID)),
	)
	attributes = append(attributes, serverAttributes(string(o.Host))...)

	name := spanName(o.Method)
	if pattern != "" {
		route := "/" + o.API + pattern
		name += " " + route
		attributes = append(attributes, semconv.HTTPRoute(route))
	}

	if o.API != "" {
		attributes = append(attributes, keyAPI.String(o.API))
	}
	if o.Plugin != "" {
		attributes = append(attributes, keyPlugin.String(o.Plugin))
	}
	if o.ResultCode != 0 {
		attributes = append(attributes, keyResultCode.Int(o.ResultCode))
	}
	if o.Status >= 500 { // client errors are not errors of a server span
		attributes = append(attributes, semconv.ErrorTypeKey.String(strconv.Itoa(o.Status)))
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
			c.span.SetStatus(codes.Error, "the response was truncated")
		}
	}
	c.span.End()
}

// spanName and methodAttributes follow the OpenTelemetry conventions for unknown methods, which keep clients
// from creating any number of span names and metric labels.
func spanName(method string) string {
	if httpreq.IsExtension(method) {
		return "HTTP"
	}
	return method
}

func methodAttributes(method string) []attribute.KeyValue {
	switch {
	case method == "":
		return []attribute.KeyValue{semconv.HTTPRequestMethodOther}
	case httpreq.IsExtension(method):
		return []attribute.KeyValue{semconv.HTTPRequestMethodOther, semconv.HTTPRequestMethodOriginal(method)}
	}
	return []attribute.KeyValue{semconv.HTTPRequestMethodKey.String(method)}
}

// Request implements plugin.Trace.
func (c *requestSpan) Request(name string, r *upstream.Request) plugin.Span {
	ctx, span := c.tracer.Start(c.ctx, spanName(r.Method), trace.WithSpanKind(trace.SpanKindClient))
	var headers carrier
	propagator.Inject(ctx, &headers)

	r.Trace = append(r.Trace[:0], "traceparent: "...)
	r.Trace = append(r.Trace, headers.parent...)
	r.Trace = append(r.Trace, "\r\n"...)
	if headers.state != "" {
		r.Trace = append(r.Trace, "tracestate: "...)
		r.Trace = append(r.Trace, headers.state...)
		r.Trace = append(r.Trace, "\r\n"...)
	}
	return backendSpan{span, name}
}

// backendSpan implements plugin.Span with a client span.
type backendSpan struct {
	span   trace.Span
	plugin string
}

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// End implements plugin.Span.
func (q backendSpan) End(server plugin.URLer, r *upstream.Request, status int, resent bool, err error) {
	defer q.span.End()
	if !q.span.IsRecording() {
		return
	}

	attributes := append(methodAttributes(r.Method), keyPlugin.String(q.plugin))
	full := server.URL(r.Path, nil) // the query may contain keys
	if u, err := url.Parse(full); err == nil && full != "" {
		attributes = append(attributes, semconv.URLFull(full))
		host := u.Host
		if u.Port() == "" {
			host = net.JoinHostPort(u.Hostname(), defaultPorts[u.Scheme])
		}
		attributes = append(attributes, serverAttributes(host)...)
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

// reasonOf returns a low-cardinality name for an error.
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

// serverAttributes returns the attributes for a host and port.
func serverAttributes(host string) []attribute.KeyValue {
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

// counts is a span processor that only counts spans.
type counts struct{ ended, sent, failed atomic.Uint64 }

// Register registers the span counters.
func (t *Tracer) Register(reg prometheus.Registerer) error {
	counter := func(state string, n *atomic.Uint64) error {
		return reg.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tollgate_trace_spans_total",
			Help: "Trace spans by state: ended (recorded), sent (accepted by the collector) or failed. " +
				"The remainder are queued, or were dropped because the queue was full.",
			ConstLabels: prometheus.Labels{"state": state},
		}, func() float64 { return float64(n.Load()) }))
	}
	return errors.Join(
		counter("ended", &t.counts.ended),
		counter("sent", &t.counts.sent),
		counter("failed", &t.counts.failed),
	)
}

// OnStart implements sdktrace.SpanProcessor.
func (*counts) OnStart(context.Context, sdktrace.ReadWriteSpan) {}

// OnEnd implements sdktrace.SpanProcessor.
func (c *counts) OnEnd(s sdktrace.ReadOnlySpan) {
	if s.SpanContext().IsSampled() {
		c.ended.Add(1)
	}
}

// Shutdown implements sdktrace.SpanProcessor.
func (*counts) Shutdown(context.Context) error { return nil }

// ForceFlush implements sdktrace.SpanProcessor.
func (*counts) ForceFlush(context.Context) error { return nil }

// exporter counts exported spans. It hides errors from the SDK, which would print each one to standard error.
type exporter struct {
	sdktrace.SpanExporter
	counts *counts
	log    *slog.Logger
	warned time.Time // ExportSpans is never called concurrently
}

// ExportSpans implements sdktrace.SpanExporter.
func (e *exporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	if err == nil {
		e.counts.sent.Add(uint64(len(spans)))
		return nil
	}

	e.counts.failed.Add(uint64(len(spans)))
	if time.Since(e.warned) >= time.Minute {
		e.warned = time.Now()
		e.log.Warn("cannot send trace spans; dropping them", "spans", len(spans), "error", err)
	}
	return nil
}
