package kong

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// Kong's acl plugin admits a consumer that is in any group of its allow list, whereas a route needs all of its scopes. Each
// distinct allow list therefore becomes one scope, which plans grant to the members of its groups. A deny list has no
// equivalent, because it admits consumers without granting them anything.

// accessList is a translated acl plugin.
type accessList struct {
	// allow is sorted. It is nil unless a scope can replace the plugin.
	allow []string
	// deniedKey and deniedToken name a consumer that the plugin rejects, among those with API keys and those with JWTs.
	deniedKey, deniedToken string
	// admitsSome is true if the plugin admits a consumer in the file.
	admitsSome bool
}

// aclScope is the scope for an allow list.
type aclScope struct {
	name   string
	groups []string
}

// grant is a plan for the consumers that have the same limits and scopes.
type grant struct {
	name string
	// base names the plan with the limits, or is empty.
	base   string
	scopes []string
}

func (c *consumer) inAny(groups []string) bool {
	return slices.ContainsFunc(c.acls, func(g string) bool { return slices.Contains(groups, g) })
}

func (f *file) acl(p *plugin) effect {
	allow := p.config.texts("allow", "whitelist")
	deny := p.config.texts("deny", "blacklist")
	if len(allow)+len(deny) == 0 || slices.ContainsFunc(deny, isPlaceholder) {
		return effect{problem: "the groups of the acl plugin are not in the file: " + fillIn}
	}

	list := &accessList{}
	if len(deny) == 0 && !slices.ContainsFunc(allow, isPlaceholder) {
		list.allow = slices.Compact(slices.Sorted(slices.Values(allow)))
	}

	for _, c := range f.consumers {
		if !c.inAny(deny) && (len(allow) == 0 || c.inAny(allow)) {
			list.admitsSome = true
			continue
		}
		if c.keyed && !c.suspended {
			list.deniedKey = cmp.Or(list.deniedKey, c.id)
		}
		if len(c.tokens) > 0 && !c.suspended {
			list.deniedToken = cmp.Or(list.deniedToken, c.id)
		}
	}

	return effect{acl: list, apply: func(*policy) {}} // see file.applyACL
}

// applyACL adds an acl plugin to a route's policy, which must have the other plugins already, or closes the route.
func (f *file) applyACL(r *route, pol *policy, p *plugin) {
	list := p.effect.acl
	if list == nil { // the plugin has closed the route
		return
	}

	denied := ""
	if pol.APIKey != nil {
		denied = list.deniedKey
	}
	if pol.JWT != nil {
		denied = cmp.Or(denied, list.deniedToken)
	}

	obstacle := f.scopeObstacle(list, pol)
	switch {
	case pol.APIKey == nil && pol.JWT == nil:
		r.close("%s", unconverted(p, "relies on an authentication plugin that isn't converted").problem)
	case obstacle == "":
		pol.Scope = f.scopeFor(list.allow)
		p.note(notes, "became the scope %s; a consumer that you add later needs a plan that grants it", pol.Scope)
	case denied != "":
		r.close("the acl plugin rejects some consumers, such as %s, and can't become a scope, because %s. "+
			"Rewrite it as an allow list for API keys, or remove it from the Kong file and move the API to a product that "+
			"has only the allowed consumers", denied, obstacle)
	default:
		p.note(different, "left out, because it admits every consumer in the file; consumers that you add later are admitted too")
	}
}

// scopeObstacle explains why a scope can't replace an acl plugin on a route, or returns "" if it can.
func (f *file) scopeObstacle(list *accessList, pol *policy) string {
	switch {
	case list.allow == nil:
		return "it has a deny list or a placeholder"
	case pol.JWT != nil:
		return "the route takes a JWT, which would have to carry the scope itself"
	case !list.admitsSome && list.deniedKey != "":
		return "no consumer in the file is in an allowed group"
	case len(f.scopes) == reader.MaxScopes && f.findScope(list.allow) < 0:
		return fmt.Sprintf("the file has more than %d different allow lists", reader.MaxScopes)
	}
	return ""
}

func (f *file) findScope(groups []string) int {
	return slices.IndexFunc(f.scopes, func(s aclScope) bool { return slices.Equal(s.groups, groups) })
}

func (f *file) hasScopeNamed(name string) bool {
	return slices.ContainsFunc(f.scopes, func(s aclScope) bool { return s.name == name })
}

// plainName matches the generated names that are fit for a scope or a plan.
var plainName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._:+-]{0,59}$`)

// scopeFor returns the name of the scope for an allow list, and creates the scope if it is new.
func (f *file) scopeFor(groups []string) string {
	if at := f.findScope(groups); at >= 0 {
		return f.scopes[at].name
	}

	name := strings.Join(groups, "-or-")
	// As the value of scopes, none would mean that there are no scopes.
	for n := len(f.scopes) + 1; !plainName.MatchString(name) || name == "none" || f.hasScopeNamed(name); n++ {
		name = fmt.Sprintf("acl-%d", n)
	}

	f.scopes = append(f.scopes, aclScope{name, groups})
	return name
}

// grantScopes puts the consumers that an allow list admits on plans that add their scopes to their limits. It must run
// after all routes have their policies.
func (f *file) grantScopes() {
	taken := map[string]bool{}
	for _, c := range f.consumers {
		taken[c.plan] = true
	}

	for _, c := range f.consumers {
		var scopes []string
		for _, s := range f.scopes {
			if c.inAny(s.groups) {
				scopes = append(scopes, s.name)
			}
		}
		if f.scopes != nil && slices.ContainsFunc(c.acls, isPlaceholder) {
			c.note(lockedOut, "an acl group is not in the file, so the consumer gets no scopes for it: %s", fillIn)
		}
		if scopes == nil {
			continue
		}

		at := slices.IndexFunc(f.grants, func(g grant) bool { return g.base == c.plan && slices.Equal(g.scopes, scopes) })
		if at < 0 && len(f.plans)+len(f.grants) >= quota.MaxPlans {
			c.note(lockedOut, "gets no scopes, because its acl groups would need more than %d plans. "+
				"Give several consumers the same groups", quota.MaxPlans)
			continue
		}
		if at < 0 {
			name := f.grantName(c, taken)
			taken[name] = true
			at = len(f.grants)
			f.grants = append(f.grants, grant{name, c.plan, scopes})
		}
		c.plan = f.grants[at].name
	}
}

// grantName returns an unused name for a consumer's grant, preferably one made of its plan and its acl groups.
func (f *file) grantName(c *consumer, taken map[string]bool) string {
	groups := slices.Compact(slices.Sorted(slices.Values(c.acls)))
	name := strings.TrimPrefix(c.plan+"+"+strings.Join(groups, "+"), "+")
	for n := len(f.grants) + 1; !plainName.MatchString(name) || catalog.PlanFault(name) != "" || taken[name]; n++ {
		name = fmt.Sprintf("acl-plan-%d", n)
	}
	return name
}
