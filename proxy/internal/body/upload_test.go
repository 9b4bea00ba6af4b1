package body

import (
	"io"
	"testing"
)

// nobody owns the uploads of tests.
type nobody struct{}

func (nobody) Contain(*error)   {}
func (nobody) Halt()            {}
func (nobody) Trailers() []byte { return nil }

// TestUploadRead: when the last byte of a body was read, nothing of it is under way, even if the
// backend has answered before the upload is closed. Otherwise the client would lose its connection.
func TestUploadRead(t *testing.T) {
	t.Parallel()
	for _, length := range []int64{4, Chunked} {
		data := "body"
		if length == Chunked {
			data = "4\r\nbody\r\n0\r\n\r\n"
		}
		var r Reader
		r.Start(&script{data: []byte(data), step: 2}, length, Limits{Body: 10, Trailers: 10})
		u := NewUpload(nobody{}, &r, Held{Pieces: [][]byte{make([]byte, 0, 8)}})
		var err error
		for err == nil {
			if !u.UnderWay() {
				t.Fatalf("length %d: not under way before its end", length)
			}
			_, err = u.Next()
		}
		if err != io.EOF || u.UnderWay() {
			t.Errorf("length %d: %v, under way: %t", length, err, u.UnderWay())
		}
		u.Close()
		u.End() // waits for nothing
	}
}
