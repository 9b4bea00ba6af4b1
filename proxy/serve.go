package proxy

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/http1"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/quota"
)

// serve is the outermost request handler. It turns every outcome into a status, body, log line and metric.
func (p *Proxy) serve(downstream server.Downstream) {
	c := p.begin(downstream)
	defer p.release(c)
	p.respond(c, p.guard(c, (*exchange).whole))
}

// respond sends and records the response. If err is nil, the response has already been filled in.
func (p *Proxy) respond(c *exchange, err error) {
	code := 0
	if err == nil {
		c.conclude(c.Response.Status)
	} else {
		e, ok := err.(*apierror.Sealed)
		if !ok {
			p.log.Error("a request failed unexpectedly", keyError, err, keyDomain, c.key(), keyEndpoint, c.endpoint)
			e = apierror.Internal
		}
		c.conclude(e.Status) // an API may send its errors with another status, which must not make them cost anything
		c.reject(e)
		code = e.Code
	}
	if p.guard(c, (*exchange).leave) != nil {
		c.reject(apierror.Internal)
	}
	c.sending.Leaving = p.isLeaving()
	c.complete()
	c.sending.Request, c.sending.Broken = &c.counted, c.Broken
	if c.isGRPC() {
		c.sending.Ending = endGRPC
	}
	if c.api != nil {
		c.sending.Owner = c.api
	}
	c.guardResponse()
	length := c.downstream.Send(&c.Response, &c.sending)
	_ = p.guard(c, func(c *exchange) error { // a panic here must not affect the response
		c.record(code, length)
		return nil
	})
	if p.log.Enabled(context.Background(), slog.LevelDebug) {
		c.logTo(p.log, c.Response.Status, code)
	}
}

// conclude settles the request's accounts, given the status of its response.
func (c *exchange) conclude(status int) {
	if c.clientLeft {
		status = charge.NoStatus
	}
	c.Conclude(status)
	if used := c.proxy.cfg.KeyUsed; used != nil && c.Consumer != nil {
		if key := c.Key(); key != nil {
			used(c.Consumer, key)
		}
	}
}

// complete adds the headers that every response carries.
func (c *exchange) complete() {
	c.tellID()
	if _, ok := c.Response.Fields.First(header.Date); !ok {
		c.Response.Add(dateName, c.proxy.clock.date(time.Now()))
	}
}

func (c *exchange) logTo(log *slog.Logger, status, code int) {
	log.Debug("request", keyMethod, c.Request.Method, keyDomain, c.key(), keyEndpoint, c.endpoint,
		keyStatus, status, keyCode, code, keyTookSeconds, time.Since(c.downstream.Began()).Seconds(), keyCause, c.Cause)
}

// panicked counts a panic and logs it with its stack.
func (p *Proxy) panicked(v any, where ...any) {
	p.metrics.panics.Inc()
	p.log.Error("a request panicked", append(where, slog.String(keyPanic, fmt.Sprint(v)), slog.String(keyStack, string(debug.Stack())))...)
}

// guard runs one stage of the pipeline and converts a panic into an error.
func (p *Proxy) guard(c *exchange, stretch func(*exchange) error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			p.panicked(v, keyDomain, c.key(), keyEndpoint, c.endpoint)
			err = apierror.Internal
		}
	}()
	return stretch(c)
}

// clock caches the value of the Date header for one second.
type clock struct{ now atomic.Pointer[tick] }

type tick struct {
	second int64
	date   []byte
}

// date returns the Date value for now. The caller must not modify it.
func (c *clock) date(now time.Time) []byte {
	t := c.now.Load()
	if t == nil || t.second != now.Unix() {
		t = &tick{now.Unix(), now.UTC().AppendFormat(nil, http.TimeFormat)}
		c.now.Store(t)
	}
	return t.date
}

// levels holds the names of the quota levels for logs and metrics.
var levels = [...]string{quota.NoScope: "", quota.ScopeProduct: "product", quota.ScopeAPI: "domain", quota.ScopeEndpoint: "endpoint"}

// record records the request's outcome. Durations and final byte counts are added when the response completes.
func (c *exchange) record(code int, length int64) {
	t := &c.outcome
	units, reserved, charged := c.Cost()
	*t = telemetry.Outcome{
		Series: c.series, Trace: c.trace, Host: c.Upstream.Forwarded.Host, Scheme: c.Upstream.Forwarded.Scheme,
		ErrorStatus: c.errorStatus, Sent: length, Charged: charged, Log: c.proxy.cfg.AccessLog,
		Entry: accesslog.Entry{
			Time: c.downstream.Began(), RequestID: c.ID, ClientAddress: c.Upstream.Forwarded.Client,
			Method: c.Request.Method, Path: c.Request.Target,
			API: c.key(), Endpoint: c.endpoint, Tool: c.tool(), PublicURL: c.publicURL,
			Status: c.Response.Status, ResultCode: code,
			Plugin: c.By, QuotaUnits: units, QuotaReserved: reserved, QuotaLevel: levels[c.LimitScope], Waited: c.Waited, Shadowed: c.Shadowed, ClientError: c.ClientError,
			Upstream: c.Server, NamedAddress: c.ServerAddress, UpstreamTime: c.ServerTook,
		},
	}
	who, product := c.sender()
	if who != nil {
		t.Consumer, t.Product = who.ID, product
	}
	if product != "" {
		t.Sold = c.api.soldBy(product)
	}
	if rejected := c.proxy.cfg.Rejected; rejected != nil && who != nil && code != 0 {
		limit, _ := c.Exceeded()
		rejected(Rejection{API: c.api.key, Consumer: who, Code: code, Limit: limit})
	}
	if c.LLM != nil {
		t.Metered = &c.LLM.Logged
	}
	if t.Log != nil {
		if c.trace != nil {
			t.TraceID = []byte(c.trace.ID())
		} else {
			t.TraceID = traceID(c.Request.Fields)
		}
	}
	if !c.proxy.cfg.LogQueries {
		t.Path = withoutQuery(t.Path)
	} else if c.Server == "" { // no backend took the request, so it may have been meant for any API
		t.Path = c.proxy.table.Load().keyParameters.Strip(t.Path)
	}
	c.downstream.Record(t)
}

// respondUnread sends and logs an error response without reading the client's request.
func (p *Proxy) respondUnread(to io.Writer, address []byte, say *apierror.Sealed) error {
	var buf [2 * 16]byte
	id, begun := newID(&buf), time.Now()
	_, err := to.Write(http1.RawResponse(say, id, p.clock.date(begun)))
	if log := p.cfg.AccessLog; log != nil {
		e := accesslog.Entry{
			Time: begun, RequestID: id, ClientAddress: address,
			Status: say.Status, ResultCode: say.Code, BytesOut: int64(len(say.Body)), Total: time.Since(begun),
		}
		if err != nil {
			e.BytesOut, e.Cut = 0, accesslog.Client
		}
		log.Put(log.Record(&e))
	}
	return err
}

// Log attribute keys.
const (
	keyCause       = "cause"
	keyCode        = "code"
	keyDomain      = "domain"
	keyEndpoint    = "endpoint"
	keyError       = "error"
	keyMethod      = "method"
	keyViolation   = "mistake"
	keyOmitted     = "omitted"
	keyPanic       = "panic"
	keyReason      = "reason"
	keySeconds     = "seconds"
	keyServer      = "server"
	keyStack       = "stack"
	keyStatus      = "status"
	keyTookSeconds = "tookSeconds"
)

// failureLogInterval is the minimum time between log lines for the same API and failure reason. Otherwise a
// failing backend would produce one line per request.
const failureLogInterval = 10 * time.Second

// failureLog logs one API's backend failures.
type failureLog struct {
	log      *slog.Logger
	msg, api string

	by [upstream.Reasons]logThrottle
}

// logThrottle allows one log line per failureLogInterval and counts the suppressed ones.
type logThrottle struct {
	mu      sync.Mutex
	last    time.Time
	omitted int
}

// line reports whether a line may be logged now, and how many were suppressed since the last one.
func (s *logThrottle) line(now time.Time) (omitted int, due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.IsZero() && now.Sub(s.last) < failureLogInterval {
		s.omitted++
		return 0, false
	}
	omitted, s.last, s.omitted = s.omitted, now, 0
	return omitted, true
}

// add logs a failure, subject to throttling.
func (l *failureLog) add(server string, e *upstream.Error, now time.Time) {
	omitted, due := l.by[e.Reason].line(now)
	if !due {
		return
	}
	l.log.Warn(l.msg, keyDomain, l.api, keyServer, server, keyReason, e.Reason.String(), keyError, e.Err, keyOmitted, omitted)
}

// invalidRequests implements plugin.InvalidRequests for one API.
type invalidRequests struct {
	total prometheus.Counter
	log   *slog.Logger
	api   string
	lines logThrottle
}

// Rejected implements plugin.InvalidRequests.
func (i *invalidRequests) Rejected() { i.total.Inc() }

// Reported implements plugin.InvalidRequests. The warning is throttled because clients repeat their errors on
// every request, but the access log records them all.
func (i *invalidRequests) Reported(endpoint, clientError string) {
	i.total.Inc()
	if omitted, due := i.lines.line(time.Now()); due {
		i.log.Warn("admitted a request that failed validation", keyDomain, i.api, keyEndpoint, endpoint, keyViolation, clientError, keyOmitted, omitted)
	}
}
