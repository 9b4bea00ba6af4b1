package concurrency

// Witness decides whether another node's process has ended, based on what happens to an idle connection to it.
//
// A refused connection proves nothing by itself, because a firewall can refuse connections to a running process, and
// can reset established ones as well. Only the peer's kernel closes a connection in order, so a process has ended if
// that happens and the next connection is refused. The zero value has seen nothing.
type Witness struct {
	// seen is the peer's latest incarnation at a time when the connection was still open.
	seen   uint64
	closed bool
	ended  uint64
}

// Open records that the connection was still open after the peer's incarnation had been looked up.
func (w *Witness) Open(incarnation uint64) { w.seen, w.closed = incarnation, false }

// Closed records the end of the connection. byPeer is false for a reset or a timeout.
func (w *Witness) Closed(byPeer bool) { w.closed = byPeer }

// DialFailed records a failed attempt to connect.
func (w *Witness) DialFailed(rejected bool) {
	if w.closed && rejected {
		w.ended = w.seen
	}
	w.closed = false
}

// Ended reports whether the given incarnation of the peer is known to have ended.
func (w *Witness) Ended(incarnation uint64) bool { return incarnation == w.ended }
