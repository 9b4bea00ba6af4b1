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
	"github.com/tollgate/tollgate/store/quota"
)

// serve is the outermost wrapper: whatever happens to a call becomes status, body, log
// line and metric here.
func (p *Proxy) serve(downstream server.Downstream) {
	c := p.begin(downstream)
	defer p.release(c)
	p.respond(c, p.guard(c, (*exchange).whole))
}

// respond sends what has become of a call. Without an error the answer is
// already there.
func (p *Proxy) respond(c *exchange, err error) {
	code := 0
	c.Conclude()
	if err != nil {
		e, ok := err.(*apierror.Sealed)
		if !ok {
			p.log.Error("a request failed unexpectedly", keyError, err, keyDomain, c.key(), keyEndpoint, c.endpoint)
			e = apierror.Internal
		}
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
	if c.domain != nil {
		c.sending.Owner = c.domain
	}
	length := c.downstream.Send(&c.Response, &c.sending)
	_ = p.guard(c, func(c *exchange) error { // the answer stands without its record
		c.record(code, length)
		return nil
	})
	if p.log.Enabled(context.Background(), slog.LevelDebug) {
		c.logTo(p.log, c.Response.Status, code)
	}
}

// complete adds the fields that each answer has.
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

// guard runs one stretch of a call's way and turns a panic into an error.
func (p *Proxy) guard(c *exchange, stretch func(*exchange) error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			p.panicked(v, keyDomain, c.key(), keyEndpoint, c.endpoint)
			err = apierror.Internal
		}
	}()
	return stretch(c)
}

// clock tells the time as Date has it, made once a second.
type clock struct{ now atomic.Pointer[tick] }

type tick struct {
	second int64
	date   []byte
}

// date must not be changed.
func (c *clock) date(now time.Time) []byte {
	t := c.now.Load()
	if t == nil || t.second != now.Unix() {
		t = &tick{now.Unix(), now.UTC().AppendFormat(nil, http.TimeFormat)}
		c.now.Store(t)
	}
	return t.date
}

// levels are the levels of quotas in logs and metrics.
var levels = [...]string{quota.NoLevel: "", quota.OfProduct: "product", quota.OfDomain: "domain", quota.OfEndpoint: "endpoint"}

// record records the outcome of the request. The rest is recorded when the response has ended.
func (c *exchange) record(code int, length int64) {
	t := &c.outcome
	reserved, charged := c.Reserved()
	*t = telemetry.Outcome{
		Series: c.series, Trace: c.trace, Host: c.Upstream.Forwarded.Host, Scheme: c.Upstream.Forwarded.Scheme,
		Sent: length, Charged: charged, Log: c.proxy.cfg.AccessLog,
		Entry: accesslog.Entry{
			Time: c.downstream.Began(), RequestID: c.ID, ClientAddress: c.Upstream.Forwarded.Client,
			Method: c.Request.Method, Path: c.Request.Target,
			Domain: c.key(), Endpoint: c.endpoint, PublicURL: c.publicURL,
			Status: c.Response.Status, ResultCode: code,
			Plugin: c.By, QuotaUnits: c.Units, QuotaReserved: reserved, QuotaLevel: levels[c.Level], Waited: c.Waited, Shadowed: c.Shadowed, ClientError: c.ClientError,
			Upstream: c.Server, UpstreamTime: c.ServerTook,
		},
	}
	if t.Consumer, t.Product = c.sender(); t.Product != "" {
		t.Sold = c.domain.soldBy(t.Product)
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
	}
	c.downstream.Record(t)
}

// respondUnread sends an error to a client whose request is not read, and logs the error.
func (p *Proxy) respondUnread(to io.Writer, address []byte, say *apierror.Sealed) error {
	var bodyBuffer [2 * 16]byte
	id, begun := newID(&bodyBuffer), time.Now()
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

// Keys of log lines.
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

// failureInterval is how long a failure of the same domain and reason is only
// counted after one was logged: servers fail at the rate of requests.
const failureInterval = 10 * time.Second

// failureLog logs the failures of the servers of one domain.
type failureLog struct {
	log         *slog.Logger
	msg, domain string

	by [upstream.Reasons]logThrottle
}

// logThrottle lets one line of a kind through each failureInterval, and counts the others.
type logThrottle struct {
	mu      sync.Mutex
	last    time.Time
	omitted int
}

// line reports whether a line is due, and how many were omitted since the last one.
func (s *logThrottle) line(now time.Time) (omitted int, due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.IsZero() && now.Sub(s.last) < failureInterval {
		s.omitted++
		return 0, false
	}
	omitted, s.last, s.omitted = s.omitted, now, 0
	return omitted, true
}

// add logs a failure with its reason, or counts it for the next line.
func (l *failureLog) add(server string, e *upstream.Error, now time.Time) {
	omitted, due := l.by[e.Reason].line(now)
	if !due {
		return
	}
	l.log.Warn(l.msg, keyDomain, l.domain, keyServer, server, keyReason, e.Reason.String(), keyError, e.Err, keyOmitted, omitted)
}

// invalidRequests is the plugin.InvalidRequests of a domain.
type invalidRequests struct {
	total  prometheus.Counter
	log    *slog.Logger
	domain string
	lines  logThrottle
}

// Rejected implements plugin.InvalidRequests.
func (i *invalidRequests) Rejected() { i.total.Inc() }

// Reported implements plugin.InvalidRequests. Clients repeat their mistakes at the rate of
// requests: the log has one line in a while, the access log has all.
func (i *invalidRequests) Reported(endpoint, clientError string) {
	i.total.Inc()
	if omitted, due := i.lines.line(time.Now()); due {
		i.log.Warn("a request does not match the document, and passes", keyDomain, i.domain, keyEndpoint, endpoint, keyViolation, clientError, keyOmitted, omitted)
	}
}
