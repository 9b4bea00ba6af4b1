package jwtauth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// Cache remembers tokens that were good, for all Verifiers of a process, so
// that a token which comes again is not verified again. Its methods may be
// called at the same time.
//
// It holds digests and a few claims, no tokens, and has a fixed number of places. A token that comes once
// takes the place of none that comes often: where a set is full, a newcomer has
// to come twice before it contends, and then it wears the least used one down
// before it takes that one's place (the admission of TinyLFU, Einziger et al.,
// ACM TOS 2017, with counters beside the entries).
type Cache struct {
	sets [1 << setBits]set
}

const (
	setBits = 11
	ways    = 8
	// CacheTokens is how many tokens a Cache holds.
	CacheTokens = ways << setBits
)

type set struct {
	mu      sync.Mutex
	entries [ways]entry
	// met are the last that have come once, next is where the next one goes.
	met  [ways]uint32
	next uint8
}

// entry is a token that is good at from and later, and before until, both in
// seconds of Unix time. The zero entry is good never.
type entry struct {
	digest        digest
	keyGeneration *keyGeneration
	token         *Token
	from, until   int64
	uses          uint8
}

// isFree tells whether nobody can ask for the entry any more.
func (e *entry) isFree(now int64) bool { return e.until <= now || e.keyGeneration.over.Load() }

// NewCache makes an empty Cache.
func NewCache() *Cache { return new(Cache) }

func (c *Cache) set(d *digest) *set {
	return &c.sets[binary.LittleEndian.Uint64(d[:])&(1<<setBits-1)]
}

// get is what is kept of a token that is known and good at a time, or nil.
func (c *Cache) get(d *digest, now int64) *Token {
	s := c.set(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.entries {
		e := &s.entries[i]
		if e.digest == *d {
			if e.uses < math.MaxUint8 {
				e.uses++
			}
			if e.from <= now && now < e.until {
				return e.token
			}
			return nil
		}
	}
	return nil
}

// add takes a token in, if there is room or it is worth more than another. uses of
// the entry are 0.
func (c *Cache) add(fresh entry, now int64) {
	s := c.set(&fresh.digest)
	s.mu.Lock()
	defer s.mu.Unlock()
	least := &s.entries[0]
	for i := range s.entries {
		e := &s.entries[i]
		if e.digest == fresh.digest {
			fresh.uses = e.uses
			*e = fresh
			return
		}
		if !least.isFree(now) && (e.isFree(now) || e.uses < least.uses) {
			least = e
		}
	}
	switch {
	case least.isFree(now):
		*least = fresh
	case !s.hasMet(&fresh.digest):
	case least.uses > 0:
		least.uses--
	default:
		fresh.uses = 1
		*least = fresh
	}
}

// hasMet reports whether a token has come before, not long ago, and remembers
// that it has.
func (s *set) hasMet(d *digest) bool {
	short := binary.LittleEndian.Uint32(d[8:])
	for _, m := range s.met {
		if m == short {
			return true
		}
	}
	s.met[s.next%ways] = short
	s.next++
	return false
}

// interval is from when until when claims that were found good are, in whole
// seconds of Unix time that are within: at its borders a token is verified again.
func (c *claims) interval(skew time.Duration) (from, until int64) {
	from = math.MinInt64
	if nbf, err := c.GetNotBefore(); err == nil && nbf != nil {
		from = nbf.Add(-skew).Unix() + 1
	}
	if exp, err := c.GetExpirationTime(); err == nil && exp != nil {
		until = exp.Add(skew).Unix()
	}
	return from, until
}

// keyGeneration is a time in which a Verifier has the same keys. When one of its providers has other
// keys, the next era begins, and the tokens of the last one are forgotten: the key of such a
// token may have been withdrawn.
type keyGeneration struct {
	// digester has a key of its own, so that no other era finds the tokens of this one. It is
	// nil if the process may not use it (FIPS 140 only); then nothing is remembered.
	digester cipher.AEAD
	// sets are the keys by provider; nil where there never were any.
	sets []*jwks.Set
	over atomic.Bool
}

func newKeyGeneration(providers []Provider) *keyGeneration {
	e := &keyGeneration{sets: make([]*jwks.Set, len(providers))}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails (Go 1.24)
	if block, err := aes.NewCipher(key); err == nil {
		e.digester, _ = cipher.NewGCM(block)
	}
	for i := range providers {
		e.sets[i] = providers[i].Keys.Current()
	}
	return e
}

// current is the era of the keys that the providers have now.
func (v *Verifier) current() *keyGeneration {
	for {
		now := v.keyGeneration.Load()
		if now.lasts(v.cfg.Providers) {
			return now
		}
		if v.keyGeneration.CompareAndSwap(now, newKeyGeneration(v.cfg.Providers)) {
			now.over.Store(true)
		}
	}
}

func (e *keyGeneration) lasts(providers []Provider) bool {
	for i := range providers {
		if providers[i].Keys.Current() != e.sets[i] {
			return false
		}
	}
	return true
}

// digest is of a token, and of the era in which it was found good.
//
// It is the tag of AES-GCM over the token. That takes a quarter of the time of SHA-256, which
// would be most of what a known token costs. Under a secret key the tag is a universal hash: two
// tokens have the same one with a probability below 2^-100, whoever chooses them. The nonce may
// repeat because nobody ever sees a tag.
type digest [16]byte

var noNonce [12]byte

// digest writes that of a token into d.
func (e *keyGeneration) digest(d *digest, token []byte) {
	e.digester.Seal(d[:0], noNonce[:], nil, token)
}
