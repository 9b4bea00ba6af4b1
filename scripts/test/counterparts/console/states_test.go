package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
)

// unavailable is the admin API's response without a quorum.
const unavailable = `{"header":{"resultCode":50300,"resultMessage":"50300 the cluster has no leader now","isSuccessful":false}}`

// TestStates checks that an empty page explains what it would show and how to get data, and that a failed page
// shows the error. If one part of an API's page fails, the rest stays visible.
func TestStates(t *testing.T) {
	f := newFake()
	var fails atomic.Bool
	response := func(path string, value any) {
		body, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		f.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if fails.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
				fmt.Fprint(w, unavailable)
				return
			}
			_, _ = w.Write(body)
		})
	}
	none := []string{}
	const live = `[{"key":"new","name":"New","draftRevision":1,"deployedRevision":1,"endpoints":0}]`
	var list atomic.Pointer[string]
	has := func(domains string) { list.Store(&domains) }
	has("[]")
	f.HandleFunc("/v1/domains", func(w http.ResponseWriter, _ *http.Request) {
		list := *list.Load()
		if fails.Load() && list == "[]" {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, unavailable)
			return
		}
		fmt.Fprint(w, list)
	})
	response("/v1/domains/new", map[string]any{"swagger": "2.0", "paths": map[string]any{}})
	response("/v1/domains/new/quota", map[string]any{"conditions": none, "top": none})
	response("/v1/domains/new/consumers", none)
	response("/v1/domains/new/summary", api.Summary{})
	response(api.ConsumerSearchPath, api.FoundConsumers{Consumers: []api.FoundConsumer{}})
	response("/v1/domains/new/stats", api.Stats{Points: []api.StatsPoint{}, Missing: none})
	response("/v1/domains/new/diff", map[string]any{"deployedRevision": 1, "draftRevision": 1, "changes": none})
	response("/v1/domains/new/revisions", none)
	response("/v1/cluster", api.ClusterStatus{Members: members(1), Leader: "n1"})
	response(api.CertificatesPath, api.Certificates{Missing: none, Certificates: []api.Certificate{}, Orders: []api.CertificateOrder{}})
	response(api.RecentEventsPath, none)
	var near atomic.Pointer[api.Overview]
	nearEnd := func(domains ...api.DomainOverview) { near.Store(&api.Overview{Missing: none, Domains: domains}) }
	nearEnd([]api.DomainOverview{}...)
	f.HandleFunc(api.OverviewPath, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(near.Load()) })
	response("/v1/domains/new/statement", api.Statement{Rows: []api.StatementRow{}})
	response("/v1/audit", none)
	response("/v1/explain", map[string]any{"plugins": none})
	f.say("/readyz", 200, "member: ok\n")
	b, url := f.open(t, "503 (Service Unavailable)")
	show := func(address, text, picture string) {
		t.Helper()
		b.goes("about:blank") // the same URL would not reload
		b.goes(url + "/console/#/" + address)
		b.sees(text)
		if picture != "" {
			b.each(picture)
		}
	}
	show("domains", "There are no APIs yet. Import", "domains-empty")
	show("explain", "Paste a curl command", "explain-empty")
	show("certificates", "No node has a certificate", "certificates-empty")
	show("events", "No quota has reached", "events-empty")
	nearEnd(api.DomainOverview{
		Key: "new", Live: true, Problems: []api.DomainProblem{{Kind: api.ProblemQuotaExhausted}}, Down: []api.DownBackend{},
		Quota: &api.NearestQuota{Window: 60, Used: 10, WindowMax: 10, WindowEndsAt: "2030-01-01T00:00:00Z"},
	})
	show("events", "100% of 10 in 1 minute", "events-restarted") // the node has just started
	nearEnd([]api.DomainOverview{}...)
	show("audit", "The audit log is empty", "audit-empty")
	has(live)
	show("customers", "There are no customers yet.", "customers-empty")
	show("usage", "No usage by customer is recorded", "usage-empty")
	show("domains/new/quotas", "has no limits", "quotas-empty")
	show("domains/new/endpoints", "has no route", "endpoints-empty")
	show("domains/new/changes", "no difference", "diff-empty")
	has(strings.Replace(live, `"deployedRevision":1`, `"deployedRevision":null`, 1))
	show("domains/new", "Nothing is live", "summary-not-live")
	has(live)
	fails.Store(true)
	for _, part := range strings.Fields("quotas consumers endpoints changes history") {
		show("domains/new/"+part, "The cluster is unavailable", "")
		b.sees("Revision 1 is live")
	}
	show("domains/new", "The cluster is unavailable", "summary-error")
	has("[]")
	for _, page := range strings.Fields("domains customers usage cluster certificates events audit") {
		show(page, "The cluster is unavailable", "")
	}
	show("explain?url=/x", "The cluster has no leader now", "explain-error")
	// A browser opens at most six connections per node, so hidden pages must release theirs.
	if most := f.most.Load(); most == 0 || most >= 6 {
		t.Errorf("%d streams of events at once", most)
	}
	b.sound(host(url))
}
