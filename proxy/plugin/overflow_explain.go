package plugin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Explain implements Step. It cannot know the model, so it describes every target, and the request to the first one
// that is healthy and has budget left.
func (o *overflow) Explain(c *Exchange) Finding {
	var said []string
	readings, rejection := o.capReadings(c), apierror.NoTarget
	for _, t := range o.targets {
		if c.LLM != nil && t.from.Type != c.LLM.operation.Provider {
			continue
		}
		plan := t.servers.Plan(c.Upstream.Path, c.Upstream.Query, 0)[0]
		caps, exhausted := o.describeCaps(t, readings, c.CostUnit)
		said = append(said, t.describe(plan, caps))
		if exhausted {
			rejection = apierror.NoTargetLeft
		}
		if plan.Out != "" || exhausted {
			continue
		}
		c.Plan = append(c.Plan, plan)
		if len(c.Plan) == 1 {
			if t.clientHost {
				c.Upstream.HostHeader = c.Upstream.Forwarded.Host
			}
			o.account.hideClient(c)
			t.headers.masked().apply(&c.Upstream, commonHeadersOf(c))
		}
	}
	if said == nil {
		return reject(apierror.UnknownModel, "no provider has the format of this path")
	}
	if c.Plan == nil {
		return reject(rejection, "no target is available: "+strings.Join(said, "; "))
	}
	rule := "has budget left and is not backing off"
	if o.spec != nil {
		rule = "serves the model at " + o.modelFrom + ", " + rule
	} else if c.LLM != nil {
		rule = "serves the model, " + rule
	}
	return Finding{Decision: Called, Reason: fmt.Sprintf("%s to the first target that %s: %s", c.Upstream.Method, rule, strings.Join(said, "; "))}
}

// capReadings returns the API's counters, or nil if no target has caps or their usage is unavailable.
func (o *overflow) capReadings(c *Exchange) []quota.Reading {
	i := slices.IndexFunc(o.targets, func(t *overflowTarget) bool { return t.needs != nil })
	if i < 0 || c.Counters == nil {
		return nil
	}
	_, readings, err := c.Counters(o.targets[i].needs.Request.Owner, c.CallerBy)
	if err != nil {
		return nil
	}
	return readings
}

// describeCaps describes a target's caps and their usage, and reports whether one of them has no room for the request.
func (o *overflow) describeCaps(t *overflowTarget, readings []quota.Reading, unit config.Unit) (said []string, exhausted bool) {
	units := uint64(o.units)
	if o.byBody { // the body may ask for less than the default
		units = 1
	}
	for i := range t.caps {
		limit := &t.caps[i]
		most, usage := limit.Max, "usage unknown"
		if at := slices.IndexFunc(readings, func(r quota.Reading) bool { return r.Name() == limit.Name() }); at >= 0 {
			rest := readings[at].For("")
			most = rest.Max
			usage = unit.Format(rest.Used) + " used"
			if rest.Outlook(units) > quota.MayAdmit {
				usage, exhausted = usage+", no budget left", true
			}
		}
		said = append(said, "capped at "+unit.SpellLimit(limit, most), usage)
	}
	return said, exhausted
}

func (t *overflowTarget) describe(plan upstream.Plan, caps []string) string {
	var details []string
	for _, model := range slices.Sorted(maps.Keys(t.from.Models)) {
		if name := t.from.Models[model]; name != "" {
			model += " as " + name
		}
		details = append(details, "serves "+model)
	}
	details = append(details, caps...)
	if plan.Out != "" {
		details = append(details, plan.Out)
	}
	said := plan.URL
	if t.from.Name != "" {
		said = t.from.Name + " at " + said
	}
	if details != nil {
		said += " (" + strings.Join(details, ", ") + ")"
	}
	return said
}
