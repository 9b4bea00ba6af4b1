package billing

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestLLMPaysForWhatItReceives(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		e2e.Chat
		// end is "leave", "leave and release", "revoke", "stop" or empty if the client stays.
		end string
		// want is "usage", "reservation", "estimate" or "nothing".
		want string
	}{
		{"a complete stream", e2e.Chat{Model: "plain-1", Steps: "text", Stream: true}, "", "usage"},
		{"the usage follows at once", e2e.Chat{Model: "plain", Steps: "text hold", Stream: true}, "leave and release", "usage"},
		{"the usage doesn't follow", e2e.Chat{Model: "plain", Steps: "text hold", Stream: true}, "leave", "estimate"},
		{"the model reasons", e2e.Chat{Model: "thinker", Steps: "text pause text text text", Stream: true}, "leave", "usage"},
		{"the request isn't streamed", e2e.Chat{Model: "plain", Steps: "pause"}, "leave", "usage"},
		{"a timeout", e2e.Chat{Model: "plain", Steps: "hold"}, "", "reservation"},
		{"a timeout after the client has left", e2e.Chat{Model: "thinker", Steps: "text hold", Stream: true}, "leave", "reservation"},
		{"the provider aborts", e2e.Chat{Model: "plain", Steps: "text pause break", Stream: true}, "", "estimate"},
		{"the provider aborts before any output", e2e.Chat{Model: "plain", Steps: "break", Stream: true}, "", "nothing"},
		{"the key is revoked", e2e.Chat{Model: "thinker", Steps: "text hold text pause", Stream: true}, "revoke", "usage"},
		{"an error has a truncated body", e2e.Chat{Model: "plain", Steps: "fail hold"}, "", "nothing"},
		{"the node stops", e2e.Chat{Model: "thinker", Steps: "text hold", Stream: true}, "stop", "estimate"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var log e2e.LogBuffer
			p := e2e.NewChatProvider(t)
			cluster := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AccessLogTo, cfg.DrainTimeout = &log, time.Second })
			cluster.Raised()
			cluster.Deploy(p.API(`"limits":"$1/day",`, `"timeout":"7s",`, ""))
			n := cluster.Nodes[0]
			key := e2e.NewKey(t, n, "ai", "kim")
			switch c.end {
			case "":
				_, _ = e2e.Send(e2e.Client, c.Request(t.Context(), n, key)) // only the charge matters
			case "revoke":
				defer c.Begin(t, p, n, key)()
				e2e.Admin(t, n, "PUT", "/v1/domains/ai/consumers/kim", `{"suspended":true}`).WantStatus(t, 200)
				p.Release <- struct{}{}
			case "stop":
				c.Begin(t, p, n, key)()
				n.Stop()
				n.Start()
				n.WaitReady()
			default:
				c.Begin(t, p, n, key)()
			}
			if c.end == "leave and release" {
				p.Release <- struct{}{}
			}
			want := map[string]uint64{"usage": e2e.ChatCost, "reservation": c.Reservation(), "estimate": e2e.ChatEstimate}[c.want]
			defer func() { t.Log(log.String()) }()
			e2e.AwaitUsed(t, n, "ai", want)
			p.AwaitHeld(t, 0)
			if c.end == "stop" {
				return
			}
			logged := fmt.Sprintf(`"costDollars":%v,"estimated":%t`, float64(want)/1e6, c.want == "estimate" || c.want == "reservation")
			poll.Until(t, "the log to have "+logged, func() error { return poll.Contains(log.String(), logged) })
			if !strings.Contains(log.String(), fmt.Sprintf(`"quotaUnits":%d,`, want)) || !strings.Contains(log.String(), `"model":"`+c.Model+`"`) {
				t.Error("the log lacks the units or the model")
			}
		})
	}
}

// TestLLMWaitsForReservations gives each source of money room for one reservation and a few requests.
func TestLLMWaitsForReservations(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, keys, provider, product, key string
		status                             int
		message                            string
	}{
		{name: "a limit", keys: `"limits":"$0.012/month by consumer",`, status: 429, message: "only $0.0102 of the limit of $0.012 remains"},
		{name: "a shared limit", keys: `"limits":["$0.012/month",{"max":4,"per":"h","counts":"requests"}],`, status: 429, message: "only $0.0102 of the limit of $0.012 remains"},
		{name: "a product's limit", product: `"limits":"$0.012/month by consumer"`, status: 429, message: "only $0.0102 of the limit of $0.012 remains"},
		{name: "a key's budget", key: `{"budget":12000}`, status: 402, message: "only $0.0102 of the key's budget of $0.012 remains"},
		{name: "a balance", product: `"prepaid":true`, status: 402, message: "only $0.0102 of the balance remains"},
		{name: "an allowance", product: `"prepaid":true,"limits":{"max":"$0.012","per":"month","by":"consumer","then":"prepaid"}`, status: 402, message: "the allowance, and than the balance of $0;"},
		{name: "a provider's cap", provider: `"limits":"$0.012/month",`, status: 429, message: "spending cap has left"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p, cluster := e2e.NewChatProvider(t), nodetest.Start(t, 2)
			cluster.Raised()
			cluster.Deploy(strings.Replace(p.API(c.keys, "", ""), `"name":"main",`, `"name":"main",`+c.provider, 1))
			n, other, owner := cluster.Nodes[0], cluster.Nodes[1], "ai"
			if c.product != "" {
				cluster.Deploy(`{"products":{"team":{"apis":"ai",` + c.product + `}}}`)
				owner = "team"
			}
			kim := "/v1/domains/" + owner + "/consumers/kim"
			e2e.Admin(t, n, "PUT", kim, "{}").WantStatus(t, 200)
			key := e2e.IssueKey(t, n, kim+"/keys", c.key).Key
			if c.name == "a balance" {
				e2e.Admin(t, n, "POST", kim+"/balance", `{"id":"1","amount":12000}`).WantStatus(t, 200)
			}

			var wg sync.WaitGroup
			wg.Go(func() { e2e.Chat{Model: "plain", Steps: "hold"}.Want(t, n, key, 200, "usage") })
			p.AwaitHeld(t, 1)
			wg.Go(func() { e2e.Chat{Model: "plain"}.Want(t, other, key, 200, "usage") })
			e2e.AwaitHeld(t, other, "1")
			e2e.Chat{Model: "plain", Fields: `"max_tokens":50,`}.Want(t, other, key, 200, "usage") // it fits, so it overtakes
			p.Release <- struct{}{}
			wg.Wait()

			poll.Until(t, "the rejection to show what remains", func() error {
				r, err := e2e.Send(e2e.Client, e2e.Chat{Model: "plain"}.Request(t.Context(), n, key))
				if err != nil || r.Status != c.status || r.Header.Get("X-Should-Retry") != "false" {
					t.Fatalf("got %v with %v, %v", r, r.Header, err)
				}
				return poll.Contains(r.Body, c.message)
			})
		})
	}
}

func TestLLMRequests(t *testing.T) {
	t.Parallel()
	p, cluster := e2e.NewChatProvider(t), nodetest.Start(t, 1)
	cluster.Raised()
	broken := `{"name":"broken","type":"openai","url":"` + p.URL + `/wrong"},`
	cluster.Deploy(p.API(`"limits":"$0.02/day",`, `"wait":"100ms","allow":"file_id",`, broken))
	n := cluster.Nodes[0]
	key := e2e.NewKey(t, n, "ai", "kim")

	for _, name := range []string{"X-Api-Key", "X-Goog-Api-Key", "Api-Key"} {
		e2e.Get(t, n, "/ai/v1/models", name, key).WantStatus(t, 200)
	}
	if r := e2e.Get(t, n, "/ai/v1/models", "X-Api-Key", key); !strings.Contains(r.Body, `"plain"`) || !strings.Contains(r.Body, `"thinker"`) {
		t.Errorf("the models are %v", r)
	}
	e2e.Get(t, n, "/ai/v1beta/models?key="+key).WantStatus(t, 200)
	e2e.Get(t, n, "/ai/v1/files", "X-Api-Key", key).WantStatus(t, 404)
	e2e.Chat{Model: "plain"}.Want(t, n, "tg_unknown", 401, `{"error":{"message":"API key missing or unknown"`)
	e2e.Chat{Model: "embed"}.Want(t, n, key, 404, "no price for the output")
	e2e.Chat{Model: "other"}.Want(t, n, key, 404, `no price for \"other\"`)
	e2e.Chat{Model: "plain", Fields: `"service_tier":"priority",`}.Want(t, n, key, 400, "service_tier")
	e2e.Chat{Model: "plain", Fields: `"max_tokens":5000,`}.Want(t, n, key, 429, "only $0.02 of the limit of $0.02 remains")
	e2e.Chat{Model: "plain-7", Steps: "busy", Fields: `"service_tier":"flex",`}.Want(t, n, key, 502, "50202") // this must not block the next request
	e2e.AwaitUsed(t, n, "ai", 0)

	if r := (e2e.Chat{Model: "plain-7", Steps: "text", Stream: true}).Want(t, n, key, 200, "[DONE]"); strings.Contains(r.Body, "usage") {
		t.Errorf("the client got the usage, which it didn't ask for: %v", r)
	}
	e2e.AwaitUsed(t, n, "ai", e2e.ChatCost)
	metrics := e2e.Admin(t, n, "GET", "/metrics", "").Body
	for _, want := range []string{
		`tollgate_proxy_llm_cost_dollars_total{domain="ai",model="plain*",provider="main"} 0.0006`,
		`tollgate_proxy_llm_tokens_total{domain="ai",kind="output",model="plain*",provider="main"} 50`,
	} {
		if !strings.Contains(metrics, want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}

	hangUp := e2e.Chat{Model: "plain", Steps: "hold"}.Begin(t, p, n, key)
	r := e2e.Chat{Model: "plain"}.Want(t, n, key, 429, "running requests have reserved too much")
	if r.Header.Get("Retry-After") != "1" || r.Header.Get("X-Should-Retry") != "" {
		t.Errorf("after a wait that ran out: %v", r.Header)
	}
	p.Release <- struct{}{}
	hangUp()

	cluster.Deploy(p.API("", `"allow":"file_id",`, broken))
	req := e2e.Chat{}.Request(t.Context(), n, key)
	const stored = `{"model":"plain","messages":[{"role":"user","content":[{"type":"file","file":{"file_id":"f"}}]}]}`
	req.Body, req.ContentLength = io.NopCloser(strings.NewReader(stored)), int64(len(stored))
	if r, err := e2e.Send(e2e.Client, req); err != nil || r.Status != 502 {
		t.Errorf("a request for a stored file failed over: %v, %v", r, err)
	}
}

func TestLLMDoesNotWaitForAFailedNode(t *testing.T) {
	t.Parallel()
	p, cluster := e2e.NewChatProvider(t), nodetest.Start(t, 3)
	cluster.Raised()
	cluster.Deploy(p.API(`"limits":"$0.012/month by consumer",`, `"wait":"1m",`, ""))
	n, victim := cluster.Nodes[0], cluster.Nodes[1]
	key := e2e.NewKey(t, n, "ai", "kim")
	defer e2e.Chat{Model: "plain", Steps: "text hold", Stream: true}.Begin(t, p, victim, key)()
	begun := time.Now()
	var wg sync.WaitGroup
	wg.Go(func() {
		if r := (e2e.Chat{Model: "plain"}).Want(t, n, key, 429, "of the limit of $0.012 remains"); r.Header.Get("X-Should-Retry") != "false" {
			t.Errorf("got the headers %v", r.Header)
		}
	})
	poll.Until(t, "more time than a node may be silent", func() error {
		return poll.Above(time.Since(begun), (quota.SilenceMillis+1000)*time.Millisecond)
	})
	e2e.AwaitHeld(t, n, "1")
	victim.Kill()
	wg.Wait()
}

func TestLLMProviderThatFailsInItsStreams(t *testing.T) {
	t.Parallel()
	failing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "data: {\"error\":{\"message\":\"overloaded\"}}\n\n")
	}))
	defer failing.Close()
	p, cluster := e2e.NewChatProvider(t), nodetest.Start(t, 1)
	cluster.Raised()
	cluster.Deploy(p.API(`"limits":"$1/day",`, "", `{"name":"failing","type":"openai","url":"`+failing.URL+`"},`))
	n := cluster.Nodes[0]
	key := e2e.NewKey(t, n, "ai", "kim")
	for range 5 {
		e2e.Chat{Model: "plain", Stream: true}.Want(t, n, key, 200, "overloaded")
	}
	e2e.Chat{Model: "plain", Stream: true}.Want(t, n, key, 200, "[DONE]")
	e2e.AwaitUsed(t, n, "ai", e2e.ChatCost)
}
