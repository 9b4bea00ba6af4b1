package catalog

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/wire"
)

// ConsumerImport is one entry of a bulk import. It creates or updates a consumer and adds keys to it.
type ConsumerImport struct {
	// ID, Name, Plan, Labels and Keep have the same meaning as in ConsumerCommand.
	ID         string
	Name, Plan string
	Labels     []Label
	Keep       ConsumerFields
	// NullPlan records that the plan is kept because the client sent null. It is not encoded.
	NullPlan bool
	// Suspension requires feature level 7 unless it is SuspensionKept.
	Suspension Suspension
	// ClearLabels names labels to delete unless Labels sets them. It is not encoded, because PlanConsumerImport
	// folds it into Labels.
	ClearLabels map[string]bool
	// Keys holds the digests of the keys to add. The consumer must not have them already.
	Keys [][sha256.Size]byte
	// Expiries applies to new and existing keys, and requires feature level 7.
	Expiries []ImportExpiry
	// Policy, if set, applies to the new keys. It is not encoded, because PlanConsumerImport folds it into Expiries.
	Policy *KeyPolicy
	// ordinal applies to a new consumer. It is not encoded, because NumberNamesakes sets it.
	ordinal uint32
	// Existing, if set, controls and records how Expiries affects existing keys. It is not encoded either.
	Existing *ExistingKeys
}

// ExistingKeys is shared by the entries of one import. PlanConsumerImport reads Keep and fills in the rest.
type ExistingKeys struct {
	// Keep prevents the import from shortening a key's life.
	Keep bool
	// Later holds the expiries that would have extended a key's life, and Earlier those that Keep has held back.
	Later, Earlier IgnoredExpiries
}

// IgnoredExpiries counts expiries that an import ignores, and lists the first few.
type IgnoredExpiries struct {
	Count int
	First []IgnoredExpiry
}

// IgnoredExpiry describes a key that keeps its expiry, although the import asks for another.
type IgnoredExpiry struct {
	Consumer, Prefix string
	Kept, Asked      Expiry
}

// maxIgnoredListed limits IgnoredExpiries.First.
const maxIgnoredListed = 20

func (list *IgnoredExpiries) add(e IgnoredExpiry) {
	list.Count++
	if len(list.First) < maxIgnoredListed {
		list.First = append(list.First, e)
	}
}

// Suspension describes how an import changes a consumer's suspension. Its values are stored in the Raft log.
type Suspension uint8

// Values of Suspension.
const (
	SuspensionKept Suspension = iota
	SuspensionSet
	SuspensionLifted
)

// ChangesSuspension reports whether the command is an import that suspends consumers or lifts suspensions.
func (c *Command) ChangesSuspension() bool {
	return slices.ContainsFunc(c.Consumers, func(in ConsumerImport) bool { return in.Suspension != SuspensionKept })
}

// KeyOwnerError rejects a key that already belongs to a consumer.
type KeyOwnerError struct {
	// Owner and ID identify the key's owner.
	Owner, ID string
}

// Error implements error.
func (e *KeyOwnerError) Error() string {
	return fmt.Sprintf("this key already belongs to consumer %q of %q", e.ID, e.Owner)
}

// Class implements errclass.Error.
func (e *KeyOwnerError) Class() errclass.Class { return errclass.Conflict }

// Is makes the error match ErrKeyTaken.
func (e *KeyOwnerError) Is(err error) bool { return err == ErrKeyTaken }

// putCommand returns the PutConsumer command that sets the imported fields.
func (c *ConsumerImport) putCommand(owner string) ConsumerCommand {
	return ConsumerCommand{
		Op:     PutConsumer,
		Owner:  owner,
		ID:     c.ID,
		Name:   c.Name,
		Plan:   c.Plan,
		Labels: c.Labels,
		Keep:   c.Keep | KeepClaim | KeepSuspended,
	}
}

func (c *ConsumerImport) check() error {
	put := c.putCommand("a")
	if err := put.Check(); err != nil {
		return err
	}
	if max(len(c.Keys), len(c.Expiries)) > MaxConsumerKeys {
		return ErrManyKeys
	}
	for _, e := range c.Expiries {
		if e.Expires == Never || e.Expires.check() != nil {
			return errors.New("a key's expiry is missing or out of range")
		}
	}
	return nil
}

// imported applies an import entry to the existing consumer, old, at the given cluster time, and returns the
// resulting consumer. There may be no existing consumer, in which case old is nil.
func (s *State) imported(old *Consumer, owner string, in *ConsumerImport, now int64) (*Consumer, error) {
	put := in.putCommand(owner)
	put = put.Resolved(old)
	updated := &Consumer{
		Owner:     owner,
		ID:        in.ID,
		Name:      put.Name,
		Plan:      put.Plan,
		Labels:    put.Labels,
		Claim:     put.Claim,
		Suspended: put.Suspended,
		ordinal:   in.ordinal,
	}
	if len(updated.Labels) > config.MaxLabels {
		return nil, ErrManyLabels
	}
	if in.Suspension != SuspensionKept {
		updated.Suspended = in.Suspension == SuspensionSet
	}
	if old != nil {
		updated.Keys = slices.Clip(old.Keys)
		updated.Former = old.Former
		updated.Moving = old.Moving
		updated.ordinal = old.ordinal
	}

	for _, digest := range in.Keys {
		if holder := s.callers.owner(digest); holder != nil {
			return nil, &KeyOwnerError{holder.Owner, holder.ID}
		}
		prefix := DigestPrefix(digest)
		if slices.ContainsFunc(updated.Keys, func(k Key) bool { return k.Prefix == prefix }) {
			return nil, ErrKeyTaken
		}
		updated.Keys = append(updated.Keys, Key{Prefix: prefix, Digest: digest, Created: now})
	}

	if len(in.Expiries) > 0 && len(in.Keys) == 0 { // the keys are still shared with the old consumer
		updated.Keys = slices.Clone(updated.Keys)
	}
	for _, e := range in.Expiries {
		if k := updated.FindKey(e.Digest); k != nil {
			k.shorten(e.Expires)
		}
	}

	updated.Keys = withoutClosed(updated.Keys, MaxConsumerKeys)
	if len(updated.Keys) > MaxConsumerKeys {
		return nil, ErrManyKeys
	}
	return updated, nil
}

// importConsumers applies either all entries or none of them.
func (s *State) importConsumers(owner string, list []ConsumerImport, now int64) error {
	updated := make([]*Consumer, len(list))
	keys := make(map[[sha256.Size]byte]struct{}, len(list))
	var err error
	for i := range list {
		if updated[i], err = s.imported(s.Consumer(owner, list[i].ID), owner, &list[i], now); err != nil {
			return err
		}
		for _, k := range list[i].Keys {
			if _, twice := keys[k]; twice {
				return ErrKeyTaken
			}
			keys[k] = struct{}{}
		}
	}

	for _, c := range updated {
		s.replace(s.Consumer(owner, c.ID), c)
	}
	return nil
}

// ConsumerImportChange summarizes how an import changes one consumer.
type ConsumerImportChange struct {
	ID string
	// Created reports whether the consumer is new.
	Created bool
	// Fields lists what changes. The possible entries are "name", "plan", "suspended", "unsuspended",
	// "expires" (for an existing key) and "label:NAME". Keys is the number of new keys.
	Fields []string
	Keys   int
}

// ConsumerImportFault explains why the import entry at Index is rejected. Key is the index of the offending
// key, or -1.
type ConsumerImportFault struct {
	Index, Key int
	Err        error
}

// PlanConsumerImport drops the parts of an import that are already in effect, and describes the remaining
// changes. The list must be sorted by ID.
func (s *State) PlanConsumerImport(
	owner string, list []ConsumerImport,
) (rest []ConsumerImport, changes []ConsumerImportChange, faults []ConsumerImportFault) {
	given := map[[sha256.Size]byte]int32{} // indexes into list
	for i, in := range list {
		old := s.Consumer(owner, in.ID)

		var missing [][sha256.Size]byte
		for keyIndex, k := range in.Keys {
			if old.ownsKey(k) { // an existing key may have other owners too
				continue
			}
			holder := s.callers.owner(k)
			if first, ok := given[k]; ok {
				holder = &Consumer{Owner: owner, ID: list[first].ID}
			}
			switch {
			case holder == nil:
				missing = append(missing, k)
				given[k] = int32(i)
			case holder.Owner != owner || holder.ID != in.ID:
				faults = append(faults, ConsumerImportFault{i, keyIndex, &KeyOwnerError{holder.Owner, holder.ID}})
			}
		}

		in.Keys = missing
		in.resolve(old)
		if key, err := in.resolveExpiries(old); err != nil {
			faults = append(faults, ConsumerImportFault{i, slices.Index(list[i].Keys, key), err})
			continue
		}

		updated, err := s.imported(old, owner, &in, 0)
		if err != nil {
			faults = append(faults, ConsumerImportFault{i, -1, err})
			continue
		}

		change := ConsumerImportChange{ID: in.ID, Created: old == nil, Fields: changedFields(old, updated), Keys: len(missing)}
		if change.Created || len(change.Fields) > 0 || change.Keys > 0 {
			if rest == nil { // growing by append would allocate five times as much
				rest = make([]ConsumerImport, 0, len(list)-i)
				changes = make([]ConsumerImportChange, 0, len(list)-i)
			}
			rest = append(rest, in)
			changes = append(changes, change)
		}
	}
	return rest, changes, faults
}

// PreviewImport returns an existing consumer as an import entry would leave it, which is unchanged if the entry is
// rejected.
func (s *State) PreviewImport(old *Consumer, in ConsumerImport) *Consumer {
	in.Existing = &ExistingKeys{Keep: in.Existing != nil && in.Existing.Keep} // only the real import records anything
	in.Keys = slices.DeleteFunc(slices.Clone(in.Keys), old.ownsKey)
	in.resolve(old)
	if _, err := in.resolveExpiries(old); err != nil {
		return old
	}

	updated, err := s.imported(old, old.Owner, &in, 0)
	if err != nil {
		return old
	}
	return updated
}

// resolve adapts the entry to the current consumer, which may be nil. It turns ClearLabels into deletions. It
// also drops a Suspension that changes nothing, so that the import works below feature level 7 too.
func (c *ConsumerImport) resolve(old *Consumer) {
	if suspended := old != nil && old.Suspended; suspended == (c.Suspension == SuspensionSet) {
		c.Suspension = SuspensionKept
	}

	cleared := c.ClearLabels
	c.ClearLabels = nil
	if old == nil || len(cleared) == 0 {
		return
	}

	c.Labels = slices.Clip(c.Labels)
	for _, l := range old.Labels {
		if cleared[l.Name] && !slices.ContainsFunc(c.Labels, func(set Label) bool { return set.Name == l.Name }) {
			c.Labels = append(c.Labels, Label{Name: l.Name})
		}
	}
	SortLabels(c.Labels)
	if len(c.Labels) > config.MaxLabels { // too many changes for one command, so send the result instead
		c.Labels = changedLabels(old.Labels, c.Labels)
		c.Keep = c.Keep &^ KeepLabels
	}
}

func changedFields(old, updated *Consumer) (fields []string) {
	if old == nil {
		old = &Consumer{}
	}

	if old.Name != updated.Name {
		fields = append(fields, "name")
	}
	if old.Plan != updated.Plan {
		fields = append(fields, "plan")
	}
	if updated.Suspended && !old.Suspended {
		fields = append(fields, "suspended")
	} else if old.Suspended && !updated.Suspended {
		fields = append(fields, "unsuspended")
	}

	shortened := func(k Key) bool {
		current := updated.FindKey(k.Digest)
		return current != nil && current.Expires() != k.Expires()
	}
	if slices.ContainsFunc(old.Keys, shortened) {
		fields = append(fields, "expires")
	}

	for _, l := range updated.Labels {
		if old.Label(l.Name) != l.Value {
			fields = append(fields, "label:"+l.Name)
		}
	}
	for _, l := range old.Labels {
		if updated.Label(l.Name) == "" {
			fields = append(fields, "label:"+l.Name)
		}
	}
	return fields
}

// owner returns a consumer of any API that owns the key, or nil.
func (cs *Callers) owner(key [sha256.Size]byte) *Consumer {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	return cs.keys.get(key)
}

func checkConsumerImports(list []ConsumerImport) error {
	if len(list) == 0 {
		return errors.New("the import has no consumers")
	}
	for i := range list {
		if err := list[i].check(); err != nil {
			return err
		}
		if i > 0 && list[i].ID <= list[i-1].ID {
			return errors.New("consumers are not sorted by ID")
		}
	}
	return nil
}

// appendConsumerImports appends the payload of OpConsumers:
//
//	n uint | n × ( id string | name string | plan string | more | [ suspension uint ] | k uint | k × 32 bytes | [ expiries ] )
//
// See appendMore for more. Here, the moreSuspended bit means that suspension is present.
func appendConsumerImports(b []byte, list []ConsumerImport) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for i := range list {
		in := &list[i]
		b = wire.AppendString(wire.AppendString(wire.AppendString(b, in.ID), in.Name), in.Plan)
		b = appendMore(b, in.Labels, "", in.Suspension != SuspensionKept, in.Keep, len(in.Expiries) > 0)
		if in.Suspension != SuspensionKept {
			b = wire.AppendUints(b, uint64(in.Suspension))
		}

		b = wire.AppendUints(b, uint64(len(in.Keys)))
		for _, k := range in.Keys {
			b = append(b, k[:]...)
		}
		if len(in.Expiries) > 0 {
			b = in.appendExpiries(b)
		}
	}
	return b
}

// maxConsumerImports limits the entries per command, each of which takes more than 4 bytes.
const maxConsumerImports = 6 << 20

func (d *decoder) consumerImports() []ConsumerImport {
	list := wire.List(d.Reader, "consumers", maxConsumerImports, d.consumerImport)
	if d.Err() == nil {
		if err := checkConsumerImports(list); err != nil {
			d.Fail("%v", err)
		}
	}
	return list
}

func (d *decoder) consumerImport() ConsumerImport {
	in := ConsumerImport{
		ID:   d.String("consumer", 1, MaxConsumerBytes),
		Name: d.String("name", 0, config.MaxNameBytes),
		Plan: d.interned("plan", 0, config.MaxPlanBytes),
	}

	var claim string
	var suspended, expiries bool
	in.Labels, claim, suspended, in.Keep, expiries = d.more()
	if claim != "" {
		d.Fail("an import cannot set a claim value")
	}
	if suspended {
		in.Suspension = Suspension(d.Uint("suspension", uint64(SuspensionSet), uint64(SuspensionLifted)))
	}

	in.Keys = wire.List(d.Reader, "keys", MaxConsumerKeys, d.digest)
	if expiries {
		in.Expiries = d.importExpiries(in.Keys)
	}
	return in
}
