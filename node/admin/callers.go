package admin

import (
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// namedCaller is a caller that a request names, at an API or product.
type namedCaller struct {
	key, name string
	// consumer is the consumer that the name refers to, if any.
	consumer *catalog.Consumer
	// apiKey is the consumer's key that the name refers to, if it is a key's name.
	apiKey *catalog.Key
	// hides is the token's callerFilter.
	hides func(key string, by quota.By, caller string) bool
}

// findCaller resolves a caller's name. It returns HTTP 403 for a consumer outside the token's scope, which includes one
// that has moved to such a product and is still known by its ID.
func (s *server) findCaller(r *request, key, name string) (namedCaller, error) {
	c := namedCaller{key: key, name: name, hides: r.scope().callerFilter(s.Control)}
	var err error
	c.consumer, err = s.Control.FindCaller(r.Context(), key, name)
	if err == nil && c.consumer != nil && !r.scope().Includes(c.consumer.Owner) {
		err = r.foreignCaller(name)
	}
	return c, err
}

// findKey resolves a key's name among the consumers in the token's scope. The result is zero if there is no such key.
func (s *server) findKey(r *request, key, name string) (catalog.OwnedKey, error) {
	list := without(s.Control.FindKeys(key, name), func(k catalog.OwnedKey) bool {
		return !r.scope().Includes(k.Consumer.Owner)
	})
	switch len(list) {
	case 0:
		return catalog.OwnedKey{}, nil
	case 1:
		return list[0], nil
	}

	c := list[0].Consumer
	return catalog.OwnedKey{}, &Rejection{Message: fmt.Sprintf(
		"%d keys have this prefix, so add the consumer, as in %s/%s:%s",
		len(list), c.Owner, c.ID, list[0].Key.Prefix)}
}

// requireKey is like findKey, but returns HTTP 404 if there is no such key. It doesn't repeat the name, which may be a
// whole key.
func (s *server) requireKey(r *request, key, name string) (catalog.OwnedKey, error) {
	k, err := s.findKey(r, key, name)
	if err == nil && k.Key == nil {
		err = notFound("no API key that can call %q has this prefix: run tollgate keys to list a consumer's prefixes", key)
	}
	return k, err
}

// keys returns the keys whose counters the caller stands for: the named one, or the latest key of each of the consumer's
// counters.
func (c *namedCaller) keys() (list []catalog.OwnedKey) {
	if c.consumer == nil {
		return nil
	}

	for i := range c.consumer.Keys {
		k := &c.consumer.Keys[i]
		selected := c.apiKey == nil || c.apiKey.CounterID() == k.CounterID()
		if selected && c.consumer.KeyByCounter(k.CounterID()) == k {
			list = append(list, catalog.OwnedKey{Consumer: c.consumer, Key: k})
		}
	}
	return list
}

// isCountedAs reports whether a counter with this value belongs to the caller, and is visible to the token.
func (c *namedCaller) isCountedAs(by quota.By, value string) bool {
	if by == quota.ByKey {
		return slices.ContainsFunc(c.keys(), func(k catalog.OwnedKey) bool { return k.Key.CounterID() == value })
	}
	counted, ok := callerValue(by, c.counted(by))
	return ok && string(counted) == value && !c.isHidden(by)
}

// holdsSlots reports whether the caller is the one that Control.InFlight names under a concurrency limit.
func (c *namedCaller) holdsSlots(by quota.By, name string) bool {
	if by == quota.ByKey {
		return slices.ContainsFunc(c.keys(), func(k catalog.OwnedKey) bool { return k.CallerName(c.key) == name })
	}
	return name == c.counted(by)
}

// foreignCaller returns HTTP 403 for a caller outside the scope, without revealing whose it is.
func (r *request) foreignCaller(name string) error {
	return callerOf(r.Request).outOfScope(
		"the caller %q does not belong to a consumer in scope, "+
			"so this requires access to every product that includes the API",
		printable(name))
}

// shown returns the caller as a limit with this kind of key shows it. A limit by label shows a consumer's label value.
func (c *namedCaller) shown(by quota.By) string {
	if label, ok := by.Label(); ok && c.consumer != nil {
		return c.consumer.Label(label)
	}
	if by == quota.ByConsumer && c.apiKey != nil {
		return c.consumer.CounterName(c.key)
	}
	return c.name
}

// counted returns the name under which a limit with this kind of key counts the caller.
func (c *namedCaller) counted(by quota.By) string {
	if by == quota.ByConsumer && c.consumer != nil {
		return c.consumer.CounterName(c.key)
	}
	return c.shown(by)
}

// isHidden reports whether the token may not see the caller's counter under a limit with this kind of key.
func (c *namedCaller) isHidden(by quota.By) bool { return c.hides(c.key, by, c.shown(by)) }

// isForeign reports whether the name is a hidden label value, and cannot mean anything else under these kinds of keys.
// It makes no difference whether any consumer has the value, so that a token cannot probe for other teams' values.
func (c *namedCaller) isForeign(kinds []quota.By) bool {
	isVisibleValue := func(by quota.By) bool {
		_, valid := callerValue(by, c.name)
		return valid && by != quota.ByAll && by != quota.ByConsumer && by != quota.ByKey && !c.isHidden(by)
	}
	return c.consumer == nil && slices.ContainsFunc(kinds, c.isHidden) && !slices.ContainsFunc(kinds, isVisibleValue)
}

// counterToChange returns the value that identifies a caller's counter for a reset or an adjustment, or HTTP 403 if that
// counter is not the token's to change. A label value must not be shared with consumers outside the scope, or a team could
// take over a counter by giving its value to one of their own consumers.
func (s *server) counterToChange(r *request, target quota.Target, value []byte) ([]byte, error) {
	name := string(value)
	if target.Name.By == quota.ByConsumer {
		c, err := s.findCaller(r, target.Owner, name)
		return []byte(c.counted(quota.ByConsumer)), err
	}

	if target.Name.By == quota.ByKey {
		if _, err := s.Control.API(r.Context(), target.Owner); err != nil { // this also brings the replica up to date
			return nil, noSuchAPI(target.Owner, err)
		}
		k, err := s.requireKey(r, target.Owner, name)
		if err != nil {
			return nil, err
		}
		return []byte(k.Key.CounterID()), nil
	}

	label, byLabel := target.Name.By.Label()
	if !byLabel || !r.scope().Limited() {
		return value, nil
	}
	if _, err := s.Control.API(r.Context(), target.Owner); err != nil { // this also brings the replica up to date
		return nil, noSuchAPI(target.Owner, err)
	}

	switch {
	case r.scope().callerFilter(s.Control)(target.Owner, target.Name.By, name):
		return nil, r.foreignCaller(name)
	case s.Control.SharesLabelValue(target.Owner, label, name, r.scope().Includes):
		return nil, callerOf(r.Request).outOfScope(
			"consumers of another product also count as %q, so changing their counter requires access to that product",
			printable(name))
	}
	return value, nil
}
