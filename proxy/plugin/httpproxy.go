package plugin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// Observer receives the results of requests to backends, Pre APIs and auth services. It must be safe for
// concurrent use.
type Observer interface {
	// Responded reports the time taken to receive a response's head and the buffered part of its body.
	Responded(time.Duration)
	// Failed reports a request that got no usable response, or a truncated one. server is the server's host.
	Failed(server string, e *upstream.Error)
	// Retried reports a retry.
	Retried()
}

// httpProxy implements the HTTP_PROXY plugin, which forwards requests to the backends.
type httpProxy struct {
	servers   *upstream.Group
	observer  Observer
	lingering *LingeringRequests
	// redirects is nil if paths in responses are not rewritten.
	redirects *redirects
	// hash enables hash balancing. The hash is computed from the named header, or from the client's address if
	// header is nil.
	hash   bool
	header []byte
	// clientHost forwards the client's Host header.
	clientHost bool
	// timeout, if nonzero, overrides the node's upstream timeout.
	timeout time.Duration
	retry   retry
	// rule is a human-readable description of the balancing method.
	rule string
	headerCharge
}

// buildOwnProxy builds a separate step for an endpoint that overrides HTTP_PROXY, tries its targets in order, reads
// its cost from a response header, or calls a model provider.
func buildOwnProxy(env *Env, d *config.API, e *config.Endpoint) (Step, error) {
	if d.Proxy(e).Overflows() {
		return newOverflow(env, d, e)
	}
	charge, keys := newHeaderCharge(env, e.Plugins.UsageCost), soleProviderKeys(d, e)
	if charge.settle == nil && e.Plugins.HTTPProxy == nil && keys == nil {
		return nil, nil
	}
	p, err := newHTTPProxy(env, d.Proxy(e))
	if err != nil {
		return nil, err
	}
	p.headerCharge = charge
	if keys != nil {
		return soleProvider{p, keys}, nil
	}
	return p, nil
}

func buildHTTPProxy(env *Env, d *config.API) (Step, error) {
	if d.Plugins.HTTPProxy.Overflows() { // see buildOwnProxy
		return nil, nil
	}
	return newHTTPProxy(env, d.Plugins.HTTPProxy)
}

func newHTTPProxy(env *Env, from *config.HTTPProxy) (*httpProxy, error) {
	servers, err := env.Servers(from)
	if err != nil {
		return nil, err
	}
	p := &httpProxy{
		servers: servers, observer: env.Upstream, lingering: env.Lingering,
		hash: from.Balance == config.Hash, clientHost: from.HostHeader == config.HostOfClient,
		rule: from.Balance, timeout: time.Duration(from.TimeoutMillis) * time.Millisecond, retry: newRetry(env, from),
	}
	if from.RewritesRedirects() {
		p.redirects = &redirects{env.Serves, env.Declares, env.Mounted}
	}
	if p.rule == "" {
		p.rule = config.LeastRequests
	}
	if p.hash && from.HashHeader != "" {
		p.header = []byte(from.HashHeader)
		p.rule += " of " + from.HashHeader
	} else if p.hash {
		p.rule += " of the client's address"
	}
	return p, nil
}

// key returns the request's balancing hash, or 0 if hash balancing is off.
func (p *httpProxy) key(c *Exchange) uint64 {
	if !p.hash {
		return 0
	}
	if p.header != nil {
		if value, ok := c.Request.Fields.Value(p.header); ok {
			return upstream.HashOf(value)
		}
	}
	address := c.Client.As16()
	return upstream.HashOf(address[:])
}

func (p *httpProxy) Serve(c *Exchange) (responded bool, err error) {
	start := time.Now()
	if p.clientHost {
		c.Upstream.HostHeader = c.Upstream.Forwarded.Host
	}
	if c.Upstream.ResponseTimeout != upstream.Forever {
		c.Upstream.ResponseTimeout = p.timeout
	}
	repeats := p.retry.allows(&c.Upstream)
	err = p.send(c)
	if repeats {
		err = p.repeat(c, err)
	}
	c.Response.Took = time.Since(start)
	c.Server, c.ServerAddress, c.ServerTook = c.Response.Target, p.servers.AddressOf(c.Response.Target), c.Response.Took
	server := c.Response.Target
	if err == nil {
		p.observer.Responded(c.Response.Took)
		p.report(c)
		if p.redirects != nil {
			p.redirects.rewrite(c, p.servers)
		}
		if c.Response.Coming != nil {
			c.Broken = func(e *upstream.Error) {
				if e.Err != upstream.ErrCut {
					p.observer.Failed(server, e)
				}
			}
		}
		return true, nil
	}
	c.Cause = err
	p.reportUnseen(c, err)
	if err == upstream.ErrCut { // the cluster can no longer account for the request
		return false, apierror.QuotaUndecided
	}
	var failed *upstream.Error
	if !errors.As(err, &failed) {
		return false, err
	}
	p.observer.Failed(server, failed)
	switch failed.Reason {
	case upstream.NoTarget:
		return false, apierror.NoTarget
	case upstream.Timeout:
		return false, apierror.TimedOut
	case upstream.Full:
		return false, apierror.ResponsesFull
	}
	return false, apierror.Unreachable
}

// send forwards the request. It only resends the request if the backend had closed an idle connection.
func (p *httpProxy) send(c *Exchange) error {
	span := c.beginSpan(config.PluginHTTPProxy, &c.Upstream)
	again, err := p.forward(c)
	c.endSpan(span, &c.Response, &c.Upstream, again, err)
	if again {
		p.observer.Retried()
	}
	return err
}

// repeat retries the request for as long as the result calls for it and the retry limits allow.
func (p *httpProxy) repeat(c *Exchange, err error) error {
	for n := p.retry.times; n > 0 && !c.hasHungUp() && p.retry.wants(&c.Response, err) && p.retry.bound.enter(); n-- {
		if failed, ok := err.(*upstream.Error); ok {
			p.observer.Failed(c.Response.Target, failed)
		}
		p.observer.Retried()
		err = p.resend(c)
	}
	return err
}

func (p *httpProxy) resend(c *Exchange) error {
	defer p.retry.bound.leave() // even after a panic
	return p.send(c)
}

func (p *httpProxy) Explain(c *Exchange) Finding {
	if p.clientHost {
		c.Upstream.HostHeader = c.Upstream.Forwarded.Host
	}
	all := p.servers.Plan(c.Upstream.Path, c.Upstream.Query, p.key(c))
	var open, out []string
	for _, t := range all {
		if t.Out != "" {
			out = append(out, t.URL+" "+t.Out)
			continue
		}
		c.Plan = append(c.Plan, t)
		if t.Due { // the hash selects this target: put it first
			last := len(c.Plan) - 1
			c.Plan[0], c.Plan[last] = c.Plan[last], c.Plan[0]
		}
		said := t.URL
		if t.Weight != 1 {
			said = fmt.Sprintf("%s (weight %d)", said, t.Weight)
		}
		open = append(open, said)
	}
	if len(open) == 0 {
		return reject(apierror.NoTarget, "no target is available: "+strings.Join(out, "; "))
	}
	reason := c.Upstream.Method + " " + c.Plan[0].URL
	switch {
	case len(all) == 1:
	case c.Plan[0].Due:
		reason += fmt.Sprintf(", chosen by %s from the targets %s", p.rule, strings.Join(open, ", "))
	default:
		reason = fmt.Sprintf("%s to one of these, by %s: %s", c.Upstream.Method, p.rule, strings.Join(open, ", "))
	}
	if p.retry.allows(&c.Upstream) {
		reason += fmt.Sprintf("; retried up to %d times if there is no usable response", p.retry.times)
	}
	if len(out) > 0 {
		reason += "; currently skipped: " + strings.Join(out, "; ")
	}
	return Finding{Decision: Called, Reason: reason}
}

const (
	// At most 1/retryShare of in-flight requests may be retries, but up to freeRetries concurrent retries are
	// always allowed. This stops retries from overwhelming a backend that is failing under load.
	retryShare  = 5
	freeRetries = 3
)

// Retries is an API's retry budget. It is safe for concurrent use.
type Retries struct {
	// InFlight returns the API's number of in-flight requests, including retries.
	InFlight func() int64
	// Rejected counts the retries that the budget prevented.
	Rejected Counter

	running atomic.Int64
}

// enter reports whether a retry may start. If so, the caller must call leave afterwards.
func (r *Retries) enter() bool {
	if n := r.running.Add(1); n > freeRetries && n*retryShare > r.InFlight() {
		r.running.Add(-1)
		r.Rejected.Inc()
		return false
	}
	return true
}

func (r *Retries) leave() { r.running.Add(-1) }

// retry is an endpoint's retry policy.
type retry struct {
	times int64
	on    []int
	bound *Retries
}

func newRetry(env *Env, from *config.HTTPProxy) retry {
	r := retry{times: from.Retries, on: from.RetryOn, bound: env.Retries}
	if r.on == nil {
		r.on = config.DefaultRetryOn
	}
	return r
}

// allows reports whether a request can be retried, which requires an idempotent method (RFC 9110 9.2.2) and a
// fully buffered body. Extension methods such as LOCK are not assumed to be idempotent.
func (r *retry) allows(u *upstream.Request) bool {
	return r.times > 0 && u.Coming == nil && u.Method != "POST" && u.Method != "PATCH" && !httpreq.IsExtension(u.Method)
}

// wants reports whether the result of an attempt warrants a retry.
func (r *retry) wants(a *upstream.Response, err error) bool {
	if err == nil {
		return slices.Contains(r.on, a.Status)
	}
	failed, ok := err.(*upstream.Error)
	return ok && (failed.Reason == upstream.Timeout || failed.Reason == upstream.Connect || failed.Reason == upstream.Broken)
}
