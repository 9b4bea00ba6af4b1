package node_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
)

// TestUsageWebhook: the receiver refuses a third of the requests, and the leader stops. Each record comes at least
// once, always with the same ID, and the admin API shows the same sums.
func TestUsageWebhook(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	got := map[string]adminapi.UsageEvent{}
	asked := 0
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if asked++; asked%3 == 1 {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		var list []adminapi.UsageEvent
		if err := json.NewDecoder(r.Body).Decode(&list); err != nil || r.Header.Get("Content-Type") != "application/cloudevents-batch+json" {
			t.Errorf("%v, %v", r.Header, err)
		}
		for _, e := range list {
			if known, ok := got[e.ID]; ok && !reflect.DeepEqual(known, e) {
				t.Errorf("%+v comes again as %+v", known, e)
			}
			got[e.ID] = e
		}
	}))
	defer hook.Close()
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.UsageWebhook = hook.URL })
	c.Raised()
	const meter = `,"USAGE_QUOTA":{"usageQuotaBeans":[{"meter":true,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer"}],"order":"afterAuthentication"}`
	want := map[string]int64{}
	round := func(n int) {
		c.Deploy(metered(meter))
		for i := range 4 {
			who := fmt.Sprint("c", i)
			if r := api(t, c.Leader(), "PUT", "/v1/domains/d/consumers/"+who, `{"name":"Customer"}`); r.status >= 300 {
				t.Fatal(r)
			}
			for range n {
				if v, err := c.Leader().Cluster().Take(&quota.Request{Domain: "d", Stage: quota.AfterAuth, Caller: aConsumer(who)}); err != nil || !v.Admitted {
					t.Fatal(v, err)
				}
				want[who]++
			}
		}
		c.Deploy(metered("")) // the windows end with their condition
	}
	arrived := func() bool {
		mu.Lock()
		defer mu.Unlock()
		sums := map[string]int64{}
		for _, e := range got {
			sums[e.Subject] += e.Data.Units
		}
		return fmt.Sprint(sums) == fmt.Sprint(want)
	}
	round(3)
	nodetest.Eventually(t, "the receiver has all records", arrived)
	leader := c.Leader()
	leader.Stop()
	nodetest.Eventually(t, "another node leads", func() bool { l := c.Leader(); return l != nil && l != leader })
	round(5)
	nodetest.Eventually(t, "the receiver has the records of the next leader", arrived)

	month := time.Now().UTC().Format("2006-01")
	r := api(t, c.Leader(), "GET", "/v1/usage?domain=d&by=consumer&month="+month, "")
	var u adminapi.Usage
	if err := json.Unmarshal([]byte(r.body), &u); err != nil {
		t.Fatal(err, r)
	}
	keys := []string{}
	for _, g := range u.Groups {
		keys = append(keys, g.Key)
		if g.Units != want[g.Key] || g.Name != "Customer" {
			t.Errorf("%+v, want %d units", g, want[g.Key])
		}
	}
	if !slices.Equal(keys, []string{"c0", "c1", "c2", "c3"}) || u.Units != 32 {
		t.Errorf("%+v", u)
	}
	if r := api(t, c.Leader(), "GET", "/v1/usage?domain=nobody", ""); r.status != 404 {
		t.Errorf("usage of a domain that never was: %v", r)
	}
}
