package plugin

import (
	"bytes"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"

	"github.com/tollgate/tollgate/proxy/header"
)

var (
	contentEncoding = []byte("Content-Encoding")
	identity        = []byte("identity")
	// x-gzip means the same as gzip (RFC 9110 8.4.1.3).
	gzipCodings = [][]byte{[]byte("gzip"), []byte("x-gzip")}
)

// isEncoded reports whether the body of a request or response is compressed.
func isEncoded(fields header.List) bool {
	if _, has := fields.Value(contentEncoding); !has {
		return false
	}
	coding, once := fields.Only(contentEncoding)
	return !once || len(coding) > 0 && !bytes.EqualFold(coding, identity)
}

// buffers are for decoded bodies, and for joining bodies that are held in several pieces.
var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// putBuffer puts a buffer back into the pool. It drops large buffers.
func putBuffer(b *bytes.Buffer) {
	if b.Cap() <= 128<<10 {
		b.Reset()
		buffers.Put(b)
	}
}

// decode decompresses a body of at most `most` bytes. ok is false if the decompressed body is
// larger, if the body is damaged, or if its coding is not gzip.
func decode(fields header.List, into io.Writer, pieces [][]byte, most int) (ok bool) {
	coding, once := fields.Only(contentEncoding)
	if !once || !bytes.EqualFold(coding, gzipCodings[0]) && !bytes.EqualFold(coding, gzipCodings[1]) {
		return false
	}
	list := make([]io.Reader, len(pieces))
	for i, p := range pieces {
		list[i] = bytes.NewReader(p)
	}
	r, err := gzip.NewReader(io.MultiReader(list...))
	if err != nil {
		return false
	}
	n, err := io.Copy(into, io.LimitReader(r, int64(most)+1))
	return err == nil && n <= int64(most)
}
