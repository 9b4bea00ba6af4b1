package backends

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestInvoiceMatchesLog sends two customers' requests through three nodes to an nginx that fails some of them at random.
// With statuses: 2xx, each invoice must equal the customer's 2xx lines in nginx's log.
func TestInvoiceMatchesLog(t *testing.T) {
	const clients, each = 12, 250
	log := filepath.Join(t.TempDir(), "access.log")
	backend := nginx(t, "", `log_format billed '$http_x_consumer_id $status'; split_clients $request_id $fate { 15% fail; 5% missing; 10% empty; * ok; }`,
		fmt.Sprintf(`access_log %s billed; location / {
			if ($fate = fail) { return 500; } if ($fate = missing) { return 404; } if ($fate = empty) { return 204; } return 200 "ok"; }`, log))
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(fmt.Sprintf(`{"apis":{"geo":{"backend":"http://%s","auth":"apiKey"}}}`, backend))
	c.Deploy(`{"products":{"maps":{"apis":"geo","exclusive":true,"limits":{"max":100000,"per":"30d","by":"consumer","statuses":"2xx"}}}}`)
	client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
	defer client.CloseIdleConnections()
	admin := &api.Client{URL: c.Nodes[0].AdminURL(), HTTP: client}
	var keys []string
	for _, id := range []string{"acme", "globex"} {
		if err := admin.Call(t.Context(), http.MethodPut, api.ConsumerPath("maps", id), struct{}{}, nil); err != nil {
			t.Fatal(err)
		}
		added, err := admin.AddKey(t.Context(), "maps", id, api.KeyRequest{})
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, added.Key)
	}

	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() {
			for range each {
				request, _ := http.NewRequest(http.MethodGet, "http://"+c.Nodes[i%3].ProxyAddr()+"/geo/x", nil)
				request.Header.Set("X-Api-Key", keys[i%2])
				response, err := client.Do(request)
				if err != nil {
					t.Error(err)
					return
				}
				_, _ = io.Copy(io.Discard, response.Body)
				_ = response.Body.Close()
			}
		})
	}
	all.Wait()

	var lines string
	poll.Until(t, "nginx has logged every request", func() error {
		text, _ := os.ReadFile(log)
		lines = string(text)
		return poll.Equal(strings.Count(lines, "\n"), clients*each)
	})
	want := map[string]int64{}
	for line := range strings.Lines(lines) {
		if consumer, status, _ := strings.Cut(line, " "); status[0] == '2' {
			want[consumer]++
		}
	}
	failed := strings.Count(lines, " 500\n")
	t.Logf("nginx logged %d failures, and these successes: %v", failed, want)
	if failed == 0 || len(want) != len(keys) {
		t.Fatal("want some failures, and successes for each customer")
	}
	poll.Until(t, "the provisional invoice matches the log", func() error {
		got := invoice(t, admin, "true")
		return poll.That(maps.Equal(got, want), got)
	})

	c.Deploy(`{"products":{"maps":{"apis":"geo","exclusive":true}}}`) // removing the limit ends its windows
	var got map[string]int64
	poll.Until(t, "the windows are recorded", func() error {
		got = invoice(t, admin, "false")
		return poll.Equal(len(got), len(want))
	})
	if !maps.Equal(got, want) {
		t.Errorf("the invoice has %v, but nginx's log has %v", got, want)
	}
}

// invoice returns the billable units by consumer, with or without the running windows.
func invoice(t *testing.T, admin *api.Client, running string) map[string]int64 {
	t.Helper()
	query := url.Values{"domain": {"maps"}, "by": {"consumer"}, "from": {"2000-01-01"}, "running": {running}}
	response, err := admin.Do(t.Context(), api.Request{Method: http.MethodGet, Path: api.UsagePath, Query: query})
	if err != nil {
		t.Fatal(err)
	}
	var u api.Usage
	if err := json.Unmarshal(response.Body, &u); err != nil {
		t.Fatal(err)
	}
	if u.Lost != 0 {
		t.Errorf("%d units are lost, although no node failed", u.Lost)
	}
	units := map[string]int64{}
	for _, g := range u.Groups {
		units[g.Key] = g.Units
	}
	return units
}
