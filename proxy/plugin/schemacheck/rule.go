package schemacheck

import "github.com/santhosh-tekuri/jsonschema/v6"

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
