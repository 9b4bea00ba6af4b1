package config

import (
	"time"
)

// PluginLLM names the step that reads requests to language models. Only the native format can configure it.
const PluginLLM = "LLM"

// ProviderType names the wire format that a provider speaks.
type ProviderType string

// The supported provider types.
const (
	OpenAI    ProviderType = "openai"
	Anthropic ProviderType = "anthropic"
	Gemini    ProviderType = "gemini"
)

// Defaults of an API with LLM.
const (
	DefaultLLMTimeout = 10 * time.Minute
	DefaultLLMWait    = 30 * time.Second
	DefaultMaxInput   = 200_000
	// DefaultWebSearches is how many searches a request reserves if it offers web search without limiting its use.
	DefaultWebSearches = 10
	// DefaultLLMRequestBody is the largest request body, in bytes.
	DefaultLLMRequestBody = 32 << 20
)

// NoWaitMillis is the wait of a dollar limit that sets wait: 0s, because a wait of 0 means that LLM.Wait applies.
const NoWaitMillis = 1

// LLM makes an API price each request by its model and tokens. One unit is a millionth of a dollar. The providers are the
// targets of the API's HTTPProxy, each with a Type.
type LLM struct {
	// Prices is keyed by the model names that clients send, which may contain * wildcards.
	Prices map[string]Price
	// Allow lists the request features that pass although their cost can't be computed.
	Allow []string `json:",omitempty"`
	// Wait is how long a request waits for other requests' reservations, unless the limit has a wait itself.
	Wait time.Duration
}

// Price describes what a model costs.
type Price struct {
	Rates
	// Tiers replace Rates for the whole request once its input is long enough. They are sorted by Above.
	Tiers []Tier `json:",omitempty"`
	// WebSearch is in dollars per 1,000 searches, in every tier.
	WebSearch Decimal `json:",omitempty"`
	// MaxInput and MaxOutput are the most tokens that a request can read and write. MaxOutput is 0 for a model without
	// output, such as one for embeddings.
	MaxInput, MaxOutput int64
	// InputOnly is true if the price says nothing about output, so that it covers only embeddings.
	InputOnly bool `json:",omitempty"`
	// Reasons is true if the model may bill tokens that its response doesn't show.
	Reasons bool `json:",omitempty"`
}

// Rates are in dollars per million tokens, which equals units per token. All defaults are filled in, except that the
// cache writes stay nil if they aren't set, because their defaults depend on the provider.
type Rates struct {
	Input, CachedInput, Output, Reasoning Decimal
	CacheWrite, CacheWrite1h              *Decimal `json:",omitempty"`
}

// Tier holds the rates for requests with more than Above input tokens, including cached ones.
type Tier struct {
	Above int64
	Rates
}

// PriceOf returns the entry of Prices that applies to a model, and its name. An exact name wins, followed by the longest
// matching pattern.
func (l *LLM) PriceOf(model string) (name string, price Price, priced bool) {
	if price, exact := l.Prices[model]; exact {
		return model, price, true
	}

	for pattern := range l.Prices {
		if outranks(pattern, name) && matches(pattern, model) {
			name = pattern
		}
	}
	return name, l.Prices[name], name != ""
}

// example is API.Example for a provider of an API that is served at the given URL.
func (t *Target) example(baseURL string) string {
	path := "/v1beta/models/MODEL:generateContent"
	switch t.Type {
	case OpenAI: // its URL includes the version
		return "POST " + baseURL + "/v1/chat/completions → " + t.URL + "/chat/completions"
	case Anthropic:
		path = "/v1/messages"
	}
	return "POST " + baseURL + path + " → " + t.URL + path
}
