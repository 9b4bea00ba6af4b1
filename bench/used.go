package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/rig"
	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// readTimeout is how long nodes may take to report what was spent: they do
	// so when leases end, after 200 ms.
	readTimeout  = 5 * time.Second
	readInterval = 20 * time.Millisecond
)

// limit is one condition of one domain.
type limit struct {
	domain   int
	endpoint string // method and pattern; empty for the whole domain
	seconds  uint32
}

// readable reports whether the quotas must read out exactly what the calls
// show: nothing may be unknown of any call, and no window may have ended.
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

// wantUsed is what the conditions must read out: every call counts on every
// condition without callers, up to its limit.
func (p *point) wantUsed(requests []load.Request) map[limit]uint64 {
	want := map[limit]uint64{}
	for _, q := range p.Quotas {
		if q.On == OnCaller { // it has no figure of its own
			continue
		}
		counted := make([]uint64, p.counters(q))
		for i := range requests {
			counted[p.counter(q, requests[i].Counter)]++
		}
		for i, n := range counted {
			at := limit{domain: i, seconds: uint32(q.Window / time.Second)}
			if q.On == OnEndpoint {
				at.domain, at.endpoint = i/p.Endpoints, p.method()+" "+pattern(i%p.Endpoints)
			}
			want[at] = min(n, p.most(q)) * uint64(p.Units)
		}
	}
	return want
}

// checkUsed compares what the quotas read out with the calls. It gives the nodes
// time to report, and returns what is wrong then.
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
				wrong = append(wrong, fmt.Sprintf("the quota of %s reads otherwise than the calls show at %d of %d conditions; %s",
					key, differing, len(readings), first))
				break
			}
			if err := pause(ctx, readInterval); err != nil {
				return nil, err
			}
		}
	}
	return wrong, nil
}

// compare counts the conditions of a domain that read out otherwise than
// wanted, and tells of the first.
func compare(want map[limit]uint64, domain int, readings []api.Condition) (differing int, first string) {
	for _, r := range readings {
		if r.By != "" {
			continue
		}
		at := limit{domain: domain, seconds: r.ResetTimeSeconds}
		name := "the whole domain"
		if r.Endpoint != nil {
			at.endpoint, name = *r.Endpoint, *r.Endpoint
		}
		n, known := want[at]
		if known && n == r.Used {
			continue
		}
		if differing++; differing == 1 {
			first = fmt.Sprintf("%s: %d used of %d, %d calls counted", name, r.Used, r.MaxUsageQuota, n)
		}
	}
	return differing, first
}
