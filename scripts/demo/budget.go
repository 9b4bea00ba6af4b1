package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	agents = 50
	// budget is the key's budget in millionths of a dollar, and budgetFlag is the same amount on the command line.
	budget     = 5_000_000
	budgetFlag = "5usd"
	// leastSpent is how much of the budget the agents must be able to use.
	leastSpent = budget * 3 / 4
	// The model's prices are in dollars per million tokens, which equals millionths of a dollar per token.
	inputPrice, outputPrice = 2, 10
	maxTokens               = 1000
)

const budgetConfig = `apis:
  ai:
    auth: apiKey
    llm:
      providers: {type: openai, url: %q, key: demo}
      prices:
        demo: {input: %d, output: %d, maxOutput: 8000}
`

// runBudget lets agents spend one key's budget on three nodes, and kills the leader halfway through.
func runBudget(ctx context.Context, program string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "tollgate-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	p := &provider{crash: newCrash()}
	backend := httptest.NewServer(p)
	defer backend.Close()
	members, err := startCluster(ctx, program, dir)
	defer killAll(members)
	if err != nil {
		return err
	}
	if err := deploy(ctx, members, fmt.Appendf(nil, budgetConfig, backend.URL+"/v1", inputPrice, outputPrice)); err != nil {
		return err
	}
	key, err := addKey(ctx, program, members[0])
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "\nStarting %d agents that stream from a stand-in LLM provider, and share one key with --budget %s.\n",
		agents, budgetFlag)
	t := &team{key: key, members: members, provider: p}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i := range agents {
		wg.Go(func() { t.work(ctx, i) })
	}
	leader, err := p.killLeader(ctx, members)
	if err != nil {
		return fmt.Errorf("after spending %s: %w", dollars(p.tally.Load()), err)
	}
	fmt.Fprintf(out, "Killed the leader, %s, with SIGKILL after %s.\n", leader.id, dollars(p.tally.Load()))
	wg.Wait()
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("the agents did not finish, after spending %s: %w", dollars(p.tally.Load()), err)
	}
	return bill{p.tally.Load(), p.requests.Load(), t.stopped.Load(), t.failed.Load()}.report(out)
}

// addKey creates a consumer and its key with the commands that an operator would type.
func addKey(ctx context.Context, program string, m *member) (key string, err error) {
	commands := [][]string{
		{"consumers", "put", "ai", "team"},
		{"keys", "add", "ai", "team", "--budget", budgetFlag, "--json"},
	}
	// The user's settings are meant for another cluster.
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "TOLLGATE_") })

	var stdout []byte
	for _, args := range commands {
		var stderr bytes.Buffer
		cmd := exec.CommandContext(ctx, program, append(args, "--admin-url", m.admin.URL)...)
		cmd.Env = env
		cmd.Stderr = &stderr
		if stdout, err = cmd.Output(); err != nil {
			return "", fmt.Errorf("tollgate %s: %w: %s", strings.Join(args, " "), err, &stderr)
		}
	}

	var added api.NewKey
	err = json.Unmarshal(stdout, &added)
	return added.Key, err
}

// provider stands in for an LLM provider with OpenAI's format. It keeps its own tally, so that the result does not depend on
// what the gateway reports.
type provider struct {
	*crash
	// tally is in millionths of a dollar.
	tally, requests atomic.Int64
}

const (
	// A response arrives in several chunks, so that many streams are open when the leader dies.
	chunks        = 10
	chunkInterval = 20 * time.Millisecond
	bytesPerToken = 4
)

// ServeHTTP streams a response of random length. It bills all of it at once, even if the stream is cut later.
func (p *provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request struct {
		MaxTokens int64 `json:"max_completion_tokens"`
		Messages  []struct{ Content string }
		Options   struct {
			IncludeUsage bool `json:"include_usage"`
		} `json:"stream_options"`
	}
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil || len(request.Messages) != 1 || request.MaxTokens < 2 {
		http.Error(w, "the request needs one message and max_completion_tokens", http.StatusBadRequest)
		return
	}
	input, output := int64(len(request.Messages[0].Content)/bytesPerToken), request.MaxTokens-rand.Int64N(request.MaxTokens/2)
	p.requests.Add(1)
	p.advance(p.tally.Add(input*inputPrice+output*outputPrice), budget)

	w.Header().Set("Content-Type", "text/event-stream")
	for range chunks {
		fmt.Fprintf(w, "data: {\"choices\":[{\"index\":0,\"delta\":{\"content\":%q}}]}\n\n",
			strings.Repeat("and ", int(output/chunks)))
		_ = http.NewResponseController(w).Flush() // the bill stands even if the gateway has died
		time.Sleep(chunkInterval)
	}
	fmt.Fprint(w, "data: {\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n")
	if request.Options.IncludeUsage {
		fmt.Fprintf(w, "data: "+
			"{\"choices\":[],\"usage\":{\"prompt_tokens\":%d,\"completion_tokens\":%d,\"total_tokens\":%d}}\n\n",
			input, output, input+output)
	}
	fmt.Fprint(w, "data: [DONE]\n\n")
}

// team holds what the agents share.
type team struct {
	key      string
	members  []*member
	provider *provider
	// stopped counts the agents that were told not to retry.
	stopped, failed atomic.Int64
}

// work runs one agent until the gateway tells it not to retry, or until twice the budget has been spent. Like a load
// balancer, it moves to the next node after a failure.
func (t *team) work(ctx context.Context, next int) {
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	for t.provider.tally.Load() < 2*budget && ctx.Err() == nil {
		switch t.complete(ctx, client, t.members[next%nodes].url) {
		case completed:
		case outOfBudget:
			t.stopped.Add(1)
			return
		case failed:
			t.failed.Add(1)
			next++
			fallthrough
		case blocked:
			time.Sleep(backoff)
		}
	}
}

// completion is the outcome of an agent's request.
type completion int

const (
	completed completion = iota
	// blocked means that other requests have reserved the rest of the budget for now.
	blocked
	outOfBudget
	failed
)

var prompt = fmt.Sprintf(`{"model":"demo","stream":true,"max_completion_tokens":%d,"messages":[{"role":"user","content":%q}]}`,
	maxTokens, strings.Repeat("Keep going. ", 150))

func (t *team) complete(ctx context.Context, client *http.Client, gateway string) completion {
	rq, err := http.NewRequestWithContext(ctx, http.MethodPost, gateway+"/ai/v1/chat/completions", strings.NewReader(prompt))
	if err != nil {
		return failed
	}
	rq.Header.Set("Authorization", "Bearer "+t.key)
	rq.Header.Set("Content-Type", "application/json")

	resp, err := client.Do(rq)
	if err != nil {
		return failed
	}
	defer resp.Body.Close()

	_, err = io.Copy(io.Discard, resp.Body)
	switch status := resp.StatusCode; {
	case status == http.StatusOK && err == nil:
		return completed
	case status != http.StatusTooManyRequests && status != http.StatusPaymentRequired:
		return failed
	case resp.Header.Get("X-Should-Retry") == "false":
		return outOfBudget
	}
	return blocked
}

// bill is the outcome of a budget run. spent is the provider's tally.
type bill struct{ spent, requests, stopped, failed int64 }

// report prints the bill. It returns an error if the budget was exceeded, or if too little of it could be used.
func (b bill) report(out io.Writer) error {
	fmt.Fprintf(out, "\n  budget   %7s\n", dollars(budget))
	fmt.Fprintf(out, "  spent    %7s  by the provider's own tally, in %d requests\n", dollars(b.spent), b.requests)
	fmt.Fprintf(out, "  unused   %7s  was held by the dead leader, or is too little for another request\n",
		dollars(max(0, budget-b.spent)))
	fmt.Fprintf(out, "  stopped  %7d  agents were told that the budget is used up\n", b.stopped)
	fmt.Fprintf(out, "  failed   %7d  requests hit the dead node or the election\n\n", b.failed)
	switch {
	case b.spent > budget:
		return fmt.Errorf("the provider billed %s, which is over the budget", dollars(b.spent))
	case b.spent < leastSpent:
		return fmt.Errorf("the agents were stopped too early: they could only spend %s", dollars(b.spent))
	}
	fmt.Fprintln(out, "OK: the provider's bill stayed within the budget.")
	return nil
}

// dollars formats millionths of a dollar.
func dollars(units int64) string { return fmt.Sprintf("$%.4f", float64(units)/1e6) }
