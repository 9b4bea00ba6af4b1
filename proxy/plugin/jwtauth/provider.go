package jwtauth

import (
	"encoding/json"
	"errors"
	"slices"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tollgate/tollgate/store/config/jwks"
)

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
