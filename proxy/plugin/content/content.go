// Package content interprets the Content-Encoding and Content-Type of requests and responses, so that the gateway reads
// a body in the same way as its recipient.
package content

import (
	"bytes"
	"io"

	"github.com/klauspost/compress/gzip"

	"github.com/tollgate/tollgate/proxy/header"
)

// Header names, which must not be modified.
var (
	EncodingHeader       = []byte("Content-Encoding")
	TypeHeader           = []byte("Content-Type")
	AcceptEncodingHeader = []byte("Accept-Encoding")
)

var (
	identity = []byte("identity")
	// x-gzip means the same as gzip (RFC 9110 8.4.1.3).
	gzipCodings = [][]byte{[]byte("gzip"), []byte("x-gzip")}
)

// IsEncoded reports whether the body of a request or response is compressed.
func IsEncoded(fields header.List) bool {
	if _, has := fields.Value(EncodingHeader); !has {
		return false
	}
	coding, once := fields.Only(EncodingHeader)
	return !once || (len(coding) > 0 && !bytes.EqualFold(coding, identity))
}

// IsGzip reports whether gzip is a body's only encoding.
func IsGzip(fields header.List) bool {
	coding, once := fields.Only(EncodingHeader)
	return once && (bytes.EqualFold(coding, gzipCodings[0]) || bytes.EqualFold(coding, gzipCodings[1]))
}

// Gunzip returns a reader that decompresses a gzip body.
func Gunzip(pieces [][]byte) (io.Reader, error) {
	list := make([]io.Reader, len(pieces))
	for i, p := range pieces {
		list[i] = bytes.NewReader(p)
	}
	return gzip.NewReader(io.MultiReader(list...))
}

// Decode decompresses a gzip body. It returns false if the result exceeds the size limit, the data is corrupt,
// or the encoding is not gzip.
func Decode(fields header.List, into io.Writer, pieces [][]byte, limit int) (ok bool) {
	if !IsGzip(fields) {
		return false
	}

	r, err := Gunzip(pieces)
	if err != nil {
		return false
	}
	n, err := io.Copy(into, io.LimitReader(r, int64(limit)+1))
	return err == nil && n <= int64(limit)
}

// DeclaresOtherFormat reports whether the Content-Type tells the backend to read the body as something other
// than UTF-8 JSON, even if it looks like JSON. The media type for URL-encoded forms doesn't count, because curl
// -d sends it by default.
func DeclaresOtherFormat(fields header.List) bool {
	if _, has := fields.First(header.ContentType); !has {
		return false
	}

	value, once := fields.Only(TypeHeader)
	kind, _, _ := bytes.Cut(fields.MediaType(), []byte("/"))
	if !once || bytes.EqualFold(kind, []byte("multipart")) {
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

// readsLikeUTF8 reports whether JSON in this charset has the same structure and ASCII strings as in UTF-8.
func readsLikeUTF8(charset []byte) bool {
	for _, known := range [...]string{"utf-8", "utf8", "us-ascii", "iso-8859-1"} {
		if bytes.EqualFold(charset, []byte(known)) {
			return true
		}
	}
	return false
}

// OnlyGzip narrows the value of Accept-Encoding down to gzip or no compression.
func OnlyGzip(accepted []byte) []byte {
	for coding := range bytes.SplitSeq(accepted, []byte(",")) {
		if name, _, _ := bytes.Cut(coding, []byte(";")); bytes.EqualFold(header.Trim(name), gzipCodings[0]) {
			return header.Trim(coding)
		}
	}
	return identity
}

var eventStream = []byte("text/event-stream")

// IsEventStream reports whether a body consists of server-sent events.
func IsEventStream(fields header.List) bool { return bytes.EqualFold(fields.MediaType(), eventStream) }
