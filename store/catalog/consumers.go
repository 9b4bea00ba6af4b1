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
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// Bounds of consumers.
const (
	// MaxConsumerBytes bounds a consumer's ID: e-mail addresses are no longer.
	MaxConsumerBytes = 254
	// MaxConsumerKeys bounds the keys of a consumer.
	MaxConsumerKeys = 100
	// maxKeyPrefixBytes bounds the part of a key that names it.
	maxKeyPrefixBytes = 32
	// MaxClaimValueBytes bounds Consumer.Claim.
	MaxClaimValueBytes = 256
)

// The errors of commands on consumers.
var (
	// ErrNoConsumer: the domain has no consumer of that ID.
	ErrNoConsumer = errors.New("no such consumer")
	// ErrNoKey: the consumer has no key of that prefix.
	ErrNoKey = errors.New("no such key")
	// ErrKeyTaken: a consumer has this key, of any domain since rules 6, or the consumer has
	// one of that prefix.
	ErrKeyTaken = errors.New("the key is taken")
	// ErrManyKeys: the consumer has as many keys as it may.
	ErrManyKeys = errors.New("a consumer has at most 100 keys")
	// ErrClaimTaken: another consumer of the product has this Consumer.Claim.
	ErrClaimTaken = errors.New("another consumer of the product has this value of the claim")
	// ErrManyLabels: the consumer would have more labels than it may.
	ErrManyLabels = errors.New("a consumer has at most 16 labels")
)

// Consumer is who calls a domain, or the domains of a product, with an API key. It is read-only.
type Consumer struct {
	// Domain is the key of the domain or of the product. ID is as ConsumerFault wants it.
	Domain, ID string
	// Name is for people, up to MaxNameRunes. Plan chooses the maxima of conditions that
	// have plans, up to 64 bytes; empty: none.
	Name, Plan string
	// Keys are in the order in which they were made.
	Keys []Key
	// Labels are sorted by name. Two have different names.
	Labels []Label
	// Claim is the value that Offer.Claim has in the consumer's tokens; empty: it has none.
	Claim string
	// Suspended refuses the consumer's calls.
	Suspended bool
	// Former is the domain from which the consumer has moved to a product; it may be empty. The quotas
	// of that domain continue to know the consumer by the ID alone, and its plan. Moving is true until
	// what the consumer has used of them counts on the product (Carry).
	Former string
	Moving bool
}

// Key is an API key. The key itself is known to its consumer alone.
type Key struct {
	// Prefix is how it begins, or its DigestPrefix, and names it among the consumer's.
	Prefix string
	Digest [sha256.Size]byte
	// Created is the cluster time at which it was made, in ms.
	Created int64
}

// NameOfConsumerFault says what is wrong with a consumer's name; empty: nothing.
func NameOfConsumerFault(name string) string {
	if utf8.RuneCountInString(name) > config.MaxNameRunes || !utf8.ValidString(name) {
		return fmt.Sprintf("must be up to %d characters", config.MaxNameRunes)
	}
	return ""
}

// PlanFault says what is wrong with a consumer's plan; empty: nothing.
func PlanFault(plan string) string {
	if len(plan) > config.MaxPlanBytes || !utf8.ValidString(plan) {
		return fmt.Sprintf("must be up to %d bytes", config.MaxPlanBytes)
	}
	return ""
}

// DigestPrefix names a key that clients had before the cluster knew it. The cluster never sees such
// a key, and keys of other makers often begin alike.
func DigestPrefix(digest [sha256.Size]byte) string { return fmt.Sprintf("sha256-%x", digest[:4]) }

// consumers are those of all domains, by domain and ID. callers follows from them and from the live
// products; copies of a state share it.
type consumers struct {
	byID    *btree.BTreeG[*Consumer]
	callers *Callers
}

func newConsumers() consumers {
	return consumers{btree.NewBTreeGOptions(beforeConsumer, btree.Options{NoLocks: true}), newCallers()}
}

func beforeConsumer(a, b *Consumer) bool {
	if a.Domain != b.Domain {
		return a.Domain < b.Domain
	}
	return a.ID < b.ID
}

// ApplyConsumer makes one change of a domain's consumers at a cluster time, in ms. unique has the
// whole cluster know a key only once. ErrNotFound and the errors of commands on consumers are its
// errors; the state is then as it was.
func (s *State) ApplyConsumer(c ConsumerCommand, now int64, unique bool) error {
	of, ok := s.domains.Get(c.Domain)
	if !ok {
		return ErrNotFound
	}
	c.Domain = of.Key // one text for all its consumers
	old := s.Consumer(c.Domain, c.ID)
	if c.Op == PutConsumer {
		c = c.Whole(old)
		made := &Consumer{Domain: c.Domain, ID: c.ID, Name: c.Name, Plan: c.Plan, Labels: c.Labels, Claim: c.Claim, Suspended: c.Suspended}
		if len(made.Labels) > config.MaxLabels {
			return ErrManyLabels
		}
		if owner := s.callers.claimOwner(made); owner != nil {
			return fmt.Errorf("%w: %q belongs to %q", ErrClaimTaken, made.Claim, owner.ID)
		}
		if old != nil {
			made.Keys, made.Former, made.Moving = old.Keys, old.Former, old.Moving
		}
		s.replace(old, made)
		return nil
	}
	if old == nil {
		return ErrNoConsumer
	}
	made := *old
	i := slices.IndexFunc(old.Keys, func(k Key) bool { return k.Prefix == c.Prefix })
	switch c.Op {
	case DeleteConsumer:
		s.replace(old, nil)
		return nil
	case AddKey:
		among := c.Domain
		if unique {
			among = ""
		}
		if i >= 0 || s.callers.hasKey(among, c.Digest) {
			return ErrKeyTaken
		}
		if len(old.Keys) >= MaxConsumerKeys {
			return ErrManyKeys
		}
		made.Keys = append(slices.Clone(old.Keys), Key{c.Prefix, c.Digest, now})
	case DeleteKey:
		if i < 0 {
			return ErrNoKey
		}
		made.Keys = slices.Delete(slices.Clone(old.Keys), i, i+1)
	}
	s.replace(old, &made)
	return nil
}

// replace puts a consumer in the place of another of the same domain and ID; either may be nil.
func (cs *consumers) replace(old, made *Consumer) {
	if made != nil {
		cs.byID.Set(made)
	} else if old != nil {
		cs.byID.Delete(old)
	}
	cs.callers.replace(old, made)
}

// removeAll removes the consumers of a domain.
func (cs *consumers) removeAll(domain string) {
	var all []*Consumer
	cs.scan(domain, "", func(c *Consumer) bool {
		all = append(all, c)
		return true
	})
	for _, c := range all {
		cs.replace(c, nil)
	}
}

// scan visits the consumers of a domain behind an ID, sorted by ID.
func (cs *consumers) scan(domain, after string, visit func(*Consumer) bool) {
	cs.byID.Ascend(&Consumer{Domain: domain, ID: after}, func(c *Consumer) bool {
		if c.Domain != domain {
			return false
		}
		return c.ID == after || visit(c)
	})
}

// Callers finds consumers by their keys. It goes on to follow the state.
func (s *State) Callers() *Callers { return s.callers }

// Consumer is a domain's consumer of an ID; nil if there is none.
func (s *State) Consumer(domain, id string) *Consumer {
	c, _ := s.byID.Get(&Consumer{Domain: domain, ID: id})
	return c
}

// KeysMissingIn visits the keys that another state does not have for the same domain.
func (s *State) KeysMissingIn(other *State, visit func(*Consumer, Key)) {
	s.byID.Scan(func(c *Consumer) bool {
		for _, k := range c.Keys {
			if !other.callers.hasKey(c.Domain, k.Digest) {
				visit(c, k)
			}
		}
		return true
	})
}

// EachConsumerOf visits the consumers of a domain, sorted by ID, until visit returns false.
func (s *State) EachConsumerOf(domain string, visit func(*Consumer) bool) { s.scan(domain, "", visit) }

// Label says something about a consumer, such as organisation=acme-inc.
type Label struct{ Name, Value string }

// Label is the value of a label; empty if the consumer does not have it.
func (c *Consumer) Label(name string) string {
	for i := range c.Labels {
		if c.Labels[i].Name == name {
			return c.Labels[i].Value
		}
	}
	return ""
}

// checkLabels checks labels that rise. removes: one without a value takes a label away.
func checkLabels(list []Label, removes bool) error {
	if len(list) > config.MaxLabels {
		return fmt.Errorf("%d labels, at most %d are allowed", len(list), config.MaxLabels)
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
			return errors.New("labels are not in the order of their names")
		}
	}
	return nil
}

// SortLabels brings labels into the order that a ConsumerCommand needs.
func SortLabels(list []Label) {
	slices.SortFunc(list, func(a, b Label) int { return strings.Compare(a.Name, b.Name) })
}

// changedLabels are labels with others added. One without a value takes a label away.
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
		return Label{d.common("label", 1, config.MaxLabelNameBytes), d.String("label's value", 0, config.MaxLabelValueBytes)}
	})
}

// ConsumerSearch selects consumers of a domain. The zero value selects all.
type ConsumerSearch struct {
	// After leaves out the consumers up to this ID.
	After string
	// Text is a part of the ID, of the name, of the value of a label, or of the prefix of a key. Upper and lower
	// case are equal.
	Text string
	// Plan is the whole plan.
	Plan string
	// Label is a label of the consumer. An empty value stands for all values.
	Label Label
	// Suspended selects those that are suspended.
	Suspended bool
}

// FindConsumers lists up to n selected consumers of a domain, sorted by ID. If there are fewer than n, it reads all
// consumers of the domain.
func (s *State) FindConsumers(domain string, by ConsumerSearch, n int) (list []*Consumer) {
	text := strings.ToLower(by.Text)
	s.scan(domain, by.After, func(c *Consumer) bool {
		if by.selects(c, text) {
			list = append(list, c)
		}
		return len(list) < n
	})
	return list
}

func (by *ConsumerSearch) selects(c *Consumer, text string) bool {
	if by.Plan != "" && c.Plan != by.Plan || by.Suspended && !c.Suspended {
		return false
	}
	if by.Label.Name != "" {
		if value := c.Label(by.Label.Name); value == "" || by.Label.Value != "" && value != by.Label.Value {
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
		if contains(c.Keys[i].Prefix, text) {
			return true
		}
	}
	return false
}

// contains reports whether s contains text in any letter case. text must be in lower case.
func contains(s, text string) bool {
	return len(s) > 0 && strings.Contains(strings.ToLower(s), text)
}

// ErrNotOffered means that consumers cannot move to a product: the domain is none, or the live product
// does not include it.
var ErrNotOffered = errors.New("consumers can only move from an API to a live product that includes the API")

// MovedError refuses a move because the product has a consumer of the same ID, or of the same claim.
type MovedError struct{ ID string }

// Error implements error.
func (e *MovedError) Error() string {
	return fmt.Sprintf("the product has a consumer %q already, or one with the same claimValue: rename or delete one of them", e.ID)
}

// Move is the command that makes the consumers of a domain those of a product. Their keys work all the
// time. Carry must follow when all nodes know that.
func Move(domain, product string) Command { return Command{Op: OpMove, Key: domain, To: product} }

// Carry is the command that has what moved consumers have used of the quotas of a domain count on those
// of the product.
func Carry(domain, product string) Command { return Command{Op: OpCarry, Key: domain, To: product} }

// move makes the consumers of a domain those of a product, all or none.
func (s *State) move(domain *Entry, to string) error {
	product, ok := s.Entry(to)
	if !ok {
		return ErrNotFound
	}
	if domain.Draft.Offer != nil || product.Deployed.Offer == nil || !product.Deployed.Offer.Takes(domain.Key) {
		return ErrNotOffered
	}
	var all []*Consumer
	var err error
	s.scan(domain.Key, "", func(c *Consumer) bool {
		made := *c
		made.Domain, made.Former, made.Moving = product.Key, domain.Key, true
		if s.Consumer(product.Key, c.ID) != nil || s.callers.claimOwner(&made) != nil {
			err = &MovedError{c.ID}
		}
		all = append(all, &made)
		return err == nil
	})
	if err != nil {
		return err
	}
	for _, made := range all {
		old := s.Consumer(domain.Key, made.ID)
		s.byID.Delete(old)
		s.byID.Set(made)
		s.callers.replace(old, made) // in one step, so that the key never is unknown
	}
	return nil
}

// carry ends the move of consumers, and returns them for quota.State.Carry.
func (s *State) carry(domain, product string) (list []quota.Carried) {
	var all []*Consumer
	s.scan(product, "", func(c *Consumer) bool {
		if c.Moving && c.Former == domain {
			all = append(all, c)
		}
		return true
	})
	for _, old := range all {
		made := *old
		made.Moving = false
		s.replace(old, &made)
		list = append(list, quota.Carried{From: old.ID, To: old.ID, Plan: old.Plan})
	}
	return list
}

// Moving reports whether Carry is still to come for consumers of a product.
func (s *State) Moving(domain, product string) (found bool) {
	s.scan(product, "", func(c *Consumer) bool {
		found = c.Moving && c.Former == domain
		return !found
	})
	return found
}

// appendFormer appends where a consumer comes from: former string, and, unless it is empty, moving byte.
func appendFormer(b []byte, c *Consumer) []byte {
	if b = wire.AppendString(b, c.Former); c.Former == "" {
		return b
	}
	if c.Moving {
		return append(b, 1)
	}
	return append(b, 0)
}

func (d *decoder) former(c *Consumer) {
	if c.Former = d.common("former domain", 0, config.MaxKeyBytes); c.Former != "" {
		c.Moving = d.Uint("moving", 0, 1) == 1
	}
}
