package sdk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/option"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	budget  = 1_000_000
	streams = 50
	// mostTokens is each request's token limit.
	mostTokens = 8000
)

// errSpent means that the budget is exhausted.
var errSpent = errors.New("the budget is used up")

// metered returns an API whose requests cost their request and response tokens. Each customer has an API key
// and a budget, and the gateway holds the provider's key.
func metered(key, backend, settle string) string {
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Chat","version":"1"},"basePath":"/%s","paths":{"/**":{"post":{"x-toastcloud-apigw":{"plugins":{
		"HEADER":{"requestHeaders":{"Authorization":"Bearer provider","X-Api-Key":"provider"}},
		"USAGE_COST":{"units":100000,"unitsFrom":["/max_tokens"],"unitsPerByte":1,"maxUnits":200000,%s}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[
		{"maxUsageQuota":200000,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer","plans":{"team":%d}}]}}}}`,
		key, settle, backend, budget)
}

// TestBudget checks that parallel streams on three nodes never exceed the budget, and that the quota ends up
// exactly equal to the total token usage.
func TestBudget(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	for _, tc := range []struct {
		name, settle string
		format       format
		ask          func(ctx context.Context, url, key string) error
	}{
		{"openai", `"settleFrom":[{"at":["/usage/prompt_tokens"]},{"at":["/usage/completion_tokens"]}]`, openAI,
			func(ctx context.Context, url, key string) error { return askOpenAI(ctx, url, key, true) }},
		{"included", `"includeUsage":true,"settleFrom":[{"at":["/usage/total_tokens"]}]`, openAI,
			func(ctx context.Context, url, key string) error { return askOpenAI(ctx, url, key, false) }},
		{"anthropic", `"settleFrom":[{"at":["/usage/input_tokens","/message/usage/input_tokens"]},{"at":["/usage/output_tokens","/message/usage/output_tokens"]}]`, anthropic, askPlainly},
	} {
		t.Run(tc.name, func(t *testing.T) {
			m := &model{t: t, budget: budget, format: tc.format}
			backend := httptest.NewServer(m)
			defer backend.Close()
			c.Deploy(metered(tc.name, backend.URL, tc.settle))
			admin := api.Client{URL: c.Nodes[0].AdminURL(), HTTP: http.DefaultClient}
			key := customer(t, &admin, tc.name)
			var all sync.WaitGroup
			for i := range streams {
				base := "http://" + c.Nodes[i%3].ProxyAddr() + "/" + tc.name + "/v1/"
				all.Go(func() {
					for {
						if err := tc.ask(t.Context(), base, key); err != nil {
							if err != errSpent {
								t.Error(err)
							}
							return
						}
					}
				})
			}
			all.Wait()
			if least := budget - streams*(mostTokens+1000); m.used < least {
				t.Errorf("the requests were rejected with %d tokens used", m.used)
			}
			used := uint64(0)
			poll.Until(t, "nothing is under way", func() error {
				a, err := admin.Do(t.Context(), api.Request{Method: http.MethodGet, Path: api.QuotaPath(tc.name), Query: url.Values{"caller": {"acme"}}})
				if err != nil {
					t.Fatal(err)
				}
				var q api.Quota
				if err := json.Unmarshal(a.Body, &q); err != nil || len(q.Conditions) != 1 {
					t.Fatalf("%s: %v", a.Body, err)
				}
				used = q.Conditions[0].Used
				return poll.That(q.Conditions[0].Leased == 0 && q.Conditions[0].Reserved == 0, q)
			})
			if used != uint64(m.used) {
				t.Errorf("the quota has %d units used, and the responses cost %d tokens", used, m.used)
			}
			t.Logf("%d requests, %d of %d tokens", m.calls, used, budget)
		})
	}
}

// customer makes a consumer with the larger plan, and returns its key.
func customer(t *testing.T, admin *api.Client, domain string) string {
	t.Helper()
	var made api.Consumer
	if err := admin.Call(t.Context(), http.MethodPut, api.ConsumerPath(domain, "acme"), map[string]string{"plan": "team"}, &made); err != nil {
		t.Fatal(err)
	}
	var key api.NewKey
	if err := admin.Call(t.Context(), http.MethodPost, api.KeysPath(domain, "acme"), nil, &key); err != nil {
		t.Fatal(err)
	}
	return key.Key
}

// askOpenAI streams a response with OpenAI's library, optionally requesting the usage.
func askOpenAI(ctx context.Context, url, key string, forUsage bool) error {
	client := openai.NewClient(option.WithBaseURL(url), option.WithAPIKey("unused"), option.WithHeader("X-Api-Key", key), option.WithMaxRetries(0))
	params := openai.ChatCompletionNewParams{
		Model: "m", MaxTokens: openai.Int(mostTokens), Messages: []openai.ChatCompletionMessageParamUnion{openai.UserMessage("Hi")},
	}
	if forUsage {
		params.StreamOptions.IncludeUsage = openai.Bool(true)
	}
	stream := client.Chat.Completions.NewStreaming(ctx, params)
	defer stream.Close()
	words, usages := 0, 0
	for stream.Next() {
		if len(stream.Current().Choices) > 0 {
			words++
		} else {
			usages++
		}
	}
	var refused *openai.Error
	switch err := stream.Err(); {
	case errors.As(err, &refused) && refused.StatusCode == http.StatusForbidden:
		return errSpent
	case err != nil:
		return err
	case words != 20 || forUsage != (usages == 1):
		return fmt.Errorf("the answer has %d words, want 20, and %d events with the usage", words, usages)
	}
	return nil
}

// askPlainly reads a stream with a plain HTTP client.
func askPlainly(ctx context.Context, url, key string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"messages", strings.NewReader(fmt.Sprintf(`{"stream":true,"max_tokens":%d,"messages":[]}`, mostTokens)))
	if err != nil {
		return err
	}
	r.Header.Set("X-Api-Key", key) // as Anthropic's libraries do
	a, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer a.Body.Close()
	text, err := io.ReadAll(a.Body)
	switch {
	case a.StatusCode == http.StatusForbidden:
		return errSpent
	case err != nil:
		return err
	case strings.Count(string(text), "text_delta") != 20 || !strings.Contains(string(text), "message_stop"):
		return fmt.Errorf("the answer is %d: %q", a.StatusCode, text)
	}
	return nil
}
