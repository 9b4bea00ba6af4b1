package plugin

import (
	"bytes"
	"io"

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

// isGzip reports whether gzip is a body's only encoding.
func isGzip(fields header.List) bool {
	coding, once := fields.Only(contentEncoding)
	return once && (bytes.EqualFold(coding, gzipCodings[0]) || bytes.EqualFold(coding, gzipCodings[1]))
}

// gunzip returns a reader that decompresses a gzip body.
func gunzip(pieces [][]byte) (io.Reader, error) {
	list := make([]io.Reader, len(pieces))
	for i, p := range pieces {
		list[i] = bytes.NewReader(p)
	}
	return gzip.NewReader(io.MultiReader(list...))
}

// decode decompresses a gzip body. It returns false if the result exceeds the size limit, the data is corrupt,
// or the encoding is not gzip.
func decode(fields header.List, into io.Writer, pieces [][]byte, most int) (ok bool) {
	if !isGzip(fields) {
		return false
	}
	r, err := gunzip(pieces)
	if err != nil {
		return false
	}
	n, err := io.Copy(into, io.LimitReader(r, int64(most)+1))
	return err == nil && n <= int64(most)
}

// declaresOtherFormat reports whether the Content-Type tells the backend to read the body as something other
// than UTF-8 JSON, even if it looks like JSON. The media type for URL-encoded forms doesn't count, because curl
// -d sends it by default.
func declaresOtherFormat(fields header.List) bool {
	if _, has := fields.First(header.ContentType); !has {
		return false
	}
	value, once := fields.Only(contentTypeName)
	if kind, _, _ := bytes.Cut(fields.MediaType(), []byte("/")); !once || bytes.EqualFold(kind, []byte("multipart")) {
		return true
	}
	for parameter := range bytes.SplitSeq(value, []byte(";")) {
		name, charset, _ := bytes.Cut(parameter, []byte("="))
		if bytes.EqualFold(header.Trim(name), []byte("charset")) && !readsLikeUTF8(bytes.Trim(charset, " \t\"")) {
			return true
		}
	}
	return false
}

var contentTypeName = []byte("Content-Type")

// readsLikeUTF8 reports whether JSON in this charset has the same structure and ASCII strings as in UTF-8.
func readsLikeUTF8(charset []byte) bool {
	for _, known := range [...]string{"utf-8", "utf8", "us-ascii", "iso-8859-1"} {
		if bytes.EqualFold(charset, []byte(known)) {
			return true
		}
	}
	return false
}
