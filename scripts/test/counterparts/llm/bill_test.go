package llm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/anthropics/anthropic-sdk-go/v2"
	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/responses"
	"google.golang.org/genai"
)

func TestChargesEqualTheProvidersBill(t *testing.T) {
	t.Parallel()
	for _, op := range operations {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			g := start(t, file)
			cached := usage{cached: 9001, reasoning: 777}
			if op.name == "messages" {
				cached.written, cached.written1h = 1203, 2051
			}
			for _, extra := range []usage{{}, cached} {
				g.provider.follow(script{extra: extra})
				for how, ask := range map[string]func(context.Context, user, question) error{"plain": op.ask, "streamed": op.stream} {
					var got string
					if err := ask(t.Context(), g.user, question{op.reasoning, longPrompt, func(s string) { got += s }}); err != nil || got != answer {
						t.Fatalf("%s: got %.100q, %v", how, got, describe(err))
					}
					g.checkExact(fmt.Sprintf("%s with %+v", how, extra))
				}
			}
		})
	}
}

func TestEmbeddings(t *testing.T) {
	t.Parallel()
	g := start(t, file)
	for _, prompt := range []string{"Less than one unit", longPrompt} {
		embeddings, err := g.openAI().Embeddings.New(t.Context(), openai.EmbeddingNewParams{
			Model: "text-embedding-3-small", Input: openai.EmbeddingNewParamsInputUnion{OfString: openai.String(prompt)},
		})
		if err != nil || len(embeddings.Data) != 1 {
			t.Fatal(embeddings, describe(err))
		}
		g.checkExact("embeddings")
	}
}

func TestCountingTokensIsFree(t *testing.T) {
	t.Parallel()
	g, ctx := start(t, file), t.Context()
	a, errA := g.openAI().Responses.InputTokens.Count(ctx, responses.InputTokenCountParams{
		Model: openai.String("gpt-5"), Input: responses.InputTokenCountParamsInputUnion{OfString: openai.String("Hi")},
	})
	b, errB := g.anthropic().Messages.CountTokens(ctx, anthropic.MessageCountTokensParams{
		Model: "claude-haiku-4-5", Messages: messageParams(question{prompt: "Hi"}).Messages,
	})
	c, errC := g.gemini(ctx).CountTokens(ctx, "gemini-2.5-flash", genai.Text("Hi"), nil)
	if err := errors.Join(errA, errB, errC); err != nil {
		t.Fatal(describe(err))
	}
	if a.InputTokens != 8 || b.InputTokens != 8 || c.TotalTokens != 8 {
		t.Errorf("counted %d, %d and %d tokens", a.InputTokens, b.InputTokens, c.TotalTokens)
	}
	g.checkFree("counting")
}

func TestEverySDKListsThePricedModels(t *testing.T) {
	t.Parallel()
	g, ctx := start(t, file), t.Context()
	a, errA := g.openAI().Models.List(ctx)
	b, errB := g.anthropic().Models.List(ctx, anthropic.ModelListParams{})
	c, errC := g.gemini(ctx).List(ctx, nil)
	if err := errors.Join(errA, errB, errC); err != nil {
		t.Fatal(describe(err))
	}
	if !slices.ContainsFunc(a.Data, func(m openai.Model) bool { return m.ID == "gpt-5" }) {
		t.Errorf("OpenAI: %s", a.RawJSON())
	}
	if !slices.ContainsFunc(b.Data, func(m anthropic.ModelInfo) bool { return m.ID == "claude-haiku-4-5" }) {
		t.Errorf("Anthropic: %s", b.RawJSON())
	}
	if !slices.ContainsFunc(c.Items, func(m *genai.Model) bool { return m.Name == "models/gemini-2.5-flash" }) {
		t.Errorf("Gemini: %+v", c.Items)
	}
	if requests, _, _ := g.provider.books(); requests > 0 {
		t.Errorf("the provider received %d requests", requests)
	}
	g.checkFree("listing")
}

// leave starts a stream that pauses after some tokens, and hangs up once they have arrived. Closing the result
// lets the provider continue.
func (g *gateway) leave(op operation, model, prompt string, tokens int) (resume chan struct{}) {
	g.t.Helper()
	resume = make(chan struct{})
	g.provider.follow(script{resume: resume, pauseAfter: tokens})
	ctx, cancel := context.WithCancel(g.t.Context())
	defer cancel()
	missing := len(strings.Join(tokenize(answer)[:tokens], ""))
	err := op.stream(ctx, g.user, question{model, prompt, func(text string) {
		missing -= len(text)
		if missing == 0 {
			cancel()
		}
	}})
	if missing != 0 || !errors.Is(err, context.Canceled) {
		g.t.Fatalf("%d bytes are missing: %v", missing, describe(err))
	}
	return resume
}

// The true cost comes from a real tokenizer, and the provider never gets to report it.
func TestInterruptedStreamsAreChargedWithin30Percent(t *testing.T) {
	t.Parallel()
	for _, op := range operations {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			g := start(t, file)
			for _, prompt := range []string{"Tell me about the daily work in a lighthouse.", longPrompt} {
				for _, tokens := range []int{1, len(tokenize(answer))} {
					g.leave(op, op.direct, prompt, tokens)
					charged, cost := g.settle()
					deviation := float64(charged)/float64(cost) - 1
					t.Logf("%d bytes in, %d tokens out: charged %d for %d units (%+.0f%%)", len(prompt), tokens, charged, cost, 100*deviation)
					if !(math.Abs(deviation) <= 0.3) {
						t.Error("that is more than 30% off")
					}
				}
			}
		})
	}
}

func TestGatewayReadsOnForTheUsage(t *testing.T) {
	t.Parallel()
	for _, op := range operations {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			g := start(t, file)
			close(g.leave(op, op.direct, "Hi", len(tokenize(answer))))
			g.checkExact("usage that follows at once")

			resume := g.leave(op, op.reasoning, "Hi", 1)
			time.AfterFunc(3*time.Second, func() { close(resume) }) // later than it would wait for other models
			g.checkExact("a model that reasons")
		})
	}
}

func TestFailuresBeforeAnyOutputAreFree(t *testing.T) {
	t.Parallel()
	for _, op := range operations {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			g := start(t, file)
			for _, s := range []script{{fail: true}, {drop: true}} {
				g.provider.follow(s)
				err := op.stream(t.Context(), g.user, question{op.reasoning, longPrompt, func(string) {}})
				if err == nil || s.fail && !strings.Contains(err.Error(), "Overloaded") {
					t.Errorf("%+v: got %v", s, describe(err))
				}
				g.checkFree(fmt.Sprintf("%+v", s))
			}
		})
	}
}
