package catalog

import (
	"strconv"
	"strings"
)

// A consumer that moves to a product keeps its counters at the API that it came from, where they go by its ID. A later
// consumer of that API with the same ID is its namesake, and is counted as "ID#2", "ID#3" and so on.

// ordinalSeparator cannot occur in an ID.
const ordinalSeparator = "#"

// AppendLocalName appends the name under which the consumer is counted at the API where it was created.
func (c *Consumer) AppendLocalName(b []byte) []byte {
	b = append(b, c.ID...)
	if c.ordinal == 0 {
		return b
	}
	return strconv.AppendUint(append(b, ordinalSeparator...), uint64(c.ordinal), 10)
}

// CounterName returns the name under which the limits of an API or product count the consumer.
func (c *Consumer) CounterName(owner string) string {
	switch {
	case c.Former != owner && c.Owner != owner:
		return c.Owner + "/" + c.ID
	case c.ordinal == 0, c.Former != "" && c.Former != owner:
		return c.ID
	}
	return string(c.AppendLocalName(nil))
}

// NumberNamesake makes a PutConsumer command give separate counters to a consumer that it creates with the ID of a moved
// one. It requires feature level 8, and must be called just before the command is applied.
func (s *State) NumberNamesake(c *ConsumerCommand) {
	if c.Op == PutConsumer && s.Consumer(c.Owner, c.ID) == nil {
		c.ordinal = s.nextOrdinal(s.products(), c.Owner, c.ID)
	}
}

// NumberNamesakes does the same for an import.
func (s *State) NumberNamesakes(owner string, list []ConsumerImport) {
	products := s.products()
	for i := range list {
		list[i].ordinal = s.nextOrdinal(products, owner, list[i].ID)
	}
}

// products lists all products, since one that no longer includes an API may include it again.
func (s *State) products() (keys []string) {
	s.entries.Scan(func(key string, e *Entry) bool {
		if e.Draft.Offer != nil {
			keys = append(keys, key)
		}
		return true
	})
	return keys
}

// nextOrdinal returns the ordinal for a new consumer of an API.
func (s *State) nextOrdinal(products []string, owner, id string) (next uint32) {
	for _, product := range products {
		if c := s.Consumer(product, id); c != nil && c.Former == owner {
			next = max(next, c.ordinal+1, 2)
		}
	}
	return next
}

// FindCaller returns the consumer that a user means by a caller of an API or product, or nil. The name is an ID,
// PRODUCT/ID or a CounterName. An ID means the API's own consumer, if there is one.
func (s *State) FindCaller(owner, name string) *Consumer {
	if product, id, qualified := strings.Cut(name, "/"); qualified {
		return s.Consumer(product, id)
	}
	if c := s.Consumer(owner, name); c != nil {
		return c
	}
	return s.countedAs(owner, name)
}

// countedAs returns the consumer with an unqualified CounterName, or nil.
func (s *State) countedAs(owner, counter string) *Consumer {
	id, _, _ := strings.Cut(counter, ordinalSeparator)
	if c := s.Consumer(owner, id); c != nil && c.CounterName(owner) == counter {
		return c
	}

	for _, product := range s.products() {
		if c := s.Consumer(product, id); c != nil && c.CounterName(owner) == counter {
			return c
		}
	}
	return nil
}

// CallerName returns the name to show for a CounterName, which FindCaller resolves to the same consumer. The two differ
// only among namesakes.
func (s *State) CallerName(owner, counter string) string {
	id, _, _ := strings.Cut(counter, ordinalSeparator)
	if id == counter && s.Consumer(owner, id) == nil {
		return counter
	}

	switch c := s.countedAs(owner, counter); {
	case c == nil:
		return counter
	case c.Owner == owner:
		return c.ID
	default:
		return c.Owner + "/" + c.ID
	}
}
