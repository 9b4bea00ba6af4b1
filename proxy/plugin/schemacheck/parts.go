package schemacheck

import "slices"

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
