package reference

import (
	"fmt"
	"net/http"
	"strings"
	"time"
)

// This file lists the rows of docs/concepts/request-costs.md. An outcome only says how to produce it. What it costs is
// measured in costs_test.go.

// outcome is one way in which a request can end. Consecutive outcomes with the same name share a row, and must cost the same.
type outcome struct {
	name string
	// api holds the API's keys in YAML, in which BACKEND is the URL of the backend. It may omit the backend.
	api string
	// limit holds further keys for the limits that are measured.
	limit   string
	backend http.HandlerFunc
	// path and body make up the request, and key replaces the consumer's API key.
	path, body, key string
	http2           bool
	// balance, budget and allowance replace the default amounts, which are ample. If the balance or the budget is to reject
	// the request, every payer gets one.
	balance, budget, allowance int
	// blocked is true if another consumer first sends a request, which the backend never finishes.
	blocked bool
	// If end is set, it interrupts the request once that has come as far as at.
	at  position
	end ending
	// status and says are the status that the client must get, or 0 for none, and a string in the body. They prove that the
	// request has ended as intended.
	status int
	says   string
}

type position int

const (
	atBackend position = iota + 1
	inResponse
	waitsForLimit
	waitsForSlot
)

type ending int

const (
	clientLeaves ending = iota + 1
	nodeStops
	nodeCrashes
)

const (
	fixedCost  = "cost: 10"
	headerCost = "cost: {reserve: 10, charge: 'header:X-Cost'}"
	bodyCost   = "cost: {reserve: 10, charge: /cost}"
	only2xx    = "cost: {reserve: 10, statuses: 2xx}"
	mcpTool    = "routes: {/mcp: {mcp: {tools: {search: {cost: 10}}}}, /**: {serve: false}}"

	// Port 1 is privileged, so no other test can be listening on it.
	unreachable = ", backend: 'http://127.0.0.1:1'"
	// The timeout is long enough for a request to reach the backend on a busy machine.
	timeout     = "timeout: 6s"
	timesOut    = ", backend: {url: 'BACKEND', " + timeout + "}"
	oneSlot     = ", concurrency: 1"
	slotQueue   = ", concurrency: {max: 1, wait: 1m}"
	oneRequest  = ", limits: {max: 1, per: 24h, counts: requests}"
	limitQueue  = ", limits: {max: 1, per: 24h, counts: requests, statuses: 2xx, wait: 1m}"
	needsHeader = `, validate: true, openapi: {openapi: 3.0.3, info: {title: t, version: '1'}, paths: {/: {post: {responses: {'200': {description: ok}},
		parameters: [{name: X-Needed, in: header, required: true, schema: {type: string}}]}}}}`

	// A request for retriedPath is a PUT, because a POST is not retried.
	retriedPath = "/retried"

	toolCall = `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"search"}}`

	chatPath  = "/v1/chat/completions"
	chatUsage = `{"choices":[],"usage":{"prompt_tokens":20,"completion_tokens":30}}`
	chatText  = `{"choices":[{"delta":{"content":"Forty-five bytes of text, or about ten tokens"}}]}`
)

// llm returns the keys of an API whose model costs one unit per input token and ten per output token.
func llm(keys, providerKeys string) string {
	return "llm: {providers: {type: openai, name: main, url: 'BACKEND/v1', " + providerKeys + "}, prices: {m: {input: 1, output: 10, maxOutput: 100}}, " + keys + "}"
}

// chat returns a request of 200 bytes, which reserves 1,200 units.
func chat(stream bool) string {
	return fmt.Sprintf("%-200s", fmt.Sprintf(`{"model":"m","stream":%t,"messages":[{"role":"user","content":%q}]}`, stream, strings.Repeat("word ", 14)))
}

// responds returns a backend with a fixed JSON response. The header is a list of names and values.
func responds(status int, body string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		for i := 0; i < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

// respondsLate returns a backend that responds only after the gateway has had time to notice that the client has left.
func respondsLate(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(3 * time.Second)
		w.WriteHeader(status)
	}
}

// streams returns a backend that sends events, and then continues with another backend.
func streams(then http.HandlerFunc, events ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for _, event := range events {
			fmt.Fprintf(w, "data: %s\n\n", event)
		}
		w.(http.Flusher).Flush()
		then(w, r)
	}
}

func finishes(http.ResponseWriter, *http.Request)  {}
func hangs(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
func aborts(http.ResponseWriter, *http.Request)    { panic(http.ErrAbortHandler) }

// outcomes maps the argument of each generated table to its rows.
var outcomes = map[string][]outcome{
	"fixed": {
		{name: "The backend responds with a success", api: fixedCost, backend: responds(200, "{}"), status: 200},
		{name: "The backend responds with a client error", api: fixedCost, backend: responds(404, "{}"), status: 404},
		{name: "The backend responds with a server error", api: fixedCost, backend: responds(500, "{}"), status: 500},
		{name: "Tollgate retries twice, and every attempt fails", api: fixedCost + ", backend: {url: 'BACKEND', retries: 2}", path: retriedPath, backend: responds(503, "{}"), status: 503},
		{name: "The route has `respond`", api: fixedCost + ", respond: {status: 200}", status: 200},
		{name: "The route has `cost: 0`", api: "cost: 0", backend: responds(200, "{}"), status: 200},
		{name: "The backend is unreachable", api: fixedCost + unreachable, status: 502, says: "50200"},
		{name: "The backend closes the connection without responding", api: fixedCost, backend: aborts, status: 502, says: "50200"},
		{name: "The backend times out", api: fixedCost + timesOut, backend: hangs, status: 504, says: "50400"},
		{name: "The client hangs up before the response", api: fixedCost, backend: hangs, at: atBackend, end: clientLeaves},
		{name: "The client hangs up during the response", api: fixedCost, backend: streams(hangs, "{}"), at: inResponse, end: clientLeaves, status: 200},
	},
	"rejected": {
		{name: "The API key is unknown", api: fixedCost, key: "unknown", status: 401, says: "40100"},
		{name: "The API key lacks a scope", api: fixedCost + ", scopes: write", status: 403, says: "40302"},
		{name: "Another limit is exhausted", api: fixedCost + oneRequest, blocked: true, status: 429, says: "20004"},
		{name: "The balance is too low", api: fixedCost, balance: 5, allowance: 5, status: 402, says: "40200"},
		{name: "The key's budget is too low", api: fixedCost, budget: 5, status: 402, says: "40201"},
		{name: "The client hangs up while it waits for a limit", api: fixedCost + limitQueue, blocked: true, at: waitsForLimit, end: clientLeaves},
		{name: "`forwardAuth` denies the request", api: fixedCost + ", forwardAuth: 'BACKEND/auth'", backend: responds(403, "denied"), status: 403, says: "denied"},
		{name: "The request fails validation", api: fixedCost + needsHeader, status: 400, says: "40001"},
		{name: "A concurrency limit is full", api: fixedCost + oneSlot, blocked: true, status: 429, says: "42901"},
		{name: "The client hangs up while it waits for a concurrency slot", api: fixedCost + slotQueue, blocked: true, at: waitsForSlot, end: clientLeaves},
		{name: "Every target has reached its spending cap", api: fixedCost + ", backend: {balance: inOrder, targets: {name: a, url: 'BACKEND', limits: 10/24h}}", blocked: true, status: 429, says: "42902"},
	},
	"reported": {
		{name: "A success reports a cost of 4", api: headerCost, backend: responds(200, "{}", "X-Cost", "4"), status: 200},
		{name: "A success reports a cost of 4", api: bodyCost, backend: responds(200, `{"cost":4}`), status: 200},
		{name: "A success reports a cost of 25", api: headerCost, backend: responds(200, "{}", "X-Cost", "25"), status: 200},
		{name: "A success reports a cost of 25", api: bodyCost, backend: responds(200, `{"cost":25}`), status: 200},
		{name: "A success reports 25, but the balance, allowance or budget has only 15", api: bodyCost, balance: 15, budget: 15, allowance: 15, backend: responds(200, `{"cost":25}`), status: 200},
		{name: "A success reports no cost", api: headerCost, backend: responds(200, "{}"), status: 200},
		{name: "A success reports no cost", api: bodyCost, backend: responds(200, "{}"), status: 200},
		{name: "A success reports a cost that isn't a number", api: headerCost, backend: responds(200, "{}", "X-Cost", "four"), status: 200},
		{name: "A success reports a cost that isn't a number", api: bodyCost, backend: responds(200, `{"cost":"four"}`), status: 200},
		{name: "An error reports a cost of 4", api: headerCost, backend: responds(400, "{}", "X-Cost", "4"), status: 400},
		{name: "An error reports a cost of 4", api: bodyCost, backend: responds(500, `{"cost":4}`), status: 500},
		{name: "An error reports no cost", api: bodyCost, backend: responds(400, "{}"), status: 400},
		{name: "An error reports no cost", api: headerCost, backend: responds(500, "{}"), status: 500},
		{name: "An error has a cost header that isn't a number", api: headerCost, backend: responds(500, "{}", "X-Cost", "four"), status: 500},
		{name: "An error has a cost field that isn't a number", api: bodyCost, backend: responds(500, `{"cost":"four"}`), status: 500},
		{name: "The backend is unreachable", api: headerCost + unreachable, status: 502, says: "50200"},
		{name: "The backend is unreachable", api: bodyCost + unreachable, status: 502, says: "50200"},
		{name: "The backend times out", api: headerCost + timesOut, backend: hangs, status: 504, says: "50400"},
		{name: "The backend times out", api: bodyCost + timesOut, backend: hangs, status: 504, says: "50400"},
		{name: "The client hangs up before the response", api: headerCost, backend: hangs, at: atBackend, end: clientLeaves},
		{name: "The client hangs up before the response", api: bodyCost, backend: hangs, at: atBackend, end: clientLeaves},
		{name: "The client leaves a stream that has reported 4 so far", api: bodyCost, backend: streams(hangs, `{"cost":4}`), at: inResponse, end: clientLeaves, status: 200},
		{name: "The client leaves a stream that has reported 25 so far", api: bodyCost, backend: streams(hangs, `{"cost":25}`), at: inResponse, end: clientLeaves, status: 200},
		{name: "Validation or a concurrency limit rejects the request", api: headerCost + needsHeader, status: 400, says: "40001"},
		{name: "Validation or a concurrency limit rejects the request", api: bodyCost + oneSlot, blocked: true, status: 429, says: "42901"},
	},
	"statuses": {
		{name: "On the cost: the backend responds with a success", api: only2xx, backend: responds(200, "{}"), status: 200},
		{name: "On the cost: the backend responds with an error", api: only2xx, backend: responds(500, "{}"), status: 500},
		{name: "On the cost: the backend times out", api: only2xx + timesOut, backend: hangs, status: 504, says: "50400"},
		{name: "On the cost: the client hangs up, and then the backend succeeds", api: only2xx, backend: respondsLate(200), at: atBackend, end: clientLeaves},
		{name: "On the cost: the client hangs up, and then the backend fails or times out", api: only2xx, backend: respondsLate(500), at: atBackend, end: clientLeaves},
		{name: "On the cost: the client hangs up, and then the backend fails or times out", api: only2xx + timesOut, backend: hangs, at: atBackend, end: clientLeaves},
		{name: "On the limits: the backend responds with an error", api: fixedCost, limit: "statuses: 2xx", backend: responds(500, "{}"), status: 500},
		{name: "On the limits: the client hangs up, and then the backend succeeds", api: fixedCost, limit: "statuses: 2xx", backend: respondsLate(200), at: atBackend, end: clientLeaves},
		{name: "On the limits: the client hangs up, and then the backend fails or times out", api: fixedCost + timesOut, limit: "statuses: 2xx", backend: hangs, at: atBackend, end: clientLeaves},
	},
	"llm": {
		{name: "The provider reports 20 input and 30 output tokens", api: llm("", ""), path: chatPath, body: chat(false), backend: responds(200, chatUsage), status: 200},
		{name: "The provider reports 20 input and 30 output tokens", api: llm("", ""), path: chatPath, body: chat(true), backend: streams(finishes, chatText, chatUsage, "[DONE]"), status: 200},
		{name: "The provider responds with an error", api: llm("", ""), path: chatPath, body: chat(false), backend: responds(400, "{}"), status: 400},
		{name: "The provider responds with an error", api: llm("", ""), path: chatPath, body: chat(false), backend: responds(500, "{}"), status: 500},
		{name: "A stream reports an error before any output", api: llm("", ""), path: chatPath, body: chat(true), backend: streams(finishes, `{"error":{"message":"overloaded"}}`), status: 200, says: "overloaded"},
		{name: "The provider closes the connection without responding", api: llm("", ""), path: chatPath, body: chat(true), backend: aborts, status: 502, says: "50200"},
		{name: "The provider times out", api: llm(timeout, ""), path: chatPath, body: chat(false), backend: hangs, status: 504, says: "50400"},
		{name: "A stream ends after some output, without its usage", api: llm("", ""), path: chatPath, body: chat(true), backend: streams(finishes, chatText), status: 200},
		{name: "The client leaves a stream, and the usage doesn't follow", api: llm("", ""), path: chatPath, body: chat(true), backend: streams(hangs, chatText), at: inResponse, end: clientLeaves, status: 200},
		{name: "Every provider is rate limited", api: llm("", ""), path: chatPath, body: chat(false), backend: responds(429, "{}"), status: 429},
		{name: "The model has no price", api: llm("", ""), path: chatPath, body: `{"model":"other"}`, status: 404, says: "40402"},
		{name: "The client only counts tokens", api: llm("", ""), path: "/v1/responses/input_tokens", body: `{"model":"m","input":"Hi"}`, backend: responds(200, `{"input_tokens":20}`), status: 200},
	},
	"mcp": {
		{name: "The tool returns a result", api: mcpTool, path: "/mcp", body: toolCall, backend: responds(200, `{"jsonrpc":"2.0","id":1,"result":{"content":[]}}`), status: 200},
		{name: "The tool returns a result with `isError`", api: mcpTool, path: "/mcp", body: toolCall, backend: responds(200, `{"jsonrpc":"2.0","id":1,"result":{"isError":true}}`), status: 200},
		{name: "The server returns a JSON-RPC error", api: mcpTool, path: "/mcp", body: toolCall, backend: responds(200, `{"jsonrpc":"2.0","id":1,"error":{"code":-32602}}`), status: 200},
		{name: "The server responds with a server error", api: mcpTool, path: "/mcp", body: toolCall, backend: responds(500, "{}"), status: 500},
		{name: "The server asks for more input", api: mcpTool, path: "/mcp", body: toolCall, backend: responds(200, `{"jsonrpc":"2.0","id":1,"result":{"resultType":"input_required"}}`), status: 200},
		{name: "The server redirects the call, or its session has expired", api: mcpTool, path: "/mcp", body: toolCall, backend: responds(307, "", "Location", "/other"), status: 307},
		{name: "The server redirects the call, or its session has expired", api: mcpTool, path: "/mcp", body: toolCall, backend: responds(404, ""), status: 404},
		{name: "The tool isn't listed in `tools`", api: mcpTool, path: "/mcp", body: strings.Replace(toolCall, "search", "other", 1), status: 200, says: "isError"},
		{name: "The client only lists the tools", api: mcpTool, path: "/mcp", body: `{"jsonrpc":"2.0","id":1,"method":"tools/list"}`, backend: responds(200, `{"jsonrpc":"2.0","id":1,"result":{}}`), status: 200},
	},
	"nodes": {
		{name: "The node stops, and the request outlasts `--drain-timeout`", api: fixedCost, backend: hangs, at: atBackend, end: nodeStops},
		{name: "The node stops, and the request outlasts `--drain-timeout`", api: bodyCost, backend: hangs, at: atBackend, end: nodeStops},
		{name: "The node stops, and the request outlasts `--drain-timeout`", api: bodyCost, http2: true, backend: hangs, at: atBackend, end: nodeStops},
		{name: "The node crashes during a request with a fixed cost", api: fixedCost, backend: hangs, at: atBackend, end: nodeCrashes},
		{name: "The node crashes during a request with a reported cost", api: bodyCost, backend: hangs, at: atBackend, end: nodeCrashes},
		{name: "The node crashes while the request waits for a concurrency slot", api: fixedCost + slotQueue, blocked: true, at: waitsForSlot, end: nodeCrashes},
	},
}
