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

// Cache remembers verified tokens for all Verifiers in a process. It is safe for concurrent use.
//
// It has a fixed size, and stores digests and selected claims rather than tokens. A token that is seen once
// never evicts a frequently used one. When a cache set is full, a new token must be seen twice before it can
// compete for an entry. Each further miss then decrements the count of the least used entry, until that entry
// can be replaced. This is TinyLFU's admission policy (Einziger et al., ACM TOS 2017), with the counters stored
// in the entries.
type Cache struct {
	sets [1 << setBits]set
}

const (
	setBits = 11
	ways    = 8
	// CacheTokens is the capacity of a Cache.
	CacheTokens = ways << setBits
)

type set struct {
	mu      sync.Mutex
	entries [ways]entry
	// missed is a ring of recently missed tokens, and next is its write position.
	missed [ways]uint32
	next   uint8
}

// entry is a token that is valid in the interval [from, until), in Unix seconds. The zero entry is never valid.
type entry struct {
	digest        digest
	keyGeneration *keyGeneration
	token         *Token
	from, until   int64
	uses          uint8
}

// isFree reports whether the entry has expired or its keys have been replaced.
func (e *entry) isFree(now int64) bool { return e.until <= now || e.keyGeneration.replaced.Load() }

// NewCache returns an empty Cache.
func NewCache() *Cache { return new(Cache) }

func (c *Cache) set(d *digest) *set {
	return &c.sets[binary.LittleEndian.Uint64(d[:])&(1<<setBits-1)]
}

// get returns the cached token if it is valid at now, or nil.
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

// add caches a token, subject to the admission policy. fresh.uses must be 0.
func (c *Cache) add(fresh entry, now int64) {
	s := c.set(&fresh.digest)
	s.mu.Lock()
	defer s.mu.Unlock()

	victim := &s.entries[0]
	for i := range s.entries {
		e := &s.entries[i]
		if e.digest == fresh.digest {
			fresh.uses = e.uses
			*e = fresh
			return
		}
		if !victim.isFree(now) && (e.isFree(now) || e.uses < victim.uses) {
			victim = e
		}
	}

	switch {
	case victim.isFree(now):
		*victim = fresh
	case !s.noteMiss(&fresh.digest): // a token that is seen once evicts nothing
	case victim.uses > 0:
		victim.uses--
	default:
		fresh.uses = 1
		*victim = fresh
	}
}

// noteMiss reports whether a token was seen recently, and records it.
func (s *set) noteMiss(d *digest) bool {
	short := binary.LittleEndian.Uint32(d[8:])
	for _, m := range s.missed {
		if m == short {
			return true
		}
	}

	s.missed[s.next%ways] = short
	s.next++
	return false
}

// interval returns the validity period of verified claims in Unix seconds. It rounds inwards, so that a token
// is verified again near either boundary.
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

// keyGeneration is a period during which a Verifier's keys don't change. When any provider's keys change, a new
// generation starts and cached tokens are forgotten, because their key may have been revoked.
type keyGeneration struct {
	// digester has a random key, so that one generation cannot find another's cached tokens. It is nil in FIPS
	// 140-only mode, which disables caching.
	digester cipher.AEAD
	// sets holds each provider's keys, or nil if they have never been available.
	sets     []*jwks.Set
	replaced atomic.Bool
}

func newKeyGeneration(providers []Provider) *keyGeneration {
	g := &keyGeneration{sets: make([]*jwks.Set, len(providers))}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails (Go 1.24)
	if block, err := aes.NewCipher(key); err == nil {
		g.digester, _ = cipher.NewGCM(block)
	}

	for i := range providers {
		g.sets[i] = providers[i].Keys.Current()
	}
	return g
}

// current returns the generation for the providers' current keys.
func (v *Verifier) current() *keyGeneration {
	for {
		generation := v.keyGeneration.Load()
		if generation.isCurrent(v.cfg.Providers) {
			return generation
		}
		if v.keyGeneration.CompareAndSwap(generation, newKeyGeneration(v.cfg.Providers)) {
			generation.replaced.Store(true)
		}
	}
}

func (g *keyGeneration) isCurrent(providers []Provider) bool {
	for i := range providers {
		if providers[i].Keys.Current() != g.sets[i] {
			return false
		}
	}
	return true
}

// digest identifies a token within a key generation.
//
// It is the token's AES-GCM tag. Computing the tag is four times faster than SHA-256, which would dominate the
// cost of a cache hit. With a secret key the tag is a universal hash, so even tokens chosen by an attacker
// collide with a probability below 2^-100. Reusing the nonce is safe because tags are never revealed.
type digest [16]byte

var noNonce [12]byte

// digest writes a token's digest to d.
func (g *keyGeneration) digest(d *digest, token []byte) {
	g.digester.Seal(d[:0], noNonce[:], nil, token)
}
