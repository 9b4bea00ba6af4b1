package limits

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/midnight"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestExactlyTheLimit checks that 64 clients on three nodes get exactly the smallest limit, and nothing after a
// rejection.
func TestExactlyTheLimit(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	for _, limit := range []int{1, 7, 100, 10_000} {
		for _, limits := range []struct {
			name             string
			domain, endpoint [][2]int
		}{
			{"domain", [][2]int{{limit, 3600}}, nil},
			{"endpoint", nil, [][2]int{{limit, 3601}}},
			{"both, domain narrower", [][2]int{{limit, 3602}, {limit * 3, 7200}}, [][2]int{{limit * 2, 3602}}},
			{"both, endpoint narrower", [][2]int{{limit * 2, 3603}}, [][2]int{{limit, 3603}, {limit * 3, 7203}}},
		} {
			t.Run(fmt.Sprintf("%d, %s", limit, limits.name), func(t *testing.T) {
				c.Deploy(e2e.QuotaSpec(limits.domain, limits.endpoint))
				var got e2e.Tally
				e2e.Load(c, 64, limit+limit/2+640, e2e.QuotaEndpoint, &got)
				if got.Admitted.Load() != int64(limit) || got.Late.Load() != 0 || got.Undecided.Load() != 0 {
					t.Errorf("admitted %d of a limit of %d, %d of them begun after a 20004; %d undecided",
						got.Admitted.Load(), limit, got.Late.Load(), got.Undecided.Load())
				}
			})
		}
	}
	c.Digest()
}

// TestEveryWindowIsExact checks that each one-second window admits exactly its limit under load. A window opens
// with the first request after the previous one ends, so the first request after n full windows comes at least
// n seconds after the very first.
func TestEveryWindowIsExact(t *testing.T) {
	t.Parallel()
	const limit, windows = 200, 5
	// Cluster time is in milliseconds, and a timestamp can be up to 2 ms late: one from the start of the term
	// and one since.
	const resolution = 2 * time.Millisecond
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec([][2]int{{limit, 1}}, nil))
	var mu sync.Mutex
	var admitted []time.Time // time of the response
	var wg sync.WaitGroup
	begin := time.Now()
	for i := range 24 {
		wg.Go(func() {
			cl := c.Nodes[i%3].Cluster()
			for n := 0; n < limit*windows; {
				v, err := cl.Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint})
				if err != nil {
					t.Errorf("undecided: %v", err)
					return
				}
				mu.Lock()
				if v.Admitted {
					admitted = append(admitted, time.Now())
				}
				n = len(admitted)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	for n := 1; n < windows; n++ {
		if after := admitted[n*limit].Sub(begin); after < time.Duration(n)*(time.Second-resolution) {
			t.Errorf("request %d was admitted %v after the first: %d windows of a second admit %d", n*limit+1, after, n, n*limit)
		}
	}
	c.Digest()
}

// TestReadOutShowsEveryCompletedRequest checks that every node reports all completed requests, whether they used
// leases or the log.
func TestReadOutShowsEveryCompletedRequest(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec([][2]int{{100_000, 3600}}, [][2]int{{50, 3600}}))
	calls := 0
	for round := range 4 {
		for range 9 * (round + 1) {
			if _, err := c.Nodes[calls%3].Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err != nil {
				t.Fatal(err)
			}
			calls++
		}
		for _, n := range c.Nodes {
			// If a member is busy for a second, its last report is used.
			poll.Until(t, fmt.Sprintf("%s reads %d calls", n.ID, calls), func() error {
				n.Cluster().Settle(t.Context(), "d")
				now, err := n.Cluster().Refresh(t.Context())
				readings := n.Store().Readings("d", now)
				isWrong := func(r quota.Reading) bool { return r.Used != min(uint64(calls), r.Max) }
				return poll.That(err == nil && !slices.ContainsFunc(readings, isWrong), err, readings)
			})
		}
	}
	c.Digest()
}

// startMeteredProduct starts a cluster in which kim, a consumer of API c, and acme, a consumer of a product,
// have each sent one request. lee has sent none.
func startMeteredProduct(t *testing.T, nodes int) *nodetest.Node {
	c := nodetest.Start(t, nodes)
	c.Raised()
	n := c.Nodes[nodes-1]
	e2e.Deploy(t, c, e2e.CallersSpec(`"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[
		{"maxUsageQuota":1,"resetTimeSeconds":3600,"by":"consumer","alertPercent":[100]},{"meter":true,"resetTimeSeconds":7200,"by":"consumer"}]}`))
	e2e.Deploy(t, c, `{"product":"partners","apis":["c"],"quotas":[{"maxUsageQuota":1,"resetTimeSeconds":3600,"by":"label:org","alertPercent":[100]}]}`)
	e2e.Admin(t, n, "POST", "/v1/domains/c/consumers", `{"consumers":[{"id":"kim","sha256":["`+e2e.KeyDigest("kim")+`"]},{"id":"lee"}]}`).WantStatus(t, 200)
	e2e.Admin(t, n, "POST", "/v1/domains/partners/consumers", `{"consumers":[{"id":"acme","labels":{"org":"inc"},"sha256":["`+e2e.KeyDigest("acme")+`"]}]}`).WantStatus(t, 200)
	for _, key := range []string{"kim", "acme"} {
		e2e.Get(t, n, "/c/mock", "X-Api-Key", key).WantStatus(t, 200)
	}
	return n
}

func TestAlertsNameConsumers(t *testing.T) {
	t.Parallel()
	n := startMeteredProduct(t, 1)
	type named struct{ Domain, Consumer, Product, Caller string }
	var events []named
	poll.Until(t, "three alerts", func() error {
		events = e2e.Decode[[]named](t, e2e.Admin(t, n, "GET", "/v1/events/recent", ""))
		return poll.AtLeast(len(events), 3)
	})
	for _, want := range []named{{"c", "kim", "", "kim"}, {"c", "acme", "partners", "partners/acme"}, {"partners", "", "", "inc"}} {
		if !slices.Contains(events, want) {
			t.Errorf("%+v is not among %+v", want, events)
		}
	}
}

func TestAdjustSaysWhatHappened(t *testing.T) {
	t.Parallel()
	n := startMeteredProduct(t, 2)
	for _, c := range []struct {
		body   string
		status int
		want   string
	}{
		{`"window":7200,"caller":"kim"`, 422, "this is a meter"},
		{`"window":3600,"caller":"kmi"`, 404, `"c" has no consumer "kmi"`},
		{`"window":3600,"caller":"partners/kim"`, 404, `"partners" has no consumer "kim"`},
		{`"window":3600,"caller":"acme"`, 404, "use the caller partners/acme"},
		{`"window":3600,"caller":"lee"`, 409, `the consumer "lee" has no current window`},
		{`"window":3600,"caller":"kim","windowId":999999`, 409, "window 999999 is not the current window"},
	} {
		r := e2e.Admin(t, n, "POST", "/v1/domains/c/quota/adjust", `{"by":"consumer","add":5,`+c.body+`}`)
		var refusal struct {
			Header struct{ ResultMessage string }
		}
		if err := json.Unmarshal([]byte(r.Body), &refusal); err != nil || r.Status != c.status || !strings.Contains(refusal.Header.ResultMessage, c.want) {
			t.Errorf("%s: got %v, want %d with %q", c.body, r, c.status, c.want)
		}
	}

	e2e.Admin(t, n, "POST", "/v1/domains/c/quota/adjust", `{"window":3600,"by":"consumer","caller":"kim","add":5}`).WantStatus(t, 200)
	e2e.Admin(t, n, "POST", "/v1/domains/partners/quota/adjust", `{"window":3600,"by":"label:org","caller":"inc","add":-1}`).WantStatus(t, 200)
	e2e.Admin(t, n, "POST", "/v1/domains/c/quota/reset", `{"window":3600,"by":"consumer","caller":"partners/acme"}`).WantStatus(t, 200)
	type entry struct {
		Action, Consumer, Label string
		Amount                  int64
	}
	got := e2e.Decode[[]entry](t, e2e.Admin(t, n, "GET", "/v1/audit?limit=3", ""))
	if want := []entry{{"quota.reset", "partners/acme", "", 0}, {"quota.adjust", "", "org=inc", -1}, {"quota.adjust", "kim", "", 5}}; !slices.Equal(got, want) {
		t.Errorf("the audit log has %+v, want %+v", got, want)
	}
}

func TestImportSuspends(t *testing.T) {
	t.Parallel()
	n := startMeteredProduct(t, 1)
	for _, c := range []struct {
		fields string
		code   int
	}{{`,"suspended":true`, 40304}, {`,"name":"Kim"`, 40304}, {`,"suspended":false`, 20004}} {
		e2e.Admin(t, n, "POST", "/v1/domains/c/consumers", `{"consumers":[{"id":"kim"`+c.fields+`}]}`).WantStatus(t, 200)
		if r := e2e.Get(t, n, "/c/mock", "X-Api-Key", "kim"); r.Code != c.code {
			t.Errorf("after an import with %s: %v, want %d", c.fields, r, c.code)
		}
	}
}

// smallLimit admits a few requests per second, so the leader holds the lease for all nodes.
var smallLimit = [][2]int{{300, 60}}

// TestSmallLimit checks that 64 clients on three nodes get exactly a limit that the leader leases for all.
func TestSmallLimit(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec(smallLimit, nil))
	var got e2e.Tally
	e2e.Load(c, 64, 2000, e2e.QuotaEndpoint, &got)
	if got.Admitted.Load() != 300 || got.Late.Load() != 0 || got.Undecided.Load() != 0 {
		t.Errorf("admitted %d of a limit of 300, %d of them begun after a 20004; %d undecided", got.Admitted.Load(), got.Late.Load(), got.Undecided.Load())
	}
	c.Digest()
}

// TestSmallLimitWithoutLeader checks that a killed leader's leased units are reported as lost, and that all
// other units are admitted.
func TestSmallLimitWithoutLeader(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(e2e.QuotaSpec(smallLimit, nil))
	var got e2e.Tally
	e2e.Load(c, 12, 120, e2e.QuotaEndpoint, &got)
	c.Leader().Kill()
	e2e.Load(c, 12, 600, e2e.QuotaEndpoint, &got)
	r := c.Leader().Store().Readings("d", time.Now().UnixMilli())[0]
	admitted, undecided := got.Admitted.Load(), got.Undecided.Load()
	if admitted > 300 || got.Late.Load() != 0 || got.Rejected.Load() == 0 {
		t.Errorf("admitted %d of a limit of 300, %d of them begun after a 20004; %d rejected", admitted, got.Late.Load(), got.Rejected.Load())
	}
	if uint64(admitted+undecided)+r.Lost < 300 {
		t.Errorf("admitted %d of a limit of 300, %d undecided; only %d are shown as lost", admitted, undecided, r.Lost)
	}
}

// TestBudgets checks that a response's cost counts against API and endpoint quotas: by claim with a plan and a
// calendar month, by header, and in shadow mode.
func TestBudgets(t *testing.T) {
	t.Parallel()
	midnight.Avoid(t, "Asia/Seoul")
	c := nodetest.Start(t, 3)
	c.Raised()
	e2e.Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", strings.NewReplacer(
		`"plugins":{"MOCK"`, `"plugins":{"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5000,"resetTimeSeconds":60,"by":"header:X-Team"}]},
			"USAGE_COST":{"units":300,"settleFrom":[{"at":["/usage/total_tokens"]}]},"MOCK"`,
		`"body":"ok"`, `"body":"{\"usage\":{\"total_tokens\":100}}"`,
	).Replace(e2e.CallersSpec(`"JWT":{"secretKey":"s","clockSkew":0},"USAGE_QUOTA":{"order":"afterAuthentication","usageQuotaBeans":[
		{"maxUsageQuota":300,"period":{"unit":"month","timeZone":"Asia/Seoul"},"by":"claim:customer","plans":{"team":1000},"planClaim":"plan","alertPercent":[80]},
		{"maxUsageQuota":5000,"resetTimeSeconds":3600},{"maxUsageQuota":700,"resetTimeSeconds":3600,"shadow":true}]}`))).WantStatus(t, 200)
	token, err := jwtauth.Issue("s", "", time.Hour, time.Now(), map[string]any{"customer": "acme", "plan": "team"})
	if err != nil {
		t.Fatal(err)
	}
	// Each request reserves 300 units until its response arrives, so the last two cannot start.
	admitted := 0
	for i := range 10 {
		if r := e2e.Get(t, c.Nodes[i%3], "/c/mock", "Authorization", "Bearer "+token, "X-Team", "acme"); r.Status == http.StatusOK {
			admitted++
		} else if r.Code != 20004 {
			t.Errorf("%v", r)
		}
	}
	if admitted != 8 {
		t.Errorf("%d requests were admitted, want 8", admitted)
	}
	type limit struct {
		By                     string
		Used, Reserved, Leased uint64
	}
	var read struct{ Conditions []limit }
	poll.Until(t, "all is settled", func() error {
		e2e.Admin(t, c.Nodes[1], "GET", "/v1/domains/c/quota?caller=acme", "").Into(t, &read)
		return poll.That(!slices.ContainsFunc(read.Conditions, func(r limit) bool { return r.Reserved+r.Leased > 0 }), read)
	})
	for _, r := range read.Conditions {
		if r.Used != 800 {
			t.Errorf("%+v, want 800 units used", r)
		}
	}
}
