package config

import (
	"fmt"
	"strconv"
	"strings"
)

// UsageCost is what a call of the endpoint takes of every condition (plugin USAGE_COST).
// Ours.
type UsageCost struct {
	// Units is 1 to 10^9.
	Units int64 `json:"units"`
	// SettleHeader, unless it is empty, is the header of the backend's answer
	// that says how many units it was; Units are reserved until then.
	SettleHeader string `json:"settleHeader,omitempty"`

	// UnitsFrom are JSON Pointers into the body of the request. The first one that leads to a
	// whole number says how much is reserved: that number times UnitsWeight, in place of Units.
	// A nil UnitsWeight is 1.
	UnitsFrom   []string `json:"unitsFrom,omitempty"`
	UnitsWeight *Decimal `json:"unitsWeight,omitempty"`
	// UnitsPerByte adds to that for each byte of the request's body; nil: nothing does.
	UnitsPerByte *Decimal `json:"unitsPerByte,omitempty"`
	// MaxUnits is the most that is reserved, and what is reserved if the body is too long to be
	// held. It is there if the body is needed: see ReadsBody.
	MaxUnits int64 `json:"maxUnits,omitempty"`
	// ModelFrom is a JSON Pointer to a text in the request; empty: there is none. ModelWeights
	// are the factors for texts, by patterns in which a star stands for any text.
	ModelFrom    string             `json:"modelFrom,omitempty"`
	ModelWeights map[string]Decimal `json:"modelWeights,omitempty"`

	// SettleFrom are the numbers of the answer that say how many units it was, together; nil:
	// SettleHeader or Units say it.
	SettleFrom []Settlement `json:"settleFrom,omitempty"`
	// IncludeUsage has requests in OpenAI's format ask for the usage of their streams, and keeps
	// the event with it from clients that did not ask.
	IncludeUsage bool `json:"includeUsage,omitempty"`
}

// Settlement is a number in the body of an answer.
type Settlement struct {
	// At are JSON Pointers. The last number that is found at any of them counts.
	At []string `json:"at"`
	// Weight is the units for each; nil means 1.
	Weight *Decimal `json:"weight,omitempty"`
}

// ReadsBody tells whether the cost depends on the body of the request.
func (c *UsageCost) ReadsBody() bool {
	return len(c.UnitsFrom) > 0 || c.UnitsPerByte != nil || c.ModelFrom != ""
}

// ModelWeight is the factor of a model: that of its name if there is one, or else that of the
// longest pattern that matches. Without any, it is One.
func (c *UsageCost) ModelWeight(model string) Decimal {
	weight, length := One, -1
	for pattern, w := range c.ModelWeights {
		if pattern == model {
			return w
		}
		n := len(pattern)
		if n < length || !matches(pattern, model) {
			continue
		}
		if n > length || w > weight { // of two that fit alike, the same one each time
			weight, length = w, n
		}
	}
	return weight
}

// TopWeight is the largest factor of a model.
func (c *UsageCost) TopWeight() Decimal {
	top := One
	if _, ok := c.ModelWeights["*"]; ok {
		top = 0
	}
	for _, w := range c.ModelWeights {
		top = max(top, w)
	}
	return top
}

// matches tells whether a pattern with stars fits the whole text.
func matches(pattern, text string) bool {
	parts := strings.Split(pattern, "*")
	first, last := parts[0], parts[len(parts)-1]
	if len(parts) == 1 {
		return pattern == text
	}
	if len(text) < len(first)+len(last) || !strings.HasPrefix(text, first) || !strings.HasSuffix(text, last) {
		return false
	}
	rest := text[len(first) : len(text)-len(last)]
	for _, part := range parts[1 : len(parts)-1] {
		at := strings.Index(rest, part)
		if at < 0 {
			return false
		}
		rest = rest[at+len(part):]
	}
	return true
}

// Decimal is a number with up to six digits behind the point, in millionths.
type Decimal int64

// One is the Decimal 1.
const One Decimal = 1_000_000

const DecimalDigits = 6

// ParseDecimal reads digits with or without a point. It knows no exponents.
func ParseDecimal(text string) (d Decimal, ok bool) {
	whole, fraction, _ := strings.Cut(text, ".")
	if len(fraction) > DecimalDigits {
		return 0, false
	}
	n, err := strconv.ParseInt(whole+fraction+strings.Repeat("0", DecimalDigits-len(fraction)), 10, 64)
	return Decimal(n), err == nil
}

func (d Decimal) String() string {
	sign := ""
	if d < 0 {
		sign, d = "-", -d
	}
	return strings.TrimRight(strings.TrimRight(fmt.Sprintf("%s%d.%06d", sign, d/One, d%One), "0"), ".")
}

// MarshalJSON implements json.Marshaler.
func (d Decimal) MarshalJSON() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalJSON implements json.Unmarshaler.
func (d *Decimal) UnmarshalJSON(text []byte) error {
	n, ok := ParseDecimal(string(text))
	if !ok {
		return fmt.Errorf("%s is no number with at most %d digits behind the point", text, DecimalDigits)
	}
	*d = n
	return nil
}
