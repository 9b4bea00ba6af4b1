package plugin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/provider"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Explain implements Step. It cannot know the model, so it describes every target, and the request to the first one
// that is healthy and has budget left.
func (f *failover) Explain(e *Exchange) Finding {
	var targets []string
	readings := f.capReadings(e)
	rejection := apierror.NoTarget
	for _, t := range f.targets {
		if e.LLM != nil && t.from.Type != e.LLM.operation.Provider {
			continue
		}

		plan := t.servers.Plan(e.Upstream.Path, e.Upstream.Query, 0)[0]
		caps, exhausted := f.describeCaps(t, readings, e.CostUnit)
		targets = append(targets, t.describe(plan, caps))
		if exhausted {
			rejection = apierror.NoTargetLeft
		}
		if plan.Out != "" || exhausted {
			continue
		}

		e.Plan = append(e.Plan, plan)
		if len(e.Plan) == 1 {
			if t.clientHost {
				e.Upstream.HostHeader = e.Upstream.Forwarded.Host
			}
			f.account.HideClient(&e.Upstream, len(e.Request.Fields))
			t.headers.Masked().Apply(&e.Upstream, provider.NewCommonHeaders(&e.Upstream, e.hasReadJSON()))
		}
	}

	if targets == nil {
		return reject(apierror.UnknownModel, "no provider has the format of this path")
	}
	if e.Plan == nil {
		return reject(rejection, "no target is available: "+strings.Join(targets, "; "))
	}

	rule := "has budget left and is not backing off"
	if f.spec != nil {
		rule = "serves the model at " + f.modelFrom + ", " + rule
	} else if e.LLM != nil {
		rule = "serves the model, " + rule
	}
	return Finding{Decision: Called, Reason: fmt.Sprintf("%s to the first target that %s: %s",
		e.Upstream.Method, rule, strings.Join(targets, "; "))}
}

// capReadings returns the API's counters, or nil if no target has caps or their usage is unavailable.
func (f *failover) capReadings(e *Exchange) []quota.Reading {
	i := slices.IndexFunc(f.targets, func(t *failoverTarget) bool { return t.needs != nil })
	if i < 0 || e.Counters == nil {
		return nil
	}

	_, readings, err := e.Counters(f.targets[i].needs.Request.Owner, e.CallerBy)
	if err != nil {
		return nil
	}
	return readings
}

// describeCaps describes a target's caps and their usage, and reports whether one of them has no room for the request.
func (f *failover) describeCaps(
	t *failoverTarget, readings []quota.Reading, unit config.Unit,
) (details []string, exhausted bool) {
	units := uint64(f.units)
	if f.byBody { // the body may ask for less than the default
		units = 1
	}

	for i := range t.caps {
		limit := &t.caps[i]
		value := limit.Max
		usage := "usage unknown"
		if at := slices.IndexFunc(readings, func(r quota.Reading) bool { return r.Name() == limit.Name() }); at >= 0 {
			rest := readings[at].For("")
			value = rest.Max
			usage = unit.Format(rest.Used) + " used"
			if rest.Outlook(units) > quota.MayAdmit {
				usage = usage + ", no budget left"
				exhausted = true
			}
		}
		details = append(details, "capped at "+unit.SpellLimit(limit, value), usage)
	}
	return details, exhausted
}

func (t *failoverTarget) describe(plan upstream.Plan, caps []string) string {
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

	text := plan.URL
	if t.from.Name != "" {
		text = t.from.Name + " at " + text
	}
	if details != nil {
		text += " (" + strings.Join(details, ", ") + ")"
	}
	return text
}
