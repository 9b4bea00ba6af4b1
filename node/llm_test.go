package node_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// chatProvider speaks Chat Completions, and reports 100 input and 50 output tokens. The request's user field lists its steps:
// "text" streams 40 bytes, "hold" waits for the test to send to release, "pause" for longer than the gateway reads on, and "break"
// aborts the response. "fail" begins an HTTP 400, and "busy" sends an HTTP 429.
type chatProvider struct {
	*httptest.Server
	release chan struct{}
	holding atomic.Int64
}

// chatCost is the price of that usage under the prices of chatProvider.api.
const chatCost = 100*1 + 50*10

func newChatProvider(t *testing.T) *chatProvider {
	p := &chatProvider{release: make(chan struct{})}
	p.Server = httptest.NewServer(http.HandlerFunc(p.serve))
	t.Cleanup(p.Close)
	return p
}

func (p *chatProvider) serve(w http.ResponseWriter, r *http.Request) {
	var request struct {
		User   string
		Stream bool
	}
	body, _ := io.ReadAll(r.Body)
	if json.Unmarshal(body, &request) != nil || r.URL.Path != "/v1/chat/completions" {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	for step := range strings.FieldsSeq(request.User) {
		var resume <-chan time.Time
		release := p.release
		switch step {
		case "text":
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprintf(w, "data: {\"choices\":[{\"delta\":{\"content\":%q}}]}\n\n", strings.Repeat("word ", 8))
			w.(http.Flusher).Flush()
			continue
		case "fail":
			w.Header().Set("Content-Length", "100")
			w.WriteHeader(http.StatusBadRequest)
			w.(http.Flusher).Flush()
			continue
		case "busy":
			w.Header().Set("Retry-After", "50")
			w.WriteHeader(http.StatusTooManyRequests)
			return
		case "break":
			panic(http.ErrAbortHandler)
		case "pause":
			resume, release = time.After(4*time.Second), nil
		}
		p.holding.Add(1)
		select {
		case <-resume:
		case <-release:
		case <-r.Context().Done():
		}
		p.holding.Add(-1)
	}
	const usage = `{"choices":[],"usage":{"prompt_tokens":100,"completion_tokens":50}}`
	if request.Stream {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "data: "+usage+"\n\ndata: [DONE]\n\n")
	} else {
		fmt.Fprint(w, usage)
	}
}

// api returns a native file with the API ai, given its further keys, those of llm, and the providers before this one.
func (p *chatProvider) api(keys, llmKeys, before string) string {
	return `{"apis":{"ai":{"auth":"apiKey",` + keys + `"llm":{` + llmKeys + `"providers":[` + before + `{"name":"main","type":"openai","url":"` + p.URL + `/v1"}],
		"prices":{"embed":{"input":1},"plain*":{"input":1,"output":10,"maxOutput":1000},"thinker":{"input":1,"output":10,"maxOutput":1000,"reasons":true}}}}}}`
}

func (p *chatProvider) holds(t *testing.T, requests int64) {
	t.Helper()
	poll.Until(t, fmt.Sprint("the provider to hold ", requests, " requests"), func() error {
		return poll.Equal(p.holding.Load(), requests)
	})
}

// chat is a request with 400 bytes of text, which reserves a little more than a cent unless it has a token limit.
type chat struct {
	model, steps, fields string
	stream               bool
}

func (c chat) body() string {
	return fmt.Sprintf(`{"model":%q,"user":%q,"stream":%t,%s"messages":[{"role":"user","content":%q}]}`, c.model, c.steps, c.stream, c.fields, strings.Repeat("word ", 80))
}

func (c chat) reservation() uint64 { return uint64(len(c.body())) + 1000*10 }

func (c chat) request(ctx context.Context, n *nodetest.Node, key string) *http.Request {
	req, _ := http.NewRequestWithContext(ctx, "POST", "http://"+n.ProxyAddr()+"/ai/v1/chat/completions", strings.NewReader(c.body()))
	req.Header.Set("Authorization", "Bearer "+key)
	return req
}

// wants sends the request, and checks the response's status and that its body contains a string.
func (c chat) wants(t *testing.T, n *nodetest.Node, key string, status int, text string) reply {
	t.Helper()
	r, err := send(web, c.request(t.Context(), n, key))
	if err != nil || r.status != status || !strings.Contains(r.body, text) {
		t.Errorf("got %v, %v; want %d with %q", r, err, status, text)
	}
	return r
}

// begin sends the request, and returns once the provider holds it and any text before that has arrived.
func (c chat) begin(t *testing.T, p *chatProvider, n *nodetest.Node, key string) (hangUp func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	begun := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		resp, err := web.Do(c.request(ctx, n, key))
		if err == nil {
			defer resp.Body.Close()
			_, _ = bufio.NewReader(resp.Body).ReadString('\n')
		}
		close(begun)
		<-ctx.Done()
	})
	if strings.HasPrefix(c.steps, "text") {
		<-begun
	}
	p.holds(t, 1)
	return func() {
		cancel()
		wg.Wait()
	}
}

// chatEstimate is the charge for a chat that is interrupted after one step of text.
const chatEstimate = 93*1 + 9*10

func TestLLMPaysForWhatItReceives(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		chat
		// end is "leave", "leave and release", "revoke", "stop" or empty if the client stays.
		end string
		// want is "usage", "reservation", "estimate" or "nothing".
		want string
	}{
		{"a complete stream", chat{model: "plain-1", steps: "text", stream: true}, "", "usage"},
		{"the usage follows at once", chat{model: "plain", steps: "text hold", stream: true}, "leave and release", "usage"},
		{"the usage doesn't follow", chat{model: "plain", steps: "text hold", stream: true}, "leave", "estimate"},
		{"the model reasons", chat{model: "thinker", steps: "text pause text text text", stream: true}, "leave", "usage"},
		{"the request isn't streamed", chat{model: "plain", steps: "pause"}, "leave", "usage"},
		{"a timeout", chat{model: "plain", steps: "hold"}, "", "reservation"},
		{"a timeout after the client has left", chat{model: "thinker", steps: "text hold", stream: true}, "leave", "reservation"},
		{"the provider aborts", chat{model: "plain", steps: "text pause break", stream: true}, "", "estimate"},
		{"the provider aborts before any output", chat{model: "plain", steps: "break", stream: true}, "", "nothing"},
		{"the key is revoked", chat{model: "thinker", steps: "text hold text pause", stream: true}, "revoke", "usage"},
		{"an error has a truncated body", chat{model: "plain", steps: "fail hold"}, "", "nothing"},
		{"the node stops", chat{model: "thinker", steps: "text hold", stream: true}, "stop", "estimate"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var log lockedBuffer
			p := newChatProvider(t)
			cluster := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AccessLogTo, cfg.DrainTimeout = &log, time.Second })
			cluster.Raised()
			cluster.Deploy(p.api(`"limits":"$1/day",`, `"timeout":"7s",`, ""))
			n := cluster.Nodes[0]
			key := newKey(t, n, "ai", "kim")
			switch c.end {
			case "":
				_, _ = send(web, c.request(t.Context(), n, key)) // only the charge matters
			case "revoke":
				defer c.begin(t, p, n, key)()
				api(t, n, "PUT", "/v1/domains/ai/consumers/kim", `{"suspended":true}`).is(t, 200)
				p.release <- struct{}{}
			case "stop":
				c.begin(t, p, n, key)()
				n.Stop()
				n.Start()
				n.WaitReady()
			default:
				c.begin(t, p, n, key)()
			}
			if c.end == "leave and release" {
				p.release <- struct{}{}
			}
			want := map[string]uint64{"usage": chatCost, "reservation": c.reservation(), "estimate": chatEstimate}[c.want]
			defer func() { t.Log(log.String()) }()
			counts(t, n, "ai", want)
			p.holds(t, 0)
			if c.end == "stop" {
				return
			}
			logged := fmt.Sprintf(`"costDollars":%v,"estimated":%t`, float64(want)/1e6, c.want == "estimate" || c.want == "reservation")
			poll.Until(t, "the log to have "+logged, func() error { return poll.Contains(log.String(), logged) })
			if !strings.Contains(log.String(), fmt.Sprintf(`"quotaUnits":%d,`, want)) || !strings.Contains(log.String(), `"model":"`+c.model+`"`) {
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
			p, cluster := newChatProvider(t), nodetest.Start(t, 2)
			cluster.Raised()
			cluster.Deploy(strings.Replace(p.api(c.keys, "", ""), `"name":"main",`, `"name":"main",`+c.provider, 1))
			n, other, owner := cluster.Nodes[0], cluster.Nodes[1], "ai"
			if c.product != "" {
				cluster.Deploy(`{"products":{"team":{"apis":"ai",` + c.product + `}}}`)
				owner = "team"
			}
			kim := "/v1/domains/" + owner + "/consumers/kim"
			api(t, n, "PUT", kim, "{}").is(t, 200)
			key := issueKey(t, n, kim+"/keys", c.key).Key
			if c.name == "a balance" {
				api(t, n, "POST", kim+"/balance", `{"id":"1","amount":12000}`).is(t, 200)
			}

			var wg sync.WaitGroup
			wg.Go(func() { chat{model: "plain", steps: "hold"}.wants(t, n, key, 200, "usage") })
			p.holds(t, 1)
			wg.Go(func() { chat{model: "plain"}.wants(t, other, key, 200, "usage") })
			holds(t, other, "1")
			chat{model: "plain", fields: `"max_tokens":50,`}.wants(t, other, key, 200, "usage") // it fits, so it overtakes
			p.release <- struct{}{}
			wg.Wait()

			poll.Until(t, "the rejection to show what remains", func() error {
				r, err := send(web, chat{model: "plain"}.request(t.Context(), n, key))
				if err != nil || r.status != c.status || r.header.Get("X-Should-Retry") != "false" {
					t.Fatalf("got %v with %v, %v", r, r.header, err)
				}
				return poll.Contains(r.body, c.message)
			})
		})
	}
}

func TestLLMRequests(t *testing.T) {
	t.Parallel()
	p, cluster := newChatProvider(t), nodetest.Start(t, 1)
	cluster.Raised()
	broken := `{"name":"broken","type":"openai","url":"` + p.URL + `/wrong"},`
	cluster.Deploy(p.api(`"limits":"$0.02/day",`, `"wait":"100ms","allow":"file_id",`, broken))
	n := cluster.Nodes[0]
	key := newKey(t, n, "ai", "kim")

	for _, name := range []string{"X-Api-Key", "X-Goog-Api-Key", "Api-Key"} {
		with(t, n, "/ai/v1/models", name, key).is(t, 200)
	}
	if r := with(t, n, "/ai/v1/models", "X-Api-Key", key); !strings.Contains(r.body, `"plain"`) || !strings.Contains(r.body, `"thinker"`) {
		t.Errorf("the models are %v", r)
	}
	with(t, n, "/ai/v1beta/models?key="+key).is(t, 200)
	with(t, n, "/ai/v1/files", "X-Api-Key", key).is(t, 404)
	chat{model: "plain"}.wants(t, n, "tg_unknown", 401, `{"error":{"message":"API key missing or unknown"`)
	chat{model: "embed"}.wants(t, n, key, 404, "no price for the output")
	chat{model: "other"}.wants(t, n, key, 404, `no price for \"other\"`)
	chat{model: "plain", fields: `"service_tier":"priority",`}.wants(t, n, key, 400, "service_tier")
	chat{model: "plain", fields: `"max_tokens":5000,`}.wants(t, n, key, 429, "only $0.02 of the limit of $0.02 remains")
	chat{model: "plain-7", steps: "busy", fields: `"service_tier":"flex",`}.wants(t, n, key, 502, "50202") // this must not block the next request
	counts(t, n, "ai", 0)

	if r := (chat{model: "plain-7", steps: "text", stream: true}).wants(t, n, key, 200, "[DONE]"); strings.Contains(r.body, "usage") {
		t.Errorf("the client got the usage, which it didn't ask for: %v", r)
	}
	counts(t, n, "ai", chatCost)
	metrics := api(t, n, "GET", "/metrics", "").body
	for _, want := range []string{
		`tollgate_proxy_llm_cost_dollars_total{domain="ai",model="plain*",provider="main"} 0.0006`,
		`tollgate_proxy_llm_tokens_total{domain="ai",kind="output",model="plain*",provider="main"} 50`,
	} {
		if !strings.Contains(metrics, want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}

	hangUp := chat{model: "plain", steps: "hold"}.begin(t, p, n, key)
	r := chat{model: "plain"}.wants(t, n, key, 429, "running requests have reserved too much")
	if r.header.Get("Retry-After") != "1" || r.header.Get("X-Should-Retry") != "" {
		t.Errorf("after a wait that ran out: %v", r.header)
	}
	p.release <- struct{}{}
	hangUp()

	cluster.Deploy(p.api("", `"allow":"file_id",`, broken))
	req := chat{}.request(t.Context(), n, key)
	const stored = `{"model":"plain","messages":[{"role":"user","content":[{"type":"file","file":{"file_id":"f"}}]}]}`
	req.Body, req.ContentLength = io.NopCloser(strings.NewReader(stored)), int64(len(stored))
	if r, err := send(web, req); err != nil || r.status != 502 {
		t.Errorf("a request for a stored file failed over: %v, %v", r, err)
	}
}

func TestLLMDoesNotWaitForAFailedNode(t *testing.T) {
	t.Parallel()
	p, cluster := newChatProvider(t), nodetest.Start(t, 3)
	cluster.Raised()
	cluster.Deploy(p.api(`"limits":"$0.012/month by consumer",`, `"wait":"1m",`, ""))
	n, victim := cluster.Nodes[0], cluster.Nodes[1]
	key := newKey(t, n, "ai", "kim")
	defer chat{model: "plain", steps: "text hold", stream: true}.begin(t, p, victim, key)()
	begun := time.Now()
	var wg sync.WaitGroup
	wg.Go(func() {
		if r := (chat{model: "plain"}).wants(t, n, key, 429, "of the limit of $0.012 remains"); r.header.Get("X-Should-Retry") != "false" {
			t.Errorf("got the headers %v", r.header)
		}
	})
	poll.Until(t, "more time than a node may be silent", func() error {
		return poll.Above(time.Since(begun), (quota.SilenceMillis+1000)*time.Millisecond)
	})
	holds(t, n, "1")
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
	p, cluster := newChatProvider(t), nodetest.Start(t, 1)
	cluster.Raised()
	cluster.Deploy(p.api(`"limits":"$1/day",`, "", `{"name":"failing","type":"openai","url":"`+failing.URL+`"},`))
	n := cluster.Nodes[0]
	key := newKey(t, n, "ai", "kim")
	for range 5 {
		chat{model: "plain", stream: true}.wants(t, n, key, 200, "overloaded")
	}
	chat{model: "plain", stream: true}.wants(t, n, key, 200, "[DONE]")
	counts(t, n, "ai", chatCost)
}
