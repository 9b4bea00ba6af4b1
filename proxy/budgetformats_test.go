package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
)

// formats are the answers of each format in docs/budgets.md, and what they cost by the example
// there.
var formats = map[string]formatSample{
	"OpenAI chat completions": {
		`{"choices":[{"message":{"content":"Hi"}}],"usage":{"prompt_tokens":21,"completion_tokens":7,"total_tokens":28,"prompt_tokens_details":{"cached_tokens":10,"cache_write_tokens":8}}}`,
		`data: {"choices":[{"delta":{"content":"Hi"}}],"usage":null}

data: {"choices":[],"usage":{"prompt_tokens":21,"completion_tokens":7,"total_tokens":28,"prompt_tokens_details":{"cached_tokens":10,"cache_write_tokens":8}}}

data: [DONE]

`, 21 - 5 + 2 + 28},
	"OpenAI responses": {
		`{"object":"response","output":[],"usage":{"input_tokens":21,"input_tokens_details":{"cached_tokens":0,"cache_write_tokens":8},"output_tokens":7,"total_tokens":28}}`,
		`event: response.created
data: {"type":"response.created","response":{"usage":null}}

event: response.completed
data: {"type":"response.completed","response":{"usage":{"input_tokens":21,"input_tokens_details":{"cached_tokens":0,"cache_write_tokens":8},"output_tokens":7,"total_tokens":28}}}

`, 21 + 2 + 28},
	"Anthropic messages": {
		`{"type":"message","usage":{"input_tokens":21,"cache_read_input_tokens":10,"cache_creation_input_tokens":4,"output_tokens":7}}`,
		`event: message_start
data: {"type":"message_start","message":{"usage":{"input_tokens":21,"cache_read_input_tokens":10,"cache_creation_input_tokens":4,"output_tokens":1}}}

event: ping
data: {"type":"ping"}

event: message_delta
data: {"type":"message_delta","delta":{"stop_reason":null},"usage":{"output_tokens":3}}

event: message_delta
data: {"type":"message_delta","delta":{"stop_reason":"end_turn"},"usage":{"output_tokens":7}}

event: message_stop
data: {"type":"message_stop"}

`, 21 + 1 + 5 + 35},
	"Gemini": {
		`{"candidates":[],"usageMetadata":{"promptTokenCount":21,"toolUsePromptTokenCount":5,"candidatesTokenCount":7,"thoughtsTokenCount":2,"totalTokenCount":35}}`,
		`[{"candidates":[],"usageMetadata":{"promptTokenCount":21,"candidatesTokenCount":3,"totalTokenCount":24}}
,
{"candidates":[],"usageMetadata":{"promptTokenCount":21,"toolUsePromptTokenCount":5,"candidatesTokenCount":7,"thoughtsTokenCount":2,"totalTokenCount":35}}
]`, 21 + 5 + 36},
}

type formatSample struct {
	whole, stream string
	cost          int
}

const (
	iterations = `"iterations":[{"type":"compaction","input_tokens":150000,"output_tokens":3000},{"type":"message","input_tokens":2000,"output_tokens":100}]`
	cacheWrite = `"input_tokens":10,"cache_creation_input_tokens":300,"cache_creation":{"ephemeral_5m_input_tokens":100,"ephemeral_1h_input_tokens":200}`
)

// specialCases are further responses for a format.
var specialCases = map[string][]formatSample{
	"Anthropic messages": {{
		`{"usage":{"input_tokens":2000,` + iterations + `,"output_tokens":100}}`,
		`data: {"message":{"usage":{"input_tokens":2000,"iterations":null,"output_tokens":1}}}` + "\n\n" +
			strings.Repeat(`data: {"usage":{"input_tokens":2000,`+iterations+`,"output_tokens":100}}`+"\n\n", 2),
		167_500,
	}, {
		`{"usage":{` + cacheWrite + `,"iterations":[],"output_tokens":2}}`,
		`data: {"message":{"usage":{` + cacheWrite + "}}}\n\n" + `data: {"usage":{"cache_creation_input_tokens":300,"output_tokens":2}}` + "\n\n",
		10 + 125 + 400 + 10,
	}},
}

var formatExample = regexp.MustCompile("(?s)\n### ([^\n]+)\n.*?```json\n\\{(.*?)\\}\n```")

// TestBudgetFormats runs the examples of docs/budgets.md against answers in their formats.
func TestBudgetFormats(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/budgets.md")
	if err != nil {
		t.Fatal(err)
	}
	examples := formatExample.FindAllSubmatch(page, -1)
	if len(examples) != len(formats) {
		t.Errorf("the page has %d formats, and the test %d", len(examples), len(formats))
	}
	for _, e := range examples {
		name, cost := string(e[1]), string(e[2])
		for _, f := range append(specialCases[name], formats[name]) {
			t.Run(name, func(t *testing.T) {
				up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/whole" {
						w.Header().Set("Content-Type", "application/json")
						_, _ = io.WriteString(w, f.whole)
						return
					}
					if strings.HasPrefix(f.stream, "[") {
						w.Header().Set("Content-Type", "application/json")
					} else {
						w.Header().Set("Content-Type", "text/event-stream")
					}
					for line := range strings.Lines(f.stream) {
						_, _ = io.WriteString(w, line)
						_ = http.NewResponseController(w).Flush()
					}
				}))
				defer up.Close()
				q := &noting{plan: "-"}
				g := startGateway(t, func(c *Config) { c.Quota = q; c.UpstreamHold = 1 }, parsed(t, "d", up.URL, strings.Replace(quota90, "90", "1000000", 1), "GET /** "+cost))
				for _, path := range []string{"/d/whole", "/d/stream"} {
					g.get(t, path)
					q.settles(t, path, "take d 0 of 4000", fmt.Sprintf("settle 0: %d", f.cost))
				}
			})
		}
	}
}
