//go:build linux

package chaos

import (
	"net"
	"sync"
)

// wire is a proxied connection between two nodes.
type wire struct {
	dialler, to int
	stop        chan struct{} // closed to end the wire

	mu        sync.Mutex
	cutOff    bool
	near, far net.Conn // far is nil until it is connected
}

// join attaches the far connection, unless the wire has been cut.
func (c *wire) join(far net.Conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cutOff {
		reset(far)
		return false
	}
	c.far = far
	return true
}

// cut closes a wire and unblocks its reads and writes.
func (c *wire) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cutOff {
		return
	}
	c.cutOff = true
	close(c.stop)
	reset(c.near)
	if c.far != nil {
		reset(c.far)
	}
}
