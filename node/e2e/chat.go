package e2e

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
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// ChatProvider speaks Chat Completions, and reports 100 input and 50 output tokens. The request's user field lists its steps:
// "text" streams 40 bytes, "hold" waits for the test to send to Release, "pause" for longer than the gateway reads on, and "break"
// aborts the response. "fail" begins an HTTP 400, and "busy" sends an HTTP 429.
type ChatProvider struct {
	*httptest.Server
	Release chan struct{}
	holding atomic.Int64
}

func (p *ChatProvider) serve(w http.ResponseWriter, r *http.Request) {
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
		release := p.Release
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

// API returns a native file with the API ai, given its further keys, those of llm, and the providers before this one.
func (p *ChatProvider) API(keys, llmKeys, before string) string {
	return `{"apis":{"ai":{"auth":"apiKey",` + keys + `"llm":{` + llmKeys +
		`"providers":[` + before + `{"name":"main","type":"openai","url":"` + p.URL + `/v1"}],
		"prices":{"embed":{"input":1},"plain*":{"input":1,"output":10,"maxOutput":1000},"thinker":{"input":1,"output":10,"maxOutput":1000,"reasons":true}}}}}}`
}

// AwaitHeld waits until the provider holds this many requests.
func (p *ChatProvider) AwaitHeld(t *testing.T, requests int64) {
	t.Helper()
	poll.Until(t, fmt.Sprint("the provider to hold ", requests, " requests"), func() error {
		return poll.Equal(p.holding.Load(), requests)
	})
}

// NewChatProvider starts a provider that runs until the test ends.
func NewChatProvider(t *testing.T) *ChatProvider {
	p := &ChatProvider{Release: make(chan struct{})}
	p.Server = httptest.NewServer(http.HandlerFunc(p.serve))
	t.Cleanup(p.Close)
	return p
}

// ChatCost is the price of a ChatProvider's response under the prices of ChatProvider.API.
const ChatCost = 100*1 + 50*10

// ChatEstimate is the charge for a chat that is interrupted after one step of text.
const ChatEstimate = 93*1 + 9*10

// Chat is a request with 400 bytes of text, which reserves a little more than a cent unless it has a token limit.
type Chat struct {
	Model, Steps, Fields string
	Stream               bool
}

// Body returns the request's JSON body.
func (c Chat) Body() string {
	return fmt.Sprintf(`{"model":%q,"user":%q,"stream":%t,%s"messages":[{"role":"user","content":%q}]}`,
		c.Model, c.Steps, c.Stream, c.Fields, strings.Repeat("word ", 80))
}

// Reservation returns the amount that the request reserves if it has no token limit.
func (c Chat) Reservation() uint64 { return uint64(len(c.Body())) + 1000*10 }

// Request returns the HTTP request for the API ai on a node.
func (c Chat) Request(ctx context.Context, n *nodetest.Node, key string) *http.Request {
	url := "http://" + n.ProxyAddr() + "/ai/v1/chat/completions"
	req, _ := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(c.Body()))
	req.Header.Set("Authorization", "Bearer "+key)
	return req
}

// Want sends the request, and checks the response's status and that its body contains a string.
func (c Chat) Want(t *testing.T, n *nodetest.Node, key string, status int, text string) Response {
	t.Helper()
	r, err := Send(Client, c.Request(t.Context(), n, key))
	if err != nil || r.Status != status || !strings.Contains(r.Body, text) {
		t.Errorf("got %v, %v; want %d with %q", r, err, status, text)
	}
	return r
}

// Begin sends the request, and returns once the provider holds it and any text before that has arrived.
func (c Chat) Begin(t *testing.T, p *ChatProvider, n *nodetest.Node, key string) (hangUp func()) {
	t.Helper()

	ctx, cancel := context.WithCancel(t.Context())
	begun := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		resp, err := Client.Do(c.Request(ctx, n, key))
		if err == nil {
			defer resp.Body.Close()
			_, _ = bufio.NewReader(resp.Body).ReadString('\n')
		}
		close(begun)
		<-ctx.Done()
	})

	if strings.HasPrefix(c.Steps, "text") {
		<-begun
	}
	p.AwaitHeld(t, 1)

	return func() {
		cancel()
		wg.Wait()
	}
}
