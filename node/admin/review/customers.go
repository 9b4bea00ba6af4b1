package review

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// This file warns about deploys that cost existing customers their plan, balance, individual limit or access. Each warning
// describes a change from the live revision, so `apply --strict` passes again once the change is live.

// customerCheck compares a document that is being deployed with the live revision.
type customerCheck struct {
	*Reviewer
	ctx context.Context
	Dialect
	next *config.API
	// limits is next.AllLimits().
	limits []quota.Limit
	live   catalog.Revision
	// previous is the live document, or nil if there is none or it can't be parsed.
	previous *config.API
	// catalog returns the consumers. Most deploys never call it.
	catalog  func() (*catalog.State, error)
	warnings []config.Problem
}

// customerWarnings returns the warnings about a deploy's effect on customers. The before argument is the result of
// parseEarlier.
func (r *Reviewer) customerWarnings(
	ctx context.Context, doc *reader.Document, live catalog.Revision, before []parsedRevision,
) []config.Problem {
	c := &customerCheck{
		Reviewer: r,
		ctx:      ctx,
		Dialect:  DialectOf(doc),
		next:     doc.API,
		limits:   doc.API.AllLimits(),
		live:     live,
		catalog:  sync.OnceValues(func() (*catalog.State, error) { return r.Customers.Catalog(ctx) }),
	}
	if len(before) > 0 && before[0].number == live.Number {
		c.previous = before[0].doc.API
	}

	for _, check := range []func() error{c.lockedOut, c.removedPlans, c.removedPrepaid, c.orphanedOverrides} {
		if err := check(); err != nil { // --strict must not pass just because the answer is unknown
			c.warn("cannot check how this deploy affects existing consumers: %v", err)
			break
		}
	}
	return c.warnings
}

func (c *customerCheck) warn(format string, args ...any) {
	c.warnings = append(c.warnings, describe.Problemf(c.RootPath(), format, args...))
}

// lockedOut warns about the own consumers of the APIs that a product starts to sell exclusively.
func (c *customerCheck) lockedOut() error {
	product := c.next.Product
	if product == nil || !product.Exclusive {
		return nil
	}
	state, err := c.catalog()
	if err != nil {
		return err
	}

	includes := product.Index()
	wasExclusive := func(string) bool { return false }
	if offer := c.live.Offer; offer != nil && offer.Exclusive {
		wasExclusive = offer.Index()
	}

	for _, summary := range state.Summaries() {
		if !c.InScope(summary.Key) || !describe.IsAPI(&summary) || !includes(summary.Key) || wasExclusive(summary.Key) {
			continue
		}

		consumers := 0
		state.EachConsumerOf(summary.Key, func(*catalog.Consumer) bool {
			consumers++
			return true
		})
		if consumers > 0 {
			c.warn(
				"exclusive: true locks out %s of API %q, whose keys will get HTTP 403; "+
					"to keep them as customers, run tollgate consumers move %[2]s %s",
				describe.Consumers(consumers), summary.Key, c.next.Key)
		}
	}
	return nil
}

// removedPlans warns about the consumers whose plan is removed or renamed, or no longer has any limits.
func (c *customerCheck) removedPlans() error {
	counts := map[string]int{}
	addRemoved := func(before, after []string) {
		for _, name := range before {
			if !slices.Contains(after, name) {
				counts[name] = 0
			}
		}
	}

	limited := describe.Plans(c.live.Limits)
	addRemoved(limited, describe.Plans(c.limits))
	if c.previous != nil {
		addRemoved(c.previous.PlanNames(), c.next.PlanNames())
	}
	if len(counts) == 0 {
		return nil
	}

	state, err := c.catalog()
	if err != nil {
		return err
	}
	key := c.next.Key
	sellsThisAPI := func(offer *config.Offer) bool { return offer != nil && c.next.Product == nil && offer.Includes(key) }
	for _, summary := range state.Summaries() {
		affected := summary.Key == key || sellsThisAPI(summary.Offer)
		if !affected || !c.InScope(summary.Key) {
			continue
		}

		state.EachConsumerOf(summary.Key, func(consumer *catalog.Consumer) bool {
			// An API's limits keep applying the plans of the consumers that moved to a product.
			movedWithPlan := consumer.Former == key && slices.Contains(limited, consumer.Plan)
			if _, removed := counts[consumer.Plan]; removed && (consumer.Owner == key || movedWithPlan) {
				counts[consumer.Plan]++
			}
			return true
		})
	}

	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if counts[name] == 0 {
			continue
		}
		removed := "the plan"
		if slices.Contains(c.next.PlanNames(), name) {
			removed = "the limits of the plan"
		}
		c.warn(
			"this deploy removes %s %q, which leaves %s with only the base limits; "+
				"keep the plan until you have moved them to another (tollgate consumers %s --plan %[2]s)",
			removed, describe.Printable(name), describe.Consumers(counts[name]), key)
	}
	return nil
}

// balancesPerPage is the number of balances that removedPrepaid reads at a time.
const balancesPerPage = 10_000

// removedPrepaid warns if a product stops being prepaid while its consumers have units left, or are owed some.
func (c *customerCheck) removedPrepaid() error {
	isPrepaid := func(l quota.Limit) bool { return l.Prepaid }
	if !slices.ContainsFunc(c.live.Limits, isPrepaid) || slices.ContainsFunc(c.limits, isPrepaid) {
		return nil
	}

	consumers := 0
	units := uint64(0)
	for after := ""; ; {
		page, _, err := c.Customers.Balances(c.ctx, c.next.Key, after, balancesPerPage)
		if err != nil {
			return err
		}
		for i := range page {
			b := &page[i]
			if left := b.Free + b.Reserved + b.Lost + b.LostAllowance; left > 0 {
				consumers++
				units += left
			}
			after = b.Consumer
		}
		if len(page) < balancesPerPage {
			break
		}
	}

	if consumers > 0 {
		left := fmt.Sprintf("%d units", units)
		if unit := c.Limits.Units(c.ctx).OfCost(c.next.Key); unit != config.Plain {
			left = unit.Format(units)
		}
		c.warn(
			"this deploy removes prepaid, although the balances of %s still have %s; "+
				"requests will no longer be charged to them, or rejected when they are empty",
			describe.Consumers(consumers), left)
	}
	return nil
}

// orphanedOverrides warns about the overrides whose limit is removed, or becomes a meter or a multi-region limit.
func (c *customerCheck) orphanedOverrides() error {
	var removed []quota.Limit
	for _, l := range c.live.Limits {
		keeps := func(next quota.Limit) bool { return next.Name() == l.Name() && next.AllowsOverrides() }
		if l.AllowsOverrides() && !slices.ContainsFunc(c.limits, keeps) {
			removed = append(removed, l)
		}
	}
	if removed == nil {
		return nil
	}

	callers := map[quota.LimitName][]string{}
	for _, o := range c.Customers.Overrides(c.ctx, c.next.Key) {
		callers[o.Name] = append(callers[o.Name], o.Shown)
	}

	for i := range removed {
		if l := &removed[i]; callers[l.Name()] != nil {
			c.warn(
				"this deploy deletes the overrides for %s, because it removes or replaces their limit %q; "+
					"keep that limit's window, timeZone, by, shadow and route, and whether it has a burst or a max, "+
					"or run tollgate quota set again afterwards",
				describe.List(callers[l.Name()]), c.Limits.Units(c.ctx).OfLimit(c.next.Key, l).SpellLimit(l, l.Max))
		}
	}
	return nil
}
