package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// Operators can read, reset and restore a target's spending cap, but customers never see it.
func TestCapCommands(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.URL.Path) }))
	defer provider.Close()
	env := []string{client.EnvAdminURL + "=" + n.AdminURL()}
	try := func(line string) (status int, text string) {
		got := command{args: words(line), env: env}.run(t.Context())
		return got.status, strings.Join(words(got.out+got.err), " ")
	}
	do := func(line string, status int, want string) string {
		t.Helper()
		got, text := try(line)
		if got != status || !strings.Contains(text, want) {
			t.Fatalf("%s: got status %d with %q, want %d with %q", line, got, text, status, want)
		}
		return text
	}
	file := `
apis:
  llm:
    auth: apiKey
    cost: 10
    usagePath: /usage
    rateLimitHeaders: true
    limits: 1000/month by consumer
    backend:
      balance: inOrder
      targets:
        - {name: committed, url: "` + provider.URL + `/first", limits: {max: 20, per: month, alertAt: 100}}
        - {name: spare, url: "` + provider.URL + `/second"}
`
	do("apply -f "+writeFile(t, "llm.yaml", file), 0, "llm")
	do("consumers put llm acme", 0, "")
	key := strings.TrimSpace(command{args: words("keys add llm acme"), env: env}.run(t.Context()).out)
	get := func(url string) (header http.Header, body string) {
		t.Helper()
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		req.Header.Set("X-Api-Key", key)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		raw, _ := io.ReadAll(res.Body)
		return res.Header, string(raw)
	}
	customerGets := func(path, want string) {
		t.Helper()
		header, body := get("http://" + n.ProxyAddr() + "/llm" + path)
		policy := header.Get("RateLimit-Policy")
		if !strings.Contains(body, want) || strings.Contains(body, "committed") || strings.Contains(policy, ",") || path == "/x" && !strings.Contains(policy, "q=1000") {
			t.Fatalf("%s: got %s with %v, want %s and only the customer's limit", path, body, header, want)
		}
	}
	for _, want := range []string{"/first", "/first", "/second"} {
		customerGets("/x", want)
	}
	customerGets("/usage", `"max":1000`)

	do("quota llm", 0, "target:committed - 20 0 0 20 month")
	do("quota llm --json", 0, `"committed"`)
	if _, metrics := get(n.AdminURL() + "/metrics"); !strings.Contains(metrics, `tollgate_quota_used{domain="llm",endpoint="target:committed",window="month UTC"} 20`) {
		t.Error("the metrics lack the cap")
	}
	admin := &api.Client{URL: n.AdminURL(), HTTP: http.DefaultClient}
	poll.Until(t, "the cap's alert", func() error {
		var events []api.RecentEvent
		err := admin.Call(t.Context(), http.MethodGet, api.RecentEventsPath, nil, &events)
		return poll.That(err == nil && len(events) == 1 && events[0].Target == "committed" && events[0].Percent == 100, err, events)
	})
	do("apply --dry-run -f "+writeFile(t, "renamed.yaml", strings.Replace(file, "committed", "renamed", 1)), 0, "keep its window, timeZone and target name")

	backup := filepath.Join(t.TempDir(), "backup")
	do("backup -o "+backup, 0, "")
	do("quota reset llm --window month --target spare", cli.Failed, `no spending cap on the target "spare"`)
	do("quota reset llm --window month --target committed --route /x", cli.Failed, "cannot be combined")
	do("quota reset llm --window month --target committed", 0, "reset")
	customerGets("/x", "/first")
	do("restore --confirm "+backup, 0, "")
	customerGets("/x", "/second")
	do("quota adjust llm --window month --target committed --add 10", 0, "+10")
	customerGets("/x", "/first")
	customerGets("/x", "/second")
}
