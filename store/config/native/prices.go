package native

import (
	"cmp"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// prices reads llm.prices, given the API's providers.
func (p *parser) prices(n *node, providers []config.Target) map[string]config.Price {
	prices := map[string]config.Price{}
	for _, v := range n.all() {
		if v.key == "" || len(v.key) > reader.MaxModelBytes {
			p.Fail(v.Value, "a model name must have 1 to %d bytes", reader.MaxModelBytes)
		} else if !slices.ContainsFunc(providers, func(t config.Target) bool { return t.MayServe(v.key) }) {
			p.Warn(v.Value, "has no effect, because no provider serves this model; add it to a provider's models")
		}
		prices[v.key] = p.price(v)
	}
	return prices
}

func (p *parser) price(n *node) config.Price {
	price := config.Price{
		Rates:     p.rates(n, config.Rates{}),
		Reasons:   n.get("reasons").isTrue(),
		InputOnly: n.get("output") == nil,
		MaxInput:  n.get("maxInput").numberOr(config.DefaultMaxInput),
		MaxOutput: n.get("maxOutput").numberOr(0),
	}
	if fee := p.decimal(n.get("webSearch"), 0, reader.MaxPrice); fee != nil {
		price.WebSearch = *fee
	}

	tiers := slices.Clone(n.get("tiers").all())
	slices.SortStableFunc(tiers, func(a, b *node) int { return cmp.Compare(a.get("above").number, b.get("above").number) })
	below := config.Tier{Rates: price.Rates}
	billsOutput := below.Output > 0 || below.Reasoning > 0
	for _, item := range tiers {
		above := item.get("above")
		switch {
		case above.number == below.Above:
			p.Fail(above.Value, reader.ListedTwice)
		case len(item.all()) == 1:
			p.Fail(item.Value, "has no rates; add at least input or output")
		case above.number >= price.MaxInput && n.get("maxInput") == nil:
			p.Warn(above.Value, "is not below the default maxInput of %s, "+
				"so requests in this tier reserve too little; set maxInput to the model's context window",
				FormatInteger(price.MaxInput))
		}

		below = config.Tier{Above: above.number, Rates: p.rates(item, below.Rates)}
		price.Tiers = append(price.Tiers, below)
		billsOutput = billsOutput || below.Output > 0 || below.Reasoning > 0
	}

	switch {
	case n.get("output") == nil && (billsOutput || price.MaxOutput > 0 || price.Reasons):
		p.missing(n, "output", "must be the dollars per million output tokens; if they are free, write output: 0")
	case billsOutput && price.MaxOutput == 0:
		p.missing(n, "maxOutput", "must be the most tokens that the model can write, which a request without a token limit reserves")
	}
	return price
}

// rates reads the rates of a price, or those of a tier over the rates below it. A rate that a tier omits never falls
// below the one that it replaces, unless it follows an input or output that the tier lowers on purpose.
func (p *parser) rates(n *node, below config.Rates) config.Rates {
	read := func(key string) *config.Decimal { return p.decimal(n.get(key), 0, reader.MaxPrice) }

	r := below
	if input := read("input"); input != nil {
		r.Input = *input
		r.CachedInput = max(*input, below.CachedInput)
	}
	r.CachedInput = *cmp.Or(read("cachedInput"), &r.CachedInput)
	r.CacheWrite = cmp.Or(read("cacheWrite"), raised(below.CacheWrite, below.Input, r.Input))
	r.CacheWrite1h = cmp.Or(read("cacheWrite1h"), raised(below.CacheWrite1h, below.Input, r.Input))

	r.Output = *cmp.Or(read("output"), &below.Output)
	r.Reasoning = r.Output
	if below.Reasoning != below.Output {
		r.Reasoning = *raised(&below.Reasoning, below.Output, r.Output)
	}
	r.Reasoning = *cmp.Or(read("reasoning"), &r.Reasoning)
	return r
}

// raised returns a rate, which may be nil, after it has followed the rise of another rate.
func raised(rate *config.Decimal, from, to config.Decimal) *config.Decimal {
	switch {
	case rate == nil || to <= from:
		return rate
	case from == 0:
		return new(*rate + to)
	}
	scaled := math.Ceil(float64(*rate) * float64(to) / float64(from))
	return new(config.Decimal(min(scaled, float64(reader.MaxPrice*config.One))))
}
