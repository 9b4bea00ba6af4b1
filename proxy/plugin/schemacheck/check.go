package schemacheck

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"unsafe"
)

// check is the state for validating one value.
type check struct {
	tree
	// steps is the remaining work budget, which stops pathological schemas from running too long.
	steps     int
	violation violation
	active    []location // the cyclic validators being evaluated
	scratch   []byte
	// built is the buffer for values that are built from parameter strings, and pairText is the buffer for the
	// decoded pairs of a query or form.
	built    []byte
	pairText []byte
	pairs    []pair
}

// violation describes why a value doesn't match. The zero value means that it does.
type violation struct {
	at     int32 // the value; for a missing property, the object
	reason string
	// missing names a missing property.
	missing string
	// enumMismatch is true for an enum mismatch, which may be a discriminator that selects another schema.
	enumMismatch bool
	// typeMismatch is true for a type mismatch.
	typeMismatch bool
}

// likelihood ranks a failed alternative by how likely it is to be the one that the client intended.
func (m *violation) likelihood(at int32) int {
	switch {
	case m.typeMismatch && m.at == at: // another schema was meant
		return 0
	case m.enumMismatch:
		return 1
	}
	return 2
}

type location struct {
	*validator
	at int32
}

var checks = sync.Pool{New: func() any { return new(check) }}

// maxKeptValues and maxKeptBytes limit the capacity that a pooled check retains.
const (
	maxKeptValues = 16 << 10
	maxKeptBytes  = 64 << 10
)

func (c *check) release() {
	if cap(c.values) > maxKeptValues {
		c.values = nil
	}
	if cap(c.scratch) > maxKeptBytes {
		c.scratch = nil
	}
	if cap(c.pairText) > maxKeptBytes {
		c.pairText = nil
	}
	if cap(c.built) > maxKeptBytes {
		c.built = nil
	}
	if cap(c.pairs) > maxKeptValues {
		c.pairs = nil
	}

	clear(c.pairs)
	c.text = nil
	c.violation = violation{}
	c.active = c.active[:0]
	c.pairs = c.pairs[:0]
	checks.Put(c)
}

const (
	baseSteps         = 100_000
	stepsPerValue     = 64
	regexStepsPerStep = 1000 // regex steps that count as one validation step
)

const tooComplex = "takes too long to check: it is nested too deep for its schema, or too long for a pattern"

// validateRoot validates the whole tree.
func (c *check) validateRoot(r *validator) (ok bool) {
	c.steps = baseSteps + stepsPerValue*len(c.values)
	c.violation = violation{}
	c.active = c.active[:0]

	ok = c.validate(r, 0)
	if c.steps < 0 {
		c.violation = violation{reason: tooComplex}
		return false
	}
	return ok
}

// fail records a violation and returns false.
func (c *check) fail(at int32, what string) bool {
	c.violation = violation{at: at, reason: what}
	return false
}

// validate reports whether the value at the given index is valid. If not, it sets c.violation.
func (c *check) validate(r *validator, at int32) bool {
	if r == nil {
		return true
	}
	for r.bare {
		if len(r.allOf) == 0 {
			return true
		}
		r = r.allOf[0]
	}

	c.steps--
	if c.steps < 0 {
		return false
	}

	v := &c.values[at]
	if r.never {
		return c.fail(at, "is not allowed")
	}
	wrongType := v.kind&r.types == 0 || (r.whole && v.kind == number && !isWhole(c.raw(v)))
	if wrongType {
		c.fail(at, "must be "+nameOf(r.types, r.whole)+", not "+nameOf(v.kind, false))
		c.violation.typeMismatch = true
		return false
	}
	if r.allowed != nil && !c.isAmong(r.allowed, at) {
		c.fail(at, "must be "+r.allowed.shown)
		c.violation.enumMismatch = true
		return false
	}

	ok := true
	switch v.kind {
	case object:
		ok = r.objects == nil || c.validateObject(r, at)
	case array:
		ok = r.arrays == nil || c.validateArray(r.arrays, at)
	case text:
		ok = r.texts == nil || c.validateString(r.texts, at)
	case number:
		ok = r.numbers == nil || c.validateNumber(r.numbers, at)
	}
	return ok && c.validateSubschemas(r, at) && c.validateUnevaluated(r, at)
}

// validateSubschemas applies allOf, anyOf, oneOf, not and if.
func (c *check) validateSubschemas(r *validator, at int32) bool {
	if r.allOf == nil && r.anyOf == nil && r.oneOf == nil && r.not == nil && r.ifSchema == nil {
		return true
	}

	if r.cyclic {
		if slices.Contains(c.active, location{r, at}) {
			return true // already being checked
		}
		c.active = append(c.active, location{r, at})
		defer func() { c.active = c.active[:len(c.active)-1] }()
	}

	for _, other := range r.allOf {
		if !c.validate(other, at) {
			return false
		}
	}
	if r.anyOf != nil && c.countMatches(r.anyOf, at, 1) == 0 {
		return false
	}

	if r.oneOf != nil {
		switch n := c.countMatches(r.oneOf, at, 2); {
		case n == 0:
			return false
		case n > 1:
			return c.fail(at, "matches more than one of the schemas in oneOf")
		}
	}

	if r.not != nil {
		if c.validate(r.not, at) {
			return c.fail(at, "matches the schema in not")
		}
		c.violation = violation{}
	}

	if r.ifSchema != nil {
		then := r.thenSchema
		if !c.validate(r.ifSchema, at) {
			c.violation = violation{}
			then = r.elseSchema
		}
		return c.validate(then, at)
	}
	return true
}

// maxEnumMessage is the message length at which no more allowed values are listed.
const maxEnumMessage = 100

// countMatches counts the validators that a value matches, and stops once it has found enough. If none match, it
// reports the violation from the alternative that came closest.
func (c *check) countMatches(validators []*validator, at int32, enough int) (n int) {
	var likely violation
	for i, r := range validators {
		c.violation = violation{}
		if c.validate(r, at) {
			n++
			if n == enough {
				break
			}
			continue
		}

		failure := c.violation
		sameEnum := i > 0 && failure.enumMismatch && likely.enumMismatch && failure.at == likely.at
		if sameEnum && len(likely.reason) < maxEnumMessage {
			likely.reason += " or " + strings.TrimPrefix(failure.reason, "must be ")
		}

		bestRank := likely.likelihood(at)
		rank := failure.likelihood(at)
		closer := rank > bestRank || (rank == bestRank && failure.at > likely.at)
		if i == 0 || closer {
			likely = failure
		}
	}

	c.violation = violation{}
	if n > 0 {
		return n
	}

	c.violation = likely
	if likely.likelihood(at) == 0 {
		kinds := kindsOfAny(validators)
		c.violation.reason = "must be " + nameOf(kinds, false) + ", not " + nameOf(c.values[at].kind, false)
	}
	return 0
}

// isAmong reports whether a value is in the list.
func (c *check) isAmong(list *valueSet, at int32) bool {
	c.steps -= int(c.values[at].next - at)
	if c.steps < 0 {
		return false
	}
	c.scratch = c.appendCanonical(c.scratch[:0], at)
	return list.texts[string(c.scratch)]
}

func (c *check) validateString(r *texts, at int32) bool {
	s := c.decoded(&c.values[at])
	if r.minLength > 0 || r.maxLength >= 0 {
		switch n := length(s); {
		case n < r.minLength:
			return c.fail(at, "must have at least "+pluralize(r.minLength, "character"))
		case r.maxLength >= 0 && n > r.maxLength:
			return c.fail(at, "must have at most "+pluralize(r.maxLength, "character"))
		}
	}

	if r.pattern != nil && !c.matches(r.pattern, s) {
		return c.fail(at, "does not match the pattern "+r.pattern.String())
	}

	if r.format != nil && r.format.Validate(string(s)) != nil {
		what := "must be a " + r.format.Name
		if r.format.Name == "date-time" && r.format.Validate(string(s)+"Z") == nil {
			what += ": " + string(s) + " lacks the offset, such as Z"
		}
		return c.fail(at, what)
	}
	return true
}

func (c *check) matches(p *pattern, s []byte) bool {
	c.steps -= len(s) * p.size / regexStepsPerStep
	if c.steps < 0 {
		return false
	}
	return p.Match(s)
}

func (c *check) validateNumber(r *numbers, at int32) bool {
	raw := c.raw(&c.values[at])
	switch {
	case r.min != nil && r.min.compare(raw) < 0:
		return c.fail(at, "must be at least "+r.min.String())
	case r.max != nil && r.max.compare(raw) > 0:
		return c.fail(at, "must be at most "+r.max.String())
	case r.exclusiveMin != nil && r.exclusiveMin.compare(raw) <= 0:
		return c.fail(at, "must be greater than "+r.exclusiveMin.String())
	case r.exclusiveMax != nil && r.exclusiveMax.compare(raw) >= 0:
		return c.fail(at, "must be less than "+r.exclusiveMax.String())
	case r.multipleOf != nil && !r.multipleOf.isMultiple(raw):
		return c.fail(at, "must be a multiple of "+r.multipleOf.String())
	}
	return true
}

// key returns a value's field name, which is valid as long as the tree is.
func (c *check) key(v *value) string {
	name := c.name(v)
	return unsafe.String(unsafe.SliceData(name), len(name))
}

// path appends a value's JSON path, such as $.orders[2].id.
func (c *check) path(b []byte, at int32) []byte {
	for parent := int32(0); parent != at; {
		isArray := c.values[parent].kind == array
		n := 0
		for i := parent + 1; ; i = c.values[i].next {
			if at < c.values[i].next {
				if isArray {
					b = appendIndex(b, n)
				} else {
					b = appendKey(b, c.name(&c.values[i]))
				}
				parent = i
				break
			}
			n++
		}
	}
	return b
}

// message describes the violation and its location. root names the top-level value.
func (c *check) message(root string) string {
	b := c.path([]byte(root), c.violation.at)
	if c.violation.missing != "" {
		b = appendKey(b, []byte(c.violation.missing))
	}
	const longest = 300 // limits client-chosen names, and patterns and values from the spec
	return string(shorten(b, longest)) + " " + string(shorten([]byte(c.violation.reason), longest))
}

func shorten(b []byte, longest int) []byte {
	if len(b) <= longest {
		return b
	}
	return append(bytes.ToValidUTF8(b[:longest], nil), "…"...)
}

func (c *check) validateObject(r *validator, at int32) bool {
	o := r.objects
	v := &c.values[at]
	seen := uint64(0)
	for i := at + 1; i < v.next; i = c.values[i].next {
		name := c.key(&c.values[i])
		p := o.properties[name]
		seen |= p.required
		if !c.validateProperty(o, p, name, i) {
			return false
		}
	}

	for i, name := range o.required {
		var present bool
		if i < requiredBits {
			present = seen&(1<<i) != 0
		} else {
			present = c.hasField(at, name)
		}
		if !present {
			c.violation = violation{at: at, reason: "is missing", missing: name}
			return false
		}
	}

	switch {
	case int(v.count) < o.minProperties:
		return c.fail(at, "must have at least "+pluralize(o.minProperties, "member"))
	case o.maxProperties >= 0 && int(v.count) > o.maxProperties:
		return c.fail(at, "must have at most "+pluralize(o.maxProperties, "member"))
	}

	for name, others := range o.dependents {
		if !c.hasField(at, name) {
			continue
		}
		for _, other := range others {
			if !c.hasField(at, other) {
				c.violation = violation{at: at, reason: "is missing beside " + name, missing: other}
				return false
			}
		}
	}
	for name, other := range o.dependentValidators {
		if c.hasField(at, name) && !c.validate(other, at) {
			return false
		}
	}
	return true
}

// validateProperty validates one field of an object.
func (c *check) validateProperty(o *objects, p property, name string, at int32) bool {
	if p.known && !c.validate(p.validator, at) {
		return false
	}

	known := p.known
	for _, other := range o.patterns {
		if c.matches(other.pattern, []byte(name)) {
			known = true
			if !c.validate(other.validator, at) {
				return false
			}
		}
	}

	if !known && o.additional != nil && !c.validate(o.additional, at) {
		return false
	}
	return o.names == nil || c.validateName(o.names, name, at)
}

// validateName validates a field name as a string value.
func (c *check) validateName(r *validator, name string, at int32) bool {
	inner := checks.Get().(*check)
	defer inner.release()
	inner.values = append(inner.values[:0], value{kind: text, to: int32(len(name)), next: 1})
	inner.text = []byte(name)
	if !inner.validateRoot(r) {
		return c.fail(at, "has a name that "+inner.violation.reason)
	}
	return true
}

// hasField reports whether an object has the named field.
func (c *check) hasField(at int32, name string) bool {
	v := &c.values[at]
	c.steps -= int(v.count) / 8
	for i := at + 1; i < v.next; i = c.values[i].next {
		if c.key(&c.values[i]) == name {
			return true
		}
	}
	return false
}

func (c *check) validateArray(a *arrays, at int32) bool {
	v := &c.values[at]
	switch {
	case int(v.count) < a.minItems:
		return c.fail(at, "must have at least "+pluralize(a.minItems, "item"))
	case a.maxItems >= 0 && int(v.count) > a.maxItems:
		return c.fail(at, "must have at most "+pluralize(a.maxItems, "item"))
	}

	n := 0
	found := 0
	for i := at + 1; i < v.next; i = c.values[i].next {
		r := a.items
		if n < len(a.prefix) {
			r = a.prefix[n]
		}
		if !c.validate(r, i) {
			return false
		}
		if a.contains != nil && c.validate(a.contains, i) {
			found++
		}
		n++
	}

	if a.contains != nil {
		c.violation = violation{}
		switch {
		case found < a.minContains:
			return c.fail(at, "has too few items that match the schema in contains")
		case a.maxContains >= 0 && found > a.maxContains:
			return c.fail(at, "has too many items that match the schema in contains")
		}
	}
	return !a.unique || c.isUnique(at)
}

// isUnique reports whether an array's items are all different.
func (c *check) isUnique(at int32) bool {
	v := &c.values[at]
	if v.count < 2 {
		return true
	}

	c.steps -= int(v.next - at)
	if c.steps < 0 {
		return false
	}

	seen := make(map[string]bool, v.count)
	for i := at + 1; i < v.next; i = c.values[i].next {
		c.scratch = c.appendCanonical(c.scratch[:0], i)
		if seen[string(c.scratch)] {
			return c.fail(i, "stands in the list twice")
		}
		seen[string(c.scratch)] = true
	}
	return true
}

// validateUnevaluated applies unevaluatedProperties and unevaluatedItems.
func (c *check) validateUnevaluated(r *validator, at int32) bool {
	var remainder *validator
	switch v := &c.values[at]; {
	case v.kind == object && r.objects != nil:
		remainder = r.objects.unevaluated
	case v.kind == array && r.arrays != nil:
		remainder = r.arrays.unevaluatedItems
	}
	if remainder == nil {
		return true
	}

	n := 0
	for i := at + 1; i < c.values[at].next; i = c.values[i].next {
		if !c.evaluates(r, at, i, n, true) && !c.validate(remainder, i) {
			return false
		}
		n++
	}
	return true
}

// evaluates reports whether a validator that the value matches also evaluates the given field (or the n-th item) of
// that value.
func (c *check) evaluates(r *validator, at, field int32, n int, outer bool) bool {
	if r == nil {
		return false
	}
	c.steps--
	if c.steps < 0 {
		return false
	}

	if r.cyclic {
		visit := location{r, ^at}
		if slices.Contains(c.active, visit) {
			return false
		}
		c.active = append(c.active, visit)
		defer func() { c.active = c.active[:len(c.active)-1] }()
	}

	name := c.key(&c.values[field])
	if o := r.objects; o != nil && c.values[at].kind == object {
		coversRest := o.additional != nil || (!outer && o.unevaluated != nil)
		if o.properties[name].known || coversRest {
			return true
		}
		for _, p := range o.patterns {
			if c.matches(p.pattern, []byte(name)) {
				return true
			}
		}
		for trigger, other := range o.dependentValidators {
			if c.hasField(at, trigger) && c.evaluates(other, at, field, n, false) {
				return true
			}
		}
	}

	if a := r.arrays; a != nil && c.values[at].kind == array {
		coversRest := a.items != nil || (!outer && a.unevaluatedItems != nil)
		if n < len(a.prefix) || coversRest {
			return true
		}
		if a.contains != nil && c.isValid(a.contains, field) {
			return true
		}
	}

	for _, other := range r.allOf {
		if c.evaluates(other, at, field, n, false) {
			return true
		}
	}
	for _, list := range [...][]*validator{r.anyOf, r.oneOf} {
		for _, other := range list {
			if c.evaluates(other, at, field, n, false) && c.isValid(other, at) {
				return true
			}
		}
	}

	if r.ifSchema == nil {
		return false
	}
	if !c.isValid(r.ifSchema, at) {
		return c.evaluates(r.elseSchema, at, field, n, false)
	}
	return c.evaluates(r.ifSchema, at, field, n, false) || c.evaluates(r.thenSchema, at, field, n, false)
}

// isValid calls c.validate and discards the violation.
func (c *check) isValid(r *validator, at int32) bool {
	ok := c.validate(r, at)
	c.violation = violation{}
	return ok
}
