package plugin

import (
	"bytes"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/config"
)

// newChallenge returns a WWW-Authenticate value (RFC 9110 11.6.1). The more argument holds additional
// parameters, each preceded by a comma. The scheme is Basic only if the API asks for it, because browsers then
// show a password dialog.
//
// The realm is the API name, because APIs on the same host don't share credentials. API names never need
// escaping.
func newChallenge(scheme, api, more string) []byte {
	return []byte(scheme + ` realm="` + api + `"` + more)
}

// challenger is a step that can reject requests with HTTP 401.
type challenger interface {
	// challenge returns the WWW-Authenticate value for a client without credentials.
	challenge() []byte
}

// Challenges returns the challenges of all authentication plugins, for a 401 response that none of them
// produced.
func (a *API) Challenges() (all [][]byte) {
	for _, s := range a.shared {
		if c, ok := s.(challenger); ok {
			all = append(all, c.challenge())
		}
	}
	return all
}

// noteChallenge tells the charge if a rejection only asks for credentials. HTTP 401 from a backend or an auth service
// never qualifies, because the gateway doesn't know what those accept as a credential.
func (a *API) noteChallenge(e *Exchange, rejection error) {
	switch rejection {
	case apierror.KeyUnknown, apierror.JWTAuthorizationEmpty, apierror.HMACTimestampEmpty, apierror.HMACAuthorizationEmpty:
		if e.state != nil && e.state.accounts.charge.AwaitsStatus() && !a.hasCredentials(e) {
			e.state.accounts.outcome = charge.Challenged
		}
	}
}

// hasCredentials reports whether the request has any credentials, even malformed ones or some that its route ignores.
func (a *API) hasCredentials(e *Exchange) bool {
	if value, _ := e.Request.Fields.Value(authorization); len(value) > 0 {
		return true
	}
	if a.keys != nil && (a.keys.isSent(e) || e.identity().queryKey.count > 0) {
		return true
	}
	if j, ok := a.shared[slotOf(config.PluginJWT)].(*jwtAuth); ok {
		token, unique := j.from.token(e.Request.Fields)
		return len(token) > 0 || !unique
	}
	return false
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

func newBearer(api *config.API) bearer {
	value := func(more string) []byte { return bearerChallenge(api, more) }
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

// forRejection returns the challenge for a rejected Authorization value.
func (b *bearer) forRejection(rejection *jwtauth.Rejection, authorization []byte) []byte {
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

// bearerChallenge returns an API's Bearer challenge with the given parameters, each preceded by a comma.
func bearerChallenge(api *config.API, more string) []byte {
	if r := api.Resource(); r != nil {
		more += `, resource_metadata="` + r.MetadataURL + `"`
	}
	return newChallenge("Bearer", api.Key, more)
}

func scopeParameter(scopes []string) string { return `, scope="` + strings.Join(scopes, " ") + `"` }

// scopeChallenge builds the challenge for a token that lacks some scopes (RFC 6750 3.1).
type scopeChallenge struct {
	api      *config.API
	required []string
	// plain names only the required scopes.
	plain []byte
	// keepsScopes is true if the API's clients log in with exactly the scopes that a challenge names, and would therefore
	// lose their other ones.
	keepsScopes bool
}

func newScopeChallenge(api *config.API, required []string) *scopeChallenge {
	isMCP := func(e config.Endpoint) bool { return e.Plugins.MCP != nil }
	s := &scopeChallenge{
		api:         api,
		required:    required,
		keepsScopes: api.Resource() != nil || slices.ContainsFunc(api.Endpoints, isMCP),
	}
	s.plain = s.naming(required)
	return s
}

func (s *scopeChallenge) naming(scopes []string) []byte {
	return bearerChallenge(s.api, `, error="insufficient_scope"`+scopeParameter(scopes))
}

// maxKeptScopes limits the bytes of a token's scopes that a challenge repeats, because proxies limit the size of headers.
const maxKeptScopes = 2 << 10

// forToken returns the challenge for a token, which may be nil. If the token has too many scopes, the challenge only repeats
// those that the API uses.
func (s *scopeChallenge) forToken(token *jwtauth.Token) []byte {
	if !s.keepsScopes || token == nil {
		return s.plain
	}

	kept := slices.DeleteFunc(slices.Clone(token.Scopes), func(scope string) bool {
		return !isScopeToken(scope) || slices.Contains(s.required, scope)
	})
	if len(strings.Join(kept, " ")) > maxKeptScopes {
		used := s.api.Scopes()
		kept = slices.DeleteFunc(kept, func(scope string) bool { return !slices.Contains(used, scope) })
	}

	slices.Sort(kept)
	return s.naming(slices.Concat(s.required, slices.Compact(kept)))
}

// isScopeToken reports whether a scope has the syntax of RFC 6749 3.3, which makes it safe inside a quoted string.
func isScopeToken(scope string) bool {
	return scope != "" && !strings.ContainsFunc(scope, func(r rune) bool {
		return r <= ' ' || r > '~' || r == '"' || r == '\\'
	})
}
