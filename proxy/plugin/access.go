package plugin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/server/subnet"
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
	ways         []scopeRule
	optional     bool
	authenticate []byte // WWW-Authenticate for clients without credentials
	// scope is the challenge parameter that tells clients which scopes to log in with, if the API has a resource.
	scope []byte
}

// authentication returns the API-level step at the given index in the order table, adapted to the endpoint's
// security requirements.
func (d *API) authentication(slot int, e *config.Endpoint) Step {
	plugins := order[slot].plugins
	switch {
	case e.Access == nil:
	case needsSignature(d.from, e.Access): // the key still comes first, so that an unknown one costs no signature check
		if plugins[0] == config.PluginAPIKey {
			return newAccess(d.from, e.Access, d.keys, nil)
		}
	case plugins[0] == config.PluginAPIKey || plugins[0] == config.PluginHMAC:
		return nil
	case plugins[0] == config.PluginJWT:
		token, _ := d.shared[slot].(*jwtAuth)
		return newAccess(d.from, e.Access, d.keys, token)
	}
	return d.shared[slot]
}

// needsSignature reports whether the API's HMAC step applies to every alternative.
func needsSignature(d *config.API, a *config.Access) bool {
	return d.Plugins.HMAC != nil && len(a.Ways) > 0 && !slices.ContainsFunc(a.Ways, func(w config.Way) bool { return !w.Needs.Has(config.WithSignature) })
}

func newAccess(d *config.API, from *config.Access, keys *apiKey, token *jwtAuth) *access {
	a := &access{keys: keys, token: token, optional: from.Optional, signed: needsSignature(d, from)}
	a.asksKey, a.asksToken = from.Takes(config.WithKey), from.Takes(config.WithToken)
	for _, w := range from.Ways {
		own := scopeRule{Way: w}
		if keys != nil {
			own.consumers = keys.consumers
		}
		if len(w.Scopes) > 0 {
			own.challenge = newScopeChallenge(d, w.Scopes)
		}
		a.ways = append(a.ways, own)
	}
	if scopes := loginScopes(from); len(scopes) > 0 && d.Resource() != nil {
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

// outcome is the result of checking one kind of credential.
type outcome struct {
	// sent is true if the client sent the credential, and rejected is nil if it is valid.
	sent     bool
	rejected *apierror.Sealed
	// These fields describe the rejection, as in Exchange.
	plugin     string
	cause      error
	challenge  []byte
	retryAfter int64
}

// takeOutcome moves a plugin's result out of the exchange.
func takeOutcome(c *Exchange, plugin string, sent bool, err error) outcome {
	o := outcome{sent: sent, plugin: plugin, cause: c.Cause, challenge: c.Challenge, retryAfter: c.RetryAfter}
	if err != nil {
		sealed, _ := err.(*apierror.Sealed)
		o.rejected = cmp.Or(sealed, apierror.Internal)
	}
	c.Cause, c.Challenge, c.RetryAfter = nil, nil, 0
	return o
}

// check verifies every kind of credential that the alternatives require. A token that belongs to a consumer can
// substitute for a missing key. If wait is true, check may block while an identity provider's keys are fetched.
func (a *access) check(c *Exchange, wait bool) (key, token outcome) {
	switch {
	case a.asksKey:
		err := a.keys.check(c)
		key = takeOutcome(c, config.PluginAPIKey, a.keys.isSent(c), err)
	case a.keys != nil:
		a.keys.hide(c)
	}
	mayReplace := a.asksKey && !key.sent && len(a.keys.claims) > 0
	switch {
	case a.asksToken || mayReplace:
		value, one := a.token.from.token(c.Request.Fields)
		token = takeOutcome(c, config.PluginJWT, len(value) > 0 || !one, a.token.admit(c, wait))
		if a.scope != nil && token.challenge != nil {
			token.challenge = slices.Concat(token.challenge, a.scope)
		}
	case a.token != nil:
		a.token.hide(c)
	}
	if mayReplace && (c.Consumer != nil || token.forbids()) {
		key = token
	}
	if !a.asksToken {
		token = outcome{}
	}
	return key, token
}

// forbids reports whether the credential is valid but its consumer is denied access.
func (o *outcome) forbids() bool { return o.rejected != nil && o.rejected.Status == 403 }

// orBetter returns the more helpful of two rejections, preferring the earlier one, which may be nil. An invalid
// credential beats a missing one, and a token's missing scopes beat its consumer's, because a new login can add them.
func (o *outcome) orBetter(earlier *outcome) *outcome {
	if earlier == nil || o.sent && (!earlier.sent || o.rejected == apierror.ScopeMissing && earlier.rejected == apierror.KeyScopeMissing) {
		return o
	}
	return earlier
}

var errUnknownWay = errors.New("an alternative of the auth rule names no credentials, or some that can't be checked here")

// decide returns nil if the client is authorized. Otherwise it returns the most helpful rejection.
func (a *access) decide(c *Exchange, key, token *outcome) *outcome {
	if len(a.ways) == 0 || a.optional && !key.sent && !token.sent {
		return nil
	}
	var valid config.Credentials
	if a.asksKey && key.rejected == nil {
		valid |= config.WithKey
	}
	if a.asksToken && token.rejected == nil {
		valid |= config.WithToken
	}
	if a.signed {
		valid |= config.WithSignature
	}
	var best *outcome
	for i := range a.ways {
		w := &a.ways[i]
		var o *outcome
		switch {
		case w.Needs.Has(config.WithToken) && token.rejected != nil:
			o = token
		case w.Needs.Has(config.WithKey) && key.rejected != nil:
			o = key
		case !w.Admits(valid):
			o = &outcome{rejected: apierror.Internal, cause: errUnknownWay}
		default:
			o = w.check(c)
		}
		if o == nil {
			return nil
		}
		best = o.orBetter(best)
	}
	if !key.sent && !token.sent {
		best.challenge = a.authenticate
	}
	return best
}

func (a *access) Serve(c *Exchange) (responded bool, err error) {
	key, token := a.check(c, true)
	o := a.decide(c, &key, &token)
	if o == nil {
		return false, nil
	}
	c.By, c.Cause, c.Challenge, c.RetryAfter = o.plugin, o.cause, o.challenge, o.retryAfter
	return false, o.rejected
}

func (a *access) Explain(c *Exchange) Finding {
	if len(a.ways) == 0 {
		a.check(c, false)
		return pass(c.term("the document marks this route as public", "the route needs no credentials"))
	}
	key, token := a.check(c, false)
	var said []string
	if a.asksToken || key.plugin == config.PluginJWT {
		said = append(said, a.token.Explain(c).Reason)
	}
	if a.asksKey && (c.Consumer == nil || a.keys.isSent(c)) {
		said = append(said, a.keys.Explain(c).Reason)
	}
	reason := strings.Join(said, "; ")
	o := a.decide(c, &key, &token)
	switch {
	case o == nil && !key.sent && !token.sent:
		return pass(c.term("the document allows requests without credentials", "the route admits requests without credentials"))
	case o == nil && c.accounting().granted != nil:
		return pass(reason + "; the consumer is granted the required scopes: " + strings.Join(c.accounts.granted, " and "))
	case o == nil:
		return pass(reason)
	case o.rejected == apierror.KeyScopeMissing:
		return reject(o.rejected, o.cause.Error())
	case o.rejected == apierror.ScopeMissing:
		return reject(o.rejected, c.term("the token lacks some of the scopes that the document requires: ", "the token lacks some of the required scopes: ")+scopesOf(a.ways))
	}
	return reject(o.rejected, reason)
}

// scopesOf describes the scopes that each alternative requires of a token.
func scopesOf(ways []scopeRule) string {
	var all []string
	for _, w := range ways {
		if len(w.Scopes) > 0 && w.Needs.Has(config.WithToken) {
			all = append(all, strings.Join(w.Scopes, " and "))
		}
	}
	return strings.Join(all, ", or ")
}

// newChallenge returns a WWW-Authenticate value (RFC 9110 11.6.1). The more argument holds additional
// parameters, each preceded by a comma. The scheme is Basic only if the API asks for it, because browsers then
// show a password dialog.
//
// The realm is the API name, because APIs on the same host don't share credentials. API names never need
// escaping.
func newChallenge(scheme, domain, more string) []byte {
	return []byte(scheme + ` realm="` + domain + `"` + more)
}

// challenger is a step that can reject requests with HTTP 401.
type challenger interface {
	// challenge returns the WWW-Authenticate value for a client without credentials.
	challenge() []byte
}

// Challenges returns the challenges of all authentication plugins, for a 401 response that none of them
// produced.
func (d *API) Challenges() (all [][]byte) {
	for _, s := range d.shared {
		if c, ok := s.(challenger); ok {
			all = append(all, c.challenge())
		}
	}
	return all
}

func (k *apiKey) challenge() []byte { return k.authenticate }

func (h *hmacAuth) challenge() []byte { return h.authenticate }

func (j *jwtAuth) challenge() []byte { return j.bearer.authenticate }

// bearer holds the JWT plugin's challenges (RFC 6750 3).
type bearer struct {
	// authenticate is the challenge for requests without a token. It includes no error code, because the client
	// may not know that it needs a token. noToken is the challenge for an Authorization value of just "Bearer".
	authenticate, noToken []byte
	// rejected holds the challenge for each rejection reason.
	rejected map[*jwtauth.Rejection][]byte
}

func newBearer(d *config.API) bearer {
	value := func(more string) []byte { return bearerChallenge(d, more) }
	b := bearer{
		authenticate: value(""),
		noToken:      value(`, error="invalid_request", error_description="There is no token behind Bearer"`),
		rejected:     map[*jwtauth.Rejection][]byte{},
	}
	for _, r := range jwtauth.Rejections() {
		text := r.Error()
		b.rejected[r] = value(`, error="invalid_token", error_description="` + strings.ToUpper(text[:1]) + text[1:] + `"`)
	}
	return b
}

// of returns the challenge for a rejected Authorization value.
func (b *bearer) of(rejection *jwtauth.Rejection, authorization []byte) []byte {
	scheme, _, more := bytes.Cut(authorization, []byte{' '})
	isBearer := bytes.EqualFold(scheme, []byte("Bearer"))
	switch {
	case rejection.Reason == jwtauth.AuthorizationEmpty:
		return b.authenticate
	case rejection.Reason == jwtauth.Expired:
	case isBearer && !more:
		return b.noToken
	case !isBearer && more: // credentials of another scheme
		return b.authenticate
	}
	return b.rejected[rejection]
}

// ipacl implements the IPACL plugin, which allows or denies clients by address. It honors X-Forwarded-For only
// from trusted proxies, because any client can send that header.
type ipacl struct {
	permit bool
	list   subnet.List
}

func buildIPACL(d *config.API) (Step, error) {
	from := d.Plugins.IPACL
	if from == nil {
		return nil, nil
	}
	all := make([]netip.Prefix, 0, len(from.IPList))
	for _, entry := range from.IPList {
		p, err := subnet.Parse(entry.IP)
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return &ipacl{from.Allow, subnet.NewList(all)}, nil
}

func (a *ipacl) Serve(c *Exchange) (responded bool, err error) {
	// Both allow lists and deny lists reject an unknown address.
	if _, listed := a.list.Find(c.Client); listed != a.permit || !c.Client.IsValid() {
		return false, apierror.AddressNotAllowed
	}
	return false, nil
}

func (a *ipacl) Explain(c *Exchange) Finding {
	if !c.Client.IsValid() {
		return unknown("the result depends on the client address, which was not given")
	}
	where := fmt.Sprintf("%v is not in the list", c.Client)
	within, listed := a.list.Find(c.Client)
	if listed {
		where = fmt.Sprintf("%v is in %v", c.Client, within)
	}
	if a.permit {
		where += ", and only listed addresses are allowed"
	} else {
		where += ", and listed addresses are denied"
	}
	if listed != a.permit {
		return reject(apierror.AddressNotAllowed, where)
	}
	return pass(where)
}
