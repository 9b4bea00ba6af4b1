package sdk

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
)

// model is a backend that streams text and tracks the cost of its responses. It fails the test if it receives a
// request that the budget does not cover.
type model struct {
	t      *testing.T
	budget int
	format format

	mu sync.Mutex
	// used is the total usage of all responses, and open the most that those in flight can add.
	used, open, calls int
}

// format is a provider's streaming format. Each function generates the events for one part of the response.
type format struct {
	// asked is true if usage is reported only on request.
	asked bool
	begin func(prompt int) string
	text  func(word string) string
	end   func(prompt, completion int) string
}

// openAI is the format of chat completions.
var openAI = format{
	asked: true,
	begin: func(int) string { return "" },
	text: func(word string) string {
		return fmt.Sprintf("data: {\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"content\":%q}}],\"usage\":null}\n\n", word)
	},
	end: func(prompt, completion int) string {
		return fmt.Sprintf("data: {\"object\":\"chat.completion.chunk\",\"choices\":[],\"usage\":{\"prompt_tokens\":%d,\"completion_tokens\":%d,\"total_tokens\":%d}}\n\ndata: [DONE]\n\n",
			prompt, completion, prompt+completion)
	},
}

// anthropic is the format of messages, which reports a running total.
var anthropic = format{
	begin: func(prompt int) string {
		return fmt.Sprintf("event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"usage\":{\"input_tokens\":%d,\"output_tokens\":1}}}\n\n", prompt)
	},
	text: func(word string) string {
		return fmt.Sprintf("event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"delta\":{\"type\":\"text_delta\",\"text\":%q}}\n\n", word)
	},
	end: func(_, completion int) string {
		return fmt.Sprintf("event: message_delta\ndata: {\"type\":\"message_delta\",\"usage\":{\"output_tokens\":%d}}\n\nevent: message_stop\ndata: {\"type\":\"message_stop\"}\n\n", completion)
	},
}

func (m *model) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	var asked struct {
		Max     int `json:"max_tokens"`
		Options struct {
			Usage bool `json:"include_usage"`
		} `json:"stream_options"`
	}
	if err != nil || json.Unmarshal(body, &asked) != nil || asked.Max == 0 {
		m.t.Errorf("%s: %v", body, err)
		return
	}
	if r.Header.Get("Authorization") != "Bearer provider" || r.Header.Get("X-Api-Key") != "provider" {
		m.t.Errorf("the provider gets the keys %q and %q", r.Header["Authorization"], r.Header["X-Api-Key"])
	}
	// The gateway reserves a token for each byte that the client sent. The option that it may add afterwards is
	// not part of the prompt.
	size := len(bytes.Replace(body, []byte(`"stream_options":{"include_usage":true},`), nil, 1))
	most := size + asked.Max
	m.admitted(most)
	prompt, completion := 1+rand.IntN(size), 1+rand.IntN(asked.Max)
	w.Header().Set("Content-Type", "text/event-stream")
	send := func(events string) {
		_, _ = io.WriteString(w, events) // client disconnects are irrelevant here
		_ = http.NewResponseController(w).Flush()
	}
	send(m.format.begin(prompt))
	for range 20 {
		send(m.format.text("word "))
	}
	m.responded(most, prompt+completion) // before the gateway can see it
	if m.format.asked && !asked.Options.Usage {
		send("data: [DONE]\n\n")
		return
	}
	send(m.format.end(prompt, completion))
}

func (m *model) admitted(most int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.calls++
	m.open += most
	if m.used+m.open > m.budget {
		m.t.Errorf("admitted with %d tokens used and up to %d under way, of %d", m.used, m.open, m.budget)
	}
}

func (m *model) responded(most, usage int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.open -= most
	m.used += usage
}
