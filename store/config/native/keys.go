package native

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
)

// keyLifetime reads the keyLifetime of an API or product and of its plans.
func (p *parser) keyLifetime(owner *node) (lifetime config.KeyLifetime) {
	read := func(n *node) int64 {
		if n != nil {
			p.needsMethod(n, methodKey, "applies to API keys")
		}
		return n.numberOr(0) / second
	}

	lifetime.Seconds = read(owner.get("keyLifetime"))
	for _, plan := range owner.get("plans").all() {
		if planSeconds := read(plan.get("keyLifetime")); planSeconds != 0 {
			if lifetime.Plans == nil {
				lifetime.Plans = map[string]int64{}
			}
			lifetime.Plans[plan.key] = planSeconds
		}
	}
	return lifetime
}

// planScopes reads the scopes that the plans of an API or product grant.
func (p *parser) planScopes(owner *node) (plans map[string][]string) {
	for _, plan := range owner.get("plans").all() {
		n := plan.get("scopes")
		if n == nil {
			continue
		}
		p.needsMethod(n, methodKey, "are granted to consumers, which are identified by API key")
		if plans == nil {
			plans = map[string][]string{}
		}
		plans[plan.key] = p.granted(n)
	}
	return plans
}

// granted reads the scopes of a product or plan, in the form that config.Grants has.
func (p *parser) granted(n *node) []string {
	scopes := p.scopes(n)
	slices.Sort(scopes)
	return slices.Compact(scopes)
}

// checkNarrowPlans rejects the keys that only the plans of an API or product can have. The owner is a route or a tool.
func (p *parser) checkNarrowPlans(owner *node, kind string) {
	for _, plan := range owner.get("plans").all() {
		for _, v := range plan.all() {
			if v.key == "keyLifetime" || v.key == "scopes" {
				p.Fail(v.Value, "can't be set on a %s, because a key works for the whole API; move it to the API's plans", kind)
			}
		}
	}
}

// checkAuthorization rejects auth.apiKey.bearer or basic if another method also reads the Authorization header.
func (p *parser) checkAuthorization(scheme *node) {
	switch plugins := &p.model.Plugins; {
	case !scheme.isTrue():
	case plugins.HMAC != nil:
		p.Fail(scheme.Value, "can't be combined with hmac, which also reads the Authorization header; remove one of them")
	case plugins.JWT != nil && plugins.JWT.ReadsTokenFrom(config.InHeader, "Authorization"):
		p.Fail(scheme.Value, "can't be combined with jwt, which also reads the Authorization header; "+
			"remove %s, or set jwt.header or jwt.cookie",
			scheme.key)
	}
}
