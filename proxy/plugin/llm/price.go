package llm

import "github.com/tollgate/tollgate/store/config"

const (
	// maxUnits caps what one request can reserve or cost, at $1,000.
	maxUnits = 1_000_000_000
	// maxTokens caps every count, so that the product of two can't overflow.
	maxTokens = 2_000_000_000

	// bytesPerToken is used for estimates only. It is the middle of the range for English, which runs from about 3.5
	// to 5.5 depending on the tokenizer and the subject.
	bytesPerToken = 4.5
	// messageTokens estimates the tokens that frame a message.
	messageTokens = 4
	// imageTokens estimates an image. An inline image reserves at least maxImageTokens, because a small file can
	// have many pixels.
	imageTokens    = 1_500
	maxImageTokens = 5_000
)

// Tokens counts the tokens of a request by price. No token is in more than one field, so Input excludes cached tokens
// and Output excludes reasoning.
type Tokens struct {
	Input, CachedInput, CacheWrite, CacheWrite1h, Output, Reasoning int64
}

func (t Tokens) allInput() int64 { return t.Input + t.CachedInput + t.CacheWrite + t.CacheWrite1h }

// demand holds the facts about a request that determine its reservation and its estimated input.
type demand struct {
	provider config.ProviderType
	// size is the most input tokens that the body can contain, and text is the size in bytes of what the model reads.
	size, text int64
	// prompts is the number of inputs that may each be as long as the model allows.
	prompts int64
	// unbounded is true if size doesn't limit the input, and unseen if text doesn't even approximate it.
	unbounded, unseen bool
	// cacheWrite and longCacheWrite are true if the request asks for those cache writes.
	cacheWrite, longCacheWrite bool
	// limit is the token limit for each of the choices, or 0. predicted is the size of a predicted output, which is
	// billed even where the model rejects it.
	limit, choices, predicted int64
	// unlimited is true if another field may lift the limit.
	unlimited bool
	// searches is how many web searches the request's tools allow. toolCalls, unless it is 0, replaces that number.
	searches, toolCalls int64
	// embeds is true if the request has no output tokens.
	embeds bool
}

// Reservation returns the most that the request can cost, in units from 1 to 1e9.
func (r *Request) Reservation(p *config.Price) int64 { return r.reservation(p) }

// HasOutput reports whether the request makes the model write tokens.
func (r *Request) HasOutput() bool { return r.endpoint.kind == Generate && !r.embeds }

// TokenLimit returns the most output tokens that the request asks for, or 0 if it leaves that to the model.
func (r *Request) TokenLimit() int64 { return r.limit * r.choices }

func (d *demand) reservation(p *config.Price) int64 {
	input := d.maxInput(p)
	output := d.maxOutput(p)
	inputRate, outputRate := d.highestRates(&p.Rates)
	for i := range p.Tiers {
		// MaxInput caps the tokens that are reserved, but the provider may accept a longer body and bill it in a higher tier.
		if tier := &p.Tiers[i]; max(input, d.size) > tier.Above {
			in, out := d.highestRates(&tier.Rates)
			inputRate = max(inputRate, in)
			outputRate = max(outputRate, out)
		}
	}

	return max(1, amount(0).plus(input, inputRate).plus(output, outputRate).plusSearches(d.maxSearches(), p).units())
}

func (d *demand) maxInput(p *config.Price) int64 {
	limit := min(p.MaxInput, maxTokens) * d.prompts
	if d.unbounded {
		return limit
	}
	return min(d.size, limit)
}

func (d *demand) maxOutput(p *config.Price) int64 {
	switch {
	case d.embeds:
		return 0
	case d.limit > 0 && !d.unlimited:
		return (d.limit + d.predicted) * d.choices
	}
	return (max(min(p.MaxOutput, maxTokens), d.limit) + d.predicted) * d.choices
}

// highestRates returns the highest prices that could apply to an input token and to an output token.
func (d *demand) highestRates(r *config.Rates) (input, output config.Decimal) {
	write, longWrite := d.cacheWriteRates(r)
	input = max(r.Input, r.CachedInput)
	if d.cacheWrite || d.provider != config.Anthropic { // the others write to their caches unasked
		input = max(input, write)
	}
	if d.longCacheWrite {
		input = max(input, longWrite)
	}
	return input, max(r.Output, r.Reasoning)
}

func (d *demand) cacheWriteRates(r *config.Rates) (write, longWrite config.Decimal) {
	write = r.Input
	if d.provider == config.Anthropic {
		write += (r.Input + 3) / 4
	}
	if r.CacheWrite != nil {
		write = *r.CacheWrite
	}

	switch {
	case r.CacheWrite1h != nil:
		return write, *r.CacheWrite1h
	case d.provider == config.Anthropic:
		return write, 2 * r.Input
	}
	return write, write
}

// cost returns the price of the tokens and the web searches in units.
func (d *demand) cost(p *config.Price, t Tokens, searches int64) int64 {
	r := &p.Rates
	for i := range p.Tiers {
		if t.allInput() > p.Tiers[i].Above {
			r = &p.Tiers[i].Rates
		}
	}

	write, longWrite := d.cacheWriteRates(r)
	return amount(0).plus(t.Input, r.Input).plus(t.CachedInput, r.CachedInput).
		plus(t.CacheWrite, write).plus(t.CacheWrite1h, longWrite).
		plus(t.Output, r.Output).plus(t.Reasoning, r.Reasoning).plusSearches(searches, p).units()
}

// amount is an exact sum in millionths of a unit, which saturates at maxUnits.
type amount int64

func (a amount) plus(tokens int64, rate config.Decimal) amount {
	const maxAmount = maxUnits * amount(config.One)
	if rate > 0 && amount(tokens) > (maxAmount-a)/amount(rate) {
		return maxAmount
	}
	return a + amount(tokens)*amount(rate)
}

// plusSearches adds web searches, which are priced per thousand rather than per million.
func (a amount) plusSearches(searches int64, p *config.Price) amount {
	return a.plus(searches*1000, p.WebSearch)
}

// units rounds up.
func (a amount) units() int64 { return int64((a + amount(config.One) - 1) / amount(config.One)) }
