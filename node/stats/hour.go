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
	// HourMinutes is how many minutes an Hour has, the running one included.
	HourMinutes = 60
	// RecentMinutes is how many of them Hour.Recent adds up.
	RecentMinutes = 5
)

// Hour is what happened to the requests of a domain in the last hour.
type Hour struct {
	Domain string
	// Minutes are in order of time. Minutes without requests are left out.
	Minutes []Minute
	// Recent is the sum of the last RecentMinutes.
	Recent reqstats.Counts
}

// Minute is a minute that begins At, in Unix seconds.
type Minute struct {
	At                                   int64
	Requests, ClientErrors, ServerErrors uint64
}

// hours has the last hour of all domains in memory, so that a look at all of them reads no
// file. Stats.mu protects it.
type hours map[string]*hourOf

// hourOf has a place for each minute of the hour; a place of an earlier minute is free.
type hourOf struct {
	minutes [HourMinutes]Minute
	recent  [RecentMinutes]struct {
		at int64
		reqstats.Counts
	}
}

// add counts in what happened in a minute.
func (h hours) add(at int64, domain string, c *reqstats.Counts) {
	of := h[domain]
	if of == nil {
		of = &hourOf{}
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

// forget lets go of domains without a request in the hour that ends with the minute now.
func (h hours) forget(now int64) {
	maps.DeleteFunc(h, func(_ string, of *hourOf) bool {
		return !slices.ContainsFunc(of.minutes[:], func(m Minute) bool { return m.inHour(now) })
	})
}

// inHour tells whether a minute belongs to the hour that ends with the minute now.
func (m Minute) inHour(now int64) bool {
	return m.Requests > 0 && m.At <= now && m.At > now-HourMinutes*minute
}

// list copies what belongs to the hour that ends with the minute now.
func (h hours) list(now int64) []Hour {
	list := make([]Hour, 0, len(h))
	for domain, of := range h {
		one := Hour{Domain: domain}
		for i := range int64(HourMinutes) { // from the place behind that of now, the oldest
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
	slices.SortFunc(list, func(a, b Hour) int { return cmp.Compare(a.Domain, b.Domain) })
	return list
}

// Hour tells what happened to the requests of all domains in the last hour, up to this
// moment. It reads no file, and so works while the disk fails.
func (s *Stats) Hour() []Hour {
	s.mu.Lock()
	defer s.mu.Unlock()
	running := hours{}
	s.cfg.Recorder.ReadAll(func(domain, _ string, c *reqstats.Counts) { running.add(s.minute, domain, c) })
	return MergeHours([][]Hour{s.hours.list(s.minute), running.list(s.minute)})
}

// recall adds the last hour of a file to hours. Nothing of this process is in the file yet.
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

// MergeHours adds up what the members of a cluster say of the same hour. The result is in
// the order of the domains.
func MergeHours(responses [][]Hour) []Hour {
	all := map[string]*Hour{}
	for _, response := range responses {
		for _, h := range response {
			sum := all[h.Domain]
			if sum == nil {
				all[h.Domain] = &h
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

// mergeMinutes adds up two lists in order of time.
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

// EncodeHours puts hours into a message between nodes: the format, and of each hour the
// length of its domain, the domain, the number of its minutes, of each minute its distance
// from the one before and its counts, and then Recent.
func EncodeHours(list []Hour) []byte {
	b := []byte{format}
	for i := range list {
		h := &list[i]
		b = binary.AppendUvarint(b, uint64(len(h.Domain)))
		b = append(b, h.Domain...)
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

// DecodeHours reads what EncodeHours has written.
func DecodeHours(b []byte) ([]Hour, error) {
	if len(b) == 0 || b[0] != format {
		return nil, fmt.Errorf("%w: it is not of format %d", errEncoding, format)
	}
	var list []Hour
	for r := (reader{b: b[1:]}); len(r.b) > 0; {
		h := Hour{Domain: r.text()}
		last := uint64(0)
		for range min(r.uvarint(), HourMinutes) {
			last += r.uvarint()
			h.Minutes = append(h.Minutes, Minute{At: int64(last & math.MaxInt64), Requests: r.uvarint(), ClientErrors: r.uvarint(), ServerErrors: r.uvarint()})
		}
		if h.Recent = r.counts(); r.err != nil {
			return nil, r.err
		}
		list = append(list, h)
	}
	return list, nil
}

// Counts are kept, and sent between nodes, as uvarints:
//
//	successes, failures, byGateway, micros, bytesOut
//	number of result codes, then of each: its distance from the one before, count
//	  (serverErrors is the first of them, under the code 5)
//	number of buckets, then of each: its distance from the one before, count

// format is the version of this encoding and of the file's layout.
const format = 1

// serverErrors is a result code that no refusal has. Under it, Counts.ServerErrors is among
// the refusals, so that releases without that field read the same format.
const serverErrors = 5

var errEncoding = errors.New("the encoding of statistics is broken")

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

// reader takes values off the front of b; after an error it gives zeros.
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
		if c.Rejections = c.Rejections[1:]; len(c.Rejections) == 0 {
			c.Rejections = nil
		}
	}
	return c
}

// list reads a list in ascending order. Each of its entries takes two bytes or more,
// which bounds what a broken length can ask for.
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

// decodeTotals reads only the numbers in front of the lists, and ServerErrors. It allocates
// nothing.
func decodeTotals(b []byte) (reqstats.Counts, error) {
	r := reader{b: b}
	c := reqstats.Counts{Successes: r.uvarint(), Failures: r.uvarint(), ByGateway: r.uvarint(), Micros: r.uvarint(), BytesOut: r.uvarint()}
	if r.uvarint() > 0 && r.uvarint() == serverErrors {
		c.ServerErrors = r.uvarint()
	}
	return c, r.err
}

// decodeCounts reads what appendCounts has written, and nothing behind it.
func decodeCounts(b []byte) (reqstats.Counts, error) {
	r := reader{b: b}
	c := r.counts()
	if r.err == nil && len(r.b) > 0 {
		r.err = errEncoding
	}
	return c, r.err
}

// EncodePoints puts points into a message between nodes: the format, and of each point
// its time as a uvarint, the length of its endpoint, the endpoint, and its counts.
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

// DecodePoints reads what EncodePoints has written.
func DecodePoints(b []byte) ([]Point, error) {
	if len(b) == 0 || b[0] != format {
		return nil, fmt.Errorf("%w: it is not of format %d", errEncoding, format)
	}
	var points []Point
	for r := (reader{b: b[1:]}); len(r.b) > 0; {
		p := Point{At: int64(r.uvarint() & math.MaxInt64), Endpoint: r.text()}
		if p.Counts = r.counts(); r.err != nil {
			return nil, r.err
		}
		points = append(points, p)
	}
	return points, nil
}
