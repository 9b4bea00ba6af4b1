package stats

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// Counts are encoded as uvarints, both on disk and between nodes:
//
//	successes, failures, byGateway, micros, bytesOut
//	number of result codes, then for each: delta from the previous code, count
//	  (serverErrors comes first, as code 5)
//	number of buckets, then for each: delta from the previous bucket, count

// format is the version of this encoding and of the file layout.
const format = 1

// serverErrors is an otherwise unused result code. Counts.ServerErrors is encoded as the number of rejections
// with this code, so that releases without that field can read the same format.
const serverErrors = 5

var errEncoding = errors.New("invalid statistics encoding")

func appendCounts(b []byte, c *reqstats.Counts) []byte {
	for _, n := range [...]uint64{c.Successes, c.Failures, c.ByGateway, c.Micros, c.BytesOut} {
		b = binary.AppendUvarint(b, n)
	}

	rejections := c.Rejections
	if c.ServerErrors > 0 {
		rejections = append([]reqstats.Count{{Of: serverErrors, N: c.ServerErrors}}, rejections...)
	}
	return appendList(appendList(b, rejections), c.Times)
}

func appendList(b []byte, list []reqstats.Count) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	last := uint32(0)
	for _, c := range list {
		b = binary.AppendUvarint(b, uint64(c.Of-last))
		b = binary.AppendUvarint(b, c.N)
		last = c.Of
	}
	return b
}

// reader consumes values from b. After an error it returns zeros.
type reader struct {
	b   []byte
	err error
}

func (r *reader) fail() {
	r.err = errEncoding
	r.b = nil
}

func (r *reader) uvarint() uint64 {
	n, size := binary.Uvarint(r.b)
	if size <= 0 {
		r.fail()
		return 0
	}
	r.b = r.b[size:]
	return n
}

func (r *reader) text() string {
	n := r.uvarint()
	if n > uint64(len(r.b)) {
		r.fail()
		return ""
	}
	s := string(r.b[:n])
	r.b = r.b[n:]
	return s
}

func (r *reader) counts() (c reqstats.Counts) {
	for _, n := range [...]*uint64{&c.Successes, &c.Failures, &c.ByGateway, &c.Micros, &c.BytesOut} {
		*n = r.uvarint()
	}

	c.Rejections = r.list()
	c.Times = r.list()
	if len(c.Rejections) > 0 && c.Rejections[0].Of == serverErrors {
		c.ServerErrors = c.Rejections[0].N
		c.Rejections = c.Rejections[1:]
		if len(c.Rejections) == 0 {
			c.Rejections = nil
		}
	}
	return c
}

// list reads a list in ascending order. Each entry takes at least two bytes, which bounds the allocation that a
// corrupt length can cause.
func (r *reader) list() []reqstats.Count {
	n := r.uvarint()
	if n == 0 {
		return nil
	}
	if n > uint64(len(r.b)/2) {
		r.fail()
		return nil
	}

	list := make([]reqstats.Count, 0, n)
	key := uint64(0)
	for i := range n {
		delta := r.uvarint()
		key += delta
		isDuplicate := i > 0 && delta == 0
		if delta > math.MaxUint32 || key > math.MaxUint32 || isDuplicate {
			r.fail()
			return nil
		}
		list = append(list, reqstats.Count{Of: uint32(key), N: r.uvarint()})
	}
	return list
}

// decodeTotals decodes only the totals and ServerErrors, without allocating.
func decodeTotals(b []byte) (reqstats.Counts, error) {
	r := reader{b: b}
	c := reqstats.Counts{
		Successes: r.uvarint(),
		Failures:  r.uvarint(),
		ByGateway: r.uvarint(),
		Micros:    r.uvarint(),
		BytesOut:  r.uvarint(),
	}

	if codes := r.uvarint(); codes == 0 {
		return c, r.err
	}
	if firstCode := r.uvarint(); firstCode == serverErrors {
		c.ServerErrors = r.uvarint()
	}
	return c, r.err
}

// decodeCounts decodes the output of appendCounts and rejects trailing bytes.
func decodeCounts(b []byte) (reqstats.Counts, error) {
	r := reader{b: b}
	c := r.counts()
	if r.err == nil && len(r.b) > 0 {
		r.err = errEncoding
	}
	return c, r.err
}

// EncodePoints encodes points for another node. After the format byte, each point consists of its time as a
// uvarint, its length-prefixed endpoint and its counts.
func EncodePoints(points []Point) []byte {
	b := []byte{format}
	for i := range points {
		p := &points[i]
		b = binary.AppendUvarint(b, uint64(p.At))
		b = binary.AppendUvarint(b, uint64(len(p.Endpoint)))
		b = append(b, p.Endpoint...)
		b = appendCounts(b, &p.Counts)
	}
	return b
}

// DecodePoints decodes the output of EncodePoints.
func DecodePoints(b []byte) ([]Point, error) {
	if len(b) == 0 || b[0] != format {
		return nil, fmt.Errorf("%w: expected format %d", errEncoding, format)
	}

	var points []Point
	for r := (reader{b: b[1:]}); len(r.b) > 0; {
		p := Point{At: int64(r.uvarint() & math.MaxInt64), Endpoint: r.text()}
		p.Counts = r.counts()
		if r.err != nil {
			return nil, r.err
		}
		points = append(points, p)
	}
	return points, nil
}

// EncodeHours encodes hours for another node. After the format byte, each hour consists of its length-prefixed
// API name, the number of minutes, each minute's time delta and counts, and finally Recent.
func EncodeHours(list []Hour) []byte {
	b := []byte{format}
	for i := range list {
		h := &list[i]
		b = binary.AppendUvarint(b, uint64(len(h.API)))
		b = append(b, h.API...)
		b = binary.AppendUvarint(b, uint64(len(h.Minutes)))

		last := int64(0)
		for _, m := range h.Minutes {
			for _, n := range [...]uint64{uint64(m.At - last), m.Requests, m.ClientErrors, m.ServerErrors} {
				b = binary.AppendUvarint(b, n)
			}
			last = m.At
		}
		b = appendCounts(b, &h.Recent)
	}
	return b
}

// DecodeHours decodes the output of EncodeHours.
func DecodeHours(b []byte) ([]Hour, error) {
	if len(b) == 0 || b[0] != format {
		return nil, fmt.Errorf("%w: expected format %d", errEncoding, format)
	}

	var list []Hour
	for r := (reader{b: b[1:]}); len(r.b) > 0; {
		h := Hour{API: r.text()}
		last := uint64(0)
		for range min(r.uvarint(), HourMinutes) {
			last += r.uvarint()
			h.Minutes = append(h.Minutes, Minute{
				At:           int64(last & math.MaxInt64),
				Requests:     r.uvarint(),
				ClientErrors: r.uvarint(),
				ServerErrors: r.uvarint(),
			})
		}

		h.Recent = r.counts()
		if r.err != nil {
			return nil, r.err
		}
		list = append(list, h)
	}
	return list, nil
}
