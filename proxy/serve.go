package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/server"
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
