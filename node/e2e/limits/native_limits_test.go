package limits

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/config/convert"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// burst sends n concurrent requests across all nodes, and returns how many were admitted.
func burst(t *testing.T, c *nodetest.Cluster, path string, n int) int {
	var admitted atomic.Int64
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if r, err := e2e.TryGet(c.Nodes[i%len(c.Nodes)], path); err == nil && r.Status == 200 {
				admitted.Add(1)
			} else if err != nil || r.Status != 429 || r.Code != 0 && r.Code != 20004 {
				t.Errorf("%s: %v, %v", path, r, err)
			}
		})
	}
	wg.Wait()
	return int(admitted.Load())
}

func TestNativeLimits(t *testing.T) {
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

	t.Run("burst", func(t *testing.T) { // resetting a longer window stands in for waiting a second
		deploy(t, "burst", `"limits":["2/10m","10/h"]`)
		for range 5 {
			admits(t, "/burst", 10, 2)
			e2e.Admin(t, n, "POST", "/v1/domains/burst/quota/reset", `{"window":600}`).WantStatus(t, 200)
		}
		r := e2e.Get(t, n, "/burst")
		if wait, _ := strconv.Atoi(r.Header.Get("Retry-After")); r.Status != 429 || wait <= 600 || wait > 3600 {
			t.Errorf("got %v with %v, want to wait for the end of the hour", r, r.Header)
		}
	})

	t.Run("routes", func(t *testing.T) {
		deploy(t, "routes", `"limits":"200/h","routes":{"/login":{"limits":"3/h"},"/health":{"cost":0},"/quiet":{"rateLimitHeaders":false}}`)
		admits(t, "/routes/login", 30, 3)
		e2e.Admin(t, n, "POST", "/v1/domains/routes/quota/adjust", `{"endpoint":"/login","window":3600,"add":2}`).WantStatus(t, 200)
		admits(t, "/routes/login/", 30, 2)
		if r := e2e.Admin(t, n, "GET", "/v1/domains/routes/quota", ""); !strings.Contains(r.Body, `"native":true`) {
			t.Errorf("the quota does not name its format: %v", r)
		}
		for path, want := range map[string]bool{"/a": true, "/quiet": false, "/health": false} {
			if r := e2e.Get(t, n, "/routes"+path); (r.Header.Get("RateLimit-Policy") != "") != want {
				t.Errorf("%s has the headers %v", path, r.Header)
			}
		}
		admits(t, "/routes/a", 210, 193)
		admits(t, "/routes/health", 3, 3)
	})

	t.Run("operations share their route's counter", func(t *testing.T) {
		deploy(t, "spec", `"openapi":{"openapi":"3.0.0","info":{"title":"T","version":"1"},"paths":{"/v/a":{"get":{}},"/v/b":{"get":{}}}},
			"routes":{"/v/**":{"limits":"3/h"}}`)
		admits(t, "/spec/v/a", 2, 2)
		admits(t, "/spec/v/b", 2, 1)
	})

	t.Run("before authentication", func(t *testing.T) {
		deploy(t, "early", `"auth":"apiKey","limits":{"max":5,"per":"h","beforeAuth":true},"routes":{"/open":{"auth":"none","limits":"1/h"}}`)
		for _, want := range []int{200, 429, 429, 429, 429, 429} {
			e2e.Get(t, n, "/early/open").WantStatus(t, want)
		}
		for _, want := range []int{401, 401, 401, 401, 429} {
			e2e.Get(t, n, "/early/a").WantStatus(t, want)
		}
	})

	t.Run("requests and costs", func(t *testing.T) {
		deploy(t, "cost", `"limits":[{"max":4,"per":"h","counts":"requests"},"25/day"],"routes":{"/big":{"cost":10}}`)
		admits(t, "/cost/big", 5, 2)
		admits(t, "/cost/small", 5, 2)
	})
}

func TestLimitThatExceptsAPIs(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(document string) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", document).WantStatus(t, 200)
	}
	product := func(except string) {
		deploy(`{"products":{"p":{"apis":"*","limits":[{"max":3,"per":"h","by":"consumer","except":` + except + `},"100/24h"]}}}`)
	}
	key := ""
	wants := func(path string, statuses ...int) (last e2e.Response) {
		t.Helper()
		for i, status := range statuses {
			last = e2e.Get(t, c.Nodes[i%3], path, "X-Api-Key", key)
			last.WantStatus(t, status)
		}
		return last
	}
	deploy(e2e.NativeAPI("paid", `,"auth":"apiKey"`))
	deploy(e2e.NativeAPI("free", `,"auth":"apiKey"`))
	deploy(e2e.NativeAPI("own-1", `,"auth":"apiKey","limits":"50/h by consumer"`))
	product(`["free","own-*"]`)
	key = e2e.NewKey(t, n, "p", "acme")
	wants("/own-1", 200, 200, 200, 200)
	if policy := wants("/free", 200, 200, 200, 200).Header.Get("RateLimit-Policy"); strings.Contains(policy, "q=3;") || !strings.Contains(policy, "q=100;") {
		t.Errorf("an excepted API has the policy %s", policy)
	}
	wants("/paid", 200, 200, 200, 429)
	wants("/free", 200)
	for path, want := range map[string]bool{"/paid": true, "/free": false} {
		if r := e2e.Admin(t, n, "POST", "/v1/explain", `{"method":"GET","url":"`+path+`","headers":{"X-Api-Key":"`+key+`"}}`); strings.Contains(r.Body, "3 per") != want {
			t.Errorf("%s is explained as %s", path, r.Body)
		}
	}

	product(`["paid","own-*"]`) // keeps the count
	wants("/paid", 200)
	wants("/free", 429)

	// A consumer that moves from an excepted API brings no usage to the limit.
	key = e2e.NewKey(t, n, "own-1", "kim")
	wants("/own-1", 200, 200, 200)
	e2e.Admin(t, n, "POST", "/v1/domains/own-1/move", `{"to":"p"}`).WantStatus(t, 200)
	wants("/free", 200, 200, 200, 429)
}

func TestWebSocketWithKeyInQuery(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, err := websocket.Accept(w, r, nil); err == nil {
			_ = c.Write(r.Context(), websocket.MessageText, []byte(r.RequestURI+" "+r.Header.Get("X-Consumer-Id")+" "+r.Header.Get("X-Room")))
			_ = c.Close(websocket.StatusNormalClosure, "")
		}
	}))
	defer backend.Close()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", `{"apis":{"chat":{"backend":"`+backend.URL+`","auth":{"apiKey":{"query":"key"}},
		"requestHeaders":{"X-Room":{"ifAbsent":"lobby"}},"responseHeaders":{"X-Chat":{"ifAbsent":"1"}}}}}`).WantStatus(t, 200)
	e2e.Get(t, n, "/chat/ws?key=wrong").WantStatus(t, 401)
	socket, response, err := websocket.Dial(t.Context(), "ws://"+n.ProxyAddr()+"/chat/ws?key="+e2e.NewKey(t, n, "chat", "kim")+"&v=1", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.CloseNow()
	if _, got, err := socket.Read(t.Context()); err != nil || string(got) != "/ws?v=1 kim lobby" || response.Header.Get("X-Chat") != "1" {
		t.Errorf("the backend saw %q, %v, and the response has %v", got, err, response.Header)
	}
}

// TestConvertedQuota switches between a TOAST document and native files under load. The quota must admit exactly
// its limit in total, even though the last file moves it behind authentication.
func TestConvertedQuota(t *testing.T) {
	t.Parallel()
	const limit = 3000
	c := nodetest.Start(t, 3)
	c.Raised()
	toast := fmt.Sprintf(`{"swagger":"2.0","info":{"title":"q","version":"1"},"basePath":"/q",
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"body":"q"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":3600}]}}}}`, limit)
	doc, err := formats.Parse([]byte(toast), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	converted, err := convert.Document(doc)
	if err != nil {
		t.Fatal(err)
	}
	deploy := func(document string) {
		e2e.Admin(t, c.Nodes[0], "PUT", "/v1/domains/q?deploy=true", document).WantStatus(t, 200)
	}
	rollBack := func() {
		e2e.Admin(t, c.Nodes[1], "POST", "/v1/domains/q/deploy", `{"revision":1}`).WantStatus(t, 200)
	}
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", toast).WantStatus(t, 200)

	// Each change comes with a sixth of the requests, so that the quota outlasts them all.
	var admitted atomic.Int64
	load := func(each int, during func()) {
		var wg sync.WaitGroup
		defer wg.Wait()
		for i := range 6 {
			wg.Go(func() {
				for range each {
					if r, err := e2e.TryGet(c.Nodes[i%3], "/q/x"); err == nil && r.Status == 200 {
						admitted.Add(1)
					} else if err != nil || !strings.Contains(r.Body, "20004") {
						t.Errorf("%v, %v", r, err)
					}
				}
			})
		}
		during()
	}
	load(limit/36, func() {})
	load(limit/36, func() { deploy(string(converted.JSON)) })
	load(limit/36, rollBack)
	load(limit/36, func() { deploy(e2e.NativeAPI("q", fmt.Sprintf(`,"limits":"%d/h"`, limit))) })
	load(limit/36, rollBack)
	load(limit/18, func() { deploy(string(converted.JSON)) })
	if got := admitted.Load(); got != limit {
		t.Errorf("admitted %d requests, want %d", got, limit)
	}
}
