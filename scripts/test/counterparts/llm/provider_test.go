// Package llm tests an API with `llm` between the official SDKs of OpenAI, Anthropic and Google and a stand-in for
// their servers.
package llm

import (
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/tiktoken-go/tokenizer/codec"
)

// priceList is the provider's own price list in dollars per million tokens, in the order of usage's fields.
var priceList = map[string][6]string{
	"gpt-5":                      {"1.25", "0.125", "0", "0", "10", "10"},
	"gpt-4.1":                    {"2", "0.5", "0", "0", "8", "8"},
	"text-embedding-3-small":     {"0.02", "0", "0", "0", "0", "0"},
	"claude-sonnet-4-5-20250929": {"3", "0.3", "3.75", "6", "15", "15"},
	"claude-haiku-4-5":           {"1", "0.1", "1.25", "2", "5", "5"},
	"gemini-2.5-flash":           {"0.3", "0.03", "0", "0", "2.5", "2.5"},
	"gemini-2.5-flash-lite":      {"0.1", "0.01", "0", "0", "0.4", "0.4"},
}

// usage counts each token once. The formats add them up in their own ways.
type usage struct{ input, cached, written, written1h, output, reasoning int }

// cost returns millionths of a dollar, rounded up.
func (u usage) cost(model string) uint64 {
	sum := new(big.Rat)
	for i, tokens := range []int{u.input, u.cached, u.written, u.written1h, u.output, u.reasoning} {
		price, _ := new(big.Rat).SetString(priceList[model][i])
		sum.Add(sum, price.Mul(price, big.NewRat(int64(tokens), 1)))
	}
	units := new(big.Int).Quo(sum.Num(), sum.Denom()).Uint64()
	if !sum.IsInt() {
		units++
	}
	return units
}

// tokenizer is the one that OpenAI's current models use.
var tokenizer = sync.OnceValue(codec.NewO200kBase)

func tokenize(text string) []string {
	_, tokens, err := tokenizer().Encode(text)
	if err != nil {
		panic(err)
	}
	return tokens
}

// script says how the provider behaves.
type script struct {
	// extra holds the cached and the reasoning tokens. The cached ones are part of the prompt.
	extra usage
	// If resume isn't nil, a stream waits for it after pauseAfter tokens, or until the gateway hangs up.
	resume     chan struct{}
	pauseAfter int
	// fail makes a stream report an error instead of any output, and drop makes it lose its connection there.
	fail, drop bool
}

// provider stands in for all three providers, and keeps its own tally.
type provider struct {
	*httptest.Server
	t *testing.T

	mu       sync.Mutex
	script   script
	requests int
	running  int
	tally    uint64
}

func startProvider(t *testing.T) *provider {
	p := &provider{t: t}
	mux := http.NewServeMux()
	for _, route := range []struct {
		path, header, key string
		serve             func(*call)
	}{
		{"/openai/v1/chat/completions", "Authorization", "Bearer " + openAIKey, serveChat},
		{"/openai/v1/responses", "Authorization", "Bearer " + openAIKey, serveResponses},
		{"/openai/v1/responses/input_tokens", "Authorization", "Bearer " + openAIKey, serveInputTokens},
		{"/openai/v1/embeddings", "Authorization", "Bearer " + openAIKey, serveEmbeddings},
		{"/anthropic/v1/messages", "X-Api-Key", anthropicKey, serveMessages},
		{"/anthropic/v1/messages/count_tokens", "X-Api-Key", anthropicKey, serveCountTokens},
		{"/gemini/{version}/models/{call}", "X-Goog-Api-Key", geminiKey, serveGemini},
	} {
		mux.HandleFunc("POST "+route.path, func(w http.ResponseWriter, r *http.Request) {
			for _, name := range []string{"Authorization", "X-Api-Key", "X-Goog-Api-Key"} {
				if got := r.Header.Get(name); name == route.header && got != route.key || name != route.header && got != "" {
					t.Errorf("%s has %s: %q", r.URL, name, got)
				}
			}
			p.serve(w, r, route.serve)
		})
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("the provider received %s %s", r.Method, r.URL)
		http.NotFound(w, r)
	})
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

func (p *provider) follow(s script) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.script = s
}

// books returns the number of requests and their cost, and whether all have ended.
func (p *provider) books() (requests int, tally uint64, idle bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.requests, p.tally, p.running == 0
}

func (p *provider) serve(w http.ResponseWriter, r *http.Request, serve func(*call)) {
	p.mu.Lock()
	c := &call{t: p.t, w: w, r: r, script: p.script, usage: p.script.extra}
	p.requests++
	p.running++
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running--
		if c.billed {
			p.tally += c.cost(c.Model)
		}
	}()
	body, err := io.ReadAll(r.Body)
	if err == nil {
		err = json.Unmarshal(body, &c.request)
	}
	if err != nil {
		p.t.Errorf("%s: %v", r.URL, err)
		return
	}
	const framing = 7 // tokens around a single message
	c.input = len(tokenize(c.prompt())) + framing - c.cached - c.written - c.written1h
	serve(c)
}

// request has the fields of all three formats that the provider reads.
type request struct {
	Model         string
	Stream        bool
	StreamOptions struct {
		IncludeUsage bool `json:"include_usage"`
	} `json:"stream_options"`
	Input    string
	Messages []struct{ Content json.RawMessage }
	Contents []struct{ Parts []struct{ Text string } }
}

func (r *request) prompt() string {
	text := r.Input
	for _, m := range r.Messages {
		var plain string
		var blocks []struct{ Text string }
		if json.Unmarshal(m.Content, &plain) != nil && json.Unmarshal(m.Content, &blocks) == nil {
			plain = blocks[0].Text
		}
		text += plain
	}
	for _, c := range r.Contents {
		text += c.Parts[0].Text
	}
	return text
}

// call is one request to the provider.
type call struct {
	request
	script
	usage
	t      *testing.T
	w      http.ResponseWriter
	r      *http.Request
	billed bool
}

// generate produces the answer in pieces of up to size tokens, and reports whether it got to the end.
func (c *call) generate(size int, emit func(piece string)) bool {
	if c.drop {
		panic(http.ErrAbortHandler)
	}
	if c.fail {
		return false
	}
	c.billed = true
	for tokens := tokenize(answer); len(tokens) > 0; {
		n := min(size, len(tokens))
		if c.output < c.pauseAfter {
			n = min(n, c.pauseAfter-c.output)
		}
		c.output += n
		emit(strings.Join(tokens[:n], ""))
		tokens = tokens[n:]
		if c.resume != nil && c.output == c.pauseAfter {
			select {
			case <-c.resume:
			case <-c.r.Context().Done():
				return false
			}
		}
	}
	return true
}

// generateAll produces the answer for a response that isn't streamed.
func (c *call) generateAll() { c.generate(len(answer), func(string) {}) }

// reply sends a response, which must conform to the SDK's type T.
func reply[T any](c *call, body string) {
	conform[T](c.t, body)
	c.w.Header().Set("Content-Type", "application/json")
	_, _ = io.WriteString(c.w, body) // the gateway may have hung up
}

// emit sends an event, which must conform to the SDK's type T. The name may be empty.
func emit[T any](c *call, name, data string) {
	conform[T](c.t, data)
	c.send(name, data)
}

func (c *call) send(name, data string) {
	c.w.Header().Set("Content-Type", "text/event-stream")
	if name != "" {
		fmt.Fprintf(c.w, "event: %s\n", name)
	}
	fmt.Fprintf(c.w, "data: %s\n\n", strings.NewReplacer("\n", "", "\t", "").Replace(data))
	_ = http.NewResponseController(c.w).Flush() // the gateway may have hung up
}

func quote(text string) string {
	quoted, _ := json.Marshal(text) // a string always encodes
	return string(quoted)
}
