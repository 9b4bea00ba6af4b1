package review

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// AddRestore compares all consumers and individual limits with those in a backup.
func (c *Comparison) AddRestore(current, backup *catalog.State, backupOverrides func(owner string) []quota.Override) {
	for key := range current.Entries() {
		deletion := c.deletionOf(key)
		current.EachConsumerOf(key, func(old *catalog.Consumer) bool {
			if next := backup.Consumer(old.Owner, old.ID); next != nil {
				c.Add(old, next)
			} else {
				c.tallyOf(deletion).add(old)
			}
			return true
		})
	}

	var live []*config.API
	for key := range backup.Entries() {
		live = append(live, c.After.API(key))
	}

	closed := exclusiveOffers(live)
	for key, entry := range backup.Entries() {
		revival := c.effectf(key, "brings back %s that %q no longer has", who, key)
		backup.EachConsumerOf(key, func(next *catalog.Consumer) bool {
			if current.Consumer(key, next.ID) == nil {
				c.tallyOf(revival).add(next)
			}
			return true
		})
		c.addLockedOut(current, entry, closed)

		before, after := c.Overrides(key), backupOverrides(key)
		c.reportOverrides("removes", key, current, missingOverrides(before, after))
		c.reportOverrides("brings back", key, backup, missingOverrides(after, before))
	}
}

// compareRevived reports the access and the limits that have been removed since the backup.
func (c *termsCheck) compareRevived() {
	owner := c.next.Key
	if c.next.Product != nil {
		c.revivedLimits(c.old, c.next)
	}

	had, has := c.old.Grants.For(c.from.plan), c.next.Grants.For(c.to.plan)
	for _, next := range c.apisOf(c.After, owner) {
		old := c.Before.API(next.Key)
		if old == nil || !c.termsOf(c.old).includes(next.Key) {
			c.note(owner, "gives %s of %q access to the API %q again", who, owner, next.Key)
			continue
		}

		c.revivedLimits(old, next)
		if routes, _ := lostRoutes(next, old, has, had); routes != nil {
			c.note(owner, "gives %s of %q access to %s on the API %q again", who, owner, describe.List(routes), next.Key)
		}
	}
}

func (c *termsCheck) revivedLimits(old, next *config.API) {
	for _, l := range c.termsOf(next).limits {
		value := valueFor(&l, c.to.planAt(next.Key))
		if c.termsOf(old).byName[l.Name()] == nil && !l.Shadow && !describe.IsUnlimited(&l, value) {
			c.note(next.Key, "brings back the limit %q of %q for %s",
				c.After.OfLimit(next.Key, &l).SpellLimit(&l, value), next.Key, who)
		}
	}
}

// missingOverrides returns the individual limits that the other list lacks, or has with another value.
func missingOverrides(list, other []quota.Override) []quota.Override {
	kept := make(map[quota.Override]bool, len(other))
	for _, o := range other {
		kept[o] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(o quota.Override) bool { return kept[o] })
}

// reportOverrides lists individual limits under the names that their callers have in the given state.
func (c *Comparison) reportOverrides(verb, owner string, state *catalog.State, list []quota.Override) {
	if len(list) == 0 {
		return
	}

	keys := keyNames(state, owner, list)
	items := make([]string, len(list))
	for i, o := range list {
		name := cmp.Or(keys[o.Caller], store.ShownCaller(o.Name.By, o.Caller))
		items[i] = fmt.Sprintf("%s %s%s", o.Name.By, name, c.spellOverride(owner, o))
	}

	slices.Sort(items)
	c.tallyOf(c.effectf(owner, "%s individual limits (overrides) at %q: %s", verb, owner, describe.List(items)))
}

// keyNames describes the keys that hold some individual limits at an API or product, by CounterID.
func keyNames(state *catalog.State, owner string, list []quota.Override) map[string]string {
	names := map[string]string{}
	for _, o := range list {
		if o.Name.By == quota.ByKey {
			names[o.Caller] = ""
		}
	}
	if len(names) == 0 {
		return nil
	}

	var id []byte
	visit := func(consumer *catalog.Consumer) bool {
		for _, k := range consumer.Keys {
			id = k.AppendCounterID(id[:0])
			if _, wanted := names[string(id)]; wanted {
				names[string(id)] = k.Prefix + "… of " + consumer.ID
			}
		}
		return true
	}
	for key, entry := range state.Entries() {
		if offer := entry.Deployed.Offer; key == owner || (offer != nil && offer.Includes(owner)) {
			state.EachConsumerOf(key, visit)
		}
	}
	return names
}

func (c *Comparison) spellOverride(owner string, o quota.Override) string {
	index := c.Before
	if c.termsOf(index.API(owner)).byName[o.Name] == nil {
		index = c.After
	}

	limit := c.termsOf(index.API(owner)).byName[o.Name]
	if limit == nil {
		return ""
	}
	return " (" + describe.LimitValue(limit, o.Max, index.OfLimit(owner, limit)) + ")"
}
