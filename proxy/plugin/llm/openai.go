package llm

import (
	"bytes"
	"net/http"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
)

// openAI is the format of Chat Completions, Responses and Embeddings. It includes the fields with which Azure,
// OpenRouter, vLLM and other compatible servers raise the price.
type openAI struct{}

var openAIEndpoints = map[string]*endpoint{
	"/v1/chat/completions":       {path: "/chat/completions", read: readChat, response: chatResponse, optInUsage: true},
	"/v1/responses":              {path: "/responses", read: readResponses, response: responsesResponse},
	"/v1/responses/input_tokens": {path: "/responses/input_tokens", read: readResponses, kind: CountTokens},
	"/v1/embeddings":             {path: "/embeddings", read: readEmbeddings, response: embeddingsResponse},
}

func (openAI) find(path string) (*endpoint, string) { return openAIEndpoints[path], "" }

func readChat(w *walk) {
	switch {
	case w.isField("messages"):
		w.readContent(readOpenAIItem)
	case w.isField("max_tokens", "max_completion_tokens"):
		w.readLimit()
	case w.isField("n", "best_of"):
		w.readChoices()
	case w.isField("functions", "response_format"):
		w.readText()
	case w.isField("prediction"):
		before := w.text
		w.readText()
		w.predicted = w.text - before
		w.text = before
	default:
		readOpenAIGeneration(w)
	}
}

func readResponses(w *walk) {
	switch {
	case w.isField("input", "instructions"):
		if w.cursor.Kind() == jsonstrict.String {
			w.addMessage()
		}
		w.readContent(readResponsesItem)
	case w.isField("text"):
		w.readText()
	case w.isField("max_output_tokens"):
		w.readLimit()
	case string(w.name) == "max_tool_calls":
		w.toolCalls = max(w.toolCalls, w.callLimit())
	case w.isField("previous_response_id", "conversation", "prompt"):
		w.readStored()
	case w.isField("multi_agent"):
		w.object(func() {
			if w.isField("enabled") && w.isSet() {
				w.hosted("multi_agent", "")
			}
		})
	default:
		readOpenAIGeneration(w)
	}
}

// readOpenAIGeneration reads the fields that Chat Completions and Responses share.
func readOpenAIGeneration(w *walk) {
	switch {
	case w.isField("stream"):
		w.readStream()
	case w.isField("tools"):
		w.readContent(readOpenAITool)
	case w.isField("modalities"):
		w.readModalities()
	case w.isField("background", "audio", "image_config"):
		w.readSurcharge()
	case w.isField("web_search_options", "search_parameters", "data_sources", "plugins"):
		w.readHosted()
	case w.isField("prompt_cache_options", "cache_control"):
		w.readCacheControl()
	default:
		readOpenAIRouting(w)
	}
}

// readOpenAIRouting reads the fields that decide which model serves a request, and at which price.
func readOpenAIRouting(w *walk) {
	switch {
	case w.isField("model"):
		if strings.Contains(w.Model, ":online") { // OpenRouter's web search, which a wildcard price would match
			w.hosted("web_search", ":online")
		}
	case w.isField("service_tier"):
		w.readOption("auto", "default", "flex")
	case w.isField("speed"):
		w.readOption("standard")
	case w.isField("inference_geo"):
		w.readOption("global")
	case w.isField("models", "route", "fallbacks"):
		w.readSurcharge()
	case w.isField("preset"):
		w.readStored()
	}
}

func readEmbeddings(w *walk) {
	w.embeds = true
	if !w.isField("input") {
		readOpenAIRouting(w)
		return
	}
	if w.cursor.Kind() != jsonstrict.Array {
		w.readContent(readOpenAIItem)
		return
	}

	var prompts int64
	w.cursor.Items(func(int) {
		if w.cursor.Kind() != jsonstrict.Number { // a list of token IDs is a single prompt
			prompts++
		}
		w.readContent(readOpenAIItem)
	})
	w.prompts = max(1, prompts)
}

// readResponsesItem reads an item of a response's input. An item that has an ID but lacks its content is looked up
// among the stored responses.
func readResponsesItem(w *walk) {
	var kind string
	var hasID, hasContent, encrypted bool
	w.object(func() {
		switch {
		case w.isField("type"):
			kind = w.word()
		case w.isField("id"):
			hasID = w.isSet()
		case w.isField("encrypted_content"):
			encrypted = w.readEncrypted()
		case w.isField("content", "result"):
			hasContent = w.cursor.Kind() != jsonstrict.Null
			w.readContent(readOpenAIItem)
		default:
			readOpenAIField(w)
		}
	})

	lacksContent := false
	switch kind {
	case "reasoning":
		lacksContent = !encrypted
	case "", "message", "image_generation_call":
		lacksContent = !hasContent
	}
	if kind == "item_reference" || (hasID && lacksContent) {
		w.stored("item_reference")
	}
}

// readOpenAIItem reads a message or a part of its content.
func readOpenAIItem(w *walk) { w.object(func() { readOpenAIField(w) }) }

func readOpenAIField(w *walk) {
	switch {
	case w.isField("type", "id", "call_id", "tool_call_id", "status", "detail", "encrypted_content"):
	case w.isField("role"):
		w.addMessage()
	case w.isField("content", "output", "file"):
		w.readContent(readOpenAIItem)
	case w.isField("image_url"):
		readImageURL(w)
	case w.isField("file_data"):
		if _, size := w.scalar(); size > 0 {
			w.addDocument(size)
		}
	case w.isField("file_url"):
		if w.isSet() {
			w.addUnseen()
		}
	case w.isField("file_id", "container_id", "audio"): // a message's audio is the ID of an earlier response
		w.readStored()
	case w.isField("input_audio", "audio_url", "input_video", "video_url"):
		w.readHosted()
	case w.isField("tools"):
		w.readContent(readOpenAITool)
	case w.isField("prompt_cache_breakpoint", "cache_control"):
		w.readCacheControl()
	default:
		w.readText()
	}
}

// readImageURL reads a URL, or an object that contains one.
func readImageURL(w *walk) {
	if w.cursor.Kind() == jsonstrict.Object {
		w.object(func() {
			if w.isField("url") {
				readImageURL(w)
			}
		})
		return
	}
	switch prefix, size := w.scalar(); {
	case size == 0:
	case bytes.HasPrefix(prefix, []byte("data:image/")):
		w.addImage(size)
	case bytes.HasPrefix(prefix, []byte("data:")):
		w.addDocument(size)
	default:
		w.addImageURL()
	}
}

// readOpenAITool reads a tool's definition. A type that we don't know is assumed to run at the provider.
func readOpenAITool(w *walk) {
	var kind, execution, environment string
	w.object(func() {
		switch {
		case w.isField("type"):
			kind = w.word()
		case w.isField("execution"):
			execution = w.word()
		case w.isField("tools"):
			w.readContent(readOpenAITool)
		case w.isField("environment"):
			environment = readToolResources(w)
		case w.isField("container", "input_image_mask"):
			if w.cursor.Kind() == jsonstrict.String {
				w.readStored()
			} else {
				readToolResources(w)
			}
		case w.isField("vector_store_ids"):
			w.Pinned = true
		case w.isField("cache_control"):
			w.readCacheControl()
		default:
			w.readText()
		}
	})

	if kind == "" || kind == "function" {
		return
	}
	switch name := toolName(kind); {
	case name == "custom", name == "namespace", name == "apply_patch", name == "local_shell":
	case name == "computer", name == "computer_use":
	case name == "shell" && (environment == "" || environment == "local"):
	case name == "tool_search" && execution == "client":
	case name == "web_search":
		w.addSearchTool(0)
		w.hosted(name, kind)
	default:
		w.hosted(name, kind)
	}
}

// readToolResources reads an object that may give a tool stored files or a container, and returns its type.
func readToolResources(w *walk) (kind string) {
	if w.cursor.Kind() == jsonstrict.String {
		return w.word()
	}
	w.object(func() {
		switch {
		case w.isField("type"):
			kind = w.word()
		case w.isField("file_id", "file_ids", "container_id"):
			w.readStored()
		}
	})
	return kind
}

var chatResponse = &response{
	tree: newTree(paths{
		"error":                 failure,
		"choices":               choice,
		"choices.error":         failure,
		"choices.finish_reason": finishReason,

		"usage.prompt_tokens":                              inputCount,
		"usage.prompt_tokens_details.cached_tokens":        cachedCount,
		"usage.prompt_tokens_details.cache_write_tokens":   writeCount,
		"usage.completion_tokens":                          outputCount,
		"usage.completion_tokens_details.reasoning_tokens": reasoningCount,
		"usage.total_tokens":                               totalCount,
	}).add(paths{
		"content": outputText, "refusal": outputText, "reasoning": outputText, "reasoning_content": outputText,
		"function_call.name": outputText, "function_call.arguments": outputText,
		"tool_calls.function.name": outputText, "tool_calls.function.arguments": outputText,
		"tool_calls.custom.input": outputText, "audio.transcript": outputText,
	}, "choices.delta.", "choices.message."),
	// OpenAI sends the usage in an event without choices. Other servers add it to the last choice, or to all.
	last:   func(e *event, allFinished bool) bool { return !e.choices || allFinished },
	tokens: openAITokens,
}

var responsesResponse = &response{
	tree: newTree(paths{
		"type": eventType, "error": failure, "response.error": failure, "delta": outputText,
		"output.content.text": outputText, "output.content.refusal": outputText, "output.summary.text": outputText,
		"output.arguments": outputText, "output.input": outputText,
		"tool_usage.web_search.num_requests": searchCount, "response.tool_usage.web_search.num_requests": searchCount,
	}).add(paths{
		"": item, ".type": itemType, ".action.type": itemAction,
	}, "output", "response.output", "item").add(paths{
		"input_tokens":                                                   inputCount,
		"input_tokens_details.cached_tokens":                             cachedCount,
		"input_tokens_details.cache_write_tokens":                        writeCount,
		"input_tokens_details.cache_write_tokens_details.ttl_30m_tokens": shortWriteCount,
		"input_tokens_details.cache_write_tokens_details.ttl_12h_tokens": longWriteCount,
		"output_tokens":                          outputCount,
		"output_tokens_details.reasoning_tokens": reasoningCount,
		"total_tokens":                           totalCount,
	}, "usage.", "response.usage."),
	showsSearches: true,
	last: func(e *event, _ bool) bool {
		return !e.kind.is("response.created") && !e.kind.is("response.queued") && !e.kind.is("response.in_progress")
	},
	tokens: openAITokens,
}

var embeddingsResponse = &response{
	tree:   newTree(paths{"error": failure, "usage.prompt_tokens": inputCount, "usage.total_tokens": totalCount}),
	last:   func(*event, bool) bool { return true },
	tokens: func(c *counts) Tokens { return Tokens{Input: max(c[inputCount], c[totalCount])} },
}

// openAITokens converts counts in which the input includes the cache, and the output includes the reasoning. Some
// compatible servers only include the reasoning in the total.
func openAITokens(c *counts) Tokens {
	t := Tokens{CachedInput: c[cachedCount], CacheWrite1h: c[longWriteCount], Reasoning: c[reasoningCount]}
	t.CacheWrite = max(c[shortWriteCount], c[writeCount]-t.CacheWrite1h)
	t.Input = max(0, c[inputCount]-t.allInput())
	t.Output = max(0, max(c[outputCount], c[totalCount]-t.allInput())-t.Reasoning)
	return t
}

func (openAI) errorBody(status, code int, message string) []byte {
	type detail struct {
		Message string  `json:"message"`
		Type    string  `json:"type"`
		Param   *string `json:"param"`
		Code    string  `json:"code"`
	}

	kind := "invalid_request_error"
	switch {
	case status == http.StatusUnauthorized:
		kind = "authentication_error"
	case status == http.StatusForbidden:
		kind = "permission_error"
	case status == http.StatusPaymentRequired:
		kind = "insufficient_quota"
	case status == http.StatusTooManyRequests:
		kind = "rate_limit_error"
	case status >= http.StatusInternalServerError:
		kind = "server_error"
	}

	return marshal(struct {
		Error detail `json:"error"`
	}{detail{Message: message, Type: kind, Code: strconv.Itoa(code)}})
}

func (openAI) modelList(names []string) []byte {
	type model struct {
		ID      string `json:"id"`
		Object  string `json:"object"`
		Created int64  `json:"created"`
		OwnedBy string `json:"owned_by"`
	}
	models := make([]model, len(names))
	for i, name := range names {
		models[i] = model{ID: name, Object: "model", OwnedBy: "system"}
	}
	return marshal(struct {
		Object string  `json:"object"`
		Data   []model `json:"data"`
	}{"list", models})
}
