package plugin

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
)

// Observer gets the results of calls to backends, Pre APIs and services of FORWARD_AUTH. Its
// methods may be called at the same time.
type Observer interface {
	// Responded reports a response, and the time until its header and the held part of its body
	// had arrived.
	Responded(time.Duration)
	// Failed reports a call without a usable response, or a response that broke off. server is
	// the host of the server.
	Failed(server string, e *upstream.Error)
	// Retried reports that a request was sent again.
	Retried()
}

// httpProxy is the plugin HTTP_PROXY: it sends requests to the backends.
type httpProxy struct {
	servers  *upstream.Group
	observer Observer
	// redirects is nil if paths in responses are not rewritten.
	redirects *redirects
	// hash is true if a hash selects the target: of the header, or of the client's address if
	// header is nil.
	hash   bool
	header []byte
	// clientHost is true if the backend gets the Host of the client.
	clientHost bool
	// timeout replaces the timeout of the node. 0 means the timeout of the node.
	timeout time.Duration
	retry   retry
	// rule describes for people how the target is selected.
	rule string
	// settle is the response header with the real cost of the call. It is nil if there is no such
	// header. reserve is the number of units that each call reserves. unsettled counts responses
	// without a valid cost, and overReserve counts units beyond the reservation.
	settle                 []byte
	reserve                uint64
	unsettled, overReserve Counter
}

// buildOwnProxy builds the step for an endpoint with its own HTTP_PROXY, or with a response
// header that reports the cost.
func buildOwnProxy(env *Env, d *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	cost := e.Plugins.UsageCost
	settles := cost != nil && cost.SettleHeader != ""
	if !settles && e.Plugins.HTTPProxy == nil {
		return nil, nil
	}
	p, err := newHTTPProxy(env, d.Proxy(e))
	if err == nil && settles {
		p.settle, p.reserve = []byte(cost.SettleHeader), uint64(cost.Units)
		p.unsettled, p.overReserve = env.Unsettled, env.OverReserve
	}
	return p, err
}

// settleRequest charges the cost that the response reports. Without a valid cost, the call costs
// what it reserved.
func (p *httpProxy) settleRequest(c *Exchange) {
	if p.settle == nil {
		return
	}
	value, _ := c.Response.Fields.Only(p.settle)
	units, err := strconv.ParseUint(string(value), 10, 63)
	if err != nil || units > maxSettled {
		p.unsettled.Inc()
		return
	}
	if units > p.reserve && c.hasReserved() {
		p.overReserve.Add(float64(units - p.reserve))
	}
	c.SettleUnits(int64(units))
	c.Units = int64(units)
}

// maxSettled is the highest cost that a response may report, in units.
const maxSettled = 1_000_000_000_000

func buildHTTPProxy(env *Env, d *catalog.Domain) (Step, error) {
	return newHTTPProxy(env, d.Plugins.HTTPProxy)
}

func newHTTPProxy(env *Env, from *catalog.HTTPProxy) (*httpProxy, error) {
	servers, err := env.Servers(from)
	if err != nil {
		return nil, err
	}
	p := &httpProxy{
		servers: servers, observer: env.Upstream,
		hash: from.Balance == catalog.Hash, clientHost: from.HostHeader == catalog.HostOfClient,
		rule: from.Balance, timeout: time.Duration(from.TimeoutMillis) * time.Millisecond, retry: newRetry(env, from),
	}
	if from.RewritesRedirects() {
		p.redirects = &redirects{env.Serves, env.Mounted}
	}
	if p.rule == "" {
		p.rule = catalog.LeastRequests
	}
	if p.hash && from.HashHeader != "" {
		p.header = []byte(from.HashHeader)
		p.rule += " of " + from.HashHeader
	} else if p.hash {
		p.rule += " of the client's address"
	}
	return p, nil
}

// key returns the hash that selects the target, or 0 if no hash does.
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
	c.Server, c.ServerTook = c.Response.Target, c.Response.Took
	server := c.Response.Target
	if err == nil {
		p.observer.Responded(c.Response.Took)
		p.settleRequest(c)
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
	if err == upstream.ErrCut { // the cluster cannot count the call any more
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

// send sends the request. It sends the request a second time only if the backend had closed a
// kept connection.
func (p *httpProxy) send(c *Exchange) error {
	span := c.beginSpan(catalog.PluginHTTPProxy, &c.Upstream)
	again, err := p.servers.Do(&c.Upstream, &c.Response, p.key(c))
	if failed, ok := err.(*upstream.Error); c.accounts != nil && !(ok && failed.Unsent) {
		c.accounts.bill.reached = true
	}
	c.endSpan(span, &c.Response, &c.Upstream, again, err)
	if again {
		p.observer.Retried()
	}
	return err
}

// repeat sends the request again while the result asks for a retry and the limits allow one.
func (p *httpProxy) repeat(c *Exchange, err error) error {
	for n := p.retry.times; n > 0 && p.retry.wants(&c.Response, err) && p.retry.bound.enter(); n-- {
		if failed, ok := err.(*upstream.Error); ok {
			p.observer.Failed(c.Response.Target, failed)
		}
		p.observer.Retried()
		err = p.resend(c)
	}
	return err
}

func (p *httpProxy) resend(c *Exchange) error {
	defer p.retry.bound.leave() // also when something panics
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
		return reject(apierror.NoTarget, "no target would be tried now: "+strings.Join(out, "; "))
	}
	reason := c.Upstream.Method + " " + c.Plan[0].URL
	switch {
	case len(all) == 1:
	case c.Plan[0].Due:
		reason += fmt.Sprintf(", by %s of the targets %s", p.rule, strings.Join(open, ", "))
	default:
		reason = fmt.Sprintf("%s to one of these, by %s: %s", c.Upstream.Method, p.rule, strings.Join(open, ", "))
	}
	if p.retry.allows(&c.Upstream) {
		reason += fmt.Sprintf("; sent again up to %d times without a usable answer", p.retry.times)
	}
	if len(out) > 0 {
		reason += "; not tried now: " + strings.Join(out, "; ")
	}
	return Finding{Decision: Called, Reason: reason}
}

const (
	// At most one in retryShare requests in flight may be a retry, but freeRetries are always
	// allowed. So retries cannot overload a backend that fails under load.
	retryShare  = 5
	freeRetries = 3
)

// Retries limits the retries of a domain. Its methods may be called at the same time.
type Retries struct {
	// InFlight returns the number of requests of the domain in flight, including retries.
	InFlight func() int64
	// Rejected counts the retries that the limit prevented.
	Rejected Counter

	running atomic.Int64
}

// enter reports whether a retry may start. Each successful enter needs a leave.
func (r *Retries) enter() bool {
	if n := r.running.Add(1); n > freeRetries && n*retryShare > r.InFlight() {
		r.running.Add(-1)
		r.Rejected.Inc()
		return false
	}
	return true
}

func (r *Retries) leave() { r.running.Add(-1) }

// retry says when the requests of an endpoint are sent again.
type retry struct {
	times int64
	on    []int
	bound *Retries
}

func newRetry(env *Env, from *catalog.HTTPProxy) retry {
	r := retry{times: from.Retries, on: from.RetryOn, bound: env.Retries}
	if r.on == nil {
		r.on = catalog.DefaultRetryOn
	}
	return r
}

// allows reports whether a request may be sent again. Its method must be idempotent (RFC 9110
// 9.2.2), and its whole body must be held in memory.
func (r *retry) allows(u *upstream.Request) bool {
	return r.times > 0 && u.Coming == nil && u.Method != "POST" && u.Method != "PATCH"
}

// wants reports whether the result of an attempt asks for a retry.
func (r *retry) wants(a *upstream.Response, err error) bool {
	if err == nil {
		return slices.Contains(r.on, a.Status)
	}
	failed, ok := err.(*upstream.Error)
	return ok && (failed.Reason == upstream.Timeout || failed.Reason == upstream.Connect || failed.Reason == upstream.Broken)
}
