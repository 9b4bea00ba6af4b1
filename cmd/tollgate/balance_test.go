package main

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestBalanceCommands(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	env := []string{client.EnvAdminURL + "=" + n.AdminURL()}
	try := func(line string) (status int, text string) {
		got := command{args: words(line), env: env}.run(t.Context())
		return got.status, strings.Join(words(got.out+got.err), " ")
	}
	do := func(line string, status int, want string) {
		t.Helper()
		if got, text := try(line); got != status || !strings.Contains(text, want) {
			t.Fatalf("%s: got status %d with %q, want %d with %q", line, got, text, status, want)
		}
	}
	do("apply -f "+writeFile(t, "all.yaml", `
apis:
  chat:
    backend: http://127.0.0.1:1
    auth: apiKey
    routes:
      /ok: {cost: 10, respond: {body: hi}}
      /down: {cost: 10}
      /maybe: {auth: apiKey or none, respond: {body: hi}}
      /public: {auth: none, respond: {body: hi}}
products:
  llm:
    apis: chat
    prepaid: true
    lowBalance: 15
    usagePath: /usage
    limits: {max: 10, per: month, by: consumer, then: prepaid}
`), 0, "llm")
	do("consumers put llm acme", 0, "")
	key := strings.TrimSpace(command{args: words("keys add llm acme"), env: env}.run(t.Context()).out)
	get := func(path, key string, status int, want string) {
		t.Helper()
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.ProxyAddr()+"/chat"+path, nil)
		if key != "" {
			req.Header.Set("X-Api-Key", key)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		if body, _ := io.ReadAll(res.Body); res.StatusCode != status || !strings.Contains(string(body), want) || res.Header.Get("Retry-After") != "" {
			t.Fatalf("%s: got %d %s with %v, want %d with %s", path, res.StatusCode, body, res.Header, status, want)
		}
	}
	books := func(added, paid int) {
		t.Helper()
		want := fmt.Sprintf("UNPAID %d %d 0 0 %d 0", added, paid, added-paid)
		poll.Until(t, want, func() error {
			_, text := try("balance llm acme")
			return poll.Contains(text, want)
		})
	}
	const explain = "explain GET /chat/ok --consumer llm/acme"

	get("/maybe", "", 402, `"code":40200`) // credentials are optional, but someone has to pay
	get("/public", "", 200, "hi")
	get("/down", key, 502, "")
	poll.Until(t, "the allowance to get the units of the unserved request back", func() error {
		_, text := try(explain)
		return poll.That(!strings.Contains(text, "more than the consumer's prepaid balance"), text)
	})
	get("/ok", key, 200, "hi")
	books(0, 0)
	get("/ok", key, 402, `"code":40200`)
	if _, text := try(explain); !strings.Contains(text, "costs 10, which is more than the consumer's prepaid balance of 0") {
		t.Errorf("explain says %s", text)
	}

	do("balance add llm acme 30", cli.Usage, "--id is required")
	do("balance add llm acme 1.5 --id a", cli.Usage, "non-zero integer")
	do("balance add llm nobody 30 --id a", cli.Failed, "no consumer")
	do("balance add llm acme 30 --id a", 0, "added 30; the balance is 30")
	do("balance add llm acme 30 --id a", 0, "already applied; the balance is 30")
	do("balance add llm acme 31 --id a", cli.Failed, "different amount")
	do(explain, 0, "prepaid balance of 30")
	get("/down", key, 502, "")
	books(30, 0)
	get("/ok", key, 200, "hi")
	get("/ok", key, 200, "hi")
	books(30, 20)
	get("/usage", key, 200, `"balance":10`)
	do("balance llm acme --json", 0, `"balance":`)
	do("audit", 0, "balance.add")
	admin := &api.Client{URL: n.AdminURL(), HTTP: http.DefaultClient}
	poll.Until(t, "the lowBalance event", func() error {
		var events []api.RecentEvent
		err := admin.Call(t.Context(), http.MethodGet, api.RecentEventsPath, nil, &events)
		return poll.That(err == nil && len(events) == 1 && eventLine(&events[0].Event) == "llm: the balance of acme is 10, which is below 15\n", err, events)
	})
	if _, text := try("quota llm"); strings.Contains(text, "day") {
		t.Errorf("the balance is listed as a limit: %s", text)
	}

	const refused = "cannot delete a prepaid balance"
	do("consumers delete llm acme", cli.Failed, refused)
	do("delete llm --confirm llm", cli.Failed, refused)
	other := writeFile(t, "other.yaml", "apis: {other: {backend: http://127.0.0.1:1}}")
	do("apply --prune --dry-run -f "+other, cli.Failed, refused)
	do("apply --prune --yes -f "+other, cli.Failed, refused)
	get("/public", "", 200, "hi")

	backup := filepath.Join(t.TempDir(), "backup")
	do("backup -o "+backup, 0, "")
	do("balance add llm acme -11 --id b", cli.Failed, "free balance")
	do("balance add llm acme -10 --id b", 0, "removed 10; the balance is 0")
	do("restore "+backup, cli.Failed, "rewinds prepaid balances")
	do("restore --confirm "+backup, 0, "rewinds prepaid balances")
	books(30, 20)
	do("balance add llm acme --id b -10", 0, "the balance is 0")
	do("apply --prune --dry-run -f "+other, 0, "llm: would be deleted")
	do("consumers delete llm acme", 0, "")
}
