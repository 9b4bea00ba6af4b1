package schemacheck

import "slices"

// unevaluated checks members and items that no rule for the same value knows.
func (c *check) unevaluated(r *validator, at int32) bool {
	var left *validator
	switch v := &c.values[at]; {
	case v.kind == object && r.objects != nil:
		left = r.objects.unevaluated
	case v.kind == array && r.arrays != nil:
		left = r.arrays.unevaluatedItems
	}
	if left == nil {
		return true
	}
	n := 0
	for i := at + 1; i < c.values[at].next; i = c.values[i].next {
		if !c.knows(r, at, i, n, true) && !c.is(left, i) {
			return false
		}
		n++
	}
	return true
}

// knows tells whether a rule that a value matches says something about its member, or its n-th
// item.
func (c *check) knows(r *validator, at, field int32, n int, outer bool) bool {
	if r == nil {
		return false
	}
	if c.steps--; c.steps < 0 {
		return false
	}
	if r.cyclic {
		asked := location{r, ^at}
		if slices.Contains(c.active, asked) {
			return false
		}
		c.active = append(c.active, asked)
		defer func() { c.active = c.active[:len(c.active)-1] }()
	}
	name := c.key(&c.values[field])
	if o := r.objects; o != nil && c.values[at].kind == object {
		if o.properties[name].known || o.additional != nil || !outer && o.unevaluated != nil {
			return true
		}
		for _, p := range o.patterns {
			if c.matches(p.pattern, []byte(name)) {
				return true
			}
		}
		for of, other := range o.dependentValidators {
			if c.has(at, of) && c.knows(other, at, field, n, false) {
				return true
			}
		}
	}
	if a := r.arrays; a != nil && c.values[at].kind == array {
		if n < len(a.prefix) || a.items != nil || !outer && a.unevaluatedItems != nil || a.contains != nil && c.quietly(a.contains, field) {
			return true
		}
	}
	for _, other := range r.all {
		if c.knows(other, at, field, n, false) {
			return true
		}
	}
	for _, list := range [...][]*validator{r.any, r.one} {
		for _, other := range list {
			if c.knows(other, at, field, n, false) && c.quietly(other, at) {
				return true
			}
		}
	}
	if r.when == nil {
		return false
	}
	if !c.quietly(r.when, at) {
		return c.knows(r.without, at, field, n, false)
	}
	return c.knows(r.when, at, field, n, false) || c.knows(r.then, at, field, n, false)
}

// quietly is is without a mistake.
func (c *check) quietly(r *validator, at int32) bool {
	ok := c.is(r, at)
	c.violation = violation{}
	return ok
}
