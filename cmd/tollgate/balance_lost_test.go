package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// runAt returns a function that runs a command against a node, checks its status and part of its output, and returns the
// output with normalized spaces.
func runAt(t *testing.T, url string) func(line string, status int, want string) string {
	return func(line string, status int, want string) string {
		t.Helper()
		got := command{args: words(line), env: []string{client.EnvAdminURL + "=" + url}}.run(t.Context())
		text := strings.Join(words(got.out+got.err), " ")
		if got.status != status || !strings.Contains(text, want) {
			t.Fatalf("%s: got status %d with %q, want %d with %q", line, got.status, text, status, want)
		}
		return text
	}
}

// TestLostUnitsAreRefunded kills a node during requests, and follows the units that it held on an otherwise idle cluster.
func TestLostUnitsAreRefunded(t *testing.T) {
	t.Parallel()
	arrived, release := make(chan struct{}, 8), make(chan struct{})
	backend := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/quick" {
			return
		}
		arrived <- struct{}{}
		<-release
	}))
	defer backend.Close()
	hooked := make(chan api.Event, 16)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e api.Event
		if json.NewDecoder(r.Body).Decode(&e) == nil && len(hooked) < cap(hooked) {
			hooked <- e
		}
	}))
	defer hook.Close()
	var requests sync.WaitGroup
	defer requests.Wait()
	defer close(release)

	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.EventWebhook = hook.URL })
	c.Raised()
	leader := c.Leader()
	followers := slices.DeleteFunc(c.Up(), func(n *nodetest.Node) bool { return n == leader })
	victim, n := followers[0], followers[1]
	do := runAt(t, n.AdminURL())
	do("apply -f "+writeFile(t, "llm.yaml", `
apis:
  chat: {backend: "`+backend.URL+`", auth: apiKey, cost: {reserve: 100, charge: /used}}
products:
  llm:
    apis: chat
    prepaid: true
    limits: {max: 100, per: month, by: consumer, then: prepaid}
`), 0, "llm")
	request := func(consumer, path string) *http.Request {
		do("consumers put llm "+consumer, 0, "")
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+victim.ProxyAddr()+"/chat"+path, nil)
		req.Header.Set("X-Api-Key", words(do("keys add llm "+consumer, 0, ""))[0])
		return req
	}
	hang := func(consumer string) {
		req := request(consumer, "/x")
		failed := make(chan string, 1)
		requests.Go(func() {
			if res, err := http.DefaultClient.Do(req); err == nil {
				res.Body.Close()
				failed <- res.Status
			}
		})
		select {
		case <-arrived:
		case status := <-failed:
			t.Fatalf("the request of %s got %s", consumer, status)
		}
	}
	for _, consumer := range []string{"kim", "lee"} {
		hang(consumer) // reserves the allowance
	}
	do("consumers put llm max", 0, "")
	res, err := http.DefaultClient.Do(request("acme", "/quick")) // uses up the allowance
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	do("balance add llm acme 500 --id a", 0, "")
	do("balance llm acme", 0, "") // settles that request
	hang("acme")                  // reserves from the balance
	do("balance refund llm", 0, "nothing to refund")
	victim.Kill()

	admin := &api.Client{URL: n.AdminURL(), HTTP: http.DefaultClient}
	gauge := func(want string) {
		t.Helper()
		poll.Until(t, "a follower's gauge is "+want, func() error {
			res, err := http.Get(n.AdminURL() + api.MetricsPath)
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			text, _ := io.ReadAll(res.Body)
			return poll.That(bytes.Contains(text, []byte(`tollgate_quota_prepaid_lost_units{domain="llm"} `+want+"\n")), text)
		})
	}
	isLoss := func(e api.Event) bool { return e.Type == api.EventLostUnits && e.Domain == "llm" && e.Lost == 300 }
	poll.Until(t, "the webhook gets the event", func() error { return poll.That(len(hooked) > 0 && isLoss(<-hooked)) })
	gauge("300")
	poll.Until(t, "a follower has the event", func() error {
		var events []api.RecentEvent
		err := admin.Call(t.Context(), http.MethodGet, api.RecentEventsPath, nil, &events)
		return poll.That(err == nil && len(events) > 0 && isLoss(events[0].Event) && strings.Contains(eventLine(&events[0].Event), "lost with failed nodes have reached 300"), err, events)
	})

	do("balance llm", 0, "LOST ALLOWANCE acme 500 0 0 100 400 0 0 kim 0 0 0 0 0 0 100 lee 0 0 0 0 0 0 100 max 0 0 0 0 0 0 0 To refund the lost units of 3 consumers")
	if text := do("balance llm --lost --csv", 0, "unpaid,lostAllowance acme,500,0,0,100,400,0,0 kim,"); strings.Contains(text, "max") {
		t.Errorf("--lost lists a consumer without losses: %s", text)
	}
	if text := do("balance llm --json", 0, `"consumer":"max"`); strings.Contains(text, "topUps") {
		t.Errorf("the list has top-ups: %s", text)
	}
	page, err := admin.Balances(t.Context(), "llm", "kim")
	if err != nil || len(page.Balances) != 2 || page.Balances[0].Consumer != "lee" || page.Next != "" {
		t.Errorf("the page after kim is %+v, %v", page, err)
	}
	do("balance chat", cli.Failed, "has no balances")

	var asked bytes.Buffer
	terminal := &cli.Process{Stdin: strings.NewReader("n\n"), Stdout: io.Discard, Stderr: &asked, Terminal: true, Env: cli.Environment([]string{client.EnvAdminURL + "=" + n.AdminURL()})}
	(&app{Process: terminal}).run(t.Context(), words("consumers delete llm lee"))
	if before, _, ok := strings.Cut(asked.String(), "[y/N]"); !ok || !strings.Contains(before, "lee is still owed lost units (100)") {
		t.Errorf("no warning precedes the question: %s", &asked)
	}
	do("consumers delete llm lee", 0, `warning: consumer "lee" is still owed lost units (100)`)

	do("balance refund llm nobody", cli.Failed, "no consumer")
	do("balance refund llm acme", 0, "acme 100 0 llm: refunded 100 to 1 consumer")
	do("balance refund llm acme", 0, "nothing to refund")
	do("balance add llm acme -500 --id b", 0, "the balance is 0")
	do("apply --prune --dry-run -f "+writeFile(t, "other.yaml", "apis: {other: {backend: http://127.0.0.1:1}}"), 0, `warning: the consumers of "llm" are still owed lost units (100)`)
	do("balance refund llm", 0, "ALLOWANCE kim 0 100 llm: refunded 100 to 1 consumer")
	done, err := admin.RefundLost(t.Context(), "llm", "")
	if err != nil || len(done.Refunds)+len(done.Failed) > 0 {
		t.Errorf("repeating the refund gives %+v, %v", done, err)
	}
	do("balance llm", 0, "acme 0 0 0 0 0 0 0 kim 100 0 0 0 100 0 0")
	do("balance llm --lost", 0, "No consumer has lost units")
	do("audit", 0, "balance.refund")
	gauge("0")
}

// TestTopUpReplays checks the responses to top-ups, and that one still counts once after its consumer is re-created.
func TestTopUpReplays(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	do := runAt(t, n.AdminURL())
	do("apply -f "+writeFile(t, "llm.yaml", "{apis: {chat: {backend: 'http://127.0.0.1:1', auth: apiKey}}, products: {llm: {apis: chat, prepaid: true}}}"), 0, "llm")
	do("consumers put llm acme", 0, "")
	do("balance add llm acme 30 --id a --json", 0, `"topUps":[{"id":"a"`)
	do("balance add llm acme -30 --id b", 0, "the balance is 0")
	do("consumers delete llm acme", 0, "")
	do("consumers put llm acme", 0, "")
	do("balance add llm acme 30 --id a", 0, "a was already applied; the balance is 0")
	do("balance llm acme --json", 0, `"topUps":[]`)

	admin := &api.Client{URL: n.AdminURL(), HTTP: http.DefaultClient}
	got, err := admin.Do(t.Context(), api.Request{Method: http.MethodPost, Path: api.BalancePath("llm", "acme"), Query: map[string][]string{client.WithoutTopUps: {"true"}}, Body: []byte(`{"id":"c","amount":5}`)})
	if err != nil || bytes.Contains(got.Body, []byte("topUps")) {
		t.Errorf("got %s, %v", got, err)
	}
	got, err = admin.Do(t.Context(), api.Request{Method: http.MethodGet, Path: api.BalancesPath("llm"), Query: map[string][]string{"limit": {"1"}}})
	if err != nil || !bytes.Contains(got.Body, []byte(`"next":"acme"`)) {
		t.Errorf("a full page is %s, %v", got, err)
	}

	old := runAt(t, olderNode(t, n.AdminAddr(), "balances|refund")) // release 1.1.0
	old("balance add llm acme 7 --id d", 0, "added 7; the balance is 12")
	for _, line := range []string{"balance llm", "balance refund llm", "balance refund llm acme"} {
		old(line, cli.Failed, "upgrade all nodes to 1.2.0 or later")
	}
}

// TestBalanceRequests checks the queries that the commands send.
func TestBalanceRequests(t *testing.T) {
	t.Parallel()
	responses := map[string]string{
		"limit=10000&lost=true":           `{"balances":[],"next":"kim"}`,
		"after=kim&limit=10000&lost=true": `{"balances":[{"consumer":"=lee","lost":5}]}`,
		"withoutTopUps=true":              `{"balance":9}`,
		"":                                `{"refunds":[{"consumer":"kim","reserved":1}],"failed":[{"consumer":"lee","message":"it is full"}]}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, responses[r.URL.RawQuery])
	}))
	defer server.Close()
	do := runAt(t, server.URL)
	do("balance llm --lost --csv", 0, "'=lee,0,0,0,5,")
	do("balance add llm kim 9 --id a", 0, "the balance is 9")
	do("balance refund llm", cli.Failed, "lee was not refunded: it is full")
	do("balance llm kim --csv", cli.Usage, "omit CONSUMER")
}

// TestBalancesWithARegionDown checks that money doesn't go to whichever region happens to respond.
func TestBalancesWithARegionDown(t *testing.T) {
	t.Parallel()
	eu, asked := regionNode(t, "eu", http.StatusOK, `{"balance":5}`)
	do := runAt(t, eu+",http://"+nodetest.FreeAddr(t))
	do("balance add llm acme 5 --id a", cli.Failed, "with the same --id")
	do("balance refund llm", cli.Failed, "nothing was changed: only region eu was reached")
	if len(*asked) > 0 {
		t.Errorf("the region was asked %v", *asked)
	}
	runAt(t, eu+",http://"+silentMember)("balance add llm acme 5 --id a", 0, "the balance is 5")
}
