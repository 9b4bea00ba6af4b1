package kong

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// limiter is a rate-limiting plugin. In Kong, each plugin has its own counters, which all its routes share.
type limiter struct {
	*plugin
	// limits holds one limit per window. Its By field is "consumer" even if some routes have no consumers.
	limits []limit
	global bool
}

// windows maps the fields of rate-limiting to native windows.
var windows = []struct{ field, per string }{
	{"second", "1s"},
	{"minute", "minute"},
	{"hour", "hour"},
	{"day", "day"},
	{"month", "month"},
	{"year", "365d"},
}

func isLimiter(p *plugin) bool { return strings.HasPrefix(p.name, "rate-limiting") }

func (f *file) rateLimiting(p *plugin) effect {
	c := p.config
	by := ""
	switch how := cmp.Or(c.text("limit_by"), c.text("identifier")); how {
	case "service":
	case "consumer", "ip":
		by = how
	case "credential":
		by = "consumer"
		p.note(different, "a consumer's keys share one counter")
	case "header":
		by = "header:" + strings.ToLower(c.text("header_name"))
		p.note(different, "requests without the header share one counter, rather than counting by address")
	default:
		return unconverted(p, "counts by "+how)
	}

	l := &limiter{plugin: p, global: slices.Contains(f.global, p)}
	add := func(name string, value any, per string) {
		if n := c.numberIn(name, value); n > 0 {
			l.limits = tighten(l.limits, limit{Max: min(n, config.MaxQuota), Per: per, By: by})
		} else if value != nil {
			c.invalid(name, value, "at least 1")
		}
	}

	for _, w := range windows {
		add(w.field, c.get(w.field), w.per)
	}
	if c.has("year") {
		p.note(different, "the yearly window begins with the first request rather than on January 1")
	}

	values := c.list("limit")
	sizes := c.list("window_size")
	if len(values) != len(sizes) {
		c.invalid("window_size", sizes, "a list as long as limit")
	}
	for i := range min(len(values), len(sizes)) {
		add("limit", values[i], seconds(c.numberIn("window_size", sizes[i])))
	}

	f.report.add(different, "", "limits are counted exactly across all nodes, "+
		"and are reported in the RateLimit and RateLimit-Policy headers rather than X-RateLimit-*")
	return effect{limiter: l, apply: func(pol *policy) { pol.limiters = append(pol.limiters, l) }}
}

// tighten adds limits to a list, keeping the smaller of two that would share a counter.
func tighten(list []limit, more ...limit) []limit {
	for _, l := range more {
		if i := slices.IndexFunc(list, func(other limit) bool { return other.Per == l.Per && other.By == l.By }); i < 0 {
			list = append(list, l)
		} else {
			list[i].Max = min(list[i].Max, l.Max)
		}
	}
	return list
}

// inProduct reports whether the product counts this limiter for a route, which it can do across APIs.
func (l *limiter) inProduct(pol *policy) bool {
	return l.global && pol.APIKey != nil && len(l.limits) > 0 && l.limits[0].By == "consumer"
}

// limitsFor returns the limits for a route. Kong counts by address if there is no consumer.
func (l *limiter) limitsFor(pol *policy) []limit {
	list := slices.Clone(l.limits)
	for i := range list {
		switch {
		case list[i].By != "consumer" || pol.APIKey != nil:
		case pol.JWT != nil:
			list[i].By = "claim:iss"
		default:
			list[i].By = "ip"
		}
	}
	return list
}

// reportSplitLimits reports the limiters that have more counters than in Kong, and by what factor that loosens them.
func reportSplitLimits(documents []*document, rep *report) {
	type kongCounter struct {
		*limiter
		service string
	}
	var order []*limiter
	copies := map[kongCounter]int{}
	factors := map[*limiter]int{}
	for _, d := range documents {
		for _, l := range d.counted {
			counter := kongCounter{limiter: l}
			if len(l.limits) > 0 && l.limits[0].By == "" { // Kong counts per service
				counter.service = d.subject
			}
			if factors[l] == 0 {
				order = append(order, l)
			}
			copies[counter]++
			factors[l] = max(factors[l], copies[counter])
		}
	}

	for _, l := range order {
		if n := factors[l]; n > 1 {
			rep.add(different, l.subject, "each API or route that has this limit counts separately, "+
				"whereas Kong counts them together, "+
				"so it becomes looser by a factor of %d: a client can send up to %[1]d times as many requests", n)
		}
	}
}

// plan holds the limits of the consumers that have their own, or whose groups do.
type plan struct {
	name string
	// replaces names the plugins whose global limits don't apply to these consumers.
	replaces []string
	limits   []limit
}

// readPlans handles the plugins of consumers and groups. Limits become plans, and any other plugin that might
// reject or change a request suspends the consumer.
func (f *file) readPlans() {
	known := map[string]*plan{}
	names := map[string]bool{}
	for _, g := range f.groups { // these names become plans without limits
		names[g.text("name")] = !slices.ContainsFunc(g.plugins, isLimiter)
	}

	for _, c := range f.consumers {
		p := f.planOf(c)
		if p.limits == nil {
			if len(c.groups) > 0 && catalog.PlanFault(c.groups[0].text("name")) == "" &&
				!slices.ContainsFunc(c.groups[0].plugins, isLimiter) {
				c.plan = c.groups[0].text("name")
			}
			continue
		}

		if len(c.tokens) > 0 {
			c.tokens = nil
			c.note(lockedOut, "its JWT credentials are left out, because its limits can only be enforced for API keys. "+
				"Give it an API key")
		}

		key := fmt.Sprint(p.replaces, p.limits)
		if known[key] == nil {
			if len(f.plans) == quota.MaxPlans {
				c.suspend("its limits would need more than %d plans. Give several consumers the same limits", quota.MaxPlans)
				continue
			}
			for n := len(f.plans); catalog.PlanFault(p.name) != "" || names[p.name]; n++ {
				p.name = fmt.Sprintf("plan-%d", n+1)
			}
			known[key] = p
			names[p.name] = true
			f.plans = append(f.plans, p)
		}
		c.plan = known[key].name
	}
}

func (f *file) planOf(c *consumer) *plan {
	result := &plan{}
	// use adds plugins, except for those that a more specific one with the same name overrides.
	use := func(name string, plugins []*plugin, overridden []string) {
		for _, p := range plugins {
			switch e := f.effectOf(p); {
			case slices.Contains(overridden, p.name):
			case e.limiter != nil:
				result.name = cmp.Or(result.name, name)
				for _, l := range e.limiter.limits {
					result.limits = tighten(result.limits, limit{Max: l.Max, Per: l.Per, By: "consumer"})
					if l.By != "consumer" {
						p.note(different, "counts per consumer")
					}
				}
				if p.routes == nil && p.services == nil {
					result.replaces = append(result.replaces, p.name)
				} else {
					p.note(different, "applies to all of the consumer's requests, and can lower its other limits but not raise them")
				}
			case e.problem == "" && (e.apply == nil || p.name == "cors"):
			default:
				c.suspend("%s can't be applied to a single consumer, so the consumer is suspended. To admit it anyway, "+
					"remove that plugin from the Kong file", p.name)
			}
		}
	}

	use("own-"+c.id, c.plugins, nil)
	overridden := slices.Clone(result.replaces)
	for _, g := range c.groups {
		if fields := g.review(); fields != "" {
			c.suspend("%s has %s, which is not converted and may restrict access. %s", g.subject, fields, removeIt)
		}
		use(g.text("name"), g.plugins, overridden)
	}
	return result
}

// maxIn returns the limit for a window, which is config.MaxQuota if the list has none.
func maxIn(list []limit, per string) int64 {
	lowest := int64(config.MaxQuota)
	for _, l := range list {
		if l.Per == per {
			lowest = min(lowest, l.Max)
		}
	}
	return lowest
}

// product returns the product for the APIs that accept API keys. Its limits are Kong's global limits per
// consumer, together with the windows that only plans have.
func (f *file) product(apis []*document, rep *report) *product {
	result := &product{Title: "Customers from Kong", Plans: map[string]productPlan{}}
	var shared []*limiter
	for _, d := range apis {
		result.APIs = append(result.APIs, d.name)
		for _, l := range d.inProduct {
			if !slices.Contains(shared, l) {
				shared = append(shared, l)
				result.Limits = tighten(result.Limits, l.limits...)
			}
		}
	}
	for _, p := range f.plans {
		for _, l := range p.limits {
			result.Limits = tighten(result.Limits, limit{Max: config.MaxQuota, Per: l.Per, By: l.By})
		}
	}

	for i := range result.Limits {
		l := &result.Limits[i]
		lowest := f.overrideInPlans(result.Plans, l, shared)
		f.exemptAPIs(l, apis, lowest, rep)
	}

	for _, g := range f.grants {
		result.Plans[g.name] = productPlan{result.Plans[g.base].Limits, g.scopes}
	}
	return result
}

// overrideInPlans adds a value for a product limit to each plan that needs a different one. It returns the lowest
// value that any consumer or group sets for the limit's window.
func (f *file) overrideInPlans(plans map[string]productPlan, l *limit, shared []*limiter) (lowest int64) {
	lowest = config.MaxQuota
	for _, p := range f.plans {
		value := maxIn(p.limits, l.Per)
		lowest = min(lowest, value)

		for _, global := range shared {
			if !slices.Contains(p.replaces, global.name) {
				value = min(value, maxIn(global.limits, l.Per))
			}
		}
		if value != l.Max {
			plans[p.name] = productPlan{Limits: append(plans[p.name].Limits, limit{Max: value, Per: l.Per})}
		}
	}
	return lowest
}

// exemptAPIs exempts the APIs that override a global limit in Kong, unless that would lift a plan's lower limit.
func (f *file) exemptAPIs(l *limit, apis []*document, lowestInPlans int64, rep *report) {
	hasWindow := func(global *limiter) bool { return maxIn(global.limits, l.Per) < config.MaxQuota }
	for _, d := range apis {
		switch {
		case l.Max == config.MaxQuota || slices.ContainsFunc(d.inProduct, hasWindow):
		case lowestInPlans < config.MaxQuota && lowestInPlans < max(l.Max, maxIn(d.api.Limits, l.Per)):
			rep.add(different, d.subject, "the product's limit per %s applies in addition to this service's, "+
				"because exempting the service would also lift the lower limits of some consumers", l.Per)
		default:
			l.Except = append(l.Except, d.name)
			if f.plans != nil {
				rep.add(different, d.subject, "its own limit also applies to consumers with a plan, whereas Kong uses theirs instead")
			}
		}
	}
}
