// Package llm knows the wire formats of language model providers. It recognizes their operations, computes the most
// that a request can cost, and reads what it did cost from the response. It does no I/O and never translates
// between formats.
//
// Each provider's format is in one file. The rest is shared: walk.go inspects requests, scanner.go and meter.go read
// responses, search.go counts web searches, and price.go turns tokens and searches into units.
package llm

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/store/config"
)

// format is a provider's wire format. Implementations have no state, so all methods may run concurrently.
type format interface {
	// find returns the operation that a POST to path performs. The endpoint is nil if there is none.
	find(path string) (e *endpoint, model string)
	errorBody(status, code int, message string) []byte
	modelList(names []string) []byte
}

func formatOf(p config.ProviderType) format {
	switch p {
	case config.Anthropic:
		return anthropic{}
	case config.Gemini:
		return gemini{}
	}
	return openAI{}
}

// endpoint describes one operation of a format.
type endpoint struct {
	kind Kind
	// path is relative to the base URL that the provider's SDK takes. It may contain modelPlaceholder.
	path string
	// read inspects one top-level field of a request.
	read func(*walk)
	// response is nil for a free operation.
	response *response
	// streams is true if the path itself selects a stream, and optInUsage if a stream only reports its usage on
	// request.
	streams, optInUsage bool
}

const modelPlaceholder = "{model}"

// Kind says what an operation does.
type Kind uint8

// The kinds of operation.
const (
	// Generate is the only kind that is paid for. It includes embeddings.
	Generate Kind = iota
	CountTokens
	ListModels
)

// Operation is a method and path that the gateway serves.
type Operation struct {
	Provider config.ProviderType
	Kind     Kind

	endpoint *endpoint
	model    string // if the path names it
}

// Find returns the operation at a decoded path, which is relative to the API. The hint, which may be empty, decides
// between providers that share a path.
func Find(method, path string, hint config.ProviderType) (op Operation, ok bool) {
	op.Provider = ProviderOf(path, hint)
	if method == http.MethodGet && (path == "/v1/models" || path == "/v1beta/models") {
		op.Kind = ListModels
		return op, true
	}

	op.endpoint, op.model = formatOf(op.Provider).find(path)
	if method != http.MethodPost || op.endpoint == nil {
		return Operation{}, false
	}
	op.Kind = op.endpoint.kind
	return op, true
}

// ProviderOf returns the provider whose SDK most likely sent a request, even if its path isn't served. It goes by
// the path, then by the hint, and defaults to OpenAI.
func ProviderOf(path string, hint config.ProviderType) config.ProviderType {
	under := func(parent string) bool { return path == parent || strings.HasPrefix(path, parent+"/") }
	e, _ := gemini{}.find(path)
	switch {
	case under("/v1/messages"):
		return config.Anthropic
	case e != nil || under("/v1beta") || under("/v1alpha") || under("/upload/v1beta"):
		return config.Gemini
	case hint == "" || under("/v1/chat") || under("/v1/responses") || under("/v1/embeddings"):
		return config.OpenAI
	}
	return hint
}

// ErrorBody returns one of the gateway's errors in a provider's shape, so that its SDK shows the message.
func ErrorBody(p config.ProviderType, status, code int, message string) []byte {
	return formatOf(p).errorBody(status, code, message)
}

// ModelList returns the response to ListModels.
func ModelList(p config.ProviderType, names []string) []byte { return formatOf(p).modelList(names) }

// Request is what the gateway knows about a request before forwarding it. It refers to the body that it was read
// from, and is not safe for concurrent use.
type Request struct {
	Model  string
	Stream bool
	// Pinned is true if the request refers to state that one account has stored, so it must not fail over.
	Pinned bool
	// AddedUsage is true if For asks for a usage event that the client doesn't expect.
	AddedUsage bool

	demand
	flex     bool
	endpoint *endpoint
	query    []byte
	body     *jsonstrict.Body
}

// The fields that For may rewrite. The constants are indexes into the two Specs.
const (
	modelField = iota
	optionsField
	includeUsageField
)

var (
	bodyFields = jsonstrict.NewSpec("/model", "/stream_options", "/stream_options/include_usage")
	// modelCopies lists where a body may repeat the model that its path names.
	modelCopies     = []string{"/model", "/generateContentRequest/model", "/generate_content_request/model"}
	modelCopyFields = jsonstrict.NewSpec(modelCopies...)
)

// maxModel is the length of the longest model name, in bytes.
const maxModel = 256

// Read inspects a request, whose body may be split anywhere. It returns an *Unpriced for a feature that allow doesn't
// list, and any other error for a malformed request. Errors can be shown to the client.
func (op Operation) Read(query []byte, body [][]byte, allow []string) (*Request, error) {
	r := &Request{Model: op.model, endpoint: op.endpoint}
	if op.Kind == ListModels {
		return r, nil
	}

	spec := bodyFields
	if op.model != "" {
		spec = modelCopyFields
	}
	var err error
	r.body, err = spec.Read(body)
	if err != nil {
		return nil, err
	}

	if op.model == "" {
		r.Model, _ = r.body.Text(modelField)
	}
	if r.Model == "" || len(r.Model) > maxModel {
		return nil, fmt.Errorf("the field model must be a string of 1 to %d bytes", maxModel)
	}

	r.provider = op.Provider
	r.Stream = op.endpoint.streams
	r.choices = 1
	r.prompts = 1
	for _, piece := range body {
		r.size += int64(len(piece))
	}

	w := &walk{Request: r, cursor: r.body.Cursor(), allow: allow}
	w.object(func() { op.endpoint.read(w) })
	if w.err != nil {
		return nil, w.err
	}

	if r.Stream && op.endpoint.optInUsage {
		if err := r.askForUsage(); err != nil {
			return nil, err
		}
	}
	r.query = keptQuery(query)
	return r, nil
}

// IsOrdinary reports whether a provider that has no room for this request has none for others of its size either. That doesn't
// follow if the request counts tokens or uses the flex tier, which have their own capacity, or if its body doesn't
// bound its input, as with documents, image URLs and tools that the provider runs.
func (r *Request) IsOrdinary() bool { return r.endpoint.kind == Generate && !r.flex && !r.unbounded }

// askForUsage sets stream_options.include_usage, even if the client turned it off.
func (r *Request) askForUsage() error {
	if string(r.body.Raw(includeUsageField)) == "true" {
		return nil
	}

	r.AddedUsage = true
	switch kind := r.body.Kind(optionsField); {
	case kind == jsonstrict.Missing || kind == jsonstrict.Null:
		r.body.Set(optionsField, []byte(`{"include_usage":true}`))
	case kind != jsonstrict.Object || r.body.Len(optionsField) > jsonstrict.MaxText:
		return errors.New("the field stream_options must be a small object")
	case r.body.Kind(includeUsageField) != jsonstrict.Missing:
		r.body.Set(includeUsageField, []byte("true"))
	default:
		rest := strings.TrimSpace(string(r.body.Raw(optionsField)[1:]))
		if rest != "}" {
			rest = "," + rest
		}
		r.body.Set(optionsField, []byte(`{"include_usage":true`+rest))
	}
	return nil
}

// keptQuery returns the query parameters that are safe to forward. Others could hide the usage, as Google's fields
// and alt=proto do, or set request fields behind our back.
func keptQuery(query []byte) []byte {
	if len(query) == 0 {
		return nil
	}

	sent, _ := url.ParseQuery(string(query)) // malformed parameters are dropped like unknown ones
	kept := url.Values{}
	for _, name := range []string{"api-version", "beta"} {
		if sent.Has(name) {
			kept.Set(name, sent.Get(name))
		}
	}
	for _, name := range []string{"$alt", "alt"} {
		if alt := sent.Get(name); alt == "sse" || alt == "json" {
			kept.Set("alt", alt)
		}
	}
	return []byte(kept.Encode())
}

// For returns what to send to a provider that knows the model by the given name. The path is escaped, and relative
// to the base URL that the provider's SDK takes. Earlier results remain valid.
func (r *Request) For(model string) (path, query []byte, body [][]byte) {
	before, after, inPath := strings.Cut(r.endpoint.path, modelPlaceholder)
	switch {
	case inPath:
		model = strings.TrimPrefix(model, "models/")
		before += url.PathEscape(model) + after
		for i := range modelCopies {
			if r.body.Kind(i) != jsonstrict.Missing {
				r.body.Set(i, marshal("models/"+model))
			}
		}
	case model == r.Model:
		r.body.Set(modelField, nil)
	default:
		r.body.Set(modelField, marshal(model))
	}
	return []byte(before), r.query, r.body.Pieces()
}

// marshal encodes a value made of strings, numbers, slices and structs, which can't fail.
func marshal[T any](v T) []byte {
	text, _ := json.Marshal(v)
	return text
}
