package proxy

import "context"

// The phases of a Proxy. Requests are let in while it is open or leaving; from
// leaving on, each answer closes its connection.
const (
	starting int32 = iota
	open
	leaving
	stopping
)

// SetOpen lets requests in or answers them 50301. Closing what has been open
// counts as stopping: the 50301 then also closes the client's connection, so
// that clients go elsewhere. Requests that are in are finished in any case.
func (p *Proxy) SetOpen(isOpen bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !isOpen:
		if !p.phase.CompareAndSwap(open, stopping) {
			p.phase.CompareAndSwap(leaving, stopping)
		}
	case p.closed:
	case p.leaving:
		p.phase.Store(leaving)
	default:
		p.phase.Store(open)
	}
}

// Shutdown finishes the requests that are in, and closes all connections and
// the listeners. A request that is on its way on an open connection is in, and
// is served if the proxy is open or leaving, and clients that use theirs have a
// second for the next one. New connections are then answered 50301. When ctx ends first, the connections are closed under the
// requests and its error is returned. Calling it again does no harm.
func (p *Proxy) Shutdown(ctx context.Context) error {
	p.mu.Lock()
	p.closed = true
	if !p.phase.CompareAndSwap(open, leaving) {
		p.phase.CompareAndSwap(starting, stopping)
	}
	p.mu.Unlock()
	err := p.downstream.Shutdown(ctx, p.serves())
	p.publishing.Lock()
	defer p.publishing.Unlock()
	for _, d := range p.table.Load().domains {
		d.retire()
	}
	return err
}

// Leave has clients go elsewhere while the node still serves: each answer from
// now on closes its connection. It cannot be undone.
func (p *Proxy) Leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leaving = true
	p.phase.CompareAndSwap(open, leaving)
}

// serves reports whether requests are let in.
func (p *Proxy) serves() bool {
	phase := p.phase.Load()
	return phase == open || phase == leaving
}

// isLeaving reports whether answers close their connections.
func (p *Proxy) isLeaving() bool { return p.phase.Load() >= leaving }
