package plugin

import (
	"bytes"
	"strings"

	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
)

// newChallenge returns a value for WWW-Authenticate (RFC 9110 11.6.1), which tells clients what
// credentials the domain needs. more has further parameters, each after a comma. The scheme is
// never Basic, because browsers would then show a password dialog.
//
// The realm is the key of the domain, because domains on one host do not share credentials. A key
// needs no escapes.
func newChallenge(scheme, domain, more string) []byte {
	return []byte(scheme + ` realm="` + domain + `"` + more)
}

// challenger is a step that refuses with 401.
type challenger interface {
	// challenge returns the WWW-Authenticate value for a client without credentials.
	challenge() []byte
}

// Challenges lists the challenges of all authentication plugins. A 401 that comes from none of
// these plugins needs them.
func (d *Domain) Challenges() (all [][]byte) {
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

// bearer has the challenges of JWT (RFC 6750 3).
type bearer struct {
	// authenticate is for requests without a token. It names no error, because the client may not
	// know that it needs a token. noToken is for "Bearer" without a token.
	authenticate, noToken []byte
	// rejected has a challenge for each reason to refuse a token.
	rejected map[*jwtauth.Rejection][]byte
}

func newBearer(domain string) bearer {
	value := func(more string) []byte { return newChallenge("Bearer", domain, more) }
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

// of returns the challenge for a refused value of Authorization.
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
