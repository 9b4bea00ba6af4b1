package prices

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
)

// List is LiteLLM's model_prices_and_context_window.json, keyed by model.
type List map[string]listedModel

// listedModel holds the fields of one entry. They are decoded on demand, so that a flaw in one entry doesn't affect the others.
type listedModel map[string]json.RawMessage

// Parse parses LiteLLM's file, skipping entries that don't describe a model.
func Parse(text []byte) (List, error) {
	var entries map[string]json.RawMessage
	if err := json.Unmarshal(text, &entries); err != nil {
		if _, invalid := errors.AsType[*json.SyntaxError](err); invalid {
			return nil, err
		}
		return nil, errors.New("it is not a JSON object")
	}
	delete(entries, "sample_spec") // documents the fields

	list := List{}
	for key, raw := range entries {
		var m listedModel
		if json.Unmarshal(raw, &m) == nil && (m.has("litellm_provider") || m.has("input_cost_per_token")) {
			list[key] = m
		}
	}
	if len(list) == 0 {
		return nil, errors.New("it has no models")
	}
	return list, nil
}

func (m listedModel) has(field string) bool { return m[field] != nil && string(m[field]) != "null" }

// text returns a field's value if it is a string, and otherwise "".
func (m listedModel) text(field string) (s string) {
	_ = json.Unmarshal(m[field], &s)
	return s
}

// rateNames lists the rates of a price in the order in which they are printed.
var rateNames = []string{"input", "cachedInput", "cacheWrite", "cacheWrite1h", "output", "reasoning"}

// rateOfField maps LiteLLM's prices per token to rates. With tierSuffix, they belong to a long-context tier.
var (
	rateOfField = map[string]string{
		"input_cost_per_token":                      "input",
		"cache_read_input_token_cost":               "cachedInput",
		"input_cost_per_token_cache_hit":            "cachedInput",
		"cache_creation_input_token_cost":           "cacheWrite",
		"cache_creation_input_token_cost_above_1hr": "cacheWrite1h",
		"output_cost_per_token":                     "output",
		"output_cost_per_reasoning_token":           "reasoning",
	}
	tierSuffix = regexp.MustCompile(`_above_([1-9][0-9]{0,4})k_tokens$`)
)

// listedPrice is an entry of the list in the terms of the native format.
type listedPrice struct {
	// rates is keyed by the number of input tokens above which they apply, and then by name.
	rates map[int64]map[string]config.Decimal
	// maxInput and maxOutput are 0 if they don't apply or aren't listed.
	maxInput, maxOutput int64
	reasons             bool
	// webSearch is in dollars per 1,000 searches.
	webSearch config.Decimal
	// omitted names the fields with prices that have no rate.
	omitted []string
}

// convert returns the model's price. An error continues a sentence that begins with the model's name.
func (m listedModel) convert() (p listedPrice, err error) {
	mode := m.text("mode")
	if !slices.Contains([]string{"", "chat", "responses", "completion", "embedding"}, mode) {
		return p, fmt.Errorf("has the mode %q, but llm serves only text generation and embeddings", mode)
	}

	p.rates = map[int64]map[string]config.Decimal{}
	if err := cmp.Or(p.readRanges(m), p.readRates(m, 0)); err != nil {
		return p, err
	}
	p.readSearchFee(m)
	slices.Sort(p.omitted)
	p.omitted = slices.Compact(p.omitted)

	if _, priced := p.rates[0]["input"]; !priced {
		return p, errors.New("has no input_cost_per_token")
	}
	if len(p.rates) > 1+reader.MaxTiers {
		return p, fmt.Errorf("has more than %d tiers", reader.MaxTiers)
	}
	p.maxInput, err = m.tokens("max_input_tokens")
	if err != nil {
		return p, err
	}

	if mode == "embedding" {
		for above, rates := range p.rates {
			maps.DeleteFunc(rates, func(name string, _ config.Decimal) bool { return name == "output" || name == "reasoning" })
			if len(rates) == 0 {
				delete(p.rates, above)
			}
		}
		return p, nil
	}

	if _, priced := p.rates[0]["output"]; !priced {
		return p, errors.New("has no output_cost_per_token")
	}
	_, pricesReasoning := p.rates[0]["reasoning"]
	p.reasons = pricesReasoning || string(m["supports_reasoning"]) == "true"

	p.maxOutput, err = m.tokens("max_output_tokens")
	if err == nil && p.maxOutput == 0 {
		p.maxOutput, err = m.tokens("max_tokens")
	}
	if err == nil && p.maxOutput == 0 {
		err = errors.New("has no max_output_tokens, so its price must be written by hand")
	}
	return p, err
}

// readRates reads the prices among some fields, which apply above the given number of tokens unless their name says otherwise.
// If a rate is listed twice, the higher price wins.
func (p *listedPrice) readRates(fields listedModel, from int64) error {
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		if !fields.has(field) {
			continue
		}

		base := field
		above := from
		if found := tierSuffix.FindStringSubmatch(field); found != nil {
			thousands, _ := strconv.ParseInt(found[1], 10, 64) // the pattern admits only digits
			base = strings.TrimSuffix(field, found[0])
			above = thousands * 1000
		}

		name := rateOfField[base]
		if name == "" {
			n, isNumber := exactNumber(fields[field])
			isFree := isNumber && n.Sign() == 0
			if isPriceField(field) && !isFree {
				p.omitted = append(p.omitted, field)
			}
			continue
		}

		rate, ok := priceOf(1_000_000, fields[field])
		if !ok {
			return fmt.Errorf("has an invalid %s: must be a number from 0 to %v", field, float64(reader.MaxPrice)/1e6)
		}
		if name == "reasoning" && rate == 0 { // a placeholder, since no provider gives reasoning away
			continue
		}

		if p.rates[above] == nil {
			p.rates[above] = map[string]config.Decimal{}
		}
		p.rates[above][name] = max(p.rates[above][name], rate)
	}
	return nil
}

// isPriceField reports whether a field's name suggests a price. It excludes rangesField, which readRanges handles.
func isPriceField(field string) bool {
	if field == rangesField {
		return false
	}
	return strings.Contains(field, "cost") || strings.Contains(field, "multiplier") || strings.Contains(field, "pricing")
}

// searchField lists the dollars per web search for each size of the search context.
const searchField = "search_context_cost_per_query"

// readSearchFee takes the highest fee per search, because a request can choose any context size. The field remains
// among the omitted ones if it is malformed, or if the gateway can't count the provider's searches.
func (p *listedPrice) readSearchFee(m listedModel) {
	provider := m.text("litellm_provider")
	var fees map[string]json.RawMessage
	if !slices.Contains(searchProviders, provider) || json.Unmarshal(m[searchField], &fees) != nil {
		return
	}

	var highest config.Decimal
	for _, raw := range fees {
		fee, ok := priceOf(1000, raw)
		if !ok {
			return
		}
		highest = max(highest, fee)
	}

	p.webSearch = highest
	p.omitted = slices.DeleteFunc(p.omitted, func(field string) bool { return field == searchField })
}

// searchProviders lists the providers that serve OpenAI's Responses or Anthropic's Messages, which show their searches.
var searchProviders = []string{"openai", "azure", "azure_ai", "anthropic", "vertex_ai-anthropic_models"}

// rangesField lists prices by ranges of input tokens. Some providers' entries use it instead of tierSuffix.
const rangesField = "tiered_pricing"

func (p *listedPrice) readRanges(m listedModel) error {
	if !m.has(rangesField) {
		return nil
	}

	invalid := errors.New("has an invalid " + rangesField + ": must be a list of prices, each with a range of tokens")
	var tiers []listedModel
	if json.Unmarshal(m[rangesField], &tiers) != nil {
		return invalid
	}

	for _, tier := range tiers {
		var span []float64
		if json.Unmarshal(tier["range"], &span) != nil || len(span) != 2 || span[0] < 0 || span[0] > reader.MaxTokens {
			return invalid
		}
		if err := p.readRates(tier, int64(span[0])); err != nil {
			return err
		}
	}
	return nil
}

// exactNumber parses a JSON number without the rounding errors of a float.
func exactNumber(raw json.RawMessage) (*big.Rat, bool) { return new(big.Rat).SetString(string(raw)) }

// priceOf converts the dollars for one token or search to the dollars for count of them, rounding up.
func priceOf(count int64, raw json.RawMessage) (config.Decimal, bool) {
	n, ok := exactNumber(raw)
	if !ok || n.Sign() < 0 || n.Cmp(big.NewRat(reader.MaxPrice, count)) > 0 {
		return 0, false
	}

	n.Mul(n, big.NewRat(count*int64(config.One), 1))
	rate := new(big.Int).Quo(n.Num(), n.Denom()).Int64()
	if !n.IsInt() {
		rate++
	}
	return config.Decimal(rate), true
}

// tokens returns a number of tokens, or 0 if the field is missing.
func (m listedModel) tokens(field string) (int64, error) {
	if !m.has(field) {
		return 0, nil
	}
	n, ok := exactNumber(m[field])
	if !ok || !n.IsInt() || n.Sign() < 0 || n.Cmp(big.NewRat(reader.MaxTokens, 1)) > 0 {
		return 0, fmt.Errorf("has an invalid %s: must be an integer up to %d", field, reader.MaxTokens)
	}
	return n.Num().Int64(), nil
}

// yaml returns the price as a YAML flow mapping.
func (p listedPrice) yaml() string {
	rates := func(above int64) (fields []string) {
		for _, name := range rateNames {
			if rate, listed := p.rates[above][name]; listed {
				fields = append(fields, name+": "+rate.String())
			}
		}
		return fields
	}

	fields := rates(0)
	if p.webSearch > 0 {
		fields = append(fields, "webSearch: "+p.webSearch.String())
	}
	if p.maxInput > 0 {
		fields = append(fields, "maxInput: "+native.FormatInteger(p.maxInput))
	}
	if p.maxOutput > 0 {
		fields = append(fields, "maxOutput: "+native.FormatInteger(p.maxOutput))
	}
	if p.reasons {
		fields = append(fields, "reasons: true")
	}

	var tiers []string
	for _, above := range slices.Sorted(maps.Keys(p.rates))[1:] {
		tiers = append(tiers, "{above: "+native.FormatInteger(above)+", "+strings.Join(rates(above), ", ")+"}")
	}
	if tiers != nil {
		fields = append(fields, "tiers: ["+strings.Join(tiers, ", ")+"]")
	}
	return "{" + strings.Join(fields, ", ") + "}"
}
