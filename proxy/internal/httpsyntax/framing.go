package httpsyntax

import (
	"errors"
	"math"

	"github.com/tollgate/tollgate/proxy/header"
)

// Special lengths for bodies whose size is not known in advance.
const (
	// Chunked means that the body uses chunked encoding.
	Chunked = -1
	// Open means that the caller detects the end of the body and calls End.
	Open = -2
)

// Errors for exceeding Limits.
var (
	// ErrTooLarge means that the body exceeds Limits.Body.
	ErrTooLarge = errors.New("the body is too large")
	// ErrTrailers means that the trailers exceed Limits.Trailers.
	ErrTrailers = errors.New("the trailers are too large")
)

const (
	badSize      = Malformed("chunk size is not a hexadecimal number")
	hugeSize     = Malformed("chunk size is larger than any number of bytes")
	badLineEnd   = Malformed("chunk or trailer line without CR LF at its end")
	badExtension = Malformed("control character in a chunk extension")
	longExt      = Malformed("chunk extensions of more than 256 bytes")
	badChunkEnd  = Malformed("no CR LF behind a chunk")
	badTrailer   = Malformed("trailer name is not a token")
	badValue     = Malformed("control character in a trailer")
	wasteful     = Malformed("the chunks are mostly lines and hardly data")
)

// MalformedBodies lists the Malformed errors that Framing.Parse can return.
var MalformedBodies = []Malformed{
	badSize, hugeSize, badLineEnd, badExtension, longExt, badChunkEnd, badTrailer, badValue, wasteful,
}

// Limits holds the limits for one body, in bytes.
type Limits struct {
	// Body limits the total data.
	Body int64
	// Trailers limits the trailer section.
	Trailers int
	// Waste, if nonzero, limits the framing overhead of small chunks.
	Waste int64
	// Keep retains the trailers for Framing.Trailers.
	Keep bool
}

const (
	maxExtension = 256
	maxDigits    = 16
	// usualLine is how many bytes of framing each chunk may have before they count as waste.
	usualLine = 16
)

// state is the parser's position in the framing.
type state uint8

const (
	inSize state = iota
	inExtension
	sizeLF // expecting the LF that ends the size line
	inData
	dataCR
	dataLF
	trailerStart
	inName
	inValue
	valueLF
	endLF
	ended
)

// Framing tracks a body's chunk boundaries and its end. It parses one byte at a time, so input may be split
// anywhere. Start must be called first.
type Framing struct {
	limits Limits
	state  state
	// left is the data remaining in the body or the current chunk.
	left int64
	// total is the body's length, or the sum of the chunk sizes so far.
	total int64

	chunked, open  bool
	digits         int
	line, trailers int
	waste          int64
	kept           []byte
}

// Start begins a body of the given length, which may be Chunked or Open.
func (f *Framing) Start(length int64, limits Limits) {
	*f = Framing{limits: limits}
	switch {
	case length == Chunked:
		f.chunked = true
	case length == Open:
		f.open = true
		f.state = inData
		f.left = math.MaxInt64
		f.total = math.MaxInt64
	case length > 0:
		f.state = inData
		f.left = length
		f.total = length
	default:
		f.state = ended
	}
}

// Data reports whether body data comes next, in which case Left gives its length. Otherwise the caller should
// call Parse.
func (f *Framing) Data() bool { return f.state == inData }

// Ended reports whether the whole body has been read.
func (f *Framing) Ended() bool { return f.state == ended }

// Chunked reports whether the body uses chunked encoding.
func (f *Framing) Chunked() bool { return f.chunked }

// Sized reports whether the length of the body was known from the start.
func (f *Framing) Sized() bool { return !f.chunked && !f.open }

// End ends an Open body. It returns false for any other kind.
func (f *Framing) End() bool {
	if f.open && f.state == inData {
		f.total = f.Taken()
		f.left = 0
		f.state = ended
	}
	return f.open
}

// TooLarge reports whether an Open body has exceeded Limits.Body.
func (f *Framing) TooLarge() bool { return f.open && f.Taken() > f.limits.Body }

// Left returns the number of data bytes before the next framing or the end.
func (f *Framing) Left() int64 {
	if f.state != inData { // left may hold a partly parsed size
		return 0
	}
	return f.left
}

// Taken returns the number of data bytes consumed.
func (f *Framing) Taken() int64 { return f.total - f.Left() }

// Trailers returns the trailer lines read so far, if Limits.Keep is set.
func (f *Framing) Trailers() []byte { return f.kept }

// Limit lowers Limits.Body.
func (f *Framing) Limit(bytes int64) { f.limits.Body = min(f.limits.Body, bytes) }

// Take consumes n data bytes. n must not exceed Left.
func (f *Framing) Take(n int) {
	f.left -= int64(n)
	if f.left == 0 {
		f.state = ended
		if f.chunked {
			f.state = dataCR
		}
	}
}

// Parse consumes framing up to the next data or the end of the body, and returns the number of bytes used.
func (f *Framing) Parse(b []byte) (n int, err error) {
	for n < len(b) && f.state != inData && f.state != ended {
		if err := f.step(b[n]); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func (f *Framing) step(c byte) error {
	switch {
	case f.state <= sizeLF:
		f.line++
		return f.stepSize(c)
	case f.state >= trailerStart:
		f.trailers++
		if f.trailers > f.limits.Trailers {
			return ErrTrailers
		}
		inFinalLine := f.state == endLF || (f.state == trailerStart && c == '\r')
		if f.limits.Keep && !inFinalLine {
			f.kept = append(f.kept, c)
		}
		return f.stepTrailer(c)
	case f.state == dataCR && c == '\r':
		f.state = dataLF
	case f.state == dataLF && c == '\n':
		f.state = inSize
		f.digits = 0
		f.line = 0
	default:
		return badChunkEnd
	}
	return nil
}

// stepSize parses a chunk's size line, including any extensions.
func (f *Framing) stepSize(c byte) error {
	switch f.state {
	case inSize:
		switch v := hexValue[c]; {
		case v >= 0:
			if f.left > math.MaxInt64>>4 || f.digits == maxDigits {
				return hugeSize
			}
			f.left = f.left<<4 | int64(v)
			f.digits = f.digits + 1
		case f.digits == 0:
			return badSize
		case c == ';':
			f.state = inExtension
		case c == '\r':
			f.state = sizeLF
		case c == '\n':
			return badLineEnd
		default:
			return badSize
		}

	case inExtension:
		switch {
		case c == '\r':
			f.state = sizeLF
		case c == '\n':
			return badLineEnd
		case c < ' ' || c == 0x7f:
			return badExtension
		case f.line-f.digits > maxExtension:
			return longExt
		}

	default:
		if c != '\n' {
			return badLineEnd
		}
		return f.beginChunk()
	}
	return nil
}

// beginChunk runs at the end of a size line, when f.left holds the chunk's size.
func (f *Framing) beginChunk() error {
	if f.left == 0 {
		f.state = trailerStart
		return nil
	}
	if f.left > f.limits.Body-f.total {
		return ErrTooLarge
	}

	f.total += f.left
	f.waste = max(0, f.waste+int64(f.line)-usualLine-2*f.left)
	if f.limits.Waste > 0 && f.waste > f.limits.Waste {
		return wasteful
	}
	f.state = inData
	return nil
}

// stepTrailer reads the trailers and the empty line.
func (f *Framing) stepTrailer(c byte) error {
	switch f.state {
	case trailerStart:
		if c == '\r' {
			f.state = endLF
			return nil
		}
		f.state = inName
		return checkName(c)

	case inName:
		if c == ':' {
			f.state = inValue
			return nil
		}
		return checkName(c)

	case inValue:
		switch {
		case c == '\r':
			f.state = valueLF
		case c == '\n':
			return badLineEnd
		case (c < ' ' && c != '\t') || c == 0x7f:
			return badValue
		}
		return nil
	}

	if c != '\n' {
		return badLineEnd
	}
	if f.state == endLF {
		f.state = ended
	} else {
		f.state = trailerStart
	}
	return nil
}

func checkName(c byte) error {
	name := [1]byte{c}
	switch {
	case c == '\n':
		return badLineEnd
	case !header.IsToken(name[:]):
		return badTrailer
	}
	return nil
}
