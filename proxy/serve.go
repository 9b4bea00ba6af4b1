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
	e := p.begin(downstream)
	defer p.release(e)
	p.respond(e, p.guard(e, (*exchange).run))
}

// respond sends and records the response. If err is nil, the response has already been filled in.
func (p *Proxy) respond(e *exchange, err error) {
	code := 0
	if err == nil {
		e.conclude(e.Response.Status)
	} else {
		rejection, ok := err.(*apierror.Sealed)
		if !ok {
			p.log.Error("a request failed unexpectedly", keyError, err, keyAPI, e.apiName(), keyEndpoint, e.endpoint)
			rejection = apierror.Internal
		}
		e.conclude(rejection.Status) // an API may send its errors with another status, which must not make them cost anything
		e.reject(rejection)
		code = rejection.Code
	}
	if p.guard(e, (*exchange).runResponsePlugins) != nil {
		e.reject(apierror.Internal)
	}

	e.sending.Leaving = p.isLeaving()
	e.addCommonHeaders()
	e.sending.Request = &e.counted
	e.sending.Broken = e.Broken
	if e.isGRPC() {
		e.sending.Ending = endGRPC
	}
	if e.api != nil {
		e.sending.Owner = e.api
	}
	e.guardResponse()
	length := e.downstream.Send(&e.Response, &e.sending)

	_ = p.guard(e, func(c *exchange) error { // a panic here must not affect the response
		c.record(code, length)
		return nil
	})
	if p.log.Enabled(context.Background(), slog.LevelDebug) {
		e.logTo(p.log, e.Response.Status, code)
	}
}

// conclude settles the request's accounts, given the status of its response.
func (e *exchange) conclude(status int) {
	if e.clientLeft {
		status = charge.NoStatus
	}
	e.Conclude(status)
	if used := e.proxy.cfg.KeyUsed; used != nil && e.Consumer != nil {
		if key := e.Key(); key != nil {
			used(e.Consumer, key)
		}
	}
}

// addCommonHeaders adds the headers that every response carries.
func (e *exchange) addCommonHeaders() {
	e.addIDHeader()
	if _, ok := e.Response.Fields.First(header.Date); !ok {
		e.Response.Add(dateName, e.proxy.clock.date(time.Now()))
	}
}

func (e *exchange) logTo(log *slog.Logger, status, code int) {
	log.Debug("request", keyMethod, e.Request.Method, keyAPI, e.apiName(), keyEndpoint, e.endpoint,
		keyStatus, status, keyCode, code, keyTookSeconds, time.Since(e.downstream.Began()).Seconds(), keyCause, e.Cause)
}

// panicked counts a panic and logs it with its stack.
func (p *Proxy) panicked(v any, where ...any) {
	p.metrics.panics.Inc()
	attrs := append(where, slog.String(keyPanic, fmt.Sprint(v)), slog.String(keyStack, string(debug.Stack())))
	p.log.Error("a request panicked", attrs...)
}

// guard runs one stage of the pipeline and converts a panic into an error.
func (p *Proxy) guard(e *exchange, stage func(*exchange) error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			p.panicked(v, keyAPI, e.apiName(), keyEndpoint, e.endpoint)
			err = apierror.Internal
		}
	}()
	return stage(e)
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

// scopeNames holds the names of the quota scopes for logs and metrics.
var scopeNames = [...]string{
	quota.NoScope:       "",
	quota.ScopeProduct:  "product",
	quota.ScopeAPI:      "domain",
	quota.ScopeEndpoint: "endpoint",
}

// record records the request's outcome. Durations and final byte counts are added when the response completes.
func (e *exchange) record(code int, length int64) {
	outcome := &e.outcome
	units, reserved, charged := e.Cost()
	*outcome = telemetry.Outcome{
		Series:      e.series,
		Trace:       e.trace,
		Host:        e.Upstream.Forwarded.Host,
		Scheme:      e.Upstream.Forwarded.Scheme,
		ErrorStatus: e.errorStatus,
		Sent:        length,
		Charged:     charged,
		Log:         e.proxy.cfg.AccessLog,
		Entry: accesslog.Entry{
			Time:          e.downstream.Began(),
			RequestID:     e.ID,
			ClientAddress: e.Upstream.Forwarded.Client,
			Method:        e.Request.Method,
			Path:          e.Request.Target,
			API:           e.apiName(),
			Endpoint:      e.endpoint,
			Tool:          e.tool(),
			PublicURL:     e.publicURL,
			Status:        e.Response.Status,
			ResultCode:    code,
			Plugin:        e.By,
			QuotaUnits:    units,
			QuotaReserved: reserved,
			QuotaLevel:    scopeNames[e.LimitScope],
			Waited:        e.Waited,
			Shadowed:      e.Shadowed,
			ClientError:   e.ClientError,
			Upstream:      e.Server,
			NamedAddress:  e.ServerAddress,
			UpstreamTime:  e.ServerTook,
		},
	}

	consumer, product := e.sender()
	if consumer != nil {
		outcome.Consumer = consumer.ID
		outcome.Product = product
	}
	if product != "" {
		outcome.Sold = e.api.seriesForProduct(product)
	}
	if rejected := e.proxy.cfg.Rejected; rejected != nil && consumer != nil && code != 0 {
		limit, _ := e.Exceeded()
		rejected(Rejection{API: e.api.key, Consumer: consumer, Code: code, Limit: limit})
	}

	if e.LLM != nil {
		outcome.Metered = &e.LLM.Logged
	}
	if outcome.Log != nil {
		if e.trace != nil {
			outcome.TraceID = []byte(e.trace.ID())
		} else {
			outcome.TraceID = traceID(e.Request.Fields)
		}
	}
	if !e.proxy.cfg.LogQueries {
		outcome.Path = withoutQuery(outcome.Path)
	} else if e.Server == "" { // no backend took the request, so it may have been meant for any API
		outcome.Path = e.proxy.table.Load().keyParameters.Strip(outcome.Path)
	}
	e.downstream.Record(outcome)
}

// respondUnread sends and logs an error response without reading the client's request.
func (p *Proxy) respondUnread(to io.Writer, address []byte, rejection *apierror.Sealed) error {
	var buf [2 * 16]byte
	id := newID(&buf)
	begun := time.Now()
	_, err := to.Write(http1.RawResponse(rejection, id, p.clock.date(begun)))

	if log := p.cfg.AccessLog; log != nil {
		entry := accesslog.Entry{
			Time:          begun,
			RequestID:     id,
			ClientAddress: address,
			Status:        rejection.Status,
			ResultCode:    rejection.Code,
			BytesOut:      int64(len(rejection.Body)),
			Total:         time.Since(begun),
		}
		if err != nil {
			entry.BytesOut = 0
			entry.Cut = accesslog.Client
		}
		log.Put(log.Record(&entry))
	}
	return err
}

// Log attribute keys.
const (
	keyCause       = "cause"
	keyCode        = "code"
	keyAPI         = "domain"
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

	byReason [upstream.Reasons]logThrottle
}

// logThrottle allows one log line per failureLogInterval and counts the suppressed ones.
type logThrottle struct {
	mu      sync.Mutex
	last    time.Time
	omitted int
}

// allow reports whether a line may be logged now, and how many were suppressed since the last one.
func (s *logThrottle) allow(now time.Time) (omitted int, due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.IsZero() && now.Sub(s.last) < failureLogInterval {
		s.omitted++
		return 0, false
	}
	omitted = s.omitted
	s.last = now
	s.omitted = 0
	return omitted, true
}

// add logs a failure, subject to throttling.
func (l *failureLog) add(server string, e *upstream.Error, now time.Time) {
	omitted, due := l.byReason[e.Reason].allow(now)
	if !due {
		return
	}
	l.log.Warn(l.msg, keyAPI, l.api, keyServer, server, keyReason, e.Reason.String(), keyError, e.Err, keyOmitted, omitted)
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
	if omitted, due := i.lines.allow(time.Now()); due {
		i.log.Warn("admitted a request that failed validation",
			keyAPI, i.api, keyEndpoint, endpoint, keyViolation, clientError, keyOmitted, omitted)
	}
}
