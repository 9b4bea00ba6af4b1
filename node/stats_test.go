package node_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// sent counts the responses that clients received, for comparison with the statistics.
type sent struct {
	successes, failures, byGateway, bytes uint64
	refusals                              map[string]uint64
}

// call sends a request and counts the response.
func (s *sent) call(t *testing.T, n *nodetest.Node, path string) {
	t.Helper()
	r := e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), path, "")
	if r.Status < 400 {
		s.successes++
	} else {
		s.failures++
	}
	if r.Code != 0 {
		s.refusals[fmt.Sprint(r.Code)]++
	}
	if r.Code != 0 || strings.HasSuffix(path, "/mock") {
		s.byGateway++
	}
	s.bytes += uint64(len(r.Body))
}

func (s *sent) total() uint64 { return s.successes + s.failures }

func statsOf(t *testing.T, n *nodetest.Node, query string) (s adminapi.Stats) {
	t.Helper()
	e2e.Admin(t, n, "GET", "/v1/domains/s/stats"+query, "").Into(t, &s)
	return s
}

// has waits until a node reports exactly the requests that were sent. A request may be counted just after the
// client receives the response.
func (s *sent) has(t *testing.T, n *nodetest.Node, query string) adminapi.Stats {
	t.Helper()
	var got adminapi.Stats
	poll.Until(t, fmt.Sprintf("%s tells all %d calls", n.ID, s.total()), func() error {
		got = statsOf(t, n, query)
		return poll.AtLeast(got.Sum.Total, s.total())
	})
	if got.Sum.Successes != s.successes || got.Sum.Failures != s.failures || got.Sum.ByGateway != s.byGateway || got.Sum.BytesOut != s.bytes ||
		!reflect.DeepEqual(got.Sum.Refusals, s.refusals) || len(got.Missing) > 0 {
		t.Errorf("%s: %+v, missing %v\nwant %+v", n.ID, got.Sum, got.Missing, *s)
	}
	return got
}

// TestStatsAreExact checks that three nodes report every request exactly, during its minute, afterwards and
// across restarts. The response names members that are down, and a killed node loses at most its current
// minute.
func TestStatsAreExact(t *testing.T) {
	t.Parallel()
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/broken":
			w.WriteHeader(http.StatusInternalServerError)
		case "/missing":
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = w.Write([]byte(r.URL.Path))
	}))
	t.Cleanup(up.Close)
	var ahead atomic.Int64 // added to all nodes' clocks
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) {
		cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
	c.Deploy(`{"swagger":"2.0","info":{"title":"S","version":"1"},"basePath":"/s","schemes":["http"],
		"paths":{"/ok":{"get":{}},"/broken":{"get":{}},"/missing":{"get":{}},
			"/mock":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":404,"headers":{},"body":"m"}}}}},
			"/limited":{"get":{"x-toastcloud-apigw":{"plugins":{"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5,"resetTimeSeconds":86400}]}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"` + up.URL + `"}}}}`)
	all := &sent{refusals: map[string]uint64{}}
	round := func() {
		t.Helper()
		for i, n := range c.Nodes {
			for range 3 + i {
				for _, path := range []string{"/s/ok", "/s/broken", "/s/missing", "/s/mock", "/s/limited", "/s/nope"} {
					all.call(t, n, path)
				}
			}
			e2e.Call(t, e2e.Client, "GET", n.ProxyAddr(), "/other/ok", "") // an API that does not exist
		}
	}
	round()
	if all.refusals["20004"] != 12-5 || all.refusals["40401"] != 12 || all.successes != 12+5 || all.byGateway != 12+12+7 {
		t.Fatalf("%+v", *all)
	}
	for _, n := range c.Nodes {
		all.has(t, n, "")
	}
	next := func() {
		ahead.Add(int64(time.Minute))
		for _, n := range c.Nodes {
			n.FlushStats()
		}
	}
	next()
	round()
	got := all.has(t, c.Nodes[1], "")
	minutes := map[int64]uint64{}
	for i, p := range got.Points {
		minutes[p.At] += p.Total
		if before := max(i-1, 0); i > 0 && (got.Points[before].At > p.At || got.Points[before].At == p.At && got.Points[before].Endpoint >= p.Endpoint) || p.Total == 0 {
			t.Errorf("point %d: %+v behind %+v", i, p, got.Points[before])
		}
	}
	if len(minutes) < 2 {
		t.Errorf("the requests of more than a minute are in %v", minutes)
	}
	limited := statsOf(t, c.Nodes[2], "?step=86400&endpoint=GET%20/limited")
	if limited.Sum.Total != 24 || limited.Sum.Successes != 5 || limited.Sum.Refusals["20004"] != 19 || limited.Sum.P50Millis <= 0 || limited.Sum.P99Millis < limited.Sum.P50Millis || limited.Sum.MeanMillis <= 0 {
		t.Errorf("%+v", limited)
	}

	for _, n := range c.Nodes { // in the same minute as its requests
		n.Stop()
		n.Start()
		n.WaitReady()
	}
	round()
	for _, n := range c.Nodes {
		all.has(t, n, "?step=600")
	}

	next()
	written := all.total()
	lost := &sent{refusals: map[string]uint64{}}
	dead := c.Nodes[2]
	for range 10 {
		lost.call(t, dead, "/s/mock")
	}
	dead.Kill()
	var alone adminapi.Stats
	poll.Until(t, "n2 responds in time", func() error {
		alone = statsOf(t, c.Nodes[0], "")
		return poll.That(len(alone.Missing) < 2, alone)
	})
	if !reflect.DeepEqual(alone.Missing, []string{"n3"}) || alone.Sum.Total == 0 || alone.Sum.Total >= written {
		t.Errorf("while n3 is down: %d of %d requests, missing %v", alone.Sum.Total, written, alone.Missing)
	}
	dead.Start()
	dead.WaitReady()
	poll.Until(t, "all nodes respond again", func() error {
		got = statsOf(t, c.Nodes[0], "")
		return poll.Equal(len(got.Missing), 0)
	})
	if got.Sum.Total < written || got.Sum.Total > written+lost.total() {
		t.Errorf("after a kill there are %d requests, want %d and up to %d more", got.Sum.Total, written, lost.total())
	}
	if r := e2e.Admin(t, c.Nodes[0], "GET", "/v1/domains/nope/stats", ""); r.Status != 404 || r.Code != 40400 {
		t.Errorf("an unknown API: %v", r)
	}
}
