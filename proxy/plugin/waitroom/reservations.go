package waitroom

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Outlast lets a request that only the reservations of other requests have blocked ask again, until the deadline. It takes the
// latest verdict and returns the final one, and only the client's errors.
//
// Such requests form no queue. Their costs differ widely, and a small one that fits must not wait behind a large one.
func (r *Room) Outlast(
	limits Limits, request *quota.Request, client Client, v quota.Verdict, deadline time.Time,
) (quota.Verdict, error) {
	counter := nameOf(request, &v)
	if !r.beginOutlasting(counter) {
		r.turnedAway.Add(1)
		return v, nil
	}
	defer r.endOutlasting(counter)

	mayWait, err := r.beginWait(request, client, v)
	if !mayWait {
		return v, err
	}

	for backoff := minBackoff; v.AwaitsReservations(); backoff = min(2*backoff, maxBackoff) {
		left := r.timeUntil(deadline)
		if left <= 0 {
			break
		}
		time.Sleep(min(backoff, left))
		if err := client.Check(); err != nil {
			return v, err
		}

		next, err := limits.Take(request)
		if err == nil { // otherwise the cluster may still decide in time, and the request must not fail open
			v = next
		}
	}
	return v, nil
}

// counterName identifies a counter whose limit has no wait, and thus no quota.Queue.
type counterName struct {
	owner, caller string
	limit         quota.LimitName
}

// nameOf returns the counter that has rejected a request.
func nameOf(request *quota.Request, v *quota.Verdict) counterName {
	name := counterName{owner: request.API, limit: quota.LimitName{Prepaid: true, By: quota.ByConsumer}}
	if !v.Insufficient {
		name.limit = v.By.Name()
	}

	caller := request.Caller
	if v.Scope == quota.ScopeProduct && request.Product != "" {
		name.owner = request.Product
		caller = request.ProductCaller
	}
	if name.limit.By != quota.ByAll {
		name.caller = string(caller.CallerBy(name.limit.By))
	}
	return name
}

// beginOutlasting counts a request as waiting, unless there is no room for it.
func (r *Room) beginOutlasting(counter counterName) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.outlasting[counter] >= MaxQueued || r.waiting.Load() >= MaxWaiting {
		return false
	}
	r.outlasting[counter]++
	r.waiting.Add(1)
	return true
}

func (r *Room) endOutlasting(counter counterName) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.waiting.Add(-1)
	r.outlasting[counter]--
	if r.outlasting[counter] == 0 {
		delete(r.outlasting, counter)
	}
}

// timeUntil returns how long a request with that deadline may still wait.
func (r *Room) timeUntil(deadline time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := waiter{deadline: deadline}
	r.shorten(&w)
	return time.Until(w.deadline)
}
