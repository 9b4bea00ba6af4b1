package limits

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/midnight"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

var remainingAndReset = regexp.MustCompile(`;r=(\d+);t=(\d+)`)

// TestLoneClientCountsDown covers the ways in which a request is decided: by the log, from the node's lease and by the leader.
func TestLoneClientCountsDown(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	for i, limits := range []string{`"100/10m"`, `"10/10m"`, `"100/10m by ip"`, `"100000/10m"`, `["5000/10m by ip","400/h"]`} {
		for j, n := range c.Nodes {
			name := fmt.Sprintf("api%d-%d", i, j)
			c.Deploy(`{"apis":{"` + name + `":{"backend":"http://127.0.0.1:9","respond":{"body":"ok"},"limits":` + limits + `}}}`)
			most, _ := strconv.Atoi(regexp.MustCompile(`\d+`).FindString(limits))
			for sent := 1; sent <= min(most, 300); sent++ {
				got := e2e.Get(t, n, "/"+name+"/x").Header.Get("RateLimit")
				found := remainingAndReset.FindStringSubmatch(got[max(strings.Index(got, `"domain-600s`), 0):])
				if found == nil || found[1] != strconv.Itoa(most-sent) || len(found[2]) != len("600") {
					t.Errorf("%s on %s: response %d has %q", limits, n.ID, sent, got)
					break
				}
			}
		}
	}
}

func TestBackendKeepsItsPolicies(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("RateLimit-Policy", `"domain-day";q=7;w=86400, "own";q=8`)
		w.Header().Set("RateLimit", `"own";r=3`)
	}))
	defer backend.Close()
	midnight.Avoid(t, "Asia/Seoul")
	c := nodetest.Start(t, 1)
	c.Raised()
	c.Deploy(`{"apis":{"a":{"backend":"` + backend.URL + `","limits":["5/day",{"max":6,"per":"day","timeZone":"Asia/Seoul"},"9/h"]}}}`)
	r := e2e.Get(t, c.Nodes[0], "/a/x")
	for _, want := range []string{`"domain-day-2";q=`, `"domain-day-3";q=`, `"domain-3600s";q=9;w=3600`, `, "domain-day";q=7;w=86400, "own";q=8`} {
		if got := r.Header.Values("RateLimit-Policy"); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("the policies %q lack %s", got, want)
		}
	}
	if got := r.Header.Get("RateLimit"); !strings.Contains(got, `"domain-day-3";r=`) || !strings.HasSuffix(got, `, "own";r=3`) {
		t.Errorf("RateLimit is %q", got)
	}
}

func TestRejectionNamesItsLimit(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	for i, test := range []struct {
		keys, product, consumer, key string
		passes                       int
		limit                        string
		waits                        bool
	}{
		{keys: `"limits":["9/month","2/10m"]`, passes: 2, limit: "2 requests per 10 minutes", waits: true},
		{keys: `"limits":["1/month by consumer","9/10m"]`, passes: 1, limit: "1 request per month", waits: true},
		{keys: `"limits":["9/day",{"max":1,"per":"h","burst":2}]`, passes: 2, limit: "1 request per hour", waits: true},
		{keys: `"limits":"1/day by consumer","plans":{"pro":{"limits":"3/day"}}`, consumer: `"plan":"pro"`, passes: 3, limit: "3 requests per day", waits: true},
		{keys: `"limits":"9/day by consumer","plans":{"tiny":{"limits":"3/day"}}`, consumer: `"plan":"tiny"`, passes: 3, limit: "3 requests per day", waits: true},
		{keys: `"cost":5,"limits":"12/day"`, passes: 2, limit: "12 units per day", waits: true},
		{keys: `"rateLimitHeaders":false,"limits":"1/day"`, passes: 1, waits: true},
		{keys: `"title":"A"`, key: `{"budget":2}`, passes: 2, limit: "2 requests for this API key"},
		{keys: `"limits":"9/day by consumer"`, product: `"limits":"2/day by consumer"`, passes: 2, limit: "2 requests per day", waits: true},
		{keys: `"title":"A"`, product: `"prepaid":true`, limit: "prepaid balance"},
	} {
		name := fmt.Sprint("api", i)
		c.Deploy(`{"apis":{"` + name + `":{"backend":"http://127.0.0.1:9","respond":{"body":"ok"},"auth":"apiKey",` + test.keys + `}}}`)
		owner := name
		if test.product != "" {
			owner += "-product"
			c.Deploy(`{"products":{"` + owner + `":{"apis":"` + name + `",` + test.product + `}}}`)
		}
		kim := "/v1/domains/" + owner + "/consumers/kim"
		e2e.Admin(t, n, "PUT", kim, "{"+test.consumer+"}").WantStatus(t, 200)
		key := e2e.IssueKey(t, n, kim+"/keys", test.key).Key
		for range test.passes {
			e2e.Get(t, n, "/"+name+"/x", "X-Api-Key", key).WantStatus(t, 200)
		}
		poll.Until(t, "a final rejection", func() error {
			return poll.That(e2e.Get(t, n, "/"+name+"/x", "X-Api-Key", key).Header.Get("Retry-After") != "1")
		})
		r := e2e.Get(t, n, "/"+name+"/x", "X-Api-Key", key)
		var got struct {
			Limit      string
			RetryAfter json.Number
		}
		if json.Unmarshal([]byte(r.Body), &got) != nil || got.Limit != test.limit || string(got.RetryAfter) != r.Header.Get("Retry-After") || (got.RetryAfter != "") != test.waits {
			t.Errorf("%s %s: got %v", test.keys, test.product, r)
		}
	}

	const detail = `,"detail":"No API serves this URL"}`
	if r := e2e.Get(t, n, "/none"); r.Code != 40400 || !strings.HasSuffix(r.Body, detail) {
		t.Errorf("with only native APIs: %v", r)
	}
	c.Deploy(e2e.Swagger("old", "Old", "ok", ""))
	if r := e2e.Get(t, n, "/none"); r.Code != 40400 || strings.Contains(r.Body, "detail") {
		t.Errorf("with a TOAST document: %v", r)
	}
}
