package catalog

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// Size limits for consumers.
const (
	// MaxConsumerBytes limits a consumer ID. It is large enough for any email address.
	MaxConsumerBytes = 254
	// MaxConsumerKeys is the maximum number of API keys per consumer.
	MaxConsumerKeys   = 100
	maxKeyPrefixBytes = 32
	// MaxClaimValueBytes limits the length of Consumer.Claim.
	MaxClaimValueBytes = 256
)

// Errors returned by consumer commands.
var (
	// ErrNoConsumer means that the API has no consumer with that ID.
	ErrNoConsumer = errors.New("no such consumer")
	// ErrNoKey means that the consumer has no key with that prefix.
	ErrNoKey = errors.New("no such key")
	// ErrKeyTaken means that the key already has an owner (in any API, as of feature level 6), or that the
	// consumer already has a key with the same prefix.
	ErrKeyTaken = errclass.Conflict.New("the key is already in use")
	// ErrManyKeys means that the consumer would exceed MaxConsumerKeys.
	ErrManyKeys = errclass.Conflict.New("a consumer can have at most 100 keys")
	// ErrClaimTaken means that another consumer of the product has the same Consumer.Claim.
	ErrClaimTaken = errclass.Conflict.New("another consumer of the product already has this claim value")
	// ErrManyLabels means that the consumer would exceed config.MaxLabels.
	ErrManyLabels = errclass.Conflict.New("a consumer can have at most 16 labels")
)

// Consumer is a client that uses API keys to access an API or a product. It is read-only.
type Consumer struct {
	// Owner is the key of the API or product. ID must pass ConsumerFault.
	Owner, ID string
	// Name is a display name of up to config.MaxNameRunes characters. Plan is optional and up to 64 bytes long.
	// It selects which value applies under limits that vary by plan.
	Name, Plan string
	// Keys are in creation order.
	Keys []Key
	// Labels are sorted by name, and names are unique.
	Labels []Label
	// Claim, if set, identifies the consumer in tokens. It is the value of the claim that Offer.Claim names.
	Claim string
	// Suspended causes the consumer's requests to be rejected.
	Suspended bool
	// expiring is true if any of the keys expires. Callers.replace sets it.
	expiring bool
	// Former is the API that the consumer was moved from, if any. That API's quotas still identify the consumer
	// by ID alone, and apply its plan. Moving stays true until Carry has transferred the consumer's usage to
	// the product.
	Former string
	Moving bool
	// ordinal is 2 or more if the consumer was created with the ID of one that had moved, and otherwise 0.
	ordinal uint32
}

// NameOfConsumerFault explains why a consumer name is invalid, or returns "" if it is valid.
func NameOfConsumerFault(name string) string {
	if utf8.RuneCountInString(name) > config.MaxNameRunes || !utf8.ValidString(name) {
		return fmt.Sprintf("must be at most %d characters", config.MaxNameRunes)
	}
	return ""
}

// PlanFault explains why a plan name is invalid, or returns "" if it is valid.
func PlanFault(plan string) string {
	if len(plan) > config.MaxPlanBytes || !utf8.ValidString(plan) {
		return fmt.Sprintf("must be at most %d bytes", config.MaxPlanBytes)
	}
	return ""
}

// DigestPrefix returns the prefix for an imported key. It is derived from the digest because the cluster never
// sees such a key, and because keys issued by other systems often start with the same characters.
func DigestPrefix(digest [sha256.Size]byte) string { return fmt.Sprintf("sha256-%x", digest[:4]) }

// consumers holds all consumers, sorted by owner and ID. The callers index is derived from them and from the live
// products, and is shared between clones of a State.
type consumers struct {
	byID    *btree.BTreeG[*Consumer]
	sweeps  *btree.BTreeG[sweep]
	callers *Callers
	journal journal
}

func newConsumers() consumers {
	options := btree.Options{NoLocks: true}
	return consumers{
		byID:    btree.NewBTreeGOptions(consumerLess, options),
		sweeps:  btree.NewBTreeGOptions(sweepLess, options),
		callers: newCallers(),
	}
}

func (cs *consumers) clone() consumers {
	return consumers{cs.byID.Copy(), cs.sweeps.Copy(), cs.callers, journal{cs.journal.count, slices.Clip(cs.journal.latest)}}
}

func consumerLess(a, b *Consumer) bool {
	if a.Owner != b.Owner {
		return a.Owner < b.Owner
	}
	return a.ID < b.ID
}

// ApplyConsumer executes a consumer command at the given cluster time, in milliseconds. If the unique argument
// is true, a key must be unique across all APIs. ApplyConsumer fails with ErrNotFound, ErrPrecondition or one of
// the consumer errors, in which case the state is unchanged.
func (s *State) ApplyConsumer(c ConsumerCommand, now int64, unique bool) error {
	entry, ok := s.entries.Get(c.Owner)
	if !ok {
		return ErrNotFound
	}

	c.Owner = entry.Key // share one string among all its consumers
	old := s.Consumer(c.Owner, c.ID)
	if c.Op == PutConsumer {
		return s.putConsumer(old, c)
	}
	if old == nil {
		return ErrNoConsumer
	}

	var err error
	updated := *old
	i := slices.IndexFunc(old.Keys, func(k Key) bool { return k.Prefix == c.Prefix })
	switch c.Op {
	case DeleteConsumer:
		s.replace(old, nil)
		return nil
	case AddKey:
		among := c.Owner
		if unique {
			among = ""
		}
		if i >= 0 || s.callers.hasKey(among, c.Digest) {
			return ErrKeyTaken
		}
		updated.Keys, err = withKey(old, &c, now)
	case PutKey:
		updated.Keys, err = withChangedKey(old, &c)
	case NoteKey:
		updated.Keys, err = withNotice(old.Keys, i, c.Notice)
	case DeleteKey:
		if i < 0 {
			return ErrNoKey
		}
		updated.Keys = slices.Delete(slices.Clone(old.Keys), i, i+1)
	}

	if err == nil {
		s.replace(old, &updated)
	}
	return err
}

// putConsumer executes a PutConsumer command. The old version of the consumer is nil if it is new.
func (s *State) putConsumer(old *Consumer, c ConsumerCommand) error {
	if c.MustBeNew && old != nil {
		return ErrPrecondition
	}

	c = c.Resolved(old)
	updated := &Consumer{
		Owner:     c.Owner,
		ID:        c.ID,
		Name:      c.Name,
		Plan:      c.Plan,
		Labels:    c.Labels,
		Claim:     c.Claim,
		Suspended: c.Suspended,
		ordinal:   c.ordinal,
	}
	if len(updated.Labels) > config.MaxLabels {
		return ErrManyLabels
	}
	if owner := s.callers.claimOwner(updated); owner != nil {
		return fmt.Errorf("%w: %q belongs to %q", ErrClaimTaken, updated.Claim, owner.ID)
	}

	if old != nil {
		updated.Keys = old.Keys
		updated.Former = old.Former
		updated.Moving = old.Moving
		updated.ordinal = old.ordinal
	}
	s.replace(old, updated)
	return nil
}

// replace swaps a consumer for another with the same owner and ID. Either may be nil.
func (cs *consumers) replace(old, updated *Consumer) {
	if updated != nil {
		cs.byID.Set(updated)
	} else if old != nil {
		cs.byID.Delete(old)
	}
	cs.reindex(old, updated)
}

// removeAll removes all consumers of an owner.
func (cs *consumers) removeAll(owner string) {
	var all []*Consumer
	cs.scan(owner, "", func(c *Consumer) bool {
		all = append(all, c)
		return true
	})
	for _, c := range all {
		cs.replace(c, nil)
	}
}

// scan visits an owner's consumers in ID order, starting after the given ID.
func (cs *consumers) scan(owner, after string, visit func(*Consumer) bool) {
	cs.byID.Ascend(&Consumer{Owner: owner, ID: after}, func(c *Consumer) bool {
		if c.Owner != owner {
			return false
		}
		return c.ID == after || visit(c)
	})
}

// Callers returns the consumer index, which keeps reflecting later changes to the state.
func (s *State) Callers() *Callers { return s.callers }

// Consumer returns the owner's consumer with the given ID, or nil.
func (s *State) Consumer(owner, id string) *Consumer {
	c, _ := s.byID.Get(&Consumer{Owner: owner, ID: id})
	return c
}

// ConsumersFor returns the consumers with this ID that may call an API: the API's own, and the consumers of the live products
// that include it.
func (s *State) ConsumersFor(api, id string) (list []*Consumer) {
	if c := s.Consumer(api, id); c != nil {
		list = append(list, c)
	}
	s.entries.Scan(func(key string, e *Entry) bool {
		if offer := e.Deployed.Offer; offer != nil && offer.Includes(api) && s.Consumer(key, id) != nil {
			list = append(list, s.Consumer(key, id))
		}
		return true
	})
	return list
}

// EachConsumerOf visits an owner's consumers in ID order until visit returns false.
func (s *State) EachConsumerOf(owner string, visit func(*Consumer) bool) { s.scan(owner, "", visit) }

// Label is a name-value pair attached to a consumer, such as organisation=acme-inc.
type Label struct{ Name, Value string }

// Label returns the value of the named label, or "" if the consumer does not have it.
func (c *Consumer) Label(name string) string {
	for i := range c.Labels {
		if c.Labels[i].Name == name {
			return c.Labels[i].Value
		}
	}
	return ""
}

// checkLabels checks that the labels are valid and sorted. If the removes argument is true, it allows empty
// values, which delete a label.
func checkLabels(list []Label, removes bool) error {
	if len(list) > config.MaxLabels {
		return fmt.Errorf("%d labels, but the limit is %d", len(list), config.MaxLabels)
	}

	for i, l := range list {
		fault := config.LabelFault(l.Name)
		if fault == "" && !(removes && l.Value == "") {
			fault = config.LabelValueFault(l.Value)
		}
		if fault != "" {
			return errors.New(fault)
		}
		if i > 0 && l.Name <= list[i-1].Name {
			return errors.New("labels are not sorted by name")
		}
	}
	return nil
}

// SortLabels sorts labels by name, as ConsumerCommand requires.
func SortLabels(list []Label) {
	slices.SortFunc(list, func(a, b Label) int { return strings.Compare(a.Name, b.Name) })
}

// changedLabels returns the old labels with the changes applied. A change with an empty value deletes the
// label.
func changedLabels(old, changes []Label) (list []Label) {
	if len(changes) == 0 {
		return old
	}

	list = slices.Clone(old)
	for _, l := range changes {
		i, has := slices.BinarySearchFunc(list, l.Name, func(l Label, name string) int { return strings.Compare(l.Name, name) })
		switch {
		case has && l.Value == "":
			list = slices.Delete(list, i, i+1)
		case has:
			list[i] = l
		case l.Value != "":
			list = slices.Insert(list, i, l)
		}
	}
	return list
}

func appendLabels(b []byte, list []Label) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, l := range list {
		b = wire.AppendString(wire.AppendString(b, l.Name), l.Value)
	}
	return b
}

func (d *decoder) labels() []Label {
	return wire.List(d.Reader, "labels", config.MaxLabels, func() Label {
		return Label{d.interned("label", 1, config.MaxLabelNameBytes), d.String("label's value", 0, config.MaxLabelValueBytes)}
	})
}

// ConsumerSearch filters an API's consumers. The zero value matches all of them.
type ConsumerSearch struct {
	// After skips consumers up to and including this ID.
	After string
	// Text is a case-insensitive substring of the ID, the name, a label value, or a key's prefix or name.
	Text string
	// Plan must match exactly.
	Plan string
	// Label is a label that the consumer must have. An empty value matches any value.
	Label Label
	// Suspended restricts the search to suspended consumers.
	Suspended bool
}

// FindConsumers returns up to n matching consumers, sorted by ID. If fewer than n match, it scans all of the
// API's consumers.
func (s *State) FindConsumers(owner string, search ConsumerSearch, n int) (list []*Consumer) {
	text := strings.ToLower(search.Text)
	s.scan(owner, search.After, func(c *Consumer) bool {
		if search.selects(c, text) {
			list = append(list, c)
		}
		return len(list) < n
	})
	return list
}

func (s *ConsumerSearch) selects(c *Consumer, text string) bool {
	if (s.Plan != "" && c.Plan != s.Plan) || (s.Suspended && !c.Suspended) {
		return false
	}
	if s.Label.Name != "" {
		value := c.Label(s.Label.Name)
		differs := s.Label.Value != "" && value != s.Label.Value
		if value == "" || differs {
			return false
		}
	}

	if text == "" || contains(c.ID, text) || contains(c.Name, text) {
		return true
	}
	for _, l := range c.Labels {
		if contains(l.Value, text) {
			return true
		}
	}
	for i := range c.Keys {
		if contains(c.Keys[i].Prefix, text) || contains(c.Keys[i].Name(), text) {
			return true
		}
	}
	return false
}

// contains reports whether s contains text, ignoring case. The text must be lowercase.
func contains(s, text string) bool {
	return len(s) > 0 && strings.Contains(strings.ToLower(s), text)
}

// ErrNotOffered means that consumers cannot be moved, because the source is not an API or the target is not a
// live product that includes it.
var ErrNotOffered = errclass.Conflict.New("consumers can only move from an API to a live product that includes the API")

// MovedError rejects a move because the product already has a consumer with the same ID or claim.
type MovedError struct{ ID string }

// Error implements error.
func (e *MovedError) Error() string {
	return fmt.Sprintf("the product already has a consumer %q, or one with the same claimValue: rename or delete one of them",
		e.ID)
}

// Class implements errclass.Error.
func (e *MovedError) Class() errclass.Class { return errclass.Conflict }

// Move returns a command that moves an API's consumers to a product without interrupting their keys. It must be
// followed by Carry once all nodes have applied it.
func Move(api, product string) Command { return Command{Op: OpMove, Key: api, To: product} }

// Carry returns a command that transfers the moved consumers' quota usage from the API to the product.
func Carry(api, product string) Command { return Command{Op: OpCarry, Key: api, To: product} }

// move atomically moves all of an API's consumers to a product.
func (s *State) move(api *Entry, to string) error {
	product, ok := s.Entry(to)
	if !ok {
		return ErrNotFound
	}
	if api.Draft.Offer != nil || product.Deployed.Offer == nil || !product.Deployed.Offer.Includes(api.Key) {
		return ErrNotOffered
	}

	var all []*Consumer
	var err error
	s.scan(api.Key, "", func(c *Consumer) bool {
		updated := *c
		updated.Owner = product.Key
		updated.Former = api.Key
		updated.Moving = true
		if s.Consumer(product.Key, c.ID) != nil || s.callers.claimOwner(&updated) != nil {
			err = &MovedError{c.ID}
		}
		all = append(all, &updated)
		return err == nil
	})
	if err != nil {
		return err
	}

	for _, updated := range all {
		old := s.Consumer(api.Key, updated.ID)
		s.byID.Delete(old)
		s.byID.Set(updated)
		s.reindex(old, updated) // in one step, so that the key stays valid throughout
	}
	return nil
}

// carry completes a move and returns the moved consumers and their keys for quota.State.Carry.
func (s *State) carry(api, product string) (list, keys []quota.Carried) {
	var all []*Consumer
	s.scan(product, "", func(c *Consumer) bool {
		if c.Moving && c.Former == api {
			all = append(all, c)
		}
		return true
	})

	for _, old := range all {
		updated := *old
		updated.Moving = false
		s.replace(old, &updated)

		list = append(list, quota.Carried{From: old.CounterName(api), To: old.ID, Plan: old.Plan})
		for i := range old.Keys {
			if id := old.Keys[i].CounterID(); old.KeyByCounter(id) == &old.Keys[i] { // once per counter
				keys = append(keys, quota.Carried{From: id, To: id, Plan: old.Plan})
			}
		}
	}
	return list, keys
}

// Moving reports whether consumers that moved from the API to the product are still waiting for Carry.
func (s *State) Moving(api, product string) (found bool) {
	s.scan(product, "", func(c *Consumer) bool {
		found = c.Moving && c.Former == api
		return !found
	})
	return found
}

// appendFormer appends c.Former as a string. Unless that is empty, it then appends c.Moving as a byte.
func appendFormer(b []byte, c *Consumer) []byte {
	b = wire.AppendString(b, c.Former)
	if c.Former == "" {
		return b
	}
	if c.Moving {
		return append(b, 1)
	}
	return append(b, 0)
}

func (d *decoder) former(c *Consumer) {
	c.Former = d.interned("former domain", 0, config.MaxKeyBytes)
	if c.Former != "" {
		c.Moving = d.Uint("moving", 0, 1) == 1
	}
}
