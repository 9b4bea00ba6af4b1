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

// Rejection says which check a token has not passed.
type Rejection struct {
	Reason Reason
	text   string
}

// Error is a sentence for people. It has no word of the token, and no character that a quoted
// text of a header needs to escape.
func (r *Rejection) Error() string { return r.text }

// The refusals.
var (
	missing       = rejection(AuthorizationEmpty, "the request has no token")
	twice         = rejection(Invalid, "the request has several tokens")
	malformed     = rejection(Invalid, "the token is malformed")
	badAlgorithm  = rejection(Invalid, "the algorithm of the token is not accepted")
	critical      = rejection(Invalid, "the token has extensions that the gateway does not know")
	badSignature  = rejection(Invalid, "the signature of the token is wrong")
	otherIssuer   = rejection(Invalid, "the token is of another issuer")
	unknownKey    = rejection(Invalid, "the issuer has no such key")
	otherKey      = rejection(Invalid, "the key of the token is for another algorithm")
	severalKeys   = rejection(Invalid, "the token does not say which key of the issuer it needs")
	noKeys        = rejection(NoKeys, "the gateway could not get the keys of the issuer yet")
	expired       = rejection(Expired, "the token has expired")
	early         = rejection(Invalid, "the token is not valid yet")
	noExpiry      = rejection(Invalid, "the token has no exp")
	badClaims     = rejection(Invalid, "a date or the issuer in the token is malformed")
	otherAudience = rejection(Invalid, "the token is for another audience")
)

var rejections []*Rejection

func rejection(reason Reason, text string) *Rejection {
	r := &Rejection{reason, text}
	rejections = append(rejections, r)
	return r
}

// Rejections lists all that Check returns.
func Rejections() []*Rejection { return rejections }

// Twice is the refusal of a request with several tokens, of which programs behind the gateway
// could read another one.
func Twice() *Rejection { return twice }

// rejectionOf finds the check in an error of golang-jwt, which may name several.
func rejectionOf(err error) *Rejection {
	var own *Rejection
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
