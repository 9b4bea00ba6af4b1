package security

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/midnight"
	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestConsumers checks that every node immediately accepts a new key and counts it for its consumer, and
// rejects it after deletion.
func TestConsumers(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", e2e.CallersSpec(`"API_KEY":{},"USAGE_QUOTA":{"headers":true,"usageQuotaBeans":[
		{"maxUsageQuota":5,"resetTimeSeconds":3600,"by":"consumer","plans":{"pro":8}}]}`)).WantStatus(t, 200)
	keys := map[string]string{}
	for i, id := range []string{"kim", "lee"} {
		e2e.Admin(t, c.Nodes[i], "PUT", "/v1/domains/c/consumers/"+id, `{"name":"N"}`).WantStatus(t, 200)
		var made struct{ Key, Prefix string }
		e2e.Admin(t, c.Nodes[i], "POST", "/v1/domains/c/consumers/"+id+"/keys", "").Into(t, &made)
		if !strings.HasPrefix(made.Key, "tg_") || len(made.Key) != 46 || made.Key[:11] != made.Prefix {
			t.Fatalf("%+v", made)
		}
		keys[id] = made.Key
	}
	for _, n := range c.Nodes {
		if r := e2e.Get(t, n, "/c/mock"); r.Code != 40100 || r.Status != 401 {
			t.Errorf("without a key: %v", r)
		}
		if r := e2e.Get(t, n, "/c/mock", "X-Api-Key", keys["kim"]+"x"); r.Code != 40100 {
			t.Errorf("another key: %v", r)
		}
	}
	count := func(id string, n int) (admitted int) {
		t.Helper()
		for i := range n {
			switch r := e2e.Get(t, c.Nodes[i%3], "/c/mock", "X-Api-Key", keys[id]); {
			case r.Status == 200:
				admitted++
			case r.Code != 20004 || r.Header.Get("RateLimit") == "" || !strings.Contains(r.Header.Get("RateLimit-Policy"), `"domain-3600s-consumer";q=`):
				t.Errorf("%s: %v %v", id, r, r.Header)
			}
		}
		return admitted
	}
	if n := count("kim", 9); n != 5 {
		t.Errorf("kim: %d admitted, want 5", n)
	}
	if n := count("lee", 3); n != 3 {
		t.Errorf("lee: %d admitted, want 3", n)
	}
	e2e.Admin(t, c.Nodes[2], "PUT", "/v1/domains/c/consumers/kim", `{"plan":"pro"}`).WantStatus(t, 200)
	if n := count("kim", 6); n != 3 {
		t.Errorf("kim, pro: %d admitted, want 3", n)
	}
	var read struct {
		Conditions []struct {
			Used, WindowID uint64
			Callers        int
		}
		Top []struct {
			Caller string
			Used   uint64
		}
	}
	e2e.Admin(t, c.Nodes[1], "GET", "/v1/domains/c/quota?caller=kim&top=1", "").Into(t, &read)
	if len(read.Conditions) != 1 || read.Conditions[0].Used != 8 || len(read.Top) != 1 || read.Top[0].Caller != "kim" {
		t.Errorf("%+v", read)
	}
	e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains/c/quota/reset", fmt.Sprintf(`{"window":3600,"by":"consumer","caller":"kim","windowId":%d}`, read.Conditions[0].WindowID)).WantStatus(t, 200)
	e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains/c/quota/reset", fmt.Sprintf(`{"window":3600,"by":"consumer","caller":"kim","windowId":%d}`, read.Conditions[0].WindowID)).WantStatus(t, 409)
	if n := count("kim", 9); n != 8 {
		t.Errorf("kim, after a reset: %d admitted, want 8", n)
	}
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/c/quota/adjust", `{"window":3600,"by":"consumer","caller":"kim","add":2}`).WantStatus(t, 200)
	if n := count("kim", 3); n != 2 {
		t.Errorf("kim, adjusted: %d admitted, want 2", n)
	}
	e2e.Admin(t, c.Nodes[0], "DELETE", "/v1/domains/c/consumers/lee/keys/"+keys["lee"][:11], "").WantStatus(t, 200)
	for _, n := range c.Nodes {
		if r := e2e.Get(t, n, "/c/mock", "X-Api-Key", keys["lee"]); r.Code != 40100 {
			t.Errorf("a deleted key: %v", r)
		}
	}
	c.Digest()
}

// TestCallersExact checks that many concurrent callers across all nodes each get exactly their limit.
func TestCallersExact(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	const callers, limit, calls = 40, 30, 45
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", e2e.CallersSpec(fmt.Sprintf(`"USAGE_QUOTA":{"usageQuotaBeans":[
		{"maxUsageQuota":%d,"resetTimeSeconds":3600,"by":"header:X-Tenant"}]}`, limit))).WantStatus(t, 200)
	var wg sync.WaitGroup
	var admitted [callers]atomic.Int64
	for who := range callers {
		for _, n := range c.Nodes {
			wg.Go(func() {
				for range calls / 3 {
					if r, err := e2e.TryGet(n, "/c/mock", "X-Tenant", fmt.Sprint("t", who)); r.Status == 200 {
						admitted[who].Add(1)
					} else if r.Code != 20004 {
						t.Errorf("%v, %v", r, err)
					}
				}
			})
		}
	}
	wg.Wait()
	for who := range callers {
		if n := admitted[who].Load(); n != limit {
			t.Errorf("t%d: %d admitted, want %d", who, n, limit)
		}
	}
	c.Digest()
}

// TestCalendarCostAndSingleUse checks that a monthly quota counts request costs, and that a signature is
// accepted only once across all nodes.
func TestCalendarCostAndSingleUse(t *testing.T) {
	t.Parallel()
	midnight.Avoid(t, "Asia/Seoul")
	c := nodetest.Start(t, 3)
	c.Raised()
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", strings.Replace(e2e.CallersSpec(`"HMAC":{"secretKey":"test","clockSkew":60,"singleUse":true},
		"USAGE_QUOTA":{"order":"afterAuthentication","usageQuotaBeans":[{"maxUsageQuota":10,"period":{"unit":"month","timeZone":"Asia/Seoul"}}]}`),
		`"plugins":{"MOCK"`, `"plugins":{"USAGE_COST":{"units":4},"MOCK"`, 1)).WantStatus(t, 200)
	admitted := 0
	for i := range 4 {
		at := time.Now().UTC().Format("2006-01-02T15:04:05.000Z")
		signed := []string{"X-TC-Timestamp", at, "Authorization", hmacsign.Sign("test", "GET", fmt.Sprintf("/c/mock?i=%d", i), at)}
		for _, n := range c.Nodes {
			r := e2e.Get(t, n, fmt.Sprintf("/c/mock?i=%d", i), signed...)
			switch {
			case r.Status == 200:
				admitted++
			case r.Code == 20004 && r.Header.Get("Retry-After") == "":
				t.Errorf("%v", r)
			case r.Code != 20001 && r.Code != 20004:
				t.Errorf("%v", r)
			}
			if n != c.Nodes[0] && r.Code != 20001 {
				t.Errorf("a signature that was used: %v", r)
			}
		}
	}
	if admitted != 2 {
		t.Errorf("%d requests of 4 units were admitted, want 2 of 10 units", admitted)
	}
	c.Digest()
}

// TestOddCallers checks that similar or long values are distinct callers, and that a recreated consumer keeps
// its usage.
func TestOddCallers(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	const limit = 2
	bean := fmt.Sprintf(`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":3600,"by":"%%s"}]}`, limit)
	e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", e2e.CallersSpec(fmt.Sprintf(bean, "header:X-Tenant"))).WantStatus(t, 200)
	admitted := func(path string, headers ...string) (count int) {
		t.Helper()
		for range limit + 1 {
			if r := e2e.Get(t, n, path, headers...); r.Status == 200 {
				count++
			} else if r.Code != 20004 {
				t.Fatalf("%.40q: %v", headers, r)
			}
		}
		return count
	}
	long := strings.Repeat("x", 7000)
	for _, who := range []string{"", "kim", "Kim", "k\u0456m", "k\u00edm", "ki\u0301m", "k im", `k"im`, "k%69m", long, long + "x", long[1:] + "y"} {
		if got := admitted("/c/mock", "X-Tenant", who); got != limit {
			t.Errorf("%.40q: %d admitted, want %d", who, got, limit)
		}
	}
	if r := e2e.Get(t, n, "/c/mock", "X-Tenant", strings.Repeat("x", 64<<10)); r.Code != 43100 {
		t.Errorf("a header of 64 KiB: %v", r)
	}

	e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", strings.Replace(e2e.CallersSpec(`"API_KEY":{},`+fmt.Sprintf(bean, "consumer")), `"basePath":"/c"`, `"basePath":"/k"`, 1)).WantStatus(t, 200)
	for _, id := range []string{"a%2Fb", "a/b", "%6bim%20", "k%D1%96m", "..", strings.Repeat("a", 300)} {
		if r := e2e.Admin(t, n, "PUT", "/v1/domains/k/consumers/"+id, `{}`); r.Status < 400 || r.Status >= 500 {
			t.Errorf("a consumer %.20q: %v", id, r)
		}
	}
	made := func() (key string) {
		t.Helper()
		e2e.Admin(t, n, "PUT", "/v1/domains/k/consumers/kim", `{}`).WantStatus(t, 200)
		var response struct{ Key string }
		e2e.Admin(t, n, "POST", "/v1/domains/k/consumers/kim/keys", "").Into(t, &response)
		return response.Key
	}
	first := made()
	if got := admitted("/k/mock", "X-Api-Key", first); got != limit {
		t.Errorf("kim: %d admitted, want %d", got, limit)
	}
	e2e.Admin(t, n, "DELETE", "/v1/domains/k/consumers/kim", "").WantStatus(t, 200)
	if r := e2e.Get(t, n, "/k/mock", "X-Api-Key", first); r.Code != 40100 {
		t.Errorf("a deleted consumer's key: %v", r)
	}
	if got := admitted("/k/mock", "X-Api-Key", made()); got != 0 {
		t.Errorf("kim, made again: %d admitted, want none", got)
	}
}

// TestReplays checks that no node accepts a used signature again. It covers the latest valid timestamp across a
// full restart, and the oldest one while the cluster expires the signature.
func TestReplays(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	const skew = time.Minute
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", e2e.CallersSpec(`"HMAC":{"secretKey":"test","clockSkew":60,"singleUse":true}`)).WantStatus(t, 200)
	calls := 0
	use := func(n *nodetest.Node, ahead time.Duration) (path string, headers []string, forgotten time.Time) {
		t.Helper()
		for begin := time.Now(); time.Since(begin) < nodetest.Timeout; { // this close to the limit, a signature may expire in transit
			calls++
			at := time.Now().Add(ahead)
			stamp := at.UTC().Format("2006-01-02T15:04:05.000Z")
			path = fmt.Sprintf("/c/mock?i=%d", calls)
			headers = []string{"X-TC-Timestamp", stamp, "Authorization", hmacsign.Sign("test", "GET", path, stamp)}
			if r := e2e.Get(t, n, path, headers...); r.Status == 200 {
				return path, headers, at.Add(skew + 5*time.Second)
			} else if r.Code != 20001 && r.Code != 50300 {
				t.Fatalf("%v", r)
			}
		}
		t.Fatal("no signature is taken")
		return "", nil, time.Time{}
	}
	refused := func(path string, headers []string) {
		t.Helper()
		for _, n := range c.Nodes {
			if r := e2e.Get(t, n, path, headers...); r.Code != 20001 && r.Code != 50300 {
				t.Fatalf("a replay at %s: %v", n.ID, r)
			}
		}
	}

	newPath, latest, _ := use(c.Nodes[0], skew-time.Second)
	refused(newPath, latest)
	path, oldest, forgotten := use(c.Nodes[1], time.Second-skew)
	for time.Now().Before(forgotten.Add(time.Second)) {
		refused(path, oldest)
	}
	for _, n := range c.Nodes {
		n.Stop()
	}
	c.StartAll()
	refused(newPath, latest)
	use(c.Nodes[2], skew-time.Second) // an unused signature is valid
}

// TestPoliteClient checks that the RateLimit headers don't slow a client down while the quota is nearly unused.
func TestPoliteClient(t *testing.T) {
	t.Parallel()
	const most, window = 10_000, 3600
	n := nodetest.Start(t, 1).Nodes[0]
	e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", e2e.CallersSpec(fmt.Sprintf(
		`"USAGE_QUOTA":{"headers":true,"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":%d}]}`, most, window))).WantStatus(t, 200)
	for i := range 200 {
		r := e2e.Get(t, n, "/c/mock")
		var left, within int
		field := r.Header.Get("RateLimit")
		if field == "" {
			continue
		}
		if _, err := fmt.Sscanf(field, `"domain-3600s";r=%d;t=%d`, &left, &within); err != nil {
			t.Fatalf("%q: %v", field, err)
		}
		if within < 1 || within > left && left < most/2 {
			t.Fatalf("request %d: %s, while %d of %d are left", i, field, most-i-1, most)
		}
	}
}

// keyStatus sends a request with an API key and returns the status.
func keyStatus(t *testing.T, n *nodetest.Node, domain, key string) int {
	t.Helper()
	req, err := http.NewRequest("GET", "http://"+n.ProxyAddr()+"/"+domain+"/x", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("X-Api-Key", key)
	r, err := e2e.Send(e2e.Client, req)
	if err != nil {
		t.Fatal(err)
	}
	return r.Status
}

// TestExistingKey checks that a migrated client's existing key works at all nodes.
func TestExistingKey(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 2)
	c.Raised()
	c.Deploy(e2e.KeyedSpec("shop"))
	const path, key = "/v1/domains/shop/consumers/kim", "kept-from-the-old-gateway"
	e2e.Admin(t, c.Nodes[0], "PUT", path, "{}").WantStatus(t, 200)
	made := e2e.Decode[map[string]string](t, e2e.Admin(t, c.Nodes[0], "POST", path+"/keys", `{"sha256":"`+e2e.KeyDigest(key)+`"}`))
	if made["key"] != "" || made["prefix"] != "sha256-"+e2e.KeyDigest(key)[:8] || made["createdAt"] == "" {
		t.Errorf("the response is %v", made)
	}
	for i, n := range c.Nodes {
		if got := keyStatus(t, n, "shop", key); got != 200 {
			t.Errorf("node %d returns %d to the key", i, got)
		}
	}
	e2e.Admin(t, c.Nodes[0], "POST", path+"/keys", `{"sha256":"`+e2e.KeyDigest(key)+`"}`).WantStatus(t, 409)
	for _, wrong := range []string{"", "12ab", e2e.KeyDigest("") /* of nothing */, key} {
		e2e.Admin(t, c.Nodes[0], "POST", path+"/keys", `{"sha256":"`+wrong+`"}`).WantStatus(t, 422)
	}
	e2e.Admin(t, c.Nodes[1], "DELETE", path+"/keys/"+made["prefix"], "").WantStatus(t, 200)
	if got := keyStatus(t, c.Nodes[0], "shop", key); got != 401 {
		t.Errorf("the deleted key gets %d", got)
	}
	// A key generated by another region keeps its prefix.
	named := e2e.Decode[map[string]string](t, e2e.Admin(t, c.Nodes[0], "POST", path+"/keys", `{"sha256":"`+e2e.KeyDigest(key)+`","prefix":"tg_0aZ9bY8x"}`))
	if named["prefix"] != "tg_0aZ9bY8x" {
		t.Errorf("the response is %v", named)
	}
	for _, wrong := range []string{`"prefix":"tg_0aZ9bY8x"`, `"sha256":"` + e2e.KeyDigest("other") + `","prefix":"sha256-12345678"`, `"sha256":"` + e2e.KeyDigest("other") + `","prefix":"tg_0aZ9bY8-"`} {
		e2e.Admin(t, c.Nodes[0], "POST", path+"/keys", "{"+wrong+"}").WantStatus(t, 422)
	}
}

// takenIn is the response to a bulk import.
type takenIn struct {
	Created, Changed, Unchanged, Keys int
	Changes                           []struct {
		ID     string
		Fields []string
	}
}

// TestTakeInConsumers checks that a bulk import is atomic and idempotent, and that all keys work at all nodes
// once it returns.
func TestTakeInConsumers(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(e2e.KeyedSpec("shop"))
	const path, many = "/v1/domains/shop/consumers", 5000 // too many for one log entry
	rows := make([]string, many)
	key := func(i int) string { return fmt.Sprintf("kept-key-of-customer-%d", i) }
	for i := range rows {
		rows[i] = fmt.Sprintf(`{"id":"c%d","name":"Customer %d","plan":"pro","labels":{"region":"eu"},"sha256":["%s"]}`, i, i, e2e.KeyDigest(key(i)))
	}
	body := func(rows ...string) string { return `{"consumers":[` + strings.Join(rows, ",") + `]}` }

	e2e.Admin(t, c.Nodes[0], "PUT", path+"/kim", "{}").WantStatus(t, 200)
	e2e.Admin(t, c.Nodes[0], "POST", path+"/kim/keys", `{"sha256":"`+e2e.KeyDigest(key(many-1))+`"}`).WantStatus(t, 200)
	r := e2e.Admin(t, c.Nodes[0], "POST", path, body(rows...))
	r.WantStatus(t, 409)
	if !strings.Contains(r.Body, `{"path":"$.consumers[4999].sha256[0]","message":"this key already belongs to consumer \"kim\" of \"shop\""}`) {
		t.Errorf("the response is %.300s", r.Body)
	}
	if got := keyStatus(t, c.Nodes[0], "shop", key(0)); got != 401 {
		t.Errorf("after a rejected change, one of its keys gets %d", got)
	}
	e2e.Admin(t, c.Nodes[0], "DELETE", path+"/kim", "").WantStatus(t, 200)

	if got := e2e.Decode[takenIn](t, e2e.Admin(t, c.Nodes[1], "POST", path+"?dryRun=true", body(rows...))); got.Created != many || got.Keys != many {
		t.Errorf("a dry run reports %d new consumers and %d keys", got.Created, got.Keys)
	}
	if got := e2e.Decode[takenIn](t, e2e.Admin(t, c.Nodes[1], "POST", path, body(rows...))); got.Created != many || got.Keys != many || len(got.Changes) != 1000 {
		t.Errorf("%d new consumers and %d keys, %d reported", got.Created, got.Keys, len(got.Changes))
	}
	for i, n := range c.Nodes {
		for _, k := range []int{0, many / 2, many - 1} {
			if got := keyStatus(t, n, "shop", key(k)); got != 200 {
				t.Errorf("node %d returns %d to key %d", i, got, k)
			}
		}
	}
	labels := make([]string, 16) // the most that a consumer can have
	for i := range labels {
		labels[i] = fmt.Sprintf(`"l%d":"%s"`, i, strings.Repeat("x", 256))
	}
	huge := make([]string, 6500)
	for i := range huge {
		huge[i] = fmt.Sprintf(`{"id":"h%d","labels":{%s}}`, i, strings.Join(labels, ","))
	}
	if r := e2e.Admin(t, c.Nodes[0], "POST", path+"?dryRun=true", body(huge...)); r.Status != 422 || !strings.Contains(r.Body, "6500 consumers are too many for one change: split the list into 2 parts") {
		t.Errorf("more than the log takes at once: %d %.300s", r.Status, r.Body)
	}
	// The cluster writes its own entries at any time, so one attempt with almost none is enough.
	poll.Until(t, "an import that changes nothing stays out of the log", func() error {
		index := c.Leader().Store().Applied()
		if got := e2e.Decode[takenIn](t, e2e.Admin(t, c.Leader(), "POST", path, body(rows...))); got.Unchanged != many || got.Created+got.Changed+got.Keys != 0 {
			t.Fatalf("a repeated import returned %+v", got)
		}
		after := c.Leader().Store().Applied()
		return poll.That(after <= index+2, index, after)
	})
	got := e2e.Decode[takenIn](t, e2e.Admin(t, c.Nodes[2], "POST", path, body(`{"id":"c7","labels":{"region":"","tier":"gold"}}`, `{"id":"c8","plan":"pro"}`)))
	if got.Changed != 1 || got.Unchanged != 1 || !slices.Equal(got.Changes[0].Fields, []string{"label:tier", "label:region"}) {
		t.Errorf("the response is %+v", got)
	}
	if seven := e2e.Admin(t, c.Nodes[0], "GET", path+"/c7", ""); !strings.Contains(seven.Body, `"labels":{"tier":"gold"}`) || !strings.Contains(seven.Body, `"name":"Customer 7","plan":"pro"`) {
		t.Errorf("the consumer is %s", seven.Body)
	}
}

// inService simulates a load balancer. A node is write-locked while it is out of service.
type inService map[string]*sync.RWMutex

// TestKeyChange rotates the cluster key node by node, first to both keys and then to the new one alone. Clients
// must not notice, and both quotas and the encrypted ACME certificate must keep working.
func TestKeyChange(t *testing.T) {
	t.Parallel()
	ca := e2e.NewCA(t)
	c := nodetest.Start(t, 3, ordering, func(cfg *nodetest.Config) { cfg.QuotaWait = time.Minute })
	c.Raised()
	cert, key := ca.Pair("ordered", "a.test")
	order(t, c.Nodes[0], cert, key, "a.test")
	c.Deploy(strings.Replace(e2e.Swagger("d", "D", "", `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000000,"resetTimeSeconds":3600}]}`),
		`"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY"`, `"x-toastcloud-apigw":{"publicUrls":["https://a.test"],"plugins":{"HTTP_PROXY"`, 1))

	nodes := inService{}
	for _, n := range c.Nodes {
		nodes[n.ProxyAddr()] = &sync.RWMutex{}
	}
	client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{ServerName: "a.test", RootCAs: ca.Pool}}}
	var calls atomic.Uint64
	var load sync.WaitGroup
	done := make(chan struct{})
	for addr, here := range nodes {
		load.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				here.RLock()
				req, err := http.NewRequest("GET", "https://"+addr+"/x", nil)
				if err == nil {
					req.Host = "a.test"
					var r e2e.Response
					if r, err = e2e.Send(client, req); err == nil && r.Status != 200 {
						err = fmt.Errorf("a request got %v", r)
					}
				}
				here.RUnlock()
				if err != nil {
					t.Error(err)
					return // more errors would only bury the nodes' logs
				}
				calls.Add(1)
			}
		})
	}
	next := strings.Repeat("n", 40)
	for _, keys := range []string{next + "\n" + e2e.ClusterKey, next} {
		for _, n := range c.Nodes {
			here := nodes[n.ProxyAddr()]
			before := calls.Load()
			here.Lock()
			n.Stop()
			n.Config().ClusterKey = keys
			n.Start()
			n.WaitReady()
			here.Unlock()
			poll.Until(t, "clients have called", func() error { return poll.That(calls.Load() > before+20 || t.Failed(), calls.Load()) })
		}
	}
	close(done)
	load.Wait()
	if used := c.Leader().Store().Readings("d", time.Now().UnixMilli()); len(used) != 1 || used[0].Used+used[0].Leased < calls.Load() {
		t.Errorf("%d requests were admitted, but the count is %+v", calls.Load(), used)
	}
	c.Digest()
}

// TestMoveConsumersUnderLoad moves 1,000 consumers from an API to a product under load on three nodes. No key
// may be rejected and no consumer may exceed its quota, even though the API's own quota is then removed.
func TestMoveConsumersUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	const many, busy, most = 1000, 40, 60
	const quota = `{"maxUsageQuota":60,"resetTimeSeconds":3600,"by":"consumer"}`
	domain := func(plugins string) string {
		return `{"swagger":"2.0","info":{"title":"shop","version":"1"},"basePath":"/shop",
			"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"ok"}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{}` + plugins + `}}}`
	}
	c.Deploy(domain(`,"USAGE_QUOTA":{"usageQuotaBeans":[` + quota + `]}`))
	c.Deploy(`{"product":"partners","apis":["shop"],"quotas":[` + quota + `]}`)
	key := func(i int) string { return fmt.Sprintf("kept-key-of-customer-%d", i) }
	rows := make([]string, many)
	for i := range rows {
		rows[i] = fmt.Sprintf(`{"id":"c%d","sha256":["%s"]}`, i, e2e.KeyDigest(key(i)))
	}
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/shop/consumers", `{"consumers":[`+strings.Join(rows, ",")+`]}`).WantStatus(t, 200)

	var admitted, refused [many]atomic.Int64
	call := func(i, node int) {
		req, _ := http.NewRequest("GET", "http://"+c.Nodes[node].ProxyAddr()+"/shop/x", nil)
		req.Header.Set("X-Api-Key", key(i))
		r, err := e2e.Send(e2e.Client, req)
		var network net.Error
		switch {
		case errors.As(err, &network):
		case err != nil:
			t.Error(err)
		case r.Status == 200:
			admitted[i].Add(1)
		case r.Code == 20004:
			refused[i].Add(1)
		default:
			t.Errorf("c%d at node %d gets %v", i, node, r)
		}
	}
	// load sends n requests, mostly from busy consumers that eventually exhaust their quota.
	load := func(n int, then func()) {
		var callers sync.WaitGroup
		var begun atomic.Int64
		for range 8 {
			callers.Go(func() {
				for range n / 8 {
					i := rand.IntN(busy)
					if rand.IntN(4) == 0 {
						i = rand.IntN(many)
					}
					call(i, rand.IntN(3))
					begun.Add(1)
				}
			})
		}
		poll.Until(t, "requests are in flight", func() error { return poll.Above(begun.Load(), int64(n/4)) })
		then()
		callers.Wait()
	}
	first := ""
	load(2000, func() {
		poll.Until(t, "no node is pending", func() error { // a busy node may be pending, in which case an operator would retry
			r := e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains/shop/move", `{"to":"partners"}`)
			r.WantStatus(t, 200)
			if first == "" {
				first = r.Body
			}
			return poll.Contains(r.Body, `"pending":[]`)
		})
		if !strings.Contains(first, `"moved":1000,`) {
			t.Errorf("the response is %s", first)
		}
	})
	c.Deploy(domain("")) // only the product's quota applies from here on
	load(2400, func() {})
	least := int64(most)
	for i := range busy {
		for refused[i].Load() == 0 && !t.Failed() {
			call(i, i%3)
		}
		if got := admitted[i].Load(); got > most {
			t.Errorf("c%d had %d requests admitted, want at most %d", i, got, most)
		} else {
			least = min(least, got)
		}
	}
	t.Logf("each of %d consumers had %d to %d requests admitted", busy, least, most)
	if least < most*8/10 {
		t.Errorf("a consumer had %d of %d requests admitted", least, most)
	}
	if r := e2e.Admin(t, c.Nodes[0], "GET", "/v1/domains/shop/consumers", ""); strings.TrimSpace(r.Body) != "[]" {
		t.Errorf("the API still has the consumers %.200s", r.Body)
	}
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/partners/move", `{"to":"shop"}`).WantStatus(t, 409)
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains/shop/move", `{"to":"nobody"}`).WantStatus(t, 404)
}

// A partitioned node keeps accepting a revoked key, so every change to a consumer must name that node.
func TestConsumerChangesNamePendingNodes(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(e2e.CallersSpec(`"API_KEY":{}`))
	leader := c.Leader()
	const kim = "/v1/domains/c/consumers/kim"
	e2e.Admin(t, leader, "PUT", kim, `{}`).WantStatus(t, 200)
	var made struct{ Prefix string }
	e2e.Admin(t, leader, "POST", kim+"/keys", "").Into(t, &made)

	away := c.Nodes[(slices.Index(c.Nodes, leader)+1)%3]
	away.Isolate()
	for _, change := range []struct{ method, path, body string }{
		{"DELETE", kim + "/keys/" + made.Prefix, ""},
		{"POST", kim + "/keys", ""},
		{"PUT", kim, `{"suspended":true}`},
		{"POST", "/v1/domains/c/consumers", `{"consumers":[{"id":"lee","suspended":true}]}`},
		{"DELETE", kim, ""},
	} {
		var done struct{ Pending []string }
		e2e.AdminAtOnce(t, leader, change.method, change.path, change.body).Into(t, &done)
		if !slices.Contains(done.Pending, away.ID) || slices.Contains(done.Pending, leader.ID) {
			t.Errorf("%s %s: pending is %q, want %s", change.method, change.path, done.Pending, away.ID)
		}
	}
}
