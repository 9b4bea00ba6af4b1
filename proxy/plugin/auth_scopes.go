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
// that c doesn't know.
func (c *consumers) grantsOf(consumer *catalog.Consumer) (_ config.Grants, known bool) {
	if consumer.Owner == c.api {
		return c.grants, true
	}
	if product := c.products[consumer.Owner]; product != nil {
		return product.Grants, true
	}
	return config.Grants{}, false
}

// checkGranted explains why a consumer lacks one of the scopes, or returns nil. The key is nil if a token stands in for
// it.
func (c *consumers) checkGranted(consumer *catalog.Consumer, key *catalog.Key, scopes []string) error {
	grants, _ := c.grantsOf(consumer)
	for _, scope := range scopes {
		if grants.Has(consumer.Plan, scope) {
			continue
		}

		plan := "no plan"
		if consumer.Plan != "" {
			plan = "the plan " + consumer.Plan
		}
		return errors.New(c.describe(consumer) + ", which has " + plan + ", is not granted the scope " + scope)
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
			narrowed := strings.Join(key.Scopes(), " and ")
			return errors.New("the key " + key.Prefix + "… is narrowed to " + narrowed + ", so it lacks the scope " + scope)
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
func (r *scopeRule) check(e *Exchange) *authResult {
	var cause error
	switch {
	case len(r.Scopes) == 0:
	case !r.Needs.Has(config.WithToken):
		cause = r.consumers.checkGranted(e.Consumer, e.Key(), r.Scopes)
		if cause == nil {
			e.relyOn(r.Scopes)
		}
	case !e.tokenHas(r.Scopes):
		return &authResult{
			sent:      true,
			rejected:  apierror.ScopeMissing,
			plugin:    config.PluginJWT,
			challenge: r.challenge.forToken(e.Token),
		}
	case r.Needs.Has(config.WithKey): // a token must not widen a narrowed key
		cause = checkNarrowed(e.Key(), r.Scopes)
	}

	if cause == nil {
		return nil
	}
	return &authResult{sent: true, rejected: apierror.KeyScopeMissing, plugin: config.PluginAPIKey, cause: cause}
}

// tokenHas reports whether the request has a verified token with all of the scopes.
func (e *Exchange) tokenHas(scopes []string) bool {
	return e.Token != nil && !slices.ContainsFunc(scopes, func(s string) bool { return !e.Token.HasScope(s) })
}

// relyOn records that the request was admitted because its consumer has the scopes, which a stream must not outlive.
func (e *Exchange) relyOn(scopes []string) {
	if id := e.identity(); id.granted == nil {
		id.granted = scopes
	} else {
		id.granted = slices.Concat(id.granted, scopes)
	}
}

// hasLost reports whether a stream's consumer has lost one of the scopes that admitted it, through a change of plan or
// a deploy. A product that the node doesn't serve yet is left to the next check.
func (c *consumers) hasLost(consumer *catalog.Consumer, credential revocation.Credential) bool {
	if api := c.latest(); api != nil {
		c = api.env.consumers
	}

	_, known := c.grantsOf(consumer)
	var key *catalog.Key
	if credential.Product == "" {
		key = consumer.FindKey(credential.Key)
	}
	return known && c.checkGranted(consumer, key, credential.Scopes) != nil
}

// toolScopes holds the scopes that an MCP tool requires on top of its route's, as one rule for each alternative of the
// route's auth rule. It is empty if the tool has no scopes.
type toolScopes []scopeRule

func (a *API) newToolScopes(endpoint *config.Endpoint, t *config.Tool) (rules toolScopes) {
	if len(t.Scopes) == 0 {
		return nil
	}

	ways := []config.Way{{Needs: a.from.Plugins.Credentials()}}
	if endpoint.Access != nil && len(endpoint.Access.Ways) > 0 {
		ways = endpoint.Access.Ways
	}

	login := slices.Concat(loginScopes(endpoint.Access), t.Scopes)
	slices.Sort(login)
	challenge := newScopeChallenge(a.from, slices.Compact(login))
	for _, w := range ways {
		rules = append(rules, scopeRule{config.Way{Needs: w.Needs, Scopes: t.Scopes}, a.env.consumers, challenge})
	}
	return rules
}

var errAnonymous = errors.New("the request has no API key")

// check returns the error for a request that has passed its route's auth rule, but lacks the tool's scopes.
func (rules toolScopes) check(e *Exchange) error {
	var best *authResult
	for i := range rules {
		var result *authResult
		switch r := &rules[i]; {
		case r.Needs.Has(config.WithToken) && e.Token == nil:
			result = &authResult{rejected: apierror.ScopeMissing, challenge: r.challenge.forToken(e.Token)}
		case !r.Needs.Has(config.WithToken) && e.Consumer == nil:
			result = &authResult{rejected: apierror.KeyScopeMissing, cause: errAnonymous}
		default:
			result = r.check(e)
		}
		if result == nil {
			return nil
		}
		best = result.orBetter(best)
	}

	if best == nil {
		return nil
	}
	e.Challenge = best.challenge
	e.Cause = best.cause
	return best.rejected
}
