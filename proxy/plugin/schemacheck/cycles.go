package schemacheck

import "slices"

// markCycles finds rules that lead back to themselves for one and the same value, as in a pet that
// is a cat or a dog, both of which are all that a pet is. It also finds the kinds of values that each
// rule accepts.
func markCycles(validators []*validator) {
	m := marker{state: map[*validator]int{}, next: slices.Clone(validators)}
	for len(m.next) > 0 {
		r := m.next[len(m.next)-1]
		m.next = m.next[:len(m.next)-1]
		m.visit(r)
	}
}

type marker struct {
	state map[*validator]int
	next  []*validator // for other values
}

const (
	visiting = iota + 1
	visited
)

func (m *marker) visit(r *validator) {
	if r == nil || r == anything || m.state[r] == visited {
		return
	}
	if m.state[r] == visiting {
		if r.cyclic = true; r.bare { // its references lead round and round, and say nothing
			r.bare = false
		}
		return
	}
	m.state[r], r.accepted = visiting, every
	for _, list := range [...][]*validator{r.all, r.any, r.one, {r.not, r.when, r.then, r.without}} {
		for _, other := range list {
			m.visit(other)
		}
	}
	if o := r.objects; o != nil {
		for _, other := range o.dependentValidators {
			m.visit(other)
		}
		for _, p := range o.properties {
			m.next = append(m.next, p.validator)
		}
		for _, p := range o.patterns {
			m.next = append(m.next, p.validator)
		}
		m.next = append(m.next, o.additional, o.unevaluated, o.names)
	}
	if a := r.arrays; a != nil {
		m.next = append(append(m.next, a.prefix...), a.items, a.unevaluatedItems, a.contains)
	}
	m.state[r], r.accepted = visited, acceptedBy(r)
}

// acceptedBy is rule.accepted. Rules that lead back to themselves count as if they took everything.
func acceptedBy(r *validator) kind {
	kinds := r.types
	if r.allowed != nil {
		kinds &= r.allowed.kinds
	}
	for _, other := range r.all {
		kinds &= other.accepts()
	}
	if r.any != nil {
		kinds &= kindsOfAny(r.any)
	}
	if r.one != nil {
		kinds &= kindsOfAny(r.one)
	}
	return kinds
}
