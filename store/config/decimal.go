package config

import (
	"fmt"
	"strconv"
	"strings"
)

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
