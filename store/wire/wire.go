// Package wire implements the binary encoding that nodes use for storage and messages. Numbers are uvarints,
// and strings have a length prefix.
//
// The encoding is canonical, so that equal states produce identical bytes. The reader therefore rejects a
// number that is not in its shortest form.
package wire

import (
	"encoding/binary"
	"fmt"
)

// AppendUints appends each value as a uvarint.
func AppendUints(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

// Zigzag maps signed numbers to unsigned ones, so that small magnitudes encode compactly.
func Zigzag(n int64) uint64 { return uint64(n<<1) ^ uint64(n>>63) }

// Unzigzag is the inverse of Zigzag.
func Unzigzag(n uint64) int64 { return int64(n>>1) ^ -int64(n&1) }

// AppendString appends a length-prefixed string.
func AppendString[T string | []byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// Reader decodes values from a byte slice. After the first error, all reads return zero values. The error
// includes the byte offset.
type Reader struct {
	b        []byte
	at       int
	err      error
	overlong bool
}

// NewReader returns a Reader for b.
func NewReader(b []byte) *Reader { return &Reader{b: b} }

// NewOldReader is like NewReader, but accepts overlong numbers. Log entries at feature level 1 were originally
// decoded that way, so that must never change.
func NewOldReader(b []byte) *Reader { return &Reader{b: b, overlong: true} }

// Fail records an error, unless the Reader already has one.
func (r *Reader) Fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf("byte %d: "+format, append([]any{r.at}, args...)...)
	}
}

// Err returns the first error, if any.
func (r *Reader) Err() error { return r.err }

// Done returns the first error, or an error if there are unread bytes.
func (r *Reader) Done() error {
	if r.err == nil && r.at != len(r.b) {
		r.Fail("%d bytes too many", len(r.b)-r.at)
	}
	return r.err
}

// Left reports whether there is more to read.
func (r *Reader) Left() bool { return r.err == nil && r.at < len(r.b) }

// Rest consumes and returns the remaining bytes without copying them.
func (r *Reader) Rest() []byte {
	if r.err != nil {
		return nil
	}
	rest := r.b[r.at:]
	r.at = len(r.b)
	return rest
}

// Next consumes the next byte if it is c, and reports whether it did.
func (r *Reader) Next(c byte) bool {
	if !r.Left() || r.b[r.at] != c {
		return false
	}
	r.at++
	return true
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if r.err == nil && r.at == len(r.b) {
		r.Fail("truncated")
	}
	if r.err != nil {
		return 0
	}
	r.at++
	return r.b[r.at-1]
}

// Uint reads a number in the range [lo, hi].
func (r *Reader) Uint(field string, lo, hi uint64) uint64 {
	if r.err != nil {
		return 0
	}

	v, n := binary.Uvarint(r.b[r.at:])
	switch {
	case n == 0:
		r.Fail("truncated %s", field)
	case n < 0, n > 1 && r.b[r.at+n-1] == 0 && !r.overlong:
		r.Fail("%s is not in its shortest encoding", field)
	case v < lo || v > hi:
		r.Fail("%s is %d, must be %d to %d", field, v, lo, hi)
	default:
		r.at += n
		return v
	}
	return 0
}

// Bytes reads a string whose length is in [lo, hi], without copying it.
func (r *Reader) Bytes(field string, lo, hi int) []byte {
	n := int(r.Uint(field+" length", uint64(lo), uint64(hi)))
	return r.Fixed(field, n)
}

// Fixed reads n bytes without copying them. It returns nil if fewer remain.
func (r *Reader) Fixed(field string, n int) []byte {
	if r.err == nil && n > len(r.b)-r.at {
		r.Fail("truncated %s", field)
	}
	if r.err != nil {
		return nil
	}
	r.at += n
	return r.b[r.at-n : r.at : r.at]
}

// String reads a string whose length is in [lo, hi].
func (r *Reader) String(field string, lo, hi int) string {
	return string(r.Bytes(field, lo, hi))
}

// maxPreallocated limits how many elements are preallocated based on an untrusted count.
const maxPreallocated = 1024

// List reads a count, which must not exceed the given maximum, followed by that many elements.
func List[T any](r *Reader, field string, hi uint64, element func() T) []T {
	n := r.Uint("number of "+field, 0, hi)
	if n == 0 {
		return nil
	}

	l := make([]T, 0, min(n, uint64(len(r.b)-r.at), maxPreallocated)) // each element takes at least one byte
	for range n {
		if r.err != nil {
			return nil
		}
		l = append(l, element())
	}
	return l
}

// AppendBool appends 1 for true and 0 for false.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// Bool is the inverse of AppendBool.
func (r *Reader) Bool(field string) bool { return r.Uint(field, 0, 1) == 1 }
