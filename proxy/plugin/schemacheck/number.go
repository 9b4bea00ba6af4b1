package schemacheck

import (
	"bytes"
	"math"
	"math/big"
	"strconv"
	"unsafe"
)

const (
	// exactDigits is up to how many digits two numbers that differ also differ as float64.
	exactDigits = 15
	// longestNumber bounds the numbers that are calculated with exactly, in bytes.
	longestNumber = 1000
)

// bound is a number that others are compared with.
type bound struct {
	near  float64
	exact *big.Rat
}

func newBound(r *big.Rat) *bound {
	if r == nil {
		return nil
	}
	near, _ := r.Float64()
	return &bound{near, r}
}

// String is the bound for people.
func (b *bound) String() string {
	if b.exact.IsInt() {
		return b.exact.Num().String()
	}
	return strconv.FormatFloat(b.near, 'g', -1, 64)
}

// approximate is a JSON number as float64; one that is too large is infinite.
func approximate(raw []byte) float64 {
	f, _ := strconv.ParseFloat(unsafe.String(unsafe.SliceData(raw), len(raw)), 64) // it keeps nothing of its text
	return f
}

// compare compares a JSON number with the bound.
func (b *bound) compare(raw []byte) int {
	near := approximate(raw)
	switch {
	case near < b.near:
		return -1
	case near > b.near:
		return 1
	case len(raw) <= exactDigits || len(raw) > longestNumber || math.IsInf(near, 0):
		return 0
	case near == 0: // its exponent can be far below that of any float64
		mantissa, _, _ := bytes.Cut(bytes.ToLower(raw), []byte("e"))
		if !bytes.ContainsAny(mantissa, "123456789") {
			return 0
		}
		if raw[0] == '-' {
			return -1
		}
		return 1
	}
	exact, ok := new(big.Rat).SetString(string(raw))
	if !ok {
		return 0
	}
	return exact.Cmp(b.exact)
}

// isMultiple tells whether a JSON number is a multiple of the bound.
func (b *bound) isMultiple(raw []byte) bool {
	near := approximate(raw)
	if near == 0 {
		return true
	}
	if math.IsInf(near, 0) || len(raw) > longestNumber {
		return false
	}
	exact, ok := new(big.Rat).SetString(string(raw))
	return ok && exact.Quo(exact, b.exact).IsInt()
}

// isWhole tells whether a JSON number has no fraction, however it is written.
func isWhole(raw []byte) bool {
	// zeros are those before the point that follow the last other digit, and fraction is how many
	// digits behind the point that one stands.
	zeros, fraction, behind, digit := 0, 0, 0, false
	inFraction := false
	for i, c := range raw {
		switch {
		case c == '.':
			inFraction = true
		case c|0x20 == 'e':
			power, err := strconv.Atoi(string(raw[i+1:]))
			if err != nil { // beyond all numbers
				return !digit || raw[i+1] != '-'
			}
			return !digit || power+zeros-fraction >= 0
		case c >= '0' && c <= '9':
			if inFraction {
				behind++
			}
			if c != '0' {
				digit, zeros, fraction = true, 0, behind
			} else if !inFraction {
				zeros++
			}
		}
	}
	return fraction == 0
}
