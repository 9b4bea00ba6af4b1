package node_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// statusBackend responds with the status in the last segment of the path. Below /slow/ it first waits for the test to send to
// release, or for the gateway to give up.
type statusBackend struct {
	*httptest.Server
	release chan struct{}
	mu      sync.Mutex
	seen    map[string][]time.Time // by X-Test header
}

func newStatusBackend(t *testing.T) *statusBackend {
	b := &statusBackend{release: make(chan struct{}), seen: map[string][]time.Time{}}
	b.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.mu.Lock()
		b.seen[r.Header.Get("X-Test")] = append(b.seen[r.Header.Get("X-Test")], time.Now())
		b.mu.Unlock()
		if strings.HasPrefix(r.URL.Path, "/slow/") {
			select {
			case <-b.release:
			case <-r.Context().Done():
			}
		}
		status, _ := strconv.Atoi(path.Base(r.URL.Path))
		w.Header().Set("X-Cost", "2")
		w.WriteHeader(status)
	}))
	t.Cleanup(b.Close)
	return b
}

// arrivals returns when the requests of an API have arrived.
func (b *statusBackend) arrivals(name string) []time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.seen[name][:len(b.seen[name]):len(b.seen[name])]
}

// api returns a native file with an API in front of the backend.
func (b *statusBackend) api(name, keys string) string {
	return `{"apis":{"` + name + `":{"backend":"` + b.URL + `","requestHeaders":{"X-Test":"` + name + `"},` + keys + `}}}`
}

// parallel sends concurrent requests across all nodes, and returns how many got a status.
func parallel(t *testing.T, c *nodetest.Cluster, n, status int, path string, headers ...string) int {
	var got atomic.Int64
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			r, err := tryWith(c.Nodes[i%len(c.Nodes)], path, headers...)
			if err == nil && r.status == status {
				got.Add(1)
			} else if err != nil || r.status != 429 {
				t.Errorf("%s: %v, %v", path, r, err)
			}
		})
	}
	wg.Wait()
	return int(got.Load())
}

// counts waits until the first limit of an API has settled at that many units.
func counts(t *testing.T, n *nodetest.Node, name string, used uint64) {
	t.Helper()
	poll.Until(t, name+" to count "+strconv.FormatUint(used, 10), func() error {
		var q struct {
			Conditions []struct{ Used, Reserved uint64 }
		}
		api(t, n, "GET", "/v1/domains/"+name+"/quota", "").into(t, &q)
		return poll.That(q.Conditions[0].Used == used && q.Conditions[0].Reserved == 0, q)
	})
}

func TestStatuses(t *testing.T) {
	t.Parallel()
	c, b := nodetest.Start(t, 3), newStatusBackend(t)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, document string) { api(t, n, "POST", "/v1/domains?deploy=true", document).is(t, 200) }

	t.Run("a cost that would disable a limit", func(t *testing.T) {
		const login = `"routes":{"POST /login":{"limits":{"max":5,"per":"15m","statuses":401%s}}}`
		for cost, status := range map[string]int{`{"statuses":"2xx"}`: 422, `{"charge":"header:X-Cost"}`: 200} {
			file := b.api("open", `"cost":`+cost+","+login)
			api(t, n, "POST", "/v1/domains?dryRun=true", fmt.Sprintf(file, "")).saysNatively(t, status, "never count a request", "counts: requests")
			deploy(t, fmt.Sprintf(file, `,"counts":"requests"`))
		}
	})

	t.Run("wrong passwords", func(t *testing.T) {
		deploy(t, b.api("login", `"limits":{"max":5,"per":"15m","statuses":401}`))
		for range 20 {
			with(t, n, "/login/200").is(t, 200)
		}
		counts(t, n, "login", 0)
		if got := parallel(t, c, 200, 401, "/login/401"); got != 5 || len(b.arrivals("login")) != 25 {
			t.Errorf("%d wrong passwords were tried, and the backend saw %d requests", got, len(b.arrivals("login")))
		}
		counts(t, n, "login", 5)
		if r := with(t, n, "/login/200"); r.status != 429 || len(r.header.Get("Retry-After")) != 3 {
			t.Errorf("got %v with %v", r, r.header)
		}
	})

	t.Run("the last unit is back before the response", func(t *testing.T) {
		deploy(t, b.api("last", `"limits":{"max":1,"per":"15m","statuses":401}`))
		rejected := 0
		for i := range 150 {
			if with(t, c.Nodes[i%3], "/last/200").status != 200 {
				rejected++
			}
		}
		if rejected > 10 { // on a starved machine, the log can take longer than a response waits
			t.Errorf("%d of 150 sequential requests were rejected", rejected)
		}
	})

	t.Run("RateLimit leaves out a free response", func(t *testing.T) {
		deploy(t, b.api("shown", `"rateLimitHeaders":true,"limits":{"max":2,"per":"15m","statuses":"2xx"}`))
		for _, step := range []struct {
			status int
			used   uint64
		}{{500, 0}, {200, 1}, {500, 1}} {
			got := with(t, n, fmt.Sprint("/shown/", step.status)).header.Get("RateLimit")
			if !strings.Contains(got, fmt.Sprintf(";r=%d;", 2-step.used)) {
				t.Errorf("status %d with %d used: RateLimit is %q", step.status, step.used, got)
			}
			counts(t, n, "shown", step.used)
		}
	})

	t.Run("the gateway's own responses", func(t *testing.T) {
		deploy(t, `{"apis":{"own":{"backend":"http://127.0.0.1:9","limits":{"max":9,"per":"h","statuses":["2xx",404]},
			"routes":{"/ok":{"respond":{"status":204}},"/missing":{"respond":{"status":404}},"/teapot":{"respond":{"status":418}}}}}}`)
		for path, status := range map[string]int{"/ok": 204, "/missing": 404, "/teapot": 418, "/down": 502} {
			with(t, n, "/own"+path).is(t, status)
		}
		counts(t, n, "own", 2)
	})

	t.Run("a concurrency limit's rejection", func(t *testing.T) {
		deploy(t, b.api("busy", `"concurrency":1,"limits":{"max":9,"per":"h","statuses":["2xx","4xx"]}`))
		var wg sync.WaitGroup
		wg.Go(func() { parallel(t, c, 1, 200, "/busy/slow/200") })
		poll.Until(t, "the first request", func() error { return poll.Equal(len(b.arrivals("busy")), 1) })
		with(t, n, "/busy/200").is(t, 429)
		b.release <- struct{}{}
		wg.Wait()
		counts(t, n, "busy", 1)
	})

	t.Run("a reported cost", func(t *testing.T) {
		deploy(t, b.api("metered", `"cost":{"reserve":5,"charge":"header:X-Cost"},"limits":{"max":30,"per":"h","statuses":"2xx"}`))
		with(t, n, "/metered/200").is(t, 200)
		with(t, n, "/metered/500").is(t, 500)
		counts(t, n, "metered", 2)
	})

	t.Run("a balance and its allowance", func(t *testing.T) {
		deploy(t, b.api("sold", `"auth":"apiKey","cost":{"reserve":10,"statuses":"2xx"},"limits":{"max":99,"per":"h","counts":"requests"}`))
		deploy(t, `{"products":{"credits":{"apis":"sold","prepaid":true,"usagePath":"/usage","limits":{"max":10,"per":"h","by":"consumer","then":"prepaid"}}}}`)
		key := newKey(t, n, "credits", "kim")
		api(t, n, "POST", "/v1/domains/credits/consumers/kim/balance", `{"id":"1","amount":25}`).is(t, 200)
		for _, status := range []int{500, 200, 500, 404, 200} {
			poll.Until(t, "the last reservation to be settled", func() error {
				return poll.Equal(with(t, n, "/sold/"+strconv.Itoa(status), "X-Api-Key", key).status, status)
			})
		}
		poll.Until(t, "one request on the allowance, and one on the balance", func() error {
			body := with(t, n, "/sold/usage", "X-Api-Key", key).body
			return poll.That(strings.Contains(body, `"balance":15,`) && strings.Contains(body, `"used":10,`), body)
		})
		counts(t, n, "sold", 5)
	})
}
