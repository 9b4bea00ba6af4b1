package plugin

import (
	"errors"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/revocation"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// A token brings its own scopes. An API key has those that its consumer's API or product grants, unless it is narrowed
// to some of them.

// grantsOf returns the grants of the API or product that a consumer belongs to. The second result is false for a product
// that s doesn't know.
func (s *consumers) grantsOf(who *catalog.Consumer) (_ config.Grants, known bool) {
	if who.Owner == s.api {
		return s.grants, true
	}
	if of := s.products[who.Owner]; of != nil {
		return of.Grants, true
	}
	return config.Grants{}, false
}

// checkGranted explains why a consumer lacks one of the scopes, or returns nil. The key is nil if a token stands in for
// it.
func (s *consumers) checkGranted(who *catalog.Consumer, key *catalog.Key, scopes []string) error {
	grants, _ := s.grantsOf(who)
	for _, scope := range scopes {
		if grants.Has(who.Plan, scope) {
			continue
		}
		plan := "no plan"
		if who.Plan != "" {
			plan = "the plan " + who.Plan
		}
		return errors.New(s.describe(who) + ", which has " + plan + ", is not granted the scope " + scope)
	}
	return checkNarrowed(key, scopes)
}

// checkNarrowed returns an error if a key, which may be nil, is narrowed to a set that lacks one of the scopes.
func checkNarrowed(key *catalog.Key, scopes []string) error {
	if key == nil || key.Scopes() == nil {
		return nil
	}
	for _, scope := range scopes {
		if !slices.Contains(key.Scopes(), scope) {
			return errors.New("the key " + key.Prefix + "… is narrowed to " + strings.Join(key.Scopes(), " and ") + ", so it lacks the scope " + scope)
		}
	}
	return nil
}

// scopeRule holds the scopes that one alternative of an auth rule requires.
type scopeRule struct {
	config.Way
	consumers *consumers
	// challenge is for a token that lacks the scopes (RFC 6750 3.1).
	challenge *scopeChallenge
}

// check returns nil if the request, whose credentials must satisfy the alternative, has the scopes.
func (r *scopeRule) check(c *Exchange) *outcome {
	var cause error
	switch {
	case len(r.Scopes) == 0:
	case !r.Needs.Has(config.WithToken):
		cause = r.consumers.checkGranted(c.Consumer, c.Key(), r.Scopes)
		if cause == nil {
			c.relyOn(r.Scopes)
		}
	case !c.tokenHas(r.Scopes):
		return &outcome{sent: true, rejected: apierror.ScopeMissing, plugin: config.PluginJWT, challenge: r.challenge.of(c.Token)}
	case r.Needs.Has(config.WithKey): // a token must not widen a narrowed key
		cause = checkNarrowed(c.Key(), r.Scopes)
	}
	if cause == nil {
		return nil
	}
	return &outcome{sent: true, rejected: apierror.KeyScopeMissing, plugin: config.PluginAPIKey, cause: cause}
}

// tokenHas reports whether the request has a verified token with all of the scopes.
func (c *Exchange) tokenHas(scopes []string) bool {
	return c.Token != nil && !slices.ContainsFunc(scopes, func(s string) bool { return !c.Token.HasScope(s) })
}

// relyOn records that the request was admitted because its consumer has the scopes, which a stream must not outlive.
func (c *Exchange) relyOn(scopes []string) {
	if n := c.accounting(); n.granted == nil {
		n.granted = scopes
	} else {
		n.granted = slices.Concat(n.granted, scopes)
	}
}

// hasLost reports whether a stream's consumer has lost one of the scopes that admitted it, through a change of plan or
// a deploy. A product that the node doesn't serve yet is left to the next check.
func (s *consumers) hasLost(who *catalog.Consumer, credential revocation.Credential) bool {
	if d := s.latest(); d != nil {
		s = d.env.consumers
	}
	_, known := s.grantsOf(who)
	var key *catalog.Key
	if credential.Product == "" {
		key = who.FindKey(credential.Key)
	}
	return known && s.checkGranted(who, key, credential.Scopes) != nil
}

// toolScopes holds the scopes that an MCP tool requires on top of its route's, as one rule for each alternative of the
// route's auth rule. It is empty if the tool has no scopes.
type toolScopes []scopeRule

func (d *API) newToolScopes(e *config.Endpoint, t *config.Tool) (rules toolScopes) {
	if len(t.Scopes) == 0 {
		return nil
	}
	ways := []config.Way{{Needs: d.from.Plugins.Credentials()}}
	if e.Access != nil && len(e.Access.Ways) > 0 {
		ways = e.Access.Ways
	}
	login := slices.Concat(loginScopes(e.Access), t.Scopes)
	slices.Sort(login)
	challenge := newScopeChallenge(d.from, slices.Compact(login))
	for _, w := range ways {
		rules = append(rules, scopeRule{config.Way{Needs: w.Needs, Scopes: t.Scopes}, d.env.consumers, challenge})
	}
	return rules
}

var errAnonymous = errors.New("the request has no API key")

// check returns the error for a request that has passed its route's auth rule, but lacks the tool's scopes.
func (rules toolScopes) check(c *Exchange) error {
	var best *outcome
	for i := range rules {
		var o *outcome
		switch r := &rules[i]; {
		case r.Needs.Has(config.WithToken) && c.Token == nil:
			o = &outcome{rejected: apierror.ScopeMissing, challenge: r.challenge.of(c.Token)}
		case !r.Needs.Has(config.WithToken) && c.Consumer == nil:
			o = &outcome{rejected: apierror.KeyScopeMissing, cause: errAnonymous}
		default:
			o = r.check(c)
		}
		if o == nil {
			return nil
		}
		best = o.orBetter(best)
	}
	if best == nil {
		return nil
	}
	c.Challenge, c.Cause = best.challenge, best.cause
	return best.rejected
}
