package main

import (
	"os"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
)

const priceFile = "testdata/prices.json"

func TestPrices(t *testing.T) {
	t.Parallel()
	const (
		owl   = "owl-1: {input: 1.1, cachedInput: 0.11, output: 29, webSearch: 10, maxInput: 272_000, maxOutput: 128_000, reasons: true}"
		mini  = "owl-1-mini: {input: 0.100001, output: 0.000001, maxOutput: 4096}"
		flash = "wren-flash: {input: 0.1, output: 0.4, reasoning: 3, maxOutput: 8192, reasons: true}"
		pro   = "wren-pro: {input: 1, output: 4, maxOutput: 8192}"
		heron = "heron-4: {input: 4, cachedInput: 0.4, cacheWrite: 5, cacheWrite1h: 8, output: 20, maxInput: 1_000_000, maxOutput: 64_000, " +
			"tiers: [{above: 200_000, input: 8, cachedInput: 0.8, cacheWrite: 10, cacheWrite1h: 16, output: 30}]}"
		extras = "warning: owl-1 has prices that the block can't express: input_cost_per_token_above_272k_tokens_priority, input_cost_per_token_priority\n"
	)
	for _, c := range []struct {
		models   string
		lines    []string
		warnings string
	}{
		{"heron-4 owl-1", []string{heron, owl}, extras},
		{"owl-1* owl-1", []string{owl, mini}, extras + `warning: skipped owl-1-image, which has the mode "image_generation", but llm serves only text generation and embeddings` + "\n"},
		{"owl-embed ft:owl-1", []string{"owl-embed: {input: 0.02, maxInput: 8191}", `"ft:owl-1": {input: 0, output: 0, maxOutput: 100}`}, ""},
		{"azure/owl-1", []string{"owl-1: {input: 2, output: 30, maxOutput: 1000}"}, ""},
		{"anthropic/heron-4 anthropic/*", []string{heron}, ""},
		{"gemini/wren-*", []string{flash, pro}, ""},
		{"wren-flash wren-f*", []string{flash}, ""},
		{"wren-pro", []string{"wren-pro: {input: 2, output: 4, maxOutput: 8192}"},
			"warning: wren-pro has the prices of vertex_ai-language-models; for the Gemini API, ask for gemini/wren-pro, which differs\n"},
		{"lab/finch", []string{"lab/finch: {input: 1, output: 5, maxInput: 250_000, maxOutput: 2000, tiers: [{above: 32_000, input: 3, output: 9}]}"}, ""},
	} {
		got := command{args: words("prices " + priceFile + " " + c.models)}.run(t.Context())
		want := outcome{0, "prices:  # dollars per million tokens\n  " + strings.Join(c.lines, "\n  ") + "\n", c.warnings}
		if got != want {
			t.Errorf("%s:\ngot  %+v\nwant %+v", c.models, got, want)
		}
		file := "apis:\n  ai:\n    auth: apiKey\n    llm:\n      providers: {type: openai, key: k}" + strings.ReplaceAll("\n"+got.out, "\n", "\n      ")
		if doc, err := native.Parse([]byte(file), reader.Options{}); err != nil {
			t.Errorf("%s: %v", c.models, err)
		} else if len(doc.Warnings) > 0 || len(doc.API.Plugins.LLM.Prices) != len(c.lines) {
			t.Errorf("%s: read %v with the warnings %v", c.models, doc.API.Plugins.LLM.Prices, doc.Warnings)
		}
	}
}

func TestPricesFromOtherInputs(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(priceFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"-", writeFile(t, "marked.json", "\ufeff"+string(text))} {
		if got := (command{args: []string{"prices", file, "owl-embed"}, stdin: string(text)}).run(t.Context()); got.status != 0 || !strings.Contains(got.out, "input: 0.02") {
			t.Errorf("%s: %+v", file, got)
		}
	}
}

func TestPricesOfWebSearches(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ model, provider, fees, want string }{
		{"m-1", "anthropic", `{"search_context_size_low":0.025,"search_context_size_high":0.0275}`, "webSearch: 27.5, "},
		{"m-1", "gemini", `{"search_context_size_low":0.035}`, ""},
		{"m-search-preview", "openai", `{"search_context_size_low":0.03}`, ""},
		{"m-1", "openai", `{"search_context_size_low":-1}`, ""},
	} {
		list := `{"` + c.model + `":{"litellm_provider":"` + c.provider + `","input_cost_per_token":0,"output_cost_per_token":0,"max_tokens":9,` +
			`"search_context_cost_per_query":` + c.fees + `}}`
		got := command{args: words("prices - " + c.model), stdin: list}.run(t.Context())
		if !strings.Contains(got.out, "output: 0, "+c.want+"maxOutput") || strings.Contains(got.err, "search_context_cost_per_query") != (c.want == "") {
			t.Errorf("%s with %s: got %+v", c.provider, c.fees, got)
		}
	}
}

// TestPricesErrors checks that the command prints no block unless it can price every model.
func TestPricesErrors(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		priceFile:                                   "MODEL is missing",
		priceFile + " heron-4 owl1":                 "the file has no model owl1; did you mean owl-1 or ",
		priceFile + " heron":                        "did you mean heron-4?",
		priceFile + " sample_spec":                  "the file has no model sample_spec\n",
		priceFile + " herron-*":                     "no model matches herron-*; did you mean heron-4?",
		priceFile + " *-image":                      "no model that matches *-image can be priced",
		priceFile + " owl-1 azure/owl-1":            "owl-1 and azure/owl-1 have different prices, but clients call both owl-1",
		priceFile + " swift":                        "several providers sell swift; choose one of azure/swift, reseller/swift",
		priceFile + " azure/swift":                  "azure/swift has no output_cost_per_token",
		priceFile + " reseller/swift":               "has no max_output_tokens",
		priceFile + " by-the-second":                "has no input_cost_per_token",
		priceFile + " negative":                     "has an invalid input_cost_per_token: must be a number from 0 to 0.01",
		priceFile + " quoted":                       "has an invalid input_cost_per_token",
		writeFile(t, "page", "<html>") + " owl-1":   "is not LiteLLM's model_prices_and_context_window.json: invalid character '<'",
		writeFile(t, "list", "[]") + " owl-1":       "it is not a JSON object",
		writeFile(t, "other", `{"a":1}`) + " owl-1": "it has no models",
	} {
		if got := (command{args: words("prices " + args)}).run(t.Context()); got.status == 0 || got.out != "" || !strings.Contains(got.err, want) {
			t.Errorf("%s: got %+v, want %q", args, got, want)
		}
	}
}
