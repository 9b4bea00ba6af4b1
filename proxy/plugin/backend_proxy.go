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

// buildEndpointProxy builds a separate step for an endpoint that overrides HTTP_PROXY, tries its targets in order, reads
// its cost from a response header, or calls a model provider.
func buildEndpointProxy(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
	if api.Proxy(endpoint).FailsOver() {
		return newFailover(env, api, endpoint)
	}

	charge := newHeaderCharge(env, endpoint.Plugins.UsageCost)
	keys := soleProviderKeys(api, endpoint)
	if charge.settle == nil && endpoint.Plugins.HTTPProxy == nil && keys == nil {
		return nil, nil
	}

	p, err := newHTTPProxy(env, api.Proxy(endpoint))
	if err != nil {
		return nil, err
	}
	p.headerCharge = charge
	if keys != nil {
		return soleProvider{p, keys}, nil
	}
	return p, nil
}

func buildHTTPProxy(env *Env, api *config.API) (Step, error) {
	if api.Plugins.HTTPProxy.FailsOver() { // see buildEndpointProxy
		return nil, nil
	}
	return newHTTPProxy(env, api.Plugins.HTTPProxy)
}

func newHTTPProxy(env *Env, from *config.HTTPProxy) (*httpProxy, error) {
	servers, err := env.Servers(from)
	if err != nil {
		return nil, err
	}

	p := &httpProxy{
		servers:    servers,
		observer:   env.Upstream,
		lingering:  env.Lingering,
		hash:       from.Balance == config.Hash,
		clientHost: from.HostHeader == config.HostOfClient,
		rule:       from.Balance,
		timeout:    time.Duration(from.TimeoutMillis) * time.Millisecond,
		retry:      newRetry(env, from),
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
func (p *httpProxy) key(e *Exchange) uint64 {
	if !p.hash {
		return 0
	}
	if p.header != nil {
		if value, ok := e.Request.Fields.Value(p.header); ok {
			return upstream.HashOf(value)
		}
	}
	address := e.Client.As16()
	return upstream.HashOf(address[:])
}

func (p *httpProxy) Serve(e *Exchange) (responded bool, err error) {
	start := time.Now()
	if p.clientHost {
		e.Upstream.HostHeader = e.Upstream.Forwarded.Host
	}
	if e.Upstream.ResponseTimeout != upstream.Forever {
		e.Upstream.ResponseTimeout = p.timeout
	}

	mayRetry := p.retry.allows(&e.Upstream)
	err = p.send(e)
	if mayRetry {
		err = p.retryAsNeeded(e, err)
	}

	e.Response.Took = time.Since(start)
	e.Server = e.Response.Target
	e.ServerAddress = p.servers.AddressOf(e.Response.Target)
	e.ServerTook = e.Response.Took
	if err != nil {
		return false, p.fail(e, err)
	}

	server := e.Response.Target
	p.observer.Responded(e.Response.Took)
	p.report(e)
	if p.redirects != nil {
		p.redirects.rewrite(e, p.servers)
	}
	if e.Response.Coming != nil {
		e.Broken = func(failed *upstream.Error) {
			if failed.Err != upstream.ErrCut {
				p.observer.Failed(server, failed)
			}
		}
	}
	return true, nil
}

// fail records a request that got no usable response, and returns the error for the client.
func (p *httpProxy) fail(e *Exchange, err error) error {
	e.Cause = err
	p.reportUnseen(e, err)
	if err == upstream.ErrCut { // the cluster can no longer account for the request
		return apierror.QuotaUndecided
	}

	var failed *upstream.Error
	if !errors.As(err, &failed) {
		return err
	}

	p.observer.Failed(e.Response.Target, failed)
	switch failed.Reason {
	case upstream.NoTarget:
		return apierror.NoTarget
	case upstream.Timeout:
		return apierror.TimedOut
	case upstream.Full:
		return apierror.ResponsesFull
	}
	return apierror.Unreachable
}

// send forwards the request. It only resends the request if the backend had closed an idle connection.
func (p *httpProxy) send(e *Exchange) error {
	span := e.beginSpan(config.PluginHTTPProxy, &e.Upstream)
	resent, err := p.forward(e)
	e.endSpan(span, &e.Response, &e.Upstream, resent, err)
	if resent {
		p.observer.Retried()
	}
	return err
}

// retryAsNeeded retries the request for as long as the result calls for it and the retry limits allow.
func (p *httpProxy) retryAsNeeded(e *Exchange, err error) error {
	for range p.retry.times {
		if e.hasHungUp() || !p.retry.wants(&e.Response, err) {
			break
		}
		withinBudget := p.retry.budget.enter()
		if !withinBudget {
			break
		}

		if failed, ok := err.(*upstream.Error); ok {
			p.observer.Failed(e.Response.Target, failed)
		}
		p.observer.Retried()
		err = p.resend(e)
	}
	return err
}

func (p *httpProxy) resend(e *Exchange) error {
	defer p.retry.budget.leave() // even after a panic
	return p.send(e)
}

func (p *httpProxy) Explain(e *Exchange) Finding {
	if p.clientHost {
		e.Upstream.HostHeader = e.Upstream.Forwarded.Host
	}

	all := p.servers.Plan(e.Upstream.Path, e.Upstream.Query, p.key(e))
	var available, skipped []string
	for _, t := range all {
		if t.Out != "" {
			skipped = append(skipped, t.URL+" "+t.Out)
			continue
		}

		e.Plan = append(e.Plan, t)
		if t.Due { // the hash selects this target: put it first
			last := len(e.Plan) - 1
			e.Plan[0], e.Plan[last] = e.Plan[last], e.Plan[0]
		}

		text := t.URL
		if t.Weight != 1 {
			text = fmt.Sprintf("%s (weight %d)", text, t.Weight)
		}
		available = append(available, text)
	}
	if len(available) == 0 {
		return reject(apierror.NoTarget, "no target is available: "+strings.Join(skipped, "; "))
	}

	reason := e.Upstream.Method + " " + e.Plan[0].URL
	switch {
	case len(all) == 1:
	case e.Plan[0].Due:
		reason += fmt.Sprintf(", chosen by %s from the targets %s", p.rule, strings.Join(available, ", "))
	default:
		reason = fmt.Sprintf("%s to one of these, by %s: %s", e.Upstream.Method, p.rule, strings.Join(available, ", "))
	}
	if p.retry.allows(&e.Upstream) {
		reason += fmt.Sprintf("; retried up to %d times if there is no usable response", p.retry.times)
	}
	if len(skipped) > 0 {
		reason += "; currently skipped: " + strings.Join(skipped, "; ")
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
	running := r.running.Add(1)
	if running > freeRetries && running*retryShare > r.InFlight() {
		r.running.Add(-1)
		r.Rejected.Inc()
		return false
	}
	return true
}

func (r *Retries) leave() { r.running.Add(-1) }

// retry is an endpoint's retry policy.
type retry struct {
	times    int64
	statuses []int
	budget   *Retries
}

func newRetry(env *Env, from *config.HTTPProxy) retry {
	r := retry{times: from.Retries, statuses: from.RetryOn, budget: env.Retries}
	if r.statuses == nil {
		r.statuses = config.DefaultRetryOn
	}
	return r
}

// allows reports whether a request can be retried, which requires an idempotent method (RFC 9110 9.2.2) and a
// fully buffered body. Extension methods such as LOCK are not assumed to be idempotent.
func (r *retry) allows(u *upstream.Request) bool {
	return r.times > 0 && u.Coming == nil && u.Method != "POST" && u.Method != "PATCH" && !httpreq.IsExtension(u.Method)
}

// wants reports whether the result of an attempt warrants a retry.
func (r *retry) wants(resp *upstream.Response, err error) bool {
	if err == nil {
		return slices.Contains(r.statuses, resp.Status)
	}
	failed, ok := err.(*upstream.Error)
	return ok && (failed.Reason == upstream.Timeout || failed.Reason == upstream.Connect || failed.Reason == upstream.Broken)
}
