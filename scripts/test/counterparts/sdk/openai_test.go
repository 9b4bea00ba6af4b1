// Package sdk calls APIs behind the gateway with real client libraries.
package sdk

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/option"

	"github.com/tollgate/tollgate/node/nodetest"
)

// completion is a model's response.
const completion = `{"id":"1","object":"chat.completion","created":1,"model":"m","choices":[
	{"index":0,"finish_reason":"stop","message":{"role":"assistant","content":"Hello"}}]}`

// chat returns an API that admits one request per the given number of seconds.
func chat(key, backend, plugins string, seconds int) string {
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Chat","version":"1"},"basePath":"/%s",
		"paths":{"/v1/chat/completions":{"post":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":%d}]}%s}}}`, key, backend, seconds, plugins)
}

// TestOpenAI checks that with its default options, the library waits out the window and succeeds if an
// exhausted quota returns 429. With 403, the caller gets the error.
func TestOpenAI(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, completion)
	}))
	defer backend.Close()
	c := nodetest.Start(t, 1)
	c.Deploy(chat("retries", backend.URL, `,"ERRORS":{"statuses":{"20004":429}}`, 2))
	c.Deploy(chat("fails", backend.URL, "", 3600))

	ask := func(key string) error {
		client := openai.NewClient(option.WithBaseURL("http://"+c.Nodes[0].ProxyAddr()+"/"+key+"/v1/"), option.WithAPIKey("k"))
		response, err := client.Chat.Completions.New(t.Context(), openai.ChatCompletionNewParams{
			Model: "m", Messages: []openai.ChatCompletionMessageParamUnion{openai.UserMessage("Hi")},
		})
		if err == nil && response.Choices[0].Message.Content != "Hello" {
			t.Errorf("%s: %s", key, response.RawJSON())
		}
		return err
	}
	begin := time.Now()
	for i := range 2 {
		if err := ask("retries"); err != nil {
			t.Errorf("request %d with 429: %v", i+1, err)
		}
	}
	if took := time.Since(begin); took < time.Second {
		t.Errorf("two requests took %v: the quota admits one in 2 s", took)
	}
	if err := ask("fails"); err != nil {
		t.Error(err)
	}
	var refused *openai.Error
	if err := ask("fails"); !errors.As(err, &refused) || refused.StatusCode != http.StatusForbidden {
		t.Errorf("with 403: %v", err)
	}
}
