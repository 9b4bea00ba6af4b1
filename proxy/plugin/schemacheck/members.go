package schemacheck

func (c *check) object(r *validator, at int32) bool {
	o, v := r.objects, &c.values[at]
	seen := uint64(0)
	for i := at + 1; i < v.next; i = c.values[i].next {
		name := c.key(&c.values[i])
		p := o.properties[name]
		seen |= p.required
		if !c.property(o, p, name, i) {
			return false
		}
	}
	for i, name := range o.required {
		if i < 64 && seen&(1<<i) == 0 || i >= 64 && !c.has(at, name) {
			c.violation = violation{at: at, what: "is missing", missing: name}
			return false
		}
	}
	switch {
	case int(v.count) < o.fewest:
		return c.wrong(at, "must have at least "+count(o.fewest, "member"))
	case o.most >= 0 && int(v.count) > o.most:
		return c.wrong(at, "must have at most "+count(o.most, "member"))
	}
	for name, others := range o.dependents {
		if !c.has(at, name) {
			continue
		}
		for _, other := range others {
			if !c.has(at, other) {
				c.violation = violation{at: at, what: "is missing beside " + name, missing: other}
				return false
			}
		}
	}
	for name, other := range o.dependentValidators {
		if c.has(at, name) && !c.is(other, at) {
			return false
		}
	}
	return true
}

// property checks one member of an object.
func (c *check) property(o *objects, p property, name string, at int32) bool {
	if p.known && !c.is(p.validator, at) {
		return false
	}
	known := p.known
	for _, other := range o.patterns {
		if c.matches(other.pattern, []byte(name)) {
			if known = true; !c.is(other.validator, at) {
				return false
			}
		}
	}
	if !known && o.additional != nil && !c.is(o.additional, at) {
		return false
	}
	return o.names == nil || c.isName(o.names, name, at)
}

// isName checks the name of a member as if it was a value.
func (c *check) isName(r *validator, name string, at int32) bool {
	inner := checks.Get().(*check)
	defer inner.release()
	inner.values = append(inner.values[:0], value{kind: text, to: int32(len(name)), next: 1})
	inner.text = []byte(name)
	if !inner.root(r) {
		return c.wrong(at, "has a name that "+inner.violation.what)
	}
	return true
}

// has tells whether an object has a member of this name.
func (c *check) has(at int32, name string) bool {
	v := &c.values[at]
	c.steps -= int(v.count) / 8
	for i := at + 1; i < v.next; i = c.values[i].next {
		if c.key(&c.values[i]) == name {
			return true
		}
	}
	return false
}

func (c *check) array(a *arrays, at int32) bool {
	v := &c.values[at]
	switch {
	case int(v.count) < a.shortest:
		return c.wrong(at, "must have at least "+count(a.shortest, "item"))
	case a.longest >= 0 && int(v.count) > a.longest:
		return c.wrong(at, "must have at most "+count(a.longest, "item"))
	}
	n, found := 0, 0
	for i := at + 1; i < v.next; i = c.values[i].next {
		r := a.items
		if n < len(a.prefix) {
			r = a.prefix[n]
		}
		if !c.is(r, i) {
			return false
		}
		if a.contains != nil && c.is(a.contains, i) {
			found++
		}
		n++
	}
	if a.contains != nil {
		c.violation = violation{}
		switch {
		case found < a.least:
			return c.wrong(at, "has too few items that match the schema in contains")
		case a.atMost >= 0 && found > a.atMost:
			return c.wrong(at, "has too many items that match the schema in contains")
		}
	}
	return !a.unique || c.isUnique(at)
}

// isUnique tells whether no two items of an array are equal.
func (c *check) isUnique(at int32) bool {
	v := &c.values[at]
	if v.count < 2 {
		return true
	}
	if c.steps -= int(v.next - at); c.steps < 0 {
		return false
	}
	seen := make(map[string]bool, v.count)
	for i := at + 1; i < v.next; i = c.values[i].next {
		c.scratch = c.appendCanonical(c.scratch[:0], i)
		if seen[string(c.scratch)] {
			return c.wrong(i, "stands in the list twice")
		}
		seen[string(c.scratch)] = true
	}
	return true
}
