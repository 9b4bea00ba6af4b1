package llm

import (
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

// gemini is the format of generateContent. Its JSON follows Protocol Buffers, so every field has a snake case and a
// camel case spelling, and numbers may be quoted.
type gemini struct{}

// geminiEndpoints is keyed by the path with modelPlaceholder.
var geminiEndpoints = func() map[string]*endpoint {
	endpoints := map[string]*endpoint{}
	for _, version := range []string{"/v1", "/v1beta"} {
		for _, e := range []endpoint{
			{path: ":generateContent", response: geminiResponse},
			{path: ":streamGenerateContent", response: geminiResponse, streams: true},
			{path: ":countTokens", kind: CountTokens},
		} {
			e.path = version + "/models/" + modelPlaceholder + e.path
			e.read = readGemini
			endpoints[e.path] = &e
		}
	}
	return endpoints
}()

var geminiPath = regexp.MustCompile(`^(/v1(?:beta)?/models/)(\w[\w.@-]*)(:\w+)$`)

func (gemini) find(path string) (*endpoint, string) {
	if !strings.Contains(path, "/models/") {
		return nil, ""
	}
	parts := geminiPath.FindStringSubmatch(path)
	if parts == nil {
		return nil, ""
	}
	return geminiEndpoints[parts[1]+modelPlaceholder+parts[3]], strings.Clone(parts[2])
}

func readGemini(w *walk) {
	switch {
	case w.isField("contents", "system_instruction"):
		w.readContent(readGeminiPart)
	case w.isField("tools"):
		w.object(func() { readGeminiTool(w) })
	case w.isField("generation_config"):
		w.object(func() { readGenerationConfig(w) })
	case w.isField("cached_content"):
		w.readStored()
	case w.isField("service_tier"):
		w.readOption("unspecified", "service_tier_unspecified", "standard", "flex", "auto")
	case w.isField("continuation_token"):
		w.unbounded = w.isSet() || w.unbounded
	case w.endpoint.kind == CountTokens && w.isField("generate_content_request"):
		w.object(func() { readGemini(w) })
	}
}

func readGenerationConfig(w *walk) {
	switch {
	case w.isField("max_output_tokens"): // includes the thinking budget
		w.readLimit()
	case w.isField("candidate_count"):
		w.readChoices()
	case w.isField("response_modalities"):
		w.readModalities()
	case w.isField("speech_config", "image_config"):
		w.readSurcharge()
	case w.isField("response_format"):
		w.object(func() {
			if w.isField("audio", "image", "video") {
				w.readSurcharge()
			}
		})
	case w.isField("response_schema", "response_json_schema"):
		w.readText()
	}
}

// readGeminiTool reads one field of a tool, whose name is the tool's type. A type that we don't know is assumed to
// run at the provider.
func readGeminiTool(w *walk) {
	switch {
	case w.isField("function_declarations", "computer_use"):
		w.readText()
	case w.isField("google_search", "google_search_retrieval", "enterprise_web_search", "code_execution", "url_context",
		"google_maps", "mcp_servers"):
		w.readHosted()
	case w.isField("file_search", "retrieval"):
		if w.isSet() {
			w.Pinned = true
			w.hosted(w.matched(), "")
		}
	default:
		name := string(w.name)
		if w.isSet() {
			w.hosted(name, "")
		}
	}
}

// readGeminiPart reads a message or a part of it.
func readGeminiPart(w *walk) {
	w.object(func() {
		switch {
		case w.isField("role"):
			w.addMessage()
		case w.isField("parts", "function_response"):
			w.readContent(readGeminiPart)
		case w.isField("inline_data", "file_data"):
			w.each(func() { readGeminiMedia(w) })
		case w.isField("id", "thought_signature"):
		default:
			w.readText()
		}
	})
}

func readGeminiMedia(w *walk) {
	var mimeType, uri string
	var data int
	w.object(func() {
		switch {
		case w.isField("mime_type"):
			mimeType = w.word()
		case w.isField("data"):
			_, data = w.scalar()
		case w.isField("file_uri"):
			uri = w.word()
			if uri != "" && !isPublicURL(uri) {
				w.stored("file_data")
			}
		}
	})

	kind, subtype, _ := strings.Cut(strings.ToLower(strings.TrimSpace(mimeType)), "/")
	mayBeVideo := (subtype == "ogg" && kind != "audio") || (subtype == "mp4" && kind == "application")
	if youTubeURL.MatchString(uri) || mayBeVideo {
		kind = "video"
	}

	switch {
	case kind == "audio" || kind == "video": // a video's sound is billed as audio
		w.addUnseen()
		w.surcharge(kind, mimeType)
	case kind == "" && isPublicURL(uri): // the URL's server decides the type, whatever the extension suggests
		w.addUnseen()
		w.surcharge("audio", "a URL without mimeType")
	case kind == "image" && uri != "":
		w.addImageURL()
	case kind == "image":
		w.addImage(data)
	case uri != "":
		w.addUnseen()
	case data > 0:
		w.addDocument(data)
	}
}

// isPublicURL reports whether the provider fetches a file from the web, rather than with the account's permissions.
func isPublicURL(uri string) bool {
	u, err := url.Parse(strings.ToLower(uri))
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != "" &&
		!strings.Contains(u.Host, "googleapis.com") && !storedFilePath.MatchString(u.Path)
}

var (
	storedFilePath = regexp.MustCompile(`/v1\w*/files/`)
	// youTubeURL matches the videos that need no media type.
	youTubeURL = regexp.MustCompile(`(?i)^https?://([^/]*\.)?(youtube\.com|youtu\.be)/`)
)

var geminiResponse = &response{
	tree: newTree(paths{
		"error":                   failure,
		"candidates.finishReason": finishReason,
		// A blocked prompt has no candidates.
		"promptFeedback.blockReason": eventType,
	}).add(paths{
		"text": outputText, "functionCall": outputText, "executableCode.code": outputText,
	}, "candidates.content.parts.").add(paths{
		"promptTokenCount":        inputCount,
		"cachedContentTokenCount": cachedCount,
		"toolUsePromptTokenCount": toolInputCount,
		"candidatesTokenCount":    outputCount,
		"thoughtsTokenCount":      reasoningCount,
	}, "usageMetadata."),
	// Any event may have the usage so far.
	last: func(e *event, allFinished bool) bool { return allFinished || e.kind.size > 0 },
	// The input includes the cache but not the results of hosted tools, and the output excludes the thoughts.
	tokens: func(c *counts) Tokens {
		return Tokens{
			Input:       max(0, c[inputCount]-c[cachedCount]) + c[toolInputCount],
			CachedInput: c[cachedCount],
			Output:      c[outputCount],
			Reasoning:   c[reasoningCount],
		}
	},
}

var geminiStatuses = map[int]string{
	http.StatusUnauthorized:       "UNAUTHENTICATED",
	http.StatusPaymentRequired:    "RESOURCE_EXHAUSTED",
	http.StatusForbidden:          "PERMISSION_DENIED",
	http.StatusNotFound:           "NOT_FOUND",
	http.StatusTooManyRequests:    "RESOURCE_EXHAUSTED",
	http.StatusBadGateway:         "UNAVAILABLE",
	http.StatusServiceUnavailable: "UNAVAILABLE",
	http.StatusGatewayTimeout:     "DEADLINE_EXCEEDED",
}

func (gemini) errorBody(status, code int, message string) []byte {
	type info struct {
		Type   string `json:"@type"`
		Reason string `json:"reason"`
		Domain string `json:"domain"`
	}
	type detail struct {
		Code    int    `json:"code"`
		Message string `json:"message"`
		Status  string `json:"status"`
		Details []info `json:"details"`
	}

	name, known := geminiStatuses[status]
	switch {
	case known:
	case status >= http.StatusInternalServerError:
		name = "INTERNAL"
	default:
		name = "INVALID_ARGUMENT"
	}

	return marshal(struct {
		Error detail `json:"error"`
	}{detail{status, message, name, []info{{"type.googleapis.com/google.rpc.ErrorInfo", strconv.Itoa(code), "tollgate"}}}})
}

func (gemini) modelList(names []string) []byte {
	type model struct {
		Name        string   `json:"name"`
		DisplayName string   `json:"displayName"`
		Methods     []string `json:"supportedGenerationMethods"`
	}
	models := make([]model, len(names))
	for i, name := range names {
		models[i] = model{"models/" + name, name, []string{"generateContent", "countTokens"}}
	}
	return marshal(struct {
		Models []model `json:"models"`
	}{models})
}
