// Package jwks reads the public keys of identity providers, from JWK sets (RFC 7517) and
// from PEM, and finds the key that a token needs.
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

// MaxKeys is how many keys a set may have, also keys that are of no use here.
const MaxKeys = 100

// The sizes of RSA keys in bits. RFC 7518 3.3 asks for the least; checking a signature of a
// larger key would take too long.
const (
	minRSABits = 2048
	maxRSABits = 16384
)

// MaxTried is how many keys may fit a token that names none: each costs the check of a signature.
const MaxTried = 16

// Algorithms are all that a key of a set can have signed with. Ed25519 and EdDSA are two names
// of one algorithm (RFC 9864).
var Algorithms = []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "Ed25519"}

// Set is the keys of one provider that can check signatures. It is read-only.
type Set struct {
	keys []key
	// Odd is true if release dde1f2a leaves out some of the keys.
	Odd bool
}

type key struct {
	id         string // empty: it has none
	public     crypto.PublicKey
	algorithms []string
	// digest is the same for the same key, ID and algorithms.
	digest [sha256.Size]byte
}

// Parse reads a JWK set. It leaves out symmetric keys, keys for encryption and keys of
// unknown types. A set without any other key is an error, and so is a private key.
func Parse(text []byte) (*Set, error) {
	var in struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &in); err != nil {
		return nil, errors.New(`is no JWK set: must be an object such as {"keys":[{"kty":"RSA",…}]}`)
	}
	if len(in.Keys) > MaxKeys {
		return nil, fmt.Errorf("has %d keys, at most %d are allowed", len(in.Keys), MaxKeys)
	}
	var keys []key
	var why error
	odd := false
	for _, raw := range in.Keys {
		k, err := readKey(raw)
		if err != nil {
			why = err
			continue
		}
		if isPrivate(k.Key) {
			return nil, errPrivate
		}
		if k.Use != "" && k.Use != "sig" {
			continue
		}
		if own, err := newKey(&k); err == nil {
			keys = append(keys, own)
			odd = odd || json.Unmarshal(raw, new(jose.JSONWebKey)) != nil
		} else {
			why = err
		}
	}
	set, err := newSet(keys, why)
	if err == nil {
		set.Odd = odd
	}
	return set, err
}

// keyFields are the members of a JWK that say what the key is.
var keyFields = []string{"kty", "use", "alg", "kid", "crv", "n", "e", "x", "y", "k", "d", "p", "q", "dp", "dq", "qi"}

// readKey reads one key of a set. It leaves out the members about certificates, such as x5c and
// x5t: nobody needs them here, several providers write them in other forms than RFC 7517 says,
// and go-jose would refuse the key.
func readKey(raw json.RawMessage) (k jose.JSONWebKey, err error) {
	var all map[string]json.RawMessage
	if err := json.Unmarshal(raw, &all); err != nil {
		return k, errors.New("a key is no object")
	}
	maps.DeleteFunc(all, func(name string, _ json.RawMessage) bool { return !slices.Contains(keyFields, name) })
	text, err := json.Marshal(all)
	if err != nil {
		return k, err
	}
	return k, json.Unmarshal(text, &k)
}

// ParsePEM reads public keys and certificates. Such keys have no ID, so at most one of them
// may fit each algorithm.
func ParsePEM(text []byte) (*Set, error) {
	var keys []key
	for n := 1; ; n++ {
		var block *pem.Block
		if block, text = pem.Decode(text); block == nil {
			break
		}
		public, err := readBlock(block)
		if err != nil {
			return nil, err
		}
		own, err := newKey(&jose.JSONWebKey{Key: public})
		if err != nil {
			return nil, fmt.Errorf("key %d: %w", n, err)
		}
		for _, other := range keys {
			if other.algorithms[0] == own.algorithms[0] {
				return nil, errors.New("has two keys of one type, and nothing tells which of them a token needs: write a JWK set, in which each key has a kid")
			}
		}
		keys = append(keys, own)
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
		public, err = certified(block.Bytes)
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

// certified returns the public key of a certificate. It reads nothing else: x509 refuses whole
// certificates for a serial number below zero, which some providers have.
func certified(der []byte) (any, error) {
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

var errPrivate = errors.New("has a private key, which must stay at the identity provider: write only public keys, and replace this one")

func isPrivate(k any) bool {
	_, signs := k.(crypto.Signer)
	return signs
}

func newKey(k *jose.JSONWebKey) (own key, err error) {
	own = key{id: k.KeyID}
	switch public := k.Key.(type) {
	case *rsa.PublicKey:
		if bits := public.N.BitLen(); bits < minRSABits || bits > maxRSABits {
			return own, fmt.Errorf("an RSA key has %d bits, must have %d to %d", bits, minRSABits, maxRSABits)
		}
		own.public, own.algorithms = public, Algorithms[:6]
	case *ecdsa.PublicKey:
		algorithm, ok := map[string]string{"P-256": "ES256", "P-384": "ES384", "P-521": "ES512"}[public.Curve.Params().Name]
		if !ok {
			return own, errors.New("an EC key is neither P-256, P-384 nor P-521")
		}
		own.public, own.algorithms = public, []string{algorithm}
	case ed25519.PublicKey:
		own.public, own.algorithms = public, Algorithms[9:]
	default:
		return own, errors.New("a key cannot check signatures")
	}
	if only := k.Algorithm; only != "" {
		if !slices.Contains(own.algorithms, only) {
			return own, errors.New("the alg of a key does not go with its type, or is none for signatures")
		}
		if _, ed := own.public.(ed25519.PublicKey); !ed {
			own.algorithms = []string{only}
		}
	}
	print, err := (&jose.JSONWebKey{Key: own.public}).Thumbprint(crypto.SHA256)
	if err != nil {
		return own, errors.New("a key cannot be read")
	}
	own.digest = sha256.Sum256(fmt.Appendf(print, "%q%q", own.id, own.algorithms))
	return own, nil
}

// newSet makes a set; why is what was wrong with a key that was left out.
func newSet(keys []key, why error) (*Set, error) {
	slices.SortFunc(keys, func(a, b key) int { return slices.Compare(a.digest[:], b.digest[:]) })
	keys = slices.CompactFunc(keys, func(a, b key) bool { return a.digest == b.digest })
	switch {
	case len(keys) > 0:
		return &Set{keys: keys}, nil
	case why != nil:
		return nil, fmt.Errorf("has no key that checks signatures: %w", why)
	}
	return nil, errors.New("has no key that checks signatures")
}

// Len is the number of keys.
func (s *Set) Len() int { return len(s.keys) }

// Equal reports whether two sets have the same keys, in any order.
func (s *Set) Equal(other *Set) bool {
	return slices.EqualFunc(s.keys, other.keys, func(a, b key) bool { return a.digest == b.digest })
}

// Why Find finds no key.
var (
	// ErrUnknown: the set does not have the key; a newer one may.
	ErrUnknown = errors.New("no key of the issuer fits")
	// ErrAlgorithm: the key of this ID is for other algorithms.
	ErrAlgorithm = errors.New("the key is for another algorithm")
	// ErrSeveral: more than MaxTried keys fit.
	ErrSeveral = errors.New("too many keys of the issuer fit, and the token does not name one")
)

// Find returns the keys for a token with this key ID, which may be empty, and this algorithm. A key
// without an ID fits any ID that no other key has. One of the keys must have signed the token. sure
// is false if the ID did not choose the keys: then a newer set may have the right one.
func (s *Set) Find(id, algorithm string) (fitting []crypto.PublicKey, sure bool, err error) {
	named := id != "" && slices.ContainsFunc(s.keys, func(k key) bool { return k.id == id })
	for i := range s.keys {
		k := &s.keys[i]
		if fits := id == "" || k.id == id || !named && k.id == ""; fits && slices.Contains(k.algorithms, algorithm) {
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
