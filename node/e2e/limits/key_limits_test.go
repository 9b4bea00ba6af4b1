package limits

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const acmeKeys = "/v1/domains/maps/consumers/acme/keys"

// sellMaps starts a cluster with the API geo, and the product maps with these fields and the consumer acme.
func sellMaps(t *testing.T, nodes int, product string) (*nodetest.Cluster, *adminapi.Client) {
	t.Helper()
	c := nodetest.Start(t, nodes)
	c.Raised()
	c.Deploy(e2e.NativeAPI("geo", `,"auth":"apiKey"`))
	c.Deploy(`{"products":{"maps":{"apis":"geo","usagePath":"/usage",` + product + `}}}`)
	e2e.Admin(t, c.Nodes[0], "PUT", "/v1/domains/maps/consumers/acme", "{}").WantStatus(t, 200)
	return c, &adminapi.Client{URL: c.Nodes[0].AdminURL(), HTTP: &http.Client{}}
}

// admits sends requests to geo through the nodes in turn, and checks that exactly n succeed before one gets this status.
func admits(t *testing.T, c *nodetest.Cluster, key string, n, status int) {
	t.Helper()
	for i := range n + 1 {
		want := http.StatusOK
		if i == n {
			want = status
		}
		if r := e2e.Get(t, c.Nodes[i%len(c.Nodes)], "/geo/x", "X-Api-Key", key); r.Status != want {
			t.Fatalf("request %d: got %v, want %d", i+1, r, want)
		}
	}
}

func listedKey(t *testing.T, client *adminapi.Client, prefix string) adminapi.Key {
	t.Helper()
	keys, err := client.Keys(t.Context(), "maps", "acme")
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range keys {
		if k.Prefix == prefix {
			return k
		}
	}
	return adminapi.Key{}
}

func TestKeyBudgetIsExact(t *testing.T) {
	t.Parallel()
	c, client := sellMaps(t, 3, `"limits":"5000/month by consumer"`)
	k := e2e.IssueKey(t, c.Nodes[0], acmeKeys, `{"budget":1000}`)
	var served atomic.Int64
	var wg sync.WaitGroup
	for i := range 50 {
		wg.Go(func() {
			for {
				r, err := e2e.TryGet(c.Nodes[i%3], "/geo/x", "X-Api-Key", k.Key)
				switch {
				case err == nil && r.Status == http.StatusOK:
					served.Add(1)
				case err == nil && r.Status == http.StatusPaymentRequired && strings.Contains(r.Body, "40201"):
					return
				default:
					t.Errorf("got %v, %v", r, err)
					return
				}
			}
		})
	}
	wg.Wait()
	if served.Load() != 1000 {
		t.Errorf("%d requests were served, want 1000", served.Load())
	}
	poll.Until(t, "the budget is settled", func() error {
		return poll.Equal(listedKey(t, client, k.Prefix).Budget, adminapi.KeyBudget{Units: 1000, Used: 1000})
	})
	e2e.Get(t, c.Nodes[1], "/geo/usage", "X-Api-Key", k.Key).WantNative(t, 200, `"budget"`, `"remaining":4000`)
	for _, path := range []string{"/metrics", "/v1/overview", "/v1/apis"} {
		if r := e2e.Admin(t, c.Nodes[0], "GET", path, ""); strings.Contains(r.Body, "/budgets") {
			t.Errorf("%s shows the budgets as an API", path)
		}
	}
	c.Digest()
}

func TestKeyBudgetLifecycle(t *testing.T) {
	t.Parallel()
	c, client := sellMaps(t, 3, `"limits":"100/month by consumer"`)
	n := c.Nodes[0]
	old := e2e.IssueKey(t, n, acmeKeys, `{"budget":3,"name":"ci","scopes":["write","read"]}`)
	admits(t, c, old.Key, 3, 402)
	rotated := e2e.IssueKey(t, n, acmeKeys+"/rotate", `{"key":"`+old.Prefix+`","overlap":"1h"}`)
	admits(t, c, rotated.Key, 0, 402)
	changed, err := client.PutKey(t.Context(), "maps", "acme", rotated.Prefix, adminapi.KeyChange{Budget: 5})
	if err != nil || changed.Name != "ci" || changed.Scopes != "read write" || changed.Budget.Units != 5 || changed.Budget.Used != 3 {
		t.Fatalf("got %+v, %v", changed, err)
	}
	n.Spread()
	saved := e2e.Backup(t, n)
	admits(t, c, old.Key, 2, 402)
	e2e.Restore(t, n, saved, "?confirm=true").WantStatus(t, 200)
	admits(t, c, rotated.Key, 2, 402)
	e2e.Admin(t, n, "GET", "/v1/audit", "").WantNative(t, 200, `"key.put"`, `"detail":"budget 5"`, "replaces "+old.Prefix)

	e2e.Admin(t, n, "PUT", acmeKeys+"/"+rotated.Prefix, `{"expires":"2s"}`).WantStatus(t, 200)
	e2e.Admin(t, n, "DELETE", acmeKeys+"/"+old.Prefix, "").WantStatus(t, 200)
	poll.Until(t, "the budget is closed", func() error {
		return poll.Equal(e2e.Admin(t, c.Nodes[1], "PUT", acmeKeys+"/"+rotated.Prefix, `{"budget":5}`).Status, http.StatusConflict)
	})
	e2e.Admin(t, c.Nodes[2], "PUT", acmeKeys+"/"+rotated.Prefix, `{"expires":"never"}`).WantNative(t, 409, "add a new key")
	if got := listedKey(t, client, rotated.Prefix).Budget; got.Used != 5 {
		t.Errorf("the expired key shows %+v", got)
	}
	c.Digest()
}

func TestKeyChangesAreChecked(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"keyLifetime":"30d"`)
	n := c.Nodes[0]
	for body, path := range map[string]string{
		`{"budget":0}`: "$.budget", `{"budget":-1}`: "$.budget", `{"budget":"5"}`: "$.budget", `{"budget":1e20}`: "$.budget",
		`{"scopes":[]}`: "$.scopes", `{"scopes":"read"}`: "$.scopes", `{"scopes":["a b"]}`: "$.scopes", `{"name":"a\nb"}`: "$.name", `{"key":"x"}`: "$.key",
	} {
		e2e.Admin(t, n, "POST", acmeKeys, body).WantNative(t, 422, path)
	}
	e2e.Admin(t, n, "POST", acmeKeys+"/rotate", `{"key":""}`).WantNative(t, 422, "$.key")
	e2e.Admin(t, n, "POST", acmeKeys+"/rotate", `{"budget":5}`).WantNative(t, 422, "$.budget")
	e2e.Admin(t, n, "POST", acmeKeys+"/rotate", `{"key":"tg_missing"}`).WantNative(t, 404, "has no key")
	e2e.Admin(t, n, "PUT", acmeKeys+"/tg_missing", `{"budget":5}`).WantNative(t, 404, "has no key")
	key := acmeKeys + "/" + e2e.IssueKey(t, n, acmeKeys, `{"expires":"1d"}`).Prefix
	e2e.Admin(t, n, "PUT", key, `{}`).WantNative(t, 422, "must set")
	e2e.Admin(t, n, "PUT", key, `{"expires":"never"}`).WantNative(t, 422, "keyLifetime")
	e2e.Admin(t, n, "PUT", key, `{"expires":"31d"}`).WantNative(t, 422, "keyLifetime")
	e2e.Admin(t, n, "PUT", key, `{"expires":"30d"}`).WantStatus(t, 200)
}

func TestLimitByKey(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 3, `"limits":"3/month by key"`)
	n := c.Nodes[0]
	first, second := e2e.IssueKey(t, n, acmeKeys, ""), e2e.IssueKey(t, n, acmeKeys, "")
	admits(t, c, first.Key, 3, 429)
	admits(t, c, second.Key, 3, 429)
	rotated := e2e.IssueKey(t, n, acmeKeys+"/rotate", "")
	admits(t, c, rotated.Key, 0, 429)

	e2e.Admin(t, n, "POST", "/v1/domains/maps/quota/set", `{"by":"key","caller":"`+second.Prefix+`","max":5}`).WantStatus(t, 200)
	admits(t, c, rotated.Key, 2, 429)
	admits(t, c, first.Key, 0, 429)
	e2e.Admin(t, n, "GET", "/v1/domains/maps/quota?caller="+rotated.Prefix, "").WantBody(t, `"used":5`, `"override":true`, `"consumer":"acme"`)
	for _, query := range []string{"top=5", "caller=acme"} {
		e2e.Admin(t, n, "GET", "/v1/domains/maps/quota?"+query, "").WantBody(t, `"caller":"`+first.Prefix, `"caller":"`+rotated.Prefix)
	}
	e2e.Get(t, n, "/geo/usage", "X-Api-Key", rotated.Key).WantNative(t, 200, `"max":5`)
	e2e.Admin(t, n, "POST", "/v1/domains/maps/quota/reset", `{"window":"month","by":"key","caller":"`+first.Prefix+`"}`).WantStatus(t, 200)
	admits(t, c, first.Key, 3, 429)
}

func TestKeyLastUsed(t *testing.T) {
	t.Parallel()
	c, client := sellMaps(t, 3, `"keyLifetime":"30d"`)
	used, idle := e2e.IssueKey(t, c.Nodes[0], acmeKeys, ""), e2e.IssueKey(t, c.Nodes[0], acmeKeys, "")
	audited := len(c.Nodes[0].Store().Audit(100))
	e2e.Get(t, c.Nodes[2], "/geo/x", "X-Api-Key", used.Key).WantStatus(t, 200)
	poll.Until(t, "the use is listed", func() error {
		return poll.That(listedKey(t, client, used.Prefix).LastUsedAt != "")
	})
	if at, err := time.Parse(time.RFC3339, listedKey(t, client, used.Prefix).LastUsedAt); err != nil || time.Since(at).Abs() > time.Hour {
		t.Errorf("the key was last used at %v, %v", at, err)
	}
	if k := listedKey(t, client, idle.Prefix); k.LastUsedAt != "" || len(c.Nodes[0].Store().Audit(100)) != audited {
		t.Errorf("the other key is %+v, or the use was audited", k)
	}

	e2e.Get(t, c.Nodes[2], "/geo/x", "X-Api-Key", idle.Key).WantStatus(t, 200)
	c.Nodes[2].Stop()
	c.Leader()
	poll.Until(t, "a stopping node's use is listed", func() error {
		return poll.That(listedKey(t, client, idle.Prefix).LastUsedAt != "")
	})
}

// TestBudgetRejectionIsNotBilled uses targets in order, which make a request reserve its cost although no later limit follows.
func TestBudgetRejectionIsNotBilled(t *testing.T) {
	t.Parallel()
	c, b := nodetest.Start(t, 1), e2e.NewStatusBackend(t)
	c.Raised()
	c.Deploy(`{"apis":{"a":{"auth":"apiKey","limits":{"max":99,"per":"day","counts":"requests","beforeAuth":true},
		"backend":[{"url":"` + b.URL + `","requestHeaders":{"X-Test":"a"}}]}}}`)
	n := c.Nodes[0]
	e2e.Admin(t, n, "PUT", "/v1/domains/a/consumers/kim", "{}").WantStatus(t, 200)
	key := e2e.IssueKey(t, n, "/v1/domains/a/consumers/kim/keys", `{"budget":2}`).Key
	for _, status := range []int{200, 200, 402, 402, 402} {
		e2e.Get(t, n, "/a/200", "X-Api-Key", key).WantStatus(t, status)
	}
	c.Settled("a")
	e2e.Admin(t, n, "POST", "/v1/domains/a/quota/reset", `{"window":"day"}`).WantStatus(t, 200)
	poll.Until(t, "two billed requests", func() error {
		groups := e2e.Decode[adminapi.Usage](t, e2e.Admin(t, n, "GET", "/v1/usage?domain=a&from=2000-01-01&to=2999-01-01", "")).Groups
		return poll.That(len(groups) == 1 && groups[0].Units == 2, groups)
	})
}

// An idle node has no other reason to send a batch, so the log would wait for its former process until that counts as silent.
func TestRestartedNodeGivesUpItsBudgetReservations(t *testing.T) {
	t.Parallel()
	arrived, done := make(chan struct{}), make(chan struct{})
	backend := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		close(arrived)
		<-done
	}))
	defer backend.Close()
	defer close(done)
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(`{"apis":{"maps":{"auth":"apiKey","backend":"` + backend.URL + `"}}}`)
	leader, n := c.Leader(), c.Nodes[0]
	if n == leader {
		n = c.Nodes[1]
	}
	e2e.Admin(t, n, "PUT", "/v1/domains/maps/consumers/acme", "{}").WantStatus(t, 200)
	k := e2e.IssueKey(t, n, acmeKeys, `{"budget":1}`)
	running, ended := *n, make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = e2e.TryGet(&running, "/maps/x", "X-Api-Key", k.Key) // the crash interrupts it
	}()
	select {
	case <-arrived:
	case <-ended:
		t.Fatal("the request did not reach the backend")
	}
	n.Kill()
	<-ended
	n.Start()
	n.WaitReady()
	poll.Until(t, "the log knows of the new process", func() error {
		_, seq := leader.Store().Progress(n.ID, n.Store().Incarnation())
		return poll.Above(seq, 0)
	})
	if got := listedKey(t, &adminapi.Client{URL: leader.AdminURL(), HTTP: &http.Client{}}, k.Prefix).Budget; got.Lost != 1 || got.Reserved != 0 {
		t.Errorf("the budget is %+v, want one lost unit", got)
	}
}

func TestExplainPrefersAnOrdinaryKey(t *testing.T) {
	t.Parallel()
	c, _ := sellMaps(t, 1, `"limits":"9/month by consumer"`)
	n := c.Nodes[0]
	e2e.Admin(t, n, "PUT", "/v1/domains/maps/consumers/acme", `{}`).WantStatus(t, 200)
	ordinary := e2e.IssueKey(t, n, acmeKeys, `{"expires":"30d"}`)
	e2e.IssueKey(t, n, acmeKeys, `{"budget":1}`)
	e2e.Admin(t, n, "POST", "/v1/explain", `{"method":"GET","url":"/geo/x","consumer":"acme"}`).WantNative(t, 200, "assuming the key "+ordinary.Prefix)
}
