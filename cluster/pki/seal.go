package pki

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
)

// A sealed value uses envelope encryption: it is encrypted with a random data key, which is wrapped once per
// cluster key, so any of those cluster keys can decrypt it.
//
//	version:byte(1) keys:byte { key:60 bytes } value
//
// Each part is encrypted with AES-256-GCM, starts with a random nonce, and is bound to the value's name.
const (
	sealVersion = 1
	sealInfo    = "tollgate sealed values v1"
	sealKeySize = 32
	sealWrapped = sealKeySize + 12 + 16 // including the nonce and tag
)

// ErrSealed means that a value was sealed with a different cluster key or name, or is corrupt.
var ErrSealed = errors.New("the value is damaged or was encrypted with a different cluster key")

// Seal encrypts a value that will be stored under name, so that both the current and the previous key can
// decrypt it.
func (a *Authority) Seal(name string, value []byte) ([]byte, error) {
	var key [sealKeySize]byte
	_, _ = rand.Read(key[:]) // never fails

	authorities := a.trusted()
	sealed := []byte{sealVersion, byte(len(authorities))}
	for _, ca := range authorities {
		aead, err := ca.sealer()
		if err != nil {
			return nil, err
		}
		sealed = aead.Seal(sealed, nil, key[:], []byte(name))
	}

	aead, err := gcm(key[:])
	if err != nil {
		return nil, err
	}
	return aead.Seal(sealed, nil, value, []byte(name)), nil
}

// Open decrypts a value that was sealed under the given name. The current result reports whether the value was
// sealed with exactly the current set of keys. If not, seal it again before retiring a key.
func (a *Authority) Open(name string, sealed []byte) (value []byte, current bool, err error) {
	if len(sealed) < 2 || sealed[0] != sealVersion || len(sealed) < 2+int(sealed[1])*sealWrapped {
		return nil, false, ErrSealed
	}
	keyCount, rest := int(sealed[1]), sealed[2:]

	authorities := a.trusted()
	var key []byte
	readers := 0
	for _, ca := range authorities {
		aead, err := ca.sealer()
		if err != nil {
			return nil, false, err
		}
		for i := range keyCount {
			wrapped := rest[i*sealWrapped : (i+1)*sealWrapped]
			if got, err := aead.Open(nil, nil, wrapped, []byte(name)); err == nil {
				key = got
				readers++
				break
			}
		}
	}
	if key == nil {
		return nil, false, ErrSealed
	}

	aead, err := gcm(key)
	if err != nil {
		return nil, false, ErrSealed
	}
	value, err = aead.Open(nil, nil, rest[keyCount*sealWrapped:], []byte(name))
	if err != nil {
		return nil, false, ErrSealed
	}
	return value, readers == len(authorities) && readers == keyCount, nil
}

// sealer returns the cipher that wraps data keys. Its key is derived from the authority's key, and so is just
// as expensive to guess; see Derive.
func (a *Authority) sealer() (cipher.AEAD, error) {
	seed, err := a.key.Bytes()
	if err != nil {
		return nil, fmt.Errorf("key of sealed values: %w", err)
	}
	key, err := hkdf.Key(sha256.New, seed, nil, sealInfo, sealKeySize)
	if err != nil {
		return nil, fmt.Errorf("key of sealed values: %w", err)
	}
	return gcm(key)
}

func gcm(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
