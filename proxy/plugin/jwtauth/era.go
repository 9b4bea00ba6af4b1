package jwtauth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"sync/atomic"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// keyGeneration is a time in which a Verifier has the same keys. When one of its providers has other
// keys, the next era begins, and the tokens of the last one are forgotten: the key of such a
// token may have been withdrawn.
type keyGeneration struct {
	// digester has a key of its own, so that no other era finds the tokens of this one. It is
	// nil if the process may not use it (FIPS 140 only); then nothing is remembered.
	digester cipher.AEAD
	// sets are the keys by provider; nil where there never were any.
	sets []*jwks.Set
	over atomic.Bool
}

func newKeyGeneration(providers []Provider) *keyGeneration {
	e := &keyGeneration{sets: make([]*jwks.Set, len(providers))}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails (Go 1.24)
	if block, err := aes.NewCipher(key); err == nil {
		e.digester, _ = cipher.NewGCM(block)
	}
	for i := range providers {
		e.sets[i] = providers[i].Keys.Current()
	}
	return e
}

// current is the era of the keys that the providers have now.
func (v *Verifier) current() *keyGeneration {
	for {
		now := v.keyGeneration.Load()
		if now.lasts(v.cfg.Providers) {
			return now
		}
		if v.keyGeneration.CompareAndSwap(now, newKeyGeneration(v.cfg.Providers)) {
			now.over.Store(true)
		}
	}
}

func (e *keyGeneration) lasts(providers []Provider) bool {
	for i := range providers {
		if providers[i].Keys.Current() != e.sets[i] {
			return false
		}
	}
	return true
}

// digest is of a token, and of the era in which it was found good.
//
// It is the tag of AES-GCM over the token. That takes a quarter of the time of SHA-256, which
// would be most of what a known token costs. Under a secret key the tag is a universal hash: two
// tokens have the same one with a probability below 2^-100, whoever chooses them. The nonce may
// repeat because nobody ever sees a tag.
type digest [16]byte

var noNonce [12]byte

// digest writes that of a token into d.
func (e *keyGeneration) digest(d *digest, token []byte) {
	e.digester.Seal(d[:0], noNonce[:], nil, token)
}
