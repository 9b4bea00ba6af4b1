//go:build !linux

package listener

import "net"

// suspend closes the listener, which is the only way to refuse connections on these systems.
func suspend(ln net.Listener) (net.Listener, error) { return nil, ln.Close() }

// resume has nothing to undo.
func resume(net.Listener) error { return nil }

// dropSYNs does nothing here.
func dropSYNs(net.Listener) {}

// clearMinTTL has nothing to undo.
func clearMinTTL(net.Conn) {}

// anyWaiting always returns false, because these systems don't expose the accept queue.
func anyWaiting(net.Listener) bool { return false }
