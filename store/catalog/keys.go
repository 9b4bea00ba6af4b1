package catalog

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// Key describes an API key. Only the consumer knows the key itself.
type Key struct {
	// Prefix identifies the key among the consumer's keys. It is either the start of the key or its
	// DigestPrefix.
	Prefix string
	Digest [sha256.Size]byte
	// Created is the cluster time of creation, in milliseconds.
	Created int64
	// LastUsed is the Unix time, in seconds, of a request that came within an hour of the key's latest one, or 0.
	LastUsed int64
	// term packs the Expiry and the Notice, so that a Key fits in an 80-byte allocation.
	term uint64
	// attrs is nil for most keys. It is immutable, because snapshots share it.
	attrs *keyAttributes
}

// keyAttributes holds the parts of a key that require feature level 8.
type keyAttributes struct {
	// counter is the key's CounterID.
	counter string
	name    string
	budget  uint64
	scopes  []string
	// final is set once a key with a budget has been closed.
	final *finalCount
}

// finalCount is what a budget had counted when a key expired.
type finalCount struct{ used, lost uint64 }

// edit gives the key a private copy of its attributes, and returns it.
func (k *Key) edit() *keyAttributes {
	if k.attrs == nil {
		k.attrs = &keyAttributes{counter: k.CounterID()}
	} else {
		k.attrs = new(*k.attrs)
	}
	return k.attrs
}

// FindKey returns the consumer's key with this digest, or nil. The consumer may be nil.
func (c *Consumer) FindKey(digest [sha256.Size]byte) *Key {
	for i := 0; c != nil && i < len(c.Keys); i++ {
		if c.Keys[i].Digest == digest {
			return &c.Keys[i]
		}
	}
	return nil
}

// KeyByPrefix returns the consumer's key with this prefix, or nil. The consumer may be nil.
func (c *Consumer) KeyByPrefix(prefix string) *Key {
	for i := 0; c != nil && i < len(c.Keys); i++ {
		if c.Keys[i].Prefix == prefix {
			return &c.Keys[i]
		}
	}
	return nil
}

// KeyByCounter returns the consumer's latest key with this CounterID, or nil. The consumer may be nil.
func (c *Consumer) KeyByCounter(id string) (latest *Key) {
	for i := 0; c != nil && i < len(c.Keys); i++ {
		if c.Keys[i].countsAs(id) {
			latest = &c.Keys[i]
		}
	}
	return latest
}

// CountersMissingFrom returns the CounterIDs of the consumer's keys that a later version of it, which may be nil, no
// longer has.
func (c *Consumer) CountersMissingFrom(later *Consumer) (ids []string) {
	for i := range c.Keys {
		if k := &c.Keys[i]; later.FindKey(k.Digest) == nil && later.KeyByCounter(k.CounterID()) == nil {
			ids = append(ids, k.CounterID())
		}
	}
	return ids
}

// CounterIDBytes is the length of every CounterID.
const CounterIDBytes = 32

// CounterID returns the value by which budgets and per-key limits count the key. A key shares it with its
// replacements, and with no other key. CounterID allocates unless the key has a budget; AppendCounterID never does.
func (k *Key) CounterID() string {
	if k.attrs != nil {
		return k.attrs.counter
	}
	return string(k.AppendCounterID(make([]byte, 0, CounterIDBytes)))
}

// AppendCounterID appends the key's CounterID.
func (k *Key) AppendCounterID(b []byte) []byte {
	if k.attrs != nil {
		return append(b, k.attrs.counter...)
	}

	// The creation time keeps a key that is deleted and added again apart from its earlier replacements.
	var id [CounterIDBytes / 2]byte
	binary.BigEndian.PutUint64(id[8:], uint64(k.Created))
	copy(id[:10], k.Digest[:])
	return hex.AppendEncode(b, id[:])
}

func (k *Key) countsAs(id string) bool {
	return string(k.AppendCounterID(make([]byte, 0, CounterIDBytes))) == id
}

// IsOrdinary reports whether the key has neither a budget nor narrowed scopes.
func (k *Key) IsOrdinary() bool { return k.Budget() == 0 && k.Scopes() == nil }

// Name returns the key's display name, which is optional.
func (k *Key) Name() string {
	if k.attrs == nil {
		return ""
	}
	return k.attrs.name
}

// Budget returns the total units that the key and its replacements may spend, or 0 if there is no such limit.
func (k *Key) Budget() uint64 {
	if k.attrs == nil {
		return 0
	}
	return k.attrs.budget
}

// Scopes returns the sorted scopes that the key is narrowed to, or nil if it has all of its consumer's scopes. The
// result is read-only.
func (k *Key) Scopes() []string {
	if k.attrs == nil {
		return nil
	}
	return k.attrs.scopes
}

// hasKeyDetails reports whether any of the keys has something that requires feature level 8.
func hasKeyDetails(keys []Key) bool {
	return slices.ContainsFunc(keys, func(k Key) bool { return k.LastUsed != 0 || k.attrs != nil })
}

// appendKeyDetails appends what feature level 8 adds to each key, for a snapshot. An empty counter ends a key early.
//
//	last used uint | counter string | [ name string | budget uint | scopes | closed uint | [ used uint | lost uint ] ]
func appendKeyDetails(b []byte, keys []Key) []byte {
	for i := range keys {
		b = wire.AppendUints(b, uint64(keys[i].LastUsed))
		a := keys[i].attrs
		if a == nil {
			b = wire.AppendString(b, "")
			continue
		}

		b = wire.AppendUints(wire.AppendString(wire.AppendString(b, a.counter), a.name), a.budget)
		b = wire.AppendBool(appendScopes(b, a.scopes), a.final != nil)
		if a.final != nil {
			b = wire.AppendUints(b, a.final.used, a.final.lost)
		}
	}
	return b
}

// keyDetails decodes the output of appendKeyDetails.
func (d *decoder) keyDetails(keys []Key) {
	for i := range keys {
		k := &keys[i]
		k.LastUsed = int64(d.Uint("last used", 0, math.MaxInt64))
		counter := d.String("counter", 0, CounterIDBytes)
		if counter == "" {
			continue
		}

		k.attrs = &keyAttributes{
			counter: counter,
			name:    d.String("key's name", 0, MaxKeyNameBytes),
			budget:  d.Uint("budget", 0, config.MaxQuota),
			scopes:  d.scopes(),
		}
		if d.Bool("closed") {
			k.attrs.final = &finalCount{d.Uint("used", 0, math.MaxUint64), d.Uint("lost", 0, math.MaxUint64)}
		}
	}

	if !hasKeyDetails(keys) {
		d.Fail("no key details")
	}
}
