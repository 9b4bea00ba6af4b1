package catalog

// SuspensionsChanged visits each consumer of s that the other state also has, but with the opposite suspension. It
// recognizes a consumer that has moved to a product in only one of the states.
func (s *State) SuspensionsChanged(other *State, visit func(*Consumer)) {
	s.byID.Scan(func(c *Consumer) bool {
		if counterpart := other.counterpart(c); counterpart != nil && counterpart.Suspended != c.Suspended {
			visit(c)
		}
		return true
	})
}

// counterpart returns this state's version of a consumer from another state, or nil. The owner of its keys comes first,
// because a new consumer may have taken the ID of one that has moved.
func (s *State) counterpart(c *Consumer) *Consumer {
	for i := range c.Keys {
		if owner := s.callers.owner(c.Keys[i].Digest); owner != nil {
			return owner
		}
	}
	return s.Consumer(c.Owner, c.ID)
}
