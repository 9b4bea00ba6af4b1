package catalog

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// Expiry is the Unix time, in seconds, from which an API key is rejected. Anything but Never requires feature
// level 7.
type Expiry int64

const (
	// Never is the Expiry of a key that doesn't expire.
	Never Expiry = 0
	// MaxExpiry is the last second that RFC 3339 can represent.
	MaxExpiry Expiry = 253402300799
)

// ExpiryAt rounds a time down to an Expiry, which is never Never.
func ExpiryAt(t time.Time) Expiry { return min(max(Expiry(t.Unix()), 1), MaxExpiry) }

// Before reports whether e comes before the other expiry. Never comes last.
func (e Expiry) Before(other Expiry) bool { return e != Never && (other == Never || e < other) }

// Passed reports whether a key with this expiry is rejected at the given time.
func (e Expiry) Passed(now time.Time) bool { return e != Never && int64(e) <= now.Unix() }

// String returns the time in RFC 3339 format, or "" for Never.
func (e Expiry) String() string {
	if e == Never {
		return ""
	}
	return time.Unix(int64(e), 0).UTC().Format(time.RFC3339)
}

func (e Expiry) check() error {
	if e < Never || e > MaxExpiry {
		return fmt.Errorf("the expiry %d is out of range", e)
	}
	return nil
}

func (d *decoder) expiry(earliest Expiry) Expiry {
	return Expiry(d.Uint("expiry", uint64(earliest), uint64(MaxExpiry)))
}

// Notice records how far the warning about a key's expiry has come. It is replicated, so that a new leader neither
// repeats nor forgets a warning. Its values are stored in the Raft log.
type Notice uint8

// The stages of a warning, in order.
const (
	NoticeNone Notice = iota
	// NoticePublished means that the nodes have published the event.
	NoticePublished
	// NoticeDelivered means that the event webhook has acknowledged it.
	NoticeDelivered

	noticeBits = 2
)

// NoticePeriod is how long before a key's expiry the warning is due.
const NoticePeriod = 14 * 24 * time.Hour

// Expires returns the key's expiry.
func (k *Key) Expires() Expiry { return Expiry(k.term >> noticeBits) }

// Notice returns the stage of the warning about the key's expiry.
func (k *Key) Notice() Notice { return Notice(k.term & (1<<noticeBits - 1)) }

func (k *Key) setTerm(e Expiry, n Notice) { k.term = uint64(e)<<noticeBits | uint64(n) }

// shorten moves the key's expiry to e, unless that would extend it. Only PutKey can extend an expiry.
func (k *Key) shorten(e Expiry) {
	if e.Before(k.Expires()) {
		k.setTerm(e, k.Notice())
	}
}

func expires(k Key) bool { return k.term != 0 }

func sameTerm(a, b Key) bool { return a.Digest == b.Digest && a.term == b.term }

// KeyExpiry returns the expiry of one of the consumer's keys. It doesn't touch the keys if none of them expires,
// which saves such requests a cache miss.
func (c *Consumer) KeyExpiry(digest [sha256.Size]byte) Expiry {
	if c.expiring {
		if k := c.FindKey(digest); k != nil {
			return k.Expires()
		}
	}
	return Never
}

// LastKey returns the key that stays valid the longest among those that the function accepts, or nil if there is none.
func (c *Consumer) LastKey(accepts func(*Key) bool) (last *Key) {
	for i := range c.Keys {
		if k := &c.Keys[i]; accepts(k) && (last == nil || !k.Expires().Before(last.Expires())) {
			last = k
		}
	}
	return last
}

// ErrNoticed rejects a NoteKey command that isn't the key's next stage, such as a repeated one.
var ErrNoticed = errors.New("the warning about this key is at another stage")

// withNotice returns the keys after a NoteKey command for the key at index i.
func withNotice(old []Key, i int, n Notice) ([]Key, error) {
	if i < 0 {
		return nil, ErrNoKey
	}
	if !expires(old[i]) || old[i].Notice()+1 != n {
		return nil, ErrNoticed
	}

	keys := slices.Clone(old)
	keys[i].setTerm(keys[i].Expires(), n)
	return keys, nil
}

// NeedsLevel7 reports whether the command concerns a key's expiry.
func (c *ConsumerCommand) NeedsLevel7() bool {
	return c.Expires != Never || c.OthersExpire != Never || c.Op == NoteKey
}

// ExpiringKey is a key that is about to expire, together with its owner.
type ExpiringKey struct {
	Owner, Consumer, Prefix string
	Expires                 Expiry
}

// ExpiringKeys returns up to n keys that expire within the NoticePeriod and whose warning is at the given stage. If
// it finds fewer, next is the earliest expiry among the remaining keys at that stage. It scans all consumers, which
// is cheaper than the memory for an index.
func (s *State) ExpiringKeys(stage Notice, now time.Time, n int) (due []ExpiringKey, next Expiry) {
	horizon := now.Add(NoticePeriod)
	s.byID.Scan(func(c *Consumer) bool {
		for i := 0; c.expiring && i < len(c.Keys) && len(due) < n; i++ {
			switch k := &c.Keys[i]; {
			case k.Notice() != stage || k.Expires().Passed(now):
			case k.Expires().Passed(horizon):
				due = append(due, ExpiringKey{c.Owner, c.ID, k.Prefix, k.Expires()})
			case k.Expires().Before(next):
				next = k.Expires()
			}
		}
		return len(due) < n
	})
	return due, next
}

// ExpiryVersion changes whenever ExpiringKeys may find a key that it didn't know of before.
type ExpiryVersion struct {
	index   *Callers // a restore replaces it
	changes uint64
}

// ExpiryVersion returns the current version.
func (cs *Callers) ExpiryVersion() ExpiryVersion { return ExpiryVersion{cs, cs.expiryChanges.Load()} }

// KeysOutliving visits each key that is valid in s at the given time, and that the other state lacks for the same API
// or lets expire earlier. The last argument of visit is the key in the other state if it is still valid there.
func (s *State) KeysOutliving(other *State, now time.Time, visit func(c *Consumer, k, counterpart *Key)) {
	s.byID.Scan(func(c *Consumer) bool {
		for i := range c.Keys {
			k := &c.Keys[i]
			switch counterpart := other.callers.keyIn(c.Owner, k.Digest); {
			case k.Expires().Passed(now):
			case counterpart == nil || counterpart.Expires().Passed(now):
				visit(c, k, nil)
			case counterpart.Expires().Before(k.Expires()):
				visit(c, k, counterpart)
			}
		}
		return true
	})
}

// keyIn returns the key with this digest if it belongs to a consumer of the API, or nil.
func (cs *Callers) keyIn(owner string, digest [sha256.Size]byte) *Key {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	if c := cs.keys.find(digest, owner); c != nil && c.Owner == owner {
		return c.FindKey(digest)
	}
	return nil
}

// KeyPolicy is an API's or product's keyLifetime at one moment.
type KeyPolicy struct {
	Lifetime config.KeyLifetime
	Now      time.Time
}

// lifetimeSlack is how far a requested expiry may exceed the lifetime and still be cut to fit instead of rejected.
// It allows for the clock of the client, or of the region that created the key.
const lifetimeSlack = 60

// Expiry returns the expiry of a new key for a consumer on the given plan, or an error if the requested one is too
// late. Never requests the default. A nil policy allows everything.
func (p *KeyPolicy) Expiry(plan string, asked Expiry) (Expiry, error) {
	if p == nil || p.Lifetime.For(plan) == 0 {
		return asked, nil
	}

	latest := ExpiryAt(p.Now) + Expiry(p.Lifetime.For(plan))
	if asked > latest+lifetimeSlack {
		return Never, fmt.Errorf("%v is later than keyLifetime allows: a new key of this consumer must expire by %v",
			asked, latest)
	}
	if asked.Before(latest) {
		return asked, nil
	}
	return latest, nil
}

// ImportExpiry sets the expiry of a key in an import, unless the key already expires earlier.
type ImportExpiry struct {
	// Digest identifies the key. Before PlanConsumerImport, the zero value stands for all of the consumer's keys.
	Digest  [sha256.Size]byte
	Expires Expiry
}

// SetsExpiry reports whether the command is an import that gives a key an expiry.
func (c *Command) SetsExpiry() bool {
	return slices.ContainsFunc(c.Consumers, func(in ConsumerImport) bool { return len(in.Expiries) > 0 })
}

// resolveExpiries applies the policy to the entry's new keys, and drops the expiries that change nothing. The
// current consumer may be nil. If it fails, it also returns the offending key.
func (c *ConsumerImport) resolveExpiries(old *Consumer) (key [sha256.Size]byte, err error) {
	asked := c.Expiries
	policy := c.Policy
	plan := c.Plan
	existing := cmp.Or(c.Existing, &ExistingKeys{})

	c.Expiries = nil
	c.Policy = nil
	c.Existing = nil

	find := func(digest [sha256.Size]byte) (_ Expiry, found bool) {
		if i := slices.IndexFunc(asked, func(e ImportExpiry) bool { return e.Digest == digest }); i >= 0 {
			return asked[i].Expires, true
		}
		return Never, false
	}

	if old != nil {
		if c.Keep&KeepPlan != 0 {
			plan = old.Plan
		}

		all, forAll := find([sha256.Size]byte{})
		for i := range old.Keys {
			k := &old.Keys[i]
			e, named := find(k.Digest)
			if !named {
				e = all
			}

			switch {
			case !named && !forAll, e == k.Expires():
			case k.Expires().Before(e):
				existing.Later.add(IgnoredExpiry{c.ID, k.Prefix, k.Expires(), e})
			case existing.Keep:
				existing.Earlier.add(IgnoredExpiry{c.ID, k.Prefix, k.Expires(), e})
			case all.Passed(time.UnixMilli(k.Created)): // an old file must not end newer keys
				return key, fmt.Errorf("the key %s… was created after this row's expiry, so the row may be out of date: clear the expiry, or delete the key",
					k.Prefix)
			default:
				c.Expiries = append(c.Expiries, ImportExpiry{k.Digest, e})
			}
		}
	}

	for _, digest := range c.Keys {
		requested, _ := find(digest)
		e, err := policy.Expiry(plan, requested)
		if err != nil {
			return digest, err
		}
		if e != Never {
			c.Expiries = append(c.Expiries, ImportExpiry{digest, e})
		}
	}
	return key, nil
}

// appendExpiries appends an import entry's expiries. A key is either 1 plus its index in Keys, or 0 and its digest.
//
//	n uint | n × ( key uint | [ 32 bytes ] | expiry uint )
func (c *ConsumerImport) appendExpiries(b []byte) []byte {
	b = wire.AppendUints(b, uint64(len(c.Expiries)))
	for _, e := range c.Expiries {
		i := slices.Index(c.Keys, e.Digest)
		b = wire.AppendUints(b, uint64(i+1))
		if i < 0 {
			b = append(b, e.Digest[:]...)
		}
		b = wire.AppendUints(b, uint64(e.Expires))
	}
	return b
}

// importExpiries decodes the output of appendExpiries.
func (d *decoder) importExpiries(keys [][sha256.Size]byte) []ImportExpiry {
	list := wire.List(d.Reader, "expiries", MaxConsumerKeys, func() (e ImportExpiry) {
		i := int(d.Uint("key", 0, uint64(len(keys)))) - 1
		if i < 0 {
			e.Digest = d.digest()
		} else {
			e.Digest = keys[i]
		}
		e.Expires = d.expiry(1)
		if slices.Index(keys, e.Digest) != i {
			d.Fail("non-canonical key of an expiry")
		}
		return e
	})

	if len(list) == 0 {
		d.Fail("no expiries")
	}
	return list
}

// appendTerms appends the expiry and the notice of each key, for a snapshot.
func appendTerms(b []byte, keys []Key) []byte {
	for i := range keys {
		b = wire.AppendUints(b, uint64(keys[i].Expires()), uint64(keys[i].Notice()))
	}
	return b
}

// terms decodes the output of appendTerms.
func (d *decoder) terms(keys []Key) {
	for i := range keys {
		keys[i].setTerm(d.expiry(Never), Notice(d.Uint("notice", 0, uint64(NoticeDelivered))))
	}
	if !slices.ContainsFunc(keys, expires) {
		d.Fail("no expiries")
	}
}
