// Package h2flow looks after the flow control of HTTP/2 connections (RFC 9113 6.9), whose frames net/http
// reads and writes. It counts what a node holds of bodies that nobody has read: only the frames tell how
// much that is. And it gives large windows to the streams whose bodies are read quickly: a window bounds
// how much can be sent in one round trip, but all windows together must fit into the memory for bodies.
package h2flow

import (
	"encoding/binary"
	"sync"
)

// Memory is a budget that the bytes count in. Its methods may be called at the same time.
type Memory interface {
	// Take asks for n bytes, or reports that there are not so many left.
	Take(n int) bool
	// Hold takes n bytes that are in use already, even if the budget is used up.
	Hold(n int)
	// Give returns n bytes.
	Give(n int)
}

const (
	// FirstWindow is the window of a stream at its beginning. A client may send 65,535 bytes before it
	// knows our windows (RFC 9113 6.9.2).
	FirstWindow = 64 << 10
	// MostWindow is the window that a stream can get. net/http must be told that each has it.
	MostWindow = 1 << 20
	// Step is how many unread bytes are counted together. Fewer are not counted.
	Step = 16 << 10
)

// Control sees the frames of one connection. Its methods may be called at the same time, but only one
// goroutine calls Received, and one calls Sent.
type Control struct {
	memory            Memory
	received, written frames
	// client is true on the side that sends requests.
	client bool

	mu sync.Mutex
	// opening is how much the first WINDOW_UPDATE frames add to the window of the connection.
	// They give nothing back.
	opening int
	// unread are the DATA frames that came, without what WINDOW_UPDATE frames have given back; held is
	// how much of that counts in memory.
	unread, held int
	// spare is what of the connection's window no stream has, and extra what streams have of it beside
	// their first window. It has the streams on which a body may come. newest is the last that began.
	spare  int
	extra  map[uint32]int
	latest uint32
	told   bool // the first SETTINGS were sent
	ended  bool
	// watched has the functions of Watch by stream. finished are those whose stream ends with the
	// bytes that are being written; only the goroutine of Sent uses them.
	watched  map[uint32]func()
	finished []func()
}

// NewServer makes a Control for the connection of a client. All bodies together have a window of so many
// bytes, of which streams that are read quickly can get spare bytes.
func NewServer(window, spare int, m Memory) *Control {
	return &Control{memory: m, opening: window - initialWindow, spare: spare, extra: map[uint32]int{}, received: frames{skip: len(preface)}}
}

// NewClient makes a Control for the connection to a backend; net/http adds window bytes to the
// initial window.
func NewClient(window, spare int, m Memory) *Control {
	return &Control{memory: m, opening: window, spare: spare, extra: map[uint32]int{}, client: true, written: frames{skip: len(preface)}}
}

const (
	preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	// initialWindow is the window of each connection at its beginning.
	initialWindow = 65535
)

// Received sees the bytes that were read from the connection.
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
			tell(c.end(f.stream()))
		}
		if c.client && f.ends() {
			tell(c.end(f.stream()))
		}
	}
}

// Sent sees the bytes that are about to be written to the connection, and returns what to write in their
// place. That is good until the next call.
func (c *Control) Sent(p []byte) []byte {
	rest, copied := p, false
	own := func() { // the bytes belong to whoever writes them
		if !copied {
			p, copied = append([]byte(nil), p...), true
		}
	}
	for {
		f := c.written.next(&rest)
		if f == nil {
			return p
		}
		at := len(p) - len(rest) // behind what f has
		switch f.kind() {
		case settings:
			if !c.told && at+f.length() <= len(p) {
				c.told = true
				own()
				setWindow(p[at:][:f.length()])
			}
		case windowUpdate:
			if more := c.update(f, at); more > 0 {
				own()
				putIncrement(p[at-4:], f.increment()+more)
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

// Written follows Sent when the bytes are written.
func (c *Control) Written() {
	for _, ended := range c.finished {
		ended()
	}
	c.finished = c.finished[:0]
}

// Watch calls ended once when the newest stream of a client has ended: by the last byte from the
// server, by a reset, or with the connection.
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

func tell(ended func()) {
	if ended != nil {
		ended()
	}
}

// update notes a WINDOW_UPDATE. It returns by how much the frame can be larger, if all of its increment
// is in the at bytes that are being written.
func (c *Control) update(f *head, at int) (more int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.stream() == 0 {
		c.count(-f.increment())
		return 0
	}
	extra, known := c.extra[f.stream()]
	// A stream that is read as quickly as it comes gets twice the window in each round trip.
	more = min(f.increment(), MostWindow-FirstWindow-extra, c.spare)
	if !known || more <= 0 || at < 4 || !c.memory.Take(more) {
		return 0
	}
	c.memory.Give(more) // the bytes count when they come
	c.extra[f.stream()] = extra + more
	c.spare -= more
	return more
}

// begin notes a stream with its first HEADERS; others may follow after its end.
func (c *Control) begin(stream uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if stream > c.latest {
		c.latest, c.extra[stream] = stream, 0
	}
}

// end takes back what a stream has got. It returns the function that waits for the end of the stream, or
// nil.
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
	c.settle(max(0, c.unread) / Step * Step)
}

func (c *Control) settle(held int) {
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

// End gives everything back, after the connection was closed. It may be called again.
func (c *Control) End() {
	c.mu.Lock()
	c.settle(0)
	c.ended = true
	watched := c.watched
	c.watched = nil
	c.mu.Unlock()
	for _, ended := range watched {
		ended()
	}
}

// The types of frames that say something of windows or of the end of streams (RFC 9113 6).
const (
	data         = 0
	headers      = 1
	reset        = 3
	settings     = 4
	windowUpdate = 8
)

// frames finds the frames in one direction of a connection.
type frames struct {
	skip int // bytes before the next frame
	head head
	have int // bytes of head
}

// head is the header of a frame, and the increment of a WINDOW_UPDATE.
type head [headLen + 4]byte

const headLen = 9

func (h *head) length() int    { return int(h[0])<<16 | int(h[1])<<8 | int(h[2]) }
func (h *head) kind() byte     { return h[3] }
func (h *head) stream() uint32 { return binary.BigEndian.Uint32(h[5:]) &^ (1 << 31) }
func (h *head) increment() int { return int(binary.BigEndian.Uint32(h[headLen:]) &^ (1 << 31)) }

// ends reports whether the sender says nothing more on the stream.
func (h *head) ends() bool { return h.kind() <= headers && h[4]&1 != 0 }

// next takes bytes off p up to the next frame that begins there, and returns its head; nil: there
// is none.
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
		if f.have < want || want == headLen && f.head.kind() == windowUpdate && f.head.length() == 4 {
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

// setWindow makes FirstWindow the initial window in the payload of SETTINGS.
func setWindow(payload []byte) {
	const entry, initialWindowSize = 6, 4
	for ; len(payload) >= entry; payload = payload[entry:] {
		if binary.BigEndian.Uint16(payload) == initialWindowSize {
			binary.BigEndian.PutUint32(payload[2:], FirstWindow)
		}
	}
}
