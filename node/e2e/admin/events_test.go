package admin

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestAlerts checks that each threshold produces one event for subscribers at any node, and one signed webhook
// request that is retried on failure.
func TestAlerts(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var hooked []adminapi.Event
	asked := 0
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mac := hmac.New(sha256.New, []byte("hook secret"))
		mac.Write(append([]byte(r.Header.Get("X-Tollgate-Timestamp")+"."), body...))
		mu.Lock()
		defer mu.Unlock()
		asked++
		if asked == 1 {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		var e adminapi.Event
		if err := json.Unmarshal(body, &e); err != nil || r.Header.Get("X-Tollgate-Signature") != "sha256="+hex.EncodeToString(mac.Sum(nil)) {
			t.Errorf("%s, signed %s: %v", body, r.Header.Get("X-Tollgate-Signature"), err)
		}
		hooked = append(hooked, e)
	}))
	defer hook.Close()
	keyFile := filepath.Join(t.TempDir(), "hook.key")
	if err := os.WriteFile(keyFile, []byte("hook secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.EventWebhook, cfg.EventWebhookKeyFile = hook.URL, keyFile })
	c.Raised()
	heard := make(chan adminapi.Event, 10)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for _, n := range c.Nodes {
		client := &adminapi.Client{URL: n.AdminURL(), HTTP: &http.Client{}}
		wg.Go(func() {
			err := client.Events(ctx, func(e adminapi.Event) error {
				select {
				case heard <- e:
				case <-ctx.Done(): // the test is done
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	e2e.Deploy(t, c, e2e.CallersSpec(`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":4,"resetTimeSeconds":3600,"by":"header:X-Tenant","alertPercent":[50,100]}]}`))
	type alert struct {
		digest  string
		percent int
	}
	listened, brought := map[alert]int{}, map[alert]int{}
	uses := func(tenant int) {
		for i := range 6 {
			e2e.Get(t, c.Nodes[i%3], "/c/mock", "X-Tenant", fmt.Sprint(tenant))
		}
	}
	all := func() (complete bool) { // the last tenant's events
		for a, n := range listened {
			if n > 3 {
				t.Errorf("%+v was heard %d times at 3 nodes", a, n)
			}
			both := alert{a.digest, 150 - a.percent}
			complete = complete || n == 3 && listened[both] == 3 && brought[a] == 1 && brought[both] == 1
		}
		return complete
	}
	tenants := 0
	poll.Until(t, "all thresholds of a caller are heard at every node, and brought", func() error {
		tenants++
		if tenants%20 == 1 { // some events may predate the subscription
			uses(tenants)
		}
		for more := true; more; {
			select {
			case e := <-heard:
				listened[alert{e.CallerDigest, e.Percent}]++
				if e.Domain != "c" || e.By != "header:x-tenant" || e.MaxUsageQuota != 4 {
					t.Errorf("%+v", e)
				}
			default:
				more = false
			}
		}
		mu.Lock()
		defer mu.Unlock()
		clear(brought)
		for _, e := range hooked {
			brought[alert{e.CallerDigest, e.Percent}]++
			if brought[alert{e.CallerDigest, e.Percent}] > 1 {
				t.Errorf("brought twice: %+v", e)
			}
		}
		return poll.That(all(), brought)
	})
	for _, n := range c.Nodes { // even for clients that were not connected
		var past []adminapi.RecentEvent
		e2e.Admin(t, n, "GET", adminapi.RecentEventsPath, "").Into(t, &past)
		if len(past) < 2 || past[0].At < past[len(past)-1].At || past[0].Domain != "c" {
			t.Errorf("%s remembers %+v", n.ID, past)
		}
	}
}
