// Package jwtauth checks the tokens of requests (plugin JWT): JWTs signed with a secret of
// the domain, or with the keys of identity providers. It also makes tokens for tests and
// the command line.
//
// Parsing and signatures are golang-jwt's; what of it has to be switched on or
// put right, and why, stands beside the code.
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

// MaxTokenBytes is the longest token that is looked at where a secret key checks it. Ours:
// the original names no bound. Tokens of providers may be as long as a header.
const MaxTokenBytes = 8 << 10

// Config says which tokens a Verifier accepts.
type Config struct {
	// SecretKey checks HS256 tokens. Issuer is then the required iss, Audience has the values
	// of which aud needs one; both may be empty.
	SecretKey, Issuer string
	Audience          []string
	// Providers sign the tokens if SecretKey is empty.
	Providers []Provider
	// ClockSkew is the leeway for exp and nbf.
	ClockSkew time.Duration
	// Keep is what is kept of a good token.
	Keep Keep
	// Cache remembers good tokens; it may be nil. No other Verifier finds them there.
	Cache *Cache
}

// Verifier checks the tokens of one domain. It is safe for concurrent use.
type Verifier struct {
	cfg           Config
	secret        any // a []byte, boxed once
	algorithms    []string
	checks        sync.Pool // of *check
	keyGeneration atomic.Pointer[keyGeneration]
}

// check is what one token is checked with: golang-jwt asks a function without
// arguments what the time is, so a parser can serve one call at a time.
type check struct {
	parser        *jwt.Parser
	claims        claims
	now           time.Time
	digest        digest
	keyGeneration *keyGeneration
	// renew is the provider whose newer keys may accept the token, negative for none.
	renew int
}

// New makes the Verifier of a secret key. Where issuer is not empty, a token's
// iss must equal it. clockSkew is the leeway for exp and nbf. An empty key,
// which a deployed domain cannot have, accepts nothing.
func New(secretKey, issuer string, clockSkew time.Duration) *Verifier {
	return Open(Config{SecretKey: secretKey, Issuer: issuer, ClockSkew: clockSkew})
}

// Open makes a Verifier. It accepts nothing without a secret key and providers.
func Open(cfg Config) *Verifier {
	v := &Verifier{cfg: cfg, secret: []byte(cfg.SecretKey), algorithms: jwks.Algorithms}
	v.keyGeneration.Store(newKeyGeneration(cfg.Providers))
	issuer := ""
	if cfg.SecretKey != "" {
		v.algorithms, issuer = []string{jwt.SigningMethodHS256.Alg()}, cfg.Issuer
	}
	v.checks.New = func() any {
		c := &check{}
		c.parser = jwt.NewParser(
			// Never what the token says: "none", or another hash, or a public key as a secret.
			jwt.WithValidMethods(v.algorithms),
			// Without it a token with no exp is good for ever.
			jwt.WithExpirationRequired(),
			// Without it several spellings of a signature are good.
			jwt.WithStrictDecoding(),
			jwt.WithIssuer(issuer), // "" checks nothing
			jwt.WithLeeway(cfg.ClockSkew),
			jwt.WithTimeFunc(func() time.Time { return c.now }),
		)
		return c
	}
	return v
}

// Verify is Check for who only wants to know the outcome.
func (v *Verifier) Verify(authorization []byte, now time.Time) Reason {
	if _, rejection := v.Check(authorization, now, false); rejection != nil {
		return rejection.Reason
	}
	return OK
}

// Check checks the value of a request's Authorization, nil where there is
// none, by the node's clock: a token, bare or after "Bearer ". At exp plus
// clockSkew a token has expired, at nbf minus clockSkew it is good. Check does
// not keep its argument. A refusal is nil for a good token.
//
// If ask is true, Check waits for newer keys of a provider that a token may need.
func (v *Verifier) Check(authorization []byte, now time.Time, ask bool) (*Token, *Rejection) {
	if len(authorization) == 0 {
		return nil, missing
	}
	token := bare(authorization)
	if v.cfg.SecretKey == "" && len(v.cfg.Providers) == 0 || v.cfg.SecretKey != "" && len(token) > MaxTokenBytes {
		return nil, malformed
	}
	c := v.checks.Get().(*check)
	defer v.checks.Put(c)
	for {
		good, rejection := v.checkOnce(c, token, now)
		if rejection == nil || !ask || c.renew < 0 || !v.cfg.Providers[c.renew].Keys.Renew(c.keyGeneration.sets[c.renew]) {
			return good, rejection
		}
	}
}

// checkOnce checks a token with the keys that there are.
func (v *Verifier) checkOnce(c *check, token []byte, now time.Time) (*Token, *Rejection) {
	c.renew, c.keyGeneration = -1, v.current()
	remembers := v.cfg.Cache != nil && c.keyGeneration.digester != nil
	if remembers {
		c.keyGeneration.digest(&c.digest, token)
		if good := v.cfg.Cache.get(&c.digest, now.Unix()); good != nil {
			return good, nil
		}
	}
	if bytes.ContainsAny(token, "\r\n") { // golang-jwt's decoder skips line ends wherever they are
		return nil, malformed
	}
	c.now, c.claims = now, claims{}
	defer func() { c.claims = claims{} }() // the pool keeps nothing of the token
	// The signature is checked before any claim, so that nobody learns whether
	// a forged token would have expired.
	parsed, err := c.parser.ParseWithClaims(string(token), &c.claims, func(t *jwt.Token) (any, error) { return v.keyOf(c, t) })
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
	good := v.cfg.Keep.of(&c.claims)
	if remembers && good.size() <= maxKept {
		from, until := c.claims.interval(v.cfg.ClockSkew)
		v.cfg.Cache.add(entry{digest: c.digest, keyGeneration: c.keyGeneration, token: good, from: from, until: until}, now.Unix())
	}
	return good, nil
}

var errCritical = errors.New("the token has critical extensions")

// keyOf refuses a token with "crit", which says that it means something else
// to whoever does not understand the extensions it names (RFC 7515 4.1.11).
// golang-jwt ignores it.
func (v *Verifier) keyOf(c *check, t *jwt.Token) (any, error) {
	if _, critical := t.Header["crit"]; critical {
		return nil, errCritical
	}
	if v.cfg.SecretKey != "" {
		return v.secret, nil
	}
	return v.publicKey(c, t)
}

// bare takes the scheme off, in any case and with any number of spaces behind
// it (RFC 9110 11.1, RFC 6750 2.1).
func bare(authorization []byte) []byte {
	const scheme = "Bearer"
	if len(authorization) > len(scheme) && authorization[len(scheme)] == ' ' &&
		bytes.EqualFold(authorization[:len(scheme)], []byte(scheme)) {
		return bytes.TrimLeft(authorization[len(scheme):], " ")
	}
	return authorization
}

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

// Provider is who signs tokens.
type Provider struct {
	// Issuer is the iss of its tokens; empty is any, also none.
	Issuer string
	// Audience has the values of which a token needs one; empty accepts any.
	Audience []string
	Keys     Keys
}

// Keys has the keys of a provider. Every request calls it, many at the same time.
type Keys interface {
	// Current is the newest set, nil if there never was one. It does not block.
	Current() *jwks.Set
	// Renew reports whether there is another set than old, which may be nil. It may wait for
	// one, for a bounded time.
	Renew(old *jwks.Set) bool
}

// Fixed is a set that never changes.
type Fixed struct{ Set *jwks.Set }

// Current implements Keys.
func (f Fixed) Current() *jwks.Set { return f.Set }

// Renew implements Keys.
func (Fixed) Renew(*jwks.Set) bool { return false }

// publicKey is the key that a token needs, or several, of which one must have signed it. The token's
// iss selects the provider.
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
		// A provider without key IDs shows a new key only by a signature that is wrong.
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

// provider finds the provider of a token by its claims, which nobody has checked yet.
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

// accepts reports whether the algorithm of a token is one that keys are for.
func (v *Verifier) accepts(t *jwt.Token) bool {
	return t != nil && t.Method != nil && slices.Contains(v.algorithms, t.Method.Alg())
}

// isAudience reports whether a token is for this API. Cognito's access tokens have no aud,
// but client_id.
func (v *Verifier) isAudience(c *claims) bool {
	wanted := v.cfg.Audience
	if v.cfg.SecretKey == "" {
		i, _ := v.provider(c) // as for its key
		wanted = v.cfg.Providers[i].Audience
	}
	if len(wanted) == 0 {
		return true
	}
	raw := c.all["aud"]
	if raw == nil || string(raw) == "null" {
		raw = c.all["client_id"]
	}
	var one string
	if json.Unmarshal(raw, &one) == nil {
		return slices.Contains(wanted, one)
	}
	var several []string
	return json.Unmarshal(raw, &several) == nil && slices.ContainsFunc(several, func(s string) bool { return slices.Contains(wanted, s) })
}

// Issue makes a token that a Verifier with the same key and issuer accepts from
// now until ttl later, in whole seconds; a ttl below zero makes one that has
// expired. An empty issuer leaves iss out. extra are further claims, which
// cannot be exp, iat or iss.
func Issue(secretKey, issuer string, ttl time.Duration, now time.Time, extra map[string]any) (string, error) {
	if secretKey == "" {
		return "", errors.New("the secret key is empty")
	}
	all := jwt.MapClaims{}
	for name, value := range extra {
		switch name {
		case "exp", "iat", "iss":
			return "", fmt.Errorf("the claim %s follows from ttl, now and issuer: leave it out", name)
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
		return "", fmt.Errorf("sign the token: %w", err)
	}
	if len(token) > MaxTokenBytes {
		return "", fmt.Errorf("the token has %d bytes, a gateway takes at most %d: leave claims out", len(token), MaxTokenBytes)
	}
	return token, nil
}
