// Package vault encrypts and decrypts the secrets that APIs refer to as ${secret:NAME}. Package store replicates
// only the ciphertext, and config.API.WithSecrets inserts the values into an API.
package vault

import (
	"crypto/rand"
	"errors"
	"sync"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
)

// Keys protects values on their way into the log. In production it is the cluster key's pki.Authority. Its methods
// may be called concurrently.
type Keys interface {
	Seal(name string, value []byte) ([]byte, error)
	// Open is the inverse of Seal. Unless lasting is true, the value must be sealed again, because the keys have
	// changed.
	Open(name string, sealed []byte) (value []byte, lasting bool, err error)
}

// ErrNoKey means that the node has nothing to encrypt secrets with.
var ErrNoKey = errors.New("this cluster has no cluster key to encrypt secrets with: " +
	"generate one with tollgate keygen, and start every node with --cluster-key-file")

// Vault seals and opens secrets. With nil Keys, it can do neither.
type Vault struct{ Keys Keys }

// prefix keeps the ciphertext of a secret from being accepted as any other sealed value, and vice versa.
const prefix = "secrets/"

// Seal returns the form in which a secret's value is stored.
func (v Vault) Seal(name, value string) ([]byte, error) {
	if v.Keys == nil {
		return nil, ErrNoKey
	}
	return v.Keys.Seal(prefix+name, []byte(value))
}

// Open returns a secret's value. For the lasting result, see Keys.
func (v Vault) Open(s store.Secret) (value string, lasting bool, err error) {
	if v.Keys == nil {
		return "", false, ErrNoKey
	}
	raw, lasting, err := v.Keys.Open(prefix+s.Name, s.Sealed)
	return string(raw), lasting, err
}

// Values returns the values for config.API.WithSecrets. It leaves out the secrets that don't exist, cannot be
// decrypted or don't allow the API.
func (v Vault) Values(api *config.API, all store.Secrets) map[string]string {
	if len(api.Secrets) == 0 {
		return nil
	}

	values := map[string]string{}
	for _, name := range api.Secrets {
		if s, ok := all[name]; ok && s.Allows(api.Key) {
			if value, _, err := v.Open(s); err == nil {
				values[name] = value
			}
		}
	}
	return values
}

// Memory implements Keys for nodes that share a process, as in `tollgate dev`. It keeps the values in memory, and
// gives the log only a random handle. The zero value is ready to use.
type Memory struct{ values sync.Map }

type handle struct{ name, id string }

// Seal implements Keys.
func (m *Memory) Seal(name string, value []byte) ([]byte, error) {
	id := rand.Text()
	m.values.Store(handle{name, id}, string(value))
	return []byte(id), nil
}

// Open implements Keys.
func (m *Memory) Open(name string, sealed []byte) (value []byte, lasting bool, err error) {
	found, ok := m.values.Load(handle{name, string(sealed)})
	if !ok {
		return nil, false, errors.New("the value was stored by another process")
	}
	return []byte(found.(string)), true, nil
}
