package stats

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

const (
	// HourMinutes is the number of minutes in an Hour, including the current one.
	HourMinutes = 60
	// RecentMinutes is the number of minutes that Hour.Recent covers.
	RecentMinutes = 5
)

// Hour summarizes an API's requests over the last hour.
type Hour struct {
	API string
	// Minutes is in chronological order and omits minutes with no requests.
	Minutes []Minute
	// Recent is the sum of the last RecentMinutes.
	Recent reqstats.Counts
}

// Minute contains the counts for the minute that starts at At, in Unix seconds.
type Minute struct {
	At                                   int64
	Requests, ClientErrors, ServerErrors uint64
}

// hours keeps the last hour of every API in memory, so that an overview needs no disk access. It is guarded by
// Stats.mu.
type hours map[string]*minuteRing

// minuteRing is a ring buffer with one entry per minute. Outdated entries are overwritten.
type minuteRing struct {
	minutes [HourMinutes]Minute
	recent  [RecentMinutes]struct {
		at int64
		reqstats.Counts
	}
}

// add adds counts to a minute.
func (h hours) add(at int64, domain string, c *reqstats.Counts) {
	of := h[domain]
	if of == nil {
		of = &minuteRing{}
		h[domain] = of
	}
	m := &of.minutes[at/minute%HourMinutes]
	if m.At > at {
		return // the clock was set back by an hour
	}
	if m.At < at {
		*m = Minute{At: at}
	}
	m.Requests += c.Total()
	m.ClientErrors += c.Failures - min(c.Failures, c.ServerErrors)
	m.ServerErrors += c.ServerErrors
	r := &of.recent[at/minute%RecentMinutes]
	if r.at < at {
		r.at, r.Counts = at, reqstats.Counts{}
	}
	if r.at == at {
		r.Add(c)
	}
}

// forget drops APIs that had no requests in the hour that ends with the given minute.
func (h hours) forget(now int64) {
	maps.DeleteFunc(h, func(_ string, of *minuteRing) bool {
		return !slices.ContainsFunc(of.minutes[:], func(m Minute) bool { return m.inHour(now) })
	})
}

// inHour reports whether m has requests and falls in the hour that ends with the given minute.
func (m Minute) inHour(now int64) bool {
	return m.Requests > 0 && m.At <= now && m.At > now-HourMinutes*minute
}

// list returns a copy of the hour that ends with the given minute.
func (h hours) list(now int64) []Hour {
	list := make([]Hour, 0, len(h))
	for domain, of := range h {
		one := Hour{API: domain}
		for i := range int64(HourMinutes) { // oldest first
			if m := of.minutes[(now/minute+1+i)%HourMinutes]; m.inHour(now) {
				one.Minutes = append(one.Minutes, m)
			}
		}
		for i := range of.recent {
			if r := &of.recent[i]; r.at <= now && r.at > now-RecentMinutes*minute {
				one.Recent.Add(&r.Counts)
			}
		}
		if len(one.Minutes) > 0 {
			list = append(list, one)
		}
	}
	slices.SortFunc(list, func(a, b Hour) int { return cmp.Compare(a.API, b.API) })
	return list
}

// Hour returns the last hour for every API, including the current minute. It does not read the file, so it
// works even if the disk fails.
func (s *Stats) Hour() []Hour {
	s.mu.Lock()
	defer s.mu.Unlock()
	running := hours{}
	s.cfg.Recorder.ReadAll(func(domain, _ string, c *reqstats.Counts) { running.add(s.minute, domain, c) })
	return MergeHours([][]Hour{s.hours.list(s.minute), running.list(s.minute)})
}

// recall loads the last hour from a file that this process has not yet written to.
func (s *Stats) recall(f *file) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return guarded(func() error {
		return f.db.View(func(tx *bbolt.Tx) error {
			c, domain := tx.Bucket(bucketName(minute)).Cursor(), ""
			from := binary.BigEndian.AppendUint32(nil, uint32(max(0, s.minute/minute-HourMinutes+1)))
			for k, v := c.Seek(from); len(k) > len(from); k, v = c.Next() {
				decode := decodeTotals
				if timeOf(k) > s.minute-RecentMinutes*minute {
					decode = decodeCounts
				}
				counts, err := decode(v)
				if err != nil {
					return fmt.Errorf("%w: %w", errDamaged, err)
				}
				if name, _, _ := bytes.Cut(k[len(from):], []byte{0}); string(name) != domain {
					domain = string(name)
				}
				s.hours.add(timeOf(k), domain, &counts)
			}
			return nil
		})
	})
}

// MergeHours sums the members' reports for the same hour, sorted by API.
func MergeHours(responses [][]Hour) []Hour {
	all := map[string]*Hour{}
	for _, response := range responses {
		for _, h := range response {
			sum := all[h.API]
			if sum == nil {
				all[h.API] = &h
				continue
			}
			sum.Minutes = mergeMinutes(sum.Minutes, h.Minutes)
			sum.Recent.Add(&h.Recent)
		}
	}
	list := make([]Hour, 0, len(all))
	for _, domain := range slices.Sorted(maps.Keys(all)) {
		list = append(list, *all[domain])
	}
	return list
}

// mergeMinutes sums two lists, in chronological order.
func mergeMinutes(a, b []Minute) (sum []Minute) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(a, b Minute) int { return cmp.Compare(a.At, b.At) })
	for _, m := range all {
		if n := len(sum); n > 0 && sum[n-1].At == m.At {
			sum[n-1].Requests += m.Requests
			sum[n-1].ClientErrors += m.ClientErrors
			sum[n-1].ServerErrors += m.ServerErrors
			continue
		}
		sum = append(sum, m)
	}
	return sum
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
			h.Minutes = append(h.Minutes, Minute{At: int64(last & math.MaxInt64), Requests: r.uvarint(), ClientErrors: r.uvarint(), ServerErrors: r.uvarint()})
		}
		h.Recent = r.counts()
		if r.err != nil {
			return nil, r.err
		}
		list = append(list, h)
	}
	return list, nil
}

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

func (r *reader) uvarint() uint64 {
	n, size := binary.Uvarint(r.b)
	if size <= 0 {
		r.err, r.b = errEncoding, nil
		return 0
	}
	r.b = r.b[size:]
	return n
}

func (r *reader) text() string {
	n := r.uvarint()
	if n > uint64(len(r.b)) {
		r.err, r.b = errEncoding, nil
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
	c.Rejections, c.Times = r.list(), r.list()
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
	if n == 0 || n > uint64(len(r.b)/2) {
		if n != 0 {
			r.err, r.b = errEncoding, nil
		}
		return nil
	}
	list := make([]reqstats.Count, 0, n)
	of := uint64(0)
	for i := range n {
		step := r.uvarint()
		of += step
		if step > math.MaxUint32 || of > math.MaxUint32 || i > 0 && step == 0 {
			r.err, r.b = errEncoding, nil
			return nil
		}
		list = append(list, reqstats.Count{Of: uint32(of), N: r.uvarint()})
	}
	return list
}

// decodeTotals decodes only the totals and ServerErrors, without allocating.
func decodeTotals(b []byte) (reqstats.Counts, error) {
	r := reader{b: b}
	c := reqstats.Counts{Successes: r.uvarint(), Failures: r.uvarint(), ByGateway: r.uvarint(), Micros: r.uvarint(), BytesOut: r.uvarint()}
	if r.uvarint() > 0 && r.uvarint() == serverErrors {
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
