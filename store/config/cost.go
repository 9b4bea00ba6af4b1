package config

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// UsageCost configures the USAGE_COST plugin, which sets how many units a request consumes from each limit.
type UsageCost struct {
	// Units ranges from 1 to 10^9.
	Units int64 `json:"units"`
	// SettleHeader, if set, names the response header in which the backend reports the actual cost. The amount
	// in Units stays reserved until that header arrives.
	SettleHeader string `json:"settleHeader,omitempty"`

	// UnitsFrom lists JSON Pointers into the request body. The largest integer found there is multiplied by
	// UnitsWeight (default 1), and the result is reserved instead of Units.
	UnitsFrom   []string `json:"unitsFrom,omitempty"`
	UnitsWeight *Decimal `json:"unitsWeight,omitempty"`
	// UnitsPerByte, if set, adds to the reservation for each byte of the request body.
	UnitsPerByte *Decimal `json:"unitsPerByte,omitempty"`
	// MaxUnits caps the reservation, and is reserved in full if the body is too long to buffer. It is required
	// if ReadsBody is true.
	MaxUnits int64 `json:"maxUnits,omitempty"`
	// ModelFrom is an optional JSON Pointer to the model name in the request body. ModelWeights maps model
	// names, which may contain * wildcards, to cost factors.
	ModelFrom    string             `json:"modelFrom,omitempty"`
	ModelWeights map[string]Decimal `json:"modelWeights,omitempty"`

	// SettleFrom lists the numbers in the response body that add up to the actual cost. If it is nil,
	// SettleHeader or Units determines the cost.
	SettleFrom []Settlement `json:"settleFrom,omitempty"`
	// IncludeUsage makes OpenAI-style streaming requests ask for usage, and hides the resulting event from
	// clients that did not ask for it.
	IncludeUsage bool `json:"includeUsage,omitempty"`

	// Statuses, if set, makes a request free unless its response has one of these statuses. Only the native format has it.
	Statuses quota.Statuses `json:"statuses,omitempty"`
}

// Settlement locates a number in the response body.
type Settlement struct {
	// At lists JSON Pointers. The last number found at any of them is used.
	At []string `json:"at"`
	// Weight multiplies the number, and defaults to 1.
	Weight *Decimal `json:"weight,omitempty"`
}

// ReadsBody reports whether the cost depends on the request body.
func (c *UsageCost) ReadsBody() bool {
	return len(c.UnitsFrom) > 0 || c.UnitsPerByte != nil || len(c.ModelWeights) > 0
}

// ModelWeight returns a model's cost factor. An exact name wins, followed by the longest matching pattern. The
// default is One.
func (c *UsageCost) ModelWeight(model string) Decimal {
	weight, longest := One, -1
	for pattern, w := range c.ModelWeights {
		if pattern == model {
			return w
		}

		n := len(pattern)
		if n < longest || !matches(pattern, model) {
			continue
		}
		if n > longest || w > weight { // break ties deterministically
			weight, longest = w, n
		}
	}
	return weight
}

// TopWeight returns the largest factor that any model can have.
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

// Decimal is a fixed-point number with six decimal places, stored in millionths.
type Decimal int64

// One is the Decimal 1.
const One Decimal = 1_000_000

// DecimalDigits is the number of decimal places in a Decimal.
const DecimalDigits = 6

// ParseDecimal parses a number with an optional decimal point. Exponents are not supported.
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
		sign = "-"
		d = -d
	}
	padded := fmt.Sprintf("%s%d.%06d", sign, d/One, d%One)
	return strings.TrimRight(strings.TrimRight(padded, "0"), ".")
}

// MarshalJSON implements json.Marshaler.
func (d Decimal) MarshalJSON() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalJSON implements json.Unmarshaler.
func (d *Decimal) UnmarshalJSON(text []byte) error {
	n, ok := ParseDecimal(string(text))
	if !ok {
		return fmt.Errorf("%s is not a number with at most %d decimal places", text, DecimalDigits)
	}
	*d = n
	return nil
}
