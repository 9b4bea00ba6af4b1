package bench

import (
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/bench/load"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/node/admin/api"
)

// history returns sequential 1 ms requests on one cell.
func history(verdicts ...load.Verdict) []load.Request {
	var list []load.Request
	for i, v := range verdicts {
		at := time.Duration(i) * time.Millisecond
		list = append(list, load.Request{Verdict: v, Begin: at, End: at + time.Millisecond})
	}
	return list
}

// TestJudge checks that a result fails on a wrong count, or if requests fail without an injected fault.
func TestJudge(t *testing.T) {
	one := []Quota{{OnAPI, 2, time.Hour}}
	many := []Quota{{OnAPI, 1000, time.Hour}}
	slow := history(load.Admitted, load.Rejected)
	slow[1].End += time.Second
	for name, c := range map[string]struct {
		setup    Setup
		requests []load.Request
		counts   report.Counts
		failed   string // empty if it passes
		notes    string
	}{
		"exact":             {setup: Setup{Quotas: one}, requests: history(load.Admitted, load.Admitted, load.Rejected)},
		"over":              {setup: Setup{Quotas: one}, requests: history(load.Admitted, load.Admitted, load.Admitted), failed: "not exact: 1 requests were admitted over the limit of 2"},
		"late":              {setup: Setup{Quotas: many}, requests: history(load.Rejected, load.Unknown, load.Admitted), failed: "not consistent: 1 requests were admitted although they started after a rejection in the same window\nrejected early: 999 of 1000 units were left over in windows that rejected requests"},
		"early":             {setup: Setup{Quotas: many}, requests: history(load.Admitted, load.Rejected), failed: "rejected early: 999 of 1000 units were left over in windows that rejected requests"},
		"early, stalled":    {setup: Setup{Quotas: many}, requests: slow, notes: "999 of 1000 units were left over: requests took up to 1001 ms, so nodes stalled for longer than their 200 ms leases"},
		"early, faults":     {setup: Setup{Quotas: many, During: KillLeader}, requests: history(load.Admitted, load.Rejected)},
		"over, faults":      {setup: Setup{Quotas: one, During: KillLeader}, requests: history(load.Admitted, load.Admitted, load.Admitted), failed: "not exact: 1 requests were admitted over the limit of 2"},
		"nothing decided":   {setup: Setup{Quotas: one}, counts: report.Counts{Offered: 9, Undecided: 9}, failed: "no request was decided: of 9 offered, 9 undecided, 0 failed, 0 without a response"},
		"errors":            {setup: Setup{}, counts: report.Counts{Admitted: 7, Failed: 2, Unknown: 1}, failed: "2 requests failed with an error\n1 requests got no response"},
		"errors, faults":    {setup: Setup{Quotas: one, During: KillLeader}, counts: report.Counts{Admitted: 7, Failed: 2, Unknown: 1}},
		"refused, no quota": {setup: Setup{}, counts: report.Counts{Admitted: 7, Rejected: 2}, failed: "2 requests were rejected although there is no quota"},
	} {
		p := point{Setup: c.setup.withDefaults()}
		p.Nodes = 1
		r := report.Result{Counts: c.counts, Exactness: p.exactness(c.requests)}
		if c.counts == (report.Counts{}) {
			r.Counts.Admitted = 1
		}
		p.judge(&r, c.requests)
		if got := strings.Join(r.Failed, "\n"); got != c.failed {
			t.Errorf("%s: failed:\n%s\nwant:\n%s", name, got, c.failed)
		}
		if got := strings.Join(r.Notes, "\n"); got != c.notes {
			t.Errorf("%s: notes:\n%s\nwant:\n%s", name, got, c.notes)
		}
	}
	r := &report.Run{Results: []report.Result{{Scenario: "a", System: "tollgate"}, {Scenario: "b", System: "nginx", Failed: []string{"x", "y"}}}}
	if got := strings.Join(Failed(r), "; "); got != "b@nginx: x; b@nginx: y" {
		t.Errorf("a failed run reports: %s", got)
	}
}

// TestExactnessByFirstQuota checks that the requests of all endpoints and nodes map to one API-level counter.
func TestExactnessByFirstQuota(t *testing.T) {
	s := Setup{Nodes: 2, APIs: 2, Endpoints: 2, Quotas: []Quota{{OnAPI, 3, time.Hour}}}.withDefaults()
	requests := history(load.Admitted, load.Admitted, load.Admitted, load.Admitted, load.Admitted, load.Admitted, load.Admitted)
	for i := range requests {
		requests[i].Counter = int32(i) // cells 0 to 3 are the first API, 4 to 6 the second
	}
	if e := s.exactness(requests); e.Counters != 2 || e.Over != 1 {
		t.Errorf("by API: %+v", e)
	}
	s.Quotas[0] = Quota{OnEndpoint, 1, time.Hour}
	if e := s.exactness(requests); e.Counters != 4 || e.Over != 3 {
		t.Errorf("by endpoint: %+v", e)
	}
}

// TestUsed checks that the expected quota usage includes every request, up to the limit.
func TestUsed(t *testing.T) {
	p := point{Setup: Setup{Nodes: 1, APIs: 2, Endpoints: 2, Quotas: []Quota{{OnEndpoint, 3, time.Hour}, {OnAPI, 100, 2 * time.Hour}}}.withDefaults()}
	requests := history(load.Admitted, load.Admitted, load.Admitted, load.Rejected, load.Admitted)
	requests[4].Counter = 3 // the second endpoint of the second API
	if !p.readable(requests, time.Minute) {
		t.Fatal("nothing is unknown, and no window has ended, but it is not to be read")
	}
	want := p.wantUsed(requests)
	endpoint := func(i int) *string { s := "GET " + pattern(i); return &s }
	right := []api.Condition{
		{Endpoint: endpoint(0), ResetTimeSeconds: 3600, Used: 3},
		{Endpoint: endpoint(1), ResetTimeSeconds: 3600},
		{ResetTimeSeconds: 7200, Used: 4},
	}
	if n, first := compare(want, 0, right); n != 0 {
		t.Errorf("%d limits differ, first %s", n, first)
	}
	if n, _ := compare(want, 1, right); n != 3 {
		t.Errorf("of the other API, %d limits differ, want 3", n)
	}
	right[2].Used, right[2].MaxUsageQuota = 5, 100
	if n, first := compare(want, 0, right); n != 1 || first != "the whole API: 5 used of 100, 4 requests counted" {
		t.Errorf("%d limits differ, first %s", n, first)
	}
	for name, no := range map[string]bool{
		"an answer is missing":    p.readable(append(requests, load.Request{Verdict: load.Unknown}), time.Minute),
		"the window may be over":  p.readable(requests, 40*time.Minute),
		"there was no call":       p.readable(nil, time.Minute),
		"a node died in the load": (&point{Setup: Setup{During: KillLeader, Quotas: p.Quotas}}).readable(requests, time.Minute),
	} {
		if no {
			t.Errorf("%s, but the quota must match the requests exactly", name)
		}
	}
}

func TestLongestSilence(t *testing.T) {
	p := point{Setup: Setup{Nodes: 3, Quotas: []Quota{{OnAPI, 3, time.Hour}}}.withDefaults()}
	at := func(node int32, ms int, v load.Verdict) load.Request {
		return load.Request{Counter: node, Verdict: v, End: time.Duration(ms) * time.Millisecond}
	}
	requests := []load.Request{
		at(0, 500, load.Admitted), at(1, 10, load.Admitted), at(2, 400, load.Rejected), at(1, 700, load.Rejected),
		at(0, 550, load.Unknown), at(1, 450, load.Undecided), at(2, 460, load.Failed),
	}
	if silence, lost := p.longestSilence(requests, 0); silence != 390*time.Millisecond || lost != 1 {
		t.Errorf("%v, %d lost", silence, lost)
	}
}
