package proxy

import "sync"

// This file serves the requests that wait for a limit: it bounds their bodies, and checks that their routes are live.

// HasChanged implements plugin.Route.
func (c *exchange) HasChanged() bool {
	if await := c.proxy.cfg.AwaitRoutes; await != nil && !await(handoverWait) {
		return true
	}

	live := c.proxy.table.Load()
	if live != c.matched.table && !c.matchesAlike(live) {
		return true
	}
	c.matched.table = live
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
func (c *exchange) matchesAlike(t *table) bool {
	r := &c.Request
	found, ok, err := t.mounts.Find(r.Host, c.matched.path, c.matched.route)
	if !ok || err != nil || found.API.key != c.api.key || found.Path != len(r.Mounted) {
		return false
	}

	live := found.API
	if live == c.api {
		return true
	}

	path := string(r.Route)
	i, ok := live.routes.Find(r.Method, path)
	if !ok || live.lacksSecret || live.routes.Ambiguous(r.Method, path, i) {
		return false
	}
	return c.api.plugins.TreatsAlike(&c.Exchange, c.matched.endpoint, live.plugins, i)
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

	own := w.byCustomer[customer]
	available := w.limit - (w.total - own)
	if own > 0 {
		available = available * 3 / 4
	}
	if own+size > available {
		return false
	}

	w.total += size
	w.byCustomer[customer] = own + size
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
func (c *exchange) BeginWait(customer string) bool {
	if c.waiting.readAhead {
		return true
	}

	size := c.bodyBuffer.Held.Charged()
	if c.decoded != nil {
		size += c.decoded.Charged()
	}
	if c.upload != nil {
		size += c.upload.Charged()
	}
	if size > 0 && !c.proxy.waitingBodies.add(customer, size) {
		return false
	}
	c.waiting = waitingBody{customer: customer, size: size}
	return true
}

// hidingBody is the size from which an unread HTTP/1.1 body can fill the socket's buffer. The client's disconnect then
// stays behind it, where the gateway can't see it.
const hidingBody = 32 << 10

// ReadAhead implements plugin.Bodies.
func (c *exchange) ReadAhead() error {
	length := c.Request.Length
	if c.read || c.TooLarge || length < hidingBody || c.downstream.Peer().HTTP2 {
		return nil
	}
	if !c.proxy.waitingBodies.add(c.waiting.customer, length) {
		return nil
	}

	c.waiting.size = length
	c.waiting.readAhead = true
	c.bodyBuffer.Wait = true
	c.bodyBuffer.Most = int(length)
	return c.readBody()
}

// EndWait implements plugin.Bodies.
func (c *exchange) EndWait() {
	if !c.waiting.readAhead {
		c.releaseWaitingBody()
	}
}

func (c *exchange) releaseWaitingBody() {
	if c.waiting.size > 0 {
		c.proxy.waitingBodies.remove(c.waiting.customer, c.waiting.size)
		c.waiting.size = 0
	}
}
