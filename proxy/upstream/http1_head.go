package upstream

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// head is a response's status line and headers. Parsing is stricter than fasthttp's, and rejects anything that
// two parsers could interpret differently (RFC 9112 sections 5 and 6).
type head struct {
	status int
	phrase []byte
	fields header.List
	old    bool // HTTP/1.0
	// length is the Content-Length, or -1 if it is absent. chunked is true for chunked transfer encoding.
	length  int64
	chunked bool
	// closes is true if the Connection header contains "close". listed is true if it contains anything other
	// than "close" and "keep-alive".
	closes, listed bool
}

var (
	errStatus    = errors.New("the response does not begin with a status line of HTTP/1.0 or 1.1")
	errPhrase    = errors.New("a control character in the response's status line")
	errLength    = errors.New("the response's Content-Length is not one number, or appears twice")
	errTransfer  = errors.New("the response's Transfer-Encoding is not chunked, or appears twice")
	errTwoFrames = errors.New("the response has Content-Length and Transfer-Encoding")
	errOldChunks = errors.New("the response is HTTP/1.0 and has Transfer-Encoding")
)

// malformed wraps an httpsyntax error.
func malformed(err error) error { return fmt.Errorf("the response is malformed: %w", err) }

// readHead waits for a response head and returns it, including the final empty line, without consuming it from
// r. It fails as soon as it sees a line that doesn't end in CRLF.
func readHead(r *bufio.Reader) ([]byte, error) {
	for seen, line := 0, 0; ; {
		b, err := r.Peek(max(r.Buffered(), seen+1))
		if err != nil {
			return nil, headError(r, err)
		}
		for {
			i := bytes.IndexByte(b[seen:], '\n')
			if i < 0 {
				seen = len(b)
				break
			}
			end := seen + i
			if end == line || b[end-1] != '\r' {
				return nil, malformed(httpsyntax.BareLF)
			}
			seen = end + 1
			if end == line+1 { // an empty line
				return b[:seen], nil
			}
			line = seen
		}
	}
}

func headError(r *bufio.Reader, err error) error {
	switch {
	case errors.Is(err, bufio.ErrBufferFull):
		return fmt.Errorf("the response headers are larger than %d bytes (--max-header)", r.Size())
	case errors.Is(err, io.EOF) && r.Buffered() > 0:
		return io.ErrUnexpectedEOF
	}
	return err
}

// read parses a head from readHead, reusing the array of h.fields. The results point into text.
func (h *head) read(text []byte) error {
	*h = head{fields: h.fields[:0], length: -1}
	line, rest := cutLine(text)
	if err := h.readStatus(line); err != nil {
		return err
	}

	for {
		line, rest = cutLine(rest)
		if len(line) == 0 {
			break
		}
		f, err := httpsyntax.Field(line)
		if err != nil {
			return malformed(err)
		}
		if err := h.interpretField(f); err != nil {
			return err
		}
		h.fields = append(h.fields, f)
	}

	switch {
	case h.chunked && h.old:
		return errOldChunks
	case h.chunked && h.length >= 0:
		return errTwoFrames
	}
	return nil
}

// cutLine splits off the first line, whose CRLF readHead has already verified.
func cutLine(b []byte) (line, rest []byte) {
	i := bytes.IndexByte(b, '\n')
	return b[:i-1], b[i+1:]
}

func (h *head) readStatus(line []byte) error {
	const before = len("HTTP/1.x ")
	if len(line) < before+len("200") {
		return errStatus
	}
	if string(line[:before]) != "HTTP/1.1 " && string(line[:before]) != "HTTP/1.0 " {
		return errStatus
	}
	h.old = line[len("HTTP/1.")] == '0'

	for _, c := range line[before : before+3] {
		if c < '0' || c > '9' {
			return errStatus
		}
		h.status = h.status*10 + int(c-'0')
	}
	if h.status < 100 || h.status > 599 {
		return fmt.Errorf("the response's status is %03d: it must be 100 to 599", h.status)
	}

	if rest := line[before+3:]; len(rest) > 0 {
		if rest[0] != ' ' {
			return errStatus
		}
		h.phrase = rest[1:]
	}
	if !httpsyntax.IsText(h.phrase) {
		return errPhrase
	}
	return nil
}

// interpretField interprets the framing and connection headers.
func (h *head) interpretField(f header.Field) error {
	switch {
	case f.Traits&header.ContentLength != 0:
		n := httpsyntax.Length(f.Value)
		if n < 0 || h.length >= 0 {
			return errLength
		}
		h.length = n
	case f.Traits&header.TransferEncoding != 0:
		if h.chunked || !bytes.EqualFold(f.Value, []byte("chunked")) {
			return errTransfer
		}
		h.chunked = true
	case f.Traits&header.Connection != 0:
		h.noteConnection(f.Value)
	}
	return nil
}

func (h *head) noteConnection(value []byte) {
	token, rest, done := header.NextToken(value)
	for ; !done; token, rest, done = header.NextToken(rest) {
		if bytes.EqualFold(token, []byte("close")) {
			h.closes = true
		} else if len(token) > 0 && !bytes.EqualFold(token, []byte("keep-alive")) {
			h.listed = true
		}
	}
}

// endToEnd returns the headers without the hop-by-hop ones. It keeps Content-Length only if withLength is set.
// If identified is set, it also drops X-Request-Id, because the gateway sends its own.
func (h *head) endToEnd(withLength, identified bool) header.List {
	if h.listed {
		h.markListed()
	}
	if h.status == statusUpgradeRequired {
		h.keepUpgrade()
	}

	dropped := header.Hop
	if !withLength {
		dropped |= header.ContentLength
	}
	if identified {
		dropped |= header.RequestID
	}
	return h.fields.Without(dropped)
}

const statusUpgradeRequired = 426

// keepUpgrade preserves the Upgrade header, which a 426 response must include (RFC 9110 15.5.22).
func (h *head) keepUpgrade() {
	for i := range h.fields {
		if f := &h.fields[i]; f.Traits&header.Upgrade != 0 {
			f.Traits &^= header.Hop
		}
	}
}

// markListed marks the fields named in the Connection header as hop-by-hop.
func (h *head) markListed() {
	for i := range h.fields {
		if h.fields[i].Traits&header.Connection == 0 {
			continue
		}
		token, rest, done := header.NextToken(h.fields[i].Value)
		for ; !done; token, rest, done = header.NextToken(rest) {
			if header.Lookup(token)&header.Protected == 0 {
				h.fields.Mark(token, header.Hop)
			}
		}
	}
}
