package llm

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	clusterKey   = "a cluster key that is long enough for secrets"
	openAIKey    = "sk-openai-0123456789"
	anthropicKey = "sk-ant-0123456789"
	geminiKey    = "gemini-0123456789"
)

// file is the guide's file, with the stand-in's URLs, a Gemini provider and models that don't reason.
const file = `
apis:
  ai:
    auth: apiKey
    limits: $50/month by consumer
    llm:
      providers:
        - {type: openai, key: "${secret:openai}", models: [gpt-*, text-embedding-*], url: PROVIDER/openai/v1}
        - {type: anthropic, key: "${secret:anthropic}", models: claude-*, url: PROVIDER/anthropic}
        - {type: gemini, key: "${secret:gemini}", models: gemini-*, url: PROVIDER/gemini}
      prices:
        gpt-5: {input: 1.25, cachedInput: 0.125, output: 10, maxOutput: 128_000, reasons: true}
        claude-sonnet-4-5*: {input: 3, cachedInput: 0.3, output: 15, maxOutput: 64_000, reasons: true}
        gemini-2.5-flash: {input: 0.3, cachedInput: 0.03, output: 2.5, maxOutput: 65_536, reasons: true}
        gpt-4.1: {input: 2, cachedInput: 0.5, output: 8, maxOutput: 32_768}
        claude-haiku-4-5: {input: 1, cachedInput: 0.1, output: 5, maxOutput: 64_000}
        gemini-2.5-flash-lite: {input: 0.1, cachedInput: 0.01, output: 0.4, maxOutput: 65_536}
        text-embedding-3-small: {input: 0.02}
`

// answer is the model's response to everything.
var answer = strings.TrimSpace(strings.Repeat(`A lighthouse keeper's work began well before dusk. The lamp had to be `+
	`filled, the wick trimmed, and every pane of glass wiped clean of salt, because even a thin film would shorten the `+
	`reach of the beam. Through the night, he climbed the stairs every two hours to wind the clockwork that turned the lens.`+
	"\n\n"+`"It isn't lonely," one of them wrote in 1893, "but it is very regular." Supplies arrived by boat when the `+
	`weather allowed, and the inspector usually came with them, unannounced, to examine the logbook and the brass. `, 6))

// longPrompt is about 70 KB of English.
var longPrompt = strings.Repeat(`The committee met on Tuesday to discuss the new harbor. Several members asked whether `+
	`the old pier could be repaired instead, and the engineer explained why it couldn't: the timber has rotted below the `+
	`waterline, and replacing it would cost nearly as much as starting again. Please summarize these minutes.`+"\n", 230)

// user is what a client is told: a base URL and a key.
type user struct{ url, key string }

// question is a request. receive is called with each piece of the answer.
type question struct {
	model, prompt string
	receive       func(text string)
}

// operation is a way to generate text with an SDK.
type operation struct {
	name string
	// reasoning and direct are a model that reasons and one that doesn't.
	reasoning, direct string
	ask, stream       func(context.Context, user, question) error
}

var operations = []operation{
	{"chat", "gpt-5", "gpt-4.1", askChat, streamChat},
	{"responses", "gpt-5", "gpt-4.1", askResponses, streamResponses},
	{"messages", "claude-sonnet-4-5-20250929", "claude-haiku-4-5", askMessages, streamMessages},
	{"gemini", "gemini-2.5-flash", "gemini-2.5-flash-lite", askGemini, streamGemini},
}

// gateway is a node that serves a file to one consumer.
type gateway struct {
	user
	t        *testing.T
	admin    *api.Client
	provider *provider
	log      accessLog
	// charged and tally are the totals that settle saw last.
	charged, tally uint64
}

func start(t *testing.T, file string) *gateway {
	t.Helper()
	g := &gateway{t: t, provider: startProvider(t)}
	c := nodetest.Start(t, 1, func(c *nodetest.Config) { c.ClusterKey, c.AccessLogTo = clusterKey, &g.log })
	c.Raised()
	trust, err := node.AdminTrust("", clusterKey)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: trust}
	t.Cleanup(transport.CloseIdleConnections)
	g.admin = &api.Client{URL: c.Nodes[0].AdminURL(), HTTP: &http.Client{Transport: transport}}
	for name, value := range map[string]string{"openai": openAIKey, "anthropic": anthropicKey, "gemini": geminiKey} {
		if _, err := g.admin.PutSecret(t.Context(), name, api.SecretChange{Value: value, APIs: []string{"ai"}}); err != nil {
			t.Fatal(err)
		}
	}
	c.Deploy(strings.ReplaceAll(file, "PROVIDER", g.provider.URL))
	if err := g.admin.Call(t.Context(), http.MethodPut, api.ConsumerPath("ai", "ada"), struct{}{}, nil); err != nil {
		t.Fatal(err)
	}
	var key api.NewKey
	if err := g.admin.Call(t.Context(), http.MethodPost, api.KeysPath("ai", "ada"), nil, &key); err != nil {
		t.Fatal(err)
	}
	g.user = user{url: fmt.Sprintf("http://%s/ai", c.Nodes[0].ProxyAddr()), key: key.Key}
	return g
}

// settle waits until all requests are settled, and returns what they have cost since the last call according to the
// gateway and to the provider.
func (g *gateway) settle() (charged, cost uint64) {
	g.t.Helper()
	charged, cost = g.charged, g.tally
	poll.Until(g.t, "all requests are settled", func() error {
		response, err := g.admin.Do(g.t.Context(), api.Request{Method: http.MethodGet, Path: api.QuotaPath("ai"), Query: url.Values{"caller": {"ada"}}})
		if err != nil {
			g.t.Fatal(err)
		}
		var q api.Quota
		if err := json.Unmarshal(response.Body, &q); err != nil || len(q.Conditions) != 1 {
			g.t.Fatalf("%s: %v", response.Body, err)
		}
		limit := q.Conditions[0]
		_, tally, idle := g.provider.books()
		g.charged, g.tally = limit.Used, tally
		return poll.That(idle && limit.Leased == 0 && limit.Reserved == 0, idle, limit)
	})
	return g.charged - charged, g.tally - cost
}

// checkExact checks that the latest requests were charged exactly what the provider has billed.
func (g *gateway) checkExact(what string) {
	g.t.Helper()
	if charged, cost := g.settle(); charged != cost || cost == 0 {
		g.t.Errorf("%s: charged %d units, but it cost %d", what, charged, cost)
	}
}

func (g *gateway) checkFree(what string) {
	g.t.Helper()
	if charged, _ := g.settle(); charged != 0 {
		g.t.Errorf("%s: charged %d units", what, charged)
	}
}
