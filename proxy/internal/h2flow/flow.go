// Package h2flow adds memory accounting and adaptive windows to net/http's HTTP/2 flow control (RFC 9113 6.9),
// by inspecting the frames on a connection.
//
// Only the frames reveal how much unread body data a node is holding. This package charges that data to a
// memory budget, and grows the windows of streams that are read quickly. A window limits throughput per round
// trip, but all windows together must fit in the budget, so they cannot all be large.
package h2flow

import (
	"encoding/binary"
	"sync"
)

// Memory is a memory budget. It must be safe for concurrent use.
type Memory interface {
	// Take reserves n bytes, and reports whether they were available.
	Take(n int) bool
	// Hold charges n bytes that are already in use, even if the budget is exhausted.
	Hold(n int)
	// Give releases n bytes.
	Give(n int)
}

const (
	// FirstWindow is a stream's initial window. A client may send 65,535 bytes before it learns our settings
	// (RFC 9113 6.9.2).
	FirstWindow = 64 << 10
	// MaxWindow is the largest stream window. net/http must be configured as if every stream had it.
	MaxWindow = 1 << 20
	// Step is the granularity at which unread bytes are charged. The amount is rounded down to a multiple of
	// Step.
	Step = 16 << 10
)

// Control observes one connection's frames. It is safe for concurrent use, except that Received and Sent must
// each be called from a single goroutine.
type Control struct {
	memory            Memory
	received, written frames
	// client is true on the side that sends requests.
	client bool

	mu sync.Mutex
	// opening is the amount by which the first WINDOW_UPDATE frames enlarge the connection's window, as opposed
	// to acknowledging data.
	opening int
	// unread is the DATA received but not yet acknowledged by WINDOW_UPDATE, and held is the part charged to
	// memory.
	unread, held int
	// spare is the unassigned part of the connection's window. extra holds, for each stream that can receive
	// data, how far its window exceeds FirstWindow. latest is the most recent stream ID.
	spare        int
	extra        map[uint32]int
	latest       uint32
	settingsSent bool // the first SETTINGS were sent
	ended        bool
	// watched holds the Watch callbacks by stream. finished holds the callbacks to run once the current write
	// completes, and belongs to the goroutine that calls Sent.
	watched  map[uint32]func()
	finished []func()
}

// NewServer returns a Control for a client's connection. The window argument is the connection's total window,
// and spare is how many of those bytes are available to fast streams.
func NewServer(window, spare int, m Memory) *Control {
	return &Control{
		memory:   m,
		opening:  window - initialWindow,
		spare:    spare,
		extra:    map[uint32]int{},
		received: frames{skip: len(preface)},
	}
}

// NewClient returns a Control for a backend connection. The window argument is the number of bytes that
// net/http adds to the connection's initial window.
func NewClient(window, spare int, m Memory) *Control {
	return &Control{
		memory:  m,
		opening: window,
		spare:   spare,
		extra:   map[uint32]int{},
		client:  true,
		written: frames{skip: len(preface)},
	}
}

const (
	preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	// initialWindow is the protocol's initial connection window.
	initialWindow = 65535
)

// Received inspects bytes read from the connection.
func (c *Control) Received(p []byte) {
	for {
		f := c.received.next(&p)
		if f == nil {
			return
		}

		switch f.kind() {
		case data:
			c.mu.Lock()
			c.count(f.length())
			c.mu.Unlock()
		case headers:
			if !c.client && !f.ends() {
				c.begin(f.stream())
			}
		case reset:
			callIfSet(c.end(f.stream()))
		}
		if c.client && f.ends() {
			callIfSet(c.end(f.stream()))
		}
	}
}

// Sent inspects bytes that are about to be written and returns the bytes to write instead, which are valid
// until the next call.
func (c *Control) Sent(p []byte) []byte {
	rest := p
	copied := false
	copyOnce := func() { // p belongs to the caller, so copy it before modifying it
		if !copied {
			p = append([]byte(nil), p...)
			copied = true
		}
	}

	for {
		f := c.written.next(&rest)
		if f == nil {
			return p
		}

		at := len(p) - len(rest) // the offset just after f
		switch f.kind() {
		case settings:
			if !c.settingsSent && at+f.length() <= len(p) {
				c.settingsSent = true
				copyOnce()
				setWindow(p[at:][:f.length()])
			}
		case windowUpdate:
			if more := c.update(f, at); more > 0 {
				copyOnce()
				putIncrement(p[at-incrementLen:], f.increment()+more)
			}
		case headers:
			if c.client {
				c.begin(f.stream())
			}
		case reset:
			if ended := c.end(f.stream()); ended != nil {
				c.finished = append(c.finished, ended)
			}
		}
		if !c.client && f.ends() {
			c.end(f.stream())
		}
	}
}

// Written must be called once the bytes from Sent have been written.
func (c *Control) Written() {
	for _, ended := range c.finished {
		ended()
	}
	c.finished = c.finished[:0]
}

// Watch registers a callback that runs when the most recently opened stream ends, whether it completes, is
// reset or loses its connection.
func (c *Control) Watch(ended func()) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if _, open := c.extra[c.latest]; !open || c.ended {
		go ended() // the caller may hold a lock
		return
	}
	if c.watched == nil {
		c.watched = map[uint32]func(){}
	}
	c.watched[c.latest] = ended
}

func callIfSet(ended func()) {
	if ended != nil {
		ended()
	}
}

// update records a WINDOW_UPDATE and returns how much to add to its increment. The at argument is the offset
// just after the frame in the current write. The increment can only be changed if all of its bytes are part of
// that write.
func (c *Control) update(f *head, at int) (more int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.stream() == 0 {
		c.count(-f.increment())
		return 0
	}

	extra, known := c.extra[f.stream()]
	// A stream that is read as fast as it arrives doubles its window every round trip.
	more = min(f.increment(), MaxWindow-FirstWindow-extra, c.spare)
	if !known || more <= 0 || at < incrementLen || !c.memory.Take(more) {
		return 0
	}

	c.memory.Give(more) // the bytes are charged when they arrive
	c.extra[f.stream()] = extra + more
	c.spare -= more
	return more
}

// begin registers a stream on its first HEADERS frame, and ignores any later ones.
func (c *Control) begin(stream uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if stream > c.latest {
		c.latest = stream
		c.extra[stream] = 0
	}
}

// end reclaims a stream's extra window and returns its Watch callback, if any.
func (c *Control) end(stream uint32) (ended func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spare += c.extra[stream]
	delete(c.extra, stream)
	ended = c.watched[stream]
	delete(c.watched, stream)
	return ended
}

// count changes the number of unread bytes.
func (c *Control) count(change int) {
	if change < 0 && c.opening > 0 {
		opens := min(c.opening, -change)
		c.opening -= opens
		change += opens
	}
	c.unread += change
	c.setHeld(max(0, c.unread) / Step * Step)
}

func (c *Control) setHeld(held int) {
	switch more := held - c.held; {
	case c.ended:
		return
	case more > 0:
		c.memory.Hold(more)
	case more < 0:
		c.memory.Give(-more)
	}
	c.held = held
}

// End releases all memory after the connection has closed. It is idempotent.
func (c *Control) End() {
	c.mu.Lock()
	c.setHeld(0)
	c.ended = true
	watched := c.watched
	c.watched = nil
	c.mu.Unlock()

	for _, ended := range watched {
		ended()
	}
}

// The frame types that affect windows or end streams (RFC 9113 6).
const (
	data         = 0
	headers      = 1
	reset        = 3
	settings     = 4
	windowUpdate = 8
)

// frames finds the frame boundaries in one direction of a connection.
type frames struct {
	skip int // bytes before the next frame
	head head
	have int // bytes of head
}

// head is a frame header, followed by the increment for a WINDOW_UPDATE.
type head [headLen + incrementLen]byte

const (
	headLen       = 9
	incrementLen  = 4
	reservedBit   = 1 << 31
	flagEndStream = 0x1
)

func (h *head) length() int    { return int(h[0])<<16 | int(h[1])<<8 | int(h[2]) }
func (h *head) kind() byte     { return h[3] }
func (h *head) stream() uint32 { return binary.BigEndian.Uint32(h[5:]) &^ reservedBit }
func (h *head) increment() int { return int(binary.BigEndian.Uint32(h[headLen:]) &^ reservedBit) }

// ends reports whether the frame has END_STREAM set.
func (h *head) ends() bool { return h.kind() <= headers && h[4]&flagEndStream != 0 }

// next consumes p up to the end of the next frame header and returns that header, or nil if p runs out first.
func (f *frames) next(p *[]byte) *head {
	for len(*p) > 0 {
		if f.skip > 0 {
			n := min(f.skip, len(*p))
			f.skip -= n
			*p = (*p)[n:]
			continue
		}

		want := headLen
		if f.have >= headLen {
			want = len(f.head)
		}
		n := copy(f.head[f.have:want], *p)
		f.have += n
		*p = (*p)[n:]
		if f.have < want {
			continue
		}
		needsIncrement := want == headLen && f.head.kind() == windowUpdate && f.head.length() == incrementLen
		if needsIncrement {
			continue
		}

		f.skip = f.head.length() - (want - headLen)
		f.have = 0
		return &f.head
	}
	return nil
}

// putIncrement writes the increment of a WINDOW_UPDATE.
func putIncrement(p []byte, n int) { binary.BigEndian.PutUint32(p, uint32(n)) }

// setWindow sets the initial window in a SETTINGS payload to FirstWindow.
func setWindow(payload []byte) {
	const entry, initialWindowSize = 6, 4
	for ; len(payload) >= entry; payload = payload[entry:] {
		if binary.BigEndian.Uint16(payload) == initialWindowSize {
			binary.BigEndian.PutUint32(payload[2:], FirstWindow)
		}
	}
}
