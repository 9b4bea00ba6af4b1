package store

import (
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Counters and usage records identify callers only by digest, so finding a caller's name means hashing the consumers. Each
// node does that once for a limit, when it first needs a name, and from then on hashes only the consumers that change.

const (
	// maxIndexed limits the digests in all indexes, which take about 35 bytes each. Beyond it, further limits are scanned.
	maxIndexed = 4_000_000
	// indexLifetime is how long an unused index keeps others from taking its place.
	indexLifetime = 10 * time.Minute
	// maxRecentCallers limits the cache that spares the limits without an index from repeated scans.
	maxRecentCallers = 50_000
)

// keying is how a limit of an API or product computes its callers' digests.
type keying struct {
	owner string
	by    quota.By
	seed  quota.Seed
}

// eachDigest visits the values by which the limit counts a consumer's requests, and their digests.
func (k *keying) eachDigest(c *catalog.Consumer, visit func(quota.Digest, string)) {
	hash := func(value string) { visit(quota.DigestOf(k.seed, []byte(value)), value) }

	switch label, byLabel := k.by.Label(); {
	case byLabel:
		hash(c.Label(label))
	case k.by == quota.ByKey:
		for i := range c.Keys {
			hash(c.Keys[i].CounterID())
		}
	default:
		hash(c.CounterName(k.owner))
	}
}

// knownCaller is the value behind a digest, and a consumer that has or had that value.
type knownCaller struct {
	value    string
	consumer *catalog.Consumer
}

// isCurrent reports whether a caller's consumer still exists, rather than only a later one with the same ID.
func (k *keying) isCurrent(known knownCaller, all *catalog.State) bool {
	if known.consumer == nil {
		return false
	}

	switch c := all.Consumer(known.consumer.Owner, known.consumer.ID); {
	case c == nil:
		return false
	case k.by == quota.ByKey:
		return c.KeyByCounter(known.value) != nil
	case k.by == quota.ByConsumer:
		return c.CounterName(k.owner) == known.value
	}
	return true
}

// callerIndex maps the first half of one limit's digests to consumers.
type callerIndex struct {
	consumers map[uint64]*catalog.Consumer
	// sellers and version say which consumers have been hashed.
	sellers []string
	version catalog.Version
	// built is the initial size. Deleted consumers stay in an index until it has doubled and is rebuilt.
	built int
	used  time.Time
}

func halfOf(d quota.Digest) uint64 { return binary.LittleEndian.Uint64(d[:]) }

func (x *callerIndex) add(k *keying, c *catalog.Consumer) {
	k.eachDigest(c, func(d quota.Digest, _ string) { x.consumers[halfOf(d)] = c })
}

// update hashes the consumers that have changed. It returns false if the index must be rebuilt instead.
func (x *callerIndex) update(k *keying, all *catalog.State, sellers []string) bool {
	changed, ok := all.ChangedSince(x.version)
	if !ok || !slices.Equal(sellers, x.sellers) || len(x.consumers) > 2*x.built+maxRecentCallers {
		return false
	}

	for _, c := range changed {
		if slices.Contains(sellers, c.Owner) {
			x.add(k, c)
		}
	}
	x.version = all.Version()
	return true
}

// callerNames holds a node's indexes.
type callerNames struct {
	// mu must be acquired before the machine's lock.
	mu      sync.Mutex
	indexes map[keying]*callerIndex
	recent  map[quota.Digest]knownCaller
}

// findCallers looks up some digests of a limit for which HasNamedCallers is true. It doesn't block updates.
func (s *Store) findCallers(k keying, digests ...quota.Digest) map[quota.Digest]knownCaller {
	n := &s.names
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.recent == nil || len(n.recent) >= maxRecentCallers {
		n.recent = map[quota.Digest]knownCaller{}
	}

	all := s.machine.catalog()
	found := make(map[quota.Digest]knownCaller, len(digests))
	wanted := map[quota.Digest]bool{}
	for _, d := range digests {
		if known, ok := n.recent[d]; ok {
			found[d] = known // a digest always has the same value, but its consumer may have moved
		}
		if !k.isCurrent(found[d], all) {
			wanted[d] = true
		}
	}
	if len(wanted) == 0 {
		return found
	}

	match := func(c *catalog.Consumer) bool {
		k.eachDigest(c, func(d quota.Digest, value string) {
			if wanted[d] {
				delete(wanted, d)
				found[d] = knownCaller{value, c}
				n.recent[d] = found[d]
			}
		})
		return len(wanted) > 0
	}

	sellers := sellersOf(all, k.owner)
	index := n.index(&k, all, sellers)
	if index == nil {
		for _, seller := range sellers {
			all.EachConsumerOf(seller, match)
		}
		return found
	}

	for d := range wanted {
		if c := index.consumers[halfOf(d)]; c != nil {
			match(c)
		}
	}
	return found
}

// index returns a limit's up-to-date index, or nil if there is no room for it.
func (n *callerNames) index(k *keying, all *catalog.State, sellers []string) *callerIndex {
	maps.DeleteFunc(n.indexes, func(_ keying, x *callerIndex) bool { // frees the consumers of a deleted product, for example
		_, canUpdate := all.ChangedSince(x.version)
		return !canUpdate
	})
	if x := n.indexes[*k]; x != nil && x.update(k, all, sellers) {
		x.used = time.Now()
		return x
	}

	delete(n.indexes, *k)
	if n.indexed() >= maxIndexed {
		maps.DeleteFunc(n.indexes, func(_ keying, x *callerIndex) bool { return time.Since(x.used) > indexLifetime })
	}
	if n.indexed() >= maxIndexed {
		return nil
	}

	x := &callerIndex{consumers: map[uint64]*catalog.Consumer{}, sellers: sellers, version: all.Version(), used: time.Now()}
	for _, seller := range sellers {
		all.EachConsumerOf(seller, func(c *catalog.Consumer) bool {
			x.add(k, c)
			return true
		})
	}
	x.built = len(x.consumers)

	if n.indexes == nil {
		n.indexes = map[keying]*callerIndex{}
	}
	n.indexes[*k] = x
	return x
}

// indexed returns the size of all indexes, in digests.
func (n *callerNames) indexed() (digests int) {
	const perIndex = 100
	for _, x := range n.indexes {
		digests += perIndex + len(x.consumers)
	}
	return digests
}

// sellersOf lists an API or product, followed by the products that include it.
func sellersOf(all *catalog.State, owner string) []string {
	sellers := []string{owner}
	for _, summary := range all.Summaries() {
		if summary.Offer != nil && summary.Offer.Includes(owner) {
			sellers = append(sellers, summary.Key)
		}
	}
	return sellers
}
