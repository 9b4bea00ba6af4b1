//go:build linux

package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

// bill counts the units that the backend has served to each consumer.
type bill struct {
	mu sync.Mutex
	// served counts units per consumer. unacknowledged is the part for which the client got no response.
	served, unacknowledged map[string]int64
}

func (b *bill) add(to map[string]int64, who string, units int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	to[who] += units
}

// TestInvoices sends requests whose cost the backend sets to three nodes, while another quota rejects some and
// the leader is killed twice. No consumer may be billed for an unserved request, and every served request must
// be billed or reported as possibly lost.
func TestInvoices(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	net, err := newWires(3)
	if err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, program.Path(t), net, 3)
	b := &bill{served: map[string]int64{}, unacknowledged: map[string]int64{}}
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		units, _ := strconv.ParseInt(r.URL.Query().Get("units"), 10, 64)
		b.add(b.served, r.Header.Get("X-Consumer-Id"), units)
		w.Header().Set("X-Units", strconv.FormatInt(units, 10))
	}))
	defer backend.Close()
	document := func(quotas string) []byte {
		return []byte(`{"swagger":"2.0","info":{"title":"Sold","version":"1"},"basePath":"/sold","schemes":["http"],"paths":{"/x":{"post":{"x-toastcloud-apigw":{"plugins":{"USAGE_COST":{"units":5,"settleHeader":"X-Units"}}}}}},
			"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"` + backend.URL + `"},"API_KEY":{}` + quotas + `}}}`)
	}
	if err := c.put(c.nodes[0], document(`,"USAGE_QUOTA":{"usageQuotaBeans":[
		{"meter":true,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer"},
		{"maxUsageQuota":40,"resetTimeSeconds":1}],"order":"afterAuthentication"}`)); err != nil {
		t.Fatal(err)
	}
	const customers = 50
	keys := map[string]string{}
	admin := c.admin.of(c.nodes[0])
	for i := range customers {
		id := fmt.Sprint("customer", i)
		var made struct{ Key string }
		if err := errors.Join(admin.Call(t.Context(), http.MethodPut, api.ConsumerPath("sold", id), map[string]string{}, nil),
			admin.Call(t.Context(), http.MethodPost, api.KeysPath("sold", id), nil, &made)); err != nil {
			t.Fatal(err)
		}
		keys[id] = made.Key
	}

	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	refused := 0
	for client := range 9 {
		wg.Go(func() {
			// Reuse connections, because the proxies scan the machine's whole socket table, including recently
			// closed sockets.
			call := &http.Client{Timeout: patient, Transport: &http.Transport{}}
			defer call.CloseIdleConnections()
			for i := client; ctx.Err() == nil; i++ {
				id := fmt.Sprint("customer", i%customers)
				units := int64(1 + i%9)
				rq, _ := http.NewRequest(http.MethodPost, fmt.Sprintf("http://%s/sold/x?units=%d", c.nodes[i%3].at.listen, units), nil)
				rq.Header.Set("X-Api-Key", keys[id])
				resp, err := call.Do(rq)
				if err != nil { // the backend may have served it
					b.add(b.unacknowledged, id, units)
					time.Sleep(10 * time.Millisecond)
					continue
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				_ = resp.Body.Close()
				if resp.StatusCode == http.StatusForbidden {
					b.mu.Lock()
					refused++
					b.mu.Unlock()
				}
			}
		})
	}
	for range 2 {
		time.Sleep(3 * time.Second)
		leader := c.leader()
		if leader == nil {
			continue
		}
		leader.process().Kill()
		time.Sleep(2 * time.Second)
		if err := leader.start(); err != nil {
			t.Error(err)
		}
		if err := c.healed(healTimeout); err != nil {
			t.Error(err)
		}
	}
	if err := c.await("a quota refuses a call", healTimeout, func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		if refused == 0 {
			return errors.New("none has")
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
	stop()
	wg.Wait()
	if err := c.put(c.nodes[1], document("")); err != nil { // removing the limits ends their windows
		t.Fatal(err)
	}
	var last string
	if err := c.await("the usage is recorded", healTimeout, func() error {
		var u api.Usage
		if err := c.admin.of(c.nodes[2]).Call(t.Context(), http.MethodGet, api.UsagePath+"?domain=sold&by=consumer", nil, &u); err != nil {
			return err
		}
		last = b.differs(&u)
		if last != "" {
			return errors.New(last)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
}

// differs describes how the records differ from what the backend served, or returns "".
func (b *bill) differs(u *api.Usage) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	recorded := map[string]api.UsageGroup{}
	for _, g := range u.Groups {
		recorded[g.Key] = g
	}
	for id, served := range b.served {
		r := recorded[id]
		if r.Units > served {
			return fmt.Sprintf("%s has used %d units, and would pay for %d", id, served, r.Units)
		}
		if served-b.unacknowledged[id] > r.Units+r.Lost {
			return fmt.Sprintf("%s has used %d units, of which %d without an answer; recorded are %d and %d lost", id, served, b.unacknowledged[id], r.Units, r.Lost)
		}
	}
	return ""
}
