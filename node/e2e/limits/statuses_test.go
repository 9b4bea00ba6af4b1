package limits

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// parallel sends concurrent requests across all nodes, and returns how many got a status.
func parallel(t *testing.T, c *nodetest.Cluster, n, status int, path string, headers ...string) int {
	var got atomic.Int64
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			r, err := e2e.TryGet(c.Nodes[i%len(c.Nodes)], path, headers...)
			if err == nil && r.Status == status {
				got.Add(1)
			} else if err != nil || r.Status != 429 {
				t.Errorf("%s: %v, %v", path, r, err)
			}
		})
	}
	wg.Wait()
	return int(got.Load())
}

func TestStatuses(t *testing.T) {
	t.Parallel()
	c, b := nodetest.Start(t, 3), e2e.NewStatusBackend(t)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, document string) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", document).WantStatus(t, 200)
	}

	t.Run("a cost that would disable a limit", func(t *testing.T) {
		const login = `"routes":{"POST /login":{"limits":{"max":5,"per":"15m","statuses":401%s}}}`
		for cost, status := range map[string]int{`{"statuses":"2xx"}`: 422, `{"charge":"header:X-Cost"}`: 200} {
			file := b.API("open", `"cost":`+cost+","+login)
			e2e.Admin(t, n, "POST", "/v1/domains?dryRun=true", fmt.Sprintf(file, "")).WantNative(t, status, "never count a request", "counts: requests")
			deploy(t, fmt.Sprintf(file, `,"counts":"requests"`))
		}
	})

	t.Run("wrong passwords", func(t *testing.T) {
		deploy(t, b.API("login", `"limits":{"max":5,"per":"15m","statuses":401}`))
		for range 20 {
			e2e.Get(t, n, "/login/200").WantStatus(t, 200)
		}
		e2e.AwaitUsed(t, n, "login", 0)
		if got := parallel(t, c, 200, 401, "/login/401"); got != 5 || len(b.Arrivals("login")) != 25 {
			t.Errorf("%d wrong passwords were tried, and the backend saw %d requests", got, len(b.Arrivals("login")))
		}
		e2e.AwaitUsed(t, n, "login", 5)
		if r := e2e.Get(t, n, "/login/200"); r.Status != 429 || len(r.Header.Get("Retry-After")) != 3 {
			t.Errorf("got %v with %v", r, r.Header)
		}
	})

	t.Run("a challenge is not a failed login", func(t *testing.T) {
		deploy(t, b.API("basic", `"auth":{"apiKey":{"basic":true,"query":"key"}},"routes":{"/401":{"auth":"none"}},`+
			`"limits":{"max":6,"per":"15m","statuses":401,"beforeAuth":true}`))
		for range 10 {
			e2e.Get(t, n, "/basic/200").WantStatus(t, 401)
		}
		e2e.AwaitUsed(t, n, "basic", 0)

		for _, value := range []string{"Basic YTpi", "Basic !", "Digest x"} {
			e2e.Get(t, n, "/basic/200", "Authorization", value).WantStatus(t, 401)
		}
		e2e.Get(t, n, "/basic/200", "X-Api-Key", "wrong").WantStatus(t, 401)
		e2e.Get(t, n, "/basic/200?key=wrong").WantStatus(t, 401)
		e2e.Get(t, n, "/basic/401").WantStatus(t, 401)
		e2e.Get(t, n, "/basic/200").WantStatus(t, 429)
	})

	t.Run("the last unit is back before the response", func(t *testing.T) {
		deploy(t, b.API("last", `"limits":{"max":1,"per":"15m","statuses":401}`))
		rejected := 0
		for i := range 150 {
			if e2e.Get(t, c.Nodes[i%3], "/last/200").Status != 200 {
				rejected++
			}
		}
		if rejected > 10 { // on a starved machine, the log can take longer than a response waits
			t.Errorf("%d of 150 sequential requests were rejected", rejected)
		}
	})

	t.Run("RateLimit leaves out a free response", func(t *testing.T) {
		deploy(t, b.API("shown", `"rateLimitHeaders":true,"limits":{"max":2,"per":"15m","statuses":"2xx"}`))
		for _, step := range []struct {
			status int
			used   uint64
		}{{500, 0}, {200, 1}, {500, 1}} {
			got := e2e.Get(t, n, fmt.Sprint("/shown/", step.status)).Header.Get("RateLimit")
			if !strings.Contains(got, fmt.Sprintf(";r=%d;", 2-step.used)) {
				t.Errorf("status %d with %d used: RateLimit is %q", step.status, step.used, got)
			}
			e2e.AwaitUsed(t, n, "shown", step.used)
		}
	})

	t.Run("the gateway's own responses", func(t *testing.T) {
		deploy(t, `{"apis":{"own":{"backend":"http://127.0.0.1:9","limits":{"max":9,"per":"h","statuses":["2xx",404]},
			"routes":{"/ok":{"respond":{"status":204}},"/missing":{"respond":{"status":404}},"/teapot":{"respond":{"status":418}}}}}}`)
		for path, status := range map[string]int{"/ok": 204, "/missing": 404, "/teapot": 418, "/down": 502} {
			e2e.Get(t, n, "/own"+path).WantStatus(t, status)
		}
		e2e.AwaitUsed(t, n, "own", 2)
	})

	t.Run("a concurrency limit's rejection", func(t *testing.T) {
		deploy(t, b.API("busy", `"concurrency":1,"limits":{"max":9,"per":"h","statuses":["2xx","4xx"]}`))
		var wg sync.WaitGroup
		wg.Go(func() { parallel(t, c, 1, 200, "/busy/slow/200") })
		poll.Until(t, "the first request", func() error { return poll.Equal(len(b.Arrivals("busy")), 1) })
		e2e.Get(t, n, "/busy/200").WantStatus(t, 429)
		b.Release <- struct{}{}
		wg.Wait()
		e2e.AwaitUsed(t, n, "busy", 1)
	})

	t.Run("a reported cost", func(t *testing.T) {
		deploy(t, b.API("metered", `"cost":{"reserve":5,"charge":"header:X-Cost"},"limits":{"max":30,"per":"h","statuses":"2xx"}`))
		e2e.Get(t, n, "/metered/200").WantStatus(t, 200)
		e2e.Get(t, n, "/metered/500").WantStatus(t, 500)
		e2e.AwaitUsed(t, n, "metered", 2)
	})

	t.Run("a balance and its allowance", func(t *testing.T) {
		deploy(t, b.API("sold", `"auth":"apiKey","cost":{"reserve":10,"statuses":"2xx"},"limits":{"max":99,"per":"h","counts":"requests"}`))
		deploy(t, `{"products":{"credits":{"apis":"sold","prepaid":true,"usagePath":"/usage","limits":{"max":10,"per":"h","by":"consumer","then":"prepaid"}}}}`)
		key := e2e.NewKey(t, n, "credits", "kim")
		e2e.Admin(t, n, "POST", "/v1/domains/credits/consumers/kim/balance", `{"id":"1","amount":25}`).WantStatus(t, 200)
		for _, status := range []int{500, 200, 500, 404, 200} {
			poll.Until(t, "the last reservation to be settled", func() error {
				return poll.Equal(e2e.Get(t, n, "/sold/"+strconv.Itoa(status), "X-Api-Key", key).Status, status)
			})
		}
		poll.Until(t, "one request on the allowance, and one on the balance", func() error {
			body := e2e.Get(t, n, "/sold/usage", "X-Api-Key", key).Body
			return poll.That(strings.Contains(body, `"balance":15,`) && strings.Contains(body, `"used":10,`), body)
		})
		e2e.AwaitUsed(t, n, "sold", 5)
	})
}
