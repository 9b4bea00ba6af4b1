package httpsyntax

import (
	"errors"
	"math"

	"github.com/tollgate/tollgate/proxy/header"
)

// The lengths of bodies whose end is not known at their beginning.
const (
	// Chunked: the body comes in chunks.
	Chunked = -1
	// Open: somebody else says where the body ends, and calls End.
	Open = -2
)

// The bounds of Limits.
var (
	// ErrTooLarge: the body is longer than Limits.Body.
	ErrTooLarge = errors.New("the body is too large")
	// ErrTrailers: the trailers are longer than Limits.Trailers.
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

// MalformedBodies lists the errors of Framing.Parse that are Malformed.
var MalformedBodies = []Malformed{badSize, hugeSize, badLineEnd, badExtension, longExt, badChunkEnd, badTrailer, badValue, wasteful}

// Limits bound one body, in bytes.
type Limits struct {
	// Body bounds the data of all chunks together.
	Body int64
	// Trailers bounds the trailer section.
	Trailers int
	// Waste bounds what the lines of small chunks add to the data; 0: no bound.
	Waste int64
	// Keep has Framing.Trailers return the trailers.
	Keep bool
}

const (
	maxExtension = 256
	maxDigits    = 16
	// usualLine bytes around a chunk are no waste.
	usualLine = 16
)

// state is what the next byte of a framing is.
type state uint8

const (
	inSize state = iota
	inExtension
	sizeLF // the line feed of a chunk's line is due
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

// Framing knows where the data of a body are and where the body ends. It reads byte by
// byte, so a line may come in any number of pieces. Start must be called first.
type Framing struct {
	limits Limits
	state  state
	// left is the data to come, of the body or of the chunk.
	left int64
	// total is the data of all chunks so far, the present one included, or the
	// length of the body.
	total int64

	chunked, open  bool
	digits         int
	line, trailers int
	waste          int64
	kept           []byte
}

// Start begins a body of a length in bytes, Chunked or Open.
func (f *Framing) Start(length int64, limits Limits) {
	*f = Framing{limits: limits}
	switch {
	case length == Chunked:
		f.chunked = true
	case length == Open:
		f.open, f.state, f.left, f.total = true, inData, math.MaxInt64, math.MaxInt64
	case length > 0:
		f.state, f.left, f.total = inData, length, length
	default:
		f.state = ended
	}
}

// Data reports whether data comes next, Left bytes of it. Else Parse reads on.
func (f *Framing) Data() bool { return f.state == inData }

// Ended reports whether the whole body has been read.
func (f *Framing) Ended() bool { return f.state == ended }

// Chunked reports whether the body comes in chunks.
func (f *Framing) Chunked() bool { return f.chunked }

// Sized reports whether the length of the body was known from the start.
func (f *Framing) Sized() bool { return !f.chunked && !f.open }

// End ends a body that is Open. It reports whether the body is one.
func (f *Framing) End() bool {
	if f.open && f.state == inData {
		f.state, f.total, f.left = ended, f.Taken(), 0
	}
	return f.open
}

// TooLarge reports whether a body that is Open has become longer than Limits.Body.
func (f *Framing) TooLarge() bool { return f.open && f.Taken() > f.limits.Body }

// Left is the data to come before the next line or the end.
func (f *Framing) Left() int64 {
	if f.state != inData { // left may be a size that is being read
		return 0
	}
	return f.left
}

// Taken is the data that Take was told of.
func (f *Framing) Taken() int64 { return f.total - f.Left() }

// Trailers are the lines of the trailers so far, if Limits.Keep is true.
func (f *Framing) Trailers() []byte { return f.kept }

// Limit lowers Limits.Body.
func (f *Framing) Limit(bytes int64) { f.limits.Body = min(f.limits.Body, bytes) }

// Take notes that n bytes of data were taken, at most Left.
func (f *Framing) Take(n int) {
	if f.left -= int64(n); f.left == 0 {
		f.state = ended
		if f.chunked {
			f.state = dataCR
		}
	}
}

// Parse reads what stands between data, up to the next data or the end, and
// returns how many of b's bytes that was.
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
		if f.trailers++; f.trailers > f.limits.Trailers {
			return ErrTrailers
		}
		if f.limits.Keep && f.state != endLF && !(f.state == trailerStart && c == '\r') {
			f.kept = append(f.kept, c)
		}
		return f.stepTrailer(c)
	case f.state == dataCR && c == '\r':
		f.state = dataLF
	case f.state == dataLF && c == '\n':
		f.state, f.digits, f.line = inSize, 0, 0
	default:
		return badChunkEnd
	}
	return nil
}

// stepSize reads a chunk's line: size, perhaps extensions, CR LF.
func (f *Framing) stepSize(c byte) error {
	switch f.state {
	case inSize:
		switch v := hexValue[c]; {
		case v >= 0:
			if f.left > math.MaxInt64>>4 || f.digits == maxDigits {
				return hugeSize
			}
			f.left, f.digits = f.left<<4|int64(v), f.digits+1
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

// beginChunk is at the end of a chunk's line; left is its size.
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
		case c < ' ' && c != '\t' || c == 0x7f:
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
