// Package jwks parses identity providers' public keys from JWK sets (RFC 7517) or PEM, and selects the keys for
// verifying a token.
package jwks

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/go-jose/go-jose/v4"
)

// MaxKeys is the maximum number of keys in a set, including unusable ones.
const MaxKeys = 100

// Allowed RSA key sizes, in bits. RFC 7518, 3.3 requires the minimum, and larger keys would make verification
// too slow.
const (
	minRSABits = 2048
	maxRSABits = 16384
)

// MaxTried is the maximum number of keys tried for a token without a key ID, since each costs a signature
// check.
const MaxTried = 16

// Algorithms lists the supported signature algorithms. Ed25519 and EdDSA are two names for the same one (RFC
// 9864).
var Algorithms = slices.Concat(rsaAlgorithms, []string{"ES256", "ES384", "ES512"}, ed25519Algorithms)

var (
	rsaAlgorithms     = []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512"}
	ed25519Algorithms = []string{"EdDSA", "Ed25519"}
	algorithmByCurve  = map[string]string{"P-256": "ES256", "P-384": "ES384", "P-521": "ES512"}
)

// Set holds one provider's signature verification keys. It is read-only.
type Set struct {
	keys []key
	// Nonstandard reports whether the set contains keys that releases below feature level 6 would skip.
	Nonstandard bool
}

type key struct {
	id         string // may be empty
	public     crypto.PublicKey
	algorithms []string
	// digest identifies the combination of key, ID and algorithms.
	digest [sha256.Size]byte
}

// Parse parses a JWK set, skipping symmetric keys, encryption keys and keys of unknown types. It returns an
// error if no key remains or if the set contains a private key.
func Parse(text []byte) (*Set, error) {
	var in struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &in); err != nil {
		return nil, errors.New(`is not a JWK set: must be an object such as {"keys":[{"kty":"RSA",…}]}`)
	}
	if len(in.Keys) > MaxKeys {
		return nil, fmt.Errorf("has %d keys, but the limit is %d", len(in.Keys), MaxKeys)
	}

	var keys []key
	var skipReason error
	nonstandard := false
	for _, raw := range in.Keys {
		k, err := readKey(raw)
		if err != nil {
			skipReason = err
			continue
		}
		if isPrivate(k.Key) {
			return nil, errPrivate
		}
		if k.Use != "" && k.Use != "sig" {
			continue
		}

		parsed, err := newKey(&k)
		if err != nil {
			skipReason = err
			continue
		}
		keys = append(keys, parsed)
		nonstandard = nonstandard || json.Unmarshal(raw, new(jose.JSONWebKey)) != nil
	}

	set, err := newSet(keys, skipReason)
	if err == nil {
		set.Nonstandard = nonstandard
	}
	return set, err
}

// keyFields lists the JWK fields that define the key itself.
var keyFields = []string{"kty", "use", "alg", "kid", "crv", "n", "e", "x", "y", "k", "d", "p", "q", "dp", "dq", "qi"}

// readKey parses one key of a set. It drops certificate fields such as x5c and x5t. We don't need them, and
// several providers write them in nonstandard forms that go-jose rejects.
func readKey(raw json.RawMessage) (k jose.JSONWebKey, err error) {
	var all map[string]json.RawMessage
	if err := json.Unmarshal(raw, &all); err != nil {
		return k, errors.New("a key is not an object")
	}

	maps.DeleteFunc(all, func(name string, _ json.RawMessage) bool { return !slices.Contains(keyFields, name) })
	text, err := json.Marshal(all)
	if err != nil {
		return k, err
	}
	return k, json.Unmarshal(text, &k)
}

// ParsePEM parses public keys and certificates. These keys have no ID, so only one key per algorithm is
// allowed.
func ParsePEM(text []byte) (*Set, error) {
	var keys []key
	for n := 1; ; n++ {
		var block *pem.Block
		block, text = pem.Decode(text)
		if block == nil {
			break
		}

		public, err := readBlock(block)
		if err != nil {
			return nil, err
		}
		parsed, err := newKey(&jose.JSONWebKey{Key: public})
		if err != nil {
			return nil, fmt.Errorf("key %d: %w", n, err)
		}

		for _, other := range keys {
			if other.algorithms[0] == parsed.algorithms[0] {
				return nil, errors.New("has two keys of the same type, so a token cannot select one: " +
					"use a JWK set in which each key has a kid")
			}
		}
		keys = append(keys, parsed)
	}
	return newSet(keys, nil)
}

func readBlock(block *pem.Block) (public any, err error) {
	switch block.Type {
	case "PUBLIC KEY":
		public, err = x509.ParsePKIXPublicKey(block.Bytes)
	case "RSA PUBLIC KEY":
		public, err = x509.ParsePKCS1PublicKey(block.Bytes)
	case "CERTIFICATE":
		public, err = certificateKey(block.Bytes)
	case "PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "ENCRYPTED PRIVATE KEY":
		return nil, errPrivate
	default:
		return nil, errors.New("has a block that is neither a public key nor a certificate")
	}
	if err != nil {
		return nil, errors.New("has a key that cannot be read")
	}
	return public, nil
}

// certificateKey extracts the public key from a certificate and ignores the rest. Package x509 would reject the
// negative serial numbers that some providers use.
func certificateKey(der []byte) (any, error) {
	var certificate struct {
		Signed struct {
			Version                                           int `asn1:"optional,explicit,default:0,tag:0"`
			Serial, Algorithm, Issuer, Validity, Subject, Key asn1.RawValue
		}
		Algorithm, Signature asn1.RawValue
	}
	if _, err := asn1.Unmarshal(der, &certificate); err != nil {
		return nil, err
	}
	return x509.ParsePKIXPublicKey(certificate.Signed.Key.FullBytes)
}

var errPrivate = errors.New("contains a private key, which must never leave the identity provider: " +
	"list only public keys, and rotate this one")

func isPrivate(k any) bool {
	_, signs := k.(crypto.Signer)
	return signs
}

func newKey(k *jose.JSONWebKey) (parsed key, err error) {
	parsed = key{id: k.KeyID}
	switch public := k.Key.(type) {
	case *rsa.PublicKey:
		if bits := public.N.BitLen(); bits < minRSABits || bits > maxRSABits {
			return parsed, fmt.Errorf("an RSA key has %d bits, but must have %d to %d", bits, minRSABits, maxRSABits)
		}
		parsed.public = public
		parsed.algorithms = rsaAlgorithms
	case *ecdsa.PublicKey:
		algorithm, ok := algorithmByCurve[public.Curve.Params().Name]
		if !ok {
			return parsed, errors.New("an EC key is neither P-256, P-384 nor P-521")
		}
		parsed.public = public
		parsed.algorithms = []string{algorithm}
	case ed25519.PublicKey:
		parsed.public = public
		parsed.algorithms = ed25519Algorithms
	default:
		return parsed, errors.New("a key cannot verify signatures")
	}

	if only := k.Algorithm; only != "" {
		if !slices.Contains(parsed.algorithms, only) {
			return parsed, errors.New("a key's alg does not match its type, or is not a signature algorithm")
		}
		if _, isEd25519 := parsed.public.(ed25519.PublicKey); !isEd25519 {
			parsed.algorithms = []string{only}
		}
	}

	thumbprint, err := (&jose.JSONWebKey{Key: parsed.public}).Thumbprint(crypto.SHA256)
	if err != nil {
		return parsed, errors.New("a key cannot be read")
	}
	parsed.digest = sha256.Sum256(fmt.Appendf(thumbprint, "%q%q", parsed.id, parsed.algorithms))
	return parsed, nil
}

// newSet builds a set. If there are no keys, it returns an error that includes the why argument, which explains
// why a key was skipped.
func newSet(keys []key, why error) (*Set, error) {
	slices.SortFunc(keys, func(a, b key) int { return slices.Compare(a.digest[:], b.digest[:]) })
	keys = slices.CompactFunc(keys, func(a, b key) bool { return a.digest == b.digest })
	switch {
	case len(keys) > 0:
		return &Set{keys: keys}, nil
	case why != nil:
		return nil, fmt.Errorf("has no key that can verify signatures: %w", why)
	}
	return nil, errors.New("has no key that can verify signatures")
}

// Len returns the number of keys.
func (s *Set) Len() int { return len(s.keys) }

// Equal reports whether two sets have the same keys, in any order.
func (s *Set) Equal(other *Set) bool {
	return slices.EqualFunc(s.keys, other.keys, func(a, b key) bool { return a.digest == b.digest })
}

// Errors returned by Find.
var (
	// ErrUnknown means that the key is not in the set, although a newer set may have it.
	ErrUnknown = errors.New("none of the issuer's keys match")
	// ErrAlgorithm means that the key with this ID does not support the algorithm.
	ErrAlgorithm = errors.New("the key is for another algorithm")
	// ErrSeveral means that more than MaxTried keys match.
	ErrSeveral = errors.New("too many of the issuer's keys match, and the token has no kid")
)

// Find returns the candidate keys for a token with the given algorithm and key ID, which may be empty. A key
// without an ID matches any ID that no other key has. The sure result is false if the keys were not selected by
// ID, in which case a newer set may contain the right one.
func (s *Set) Find(id, algorithm string) (fitting []crypto.PublicKey, sure bool, err error) {
	named := id != "" && slices.ContainsFunc(s.keys, func(k key) bool { return k.id == id })
	for i := range s.keys {
		k := &s.keys[i]
		idFits := id == "" || k.id == id || (!named && k.id == "")
		if idFits && slices.Contains(k.algorithms, algorithm) {
			fitting = append(fitting, k.public)
		}
	}

	switch {
	case len(fitting) > MaxTried:
		return nil, false, ErrSeveral
	case len(fitting) > 0:
		return fitting, named, nil
	case named:
		return nil, false, ErrAlgorithm
	}
	return nil, false, ErrUnknown
}
