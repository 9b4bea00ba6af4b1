package proxy

import "sync"

// This file serves the requests that wait for a limit: it bounds their bodies, and checks that their routes are live.

// HasChanged implements plugin.Route.
func (e *exchange) HasChanged() bool {
	if await := e.proxy.cfg.AwaitRoutes; await != nil && !await(handoverWait) {
		return true
	}

	live := e.proxy.table.Load()
	if live != e.matched.table && !e.matchesAlike(live) {
		return true
	}
	e.matched.table = live
	return false
}

// match records how a request has found its route.
type match struct {
	// table is the latest one that is known to treat the request in the same way.
	table *table
	// path and route still include the API's prefix.
	path, route []byte
	endpoint    int
}

// matchesAlike reports whether another table leads the request to an equivalent endpoint of the same API.
func (e *exchange) matchesAlike(t *table) bool {
	r := &e.Request
	found, ok, err := t.mounts.Find(r.Host, e.matched.path, e.matched.route)
	if !ok || err != nil || found.API.key != e.api.key || found.Path != len(r.Mounted) {
		return false
	}

	live := found.API
	if live == e.api {
		return true
	}

	path := string(r.Route)
	i, ok := live.routes.Find(r.Method, path)
	if !ok || live.lacksSecret || live.routes.Ambiguous(r.Method, path, i) {
		return false
	}
	return e.api.plugins.TreatsAlike(&e.Exchange, e.matched.endpoint, live.plugins, i)
}

// waitingBodies bounds the memory that the bodies of waiting requests use.
type waitingBodies struct {
	// limit is half of one client's share, which leaves the other half to requests that don't wait.
	limit int64

	mu         sync.Mutex
	total      int64
	byCustomer map[string]int64
}

// add reserves memory if there is enough. A customer with several bodies may use three quarters of what the others
// leave, so that there is room for the next one.
func (w *waitingBodies) add(customer string, size int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	used := w.byCustomer[customer]
	available := w.limit - (w.total - used)
	if used > 0 {
		available = available * 3 / 4
	}
	if used+size > available {
		return false
	}

	w.total += size
	w.byCustomer[customer] = used + size
	return true
}

func (w *waitingBodies) remove(customer string, size int64) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.total -= size
	w.byCustomer[customer] -= size
	if w.byCustomer[customer] == 0 {
		delete(w.byCustomer, customer)
	}
}

// waitingBody is one request's part of waitingBodies.
type waitingBody struct {
	customer string
	size     int64
	// readAhead is set if the body was buffered only because of a wait. It then counts until the request ends.
	readAhead bool
}

// BeginWait implements plugin.Bodies.
func (e *exchange) BeginWait(customer string) bool {
	if e.waiting.readAhead {
		return true
	}

	size := e.bodyBuffer.Held.Charged()
	if e.decoded != nil {
		size += e.decoded.Charged()
	}
	if e.upload != nil {
		size += e.upload.Charged()
	}
	if size > 0 && !e.proxy.waitingBodies.add(customer, size) {
		return false
	}
	e.waiting = waitingBody{customer: customer, size: size}
	return true
}

// hidingBody is the size from which an unread HTTP/1.1 body can fill the socket's buffer. The client's disconnect then
// stays behind it, where the gateway can't see it.
const hidingBody = 32 << 10

// ReadAhead implements plugin.Bodies.
func (e *exchange) ReadAhead() error {
	length := e.Request.Length
	if e.bodyStarted || e.TooLarge || length < hidingBody || e.downstream.Peer().HTTP2 {
		return nil
	}
	if !e.proxy.waitingBodies.add(e.waiting.customer, length) {
		return nil
	}

	e.waiting.size = length
	e.waiting.readAhead = true
	e.bodyBuffer.Wait = true
	e.bodyBuffer.Limit = int(length)
	return e.readBody()
}

// EndWait implements plugin.Bodies.
func (e *exchange) EndWait() {
	if !e.waiting.readAhead {
		e.releaseWaitingBody()
	}
}

func (e *exchange) releaseWaitingBody() {
	if e.waiting.size > 0 {
		e.proxy.waitingBodies.remove(e.waiting.customer, e.waiting.size)
		e.waiting.size = 0
	}
}
