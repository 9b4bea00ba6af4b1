package store

import "github.com/tollgate/tollgate/store/catalog"

// LabelValues returns the values of a label among an API's own consumers and the consumers of the visible products that
// include it. If every such product is visible, it skips the search and returns only all.
func (s *Store) LabelValues(api, label string, visible func(product string) bool) (values map[string]bool, all bool) {
	state := s.machine.catalog()
	owners := []string{api}
	all = true
	for _, summary := range state.Summaries() {
		switch {
		case summary.Offer == nil || !summary.Offer.Includes(api):
		case visible(summary.Key):
			owners = append(owners, summary.Key)
		default:
			all = false
		}
	}
	if all {
		return nil, true
	}

	values = map[string]bool{}
	for _, owner := range owners {
		state.EachConsumerOf(owner, func(c *catalog.Consumer) bool {
			values[c.Label(label)] = true
			return true
		})
	}
	return values, false
}

// SharesLabelValue reports whether a consumer of a product that includes the API, and is not visible, has this label value.
func (s *Store) SharesLabelValue(api, label, value string, visible func(product string) bool) (found bool) {
	state := s.machine.catalog()
	for _, summary := range state.Summaries() {
		if found || summary.Offer == nil || !summary.Offer.Includes(api) || visible(summary.Key) {
			continue
		}
		state.EachConsumerOf(summary.Key, func(c *catalog.Consumer) bool {
			found = c.Label(label) == value
			return !found
		})
	}
	return found
}
