// Package tracing records the calls of the data plane as OpenTelemetry spans and
// sends them to a collector by OTLP over HTTP.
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

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

const (
	// maxQueue is how many ended spans wait at most to be sent; more are lost.
	maxQueue = 8192
	// batchSpans is how many are sent at once at most, batchTime how long the
	// first of them waits.
	batchSpans = 512
	batchTime  = time.Second
	// exportTime bounds sending them, tries after failures included.
	exportTime = 10 * time.Second
	// tracesPath is where a collector takes traces, below its base URL (OTLP).
	tracesPath = "/v1/traces"
)

// Config is what a Tracer needs.
type Config struct {
	// Endpoint is the collector's URL, http or https; CheckEndpoint says what it
	// may be.
	Endpoint string
	// Ratio is the part of the traces begun here that is recorded, 0 to 1. A
	// call that belongs to a trace already is recorded if that is.
	Ratio float64
	// NodeID and Version are told with all spans.
	NodeID, Version string
	// Logger is told, at most once a minute, that spans cannot be sent.
	Logger *slog.Logger
}

// Tracer records calls. It implements telemetry.Tracer.
type Tracer struct {
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer
	counts   *counts
}

// CheckEndpoint says what is wrong with a collector's URL; nil: nothing is.
func CheckEndpoint(endpoint string) error {
	u, err := url.Parse(endpoint)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return fmt.Errorf("must be an http:// or https:// URL of an OTLP collector, such as http://127.0.0.1:4318")
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return fmt.Errorf("must have no user, query or fragment; OTEL_EXPORTER_OTLP_HEADERS may hold credentials")
	}
	return nil
}

// tracesURL is where spans are sent: /v1/traces is put behind the collector's
// URL, unless it stands there.
func tracesURL(endpoint string) string {
	base := strings.TrimRight(endpoint, "/")
	if strings.HasSuffix(base, tracesPath) {
		return base
	}
	return base + tracesPath
}

// Open makes a Tracer. The collector need not be there: what cannot be sent is
// lost, and no call waits for it.
func Open(ctx context.Context, cfg Config) (*Tracer, error) {
	if err := CheckEndpoint(cfg.Endpoint); err != nil {
		return nil, err
	}
	client, err := otlptracehttp.New(ctx,
		otlptracehttp.WithEndpointURL(tracesURL(cfg.Endpoint)),
		otlptracehttp.WithTimeout(exportTime),
		otlptracehttp.WithRetry(otlptracehttp.RetryConfig{Enabled: true, InitialInterval: 500 * time.Millisecond, MaxInterval: 2 * time.Second, MaxElapsedTime: exportTime}),
	)
	if err != nil {
		return nil, err
	}
	own := resource.NewSchemaless(semconv.ServiceName("tollgate"), semconv.ServiceVersion(cfg.Version), semconv.ServiceInstanceID(cfg.NodeID))
	// OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES overrule it.
	self, err := resource.Merge(own, resource.Environment())
	if err != nil {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w", err)
	}
	n := &counts{}
	t := &Tracer{counts: n, provider: sdktrace.NewTracerProvider(
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(cfg.Ratio))),
		sdktrace.WithResource(self),
		sdktrace.WithSpanProcessor(n),
		sdktrace.WithBatcher(&exporter{SpanExporter: client, counts: n, log: cfg.Logger},
			sdktrace.WithMaxQueueSize(maxQueue), sdktrace.WithMaxExportBatchSize(batchSpans),
			sdktrace.WithBatchTimeout(batchTime), sdktrace.WithExportTimeout(exportTime)),
	)}
	t.tracer = t.provider.Tracer("github.com/tollgate/tollgate")
	return t, nil
}

// Close sends the spans that wait, within ctx, and ends the Tracer.
func (t *Tracer) Close(ctx context.Context) error {
	if err := t.provider.Shutdown(ctx); err != nil {
		return fmt.Errorf("traces: spans were not sent: %w", err)
	}
	return nil
}

// parentage reads traceparent and tracestate.
var parentage propagation.TraceContext

// carrier is the two fields, as read or as to be sent.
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
		ctx = parentage.Extract(ctx, &carrier{string(parent), string(state)})
	}
	// The name is settled when the endpoint is known.
	ctx, span := t.tracer.Start(ctx, "HTTP", trace.WithTimestamp(at), trace.WithSpanKind(trace.SpanKindServer))
	return &requestSpan{tracer: t.tracer, ctx: ctx, span: span}
}

// Keys of attributes that no convention has.
const (
	keyDomain     = attribute.Key("tollgate.domain")
	keyPlugin     = attribute.Key("tollgate.plugin")
	keyResultCode = attribute.Key("tollgate.result_code")
	keyRequestID  = attribute.Key("tollgate.request_id")
	keyCut        = attribute.Key("tollgate.cut")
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

// counts is how many spans there were. It is a span processor that only counts.
type counts struct{ ended, sent, failed atomic.Uint64 }

// Register tells reg about the numbers of spans.
func (t *Tracer) Register(reg prometheus.Registerer) error {
	counter := func(state string, n *atomic.Uint64) error {
		return reg.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name:        "tollgate_trace_spans_total",
			Help:        "Spans of traces, by state: ended (recorded), sent (the collector accepted them) or failed (it did not). The others wait or were dropped, because the queue was full.",
			ConstLabels: prometheus.Labels{"state": state},
		}, func() float64 { return float64(n.Load()) }))
	}
	return errors.Join(counter("ended", &t.counts.ended), counter("sent", &t.counts.sent), counter("failed", &t.counts.failed))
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

// exporter counts what is sent, and keeps errors from the SDK, which would write
// each to standard error.
type exporter struct {
	sdktrace.SpanExporter
	counts *counts
	log    *slog.Logger
	warned time.Time // one call of ExportSpans is made at a time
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
		e.log.Warn("spans of traces cannot be sent, and are lost", "spans", len(spans), "error", err)
	}
	return nil
}
