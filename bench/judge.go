package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/bench/rig"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
)

// maxEarly is the fraction of units that a run without faults may leave unused. It applies to windows in which
// requests were rejected.
const maxEarly = 0.001

// judge records r's failures. A setup that injects faults may lose requests, as well as the units leased to a
// killed node. In any other setup, every request must get a decision and the expected response. Admitting a
// request over the limit or after a rejection is always a failure.
func (p *point) judge(r *report.Result, requests []load.Request) {
	failf := func(format string, args ...any) { r.Failed = append(r.Failed, fmt.Sprintf(format, args...)) }
	judgeDecided(r)

	c := r.Counts
	faulty := p.During.faulty()
	if c.Failed > 0 && !faulty {
		failf("%d requests failed with an error", c.Failed)
	}
	if c.Unknown > 0 && !faulty {
		failf("%d requests got no response", c.Unknown)
	}

	if len(p.Quotas) == 0 {
		if c.Rejected > 0 && p.NativeLimit == "" {
			failf("%d requests were rejected although there is no quota", c.Rejected)
		}
		return
	}

	if n := rejections(requests); p.Plan && !faulty && n > 0 {
		failf("%d requests were rejected although their callers stayed within the limits", n)
	}
	judgeExactness(r, requests, p.Quotas[0].Window, faulty)
}

// rejections counts the rejected requests. Unlike a result's counts, it includes the warm-up.
func rejections(requests []load.Request) (n int) {
	for i := range requests {
		if requests[i].Verdict == load.Rejected {
			n++
		}
	}
	return n
}

// judgeDecided fails r if no request was admitted or rejected.
func judgeDecided(r *report.Result) {
	if c := r.Counts; c.Admitted+c.Rejected == 0 {
		r.Failed = append(r.Failed, fmt.Sprintf("no request was decided: of %d offered, %d undecided, %d failed, "+
			"%d without a response",
			c.Offered, c.Undecided, c.Failed, c.Unknown))
	}
}

// judgeExactness records violations of the quota guarantees. Units may go unused if the node that leased them
// died, or if it was partitioned or starved of CPU for longer than a lease lasts. Starvation shows up as
// requests that take at least that long. It is recorded as a note rather than a failure, because the cause is
// an overloaded machine.
func judgeExactness(r *report.Result, requests []load.Request, window time.Duration, faulty bool) {
	e := r.Exactness
	failf := func(format string, args ...any) { r.Failed = append(r.Failed, fmt.Sprintf(format, args...)) }

	if e.Over > 0 {
		failf("not exact: %d requests were admitted over the limit of %d", e.Over, e.Limit)
	}
	if e.Late > 0 {
		failf("not consistent: %d requests were admitted although they started after a rejection in the same window", e.Late)
	}

	units := float64(e.Limit) * float64(max(e.Windows, 1))
	if faulty || float64(e.Early) <= maxEarly*units {
		return
	}

	longest := longestRequest(requests)
	lease := leaseOf(window)
	if longest > lease {
		r.Notes = append(r.Notes, fmt.Sprintf("%d of %.0f units were left over: requests took up to %.0f ms, "+
			"so nodes stalled for longer than their %.0f ms leases",
			e.Early, units, millis(longest), millis(lease)))
		return
	}
	failf("rejected early: %d of %.0f units were left over in windows that rejected requests", e.Early, units)
}

// leaseOf returns the lease duration for a window of the given length.
func leaseOf(window time.Duration) time.Duration {
	return min(quota.DefaultLeaseMillis*time.Millisecond, window/10)
}

// longestRequest returns the duration of the slowest request.
func longestRequest(requests []load.Request) (longest time.Duration) {
	for i := range requests {
		longest = max(longest, requests[i].End-requests[i].Begin)
	}
	return longest
}

// Failed returns one line per failure in the run, prefixed with the result's name. It returns nil if the run
// passed.
func Failed(r *report.Run) (wrong []string) {
	for i := range r.Results {
		for _, why := range r.Results[i].Failed {
			wrong = append(wrong, r.Results[i].Name()+": "+why)
		}
	}
	return wrong
}

const (
	// readTimeout is how long nodes get to report their usage. They report it when a lease expires, which takes
	// 200 ms.
	readTimeout  = 5 * time.Second
	readInterval = 20 * time.Millisecond
)

// limit identifies one limit of one API.
type limit struct {
	api      int
	endpoint string // method and pattern, or empty for an API-level limit
	seconds  uint32
}

// readable reports whether the quota usage that the nodes report must match the requests exactly. That is only
// the case if every request has a known verdict and no window has ended.
func (p *point) readable(requests []load.Request, elapsed time.Duration) bool {
	if p.During.faulty() || len(requests) == 0 {
		return false
	}
	for _, q := range p.Quotas {
		if elapsed > q.Window/2 {
			return false
		}
	}
	for i := range requests {
		if v := requests[i].Verdict; v != load.Admitted && v != load.Rejected {
			return false
		}
	}
	return true
}

// wantUsed returns the usage that each limit should report. Every request counts against every limit that is
// not per caller, up to the limit value.
func (p *point) wantUsed(requests []load.Request) map[limit]uint64 {
	want := map[limit]uint64{}
	for _, q := range p.Quotas {
		if q.On == OnCaller { // per-caller limits report no total
			continue
		}
		counted := make([]uint64, p.counters(q))
		for i := range requests {
			counted[p.counter(q, requests[i].Counter)]++
		}

		for i, n := range counted {
			at := limit{api: i, seconds: uint32(q.Window / time.Second)}
			if q.On == OnEndpoint {
				at.api = i / p.Endpoints
				at.endpoint = p.method() + " " + pattern(i%p.Endpoints)
			}
			want[at] = min(n, p.maxRequests(q)) * uint64(p.Units)
		}
	}
	return want
}

// checkUsed compares the reported quota usage with the requests, and returns the mismatches that remain after
// the nodes have had time to report.
func (p *point) checkUsed(ctx context.Context, c *rig.Cluster, requests []load.Request) (wrong []string, err error) {
	want := p.wantUsed(requests)
	deadline := time.Now().Add(readTimeout)

	for i, key := range p.keys() {
		for {
			readings, err := c.Quota(ctx, key)
			if err != nil {
				return nil, err
			}
			differing, first := compare(want, i, readings)
			if differing == 0 {
				break
			}

			if time.Now().After(deadline) {
				wrong = append(wrong, fmt.Sprintf("the quota of %s disagrees with the observed requests for %d of %d limits; %s",
					key, differing, len(readings), first))
				break
			}
			if err := sleep(ctx, readInterval); err != nil {
				return nil, err
			}
		}
	}
	return wrong, nil
}

// compare counts the API's limits whose usage differs from the expected value, and describes the first one.
func compare(want map[limit]uint64, apiIndex int, readings []api.Condition) (differing int, first string) {
	for _, r := range readings {
		if r.By != "" {
			continue
		}

		at := limit{api: apiIndex, seconds: r.ResetTimeSeconds}
		name := "the whole API"
		if r.Endpoint != nil {
			at.endpoint = *r.Endpoint
			name = *r.Endpoint
		}

		n, known := want[at]
		if known && n == r.Used {
			continue
		}
		differing++
		if differing == 1 {
			first = fmt.Sprintf("%s: %d used of %d, %d requests counted", name, r.Used, r.MaxUsageQuota, n)
		}
	}
	return differing, first
}
