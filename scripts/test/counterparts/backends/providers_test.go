package backends

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/option"
	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// tokens is the usage that a modelStub reports for every request.
const tokens = 100

// modelStub serves chat completions. The prompts "break" and "hang" make it fail.
type modelStub struct {
	mu       sync.Mutex
	requests []stubRequest
}

// firstEvents maps a request ID to a context that ends when the client has the stream's first event. A modelStub waits
// for that, so the gateway can't treat the response as complete.
var firstEvents sync.Map

type stubRequest struct {
	header http.Header
	body   []byte
}

func (m *modelStub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	m.mu.Lock()
	m.requests = append(m.requests, stubRequest{r.Header, body})
	m.mu.Unlock()
	usage := fmt.Sprintf(`"usage":{"total_tokens":%d}`, tokens)
	has := func(text string) bool { return bytes.Contains(body, []byte(text)) }
	if has(`"hang"`) {
		<-r.Context().Done()
		return
	}
	if !has(`"stream":true`) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"choices":[{"message":{"content":"Hello"}}],%s}`, usage)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	fmt.Fprint(w, `data: {"choices":[{"delta":{"content":"Hello"}}]}`+"\n\n")
	_ = http.NewResponseController(w).Flush()
	if seen, ok := firstEvents.Load(r.Header.Get("X-Request-Id")); ok {
		<-seen.(context.Context).Done()
	}
	if has(`"break"`) {
		panic(http.ErrAbortHandler)
	}
	if has(`"include_usage":true`) {
		fmt.Fprintf(w, "data: {\"choices\":[],%s}\n\n", usage)
	}
	fmt.Fprint(w, "data: [DONE]\n\n")
}

// take returns the requests since the last call.
func (m *modelStub) take() (requests []stubRequest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	requests, m.requests = m.requests, nil
	return requests
}

// providers is a cluster of three nodes, with nginx between it and two model stubs.
type providers struct {
	*nodetest.Cluster
	admin *api.Client
	a, b  modelStub
	// front is nginx's URL. It logs the requests to its location /limited, which always responds with 429, to limitedLog.
	front, limitedLog, accessLogs string
	// name and key belong to the latest API and its customer.
	name, key string
}

func startProviders(t *testing.T) *providers {
	p := &providers{limitedLog: filepath.Join(t.TempDir(), "limited"), accessLogs: t.TempDir()}
	a, b := httptest.NewServer(&p.a), httptest.NewServer(&p.b)
	t.Cleanup(a.Close)
	t.Cleanup(b.Close)
	p.front = "http://" + nginx(t, "", `log_format nodes '$http_x_node $msec';`, fmt.Sprintf(`
		client_max_body_size 0; client_body_buffer_size 4m; proxy_buffering off; proxy_http_version 1.1;
		location /a/ { proxy_pass %s/; }
		location /b/ { proxy_pass %s/; }
		location /limited/ { access_log %s nodes; add_header Retry-After 5 always; return 429; }`, a.URL, b.URL, p.limitedLog))
	clusterKey := pki.NewKey()
	p.Cluster = nodetest.Start(t, 3, func(c *nodetest.Config) {
		c.ClusterKey, c.AccessLog = clusterKey, filepath.Join(p.accessLogs, c.ID)
	})
	trust, err := node.AdminTrust("", clusterKey)
	if err != nil {
		t.Fatal(err)
	}
	p.admin = &api.Client{URL: p.Nodes[0].AdminURL(), HTTP: &http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}}}
	for _, name := range []string{"a", "b"} {
		poll.Until(t, "all nodes have the secret", func() error {
			saved, err := p.admin.PutSecret(t.Context(), name, api.SecretChange{Value: "sk-" + name, APIs: []string{"*"}})
			return poll.That(err == nil && len(saved.Pending) == 0, err, saved)
		})
	}
	return p
}

// deploy deploys testdata/providers.yaml under a new name, with the given replacements, and adds a customer.
func (p *providers) deploy(t *testing.T, name string, replacements ...string) {
	t.Helper()
	example, err := os.ReadFile("testdata/providers.yaml")
	if err != nil {
		t.Fatal(err)
	}
	replacements = append(replacements, "  llm:", "  "+name+":", "https://a.example", p.front+"/a", "https://b.example", p.front+"/b")
	var file map[string]any
	if err := yaml.Unmarshal([]byte(strings.NewReplacer(replacements...).Replace(string(example))), &file); err != nil {
		t.Fatal(err)
	}
	document, err := json.Marshal(file)
	if err != nil {
		t.Fatal(err)
	}
	p.Deploy(string(document))
	var key api.NewKey
	if err := errors.Join(
		p.admin.Call(t.Context(), http.MethodPut, api.ConsumerPath(name, "acme"), struct{}{}, new(api.Consumer)),
		p.admin.Call(t.Context(), http.MethodPost, api.KeysPath(name, "acme"), nil, &key),
	); err != nil {
		t.Fatal(err)
	}
	p.name, p.key = name, key.Key
	for i := range p.Nodes {
		client := p.client(i)
		poll.Until(t, "the node lists the models", func() error {
			page, err := client.Models.List(t.Context())
			return poll.That(err == nil && len(page.Data) == 2, err, page)
		})
	}
}

// fixedCost makes every request of the example reserve exactly what it costs.
var fixedCost = []string{"{from: [/max_completion_tokens, /max_tokens], default: 4000, perByte: 0.5, max: 200_000}", fmt.Sprint(tokens)}

// client returns a client that never retries, for one of the nodes.
func (p *providers) client(i int, options ...option.RequestOption) openai.Client {
	n := p.Nodes[i%len(p.Nodes)]
	return openai.NewClient(append(options, option.WithBaseURL("http://"+n.ProxyAddr()+"/"+p.name), option.WithAPIKey(p.key),
		option.WithOrganization("org-acme"), option.WithProject("acme"), option.WithHeader("X-Node", n.ID), option.WithMaxRetries(0))...)
}

func complete(t *testing.T, client openai.Client, model, prompt string, streamed bool) (err error) {
	params := openai.ChatCompletionNewParams{Model: model, Messages: []openai.ChatCompletionMessageParamUnion{openai.UserMessage(prompt)}}
	text := ""
	if streamed {
		id := rand.Text()
		first, seen := context.WithTimeout(t.Context(), time.Minute)
		defer seen()
		firstEvents.Store(id, first)
		stream := client.Chat.Completions.NewStreaming(t.Context(), params, option.WithHeader("X-Request-Id", id))
		defer stream.Close()
		for stream.Next() {
			seen()
			text += stream.Current().Choices[0].Delta.Content
		}
		err = stream.Err()
	} else if response, failure := client.Chat.Completions.New(t.Context(), params); failure != nil {
		err = failure
	} else {
		text = response.Choices[0].Message.Content
	}
	if err == nil && text != "Hello" {
		err = fmt.Errorf("got the text %q", text)
	}
	return err
}

// wantUsed waits until nothing is reserved, and checks the customer's budget and the first target's cap.
func (p *providers) wantUsed(t *testing.T, customer, committed uint64) {
	t.Helper()
	used := map[string]uint64{}
	poll.Until(t, "everything is settled", func() error {
		a, err := p.admin.Do(t.Context(), api.Request{Method: http.MethodGet, Path: api.QuotaPath(p.name), Query: url.Values{"caller": {"acme"}}})
		var q api.Quota
		if err != nil || json.Unmarshal(a.Body, &q) != nil {
			t.Fatal(err)
		}
		for _, c := range q.Conditions {
			if c.Leased+c.Reserved > 0 {
				return poll.Got(c)
			}
			if c.Endpoint == nil {
				used[c.By] = c.Used
			} else {
				used[*c.Endpoint] = c.Used
			}
		}
		return nil
	})
	if used["consumer"] != customer || used[quota.TargetEndpoint("committed")] != committed {
		t.Errorf("used %v, want %d for the customer and %d for the cap", used, customer, committed)
	}
}

func (p *providers) wantRequests(t *testing.T, a, b int) {
	t.Helper()
	if gotA, gotB := len(p.a.take()), len(p.b.take()); gotA != a || gotB != b {
		t.Errorf("the providers got %d and %d requests, want %d and %d", gotA, gotB, a, b)
	}
}

// TestProviders runs targets with a generic cost, as release 1.1.0 recommended them, with OpenAI's library.
func TestProviders(t *testing.T) {
	p := startProviders(t)
	t.Run("routing", p.testRouting)
	t.Run("cap", func(t *testing.T) { p.testCap(t, false) })
	t.Run("cap with streams", func(t *testing.T) { p.testCap(t, true) })
	t.Run("backoff", p.testBackoff)
	t.Run("no second provider", p.testNoSecondProvider)
	t.Run("all caps used", p.testAllCapsUsed)
}

// testRouting checks that a long request reaches its target with only that target's key and name for the model.
func (p *providers) testRouting(t *testing.T) {
	p.deploy(t, "routing", "models: large-*", "models: large-1")
	for i, c := range []struct {
		model, name, keys string
		stub              *modelStub
	}{{"large-1", "large-1", "[Bearer sk-a] []", &p.a}, {"large-2", "vendor-large", "[] [sk-b]", &p.b}, {"small-1", "small-1", "[] [sk-b]", &p.b}} {
		var sent []byte
		client := p.client(i, option.WithMiddleware(func(r *http.Request, next option.MiddlewareNext) (*http.Response, error) {
			sent, _ = io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(sent))
			return next(r)
		}))
		if err := complete(t, client, c.model, strings.Repeat("é <a>\n\n", 2<<20/8), false); err != nil {
			t.Fatal(err)
		}
		got := c.stub.take()[0]
		if !bytes.Equal(got.body, bytes.Replace(sent, []byte(c.model), []byte(c.name), 1)) {
			t.Errorf("%s: the body differs in more than the model", c.model)
		}
		if all := fmt.Sprint(got.header); fmt.Sprint(got.header["Authorization"], got.header["Api-Key"]) != c.keys || strings.Contains(all, p.key) || strings.Contains(all, "Openai-") {
			t.Errorf("%s: the provider got %s", c.model, all)
		}
	}
	var rejected *openai.Error
	if err := complete(t, p.client(0), "other", "Hi", false); !errors.As(err, &rejected) || rejected.StatusCode != http.StatusNotFound {
		t.Errorf("unknown model: %v", err)
	}
	p.wantRequests(t, 0, 0)
	p.wantUsed(t, 3*tokens, tokens)
	poll.Until(t, "the access log names the target", func() error {
		log, _ := os.ReadFile(filepath.Join(p.accessLogs, p.Nodes[0].ID))
		return poll.That(bytes.Contains(log, []byte(`"target":"committed"`)), log)
	})
}

// testCap sends 300 parallel requests against a cap that is worth 100.
func (p *providers) testCap(t *testing.T, streamed bool) {
	p.deploy(t, fmt.Sprint("cap-", streamed), append(fixedCost, "50_000_000", fmt.Sprint(100*tokens))...)
	var all sync.WaitGroup
	for i := range 300 {
		all.Go(func() {
			if err := complete(t, p.client(i), "large-2", "Hi", streamed); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	p.wantRequests(t, 100, 200)
	p.wantUsed(t, 300*tokens, 100*tokens)
}

// testBackoff checks that after a 429, each node leaves the target alone for five seconds and then returns to it.
func (p *providers) testBackoff(t *testing.T) {
	p.deploy(t, "backoff", "https://a.example", p.front+"/limited")
	times, sent := map[string][]float64{}, 0
	poll.Until(t, "every node has tried the target twice", func() error {
		if err := complete(t, p.client(sent), "large-2", "Hi", false); err != nil {
			t.Fatal(err)
		}
		sent++
		clear(times)
		log, _ := os.ReadFile(p.limitedLog)
		for line := range strings.Lines(string(log)) {
			node, at := "", 0.0
			if _, err := fmt.Sscan(line, &node, &at); err == nil {
				times[node] = append(times[node], at)
			}
		}
		return poll.AtLeast(min(len(times["n1"]), len(times["n2"]), len(times["n3"])), 2)
	})
	for node, at := range times {
		if gap := at[1] - at[0]; gap < 4.9 { // nginx's clock is coarse
			t.Errorf("%s returned after %.3f s", node, gap)
		}
	}
	p.wantRequests(t, 0, sent)
	p.wantUsed(t, uint64(sent)*tokens, 0)
}

func (p *providers) testNoSecondProvider(t *testing.T) {
	p.deploy(t, "failures", append(fixedCost, "timeout: 10m", "timeout: 3s")...)
	if err := complete(t, p.client(0), "large-2", "break", true); err == nil {
		t.Error("a broken stream looked complete")
	}
	var rejected *openai.Error
	if err := complete(t, p.client(1), "large-2", "hang", false); !errors.As(err, &rejected) || rejected.StatusCode != http.StatusGatewayTimeout {
		t.Errorf("timeout: %v", err)
	}
	p.wantRequests(t, 2, 0)
	p.wantUsed(t, 2*tokens, 2*tokens)
}

func (p *providers) testAllCapsUsed(t *testing.T) {
	p.deploy(t, "spent", append(fixedCost, "50_000_000", fmt.Sprint(tokens), "${secret:b}", fmt.Sprintf("sk-b\n          limits: %d/h", tokens))...)
	for i := range 5 {
		err := complete(t, p.client(i), "large-2", "Hi", false)
		rejected, ok := errors.AsType[*openai.Error](err)
		if i < 2 && err == nil {
			continue
		}
		if i < 2 || !ok || rejected.StatusCode != http.StatusTooManyRequests || !strings.Contains(rejected.Message, "No provider has capacity") {
			t.Fatalf("request %d: %v", i, err)
		}
		if wait, err := time.ParseDuration(rejected.Response.Header.Get("Retry-After") + "s"); err != nil || wait > time.Hour {
			t.Errorf("Retry-After is %v (%v), but the second cap resets within an hour", wait, err)
		}
	}
	p.wantRequests(t, 1, 1)
	p.wantUsed(t, 2*tokens, tokens)
	export, err := p.admin.Do(t.Context(), api.Request{Method: http.MethodGet, Path: api.DomainPath(p.name)})
	if err != nil || bytes.Contains(export.Body, []byte("sk-")) || !bytes.Contains(export.Body, []byte("Api-Key")) {
		t.Errorf("the export is %s (%v)", export.Body, err)
	}
}
