package h2flow

import "encoding/binary"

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
