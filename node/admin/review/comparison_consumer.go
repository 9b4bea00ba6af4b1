package review

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// This file compares what belongs to one consumer: its fields, keys and individual limits.

func (c *Comparison) compareConsumer(old, next *catalog.Consumer) {
	switch {
	case old.Plan == next.Plan:
	case c.Operation == Restore:
		c.report(old, "changes the plan of %s of %q from %q back to %q", who, old.Owner, old.Plan, next.Plan)
	case c.Operation == Import && next.Plan == "":
		c.report(old, "removes the plan %q from %s, because an empty cell clears its field", old.Plan, who)
	}
	if c.Operation == Import && old.Suspended && !next.Suspended {
		c.report(old, "lifts the suspension of %s", who)
	}
	if c.Operation == Restore && old.Claim != next.Claim {
		c.report(old, "changes the claim value by which tokens identify %s of %q", who, old.Owner)
	}

	c.compareLabels(old, next)
	for i := range next.Keys {
		c.compareKey(old, next, i)
	}

	switch {
	case c.Operation == Restore: // it replaces the individual limits too
	case old.Owner != next.Owner:
		c.strandedOverrides(old, next)
	case old.Plan != next.Plan:
		c.hiddenPlan(old, next, old.Owner)
		c.hiddenPlan(old, next, old.Former)
	}
}

// compareLabels reports the labels whose change takes a consumer away from its counter or individual limit.
func (c *Comparison) compareLabels(old, next *catalog.Consumer) {
	for _, label := range old.Labels {
		value := next.Label(label.Name)
		if value == label.Value {
			continue
		}

		for _, owner := range c.limitOwners(old.Owner) {
			limits := c.termsOf(owner).limits
			i := slices.IndexFunc(limits, func(l quota.Limit) bool {
				name, _ := l.By.Label()
				return name == label.Name
			})

			switch {
			case i < 0:
			case value == "":
				c.report(old, "removes the label %q from %s, although a limit of %q counts by it; "+
					"all consumers without the label share one counter", label.Name, who, owner.Key)
			case c.Operation == Restore:
				c.report(old, "changes the label %q of %s, by which a limit of %q counts", label.Name, who, owner.Key)
			case c.overridesAt(owner.Key)[caller{limits[i].By, label.Value}] != nil:
				c.report(old, "takes away the individual limit that the label %q gives %s at %q", label.Name, who, owner.Key)
			}
		}
	}
}

// limitOwners returns the API or product with this name, and the APIs that it includes.
func (c *Comparison) limitOwners(key string) []*config.API {
	list := c.apisOf(c.Before, key)
	if owner := c.Before.API(key); owner != nil && owner.Product != nil {
		return append(slices.Clip(list), owner)
	}
	return list
}

// compareKey compares the consumer's ith key with its earlier version.
func (c *Comparison) compareKey(old, next *catalog.Consumer, i int) {
	is := &next.Keys[i]
	was := old.FindKey(is.Digest)
	isValid := c.isValid(*is)

	switch {
	case was == nil:
		if c.Operation == Import && isValid {
			c.report(old, "adds an API key to %s that already existed; if a key in the file has been revoked, "+
				"it becomes valid again, so check with tollgate keys %s ID", who, old.Owner)
		}
	case c.Operation == Restore: // its response lists the keys whose validity changes
		if isValid && was.Budget() != is.Budget() {
			c.report(old, "removes a key's budget, or changes it back, for %s of %q", who, old.Owner)
		}
	case c.Operation == Import && c.isValid(*was) && !isValid:
		c.report(old, "ends a working API key of %s, because its expiry in the file has passed", who)
	case isValid && !c.isValid(*was) && slices.ContainsFunc(old.Keys, c.isValid):
		c.report(old, "makes the expired key %s… of %s valid again, although another key has taken its place", is.Prefix, who)
	case isValid && was.Expires().Before(is.Expires()) && isReplaced(next, is):
		c.report(old, "extends the key %s… of %s, which a rotation has replaced", is.Prefix, who)
	}
}

func (c *Comparison) isValid(k catalog.Key) bool { return !k.Expires().Passed(c.Now) }

func isReplaced(consumer *catalog.Consumer, k *catalog.Key) bool {
	return consumer.KeyByCounter(k.CounterID()) != k
}

// AddRotation compares the key that a rotation has added with the consumer's earlier keys that it ends. If
// choseExpiry is set, the operator has said how long the new key lasts.
func (c *Comparison) AddRotation(old *catalog.Consumer, added *catalog.Key, ends func(*catalog.Key) bool, choseExpiry bool) {
	var ended []catalog.Key
	for i := range old.Keys {
		if k := &old.Keys[i]; ends(k) { // an earlier rotation may have shortened k, so use its replacement
			ended = append(ended, *old.KeyByCounter(k.CounterID()))
		}
	}
	if slices.ContainsFunc(ended, c.isValid) {
		ended = slices.DeleteFunc(ended, func(k catalog.Key) bool { return !c.isValid(k) })
	}

	for _, k := range ended {
		if k.CounterID() == added.CounterID() {
			continue
		}
		for _, owner := range c.limitOwners(old.Owner) {
			if c.overridesAt(owner.Key)[caller{quota.ByKey, k.CounterID()}] != nil {
				c.report(old, "ends the key %s…, whose individual limit at %q doesn't pass to the new key; "+
					"to keep it, run tollgate quota set for the new key", k.Prefix, owner.Key)
			}
		}
	}

	lastsAsLong := func(k catalog.Key) bool { return !outlasts(added, &k) }
	if choseExpiry || len(ended) == 0 || slices.ContainsFunc(ended, lastsAsLong) {
		return
	}

	expires := "never expires"
	if added.Expires() != catalog.Never {
		expires = "expires only at " + added.Expires().String()
	}
	last := &ended[len(ended)-1]
	c.report(old, "replaces the key %s…, which was valid for %s, with one that %s; "+
		"to change that, run tollgate keys put %s %s %s --expires %[2]s",
		last.Prefix, quantity.Duration(int64(lifetime(last).Seconds())), expires, old.Owner, old.ID, added.Prefix)
}

// outlasts reports whether a key has a longer lifetime than another.
func outlasts(k, other *catalog.Key) bool {
	if k.Expires() == catalog.Never || other.Expires() == catalog.Never {
		return other.Expires() != catalog.Never
	}
	return lifetime(k) > lifetime(other)+time.Minute
}

// lifetime returns how long a key that expires is valid. It is rounded, because its two ends come from different clocks.
func lifetime(k *catalog.Key) time.Duration {
	exact := time.Unix(int64(k.Expires()), 0).Sub(time.Unix(k.Created/1000, 0))
	if exact < time.Minute {
		return max(exact, time.Second)
	}
	return exact.Round(time.Minute)
}

// caller identifies the holder of individual limits.
type caller struct {
	by    quota.By
	value string
}

func (c *Comparison) overridesAt(owner string) map[caller][]quota.Override {
	return cached(&c.overrides, owner, func() map[caller][]quota.Override {
		if c.Before.API(owner) == nil || !c.InScope(owner) {
			return nil
		}

		index := map[caller][]quota.Override{}
		for _, o := range c.Overrides(owner) {
			holder := caller{o.Name.By, o.Caller}
			index[holder] = append(index[holder], o)
		}
		return index
	})
}

// overridesOf returns the individual limits of a consumer and its valid keys at an API or product.
func (c *Comparison) overridesOf(consumer *catalog.Consumer, owner string) []quota.Override {
	index := c.overridesAt(owner)
	if len(index) == 0 {
		return nil
	}

	list := slices.Clip(index[caller{quota.ByConsumer, consumer.CounterName(owner)}])
	for _, k := range consumer.Keys {
		if c.isValid(k) {
			list = append(list, index[caller{quota.ByKey, k.CounterID()}]...)
		}
	}
	return list
}

// hiddenPlan reports the individual limits that keep a new plan from taking effect at an API or product.
func (c *Comparison) hiddenPlan(old, next *catalog.Consumer, owner string) {
	for _, o := range c.overridesOf(old, owner) {
		limit := c.termsOf(c.After.API(owner)).byName[o.Name]
		if limit == nil {
			continue
		}
		value := valueFor(limit, next.Plan)
		if value == valueFor(limit, old.Plan) || value == o.Max {
			continue
		}

		unit := c.After.OfLimit(owner, limit)
		c.report(old, "doesn't give %s the new plan's %s, because an individual limit of %s overrides it; "+
			"to remove that, use tollgate quota unset %s --by %s",
			who, describe.LimitValue(limit, value, unit), describe.LimitValue(limit, o.Max, unit), owner, limit.By)
	}
}

// strandedOverrides reports the individual limits that stay behind when a consumer moves to a product with limits.
func (c *Comparison) strandedOverrides(old, next *catalog.Consumer) {
	limitsConsumers := func(l quota.Limit) bool { return l.AllowsOverrides() && countsConsumers(&l) }
	if c.overridesOf(old, old.Owner) != nil && slices.ContainsFunc(c.termsOf(c.After.API(next.Owner)).limits, limitsConsumers) {
		c.report(old, "leaves the individual limits of %s at %q, where they don't override the limits of %q; "+
			"set them again with tollgate quota set %[3]s", who, old.Owner, next.Owner)
	}
}
