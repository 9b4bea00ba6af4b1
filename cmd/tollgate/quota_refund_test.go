package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// Under these prices, a request reserves $3.85, and streamProvider makes it cost $0.035.
const dollarLimits = `
apis:
  ai:
    auth: apiKey
    limits: $50/24h by consumer
    llm:
      providers: [{name: main, type: openai, url: "%s/v1", limits: $500/24h}]
      prices: {m: {input: 0, output: 100, maxOutput: 38500}}
products:
  team: {apis: ai, prepaid: true, limits: $60/24h by consumer}
`

// streamProvider streams a chat completion. If the prompt is "hold", the stream ends only once release is closed.
func streamProvider(release <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, `data: {"choices":[{"delta":{"content":"Hi"}}]}`+"\n\n")
		w.(http.Flusher).Flush()

		if strings.Contains(string(body), "hold") {
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}
		fmt.Fprint(w, `data: {"choices":[],"usage":{"prompt_tokens":1,"completion_tokens":350}}`+"\n\ndata: [DONE]\n\n")
	}
}

// startStream returns the body of a stream that a node has admitted.
func startStream(t *testing.T, n *nodetest.Node, key, prompt string) io.Reader {
	t.Helper()
	url := "http://" + n.ProxyAddr() + "/ai/v1/chat/completions"
	body := `{"model":"m","stream":true,"messages":[{"role":"user","content":"` + prompt + `"}]}`
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	req.Header.Set("Authorization", "Bearer "+key)

	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { res.Body.Close() })
	if res.StatusCode != http.StatusOK {
		t.Fatalf("the request got %s", res.Status)
	}
	return res.Body
}

// TestLostDollarsAreRefunded partitions a node that has served kim and still streams for lee, refunds what it held, and
// lets it come back.
func TestLostDollarsAreRefunded(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	provider := httptest.NewServer(streamProvider(release))
	t.Cleanup(provider.Close)

	var events sync.Map
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e api.Event
		if json.NewDecoder(r.Body).Decode(&e) == nil {
			events.Store(strings.TrimSpace(eventLine(&e)), true)
		}
	}))
	t.Cleanup(hook.Close)

	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.EventWebhook = hook.URL })
	c.Raised()
	leader := c.Leader()
	followers := slices.DeleteFunc(c.Up(), func(n *nodetest.Node) bool { return n == leader })
	victim := followers[0]
	do := runAt(t, followers[1].AdminURL())

	do("apply -f "+writeFile(t, "ai.yaml", fmt.Sprintf(dollarLimits, provider.URL)), 0, "ai")
	do("consumers put ai kim", 0, "")
	do("consumers put team lee", 0, "")
	do("balance add team lee 70usd --id a", 0, "")
	kim := words(do("keys add ai kim", 0, ""))[0]
	lee := words(do("keys add team lee --budget 40usd", 0, ""))[0]
	shows := func(line, want string) {
		t.Helper()
		poll.Until(t, line+" to show "+want, func() error {
			got := do(line, 0, "")
			return poll.That(strings.Contains(got, want), got)
		})
	}

	for range 4 {
		startStream(t, victim, lee, "hold")
	}
	do("quota refund ai --caps", 0, "ai: nothing to refund")
	for range 6 {
		_, _ = io.Copy(io.Discard, startStream(t, victim, kim, "quick"))
	}
	shows("quota ai", "$15.61 $0 $0 $500")
	do("quota ai --caller kim", 0, "kim $0.21 $0 $0 $50")
	victim.Isolate()

	for _, want := range []string{
		"ai: the limit per 86400s by consumer has lost $15.40 with failed nodes",
		"ai: the cap per 86400s on main has lost $15.40 with failed nodes",
		"team: the limit per 86400s by consumer has lost $15.40 with failed nodes",
	} {
		poll.Until(t, "the event "+want, func() error {
			_, sent := events.Load(want)
			return poll.That(sent)
		})
	}
	do("quota ai", 0, "$15.40 of the limit per 86400s by consumer team/lee: $15.40 $15.40 of the cap")
	do("quota team --caller lee", 0, "lee $15.40 $0 $15.40 $60")
	shows("quota team", "tollgate balance team --lost")

	do("quota refund nothing", cli.Failed, "nothing")
	do("quota refund ai", 0, "refunded $15.40 to the limit per 86400s by consumer")
	if got := do("quota refund ai", 0, "the cap per 86400s on main has lost $15.40"); strings.Contains(got, "nothing") {
		t.Errorf("the output contradicts itself: %s", got)
	}
	do("quota refund ai --caps", 0, "refunded $15.40 to the cap")
	if got := do("quota refund team", 0, "$15.40 to key budgets"); !strings.Contains(got, "$15.40 to 1 consumer") {
		t.Errorf("the balance was not refunded: %s", got)
	}
	if got := do("quota team", 0, ""); strings.Contains(got, "--lost") {
		t.Errorf("the hint outlasts the refund: %s", got)
	}
	for _, want := range []string{"quota.refund", "limit per 86400s by consumer", "cap per 86400s on main", "key budgets"} {
		do("audit", 0, want)
	}

	close(release)
	victim.Rejoin()
	shows("quota ai", "$0.35 $0 $0 $500")
	shows("quota ai --caller team/lee", "lee $0.14 $0 $0 $50")
	shows("quota team --caller lee", "lee $0.14 $0 $0 $60")
	shows("keys team lee", "$40 $0.14 $0 $0")
	do("quota refund team", 0, "team: nothing to refund")
}
