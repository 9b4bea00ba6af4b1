package schemacheck

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"unsafe"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// validator is an immutable compiled schema. A nil validator accepts everything.
type validator struct {
	// If never is set, every value is rejected. types holds the allowed kinds, and if whole is set, numbers
	// must be integers.
	never bool
	types kind
	whole bool
	// accepted is the subset of types that the subschemas (allOf and so on) also allow.
	accepted kind
	// bare is true if the validator is only a reference to allOf[0]. cyclic is true if it can refer back to
	// itself for the same value.
	bare, cyclic bool

	// allowed, if set, lists the only valid values.
	allowed *valueSet

	// Subschemas for the same value: allOf, anyOf, oneOf, not, if, then and else.
	allOf, anyOf, oneOf                   []*validator
	not, ifSchema, thenSchema, elseSchema *validator

	// Optional constraints for each kind of value.
	*objects
	*arrays
	*texts
	*numbers
}

// allKinds is the mask of all kinds.
const allKinds = null | boolean | number | text | array | object

// valueSet is the set of values in an enum or const.
type valueSet struct {
	texts map[string]bool // canonical encodings
	kinds kind
	shown string // for error messages
}

// requiredBits is the number of bits in property.required.
const requiredBits = 64

type objects struct {
	// properties holds the declared properties, and required lists the mandatory ones. Each of the first 64
	// required properties has a bit in property.required.
	properties          map[string]property
	required            []string
	patterns            []patternValidator
	additional          *validator // additionalProperties
	unevaluated         *validator // unevaluatedProperties
	names               *validator
	minProperties       int
	maxProperties       int // -1 for no limit
	dependents          map[string][]string
	dependentValidators map[string]*validator
}

type property struct {
	*validator
	known    bool // false if it only appears in required
	required uint64
}

type patternValidator struct {
	*pattern
	*validator
}

type arrays struct {
	prefix           []*validator
	items            *validator // applies after prefix
	unevaluatedItems *validator
	minItems         int
	maxItems         int // -1 for no limit
	unique           bool
	contains         *validator
	minContains      int
	maxContains      int // -1 for no limit
}

type texts struct {
	minLength int
	maxLength int // -1 for no limit
	pattern   *pattern
	format    *jsonschema.Format
}

type numbers struct {
	min, max, exclusiveMin, exclusiveMax, multipleOf *bound
}

// accepts returns the kinds of values that r can accept.
func (r *validator) accepts() kind {
	if r == nil {
		return allKinds
	}
	return r.accepted
}

// kindsOfAny returns the kinds that at least one of the validators accepts.
func kindsOfAny(validators []*validator) (kinds kind) {
	for _, r := range validators {
		kinds |= r.accepts()
	}
	return kinds
}

// pattern is a regular expression. Matching time is proportional to its size times the input's length.
type pattern struct {
	*regexp.Regexp
	size int
	// skipped is true if Go doesn't support the pattern, which then matches everything. text holds its source.
	skipped bool
	text    string
}

// Limits on a pattern.
const (
	maxPatternBytes = 4096
	maxPatternSize  = 20_000 // compiled instructions
)

// unicodeEscape matches JavaScript's \uXXXX, which Go spells differently.
var unicodeEscape = regexp.MustCompile(`\\u([0-9a-fA-F]{4})`)

// repetitions matches counts such as {1,2048}. Go supports them only up to maxRepetitions.
var repetitions = regexp.MustCompile(`\{(\d+)(?:(,)(\d*))?\}`)

const maxRepetitions = 1000

// fewerRepetitions relaxes a count that exceeds Go's limit.
func fewerRepetitions(count string) string {
	parts := repetitions.FindStringSubmatch(count)
	lower, err := strconv.Atoi(parts[1])
	if err != nil {
		return count
	}

	upper, err := strconv.Atoi(parts[3])
	upperFits := parts[2] == "" || (err == nil && upper <= maxRepetitions)
	if lower <= maxRepetitions && upperFits {
		return count
	}
	return fmt.Sprintf("{%d,}", min(lower, maxRepetitions))
}

func newPattern(expression string) (*pattern, error) {
	if len(expression) > maxPatternBytes {
		return nil, fmt.Errorf("has %d bytes, at most %d are allowed", len(expression), maxPatternBytes)
	}

	text := unicodeEscape.ReplaceAllString(expression, `\x{$1}`)
	parsed, err := syntax.Parse(text, syntax.Perl)
	if syntaxErr := new(syntax.Error); errors.As(err, &syntaxErr) && syntaxErr.Code == syntax.ErrInvalidRepeatSize {
		text = repetitions.ReplaceAllStringFunc(text, fewerRepetitions)
		parsed, err = syntax.Parse(text, syntax.Perl)
	}
	if isSkipped(err) {
		return &pattern{Regexp: everything, skipped: true, text: expression}, nil
	}
	if err != nil {
		return nil, err
	}

	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return nil, err
	}
	if len(program.Inst) > maxPatternSize {
		return nil, errors.New("is too large: use smaller repetition counts, and maxLength")
	}

	compiled, err := regexp.Compile(text)
	if err != nil {
		return nil, err
	}
	return &pattern{Regexp: compiled, size: len(program.Inst)}, nil
}

// search calls pick on r and on the subschemas that apply to the same value, and returns the first result. The
// left counter limits the search, because schemas can be cyclic or very large.
func (r *validator) search(pick func(*validator) (*validator, bool), left *int) (*validator, bool) {
	*left--
	if r == nil || *left < 0 {
		return nil, false
	}

	if found, ok := pick(r); ok {
		return found, true
	}
	for _, list := range [...][]*validator{r.allOf, r.anyOf, r.oneOf, {r.thenSchema, r.elseSchema}} {
		for _, other := range list {
			if found, ok := other.search(pick, left); ok {
				return found, true
			}
		}
	}
	return nil, false
}

// find calls search with a fixed limit.
func (r *validator) find(pick func(*validator) (*validator, bool)) (*validator, bool) {
	left := 1000
	return r.search(pick, &left)
}

// forField returns the validator for a field, or nil.
func (r *validator) forField(name string) *validator {
	declared, ok := r.find(func(r *validator) (*validator, bool) {
		if r.objects == nil {
			return nil, false
		}
		p := r.properties[name]
		return p.validator, p.known
	})
	if ok {
		return declared
	}

	found, _ := r.find(func(r *validator) (*validator, bool) {
		if r.objects == nil || r.additional == nil || r.additional.never {
			return nil, false
		}
		return r.additional, true
	})
	return found
}

// forItems returns the validator for list items, or nil.
func (r *validator) forItems() *validator {
	found, _ := r.find(func(r *validator) (*validator, bool) {
		if r.arrays == nil || r.items == nil {
			return nil, false
		}
		return r.items, true
	})
	return found
}

// fieldNames returns the names of the declared properties.
func (r *validator) fieldNames() (names []string) {
	r.find(func(r *validator) (*validator, bool) {
		if r.objects != nil {
			for name, p := range r.properties {
				if p.known {
					names = append(names, name)
				}
			}
		}
		return nil, false
	})

	slices.Sort(names)
	return slices.Compact(names)
}

const (
	// exactDigits is the number of decimal digits that a float64 always distinguishes.
	exactDigits = 15
	// longestNumber is the length in bytes of the longest number that gets exact arithmetic.
	longestNumber = 1000
)

// bound is a numeric constraint.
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

// String formats the bound for error messages.
func (b *bound) String() string {
	if b.exact.IsInt() {
		return b.exact.Num().String()
	}
	return strconv.FormatFloat(b.near, 'g', -1, 64)
}

// approximate converts a JSON number to a float64, which is infinite on overflow.
func approximate(raw []byte) float64 {
	f, _ := strconv.ParseFloat(unsafe.String(unsafe.SliceData(raw), len(raw)), 64) // the string is not retained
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
	case near == 0: // it may have underflowed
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

// isMultiple reports whether a JSON number is a multiple of the bound.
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

// isWhole reports whether a JSON number is an integer, in any notation.
func isWhole(raw []byte) bool {
	// zeros counts the trailing zeros before the decimal point, and fraction is the position of the last
	// nonzero digit after the point.
	var zeros, fraction, decimals int
	nonzero := false
	inFraction := false

	for i, c := range raw {
		switch {
		case c == '.':
			inFraction = true
		case c|0x20 == 'e':
			power, err := strconv.Atoi(string(raw[i+1:]))
			if err != nil { // the exponent overflowed
				return !nonzero || raw[i+1] != '-'
			}
			return !nonzero || power+zeros-fraction >= 0
		case c >= '0' && c <= '9':
			if inFraction {
				decimals++
			}
			if c != '0' {
				nonzero = true
				zeros = 0
				fraction = decimals
			} else if !inFraction {
				zeros++
			}
		}
	}
	return fraction == 0
}
