package body

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// read is what a Reader makes of a body that comes in pieces.
func read(data []byte, step int, length int64, limits Limits) (body []byte, n int, err error) {
	src := &script{data: data, step: step}
	var r Reader
	r.Start(src, length, limits)
	body, err = io.ReadAll(&r)
	return body, src.r, err
}

var testLimits = Limits{Body: 1000, Trailers: 300}

// TestLength: a body of a known length is read to just that, or broken.
func TestLength(t *testing.T) {
	const data = "abcdefGET /"
	for step := 1; step < 12; step++ {
		for length := range int64(len(data) + 1) {
			body, n, err := read([]byte(data), step, length, testLimits)
			if err != nil || string(body) != data[:length] || int64(n) != length {
				t.Errorf("length %d, step %d: %q, %d taken, %v", length, step, body, n, err)
			}
		}
		if body, _, err := read([]byte(data), step, 12, testLimits); err != io.ErrUnexpectedEOF {
			t.Errorf("cut off: %q, %v", body, err)
		}
	}
}

// TestSkip: what is buffered is dropped, and nothing is waited for.
func TestSkip(t *testing.T) {
	const data = "3\r\nabc\r\n2;x\r\nde\r\n0\r\nX: y\r\n\r\n"
	for step := 1; step <= len(data); step++ {
		src := &script{data: []byte(data + "GET"), step: step}
		var r Reader
		r.Start(src, Chunked, testLimits)
		for !r.Skip() {
			if r.Err() != nil || len(src.Buffered()) > 0 || src.Fill() != nil {
				t.Fatalf("steps of %d: %v at %d", step, r.Err(), src.r)
			}
		}
		if src.r != len(data) || !r.Done() {
			t.Errorf("steps of %d: skipped to %d", step, src.r)
		}
	}
	src := &script{data: []byte("3\nabc"), step: 10}
	var r Reader
	r.Start(src, Chunked, testLimits)
	_ = src.Fill()
	if r.Skip() || !errors.As(r.Err(), new(httpsyntax.Malformed)) {
		t.Errorf("malformed: %v", r.Err())
	}
}

func BenchmarkChunks(b *testing.B) {
	data := []byte(strings.Repeat("400\r\n"+strings.Repeat("x", 1024)+"\r\n", 100) + "0\r\n\r\n")
	buf := make([]byte, 16<<10)
	b.SetBytes(int64(len(data)))
	b.ReportAllocs()
	for b.Loop() {
		src := script{data: data, step: 4 << 10}
		var r Reader
		r.Start(&src, Chunked, Limits{Body: 1 << 20, Trailers: 100})
		for {
			if _, err := r.Read(buf); err == io.EOF {
				break
			} else if err != nil {
				b.Fatal(err)
			}
		}
	}
}
