package catalog

import "strings"

// Per-key limits count by CounterID, but people name a key by its prefix. Its full name at an API is
// [PRODUCT/][CONSUMER:]PREFIX, because prefixes are unique only among one consumer's keys.

// OwnedKey is a key together with its consumer.
type OwnedKey struct {
	Consumer *Consumer
	Key      *Key
}

// CallerName returns the name to show for the key under the limits of an API or product. Like a consumer's, it starts
// with PRODUCT/ if the key belongs to a product that includes the API.
func (o OwnedKey) CallerName(owner string) string {
	if o.Consumer.Owner == owner {
		return o.Key.Prefix
	}
	return o.Consumer.Owner + "/" + o.Key.Prefix
}

// eachCallerOf visits the consumers of an API or product, and of the products that include it, until visit returns false.
func (s *State) eachCallerOf(owner string, visit func(*Consumer) bool) {
	more := true
	scan := func(name string) {
		s.scan(name, "", func(c *Consumer) bool {
			more = visit(c)
			return more
		})
	}

	scan(owner)
	s.entries.Scan(func(key string, e *Entry) bool {
		if offer := e.Deployed.Offer; more && key != owner && offer != nil && offer.Includes(owner) {
			scan(key)
		}
		return more
	})
}

// FindKeys returns the keys that a user may mean by a name, among those that can call an API or product. It scans all
// of their consumers.
func (s *State) FindKeys(owner, name string) (list []OwnedKey) {
	product, prefix, qualified := strings.Cut(name, "/")
	if !qualified {
		product, prefix = "", name
	}
	id, rest, qualified := strings.Cut(prefix, ":")
	if qualified {
		prefix = rest
	}

	s.eachCallerOf(owner, func(c *Consumer) bool {
		if k := c.KeyByPrefix(prefix); k != nil && (product == "" || c.Owner == product) && (!qualified || c.ID == id) {
			list = append(list, OwnedKey{c, k})
		}
		return true
	})
	return list
}
