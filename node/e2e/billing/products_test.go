package billing

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// level is a quota counter and its clients' view of it.
type level struct {
	domain, name string
	by           quota.By
	max          int64
	// admitted counts successful requests. unclear counts those without a response, which may have been
	// counted.
	admitted, unclear atomic.Int64
}

// note records a request's outcome.
func (l *level) note(r e2e.Response, err error) {
	var dial *net.OpError
	switch {
	case err == nil && r.Status == 200:
		l.admitted.Add(1)
	case err == nil && r.Code == 20004, errors.As(err, &dial) && dial.Op == "dial":
	default:
		l.unclear.Add(1)
	}
}

// reading returns the counter's replicated state.
func (l *level) reading(t *testing.T, c *nodetest.Cluster) quota.Reading {
	t.Helper()
	n, now := c.Up()[0], int64(0)
	poll.Until(t, "there is a leader", func() error {
		var err error
		now, err = n.Cluster().Refresh(t.Context())
		return err
	})
	if l.by == quota.ByAll {
		return n.Store().Readings(l.domain, now)[0]
	}
	for _, r := range n.Store().CallerReadings(l.domain, now, func(quota.By) []byte { return []byte(l.name) }) {
		if r.By == l.by {
			return r
		}
	}
	t.Fatalf("%s has no quota by %s", l.domain, l.by)
	return quota.Reading{}
}

// TestOneBudgetOverSeveralAPIs runs 200 keys, 20 consumers and two organizations against three APIs on three
// nodes, and kills the leader twice. No consumer, organization or API may exceed its limit, or fall short by
// more than the units reported as lost.
func TestOneBudgetOverSeveralAPIs(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	const consumers, keysEach, perConsumer, perOrganisation = 20, 10, 200, 1700
	apis := []*level{{domain: "shop", max: 500}, {domain: "chat", max: 100_000}, {domain: "maps", max: 100_000}}
	organisations := []*level{{name: "acme"}, {name: "globex"}}
	for _, a := range apis {
		c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":%[1]q,"version":"1"},"basePath":"/%[1]s",
			"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{},
			"USAGE_QUOTA":{"order":"afterAuthentication","usageQuotaBeans":[{"maxUsageQuota":%[2]d,"resetTimeSeconds":3600}]}}}}`, a.domain, a.max))
	}
	for _, o := range organisations {
		o.domain, o.by, o.max = "partners", quota.ByLabel("organisation"), perOrganisation
	}
	c.Deploy(fmt.Sprintf(`{"product":"partners","apis":["shop","chat","maps"],"quotas":[
		{"maxUsageQuota":%d,"resetTimeSeconds":3600,"by":"consumer"},
		{"maxUsageQuota":%d,"resetTimeSeconds":3600,"by":"label:organisation"}]}`, perConsumer, perOrganisation))
	who, keys := make([]*level, consumers), make([][]string, consumers)
	organisation := func(i int) *level { // a quarter of the consumers belong to globex, too few to exhaust it even if each killed leader held a sixth
		if i%4 == 0 {
			return organisations[1]
		}
		return organisations[0]
	}
	for i := range who {
		who[i] = &level{domain: "partners", name: fmt.Sprintf("c%d", i), by: quota.ByConsumer, max: perConsumer}
		path := "/v1/domains/partners/consumers/" + who[i].name
		e2e.Admin(t, c.Nodes[i%3], "PUT", path, fmt.Sprintf(`{"labels":{"organisation":%q}}`, organisation(i).name)).WantStatus(t, 200)
		for range keysEach {
			var made struct{ Key string }
			e2e.Admin(t, c.Nodes[i%3], "POST", path+"/keys", "").Into(t, &made)
			keys[i] = append(keys[i], made.Key)
		}
	}
	addrs := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		addrs[i] = n.ProxyAddr()
	}
	// load sends n requests per consumer, and calls then while they are in flight.
	load := func(n int, then func()) {
		var calls atomic.Int64
		var callers sync.WaitGroup
		for i := range who {
			callers.Go(func() {
				for j := range n {
					a := apis[(i+j)%len(apis)]
					req, _ := http.NewRequest(http.MethodGet, "http://"+addrs[j/3%len(addrs)]+"/"+a.domain+"/x", nil)
					req.Header.Set("X-Api-Key", keys[i][j%keysEach])
					r, err := e2e.Send(e2e.Client, req)
					for _, l := range []*level{who[i], organisation(i), a} {
						l.note(r, err)
					}
					calls.Add(1)
				}
			})
		}
		poll.Until(t, "requests are in flight", func() error { return poll.Above(calls.Load(), int64(consumers*n/4)) })
		then()
		callers.Wait()
	}
	for range 2 {
		leader := c.Leader()
		load(60, leader.Kill)
		leader.Start()
		leader.WaitReady()
	}
	load(300, func() {})
	exhausted := 0
	for _, l := range append(append(apis, organisations...), who...) {
		r := l.reading(t, c)
		admitted, short := l.admitted.Load(), l.max-l.admitted.Load()
		t.Logf("%s %s: %d requests admitted of %d, %d without a response, %d lost, %s", l.domain, l.name, admitted, l.max, l.unclear.Load(), r.Lost, r.Phase)
		if short < 0 {
			t.Errorf("%s %s: %d requests are admitted, at most %d may be", l.domain, l.name, admitted, l.max)
		}
		if r.Phase != quota.Exhausted {
			continue
		}
		exhausted++
		if may := int64(r.Lost) + l.unclear.Load(); short > may {
			t.Errorf("%s %s: %d requests are missing, of which %d may be lost", l.domain, l.name, short, may)
		}
	}
	if want := 2 + consumers/4; exhausted < want { // shop, acme and the globex consumers
		t.Errorf("%d quotas are used up, want at least %d", exhausted, want)
	}
}

// TestProducts checks that a product and its consumers can be created, changed, listed and deleted at any node,
// and that an API and a product cannot overwrite each other.
func TestProducts(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	limits := func(n int) string {
		list := make([]string, n)
		for i := range list {
			list[i] = fmt.Sprintf(`{"maxUsageQuota":5,"resetTimeSeconds":%d}`, 3600+i)
		}
		return strings.Join(list, ",")
	}
	for _, key := range []string{"shop", "full"} {
		quotas := ""
		if key == "full" {
			quotas = `,"USAGE_QUOTA":{"usageQuotaBeans":[` + limits(32) + `]}`
		}
		e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", `{"swagger":"2.0","info":{"title":"A","version":"1"},"basePath":"/`+key+`","schemes":["http"],
			"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[`+limits(2)+`]}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{}`+quotas+`}}}`).WantStatus(t, 200)
	}
	product := func(apis string, n int) string {
		return `{"product":"partners","title":"Partners","apis":[` + apis + `],"quotas":[{"maxUsageQuota":7,"resetTimeSeconds":60,"by":"label:organisation"},` + limits(n) + `]}`
	}
	if r := e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains?dryRun=true", product(`"shop","f*"`, 30)); !strings.Contains(r.Body, "would count against 65 limits") {
		t.Errorf("a dry run says %v", r)
	}
	e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains?deploy=true", product(`"shop","f*"`, 30)).WantStatus(t, 409)
	e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains?deploy=true", product(`"shop","f*"`, 29)).WantStatus(t, 200)
	e2e.Admin(t, c.Nodes[2], "PUT", "/v1/domains/shop?deploy=true", product(`"full"`, 1)).WantStatus(t, 409)

	var products []struct {
		Key           string
		Domains, APIs []string
	}
	e2e.Admin(t, c.Nodes[2], "GET", "/v1/products", "").Into(t, &products)
	if got := fmt.Sprint(products); got != "[{partners [full shop] [shop f*]}]" {
		t.Errorf("products: %s", got)
	}
	var overview struct {
		Domains []struct {
			Key           string
			Product, Live bool
		}
	}
	e2e.Admin(t, c.Nodes[2], "GET", "/v1/overview", "").Into(t, &overview)
	if got := fmt.Sprint(overview.Domains); !strings.Contains(got, "{partners true true}") || !strings.Contains(got, "{shop false true}") {
		t.Errorf("the overview has %s", got)
	}
	for i, id := range []string{"kim@acme.example", "lee"} {
		e2e.Admin(t, c.Nodes[i], "PUT", "/v1/domains/partners/consumers/"+id, `{"name":"N","labels":{"organisation":"Acme"}}`).WantStatus(t, 200)
	}
	e2e.Admin(t, c.Nodes[2], "PUT", "/v1/domains/partners/consumers/lee", `{"suspended":true,"labels":{"region":"eu"}}`).WantStatus(t, 200)
	for query, want := range map[string]string{"": "kim@acme.example lee", "?search=ACME.ex": "kim@acme.example", "?label=region=eu": "lee", "?suspended=true&label=organisation": "lee", "?plan=x": ""} {
		var found []struct {
			ID, Name string
			Labels   map[string]string
		}
		e2e.Admin(t, c.Nodes[0], "GET", "/v1/domains/partners/consumers"+query, "").Into(t, &found)
		var ids []string
		for _, c := range found {
			ids = append(ids, c.ID)
			if c.Name != "N" || c.Labels["organisation"] != "Acme" {
				t.Errorf("%q lost what was not changed: %+v", query, c)
			}
		}
		if got := strings.Join(ids, " "); got != want {
			t.Errorf("%q found %q, want %q", query, got, want)
		}
	}
	e2e.Admin(t, c.Nodes[1], "DELETE", "/v1/domains/partners?confirm=partners", "").WantStatus(t, 200)
	e2e.Admin(t, c.Nodes[0], "GET", "/v1/domains/partners/consumers", "").WantStatus(t, 404)
}

// TestRestoredProducts checks that every node knows a product's consumers after a restore.
func TestRestoredProducts(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(`{"swagger":"2.0","info":{"title":"A","version":"1"},"basePath":"/shop","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{}}}}`)
	c.Deploy(`{"product":"partners","apis":["s*"],"quotas":[{"maxUsageQuota":1000,"resetTimeSeconds":3600,"by":"label:organisation"}]}`)
	e2e.Admin(t, c.Nodes[0], "PUT", "/v1/domains/partners/consumers/kim", `{"labels":{"organisation":"Acme"}}`).WantStatus(t, 200)
	var made struct{ Key string }
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/partners/consumers/kim/keys", "").Into(t, &made)
	file := e2e.Backup(t, c.Nodes[1])
	e2e.Admin(t, c.Nodes[1], "DELETE", "/v1/domains/partners?confirm=partners", "").WantStatus(t, 200)
	e2e.Get(t, c.Nodes[2], "/shop/x", "X-Api-Key", made.Key).WantStatus(t, 401)
	e2e.Restore(t, c.Nodes[2], file, "?confirm=true").WantStatus(t, 200)
	for _, n := range c.Nodes {
		e2e.Get(t, n, "/shop/x", "X-Api-Key", made.Key).WantStatus(t, 200)
	}
}
