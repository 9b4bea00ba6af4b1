package console

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/console"
	"github.com/tollgate/tollgate/store"
)

// fake is a node whose responses the test controls.
type fake struct {
	*http.ServeMux
	// streams counts the open requests to /v1/events, and most is their peak.
	streams, most *atomic.Int64
}

func newFake() fake {
	f := fake{http.NewServeMux(), &atomic.Int64{}, &atomic.Int64{}}
	f.Handle(console.Path, console.Handler(http.NotFound))
	f.say("/v1/whoami", 200, `{"name":"kim","role":"admin"}`)
	f.say("/v1/products", 200, "[]")
	f.say(api.RegionsPath, 200, `{"region":"","others":[],"conditions":[]}`)
	f.HandleFunc("/v1/events", func(_ http.ResponseWriter, r *http.Request) {
		f.most.Store(max(f.most.Load(), f.streams.Add(1)))
		defer f.streams.Add(-1)
		<-r.Context().Done()
	})
	return f
}

// say sets a fixed response for a path.
func (f fake) say(path string, status int, body string) {
	f.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	})
}

// tell makes a path respond with an admin API value.
func (f fake) tell(path string, value any) {
	body, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	f.say(path, 200, string(body))
}

// open shows the console of the node.
func (f fake) open(t *testing.T, expected ...string) (*browser, string) {
	server := httptest.NewServer(f)
	t.Cleanup(server.Close) // after the browser, which would reconnect for events
	b := open(t)
	b.expected = expected
	return b, server.URL
}

func members(n int, gone ...int) (list []api.MemberStatus) {
	ahead := 0.02
	for i := range n {
		m := api.MemberStatus{Member: store.Member{ID: fmt.Sprintf("n%d", i+1), Voter: i < 5, ProxyAddress: fmt.Sprintf("10.0.0.%d:8001", i+1)}, Role: "follower", Reachable: true, AppliedIndex: 1000, Version: "1.2", Rules: 4, ClockAheadSeconds: &ahead}
		for _, g := range gone {
			if g == i+1 {
				m.Reachable, m.Role = false, "unknown"
			}
		}
		list = append(list, m)
	}
	return list
}

// busy returns an overview of n APIs, some of which have problems.
func busy(n int) api.Overview {
	now := time.Now().Unix()
	to := now - now%60 + 60
	o := api.Overview{Domains: []api.DomainOverview{}, From: to - 3600, To: to, Now: now, Missing: []string{}, Certificates: []api.Certificate{}, CertificateOrders: []api.CertificateOrder{}, Cluster: api.ClusterStatus{ClusterID: "c", Leader: "n2", Term: 3, Members: members(3)}}
	names := []string{"payments", "orders", "search", "shop", "login", "mail", "maps", "stock"}
	for i := range n {
		key := fmt.Sprintf("%s-%d", names[i%len(names)], i/len(names)+1)
		if i < len(names) {
			key = names[i]
		}
		p99 := 12.5 + float64(i%40)
		d := api.DomainOverview{Key: key, Name: strings.ToUpper(key[:1]) + key[1:], Live: true, Problems: []api.DomainProblem{}, Down: []api.DownBackend{}, P99Millis: &p99, ClientErrorShare: 0.004,
			ClientErrors: []uint64{}, ServerErrors: []uint64{}, RequestsPerSecond: float64(40 + i%90)}
		for m := range 60 {
			d.Requests = append(d.Requests, uint64((d.RequestsPerSecond)*60*(1+0.3*math.Sin(float64(m+i)/9))))
		}
		d.Requests[59] = d.Requests[59] * uint64(now-to+61) / 60 // the current interval is incomplete
		o.Domains = append(o.Domains, d)
	}
	if n < 7 {
		return o
	}
	since := now - 720
	fail := func(d *api.DomainOverview, from int, part uint64) []uint64 {
		list := make([]uint64, 60)
		for m := from; m < 60; m++ {
			list[m] = d.Requests[m] / part
		}
		return list
	}
	d := o.Domains
	d[0].Problems = []api.DomainProblem{{Kind: api.ProblemBackendDown, Since: &since}, {Kind: api.ProblemServerErrors, Since: &since}}
	d[0].Down = []api.DownBackend{{Target: "10.1.0.7:8080", Since: since, Nodes: []string{"n1", "n2", "n3"}}}
	d[0].ServerErrorShare, d[0].ServerErrors = 0.5, fail(&d[0], 47, 2)
	d[0].PublicURLs = []string{"https://api.payments.example/v2"}
	early := to - 1500
	d[1].Problems = []api.DomainProblem{{Kind: api.ProblemServerErrors, Since: &early}}
	d[1].ServerErrorShare, d[1].ServerErrors = 0.031, fail(&d[1], 35, 20)
	d[2].Problems = []api.DomainProblem{{Kind: api.ProblemQuotaExhausted}, {Kind: api.ProblemClientErrors, Since: &since}}
	d[2].Quota = &api.NearestQuota{Window: 86400, Used: 10000, WindowMax: 10000, WindowEndsAt: time.Unix(now+9000, 0).UTC().Format(time.RFC3339)}
	d[2].ClientErrorShare, d[2].ClientErrors = 0.4, fail(&d[2], 47, 3)
	d[3].Problems = []api.DomainProblem{{Kind: api.ProblemQuotaNearEnd}}
	d[3].Quota = &api.NearestQuota{Window: "month", Used: 870000, WindowMax: 1000000, WindowEndsAt: time.Unix(now+900000, 0).UTC().Format(time.RFC3339)}
	d[4].Quota = &api.NearestQuota{Endpoint: "POST /login", By: "ip", Window: 60, Used: 3, WindowMax: 20, WindowEndsAt: time.Unix(now+9, 0).UTC().Format(time.RFC3339)}
	d[6].Quota = &api.NearestQuota{By: "consumer", Caller: "acme", Consumer: &api.ConsumerRef{Domain: "maps", ID: "acme", Name: "Acme Logistics"}, Window: "month", Used: 100000, WindowMax: 100000, WindowEndsAt: d[3].Quota.WindowEndsAt}
	d[6].Callers = []api.NearestQuota{*d[6].Quota}
	d[5].Requests, d[5].RequestsPerSecond, d[5].P99Millis = []uint64{}, 0, nil
	d[len(d)-1].Live = false
	return o
}

// toOverview navigates to the overview and returns the time in ms until 100 rows are painted.
const toOverview = `new Promise((done) => {
	const began = performance.now();
	location.hash = "#/overview";
	const look = () => requestAnimationFrame(document.querySelector("tbody")?.rows.length === 100 ? () => done(performance.now() - began) : look);
	look();
})`

// TestOverview checks the overview with problems, with 1,000 APIs, with none, and with an error.
func TestOverview(t *testing.T) {
	f := newFake()
	var overview atomic.Pointer[api.Overview]
	show := func(o api.Overview) { overview.Store(&o) }
	show(busy(8))
	var fails atomic.Bool
	f.HandleFunc(api.OverviewPath, func(w http.ResponseWriter, _ *http.Request) {
		if fails.Load() {
			w.WriteHeader(500)
			fmt.Fprint(w, `{"header":{"resultCode":50000,"resultMessage":"50000 an internal error; the log of the node has more","isSuccessful":false}}`)
			return
		}
		_ = json.NewEncoder(w).Encode(overview.Load())
	})
	b, url := f.open(t, "500 (Internal Server Error)")
	b.goes(url + "/console/")
	b.sees("Backend 10.1.0.7:8080 is down, since")
	b.sees("4 of 8 APIs have a problem.")
	b.sees("The cluster is healthy: 3 nodes are up, and n2 is the leader.")
	b.each("overview")
	b.shot("console-overview", 1100)
	o := busy(1000)
	o.CertificateOrders = []api.CertificateOrder{{Host: "new.example", Failures: 3, Error: "no such host"}}
	show(o)
	b.goes(url + "/console/#/explain")
	b.sees("Paste a curl command")
	took := eval[float64](b, toOverview)
	t.Logf("the overview with 1,000 APIs took %.0f ms", took)
	b.sees("page 1 of 10, 1,000 of 1,000")
	b.sees("The cluster cannot obtain a certificate for new.example: no such host")
	b.enter("Find an API", "payments-125")
	b.sees("1 of 1,000")
	if address := eval[string](b, "location.hash"); address != "#/overview?find=payments-125" {
		t.Errorf("the address is %s", address)
	}
	b.each("overview-1000")
	b.goes("about:blank")
	b.goes(url + "/console/#/overview?find=payments-125") // as if following a shared link
	b.sees("1 of 1,000")
	o.Cluster.Leader, o.Cluster.Members, o.Missing = "", members(3, 2, 3), []string{"n2", "n3"}
	o.Domains = busy(8).Domains
	show(o)
	b.goes(url + "/console/#/explain")
	b.sees("Paste a curl command")
	b.goes(url + "/console/#/overview")
	b.sees("n2, n3 are unreachable")
	b.each("overview-no-quorum")
	show(busy(0))
	b.goes(url + "/console/#/explain")
	b.sees("Paste a curl command")
	b.goes(url + "/console/#/overview")
	b.sees("There are no APIs yet.")
	b.each("overview-empty")
	fails.Store(true)
	b.goes(url + "/console/#/explain")
	b.sees("Paste a curl command")
	b.goes(url + "/console/#/overview")
	b.sees("Something went wrong")
	b.each("overview-error")
	b.sound(host(url))
}

// TestLarge checks a leaderless 50-node cluster with one node down, an API with 10,000 endpoints, and the data
// that is unavailable without a quorum.
func TestLarge(t *testing.T) {
	f := newFake()
	var paths []string
	for i := range 10_000 {
		paths = append(paths, fmt.Sprintf(`"/things/%d/{id}":{"get":{}}`, i))
	}
	f.tell("/v1/cluster", api.ClusterStatus{ClusterID: "c", Term: 9, Members: members(50, 8)})
	f.say("/readyz", 503, "member: ok\nleader: no leader is known now\n")
	f.say("/v1/domains", 200, `[{"key":"big","name":"Big","draftRevision":1,"deployedRevision":1,"endpoints":10000}]`)
	f.say("/v1/domains/big", 200, `{"swagger":"2.0","paths":{`+strings.Join(paths, ",")+`}}`)
	f.say("/v1/domains/big/stats", 422, `{"header":{"resultCode":42200,"resultMessage":"42200 that is more than 100000 points","isSuccessful":false}}`)
	f.say("/v1/audit", 503, `{"header":{"resultCode":50300,"resultMessage":"50300 the cluster has no leader now","isSuccessful":false}}`)
	b, url := f.open(t, "503 (Service Unavailable)", "422 (Unprocessable Entity)")
	b.goes(url + "/console/#/cluster")
	b.sees("There is no leader")
	b.sees("n8 is unreachable.")
	b.sees("leader: no leader is known now")
	b.each("no-quorum")
	b.enter("Find a node", "10.0.0.42")
	b.sees("1 of 50")
	b.goes(url + "/console/#/domains/big/endpoints")
	b.sees("page 1 of 100, 10,000 of 10,000")
	b.each("many-endpoints")
	b.press("Next")
	b.sees("page 2 of 100")
	b.enter("Find a route", "/things/9999/")
	b.sees("1 of 10,000")
	b.goes(url + "/console/#/domains/big/statistics")
	b.sees("That is more than 100000 points")
	b.sees("Draft and live") // the rest of the page still works
	b.goes(url + "/console/#/audit")
	b.sees("The cluster is unavailable")
	b.sees("The cluster has no leader now")
	b.each("trouble")
	b.sound(host(url))
}

// TestEvents checks quota events, including live ones, and the list of certificates, one of which expires soon.
func TestEvents(t *testing.T) {
	f := newFake()
	day, now := time.Now().UTC().Add(time.Hour).Format(time.RFC3339), time.Now().Unix()
	endpoint := "GET /orders/{id}"
	f.tell(api.RecentEventsPath, []api.RecentEvent{
		{At: now - 60, Event: api.Event{Type: "quotaAlert", Domain: "shop", Window: 86400, By: "consumer", Percent: 100, Used: 1000, MaxUsageQuota: 1000, WindowEndsAt: day}},
		{At: now - 600, Event: api.Event{Type: "quotaAlert", Domain: "shop", Endpoint: &endpoint, Window: "month", Percent: 80, Used: 800, MaxUsageQuota: 1000, WindowEndsAt: day}},
	})
	f.tell(api.OverviewPath, api.Overview{Missing: []string{}, Domains: []api.DomainOverview{}})
	f.tell(api.CertificatesPath, api.Certificates{Missing: []string{}, Orders: []api.CertificateOrder{
		{Host: "new.example", Failures: 3, Error: "no such host", FailedAt: now - 60, NextAt: now + 180}, {Host: "newer.example"},
	}, Certificates: []api.Certificate{
		{Use: "clients", Names: []string{"old.example"}, File: "/etc/tollgate/old.pem", EndsAt: now - 86400, Nodes: []string{"n1"}},
		{Use: "clients", Names: []string{"api.shop.example", "shop.example"}, File: "/etc/tollgate/shop.pem", EndsAt: now + 5*86400 + 60, Nodes: []string{"n1", "n2", "n3"}},
		{Use: "clients", Names: []string{"www.shop.example"}, Issuer: "Let's Encrypt R11", EndsAt: now + 40*86400 + 60, RenewsAt: now + 10*86400 + 60, Nodes: []string{"n1", "n2", "n3"}},
		{Use: "backend", Domain: "shop", Names: []string{"CN=gateway"}, EndsAt: now + 90*86400 + 60, Nodes: []string{"n1", "n2", "n3"}},
		{Use: "admin", Names: []string{"localhost", "10.0.0.1"}, EndsAt: now + 3000*86400 + 60, Nodes: []string{"n1"}},
	}})
	b, url := f.open(t)
	b.goes(url + "/console/#/events")
	b.sees("The quota for a consumer is exhausted")
	b.sees("The quota for all callers is 80% used")
	b.each("events")
	b.press("Certificates")
	b.sees("expired 1 day ago")
	b.sees("expires in 5 days")
	b.sees("ACME")
	b.sees("failed 3 times")
	b.sees("in progress")
	b.each("certificates")
	b.sound(host(url))
}
