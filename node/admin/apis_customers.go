package admin

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// This file warns about deploys that cost existing customers their plan, balance, individual limit or access. Each warning
// describes a change from the live revision, so `apply --strict` passes again once the change is live.

// customerCheck compares a document that is being deployed with the live revision.
type customerCheck struct {
	s *server
	r *request
	dialect
	next *config.API
	// limits is next.AllLimits().
	limits []quota.Limit
	live   catalog.Revision
	// was is the live document, or nil if there is none or it can't be parsed.
	was *config.API
	// catalog returns the consumers. Most deploys never call it.
	catalog  func() (*catalog.State, error)
	warnings []config.Problem
}

// customerWarnings returns the warnings about a deploy's effect on customers. The before argument is the result of
// parseEarlier.
func (s *server) customerWarnings(r *request, doc *reader.Document, live catalog.Revision, before []earlier) []config.Problem {
	c := &customerCheck{s: s, r: r, dialect: dialectOf(doc), next: doc.API, limits: doc.API.AllLimits(), live: live}
	c.catalog = sync.OnceValues(func() (*catalog.State, error) { return s.Control.Catalog(r.Context()) })
	if len(before) > 0 && before[0].number == live.Number {
		c.was = before[0].doc.API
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
	c.warnings = append(c.warnings, config.Problem{Path: c.whole(), Message: fmt.Sprintf(format, args...)})
}

func consumersText(n int) string {
	if n == 1 {
		return "1 consumer"
	}
	return fmt.Sprintf("%d consumers", n)
}

// lockedOut warns about the own consumers of the APIs that a product starts to sell exclusively.
func (c *customerCheck) lockedOut() error {
	p := c.next.Product
	if p == nil || !p.Exclusive {
		return nil
	}
	state, err := c.catalog()
	if err != nil {
		return err
	}
	takes, took := p.Index(), func(string) bool { return false }
	if offer := c.live.Offer; offer != nil && offer.Exclusive {
		took = offer.Index()
	}
	for _, d := range c.r.scope().summaries(state.Summaries()) {
		if !isAPI(&d) || !takes(d.Key) || took(d.Key) {
			continue
		}
		n := 0
		state.EachConsumerOf(d.Key, func(*catalog.Consumer) bool {
			n++
			return true
		})
		if n > 0 {
			c.warn("exclusive: true locks out %s of API %q, whose keys will get HTTP 403; to keep them as customers, run tollgate consumers move %[2]s %s", consumersText(n), d.Key, c.next.Key)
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
	limited := plansOf(c.live.Limits)
	addRemoved(limited, plansOf(c.limits))
	if c.was != nil {
		addRemoved(c.was.PlanNames(), c.next.PlanNames())
	}
	if len(counts) == 0 {
		return nil
	}
	state, err := c.catalog()
	if err != nil {
		return err
	}
	key := c.next.Key
	for _, d := range c.r.scope().summaries(state.Summaries()) {
		if d.Key != key && (d.Offer == nil || c.next.Product != nil || !d.Offer.Takes(key)) {
			continue
		}
		state.EachConsumerOf(d.Key, func(who *catalog.Consumer) bool {
			// An API's limits keep applying the plans of the consumers that moved to a product.
			if n, removed := counts[who.Plan]; removed && (who.Owner == key || who.Former == key && slices.Contains(limited, who.Plan)) {
				counts[who.Plan] = n + 1
			}
			return true
		})
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if counts[name] == 0 {
			continue
		}
		what := "the plan"
		if slices.Contains(c.next.PlanNames(), name) {
			what = "the limits of the plan"
		}
		c.warn("this deploy removes %s %q, which leaves %s with only the base limits; keep the plan until you have moved them to another (tollgate consumers %s --plan %[2]s)",
			what, printable(name), consumersText(counts[name]), key)
	}
	return nil
}

// removedPrepaid warns if a product stops being prepaid while its consumers have units left, or are owed some.
func (c *customerCheck) removedPrepaid() error {
	isPrepaid := func(l quota.Limit) bool { return l.Prepaid }
	if !slices.ContainsFunc(c.live.Limits, isPrepaid) || slices.ContainsFunc(c.limits, isPrepaid) {
		return nil
	}
	n, units := 0, uint64(0)
	for after := ""; ; {
		page, _, err := c.s.Control.Balances(c.r.Context(), c.next.Key, after, maxConsumers)
		if err != nil {
			return err
		}
		for i := range page {
			b := &page[i]
			if left := b.Free + b.Reserved + b.Lost + b.LostAllowance; left > 0 {
				n, units = n+1, units+left
			}
			after = b.Consumer
		}
		if len(page) < maxConsumers {
			break
		}
	}
	if n > 0 {
		left := fmt.Sprintf("%d units", units)
		if unit := c.s.Control.Units(c.r.Context()).OfCost(c.next.Key); unit != config.Plain {
			left = unit.Format(units)
		}
		c.warn("this deploy removes prepaid, although the balances of %s still have %s; requests will no longer be charged to them, or rejected when they are empty", consumersText(n), left)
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
	for _, o := range c.s.Control.Overrides(c.r.Context(), c.next.Key) {
		callers[o.Name] = append(callers[o.Name], o.Shown)
	}
	for i := range removed {
		if l := &removed[i]; callers[l.Name()] != nil {
			c.warn("this deploy deletes the overrides for %s, because it removes or replaces their limit %q; keep that limit's window, timeZone, by, shadow and route, and whether it has a burst or a max, or run tollgate quota set again afterwards",
				some(callers[l.Name()]), c.s.Control.Units(c.r.Context()).OfLimit(c.next.Key, l).SpellLimit(l, l.Max))
		}
	}
	return nil
}
