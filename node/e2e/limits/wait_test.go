package limits

import (
	"context"
	"fmt"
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
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestWaitingNodesTakeTurns(t *testing.T) {
	// Not parallel, because a node with a slow round trip to the leader stops claiming its turns.
	c, b := nodetest.Start(t, 3), e2e.NewStatusBackend(t)
	c.Raised()
	c.Deploy(b.API("fair", `"limits":{"max":10,"per":"s","burst":1,"wait":"1m"}`))

	var total atomic.Int64
	var wg sync.WaitGroup
	served := make([]int64, len(c.Nodes))
	for i := range 3 * len(c.Nodes) {
		wg.Go(func() {
			for total.Load() < 45 {
				if r, err := e2e.TryGet(c.Nodes[i/3], "/fair/200"); err != nil || r.Status != 200 {
					t.Errorf("got %v, %v", r, err)
				}
				total.Add(1)
				atomic.AddInt64(&served[i/3], 1)
			}
		})
	}
	wg.Wait()

	t.Log(served)
	if slices.Max(served) > 2*slices.Min(served) {
		t.Errorf("the nodes served %v requests", served)
	}
}

func TestWait(t *testing.T) {
	t.Parallel()
	c, b := nodetest.Start(t, 3), e2e.NewStatusBackend(t)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, document string) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", document).WantStatus(t, 200)
	}

	t.Run("a bucket paces a burst", func(t *testing.T) {
		deploy(t, b.API("paced", `"limits":{"max":50,"per":"s","burst":5,"wait":"1m"}`))
		begun := time.Now()
		if got := parallel(t, c, 300, 200, "/paced/200"); got != 300 {
			t.Errorf("%d of 300 requests were served", got)
		}
		for i, at := range b.Arrivals("paced") {
			if most := 5 + int(at.Sub(begun)/(20*time.Millisecond)) + 1; i >= most {
				t.Fatalf("request %d arrived after %v", i+1, at.Sub(begun))
			}
		}
		t.Logf("the last request arrived after %v", time.Since(begun))
	})

	t.Run("units that are too far away", func(t *testing.T) {
		deploy(t, b.API("far", `"limits":{"max":2,"per":"h","wait":"1m"}`))
		if got := parallel(t, c, 9, 200, "/far/200"); got != 2 {
			t.Errorf("%d requests were served", got)
		}
	})

	t.Run("reservations, and the units of other limits", func(t *testing.T) {
		deploy(t, b.API("settling", `"limits":[{"max":3,"per":"10m","beforeAuth":true},{"max":1,"per":"h","statuses":401,"wait":"1m"}]`))
		var wg sync.WaitGroup
		wg.Go(func() { parallel(t, c, 1, 200, "/settling/slow/200") })
		poll.Until(t, "the first request", func() error { return poll.Equal(len(b.Arrivals("settling")), 1) })
		ctx, hangUp := context.WithCancel(t.Context())
		for _, count := range []string{"1", "2", "3"} { // together with the first, they are more than the other limit allows
			wg.Go(func() {
				req, _ := http.NewRequestWithContext(ctx, "GET", "http://"+n.ProxyAddr()+"/settling/200", nil)
				if r, err := e2e.Send(e2e.Client, req); err == nil {
					t.Errorf("a request that should wait got %v", r)
				}
			})
			e2e.AwaitHeld(t, n, count)
		}
		hangUp()
		e2e.AwaitHeld(t, n, "0")
		wg.Go(func() {
			if got := parallel(t, c, 1, 200, "/settling/200"); got != 1 {
				t.Error("the request was rejected, although the reservation came back")
			}
		})
		e2e.AwaitHeld(t, n, "1")
		b.Release <- struct{}{}
		wg.Wait()
		e2e.AwaitUsed(t, n, "settling", 2)
	})

	t.Run("a consumer that is suspended meanwhile", func(t *testing.T) {
		deploy(t, b.API("revoked", `"auth":"apiKey","limits":{"max":1,"per":"50s","burst":1,"wait":"1m"}`))
		key := e2e.NewKey(t, n, "revoked", "kim")
		e2e.Get(t, n, "/revoked/200", "X-Api-Key", key).WantStatus(t, 200)
		var wg sync.WaitGroup
		wg.Go(func() { parallel(t, c, 1, 403, "/revoked/200", "X-Api-Key", key) })
		e2e.AwaitHeld(t, n, "1")
		e2e.Admin(t, n, "PUT", "/v1/domains/revoked/consumers/kim", `{"suspended":true}`).WantStatus(t, 200)
		wg.Wait()
	})

	t.Run("a request that another limit rejects stays out of the queue", func(t *testing.T) {
		deploy(t, b.API("shared", `"auth":"apiKey","limits":[{"max":1,"per":"20s","burst":1,"wait":"1m"},"1/day by consumer"]`))
		spent, good := e2e.NewKey(t, n, "shared", "spent"), e2e.NewKey(t, n, "shared", "good")
		e2e.Get(t, n, "/shared/200", "X-Api-Key", spent).WantStatus(t, 200)
		ctx, hangUp := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			req, _ := http.NewRequestWithContext(ctx, "GET", "http://"+n.ProxyAddr()+"/shared/200", nil)
			req.Header.Set("X-Api-Key", good)
			_, _ = e2e.Send(e2e.Client, req) // it waits until the test hangs up
		})
		e2e.AwaitHeld(t, n, "1")
		c.Settled("shared")
		e2e.Get(t, n, "/shared/200", "X-Api-Key", spent).WantStatus(t, 429)
		if len(b.Arrivals("shared")) != 1 {
			t.Error("the request was rejected only after the one ahead of it was served")
		}
		hangUp()
		wg.Wait()
		e2e.AwaitHeld(t, n, "0")
	})

	t.Run("the limit is removed", func(t *testing.T) {
		deploy(t, b.API("lifted", `"limits":{"max":1,"per":"50s","burst":1,"wait":"1m"}`))
		e2e.Get(t, n, "/lifted/200").WantStatus(t, 200)
		var wg sync.WaitGroup
		wg.Go(func() { e2e.Get(t, n, "/lifted/200").WantStatus(t, 200) })
		e2e.AwaitHeld(t, n, "1")
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true&replace=true", b.API("lifted", `"title":"No limit"`)).WantStatus(t, 200)
		e2e.AwaitHeld(t, n, "0")
		wg.Wait()
	})

	t.Run("a client leaves behind a large body", func(t *testing.T) {
		deploy(t, b.API("large", `"limits":{"max":1,"per":"50s","burst":1,"wait":"1m"}`))
		e2e.Get(t, n, "/large/200").WantStatus(t, 200)
		conn, err := net.Dial("tcp", n.ProxyAddr())
		if err != nil {
			t.Fatal(err)
		}
		const size = 1 << 20
		_, _ = fmt.Fprintf(conn, "POST /large/200 HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", size, strings.Repeat("x", size))
		e2e.AwaitHeld(t, n, "1")
		_ = conn.Close()
		e2e.AwaitHeld(t, n, "0")
	})

	t.Run("a target's cap", func(t *testing.T) {
		deploy(t, `{"apis":{"capped":{"limits":[{"max":9,"per":"h","counts":"requests"}],
			"backend":{"balance":"inOrder","targets":[{"name":"one","url":"`+b.URL+`","limits":{"max":2,"per":"s","wait":"1m"}}]}}}}`)
		if got := parallel(t, c, 5, 200, "/capped/200"); got != 5 {
			t.Errorf("%d of 5 requests were served", got)
		}
		e2e.AwaitUsed(t, n, "capped", 5)
	})
}

func TestWaitersObeyTheLiveConfiguration(t *testing.T) {
	t.Parallel()
	c, b := nodetest.Start(t, 1), e2e.NewStatusBackend(t)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, name, keys string) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true&replace=true", b.API(name, `"failOpen":true,`+keys)).WantStatus(t, 200)
	}

	const limit = `"limits":{"max":1,"per":"25s","burst":1,"wait":"1m"}`
	const routes = `"routes":{"/a/**":{` + limit + `}}`
	for name, after := range map[string]string{
		"deleted":  "",
		"pattern":  `"routes":{"/a/*":{` + limit + `}}`,
		"closed":   `"routes":{"/a/**":{"serve":false}}`,
		"shadowed": `"routes":{"/a/**":{` + limit + `},"/a/200":{"serve":false}}`,
		"auth":     `"auth":"apiKey",` + routes,
		"moved":    limit + `,"routes":{"/a/**":{}}`,
		"unaffected": `"title":"Faster","routes":{"/0":{"serve":false},` +
			`"/a/**":{"limits":{"max":2500,"per":"25s","burst":1,"wait":"1m"}}}`,
	} {
		t.Run(name, func(t *testing.T) {
			deploy(t, name, routes)
			e2e.Get(t, n, "/"+name+"/a/200").WantStatus(t, 200)

			status, retryAfter := 429, "1"
			if name == "unaffected" {
				status, retryAfter = 200, ""
			}
			var wg sync.WaitGroup
			defer wg.Wait()
			for range 2 {
				wg.Go(func() {
					r, err := e2e.TryGet(n, "/"+name+"/a/200")
					if err != nil || r.Status != status || r.Header.Get("Retry-After") != retryAfter {
						t.Errorf("got %v with %v, %v", r, r.Header, err)
					}
				})
			}

			e2e.AwaitHeld(t, n, "2")
			if after == "" {
				e2e.Admin(t, n, "DELETE", "/v1/domains/"+name+"?confirm="+name, "").WantStatus(t, 200)
			} else {
				deploy(t, name, after)
			}
		})
	}

	t.Run("a concurrency queue", func(t *testing.T) {
		const slot = `"concurrency":{"max":1,"wait":"1m"}`
		deploy(t, "queued", slot)

		var served atomic.Int64
		var wg sync.WaitGroup
		wg.Go(func() { served.Store(int64(parallel(t, c, 2, 200, "/queued/slow/200"))) })
		poll.Until(t, "one request to run", func() error { return poll.Equal(len(b.Arrivals("queued")), 1) })
		poll.Until(t, "the other to wait", func() error {
			var q struct{ InFlight []struct{ Waiting int } }
			e2e.Admin(t, n, "GET", "/v1/domains/queued/quota", "").Into(t, &q)
			return poll.Equal(q.InFlight[0].Waiting, 1)
		})

		deploy(t, "queued", `"auth":"apiKey",`+slot)
		close(b.Release)
		wg.Wait()
		if served.Load() != 1 {
			t.Errorf("%d requests without a key were served, want only the running one", served.Load())
		}
	})
}

func TestWaitingPromptsLeaveMemoryForOthers(t *testing.T) {
	t.Parallel()
	p := e2e.NewChatProvider(t)
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.DataPlane.BodyMemory = 32 << 20 })
	c.Raised()
	c.Deploy(p.API(`"limits":"$0.30/24h by consumer",`, `"wait":"1m",`, ""))
	n := c.Nodes[0]
	greedy, colleague := e2e.NewKey(t, n, "ai", "greedy"), e2e.NewKey(t, n, "ai", "colleague")

	prompt := e2e.Chat{Model: "plain", Fields: strings.Repeat(" ", 200_000)}
	running := e2e.Chat{Model: "plain", Fields: prompt.Fields, Steps: "text hold", Stream: true}
	defer running.Begin(t, p, n, greedy)()

	ctx, hangUp := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer hangUp()

	var rejected atomic.Int64
	for i := range int64(25) { // together, they exceed their address's share
		wg.Go(func() {
			if r, err := e2e.Send(e2e.Client, prompt.Request(ctx, n, greedy)); err == nil && r.Status != 429 {
				t.Errorf("got %v", r)
			}
			rejected.Add(1)
		})
		poll.Until(t, "the prompt to wait or be rejected", func() error {
			held := fmt.Sprintf("\ntollgate_quota_held_requests %d\n", i+1-rejected.Load())
			return poll.Contains(e2e.Admin(t, n, "GET", "/metrics", "").Body, held)
		})
	}

	if rejected.Load() > 20 {
		t.Errorf("only %d prompts are waiting", 25-rejected.Load())
	}
	prompt.Want(t, n, colleague, 200, "usage")
}

func TestQueuedPromptsLeaveMemoryForOthers(t *testing.T) {
	t.Parallel()
	p := e2e.NewChatProvider(t)
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.DataPlane.BodyMemory = 32 << 20 })
	c.Raised()
	file := p.API(`"concurrency":{"max":1,"wait":"1m"},`, "", "")
	c.Deploy(file)
	n := c.Nodes[0]
	key := e2e.NewKey(t, n, "ai", "kim")
	hangUp := e2e.Chat{Model: "plain", Steps: "text hold", Stream: true}.Begin(t, p, n, key)
	defer hangUp()

	statuses := make(chan int, 2)
	for range 2 { // only one of them fits
		go func() {
			r, _ := e2e.Send(e2e.Client, e2e.Chat{Model: "plain", Fields: strings.Repeat(" ", 1<<20)}.Request(t.Context(), n, key))
			statuses <- r.Status
		}()
	}
	first := <-statuses

	// Another model's price doesn't affect the one that waits.
	e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", strings.Replace(file, `"embed"`, `"other"`, 1)).WantStatus(t, 200)
	hangUp()
	if second := <-statuses; first != 429 || second != 200 {
		t.Errorf("the prompts got %d and %d", first, second)
	}
}
