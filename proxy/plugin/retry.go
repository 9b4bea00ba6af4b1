package plugin

import (
	"slices"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
)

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
