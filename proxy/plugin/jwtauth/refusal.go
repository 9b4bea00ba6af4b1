package jwtauth

import (
	"errors"

	"github.com/golang-jwt/jwt/v5"
)

// Reason is the outcome of Verify.
type Reason uint8

// The outcomes in the order of the checks, which clients see in
// the message: docs/compatibility.md.
const (
	// OK is a request whose token is good.
	OK Reason = iota
	// AuthorizationEmpty is a request with no Authorization or an empty one.
	AuthorizationEmpty
	// Expired is a token that is authentic, but whose exp and the leeway after
	// it have passed, whatever else is wrong with its claims.
	Expired
	// Invalid is anything else.
	Invalid
	// NoKeys is a token that nobody can judge: this node has never had the keys of its
	// issuer.
	NoKeys
)

// String is what the error code table of the seed has in parentheses.
func (r Reason) String() string {
	switch r {
	case OK:
		return "OK"
	case AuthorizationEmpty:
		return "The authorization field is empty"
	case Expired:
		return "Exceeded expiration time"
	case NoKeys:
		return "The keys of the issuer are not available"
	}
	return "Invalid authorization"
}

// Refusal says which check a token has not passed.
type Refusal struct {
	Reason Reason
	text   string
}

// Error is a sentence for people. It has no word of the token, and no character that a quoted
// text of a header needs to escape.
func (r *Refusal) Error() string { return r.text }

// The refusals.
var (
	missing       = refusal(AuthorizationEmpty, "the request has no token")
	twice         = refusal(Invalid, "the request has several tokens")
	malformed     = refusal(Invalid, "the token is malformed")
	badAlgorithm  = refusal(Invalid, "the algorithm of the token is not accepted")
	critical      = refusal(Invalid, "the token has extensions that the gateway does not know")
	badSignature  = refusal(Invalid, "the signature of the token is wrong")
	otherIssuer   = refusal(Invalid, "the token is of another issuer")
	unknownKey    = refusal(Invalid, "the issuer has no such key")
	otherKey      = refusal(Invalid, "the key of the token is for another algorithm")
	severalKeys   = refusal(Invalid, "the token does not say which key of the issuer it needs")
	noKeys        = refusal(NoKeys, "the gateway could not get the keys of the issuer yet")
	expired       = refusal(Expired, "the token has expired")
	early         = refusal(Invalid, "the token is not valid yet")
	noExpiry      = refusal(Invalid, "the token has no exp")
	badClaims     = refusal(Invalid, "a date or the issuer in the token is malformed")
	otherAudience = refusal(Invalid, "the token is for another audience")
)

var refusals []*Refusal

func refusal(reason Reason, text string) *Refusal {
	r := &Refusal{reason, text}
	refusals = append(refusals, r)
	return r
}

// Refusals lists all that Check returns.
func Refusals() []*Refusal { return refusals }

// Twice is the refusal of a request with several tokens, of which programs behind the gateway
// could read another one.
func Twice() *Refusal { return twice }

// refusalOf finds the check in an error of golang-jwt, which may name several.
func refusalOf(err error) *Refusal {
	var own *Refusal
	switch {
	case errors.As(err, &own):
		return own
	case errors.Is(err, errCritical):
		return critical
	case errors.Is(err, jwt.ErrTokenUnverifiable):
		return badAlgorithm
	case errors.Is(err, jwt.ErrTokenSignatureInvalid):
		return badSignature
	case errors.Is(err, jwt.ErrTokenExpired): // among others
		return expired
	case errors.Is(err, jwt.ErrTokenNotValidYet):
		return early
	case errors.Is(err, jwt.ErrTokenInvalidIssuer):
		return otherIssuer
	case errors.Is(err, jwt.ErrTokenRequiredClaimMissing):
		return noExpiry
	case errors.Is(err, jwt.ErrTokenInvalidClaims):
		return badClaims
	}
	return malformed
}
