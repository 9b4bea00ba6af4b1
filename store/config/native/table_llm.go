package native

import (
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

var llm = &Type{Kind: Object, Name: "llm", Want: "a map with providers and prices", Fields: []Field{
	{
		Name:     "providers",
		Type:     list(llmProvider, 1, config.MaxTargets),
		Required: true,
		Help: "Where requests are forwarded. A request goes to the first provider that speaks its format, " +
			"serves its model, has budget left and is not backing off.",
	},
	{
		Name:     "prices",
		Type:     &Type{Kind: Map, Elem: price, Min: 1, Max: reader.MaxPrices, Want: "a map from model names to prices"},
		Required: true,
		Help: "The prices, by the model name that clients send. Names may contain `*`; " +
			"an exact name wins, followed by the longest pattern. Requests for other models are rejected.",
	},
	{
		Name: "allow",
		Type: list(&Type{Want: "a feature name such as web_search"}, 0, reader.MaxAllowed),
		Help: "Request features to admit although the prices don't cover them. " +
			"The error that rejects such a request names the entry to add.",
	},
	{
		Name:    "wait",
		Type:    waitTime,
		Default: "`" + FormatDuration(config.DefaultLLMWait.Milliseconds()) + "`",
		Help: "How long a request waits if only the reservations of other requests block it. " +
			"A limit's own `wait` takes precedence.",
	},
	{
		Name:    "timeout",
		Type:    backend.field("timeout").Type,
		Default: "`" + FormatDuration(config.DefaultLLMTimeout.Milliseconds()) + "`",
		Help:    "How long to wait for a provider's response.",
	},
	{
		Name:    "maxRequestBody",
		Type:    backend.field("maxRequestBody").Type,
		Default: "`" + FormatSize(config.DefaultLLMRequestBody) + "`",
		Help:    backend.field("maxRequestBody").Help,
	},
	{Name: "caCertificate", Type: pemText, Default: "the node's roots", Help: "The CAs to trust for https providers."},
}}

var llmProvider = &Type{Kind: Object, Name: "llmProvider", Want: "a map with type and key", Fields: []Field{
	{
		Name:     "type",
		Type:     oneOf(string(config.OpenAI), string(config.Anthropic), string(config.Gemini)),
		Required: true,
		Help:     "The format that the provider speaks. Requests are never translated to another format.",
	},
	{
		Name: "key",
		Type: secret,
		Help: "Your API key at the provider, or `${secret:NAME}`. Exports mask a literal key. " +
			"Required unless `url` is set.",
	},
	{
		Name:    "url",
		Type:    webURL,
		Default: "the public API of OpenAI, Anthropic or Google",
		Help: "The base URL that the provider's SDK would take. " +
			"It usually ends in `/v1` for `openai`, and has no version for the other types.",
	},
	{
		Name:    "name",
		Type:    targetName,
		Default: "the type, then `openai-2` and so on",
		Help: "Identifies the provider in metrics and logs, and its `limits`. " +
			"Required with `limits` if another provider could get the same default.",
	},
	{
		Name:    "models",
		Type:    target.field("models").Type,
		Default: "all",
		Help: "The models that the provider serves. Names may contain `*`. " +
			"In a map, the value is the provider's name for the model, and `\"\"` keeps the name.",
	},
	{
		Name: "limits",
		Type: target.field("limits").Type,
		Help: "Cluster-wide spending caps in dollars, which never fail open.",
	},
}}

var (
	rate   = &Type{Kind: Decimal, Max: reader.MaxPrice, Dollars: true}
	tokens = integer(1, reader.MaxTokens)
)

var price = &Type{Kind: Object, Name: "price", Want: "a map with input, output and maxOutput", Fields: []Field{
	{
		Name:     "input",
		Type:     rate,
		Required: true,
		Help:     "Dollars per million input tokens. Like the other rates, it may be written `1.25` or `$1.25`.",
	},
	{Name: "cachedInput", Type: rate, Default: "`input`", Help: "The rate for input that is read from the provider's cache."},
	{
		Name:    "cacheWrite",
		Type:    rate,
		Default: "1.25 × `input` at Anthropic, otherwise `input`",
		Help:    "The rate for input that is written to the cache.",
	},
	{
		Name:    "cacheWrite1h",
		Type:    rate,
		Default: "2 × `input` at Anthropic, otherwise `cacheWrite`",
		Help:    "The rate for input that is written to Anthropic's one-hour cache or OpenAI's 12-hour cache.",
	},
	{
		Name: "output",
		Type: rate,
		Help: "The rate for output tokens. Omit it only for a model without output, such as one for embeddings.",
	},
	{
		Name:    "reasoning",
		Type:    rate,
		Default: "`output`",
		Help:    "The rate for reasoning tokens, if the provider reports them separately.",
	},
	{
		Name:    "webSearch",
		Type:    rate,
		Default: "`0`",
		Help: "Dollars per 1,000 web searches in Anthropic's Messages or OpenAI's Responses. " +
			"Requests can search only if `allow` lists `web_search`.",
	},
	{
		Name:    "maxInput",
		Type:    tokens,
		Default: "`" + FormatInteger(config.DefaultMaxInput) + "`",
		Help:    "The most input tokens that a request reserves. Set it to the model's context window.",
	},
	{
		Name: "maxOutput",
		Type: tokens,
		Help: "The output tokens that a request without a token limit reserves. Required unless output is free.",
	},
	{
		Name:    "reasons",
		Type:    boolean,
		Default: "`false`",
		Help: "The model may bill tokens that its response doesn't show, " +
			"so an interrupted stream is read until its usage arrives.",
	},
	{Name: "tiers", Type: list(tier, 0, reader.MaxTiers), Help: "Other rates for requests with a long input."},
}}

var tier = &Type{Kind: Object, Name: "tier", Want: "a map with above and rates", Fields: []Field{
	{
		Name:     "above",
		Type:     tokens,
		Required: true,
		Help: "The tier's rates apply to the whole request if it has more input tokens than this, " +
			"including cached ones.",
	},
	{Name: "input", Type: rate, Default: "the rate below this tier", Help: "Dollars per million input tokens."},
	{
		Name:    "cachedInput",
		Type:    rate,
		Default: "the tier's `input` if it has one, otherwise the rate below",
		Help:    "The rate for input that is read from the cache.",
	},
	{
		Name:    "cacheWrite",
		Type:    rate,
		Default: "the rate below, raised in proportion to `input`",
		Help:    "The rate for input that is written to the cache.",
	},
	{
		Name:    "cacheWrite1h",
		Type:    rate,
		Default: "the rate below, raised in proportion to `input`",
		Help:    "The rate for input that is written to the one-hour cache.",
	},
	{Name: "output", Type: rate, Default: "the rate below this tier", Help: "The rate for output tokens."},
	{
		Name:    "reasoning",
		Type:    rate,
		Default: "the rate below, raised in proportion to `output`",
		Help:    "The rate for reasoning tokens.",
	},
}}
