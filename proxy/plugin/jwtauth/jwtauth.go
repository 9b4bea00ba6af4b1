// Package jwtauth verifies tokens for the JWT plugin, using either the API's secret or the keys of identity
// providers. It also issues tokens for tests and the command line.
//
// It relies on golang-jwt for parsing and signatures. Comments explain where that library's defaults have to be
// tightened.
package jwtauth

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// MaxTokenBytes limits tokens that are verified with a secret key. The TOAST gateway documents no such limit.
// Tokens from providers are only limited by the header size.
const MaxTokenBytes = 8 << 10

// Config configures a Verifier.
type Config struct {
	// SecretKey verifies HS256 tokens. If Issuer is set, a token's iss claim must equal it. If Audience is set,
	// the aud claim must contain one of its values.
	SecretKey, Issuer string
	Audience          []string
	// Providers are used if SecretKey is empty.
	Providers []Provider
	// ClockSkew is the leeway for exp and nbf.
	ClockSkew time.Duration
	// Keep selects the claims to retain from valid tokens.
	Keep Keep
	// Cache, if set, caches valid tokens. Entries are private to each Verifier.
	Cache *Cache
}

// Verifier verifies one API's tokens. It is safe for concurrent use.
type Verifier struct {
	cfg           Config
	secret        any // a []byte, boxed once
	algorithms    []string
	checks        sync.Pool // of *check
	keyGeneration atomic.Pointer[keyGeneration]
}

// check is the state for verifying one token. Each check needs a separate parser, because golang-jwt gets the
// time from a callback without arguments.
type check struct {
	parser        *jwt.Parser
	claims        claims
	now           time.Time
	digest        digest
	keyGeneration *keyGeneration
	// renew is the index of the provider whose keys should be refreshed for this token, or negative if there is
	// none.
	renew int
}

// New returns a Verifier for a secret key. If issuer is set, a token's iss must equal it. clockSkew is the
// leeway for exp and nbf. An empty key, which a deployed API cannot have, rejects everything.
func New(secretKey, issuer string, clockSkew time.Duration) *Verifier {
	return Open(Config{SecretKey: secretKey, Issuer: issuer, ClockSkew: clockSkew})
}

// Open returns a Verifier. With neither a secret key nor providers, it rejects everything.
func Open(cfg Config) *Verifier {
	v := &Verifier{cfg: cfg, secret: []byte(cfg.SecretKey), algorithms: jwks.Algorithms}
	v.keyGeneration.Store(newKeyGeneration(cfg.Providers))

	issuer := ""
	if cfg.SecretKey != "" {
		v.algorithms = []string{jwt.SigningMethodHS256.Alg()}
		issuer = cfg.Issuer
	}

	v.checks.New = func() any {
		c := &check{}
		c.parser = jwt.NewParser(
			// Don't let the token choose "none", another hash, or a public key as the secret.
			jwt.WithValidMethods(v.algorithms),
			// Otherwise a token without exp would never expire.
			jwt.WithExpirationRequired(),
			// Otherwise a signature would have several valid encodings.
			jwt.WithStrictDecoding(),
			jwt.WithIssuer(issuer), // "" checks nothing
			jwt.WithLeeway(cfg.ClockSkew),
			jwt.WithTimeFunc(func() time.Time { return c.now }),
		)
		return c
	}
	return v
}

// Verify is like Check, but returns only the outcome.
func (v *Verifier) Verify(authorization []byte, now time.Time) Reason {
	if _, rejection := v.Check(authorization, now, false); rejection != nil {
		return rejection.Reason
	}
	return OK
}

// Check verifies the token in an Authorization value, with or without a "Bearer " prefix. A token is valid from
// nbf minus the clock skew, and expires at exp plus the clock skew. The Rejection is nil for a valid token, and
// the argument is not retained.
//
// If mayWait is true, Check may wait for a provider's keys to be refreshed.
func (v *Verifier) Check(authorization []byte, now time.Time, mayWait bool) (*Token, *Rejection) {
	if len(authorization) == 0 {
		return nil, missing
	}

	token := stripBearer(authorization)
	unconfigured := v.cfg.SecretKey == "" && len(v.cfg.Providers) == 0
	tooLong := v.cfg.SecretKey != "" && len(token) > MaxTokenBytes
	if unconfigured || tooLong {
		return nil, malformed
	}

	c := v.checks.Get().(*check)
	defer v.checks.Put(c)
	for {
		verified, rejection := v.checkOnce(c, token, now)
		if rejection == nil || !mayWait || c.renew < 0 {
			return verified, rejection
		}

		renewed := v.cfg.Providers[c.renew].Keys.Renew(c.keyGeneration.sets[c.renew])
		if !renewed {
			return verified, rejection
		}
	}
}

// checkOnce verifies a token with the current keys.
func (v *Verifier) checkOnce(c *check, token []byte, now time.Time) (*Token, *Rejection) {
	c.renew = -1
	c.keyGeneration = v.current()

	caches := v.cfg.Cache != nil && c.keyGeneration.digester != nil
	if caches {
		c.keyGeneration.digest(&c.digest, token)
		if verified := v.cfg.Cache.get(&c.digest, now.Unix()); verified != nil {
			return verified, nil
		}
	}

	if bytes.ContainsAny(token, "\r\n") { // golang-jwt's decoder would ignore them
		return nil, malformed
	}

	c.now = now
	c.claims = claims{}
	defer func() { c.claims = claims{} }() // don't keep claims in the pool

	// The signature is checked before any claim, so that errors reveal nothing about a forged token's claims.
	parsed, err := c.parser.ParseWithClaims(string(token), &c.claims, func(t *jwt.Token) (any, error) {
		return v.keyOf(c, t)
	})
	if err != nil {
		rejection := rejectionOf(err)
		switch {
		case rejection == badSignature && !v.accepts(parsed):
			return nil, badAlgorithm
		case rejection != badSignature && rejection != unknownKey && rejection != noKeys:
			c.renew = -1
		}
		return nil, rejection
	}
	if !v.isAudience(&c.claims) {
		return nil, otherAudience
	}

	verified := v.cfg.Keep.extract(&c.claims)
	if caches && verified.size() <= maxKept {
		from, until := c.claims.interval(v.cfg.ClockSkew)
		v.cfg.Cache.add(entry{
			digest:        c.digest,
			keyGeneration: c.keyGeneration,
			token:         verified,
			from:          from,
			until:         until,
		}, now.Unix())
	}
	return verified, nil
}

var errCritical = errors.New("the token has critical extensions")

// keyOf returns the verification key. It rejects tokens with a "crit" header, which golang-jwt ignores, because
// they depend on extensions that we don't understand (RFC 7515 4.1.11).
func (v *Verifier) keyOf(c *check, t *jwt.Token) (any, error) {
	if _, critical := t.Header["crit"]; critical {
		return nil, errCritical
	}
	if v.cfg.SecretKey != "" {
		return v.secret, nil
	}
	return v.publicKey(c, t)
}

// stripBearer strips the Bearer scheme, in any case and with any number of spaces (RFC 9110 11.1, RFC 6750 2.1).
func stripBearer(authorization []byte) []byte {
	const scheme = "Bearer"
	if len(authorization) > len(scheme) && authorization[len(scheme)] == ' ' &&
		bytes.EqualFold(authorization[:len(scheme)], []byte(scheme)) {
		return bytes.TrimLeft(authorization[len(scheme):], " ")
	}
	return authorization
}

// Reason is the outcome of Verify.
type Reason uint8

// The possible outcomes, in the order of the checks. Clients see them in the error message (see
// docs/reference/toast.md).
const (
	// OK means that the token is valid.
	OK Reason = iota
	// AuthorizationEmpty means that the token is missing or empty.
	AuthorizationEmpty
	// Expired means that an authentic token has expired, regardless of any other problems with its claims.
	Expired
	// Invalid covers all other failures.
	Invalid
	// NoKeys means that this node has never obtained the issuer's keys.
	NoKeys
)

// String returns the text that appears in parentheses in the error message.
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

// Rejection describes why a token was rejected.
type Rejection struct {
	Reason Reason
	text   string
}

// Error returns a human-readable reason. It contains nothing from the token, and needs no escaping in a quoted
// header value.
func (r *Rejection) Error() string { return r.text }

// The possible rejections.
var (
	missing       = newRejection(AuthorizationEmpty, "the request has no token")
	twice         = newRejection(Invalid, "the request has several tokens")
	malformed     = newRejection(Invalid, "the token is malformed")
	badAlgorithm  = newRejection(Invalid, "the algorithm of the token is not accepted")
	critical      = newRejection(Invalid, "the token has extensions that the gateway does not know")
	badSignature  = newRejection(Invalid, "the signature of the token is wrong")
	otherIssuer   = newRejection(Invalid, "the token is of another issuer")
	unknownKey    = newRejection(Invalid, "the issuer has no such key")
	otherKey      = newRejection(Invalid, "the key of the token is for another algorithm")
	severalKeys   = newRejection(Invalid, "the token does not say which key of the issuer it needs")
	noKeys        = newRejection(NoKeys, "the gateway could not get the keys of the issuer yet")
	expired       = newRejection(Expired, "the token has expired")
	early         = newRejection(Invalid, "the token is not valid yet")
	noExpiry      = newRejection(Invalid, "the token has no exp")
	badClaims     = newRejection(Invalid, "a date or the issuer in the token is malformed")
	otherAudience = newRejection(Invalid, "the token is for another audience")
)

var rejections []*Rejection

func newRejection(reason Reason, text string) *Rejection {
	r := &Rejection{reason, text}
	rejections = append(rejections, r)
	return r
}

// Rejections returns every possible Rejection.
func Rejections() []*Rejection { return rejections }

// Twice returns the rejection for a request with several tokens. Such a request is unsafe because a backend
// might read a token that was not verified.
func Twice() *Rejection { return twice }

// rejectionOf maps a golang-jwt error, which may have several causes, to a Rejection.
func rejectionOf(err error) *Rejection {
	var rejection *Rejection
	switch {
	case errors.As(err, &rejection):
		return rejection
	case errors.Is(err, errCritical):
		return critical
	case errors.Is(err, jwt.ErrTokenUnverifiable):
		return badAlgorithm
	case errors.Is(err, jwt.ErrTokenSignatureInvalid):
		return badSignature
	case errors.Is(err, jwt.ErrTokenExpired): // takes precedence over other claim errors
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

// Provider is an identity provider that signs tokens.
type Provider struct {
	// Issuer is the required iss. If empty, any issuer or none is accepted.
	Issuer string
	// Audience, if set, lists the accepted audiences.
	Audience []string
	Keys     Keys
}

// Keys supplies a provider's keys. It is called concurrently, on every request.
type Keys interface {
	// Current returns the latest set without blocking, or nil if there has never been one.
	Current() *jwks.Set
	// Renew reports whether a key set other than old is available, and may wait a limited time for one. The old
	// set may be nil.
	Renew(old *jwks.Set) bool
}

// Fixed is a key set that never changes.
type Fixed struct{ Set *jwks.Set }

// Current implements Keys.
func (f Fixed) Current() *jwks.Set { return f.Set }

// Renew implements Keys.
func (Fixed) Renew(*jwks.Set) bool { return false }

// publicKey returns the candidate keys for a token, from the provider that its iss selects.
func (v *Verifier) publicKey(c *check, t *jwt.Token) (any, error) {
	i, err := v.provider(&c.claims)
	if err != nil {
		return nil, err
	}

	set := c.keyGeneration.sets[i]
	if set == nil {
		c.renew = i
		return nil, noKeys
	}

	id, _ := t.Header["kid"].(string)
	keys, sure, err := set.Find(id, t.Method.Alg())
	switch {
	case err == nil && !sure:
		// Without key IDs, a bad signature is the only sign of a new key.
		c.renew = i
	case errors.Is(err, jwks.ErrUnknown):
		c.renew = i
		return nil, unknownKey
	case errors.Is(err, jwks.ErrAlgorithm):
		return nil, otherKey
	case err != nil:
		return nil, severalKeys
	}

	if len(keys) == 1 {
		return keys[0], nil
	}
	var all jwt.VerificationKeySet
	for _, key := range keys {
		all.Keys = append(all.Keys, key)
	}
	return all, nil
}

// provider selects a provider based on the token's unverified claims.
func (v *Verifier) provider(c *claims) (int, error) {
	issuer, err := c.GetIssuer()
	if err != nil {
		return 0, badClaims
	}
	for i := range v.cfg.Providers {
		if p := &v.cfg.Providers[i]; p.Issuer == "" || p.Issuer == issuer {
			return i, nil
		}
	}
	return 0, otherIssuer
}

// accepts reports whether the token's algorithm is allowed.
func (v *Verifier) accepts(t *jwt.Token) bool {
	return t != nil && t.Method != nil && slices.Contains(v.algorithms, t.Method.Alg())
}

// isAudience reports whether a token is intended for this API. It falls back to client_id, because Cognito's
// access tokens have no aud.
func (v *Verifier) isAudience(c *claims) bool {
	wanted := v.cfg.Audience
	if v.cfg.SecretKey == "" {
		i, _ := v.provider(c) // already succeeded in publicKey
		wanted = v.cfg.Providers[i].Audience
	}
	if len(wanted) == 0 {
		return true
	}

	raw := c.all["aud"]
	if raw == nil || string(raw) == "null" {
		raw = c.all["client_id"]
	}

	var audience string
	if json.Unmarshal(raw, &audience) == nil {
		return slices.Contains(wanted, audience)
	}
	var audiences []string
	if json.Unmarshal(raw, &audiences) != nil {
		return false
	}
	return slices.ContainsFunc(audiences, func(s string) bool { return slices.Contains(wanted, s) })
}

// Issue creates a token that a Verifier with the same key and issuer accepts for the duration ttl, counted in
// whole seconds. A negative ttl creates an expired token, and an empty issuer omits the iss claim. The extra
// map may add any claims other than exp, iat and iss.
func Issue(secretKey, issuer string, ttl time.Duration, now time.Time, extra map[string]any) (string, error) {
	if secretKey == "" {
		return "", errors.New("the secret key is empty")
	}

	all := jwt.MapClaims{}
	for name, value := range extra {
		switch name {
		case "exp", "iat", "iss":
			return "", fmt.Errorf("the %s claim is derived from ttl, now and issuer: remove it", name)
		}
		all[name] = value
	}
	all["iat"] = now.Unix()
	all["exp"] = now.Add(ttl).Unix()
	if issuer != "" {
		all["iss"] = issuer
	}

	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, all).SignedString([]byte(secretKey))
	if err != nil {
		return "", fmt.Errorf("signing the token: %w", err)
	}
	if len(token) > MaxTokenBytes {
		return "", fmt.Errorf("the token has %d bytes, but the gateway accepts at most %d: remove some claims",
			len(token), MaxTokenBytes)
	}
	return token, nil
}
