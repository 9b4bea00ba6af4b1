package catalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// Size limits for KeySettings.
const (
	MaxKeyNameBytes  = 128
	MaxKeyScopes     = 64
	MaxKeyScopeBytes = 256
)

// ErrBudgetClosed rejects a command that would revive a key whose budget is no longer counted.
var ErrBudgetClosed = errors.New("the key has expired, which ended its budget for good: add a new key instead")

// KeySettings are the optional settings of AddKey and PutKey. Anything but the zero value requires feature level 8.
type KeySettings struct {
	Name   string
	Budget uint64
	// Scopes is sorted, and only valid in AddKey.
	Scopes []string
	// Replaces is the prefix of the key that a rotation replaces. The new key takes its counts, budget and scopes,
	// and its name unless Name is set.
	Replaces string
	// Sets lists what PutKey changes.
	Sets KeyFields
}

// KeyFields is a bit set of a key's fields.
type KeyFields uint8

// Bits of KeyFields. Their values are stored in the Raft log.
const (
	SetsExpiry KeyFields = 1 << iota
	SetsBudget
	SetsName

	setsAll = 1<<iota - 1
)

// NeedsLevel8 reports whether the command has MustBeNew or KeySettings.
func (c *ConsumerCommand) NeedsLevel8() bool { return c.MustBeNew || c.hasKeySettings() }

func (c *ConsumerCommand) hasKeySettings() bool {
	k := &c.Key
	return k.Name != "" || k.Budget != 0 || k.Scopes != nil || k.Replaces != "" || k.Sets != 0
}

// KeyNameFault explains why a key's name is invalid, or returns "" if it is valid.
func KeyNameFault(name string) string {
	if len(name) > MaxKeyNameBytes || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return fmt.Sprintf("must be at most %d bytes, without control characters", MaxKeyNameBytes)
	}
	return ""
}

// checkKeySettings returns an error if the KeySettings are invalid, or don't belong to the operation.
func (c *ConsumerCommand) checkKeySettings() error {
	k := &c.Key
	switch {
	case !c.keySettingsMatchOp():
		return errUnused
	case len(k.Name) > MaxKeyNameBytes || k.Budget > config.MaxQuota || len(k.Replaces) > maxKeyPrefixBytes:
		return errors.New("the key's name, budget or predecessor is out of range")
	case k.Scopes != nil && (len(k.Scopes) == 0 || len(k.Scopes) > MaxKeyScopes):
		return fmt.Errorf("a narrowed key must have 1 to %d scopes", MaxKeyScopes)
	}

	for i, scope := range k.Scopes {
		outOfOrder := i > 0 && scope <= k.Scopes[i-1]
		if scope == "" || len(scope) > MaxKeyScopeBytes || outOfOrder {
			return fmt.Errorf("a key's scopes must be sorted, and have 1 to %d bytes", MaxKeyScopeBytes)
		}
	}
	return nil
}

func (c *ConsumerCommand) keySettingsMatchOp() bool {
	k := &c.Key
	switch c.Op {
	case AddKey:
		if rotates := c.OthersExpire != Never; rotates {
			return k.Sets == 0 && k.Budget == 0 && k.Scopes == nil
		}
		return k.Sets == 0 && k.Replaces == ""

	case PutKey:
		if k.Sets == 0 || k.Sets > setsAll || k.Scopes != nil || k.Replaces != "" {
			return false
		}
		budgetMatches := (k.Sets&SetsBudget != 0) == (k.Budget != 0)
		nameMatches := k.Sets&SetsName != 0 || k.Name == ""
		expiryMatches := k.Sets&SetsExpiry != 0 || c.Expires == Never
		return budgetMatches && nameMatches && expiryMatches
	}
	return !c.hasKeySettings()
}

// append appends the settings' encoding:
//
//	name string | budget uint | n uint | n × scope string | replaces string | sets uint
func (k *KeySettings) append(b []byte) []byte {
	b = appendScopes(wire.AppendUints(wire.AppendString(b, k.Name), k.Budget), k.Scopes)
	return wire.AppendUints(wire.AppendString(b, k.Replaces), uint64(k.Sets))
}

func (d *decoder) keySettings() KeySettings {
	return KeySettings{
		Name:     d.String("key's name", 0, MaxKeyNameBytes),
		Budget:   d.Uint("budget", 0, config.MaxQuota),
		Scopes:   d.scopes(),
		Replaces: d.String("replaced key", 0, maxKeyPrefixBytes),
		Sets:     KeyFields(d.Uint("changed fields", 0, setsAll)),
	}
}

func appendScopes(b []byte, scopes []string) []byte {
	b = wire.AppendUints(b, uint64(len(scopes)))
	for _, scope := range scopes {
		b = wire.AppendString(b, scope)
	}
	return b
}

func (d *decoder) scopes() []string {
	return wire.List(d.Reader, "scopes", MaxKeyScopes, func() string { return d.interned("scope", 1, MaxKeyScopeBytes) })
}

// ContinueKey makes a rotation that names no key continue the consumer's latest ordinary one. It prefers the keys that
// are valid at the given time, and at the zero time, all are. It requires feature level 8, and must be called just
// before the command is applied.
func (s *State) ContinueKey(c *ConsumerCommand, now time.Time) {
	old := s.Consumer(c.Owner, c.ID)
	if old == nil || c.OthersExpire == Never || c.Key.Replaces != "" {
		return
	}

	foundValid := false
	for i := range old.Keys {
		k := &old.Keys[i]
		isValid := !k.Expires().Passed(now)
		if k.IsOrdinary() && (isValid || !foundValid) {
			c.continues = k.Prefix
			foundValid = isValid
		}
	}
}

// withKey returns the consumer's keys after an AddKey command at the given cluster time, in milliseconds.
func withKey(old *Consumer, c *ConsumerCommand, now int64) ([]Key, error) {
	added := Key{Prefix: c.Prefix, Digest: c.Digest, Created: now}
	added.shorten(c.Expires)
	switch replaced := old.KeyByPrefix(c.Key.Replaces + c.continues); { // at most one of them is set
	case replaced != nil && old.hasClosedBudget(replaced):
		return nil, &ConflictError{ErrBudgetClosed}
	case replaced != nil:
		added.attrs = &keyAttributes{
			counter: replaced.CounterID(),
			name:    replaced.Name(),
			budget:  replaced.Budget(),
			scopes:  replaced.Scopes(),
		}
		if c.Key.Name != "" {
			added.attrs.name = c.Key.Name
		}
	case c.Key.Replaces != "":
		return nil, ErrNoKey
	case c.NeedsLevel8():
		added.attrs = &keyAttributes{counter: added.CounterID(), name: c.Key.Name, budget: c.Key.Budget, scopes: c.Key.Scopes}
	}

	keys := withoutClosed(old.Keys, MaxConsumerKeys-1)
	if len(keys) >= MaxConsumerKeys {
		// So that regular rotation never runs into the limit, a command with an expiry drops the oldest expired key.
		i := slices.IndexFunc(keys, func(k Key) bool { return k.Expires().Passed(time.UnixMilli(now)) })
		if i < 0 || !c.NeedsLevel7() {
			return nil, ErrManyKeys
		}
		keys = slices.Concat(keys[:i], keys[i+1:])
	}

	keys = slices.Concat(keys, []Key{added})
	for i := range len(keys) - 1 {
		if c.Ends(&keys[i]) {
			keys[i].shorten(c.OthersExpire)
		}
	}
	return keys, nil
}

// Ends reports whether the command is a rotation that makes this other key expire.
func (c *ConsumerCommand) Ends(k *Key) bool {
	if c.Key.Replaces != "" {
		return k.Prefix == c.Key.Replaces
	}
	return c.OthersExpire != Never && k.IsOrdinary()
}

// withChangedKey returns the consumer's keys after a PutKey command.
func withChangedKey(old *Consumer, c *ConsumerCommand) ([]Key, error) {
	updated := Consumer{Keys: slices.Clone(old.Keys)}
	k := updated.KeyByPrefix(c.Prefix)
	sets := c.Key.Sets
	if k == nil {
		return nil, ErrNoKey
	}
	if sets != SetsName && old.hasClosedBudget(k) {
		return nil, &ConflictError{ErrBudgetClosed}
	}

	if sets&SetsExpiry != 0 && c.Expires != k.Expires() {
		k.setTerm(c.Expires, NoticeNone) // the new expiry gets its own warning
		if k.isClosed() {                // a replacement has kept the budget open
			k.edit().final = nil
		}
	}
	if sets&SetsName != 0 {
		k.edit().name = c.Key.Name
	}
	if sets&SetsBudget != 0 {
		counter := k.CounterID()
		for i := range updated.Keys {
			if updated.Keys[i].countsAs(counter) {
				updated.Keys[i].edit().budget = c.Key.Budget
			}
		}
	}
	return updated.Keys, nil
}
