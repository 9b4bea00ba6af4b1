package catalog

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/config"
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
