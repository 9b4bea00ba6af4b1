package jsonscan

import "math/big"

// Number is a number from 0 to 10^9, in billionths.
type Number uint64

const (
	one = 1_000_000_000
	// maxNumber is the largest Number.
	maxNumber = one * one
	// maxDigits is how many bytes a number may have.
	maxDigits = 40
)

// Whole is a whole number from 0 to 10^9.
func Whole(n int64) Number { return Number(n) * one }

// IsWhole reports whether the number has no fraction.
func (n Number) IsWhole() bool { return n%one == 0 }

// parseNumber reads a number of JSON. What is smaller than a billionth is cut off.
func parseNumber(text []byte) (n Number, ok bool) {
	// The value is digits * 10^exponent, in billionths.
	digits, exponent, i := uint64(0), 9, 0
	point, any := false, false
	for ; i < len(text); i++ {
		c := text[i]
		switch {
		case c == '.' && !point:
			point = true
			continue
		case c < '0' || c > '9':
			if !any || c|0x20 != 'e' {
				return 0, false
			}
			e, ok := parseExponent(text[i+1:])
			if !ok {
				return 0, false
			}
			return scale(digits, exponent+e)
		}
		any = true
		if digits < maxNumber {
			digits = digits*10 + uint64(c-'0')
		} else {
			exponent++ // the digit is far behind the first one
		}
		if point {
			exponent--
		}
	}
	if !any {
		return 0, false
	}
	return scale(digits, exponent)
}

func parseExponent(text []byte) (e int, ok bool) {
	sign := 1
	if len(text) > 0 && (text[0] == '-' || text[0] == '+') {
		if text[0] == '-' {
			sign = -1
		}
		text = text[1:]
	}
	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
		e = min(e*10+int(c-'0'), 1000)
	}
	return sign * e, len(text) > 0
}

func scale(digits uint64, exponent int) (Number, bool) {
	for ; exponent < 0 && digits > 0; exponent++ {
		digits /= 10
	}
	for ; exponent > 0 && digits > 0; exponent-- {
		if digits > maxNumber/10 {
			return 0, false
		}
		digits *= 10
	}
	return Number(digits), digits <= maxNumber
}

// MaxUnits is the most that a Sum comes to.
const MaxUnits = 1_000_000_000_000

// Weight is a factor, in millionths.
type Weight int64

// Sum adds numbers with their weights, without an error of rounding.
type Sum struct{ total big.Int }

// Add adds n times weight.
func (s *Sum) Add(n Number, weight Weight) {
	var term big.Int
	s.total.Add(&s.total, term.Mul(term.SetUint64(uint64(n)), big.NewInt(int64(weight))))
}

// Units is the sum times a weight, rounded up: 0 to MaxUnits.
func (s *Sum) Units(times Weight) int64 {
	const million = 1_000_000
	scale := new(big.Int).Mul(big.NewInt(one*million), big.NewInt(million))
	total := new(big.Int).Mul(&s.total, big.NewInt(int64(times)))
	if total.Sign() <= 0 {
		return 0
	}
	total.Add(total, scale).Sub(total, big.NewInt(1)).Quo(total, scale)
	if !total.IsInt64() {
		return MaxUnits
	}
	return min(total.Int64(), MaxUnits)
}
