package llm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/anthropics/anthropic-sdk-go/v2"
	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/responses"
	"google.golang.org/genai"
)

// describe returns the status, type and message that an SDK has parsed from an error response.
func describe(err error) string {
	if e, ok := errors.AsType[*openai.Error](err); ok {
		return fmt.Sprintf("%d %s: %s", e.StatusCode, e.Type, e.Message)
	}
	if e, ok := errors.AsType[*anthropic.Error](err); ok {
		var body anthropic.ErrorResponse
		_ = body.UnmarshalJSON([]byte(e.RawJSON())) // another shape leaves the message empty
		return fmt.Sprintf("%d %s: %s", e.StatusCode, e.Type(), body.Error.Message)
	}
	if e, ok := errors.AsType[genai.APIError](err); ok {
		return fmt.Sprintf("%d %s: %s", e.Code, e.Status, e.Message)
	}
	return fmt.Sprint(err)
}

// checkError checks that an SDK has understood an error response, whose message must contain a reason.
func checkError(t *testing.T, err error, status int, reason string) {
	t.Helper()
	head, message, _ := strings.Cut(describe(err), ": ")
	code, kind, _ := strings.Cut(head, " ")
	if code != fmt.Sprint(status) || kind == "" || strings.Contains(kind, " ") || !strings.Contains(message, reason) {
		t.Errorf("got %s, want %d with %q", describe(err), status, reason)
	}
}

func TestEverySDKShowsTheReason(t *testing.T) {
	t.Parallel()
	g, ctx := start(t, strings.Replace(file, "$50/", "$0.01/", 1)), t.Context()
	for _, op := range operations {
		q := question{op.reasoning, "Hi", func(string) {}}
		checkError(t, op.ask(ctx, user{g.url, "wrong"}, q), 401, "key")
		checkError(t, op.ask(ctx, g.user, q), 429, "$0.01")
		checkError(t, op.stream(ctx, g.user, q), 429, "$0.01")
		q.model = op.direct + "-unpriced"
		checkError(t, op.ask(ctx, g.user, q), 404, q.model)
	}

	_, err := g.openAI().Responses.New(ctx, responses.ResponseNewParams{Model: "gpt-5", Background: openai.Bool(true)})
	checkError(t, err, 400, "background")
	params := messageParams(question{model: "claude-haiku-4-5", prompt: "Hi"})
	params.InferenceGeo = anthropic.String("us")
	_, err = g.anthropic().Messages.New(ctx, params)
	checkError(t, err, 400, "inference_geo")
	_, err = g.gemini(ctx).GenerateContent(ctx, "gemini-2.5-flash", genai.Text("Hi"), &genai.GenerateContentConfig{CachedContent: "cachedContents/a"})
	checkError(t, err, 400, "cachedContent")

	_, err = g.openAI().Responses.Get(ctx, "resp_1", responses.ResponseGetParams{})
	checkError(t, err, 404, "")
	_, err = g.anthropic().Messages.Batches.List(ctx, anthropic.MessageBatchListParams{})
	checkError(t, err, 404, "")
	_, err = g.gemini(ctx).EmbedContent(ctx, "gemini-2.5-flash", genai.Text("Hi"), nil)
	checkError(t, err, 404, "")

	if requests, _, _ := g.provider.books(); requests > 0 {
		t.Errorf("the provider received %d requests", requests)
	}
	g.checkFree("rejections")
}
