package concurrency

import (
	"time"

	"github.com/tollgate/tollgate/store/slots"
)

// Reach is the result of probing another node's process.
type Reach uint8

const (
	// Unreachable means that nothing responds at the node's address, or that connections are refused for an
	// unknown reason.
	Unreachable Reach = iota
	// Ended means that a Witness has seen the process exit.
	Ended
	// Paused means that the kernel accepts connections but the process doesn't respond.
	Paused
	// Responsive means that the process responds.
	Responsive
)

// FailureDetector decides which processes have lost their slots. A node creates a new one each time it becomes
// the leader.
type FailureDetector struct {
	heard map[string]heard
}

// heard records a process's latest batch and when the leader first saw it.
type heard struct {
	process slots.Process
	at      time.Duration
}

// NewFailureDetector returns a FailureDetector that has not heard from any process.
func NewFailureDetector() *FailureDetector { return &FailureDetector{map[string]heard{}} }

// Lost returns the holders whose slots can be freed. The now argument is the time on the leader's clock.
//
// A process that has exited has no requests, and a partitioned one cancels its requests once its Lease expires.
// A paused process keeps its slots, because its requests could resume at any time.
func (d *FailureDetector) Lost(
	now time.Duration, holders []slots.Process, reach func(node string) Reach,
) (lost []slots.Process) {
	last := d.heard
	d.heard = make(map[string]heard, len(holders))

	for _, p := range holders {
		h, ok := last[p.Node]
		if !ok || h.process != p {
			h = heard{p, now}
		}
		d.heard[p.Node] = h

		switch r := reach(p.Node); {
		case r == Ended, r != Paused && now-h.at >= Silence:
			lost = append(lost, p)
		}
	}
	return lost
}

// Witness decides whether another node's process has ended, based on what happens to an idle connection to it.
//
// A refused connection proves nothing by itself, because a firewall can refuse connections to a running
// process, and can reset established ones as well. Only the peer's kernel performs an orderly close, so a
// process has ended if the connection is closed that way and the next one is refused. The zero Witness has seen
// nothing.
type Witness struct {
	// seen is the peer's latest incarnation at a time when the connection was still open.
	seen   uint64
	closed bool
	ended  uint64
}

// Open records that the connection was still open after the peer's incarnation had been looked up.
func (w *Witness) Open(incarnation uint64) {
	w.seen = incarnation
	w.closed = false
}

// Closed records the end of the connection. byPeer is false for a reset or a timeout.
func (w *Witness) Closed(byPeer bool) { w.closed = byPeer }

// DialFailed records a failed attempt to connect.
func (w *Witness) DialFailed(refused bool) {
	if w.closed && refused {
		w.ended = w.seen
	}
	w.closed = false
}

// Ended reports whether the given incarnation of the peer is known to have ended.
func (w *Witness) Ended(incarnation uint64) bool { return incarnation == w.ended }
