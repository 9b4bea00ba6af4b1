package llm

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/openai/openai-go/v3/option"
)

func TestHeaderCannotChooseTheServiceTier(t *testing.T) {
	t.Parallel()
	g := start(t, searchFile("$1", openAIStub(t, func(w http.ResponseWriter, r *http.Request) {
		if tier := r.Header.Get("X-Ms-Service-Tier"); tier != "" {
			t.Errorf("the provider was asked for the tier %s", tier)
		}
		respondAfterSearches(w, r)
	})))
	if _, err := g.openAI().Responses.New(t.Context(), searchParams(), option.WithHeader("x-ms-service-tier", "priority")); err != nil {
		t.Fatal(describe(err))
	}
}

func TestRateLimitedSearchFailsOverWithoutABackoff(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int64
	busy := openAIStub(t, func(w http.ResponseWriter, _ *http.Request) {
		attempts.Add(1)
		w.Header().Set("Retry-After", "300")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	g := start(t, searchFile("$1", busy, openAIStub(t, respondAfterSearches)))
	for i, step := range []struct {
		searches bool
		attempts int64
	}{{true, 1}, {false, 2}, {true, 2}} { // only the second request starts a backoff
		params := searchParams()
		if !step.searches {
			params.Tools = nil
		}
		if _, err := g.openAI().Responses.New(t.Context(), params, option.WithMaxRetries(0)); err != nil {
			t.Fatal(describe(err))
		}
		if got := attempts.Load(); got != step.attempts {
			t.Errorf("after request %d, the first provider has had %d attempts, want %d", i+1, got, step.attempts)
		}
	}
}
