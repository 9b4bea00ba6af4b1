package billing

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

type ownUsage struct {
	Consumer, Plan string
	Limits         []struct {
		API, Route, Per      string
		Max, Used, Remaining int
		ResetsAt             time.Time
	}
	History []struct {
		From, To time.Time
		Units    int
	}
}

func TestUsagePath(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, file string) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", file).WantStatus(t, 200)
	}
	read := func(t *testing.T, n *nodetest.Node, path, key string) (u ownUsage) {
		t.Helper()
		r := e2e.Get(t, n, path, "X-Api-Key", key)
		if r.Status == 503 { // a node has only 2 s to catch up with the leader, which a busy machine can exceed
			poll.Until(t, "the usage to be available", func() error {
				r = e2e.Get(t, n, path, "X-Api-Key", key)
				return poll.That(r.Status != 503, r)
			})
		}
		if err := json.Unmarshal([]byte(r.Body), &u); err != nil || r.Status != 200 || r.Header.Get("Cache-Control") != "no-store" {
			t.Fatalf("got %v with %v", r, r.Header)
		}
		return u
	}
	send := func(t *testing.T, path, key string, requests int) {
		var wg sync.WaitGroup
		for client := range 12 {
			wg.Go(func() {
				for i := client; i < requests; i += 12 {
					if r, err := e2e.TryGet(c.Nodes[i%3], path, "X-Api-Key", key); err != nil || r.Status != 200 {
						t.Errorf("got %v, %v", r, err)
					}
				}
			})
		}
		wg.Wait()
	}

	t.Run("leased units", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("a", `,"auth":"apiKey","usagePath":"/usage","cors":"https://app.example",
			"limits":["50000/month by consumer","90000/day","80000/h by ip",{"max":1,"per":"h","by":"consumer","shadow":true}],
			"plans":{"team":{"limits":"60000/month"}}`))
		key, other := e2e.NewKey(t, n, "a", "acme"), e2e.NewKey(t, n, "a", "other")
		send(t, "/a/x", key, 1234)
		for _, n := range c.Nodes { // a read collects all reports, unless a node is too slow to send its own
			var u ownUsage
			poll.Until(t, n.ID+" to have all reports", func() error {
				u = read(t, n, "/a/usage", key)
				return poll.That(len(u.Limits) != 1 || u.Limits[0].Used >= 1234, u)
			})
			if l := u.Limits; u.Consumer != "acme" || len(l) != 1 || l[0].Max != 50000 || l[0].Per != "month" || l[0].Used != 1234 || l[0].Remaining != 48766 {
				t.Errorf("%s says %+v", n.ID, u)
			}
		}
		e2e.Admin(t, n, "PUT", "/v1/domains/a/consumers/other", `{"plan":"team"}`).WantStatus(t, 200)
		if u := read(t, n, "/a/usage", other); u.Plan != "team" || u.Limits[0].Used != 0 || u.Limits[0].Max != 60000 || u.Limits[0].ResetsAt.Day() != 1 {
			t.Errorf("a customer without requests sees %+v", u)
		}
		if r := e2e.Get(t, n, "/a/usage", "Origin", "https://app.example"); r.Status != 401 || r.Header.Get("Access-Control-Allow-Origin") == "" {
			t.Errorf("without a key: %v with %v", r, r.Header)
		}
	})

	t.Run("exhausted, free and with a history", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("b", `,"auth":"apiKey","usagePath":"/me","limits":"3/day by consumer"`))
		key := e2e.NewKey(t, n, "b", "acme")
		read(t, n, "/b/me", key)
		send(t, "/b/x", key, 3)
		e2e.Get(t, n, "/b/x", "X-Api-Key", key).WantStatus(t, 429)
		poll.Until(t, "an exhausted limit", func() error {
			l := read(t, n, "/b/me", key).Limits[0]
			return poll.That(l.Used == 3 && l.Remaining == 0, l)
		})
		e2e.Admin(t, n, "POST", "/v1/domains/b/quota/reset", `{"window":"day","by":"consumer","caller":"acme"}`).WantStatus(t, 200)
		poll.Until(t, "the window in the history", func() error {
			h := read(t, n, "/b/me", key).History
			return poll.That(len(h) == 1 && h[0].Units == 3 && h[0].To.Sub(h[0].From) == 24*time.Hour, h)
		})
	})

	t.Run("limits before authentication", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("c", `,"auth":"apiKey","usagePath":"/usage","limits":{"max":2,"per":"h","beforeAuth":true}`))
		for _, want := range []int{401, 401, 429} {
			e2e.Get(t, n, "/c/usage", "X-Api-Key", "guess").WantStatus(t, want)
		}
	})

	t.Run("product", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("d", `,"auth":"apiKey","routes":{"/export":{"auth":"apiKey","limits":"5/h by consumer"},"/**":{"auth":"none"}}`))
		deploy(t, `{"products":{"p":{"apis":"d","usagePath":"/usage","limits":"100/month by consumer"}}}`)
		key, direct := e2e.NewKey(t, n, "p", "acme"), e2e.NewKey(t, n, "d", "acme")
		send(t, "/d/export", key, 2)
		if got := fmt.Sprintf("%+v", read(t, n, "/d/usage", key).Limits); !strings.Contains(got, "API: Route: Per:month Max:100 Used:2") || !strings.Contains(got, "API:d Route:/export Per:1h Max:5 Used:2") {
			t.Errorf("got %s", got)
		}
		e2e.Get(t, n, "/d/usage").WantStatus(t, 401)
		e2e.Get(t, n, "/d/usage", "X-Api-Key", direct).WantStatus(t, 404)
	})

	t.Run("polling", func(t *testing.T) {
		deploy(t, e2e.NativeAPI("e", `,"auth":"apiKey","usagePath":"/usage","limits":"1000000/month by consumer"`))
		key := e2e.NewKey(t, n, "e", "acme")
		batches := func() int {
			found := regexp.MustCompile(`\ntollgate_quota_frames_total (\d+)`).FindStringSubmatch(e2e.Admin(t, n, "GET", "/metrics", "").Body)
			count, _ := strconv.Atoi(found[1])
			return count
		}
		begin, before := time.Now(), batches()
		for range 500 { // each request leaves something to report
			e2e.Get(t, n, "/e/x", "X-Api-Key", key).WantStatus(t, 200)
			read(t, n, "/e/usage", key)
		}
		if sent, most := batches()-before, 30+int(time.Since(begin)/(50*time.Millisecond)); sent > most {
			t.Errorf("500 polls took %d batches, want at most %d", sent, most)
		}
	})
}

func TestUsagePathLimitsForwardAuth(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	auth := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) }))
	defer auth.Close()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	const secret = "0123456789abcdef0123456789abcdef"
	c.Deploy(e2e.NativeAPI("a", `,"usagePath":"/usage","auth":{"apiKey":{},"jwt":{"secretKey":"`+secret+`"},"require":"apiKey or jwt"},"forwardAuth":"`+auth.URL+`"`))
	key := func(consumer string) func(int) []string {
		keys := []string{e2e.NewKey(t, n, "a", consumer), e2e.NewKey(t, n, "a", consumer)}
		return func(i int) []string { return []string{"X-Api-Key", keys[i%2]} }
	}
	issued := time.Now()
	token := func(claims func(i int) map[string]any) func(int) []string {
		return func(i int) []string {
			token, err := jwtauth.Issue(secret, "idp", time.Hour, issued, claims(i))
			if err != nil {
				t.Fatal(err)
			}
			return []string{"Authorization", "Bearer " + token}
		}
	}
	for name, header := range map[string]func(int) []string{
		"kim": key("kim"), "lee": key("lee"),
		"ann":        token(func(i int) map[string]any { return map[string]any{"sub": "ann", "jti": strconv.Itoa(i)} }),
		"bob":        token(func(int) map[string]any { return map[string]any{"sub": "bob"} }),
		"no subject": token(func(int) map[string]any { return map[string]any{"client": "x"} }),
		"another":    token(func(int) map[string]any { return map[string]any{"client": "y"} }),
	} {
		asked.Store(0)
		admitted, begin := int64(0), time.Now()
		for i := range 50 {
			switch r := e2e.Get(t, n, "/a/usage", header(i)...); {
			case r.Status == 200:
				admitted++
			case i < 5 || r.Status != 429 || r.Header.Get("Retry-After") != "1":
				t.Fatalf("%s: request %d got %v", name, i, r)
			}
		}
		if most := 5 + int64(time.Since(begin)/(200*time.Millisecond)); admitted > most || asked.Load() != admitted {
			t.Errorf("%s: %d requests were admitted after %d checks, want at most %d", name, admitted, asked.Load(), most)
		}
		e2e.Get(t, n, "/a/x", header(0)...).WantStatus(t, 200)
		poll.Until(t, "the limit has recovered", func() error {
			return poll.Equal(e2e.Get(t, n, "/a/usage", header(0)...).Status, 200)
		})
	}
}
