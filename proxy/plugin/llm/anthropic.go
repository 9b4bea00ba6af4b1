package llm

import (
	"net/http"

	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
)

// anthropic is the format of the Messages API, including its betas.
type anthropic struct{}

var anthropicEndpoints = map[string]*endpoint{
	"/v1/messages":              {path: "/v1/messages", read: readMessages, response: messagesResponse},
	"/v1/messages/count_tokens": {path: "/v1/messages/count_tokens", read: readMessages, kind: CountTokens},
}

func (anthropic) find(path string) (*endpoint, string) { return anthropicEndpoints[path], "" }

func readMessages(w *walk) {
	switch {
	case w.isField("messages", "system"):
		w.readContent(readAnthropicBlock)
	case w.isField("tools"):
		w.readContent(readAnthropicTool)

	case w.isField("max_tokens"): // includes the thinking budget
		w.readLimit()
	case w.isField("stream"):
		w.readStream()
	case w.isField("cache_control"):
		w.readCacheControl()

	case w.isField("service_tier"):
		w.readOption("auto", "standard_only")
	case w.isField("speed"):
		w.readOption("standard")
	case w.isField("inference_geo"):
		w.readOption("global")
	case w.isField("fallbacks", "models"):
		w.readSurcharge()
	case w.isField("mcp_servers", "plugins"):
		w.readHosted()

	case w.isField("container"):
		w.readStored()
	case w.isField("thread"):
		w.object(func() {
			if w.isField("previous_message_id") && w.isSet() {
				w.stored("thread")
			}
		})
	case w.isField("resumption"):
		w.object(func() {
			if w.isField("token") && w.isSet() {
				w.stored("resumption")
			}
		})
	}
}

// readAnthropicBlock reads a message or a content block.
func readAnthropicBlock(w *walk) {
	var kind string
	var data int
	var remote bool
	w.object(func() {
		switch {
		case w.isField("type"):
			kind = w.word()
		case w.isField("role"):
			w.addMessage()
		case w.isField("content"):
			w.readContent(readAnthropicBlock)
		case w.isField("source"):
			data, remote = readAnthropicSource(w)
		case w.isField("file_id"):
			w.readStored()
		case w.isField("cache_control"):
			w.readCacheControl()
		case w.isField("tool", "tool_changes"):
			w.readContent(readAnthropicBlock)
		case w.isField("definition"): // of a tool that is added during the conversation
			w.readContent(readAnthropicTool)
		case w.isField("id", "tool_use_id", "signature", "data", "encrypted_content"):
		default:
			w.readText()
		}
	})

	switch {
	case kind == "image" && remote:
		w.addImageURL()
	case kind == "image":
		w.addImage(data)
	case remote:
		w.addUnseen()
	case kind == "document" || data > 0:
		w.addDocument(data)
	}
}

// readAnthropicSource reads where an image or a document comes from, and returns the size of its inline data.
func readAnthropicSource(w *walk) (data int, remote bool) {
	if w.cursor.Kind() == jsonstrict.String { // a search result's citation
		w.readText()
		return 0, false
	}
	w.object(func() {
		switch {
		case w.isField("data"):
			_, data = w.scalar()
		case w.isField("url"):
			remote = w.isSet()
		case w.isField("file_id"):
			w.readStored()
		case w.isField("content"):
			w.readContent(readAnthropicBlock)
		}
	})
	return data, remote
}

// readAnthropicTool reads a tool's definition. A type that we don't know is assumed to run at the provider.
func readAnthropicTool(w *walk) {
	var kind string
	var uses int64
	w.object(func() {
		switch {
		case w.isField("type"):
			kind = w.word()
		case string(w.name) == "max_uses":
			uses = max(uses, w.callLimit())
		case w.isField("cache_control"):
			w.readCacheControl()
		default:
			w.readText()
		}
	})

	switch name := toolName(kind); name {
	case "", "custom", "bash", "text_editor", "memory", "wait", "computer", "computer_toolset", "browser_toolset":
	case "web_search":
		w.addSearchTool(uses)
		w.hosted(name, kind)
	default:
		w.hosted(name, kind)
	}
}

var messagesResponse = &response{
	tree: newTree(paths{
		"type": eventType, "error": failure,
		"usage.iterations": iteration, "message.usage.iterations": iteration,
		"content_block": item, "content_block.type": itemType, "content_block.content.type": itemAction,
	}).add(paths{
		"server_tool_use.web_search_requests": searchCount,
	}, "usage.", "message.usage.").add(paths{
		"text": outputText, "thinking": outputText, "partial_json": outputText, "name": outputText, "input": outputText,
	}, "content.", "content_block.", "delta.").add(paths{
		"input_tokens":                             inputCount,
		"cache_read_input_tokens":                  cachedCount,
		"cache_creation_input_tokens":              writeCount,
		"cache_creation.ephemeral_5m_input_tokens": shortWriteCount,
		"cache_creation.ephemeral_1h_input_tokens": longWriteCount,
		"output_tokens":                            outputCount,
		"output_tokens_details.thinking_tokens":    reasoningCount,
	}, "usage.", "usage.iterations.", "message.usage.", "message.usage.iterations.").add(paths{
		"content": outputText, // a compaction's summary
	}, "delta."),
	showsSearches: true,
	last:          func(e *event, _ bool) bool { return e.kind.is("message_delta") || e.kind.is("message") },
	// The input excludes the cache, and the output includes the thinking. The top-level counts leave out some
	// iterations, such as compaction, so the Meter takes the sum of the iterations where that is larger.
	tokens: func(c *counts) Tokens {
		return Tokens{
			Input:        c[inputCount],
			CachedInput:  c[cachedCount],
			CacheWrite:   max(c[shortWriteCount], c[writeCount]-c[longWriteCount]),
			CacheWrite1h: c[longWriteCount],
			Output:       max(0, c[outputCount]-c[reasoningCount]),
			Reasoning:    c[reasoningCount],
		}
	},
}

var anthropicErrorTypes = map[int]string{
	http.StatusUnauthorized:          "authentication_error",
	http.StatusPaymentRequired:       "billing_error",
	http.StatusForbidden:             "permission_error",
	http.StatusNotFound:              "not_found_error",
	http.StatusRequestEntityTooLarge: "request_too_large",
	http.StatusTooManyRequests:       "rate_limit_error",
	http.StatusGatewayTimeout:        "timeout_error",
}

func (anthropic) errorBody(status, code int, message string) []byte {
	type detail struct {
		Type    string `json:"type"`
		Message string `json:"message"`
		Code    int    `json:"code"`
	}

	kind, known := anthropicErrorTypes[status]
	switch {
	case known:
	case status >= http.StatusInternalServerError:
		kind = "api_error"
	default:
		kind = "invalid_request_error"
	}

	return marshal(struct {
		Type  string `json:"type"`
		Error detail `json:"error"`
	}{"error", detail{kind, message, code}})
}

func (anthropic) modelList(names []string) []byte {
	type model struct {
		Type        string `json:"type"`
		ID          string `json:"id"`
		DisplayName string `json:"display_name"`
		CreatedAt   string `json:"created_at"`
	}

	list := struct {
		Data    []model `json:"data"`
		HasMore bool    `json:"has_more"`
		FirstID *string `json:"first_id"`
		LastID  *string `json:"last_id"`
	}{Data: make([]model, len(names))}
	for i, name := range names {
		list.Data[i] = model{"model", name, name, "1970-01-01T00:00:00Z"}
		list.FirstID = &names[0]
		list.LastID = &names[i]
	}
	return marshal(list)
}
