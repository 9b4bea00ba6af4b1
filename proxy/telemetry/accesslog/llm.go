package accesslog

import (
	"strconv"

	"github.com/tollgate/tollgate/store/config"
)

// LLM holds the fields of a request to a language model.
type LLM struct {
	// Model is the name that the client sent.
	Model string
	// Charged is true if a provider has taken the request. Only then are the other fields logged.
	Charged bool
	Tokens  Tokens
	// Searches is the number of web searches, which is logged unless it is 0.
	Searches int64
	// Units is the cost. It is Estimated if the provider's final usage is missing.
	Units     int64
	Estimated bool
}

// Tokens counts each token under exactly one kind.
type Tokens struct {
	Input, CachedInput, CacheWrite, CacheWrite1h, Output, Reasoning int64
}

// All yields the name of each kind, as in a price, and its count.
func (t Tokens) All(yield func(kind string, count int64) bool) {
	_ = yield("input", t.Input) && yield("cachedInput", t.CachedInput) && yield("cacheWrite", t.CacheWrite) &&
		yield("cacheWrite1h", t.CacheWrite1h) && yield("output", t.Output) && yield("reasoning", t.Reasoning)
}

func (l *LLM) append(dst []byte) []byte {
	dst = appendText(dst, `,"model":`, l.Model)
	if !l.Charged {
		return dst
	}

	for kind, count := range l.Tokens.All {
		dst = append(dst, `,"`...)
		dst = append(dst, kind...)
		dst = appendNumber(dst, `Tokens":`, count)
	}
	if l.Searches > 0 {
		dst = appendNumber(dst, `,"webSearches":`, l.Searches)
	}

	dst = append(append(dst, `,"costDollars":`...), config.Decimal(l.Units).String()...)
	return strconv.AppendBool(append(dst, `,"estimated":`...), l.Estimated)
}
