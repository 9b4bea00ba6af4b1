package limits

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestBuckets(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(t *testing.T, name, keys string) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", e2e.NativeAPI(name, ","+keys)).WantStatus(t, 200)
	}
	admits := func(t *testing.T, path string, sent, want int) {
		t.Helper()
		if got := burst(t, c, path, sent); got != want {
			t.Errorf("%s admitted %d of %d requests, want %d", path, got, sent, want)
		}
	}

	t.Run("with a window of the same length", func(t *testing.T) {
		deploy(t, "a", `"limits":[{"max":1,"per":"h","burst":5},"8/h"]`)
		admits(t, "/a", 30, 5)
		r := e2e.Get(t, n, "/a")
		if wait, _ := strconv.Atoi(r.Header.Get("Retry-After")); r.Status != 429 || wait < 3000 || wait > 3600 ||
			!strings.Contains(r.Header.Get("RateLimit"), `"domain-3600s-bucket";r=0;t=3`) {
			t.Errorf("got %v with %v", r, r.Header)
		}
		e2e.Admin(t, n, "GET", "/metrics", "").WantStatus(t, 200)
		e2e.Admin(t, n, "POST", "/v1/domains/a/quota/adjust", `{"window":3600,"bucket":true,"add":1}`).WantNative(t, 422, "token bucket")
		e2e.Admin(t, n, "POST", "/v1/domains/a/quota/reset", `{"window":3600,"bucket":true}`).WantStatus(t, 200)
		admits(t, "/a", 30, 3) // the bucket's rejections took nothing from the window
		e2e.Admin(t, n, "POST", "/v1/domains/a/quota/reset", `{"window":3600}`).WantStatus(t, 200)
		admits(t, "/a", 30, 2) // nor the other way around
	})

	t.Run("costs", func(t *testing.T) {
		deploy(t, "requests", `"cost":4,"limits":{"max":1,"per":"h","burst":10}`)
		admits(t, "/requests", 20, 10)
		deploy(t, "units", `"cost":4,"limits":{"max":1,"per":"h","burst":10,"counts":"cost"}`)
		admits(t, "/units", 20, 2)
	})

	t.Run("a product's burst below an API's cost", func(t *testing.T) {
		warns := func(document string, want bool) {
			t.Helper()
			r := e2e.Admin(t, n, "POST", "/v1/domains?deploy=true&replace=true", document)
			r.WantStatus(t, 200)
			if strings.Contains(r.Body, "could never pass") != want {
				t.Errorf("%s: got %s", document, r.Body)
			}
		}
		product := func(limit, more string) string {
			return `{"products":{"sold":{"apis":"dear*","limits":{"max":9,"per":"s","by":"consumer",` + limit + `}` + more + `}}}`
		}
		warns(e2e.NativeAPI("dear", `,"auth":"apiKey","cost":50`), false)
		warns(product(`"burst":49,"counts":"cost"`, ""), true)
		warns(product(`"burst":49`, ""), false)
		warns(product(`"burst":49,"counts":"cost","except":"dear"`, ""), false)
		warns(product(`"burst":50,"counts":"cost"`, `,"plans":{"small":{"limits":{"max":9,"per":"s","burst":49}}}`), true)
		warns(product(`"burst":50,"counts":"cost"`, ""), false)
		warns(e2e.NativeAPI("dearer", `,"auth":"apiKey","cost":51`), true)
		warns(e2e.NativeAPI("unsold", `,"auth":"apiKey","cost":51`), false)

		key := e2e.NewKey(t, n, "sold", "kim")
		for i := range 6 { // a node repeats its first rejection without asking again
			if r := e2e.Get(t, c.Nodes[i/2], "/dearer/x", "X-Api-Key", key); r.Status != 429 || r.Header.Get("Retry-After") != "" {
				t.Errorf("a request that can never pass got %v with %v", r, r.Header)
			}
		}
		e2e.Get(t, n, "/dear/x", "X-Api-Key", key).WantStatus(t, 200)
		if r := e2e.Get(t, n, "/dear/x", "X-Api-Key", key); r.Status == 429 && r.Header.Get("Retry-After") == "" {
			t.Errorf("a request that can pass later got %v with %v", r, r.Header)
		}
	})

	t.Run("shadow", func(t *testing.T) {
		deploy(t, "shadow", `"limits":{"max":1,"per":"h","burst":2,"shadow":true}`)
		admits(t, "/shadow", 10, 10)
		poll.Until(t, "a request that the bucket would reject", func() error {
			e2e.Get(t, n, "/shadow").WantStatus(t, 200)
			_, count, _ := strings.Cut(e2e.Admin(t, n, "GET", "/metrics", "").Body, `tollgate_proxy_quota_shadow_refused_total{domain="shadow"} `)
			return poll.That(count != "" && count[0] != '0', count)
		})
	})

	t.Run("plans", func(t *testing.T) {
		deploy(t, "plans", `"auth":"apiKey","usagePath":"/usage","limits":{"max":1,"per":"h","burst":2,"by":"consumer"},
			"plans":{"pro":{"limits":{"max":2,"per":"h","burst":4}}}`)
		free, pro := e2e.NewKey(t, n, "plans", "free"), e2e.NewKey(t, n, "plans", "pro")
		e2e.Admin(t, n, "PUT", "/v1/domains/plans/consumers/pro", `{"plan":"pro"}`).WantStatus(t, 200)
		for key, want := range map[string]int{free: 2, pro: 4} {
			for i := range want + 1 {
				e2e.Get(t, c.Nodes[i%3], "/plans/x", "X-Api-Key", key).WantStatus(t, map[bool]int{true: 200, false: 429}[i < want])
			}
		}
		e2e.Get(t, n, "/plans/usage", "X-Api-Key", pro).WantNative(t, 200, `{"max":2,"per":"1h","burst":4,"used":4,"remaining":0,`)
		e2e.Admin(t, n, "POST", "/v1/explain", `{"method":"GET","url":"/plans/x","headers":{"X-Api-Key":"`+pro+`"}}`).WantStatus(t, 200)
	})
}

// decisions returns how many requests the running nodes have decided in that way.
func decisions(t *testing.T, c *nodetest.Cluster, way string) (sum int) {
	for _, n := range c.Up() {
		_, rest, _ := strings.Cut(e2e.Admin(t, n, "GET", "/metrics", "").Body, `tollgate_quota_decisions_total{way="`+way+`"} `)
		count, _, _ := strings.Cut(rest, "\n")
		one, _ := strconv.Atoi(count)
		sum += one
	}
	return sum
}

func TestSlowBucketSurvivesItsLeader(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	leader := c.Leader()
	buckets := []struct {
		name, keys string
		// passes is the number of requests that the burst pays for, and lost how many of them may be lost.
		passes, lost int
		// refill is the time in which the bucket earns another request.
		refill time.Duration
	}{
		{"day", `"limits":{"max":1000,"per":"24h","burst":1000}`, 1000, 50, 24 * time.Hour / 1000},
		{"small", `"limits":{"max":1,"per":"h","burst":19}`, 19, 0, time.Hour},
		{"costly", `"cost":10,"limits":{"max":1,"per":"h","burst":105,"counts":"cost"}`, 10, 0, 5 * time.Hour},
	}
	for _, b := range buckets {
		e2e.Admin(t, leader, "POST", "/v1/domains?deploy=true", e2e.NativeAPI(b.name, ","+b.keys)).WantStatus(t, 200)
	}

	began := time.Now()
	for range 6 {
		for _, b := range buckets {
			e2e.Get(t, leader, "/"+b.name).WantStatus(t, 200)
		}
	}
	leader.Kill()
	c.Leader()
	for _, b := range buckets {
		admitted := 6
		poll.Until(t, b.name+" is used up", func() error {
			for {
				r := e2e.Get(t, c.Up()[admitted%2], "/"+b.name)
				if r.Status != 200 {
					return poll.Equal(r.Status, 429)
				}
				admitted++
			}
		})

		limit := b.passes + int(time.Since(began)/b.refill)
		if admitted > limit || admitted < b.passes-b.lost {
			t.Errorf("%s admitted %d requests, want %d to %d", b.name, admitted, b.passes-b.lost, limit)
		}
	}
}

func TestBusyBucketsStayOutOfTheLog(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	for name, limit := range map[string]string{
		"fast":  `{"max":5000,"per":"s","burst":5000}`,
		"deep":  `{"max":100,"per":"s","burst":2000}`,
		"slow":  `{"max":1,"per":"h","burst":40}`,
		"small": `{"max":1,"per":"h","burst":2}`,
	} {
		e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", e2e.NativeAPI(name, `,"limits":`+limit)).WantStatus(t, 200)
		const sent = 600
		var inLog []int
		for len(inLog) < 4 && !slices.ContainsFunc(inLog, func(n int) bool { return n <= sent/4 }) { // a starved leader's lease can expire
			burst(t, c, "/"+name, 50)
			before := decisions(t, c, "strict")
			for i := range sent {
				e2e.Get(t, c.Nodes[i%3], "/"+name)
			}
			inLog = append(inLog, int(decisions(t, c, "strict")-before))
		}
		if slices.Min(inLog) > sent/4 {
			t.Errorf("the log decided %v of %d requests to the %s bucket", inLog, sent, name)
		}
	}
}
