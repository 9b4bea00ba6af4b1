package http1

import (
	"bytes"

	"github.com/tollgate/tollgate/proxy/header"
)

// scanner finds the end of a request head while the bytes arrive. The zero value is ready for a new
// head.
type scanner struct {
	// start is the offset of the head. Empty lines may come before the head (RFC 9112 2.2).
	// firstLine is the offset after the first line of the head; 0 until this line is complete.
	start, firstLine int

	line, seen int
}

// scan looks for the end of the head in data. data holds all bytes so far and begins with the same
// byte in every call. scan returns the offset after the head, or 0 if the head is incomplete. A
// line feed without a carriage return before it is an error. A first byte that cannot begin a
// method is also an error. scan reports these errors immediately, and does not wait for the rest of
// the head.
func (h *scanner) scan(data []byte) (end int, err error) {
	for {
		i := bytes.IndexByte(data[h.seen:], '\n')
		if i < 0 {
			h.seen = len(data)
			if h.firstLine == 0 && h.start < len(data) && !beginsMethod(data[h.start]) && data[h.start] != '\r' {
				return 0, badRequestLine
			}
			return 0, nil
		}
		i += h.seen
		if i == 0 || data[i-1] != '\r' {
			return 0, bareLF
		}
		empty := i-1 == h.line
		h.seen, h.line = i+1, i+1
		switch {
		case !empty && h.firstLine == 0 && !beginsMethod(data[h.start]):
			return 0, badRequestLine
		case !empty && h.firstLine == 0:
			h.firstLine = i + 1
		case empty && h.firstLine == 0:
			h.start = i + 1
		case empty:
			return i + 1, nil
		}
	}
}

func beginsMethod(c byte) bool { return header.IsToken([]byte{c}) }
