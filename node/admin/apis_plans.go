package admin

import (
	"container/list"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// planTime is how long a dry run's result stays cached.
const planTime = time.Minute

// plans caches the specs parsed by recent dry runs. `apply` and the console import each spec right after its
// dry run, and parsing a large one twice costs seconds and hundreds of megabytes. The cache holds at most
// MaxDocumentBytes of specs, measured by their source size. It is safe for concurrent use.
type plans struct {
	mu    sync.Mutex
	bySum map[[sha256.Size]byte]*plan
	order list.List // of *plan, oldest first
	size  int
}

// plan is a cached, parsed spec.
type plan struct {
	sum  [sha256.Size]byte
	size int
	doc  *reader.Document
	// bound is set if doc includes secrets from the draft with this serial.
	bound  bool
	serial uint64

	position *list.Element
	expiry   *time.Timer
}

// put caches a spec, evicting the oldest ones if necessary.
func (p *plans) put(of *plan) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bySum == nil {
		p.bySum = map[[sha256.Size]byte]*plan{}
	}
	p.remove(of.sum)
	p.bySum[of.sum], of.position = of, p.order.PushBack(of)
	of.expiry = time.AfterFunc(planTime, func() { p.take(of.sum) })
	p.size += of.size
	for p.size > config.MaxDocumentBytes {
		p.remove(p.order.Front().Value.(*plan).sum)
	}
}

// take removes and returns the plan with this digest, or nil.
func (p *plans) take(sum [sha256.Size]byte) *plan {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.remove(sum)
}

// remove is take for a caller that holds the lock.
func (p *plans) remove(sum [sha256.Size]byte) *plan {
	of := p.bySum[sum]
	if of != nil {
		of.expiry.Stop()
		p.order.Remove(of.position)
		delete(p.bySum, sum)
		p.size -= of.size
	}
	return of
}

// sumOf returns the cache key: a digest of every input that affects parsing.
func (im *importAttempt) sumOf(raw []byte) (sum [sha256.Size]byte) {
	h := sha256.New()
	q := im.r.query
	fmt.Fprintf(h, "%t %q %q %q %q %q\n", len(im.files) > 1, im.key, q["name"], q["scheme"], q.all("publicUrl"), q.all("endpointServer"))
	h.Write(raw)
	return [sha256.Size]byte(h.Sum(nil))
}

// plan caches the spec if this request is a dry run.
func (im *importAttempt) plan(sum [sha256.Size]byte, raw []byte, doc *reader.Document) {
	if im.r.query.is("dryRun") {
		im.s.plans.put(&plan{sum: sum, size: len(raw), doc: doc, bound: im.bound, serial: im.entry.Draft.Serial})
	}
}

// planned returns the spec cached by a preceding dry run. It returns nil if there is no such spec, or if the
// draft that supplied its secrets has changed.
func (im *importAttempt) planned(sum [sha256.Size]byte) *reader.Document {
	of := im.s.plans.take(sum)
	if of == nil {
		return nil
	}
	if of.bound {
		im.read(of.doc.API.Key)
		im.bound = true
		if im.err != nil || im.entry.Draft.Serial != of.serial {
			return nil
		}
	}
	return of.doc
}
