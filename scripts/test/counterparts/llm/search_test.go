package llm

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/openai/openai-go/v3/responses"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// openAIStub starts a server that stands in for OpenAI, and returns its entry for llm.providers.
func openAIStub(t *testing.T, serve http.HandlerFunc) string {
	server := httptest.NewServer(serve)
	t.Cleanup(server.Close)
	return fmt.Sprintf("{type: openai, url: %q}", server.URL)
}

// searchFile returns a file that allows and prices web searches, in which a request that offers them reserves $0.102.
func searchFile(limit string, providers ...string) string {
	return `
apis:
  ai:
    auth: apiKey
    limits: ` + limit + `/month by consumer
    llm:
      providers: [` + strings.Join(providers, ", ") + `]
      allow: web_search
      prices:
        gpt-5: {input: 1, output: 10, webSearch: 10, maxInput: 1000, maxOutput: 100}
`
}

func searchParams() responses.ResponseNewParams {
	params := responseParams(question{model: "gpt-5", prompt: "Hi"})
	params.Tools = []responses.ToolUnionParam{responses.ToolParamOfWebSearch(responses.WebSearchToolTypeWebSearch)}
	return params
}

// respondAfterSearches reports three searches, 100 input tokens and 50 output tokens.
func respondAfterSearches(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.WriteString(w, `{"tool_usage":{"web_search":{"num_requests":3}},"usage":{"input_tokens":100,"output_tokens":50}}`)
}

// accessLog collects a node's access log.
type accessLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *accessLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *accessLog) contains(s string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), s)
}

func TestWebSearchesCountAgainstTheBudget(t *testing.T) {
	t.Parallel()
	g := start(t, searchFile("$0.12", openAIStub(t, respondAfterSearches)))
	response, err := g.openAI().Responses.New(t.Context(), searchParams())
	if err != nil {
		t.Fatal(describe(err))
	}
	want := response.Usage.InputTokens + 10*response.Usage.OutputTokens + 10_000*response.ToolUsage.WebSearch.NumRequests
	if charged, _ := g.settle(); charged != uint64(want) {
		t.Errorf("charged %d units, want %d", charged, want)
	}
	poll.Until(t, "the log has the searches", func() error {
		return poll.That(g.log.contains(`"webSearches":3,"costDollars":0.0306,`))
	})

	_, err = g.openAI().Responses.New(t.Context(), searchParams())
	checkError(t, err, http.StatusTooManyRequests, "may cost up to $0.102")
}
