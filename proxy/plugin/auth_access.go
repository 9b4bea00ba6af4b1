package plugin

import (
	"bytes"
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// access authenticates requests to an endpoint that has its own auth rule or scopes. It replaces the API_KEY and JWT
// steps, and HMAC unless the rule needs a signature.
type access struct {
	keys  *apiKey  // nil if the API has no API_KEY plugin
	token *jwtAuth // nil if the API has no JWT plugin
	// asksKey and asksToken are true if any alternative requires an API key or a token, respectively.
	asksKey, asksToken bool
	// signed is true if the HMAC step follows this one.
	signed       bool
	alternatives []scopeRule
	optional     bool
	authenticate []byte // WWW-Authenticate for clients without credentials
	// scope is the challenge parameter that tells clients which scopes to log in with, if the API has a resource.
	scope []byte
}

// authentication returns the API-level step at the given index in the order table, adapted to the endpoint's
// security requirements.
func (a *API) authentication(slot int, endpoint *config.Endpoint) Step {
	if endpoint.Access == nil {
		return a.shared[slot]
	}

	// With a signature, the access step takes the key's position, so that an unknown key costs no signature check.
	plugin := order[slot].plugins[0]
	if needsSignature(a.from, endpoint.Access) {
		if plugin == config.PluginAPIKey {
			return newAccess(a.from, endpoint.Access, a.keys, nil)
		}
		return a.shared[slot]
	}

	// Otherwise it takes the token's position, and replaces all three steps.
	switch plugin {
	case config.PluginAPIKey, config.PluginHMAC:
		return nil
	case config.PluginJWT:
		token, _ := a.shared[slot].(*jwtAuth)
		return newAccess(a.from, endpoint.Access, a.keys, token)
	}
	return a.shared[slot]
}

// needsSignature reports whether the API's HMAC step applies to every alternative.
func needsSignature(api *config.API, a *config.Access) bool {
	return api.Plugins.HMAC != nil && len(a.Ways) > 0 && !slices.ContainsFunc(a.Ways, func(w config.Way) bool {
		return !w.Needs.Has(config.WithSignature)
	})
}

func newAccess(api *config.API, from *config.Access, keys *apiKey, token *jwtAuth) *access {
	a := &access{keys: keys, token: token, optional: from.Optional, signed: needsSignature(api, from)}
	a.asksKey = from.Accepts(config.WithKey)
	a.asksToken = from.Accepts(config.WithToken)

	for _, w := range from.Ways {
		rule := scopeRule{Way: w}
		if keys != nil {
			rule.consumers = keys.consumers
		}
		if len(w.Scopes) > 0 {
			rule.challenge = newScopeChallenge(api, w.Scopes)
		}
		a.alternatives = append(a.alternatives, rule)
	}

	if scopes := loginScopes(from); len(scopes) > 0 && api.Resource() != nil {
		a.scope = []byte(scopeParameter(scopes))
	}

	var authenticate [][]byte
	if a.asksToken {
		authenticate = append(authenticate, slices.Concat(token.challenge(), a.scope))
	}
	if a.asksKey {
		authenticate = append(authenticate, keys.challenge())
	}
	a.authenticate = bytes.Join(authenticate, []byte(", "))
	return a
}

// authResult is the result of checking one kind of credential.
type authResult struct {
	// sent is true if the client sent the credential, and rejected is nil if it is valid.
	sent     bool
	rejected *apierror.Sealed
	// These fields describe the rejection, as in Exchange.
	plugin     string
	cause      error
	challenge  []byte
	retryAfter int64
}

// takeAuthResult moves a plugin's result out of the exchange.
func takeAuthResult(e *Exchange, plugin string, sent bool, err error) authResult {
	result := authResult{sent: sent, plugin: plugin, cause: e.Cause, challenge: e.Challenge, retryAfter: e.RetryAfter}
	if err != nil {
		sealed, _ := err.(*apierror.Sealed)
		result.rejected = cmp.Or(sealed, apierror.Internal)
	}
	e.Cause = nil
	e.Challenge = nil
	e.RetryAfter = 0
	return result
}

// check verifies every kind of credential that the alternatives require. A token that belongs to a consumer can
// substitute for a missing key. If wait is true, check may block while an identity provider's keys are fetched.
func (a *access) check(e *Exchange, wait bool) (key, token authResult) {
	switch {
	case a.asksKey:
		err := a.keys.check(e)
		key = takeAuthResult(e, config.PluginAPIKey, a.keys.isSent(e), err)
	case a.keys != nil:
		a.keys.hide(e)
	}

	tokenMayReplaceKey := a.asksKey && !key.sent && len(a.keys.claims) > 0
	switch {
	case a.asksToken || tokenMayReplaceKey:
		value, unique := a.token.from.token(e.Request.Fields)
		token = takeAuthResult(e, config.PluginJWT, len(value) > 0 || !unique, a.token.admit(e, wait))
		if a.scope != nil && token.challenge != nil {
			token.challenge = slices.Concat(token.challenge, a.scope)
		}
	case a.token != nil:
		a.token.hide(e)
	}

	if tokenMayReplaceKey && (e.Consumer != nil || token.forbids()) {
		key = token
	}
	if !a.asksToken {
		token = authResult{}
	}
	return key, token
}

// forbids reports whether the credential is valid but its consumer is denied access.
func (r *authResult) forbids() bool {
	return r.rejected != nil && r.rejected.Status == http.StatusForbidden
}

// orBetter returns the more helpful of two rejections, preferring the earlier one, which may be nil. An invalid
// credential beats a missing one, and a token's missing scopes beat its consumer's, because a new login can add them.
func (r *authResult) orBetter(earlier *authResult) *authResult {
	if earlier == nil {
		return r
	}

	loginCanHelp := r.rejected == apierror.ScopeMissing && earlier.rejected == apierror.KeyScopeMissing
	if r.sent && (!earlier.sent || loginCanHelp) {
		return r
	}
	return earlier
}

var errUnknownAlternative = errors.New("an alternative of the auth rule names no credentials, or some that can't be checked here")

// decide returns nil if the client is authorized. Otherwise it returns the most helpful rejection.
func (a *access) decide(e *Exchange, key, token *authResult) *authResult {
	anonymous := !key.sent && !token.sent
	if len(a.alternatives) == 0 || (a.optional && anonymous) {
		return nil
	}

	var valid config.Credentials
	if a.asksKey && key.rejected == nil {
		valid |= config.WithKey
	}
	if a.asksToken && token.rejected == nil {
		valid |= config.WithToken
	}
	if a.signed { // the HMAC step verifies it next
		valid |= config.WithSignature
	}

	var best *authResult
	for i := range a.alternatives {
		w := &a.alternatives[i]
		var result *authResult
		switch {
		case w.Needs.Has(config.WithToken) && token.rejected != nil:
			result = token
		case w.Needs.Has(config.WithKey) && key.rejected != nil:
			result = key
		case !w.Admits(valid):
			result = &authResult{rejected: apierror.Internal, cause: errUnknownAlternative}
		default:
			result = w.check(e)
		}
		if result == nil {
			return nil
		}
		best = result.orBetter(best)
	}

	if anonymous {
		best.challenge = a.authenticate
	}
	return best
}

func (a *access) Serve(e *Exchange) (responded bool, err error) {
	key, token := a.check(e, true)
	result := a.decide(e, &key, &token)
	if result == nil {
		return false, nil
	}

	e.By = result.plugin
	e.Cause = result.cause
	e.Challenge = result.challenge
	e.RetryAfter = result.retryAfter
	return false, result.rejected
}

func (a *access) Explain(e *Exchange) Finding {
	if len(a.alternatives) == 0 {
		a.check(e, false)
		return pass(e.term("the document marks this route as public", "the route needs no credentials"))
	}

	key, token := a.check(e, false)
	var reasons []string
	if a.asksToken || key.plugin == config.PluginJWT {
		reasons = append(reasons, a.token.Explain(e).Reason)
	}
	if a.asksKey && (e.Consumer == nil || a.keys.isSent(e)) {
		reasons = append(reasons, a.keys.Explain(e).Reason)
	}
	reason := strings.Join(reasons, "; ")

	result := a.decide(e, &key, &token)
	switch {
	case result == nil && !key.sent && !token.sent:
		return pass(e.term("the document allows requests without credentials", "the route admits requests without credentials"))
	case result == nil && e.identity().granted != nil:
		return pass(reason + "; the consumer is granted the required scopes: " + strings.Join(e.state.identity.granted, " and "))
	case result == nil:
		return pass(reason)
	case result.rejected == apierror.KeyScopeMissing:
		return reject(result.rejected, result.cause.Error())
	case result.rejected == apierror.ScopeMissing:
		lacks := e.term("the token lacks some of the scopes that the document requires: ",
			"the token lacks some of the required scopes: ")
		return reject(result.rejected, lacks+describeScopes(a.alternatives))
	}
	return reject(result.rejected, reason)
}

// describeScopes describes the scopes that each alternative requires of a token.
func describeScopes(alternatives []scopeRule) string {
	var all []string
	for _, w := range alternatives {
		if len(w.Scopes) > 0 && w.Needs.Has(config.WithToken) {
			all = append(all, strings.Join(w.Scopes, " and "))
		}
	}
	return strings.Join(all, ", or ")
}
