package proxy

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin"
)

// Limits and consumers change as soon as a node applies a log entry, but its routes follow only once the new documents
// have been compiled. If the entry deletes an API, a product or a limit, requests on the old routes would be rejected or
// go uncounted in between, so they wait for the new routes instead.

// handoverWait is how long after Withdraw requests may be held. After that, they use the routes that the node has.
const handoverWait = 5 * time.Second

// handover is an immutable list of withdrawals whose routes have not been replaced yet.
type handover []*withdrawal

// withdrawal is one call to Withdraw.
type withdrawal struct {
	keys  map[string]bool
	until time.Time
	done  chan struct{}
}

// Withdraw holds new requests to the named APIs, and to the APIs of the named products, until release is called. Call
// that once, after publishing their replacements. Withdraw doesn't block.
func (p *Proxy) Withdraw(keys []string) (release func()) {
	w := &withdrawal{keys: make(map[string]bool, len(keys)), until: time.Now().Add(handoverWait), done: make(chan struct{})}
	for _, key := range keys {
		w.keys[key] = true
	}

	p.changeHandover(func(h handover) handover { return append(h, w) })
	return func() {
		p.changeHandover(func(h handover) handover {
			return slices.DeleteFunc(h, func(other *withdrawal) bool { return other == w })
		})
		close(w.done)
	}
}

// changeHandover replaces the list of withdrawals with a modified copy.
func (p *Proxy) changeHandover(change func(handover) handover) {
	p.mu.Lock()
	defer p.mu.Unlock()

	var next handover
	if current := p.handover.Load(); current != nil {
		next = slices.Clone(*current)
	}
	next = change(next)
	if len(next) == 0 {
		p.handover.Store(nil)
	} else {
		p.handover.Store(&next)
	}
}

// awaitHandover blocks while the request's URL leads to an API that has been withdrawn.
func (e *exchange) awaitHandover(h handover) {
	r := &e.Request
	for _, w := range h {
		found, ok, _ := e.proxy.table.Load().mounts.Find(r.Host, r.Path, r.Route)
		if !ok || !w.affects(found.API) {
			continue
		}

		timer := time.NewTimer(time.Until(w.until))
		select {
		case <-w.done:
		case <-timer.C:
		}
		timer.Stop()
	}
}

func (w *withdrawal) affects(api *liveAPI) bool {
	return w.keys[api.key] || slices.ContainsFunc(api.products, func(p plugin.Product) bool { return w.keys[p.Key] })
}
