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

// validator is a compiled schema in the form that values are checked with. It is read-only. A nil rule
// lets everything pass.
type validator struct {
	// never: nothing matches. types are the kinds that match. whole: a number must have no
	// fraction.
	never bool
	types kind
	whole bool
	// accepted are the kinds that match as far as the rules for the same value tell, too.
	accepted kind
	// bare: the rule is only a reference to that in all. cyclic: it can lead back to itself for
	// one and the same value.
	bare, cyclic bool

	// allowed are the only values that match; nil: all do.
	allowed *values

	// Rules for the same value.
	all, any, one            []*validator
	not, when, then, without *validator

	// Rules for one kind of values; nil: there are none.
	*objects
	*arrays
	*texts
	*numbers
}

// every is all kinds.
const every = null | boolean | number | text | array | object

// values is a list of values.
type values struct {
	texts map[string]bool // canonical ones
	kinds kind
	shown string // for people
}

type objects struct {
	// properties have the names that the rule knows. required are those that must be there; each
	// of the first 64 has a bit in property.required.
	properties          map[string]property
	required            []string
	patterns            []patternValidator
	additional          *validator // of other properties
	unevaluated         *validator // of properties that no rule for the same value knows
	names               *validator
	fewest, most        int // properties; most is -1 without a limit
	dependents          map[string][]string
	dependentValidators map[string]*validator
}

type property struct {
	*validator
	known    bool // else it is only required
	required uint64
}

type patternValidator struct {
	*pattern
	*validator
}

type arrays struct {
	prefix           []*validator
	items            *validator // behind prefix
	unevaluatedItems *validator
	shortest         int
	longest          int // -1: any length
	unique           bool
	contains         *validator
	least            int // items that match contains
	atMost           int // -1: any number
}

type texts struct {
	minLength int
	maxLength int // -1: any length
	pattern   *pattern
	format    *jsonschema.Format
}

type numbers struct {
	min, max, above, below, multiple *bound
}

// accepts are the kinds of values that a rule lets pass as far as types tell.
func (r *validator) accepts() kind {
	if r == nil {
		return every
	}
	return r.accepted
}

// kindsOfAny are the kinds that one of the rules accepts.
func kindsOfAny(validators []*validator) (kinds kind) {
	for _, r := range validators {
		kinds |= r.accepts()
	}
	return kinds
}

// pattern is a regular expression. It takes time in proportion to its size and that of a text.
type pattern struct {
	*regexp.Regexp
	size int
	// skipped: Go cannot read the pattern, and everything matches. text is the pattern then.
	skipped bool
	text    string
}

// Bounds of a pattern.
const (
	maxPatternBytes = 4096
	maxPatternSize  = 20_000 // steps of its program
)

// unicodeEscape is an escape of JavaScript that Go spells otherwise.
var unicodeEscape = regexp.MustCompile(`\\u([0-9a-fA-F]{4})`)

// repetitions are counts such as {1,2048}. Go has no higher ones than maxRepetitions.
var repetitions = regexp.MustCompile(`\{(\d+)(?:(,)(\d*))?\}`)

const maxRepetitions = 1000

// fewerRepetitions leaves out a limit that is too high.
func fewerRepetitions(count string) string {
	parts := repetitions.FindStringSubmatch(count)
	least, err := strconv.Atoi(parts[1])
	most, noLimit := strconv.Atoi(parts[3])
	if err != nil || least <= maxRepetitions && (parts[2] == "" || noLimit == nil && most <= maxRepetitions) {
		return count
	}
	return fmt.Sprintf("{%d,}", min(least, maxRepetitions))
}

func newPattern(expression string) (*pattern, error) {
	if len(expression) > maxPatternBytes {
		return nil, fmt.Errorf("has %d bytes, at most %d are allowed", len(expression), maxPatternBytes)
	}
	text := unicodeEscape.ReplaceAllString(expression, `\x{$1}`)
	parsed, err := syntax.Parse(text, syntax.Perl)
	if wrong := new(syntax.Error); errors.As(err, &wrong) && wrong.Code == syntax.ErrInvalidRepeatSize {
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
		return nil, errors.New("is too large: write smaller numbers of repetitions, and maxLength")
	}
	compiled, err := regexp.Compile(text)
	if err != nil {
		return nil, err
	}
	return &pattern{Regexp: compiled, size: len(program.Inst)}, nil
}

// within finds the first rule that pick finds something in, among those for the same value. left is
// how many rules are still looked at: some schemas lead to themselves, or to a great many others.
func (r *validator) within(pick func(*validator) (*validator, bool), left *int) (*validator, bool) {
	if *left--; r == nil || *left < 0 {
		return nil, false
	}
	if found, ok := pick(r); ok {
		return found, true
	}
	for _, list := range [...][]*validator{r.all, r.any, r.one, {r.then, r.without}} {
		for _, other := range list {
			if found, ok := other.within(pick, left); ok {
				return found, true
			}
		}
	}
	return nil, false
}

// find is within with a bound.
func (r *validator) find(pick func(*validator) (*validator, bool)) (*validator, bool) {
	left := 1000
	return r.within(pick, &left)
}

// part is the rule for a member; nil: there is none.
func (r *validator) part(name string) *validator {
	if found, ok := r.find(func(r *validator) (*validator, bool) {
		if r.objects == nil {
			return nil, false
		}
		p := r.properties[name]
		return p.validator, p.known
	}); ok {
		return found
	}
	found, _ := r.find(func(r *validator) (*validator, bool) {
		if r.objects == nil || r.additional == nil || r.additional.never {
			return nil, false
		}
		return r.additional, true
	})
	return found
}

// item is the rule for items; nil: there is none.
func (r *validator) item() *validator {
	found, _ := r.find(func(r *validator) (*validator, bool) {
		if r.arrays == nil || r.items == nil {
			return nil, false
		}
		return r.items, true
	})
	return found
}

// fieldNames lists the properties that the rule knows.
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
