package admin

import (
	"container/list"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/store/config/reader"
)

// parseCacheTTL is how long a dry run's result stays cached.
const parseCacheTTL = time.Minute

// parseCacheBytes limits the memory of the cached specs. It is enough for one of the maximum size.
const parseCacheBytes = 64 << 20

// parseCache caches the specs parsed by recent dry runs. `apply` and the console import each spec right after its
// dry run, and parsing a large one twice costs seconds and hundreds of megabytes. It is safe for concurrent use.
type parseCache struct {
	mu    sync.Mutex
	bySum map[[sha256.Size]byte]*cachedSpec
	order list.List // of *cachedSpec, oldest first
	size  int64
}

// cachedSpec is a cached, parsed spec.
type cachedSpec struct {
	sum  [sha256.Size]byte
	size int64
	doc  *reader.Document
	// dependsOnDraft is set if doc includes secrets from the draft with this serial.
	dependsOnDraft bool
	serial         uint64

	position *list.Element
	expiry   *time.Timer
}

// put caches a spec, evicting the oldest ones if necessary.
func (c *parseCache) put(spec *cachedSpec) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.bySum == nil {
		c.bySum = map[[sha256.Size]byte]*cachedSpec{}
	}

	c.remove(spec.sum)
	c.bySum[spec.sum] = spec
	spec.position = c.order.PushBack(spec)
	spec.expiry = time.AfterFunc(parseCacheTTL, func() { c.take(spec.sum) })
	c.size += spec.size

	for c.size > parseCacheBytes {
		c.remove(c.order.Front().Value.(*cachedSpec).sum)
	}
}

// take removes and returns the spec with this digest, or nil.
func (c *parseCache) take(sum [sha256.Size]byte) *cachedSpec {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.remove(sum)
}

// remove is take for a caller that holds the lock.
func (c *parseCache) remove(sum [sha256.Size]byte) *cachedSpec {
	spec := c.bySum[sum]
	if spec != nil {
		spec.expiry.Stop()
		c.order.Remove(spec.position)
		delete(c.bySum, sum)
		c.size -= spec.size
	}
	return spec
}

// cacheKey returns the cache key: a digest of every input that affects parsing.
func (im *importAttempt) cacheKey(raw []byte) (sum [sha256.Size]byte) {
	h := sha256.New()
	q := im.r.query
	fmt.Fprintf(h, "%t %q %q %q %q %q\n",
		len(im.files) > 1, im.key, q["name"], q["scheme"], q.all("publicUrl"), q.all("endpointServer"))
	h.Write(raw)
	return [sha256.Size]byte(h.Sum(nil))
}

// cacheDocument caches the spec if this request is a dry run.
func (im *importAttempt) cacheDocument(sum [sha256.Size]byte, doc *reader.Document) {
	if im.r.query.is("dryRun") {
		im.s.parsed.put(&cachedSpec{
			sum:            sum,
			size:           memory.ToKeep(doc),
			doc:            doc,
			dependsOnDraft: im.dependsOnDraft,
			serial:         im.entry.Draft.Serial,
		})
	}
}

// cachedDocument returns the spec cached by a preceding dry run. It returns nil if there is no such spec, or if the
// draft that supplied its secrets has changed.
func (im *importAttempt) cachedDocument(sum [sha256.Size]byte) *reader.Document {
	spec := im.s.parsed.take(sum)
	if spec == nil {
		return nil
	}

	if spec.dependsOnDraft {
		im.loadExisting(spec.doc.API.Key)
		im.dependsOnDraft = true
		if im.err != nil || im.entry.Draft.Serial != spec.serial {
			return nil
		}
	}
	return spec.doc
}
