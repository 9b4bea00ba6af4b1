package store

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/wire"
)

const (
	// MaxSecrets limits the number of secrets that can be added, and MaxSecretAPIs the length of Secret.APIs.
	MaxSecrets    = 10_000
	MaxSecretAPIs = 64
)

// Audit log actions whose subject is a secret's name.
const (
	ActionPutSecret    = "secret.put"
	ActionDeleteSecret = "secret.delete"
)

// ErrManySecrets means that the store has no room for another secret.
var ErrManySecrets = errclass.Conflict.New(
	fmt.Sprintf("the cluster already has %d secrets, which is the limit: delete one first", MaxSecrets))

// Secret is a value that APIs refer to by name. Its slices are read-only.
type Secret struct {
	Name string
	// Sealed is the value, which was encrypted before it entered the log. It is empty if the secret was restored
	// without its value.
	Sealed []byte
	// APIs lists the names and patterns of the APIs that may use the secret. If it is empty, all may.
	APIs []string
	// ChangedAt is the cluster time of the latest PutSecret, in ms.
	ChangedAt int64
}

// Lists reports whether an entry of APIs matches the API.
func (s *Secret) Lists(api string) bool {
	return slices.ContainsFunc(s.APIs, func(pattern string) bool { return config.MatchesAPI(pattern, api) })
}

// Allows reports whether the API may use the secret.
func (s *Secret) Allows(api string) bool { return len(s.APIs) == 0 || s.Lists(api) }

// append appends name:s sealed:s apis:u { api:s } changedAt:u.
func (s *Secret) append(b []byte) []byte {
	b = wire.AppendUints(wire.AppendString(wire.AppendString(b, s.Name), s.Sealed), uint64(len(s.APIs)))
	for _, api := range s.APIs {
		b = wire.AppendString(b, api)
	}
	return wire.AppendUints(b, uint64(s.ChangedAt))
}

func readSecret(r *wire.Reader) Secret {
	return Secret{
		Name:      r.String("secret", 1, config.MaxKeyBytes),
		Sealed:    append([]byte(nil), r.Bytes("value", 0, MaxSealedBytes)...), // nil if empty
		APIs:      wire.List(r, "APIs", MaxSecretAPIs, func() string { return r.String("API", 1, config.MaxKeyBytes) }),
		ChangedAt: int64(r.Uint("change time", 0, math.MaxInt64)),
	}
}

// SecretOp is the operation of a SecretCommand.
type SecretOp uint8

// The operations on a secret. Their numeric values are part of the log format.
const (
	// PutSecret sets the value and the APIs, and PutSecretValue keeps the APIs that the secret has.
	PutSecret SecretOp = iota
	PutSecretValue
	DeleteSecret
	// ResealSecret stores the same value under other cluster keys.
	ResealSecret
)

// SecretCommand is the payload of KindSecret.
type SecretCommand struct {
	Op SecretOp
	Secret
	// Replaces is the ciphertext that ResealSecret started from. If the secret has changed since, the command
	// has no effect.
	Replaces []byte
}

// append appends op:u secret replaces:s.
func (c *SecretCommand) append(b []byte) []byte {
	return wire.AppendString(c.Secret.append(wire.AppendUints(b, uint64(c.Op))), c.Replaces)
}

func readSecretCommand(r *wire.Reader) SecretCommand {
	return SecretCommand{
		Op:       SecretOp(r.Uint("operation", 0, uint64(ResealSecret))),
		Secret:   readSecret(r),
		Replaces: append([]byte(nil), r.Bytes("old value", 0, MaxSealedBytes)...),
	}
}

// Secrets holds secrets by name. The state replaces the map instead of modifying it, so that snapshots and readers
// can share it.
type Secrets map[string]Secret

// with returns a copy that also has the other secrets, which take precedence.
func (s Secrets) with(other Secrets) Secrets {
	all := make(Secrets, len(s)+len(other))
	maps.Copy(all, s)
	maps.Copy(all, other)
	return all
}

// Restrictions returns the secrets that are restricted to some APIs, without their values. Restoring those keeps a
// value that is stored later from being available to every API.
func (s Secrets) Restrictions() Secrets {
	restricted := Secrets{}
	for name, secret := range s {
		secret.Sealed = nil
		if len(secret.APIs) > 0 {
			restricted[name] = secret
		}
	}
	return restricted
}

// restored returns a copy that also has a backup's secrets. Those take precedence, unless they have no value.
func (s Secrets) restored(backup Secrets) Secrets {
	all := s.with(backup)
	for name, secret := range s {
		if len(all[name].Sealed) == 0 {
			all[name] = secret
		}
	}
	return all
}

// Sorted returns the secrets, sorted by name.
func (s Secrets) Sorted() (list []Secret) {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		list = append(list, s[name])
	}
	return list
}

// WriteTo implements io.WriterTo: count:u { secret }.
func (s Secrets) WriteTo(w io.Writer) (int64, error) {
	b := wire.AppendUints(nil, uint64(len(s)))
	for _, secret := range s.Sorted() {
		b = secret.append(b)
	}
	n, err := w.Write(b)
	return int64(n), err
}

func decodeSecrets(b []byte) (Secrets, error) {
	r := wire.NewReader(b)
	all := Secrets{}
	// A restore can exceed MaxSecrets.
	for _, secret := range wire.List(r, "secrets", math.MaxInt32, func() Secret { return readSecret(r) }) {
		all[secret.Name] = secret
	}
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("secrets: %w", err)
	}
	return all, nil
}

// changeSecret applies a KindSecret command.
func (s *state) changeSecret(c *SecretCommand, by *catalog.Origin) error {
	secret, exists := s.secrets[c.Name]
	switch c.Op {
	case DeleteSecret:
		if exists {
			s.secrets = maps.Clone(s.secrets)
			delete(s.secrets, c.Name)
			s.addAudit(by, ActionDeleteSecret, c.Name, 0)
		}
		return nil
	case ResealSecret:
		if !exists || !bytes.Equal(secret.Sealed, c.Replaces) {
			return nil
		}
	case PutSecret, PutSecretValue:
		if !exists && len(s.secrets) >= MaxSecrets {
			return ErrManySecrets
		}
		secret.ChangedAt = s.quota.Now()
		if c.Op == PutSecret {
			secret.APIs = c.APIs
		}
		s.addAudit(by, ActionPutSecret, c.Name, 0)
	}

	secret.Name = c.Name
	secret.Sealed = c.Sealed
	s.secrets = s.secrets.with(Secrets{c.Name: secret})
	return nil
}

// Secrets returns all secrets. The caller must not modify them.
func (s *Store) Secrets() Secrets { return read(s, func(st *state) Secrets { return st.secrets }) }

// DeployedWithSecrets returns the results of Deployed and Secrets as of the same log index.
func (s *Store) DeployedWithSecrets() ([]catalog.Entry, Secrets) {
	s.machine.mu.RLock()
	defer s.machine.mu.RUnlock()
	return s.machine.state.catalog.Deployed(), s.machine.state.secrets
}

// Secrets returns the secrets in the backup. The caller must not modify them.
func (r *Restorable) Secrets() Secrets { return r.secrets }

// SetSecrets replaces the secrets in the backup, so that they are restored in the same log entry as their APIs.
func (r *Restorable) SetSecrets(secrets Secrets) error {
	raw, err := unpackState(r.packed)
	if err != nil {
		return err
	}
	s, err := decodeState(raw)
	if err != nil {
		return err
	}
	s.secrets = secrets

	z, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	r.packed = z.EncodeAll(s.append(nil), nil)
	r.secrets = secrets
	return z.Close()
}
