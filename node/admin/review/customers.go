package review

import (
	"context"
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// This file warns about a deploy's effects that a Comparison cannot see, because they concern balances, or callers that
// need not be consumers.

// customerCheck compares a document that is being deployed with the live revision.
type customerCheck struct {
	*Reviewer
	ctx context.Context
	Dialect
	next *config.API
	// limits is next.AllLimits().
	limits   []quota.Limit
	live     catalog.Revision
	warnings []config.Problem
}

// customerWarnings returns the warnings about a deploy's effect on customers.
func (r *Reviewer) customerWarnings(ctx context.Context, doc *reader.Document, live catalog.Revision) []config.Problem {
	c := &customerCheck{
		Reviewer: r,
		ctx:      ctx,
		Dialect:  DialectOf(doc),
		next:     doc.API,
		limits:   doc.API.AllLimits(),
		live:     live,
	}

	for _, check := range []func() error{c.changedLimits, c.removedPrepaid, c.orphanedOverrides} {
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

// changedLimits warns about the limits that change their meaning, although their callers need not be consumers.
func (c *customerCheck) changedLimits() error {
	units := c.Limits.Units(c.ctx)
	live := units.API(c.next.Key)
	if live == nil {
		return nil
	}
	apis := []*config.API{live}
	if live.Product != nil {
		apis = units.APIsOf(live.Product)
	}

	next := make(map[quota.LimitName]*quota.Limit, len(c.limits))
	for i := range c.limits {
		next[c.limits[i].Name()] = &c.limits[i]
	}
	for _, was := range c.live.Limits {
		is := next[was.Name()]
		if is == nil || was.Shadow || countsConsumers(&was) {
			continue
		}
		if change := redefinition(&was, is, was.Max, is.Max, apis); change != "" {
			c.warn("this deploy changes the limit %q: %s", units.OfLimit(live.Key, &was).SpellLimit(&was, was.Max), change)
		}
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
