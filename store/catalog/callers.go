package catalog

import (
	"crypto/sha256"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tollgate/tollgate/store/config"
)

// KeyAccess describes whether a consumer's API key or token grants access to an API.
type KeyAccess uint8

const (
	// KeyUnknown means that the key belongs neither to the API nor to a product.
	KeyUnknown KeyAccess = iota
	// KeyAllowed means that the key belongs to the API, or to a live product that includes it.
	KeyAllowed
	// KeyElsewhere means that the key belongs to a product that is not live or does not include the API.
	KeyElsewhere
	// KeyExpired means that the key would be allowed, but has expired. Callers has no clock, and never returns it.
	KeyExpired
	// KeyExcluded means that the key belongs to the API, which a live product with Offer.Exclusive includes.
	KeyExcluded
)

// Callers indexes consumers by API key and token claim. It is safe for concurrent use, because the data plane
// queries it on every request. The owning State updates it one consumer at a time, so that requests never wait
// long for the lock.
type Callers struct {
	mu        sync.RWMutex
	keys      owners[[sha256.Size]byte]
	claims    owners[string]
	offers    map[string]*indexedOffer // by product key
	exclusive exclusiveAPIs
	// expiryChanges counts the changes to the keys of consumers with expiring keys.
	expiryChanges atomic.Uint64
}

// indexedOffer is an Offer with its APIs indexed for fast lookup.
type indexedOffer struct {
	*config.Offer
	includes func(domain string) bool
}

func newCallers() *Callers {
	return &Callers{keys: newOwners[[sha256.Size]byte](), claims: newOwners[string](), offers: map[string]*indexedOffer{}}
}

// owners maps a key or claim to its consumers. It is optimized for the usual case of a single owner.
type owners[K comparable] struct {
	first map[K]*Consumer
	// more holds any additional owners. Consumers of different products may share a claim, and below feature
	// level 6 different APIs could share a key.
	more map[K][]*Consumer
	// overlay takes precedence over first. It lets a large import take effect at once, and is then merged bit by bit.
	overlay map[K]*Consumer
}

func newOwners[K comparable]() owners[K] {
	return owners[K]{first: map[K]*Consumer{}, more: map[K][]*Consumer{}}
}

// get returns the first owner, or nil.
func (o *owners[K]) get(k K) *Consumer {
	if o.overlay != nil {
		if c := o.overlay[k]; c != nil {
			return c
		}
	}
	return o.first[k]
}

// merge moves one entry out of the overlay, if it is there.
func (o *owners[K]) merge(k K) {
	if c := o.overlay[k]; c != nil {
		o.first[k] = c
		delete(o.overlay, k)
	}
}

func (o *owners[K]) add(k K, c *Consumer) {
	if o.get(k) != nil {
		o.more[k] = append(o.more[k], c)
	} else {
		o.first[k] = c
	}
}

func (o *owners[K]) remove(k K, c *Consumer) {
	o.merge(k)
	rest := o.more[k]
	if o.first[k] != c {
		rest = slices.DeleteFunc(rest, func(other *Consumer) bool { return other == c })
	} else if len(rest) > 0 {
		o.first[k] = rest[0]
		rest = slices.Delete(rest, 0, 1)
	} else {
		delete(o.first, k)
	}

	if len(rest) > 0 {
		o.more[k] = rest
	} else if o.more[k] != nil {
		delete(o.more, k)
	}
}

// find returns the owner that belongs to the given API. Failing that, it returns any other owner, or nil if
// there is none.
func (o *owners[K]) find(k K, owner string) *Consumer {
	first := o.get(k)
	if first == nil || first.Owner == owner || len(o.more) == 0 {
		return first
	}
	for _, c := range o.more[k] {
		if c.Owner == owner {
			return c
		}
	}
	return first
}

// replace atomically swaps one version of a consumer for another. Either may be nil.
func (cs *Callers) replace(old, updated *Consumer) {
	cs.mu.Lock()
	defer cs.mu.Unlock()

	if old != nil {
		for i := range old.Keys {
			cs.keys.remove(old.Keys[i].Digest, old)
		}
		if old.Claim != "" {
			cs.claims.remove(old.Claim, old)
		}
	}

	if updated != nil {
		updated.expiring = slices.ContainsFunc(updated.Keys, expires)
		if updated.expiring && (old == nil || !slices.EqualFunc(old.Keys, updated.Keys, sameTerm)) {
			cs.expiryChanges.Add(1)
		}
		for i := range updated.Keys {
			cs.keys.add(updated.Keys[i].Digest, updated)
		}
		if updated.Claim != "" {
			cs.claims.add(updated.Claim, updated)
		}
	}
}

// replaceClaim is like replace for only the claim, which both versions must share.
func (cs *Callers) replaceClaim(old, updated *Consumer) {
	if old.Claim == "" {
		return
	}

	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.claims.remove(old.Claim, old)
	cs.claims.add(old.Claim, updated)
}

// isShared reports whether a key has several owners.
func (cs *Callers) isShared(key [sha256.Size]byte) bool {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	return len(cs.keys.more[key]) > 0
}

// overlayKeys sets the only owner of many keys at once. It takes ownership of the map.
func (cs *Callers) overlayKeys(keys map[[sha256.Size]byte]*Consumer) {
	for cs.keys.overlay != nil {
		cs.MergeImported()
	}

	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.keys.overlay = keys
	cs.expiryChanges.Add(1)
}

// mergedAtOnce is the number of keys that MergeImported moves, which takes about a millisecond.
const mergedAtOnce = 2000

// MergeImported does a little of the work that StagedImport.Commit has put off. It never changes the result of a lookup.
// Only the goroutine that changes the State may call it.
func (cs *Callers) MergeImported() {
	if cs.keys.overlay == nil {
		return
	}

	cs.mu.Lock()
	defer cs.mu.Unlock()
	left := mergedAtOnce
	for key := range cs.keys.overlay {
		if left == 0 {
			return
		}
		cs.keys.merge(key)
		left--
	}
	cs.keys.overlay = nil
}

// offer sets a product's APIs.
func (cs *Callers) offer(product string, offer *config.Offer) {
	indexed := &indexedOffer{offer, offer.Index()}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.exclusive.replace(cs.offers[product], indexed)
	cs.offers[product] = indexed
}

// withdraw removes a product.
func (cs *Callers) withdraw(product string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.exclusive.replace(cs.offers[product], nil)
	delete(cs.offers, product)
}

// hasKey reports whether a consumer of the API owns the key. If owner is empty, it searches all APIs.
func (cs *Callers) hasKey(owner string, key [sha256.Size]byte) bool {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	c := cs.keys.find(key, owner)
	return c != nil && (owner == "" || c.Owner == owner)
}

// claimOwner returns another consumer of the same product that has c's claim, or nil.
func (cs *Callers) claimOwner(c *Consumer) *Consumer {
	if c.Claim == "" {
		return nil
	}
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	other := cs.claims.find(c.Claim, c.Owner)
	if other == nil || other.Owner != c.Owner || other.ID == c.ID {
		return nil
	}
	return other
}

// ByKey returns the consumer that owns the key with this digest, or nil if there is none. It also reports
// whether the key grants access to the API. A key created below feature level 6 may have several owners, in
// which case keyRank picks one so that all nodes agree.
func (cs *Callers) ByKey(api string, key [sha256.Size]byte) (*Consumer, KeyAccess) {
	cs.mu.RLock()
	defer cs.mu.RUnlock()

	best := cs.keys.get(key)
	if best == nil {
		return nil, KeyUnknown
	}

	rank := cs.rank(best, api)
	if rank != ownerOfAPI && len(cs.keys.more) > 0 {
		for _, c := range cs.keys.more[key] {
			r := cs.rank(c, api)
			if r < rank || (r == rank && consumerLess(c, best)) {
				best = c
				rank = r
			}
		}
	}

	switch rank {
	case ownerOfAPI:
		if cs.exclusive.has(api) {
			return best, KeyExcluded
		}
	case ownerOfOtherAPI:
		return nil, KeyUnknown
	case ownerInOtherProduct:
		return best, KeyElsewhere
	}
	return best, KeyAllowed
}

// keyRank orders the owners of a key by how closely they are related to an API. The lowest rank wins.
type keyRank uint8

const (
	ownerOfAPI          keyRank = iota
	ownerMovedFromAPI           // moved to a product that includes the API
	ownerInProduct              // the product includes the API
	ownerInOtherProduct         // the product excludes the API or is not live
	ownerOfOtherAPI
)

func (cs *Callers) rank(c *Consumer, api string) keyRank {
	if c.Owner == api {
		return ownerOfAPI
	}
	switch o := cs.offers[c.Owner]; {
	case o == nil:
		return ownerOfOtherAPI
	case !o.includes(api):
		return ownerInOtherProduct
	case c.Former == api:
		return ownerMovedFromAPI
	}
	return ownerInProduct
}

// ownsKey reports whether c, which may be nil, owns the key with this digest.
func (c *Consumer) ownsKey(digest [sha256.Size]byte) bool {
	return c.FindKey(digest) != nil
}

// ByClaim returns the consumer that a verified token identifies, given the token's issuer and the name and
// value of a claim. It also reports whether the token grants access to the API. If several matching products
// include the API, the one whose key sorts first wins.
func (cs *Callers) ByClaim(api, issuer, claim, value string) (found *Consumer, access KeyAccess) {
	cs.mu.RLock()
	defer cs.mu.RUnlock()

	consider := func(c *Consumer) {
		offer := cs.offers[c.Owner]
		if offer == nil || offer.Issuer != issuer || offer.Claim != claim {
			return
		}

		granted := KeyElsewhere
		if offer.includes(api) {
			granted = KeyAllowed
		}
		if found == nil || granted < access || (granted == access && c.Owner < found.Owner) {
			found = c
			access = granted
		}
	}

	c := cs.claims.first[value]
	if c == nil || value == "" {
		return nil, KeyUnknown
	}
	consider(c)
	for _, c := range cs.claims.more[value] {
		consider(c)
	}
	return found, access
}
