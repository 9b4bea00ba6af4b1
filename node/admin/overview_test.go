package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// overviewOf fetches the overview.
func overviewOf(t testing.TB, fake *fakeControl, now int64) (o api.Overview) {
	t.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodGet, "http://localhost"+api.OverviewPath, nil)
	New(Config{Control: fake, Clock: func() time.Time { return time.Unix(now, 0) }}).ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), &o); err != nil || w.Code != http.StatusOK {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	return o
}

// TestOverview checks that APIs are sorted by severity and that each problem has a start time.
func TestOverview(t *testing.T) {
	const noon = 1_700_049_600
	live := uint64(1)
	fake := newFake()
	fake.pending = []string{"n3"}
	add := func(key string, minutes []stats.Minute, recent reqstats.Counts) {
		fake.overview.APIs = append(fake.overview.APIs, catalog.Summary{Key: key, Name: key, DeployedRevision: &live})
		fake.overview.Hours = append(fake.overview.Hours, stats.Hour{API: key, Minutes: minutes, Recent: recent})
	}
	fake.overview.APIs = []catalog.Summary{{Key: "draft"}}
	add("quiet", nil, reqstats.Counts{})
	add("busy", []stats.Minute{{At: noon, Requests: 1000, ServerErrors: 9}}, reqstats.Counts{Successes: 991, Failures: 9, ServerErrors: 9})
	add("refused", []stats.Minute{{At: noon, Requests: 10, ClientErrors: 2}}, reqstats.Counts{Successes: 8, Failures: 2})
	add("broken", []stats.Minute{
		{At: noon - 600, Requests: 10, ServerErrors: 10}, {At: noon - 300, Requests: 10}, {At: noon - 180, Requests: 10, ServerErrors: 1},
		{At: noon - 60, Requests: 10, ServerErrors: 10}, {At: noon, Requests: 1},
	}, reqstats.Counts{Successes: 10, Failures: 11, ServerErrors: 11, Times: []reqstats.Count{{Of: 111, N: 21}}})
	add("gone", nil, reqstats.Counts{})
	add("full", nil, reqstats.Counts{})
	add("filling", nil, reqstats.Counts{})
	day := quota.Limit{Max: 10, ResetSeconds: 86400}
	reading := func(used uint64) quota.Reading {
		return quota.Reading{Limit: day, Used: used, WindowMax: 10, WindowEnds: (noon + 60) * 1000}
	}
	fake.overview.Quotas = map[string][]quota.Reading{"full": {reading(3), reading(10), reading(9)}, "filling": {reading(8)}, "quiet": {reading(7)}}
	fake.overview.Down = []DownTarget{{"gone", "b:80", "n1", time.Unix(noon-7, 0)}, {"gone", "a:80", "n1", time.Unix(noon, 0)}, {"gone", "b:80", "n2", time.Unix(noon-9, 0)}}

	ends := func(node string, days int64) NodeCertificate {
		return NodeCertificate{node, cluster.Certificate{Use: cluster.CertificateClients, Names: []string{"a.example"}, File: "a.pem", Ends: time.Unix(noon+days*86400, 0)}}
	}
	fake.overview.Certificates = []NodeCertificate{ends("n1", 30), ends("n2", 13), ends("n1", -1), ends("n3", 13)}
	renewed := ends("n1", 2) // renews automatically tomorrow
	renewed.File, renewed.Renews = "", time.Unix(noon+86400, 0)
	fake.overview.Certificates = append(fake.overview.Certificates, renewed)
	fake.overview.Orders = []CertificateOrder{{Host: "b.example", Failures: 2, Failed: time.Unix(noon, 0), Next: time.Unix(noon+60, 0), Error: "no"}, {Host: "c.example"}}

	o := overviewOf(t, fake, noon+30)
	if fmt.Sprint(o.Certificates) != fmt.Sprintf("[{clients  [a.example] a.pem %d  0 [n1]} {clients  [a.example] a.pem %d  0 [n2 n3]}]", noon-86400, noon+13*86400) {
		t.Errorf("certificates: %v", o.Certificates)
	}
	if fmt.Sprint(o.CertificateOrders) != fmt.Sprintf("[{b.example 2 no %d %d} {c.example 0  0 0}]", noon, noon+60) {
		t.Errorf("orders of certificates: %v", o.CertificateOrders)
	}
	var got []string
	for _, d := range o.Domains {
		line := d.Key
		for _, p := range d.Problems {
			line += " " + p.Kind
			if p.Since != nil {
				line += fmt.Sprint(*p.Since - noon)
			}
		}
		got = append(got, line)
	}
	want := []string{"broken serverErrors-180", "gone backendDown-9", "full quotaExhausted", "refused clientErrors0", "filling quotaNearEnd", "busy", "quiet", "draft"}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%q\nwant %q", got, want)
	}
	if o.From != noon-3540 || o.To != noon+60 || fmt.Sprint(o.Missing) != "[n3]" {
		t.Errorf("%d to %d, missing %v", o.From, o.To, o.Missing)
	}
	broken, gone, full := o.Domains[0], o.Domains[1], o.Domains[2]
	if fmt.Sprint(gone.Down) != fmt.Sprintf("[{b:80 %d [n1 n2]} {a:80 %d [n1]}]", noon-9, noon) {
		t.Errorf("%v", gone.Down)
	}
	if len(broken.Requests) != 60 || broken.Requests[58] != 10 || broken.ServerErrors[56] != 1 || len(broken.ClientErrors) != 0 || len(gone.Requests) != 0 {
		t.Errorf("%+v", broken)
	}
	if broken.ServerErrorShare != 11.0/21 || broken.RequestsPerSecond != 21.0/271 || broken.P99Millis == nil || gone.P99Millis != nil {
		t.Errorf("%+v", broken)
	}
	if full.Quota == nil || full.Quota.Used != 10 || full.Quota.WindowEndsAt != "2023-11-15T12:01:00.000Z" {
		t.Errorf("%+v", full.Quota)
	}
}

// BenchmarkOverview measures an overview of 1,000 APIs with traffic in every minute.
func BenchmarkOverview(b *testing.B) {
	const noon = 1_700_049_600
	fake := newFake()
	live := uint64(1)
	for i := range 1000 {
		key := fmt.Sprintf("domain-%d", i)
		h := stats.Hour{API: key, Recent: reqstats.Counts{Successes: 10}}
		for m := range int64(stats.HourMinutes) {
			h.Minutes = append(h.Minutes, stats.Minute{At: noon - 60*m, Requests: 1000})
		}
		fake.overview.APIs = append(fake.overview.APIs, catalog.Summary{Key: key, DeployedRevision: &live})
		fake.overview.Hours = append(fake.overview.Hours, h)
	}
	for b.Loop() {
		overviewOf(b, fake, noon)
	}
}
