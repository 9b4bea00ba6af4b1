// Package jwtauth checks the tokens of requests (plugin JWT): JWTs signed with a secret of
// the domain, or with the keys of identity providers. It also makes tokens for tests and
// the command line.
//
// Parsing and signatures are golang-jwt's; what of it has to be switched on or
// put right, and why, stands beside the code.
package jwtauth

import (
	"bytes"
	"errors"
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
