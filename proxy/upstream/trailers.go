package upstream

import (
	"slices"
	"strconv"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// The trailers of a request follow its last chunk. The gateway passes on only trailers that the
// client has announced. Plugins see the announced names, and hide the fields that the gateway
// itself sets.

// Hide removes a field from the request to the backend, from the header and from the trailers.
func (r *Request) Hide(name []byte, why header.Traits) {
	r.Fields.Mark(name, why)
	r.Announced.Mark(name, why)
}

// chunked reports whether the body is sent in chunks.
func (r *Request) chunked() bool {
	return r.Coming != nil && r.Length < 0 || slices.ContainsFunc(r.Announced, r.mayFollow)
}

func (r *Request) mayFollow(f header.Field) bool {
	return f.Traits&(notTrailers|r.Without|header.Withheld) == 0
}

// announced returns a copy of the announced fields that may follow the body.
func (r *Request) announced() (fields header.List) {
	for _, f := range r.Announced {
		if r.mayFollow(f) {
			fields = append(fields, header.Field{Name: append([]byte(nil), f.Name...)})
		}
	}
	return fields
}

// appendAnnounced appends a Trailer field for each trailer that may follow the body.
func (r *Request) appendAnnounced(dst []byte) []byte {
	for _, f := range r.announced() {
		dst = header.AppendLine(dst, trailerName, f.Name)
	}
	return dst
}

var trailerName = []byte("Trailer")

// appendChunks appends Body and Trailers in chunked encoding.
func (r *Request) appendChunks(dst []byte) []byte {
	for _, piece := range r.Body {
		dst = append(strconv.AppendInt(dst, int64(len(piece)), 16), "\r\n"...)
		dst = append(append(dst, piece...), "\r\n"...)
	}
	return appendLastChunk(dst, r.announced(), r.Trailers)
}

// appendLastChunk appends the last chunk and the trailers. Trailers that were not announced are
// dropped.
func appendLastChunk(dst []byte, announced header.List, trailers []byte) []byte {
	dst = append(dst, "0\r\n"...)
	for len(announced) > 0 && len(trailers) > 0 {
		line, rest, err := httpsyntax.Line(trailers)
		if err != nil {
			break // cannot happen: the lines were checked before
		}
		trailers = rest
		f, err := httpsyntax.Field(line)
		if err != nil {
			continue
		}
		if _, ok := announced.Value(f.Name); ok {
			dst = header.AppendLine(dst, f.Name, f.Value)
		}
	}
	return append(dst, "\r\n"...)
}
