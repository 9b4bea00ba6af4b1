// Package reqstats accumulates request counts, latencies and sizes per API and endpoint until they are
// collected.
package reqstats

import (
	"cmp"
	"math"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
)

// Other is the endpoint name for requests that are not tracked per endpoint.
const Other = "other"

// maxEndpoint limits an endpoint name's length in bytes, because names are stored with every minute of
// statistics. Longer ones count as Other.
const maxEndpoint = 8 << 10

// Recorder holds the active series. It is safe for concurrent use, and a nil Recorder creates no series.
type Recorder struct {
	mu sync.Mutex
	// live holds every series that may have counts. The value is true if the series is retired.
	live map[*Series]bool
}

// New returns an empty Recorder.
func New() *Recorder { return &Recorder{live: map[*Series]bool{}} }

// Outcome describes one completed request.
type Outcome struct {
	// Status is the HTTP status, and Code is the gateway's error code or 0.
	Status, Code int
	// ByGateway is true if the response did not come from a backend.
	ByGateway bool
	// Took is the total duration, and BytesOut is the size of the response body.
	Took     time.Duration
	BytesOut int64
}

// Series counts one endpoint's requests since the last Take. A nil Series counts nothing.
type Series struct {
	recorder      *Recorder
	api, endpoint string

	successes, failures, byGateway atomic.Uint64
	serverErrors                   atomic.Uint64
	micros, bytesOut               atomic.Uint64
	// rejections is indexed by apierror.Position.
	rejections [apierror.MaxCodes]atomic.Uint32
	// times holds the histogram buckets by octave. Each octave is allocated on first use.
	times [octaves]atomic.Pointer[[perOctave]atomic.Uint32]
	// dropped is true once the recorder has stopped tracking the series.
	dropped atomic.Bool
}

// Series creates a series. endpoint is "METHOD /pattern", or empty for unrouted requests.
func (r *Recorder) Series(api, endpoint string) *Series {
	if r == nil {
		return nil
	}
	if len(endpoint) > maxEndpoint {
		endpoint = Other
	}

	s := &Series{recorder: r, api: api, endpoint: endpoint}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.live[s] = false
	return s
}

// Retire marks a series as receiving no new requests. In-flight requests still count, however long they take,
// and the recorder drops the series once it is idle.
func (r *Recorder) Retire(s *Series) {
	if r == nil || s == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.live[s] = true
}

// Record counts a completed request. It only allocates on the first use of an octave.
func (s *Series) Record(o Outcome) {
	if s == nil {
		return
	}

	micros := uint64(max(0, o.Took.Microseconds()))
	s.count(bucketOf(micros))
	s.micros.Add(micros)
	if o.BytesOut > 0 {
		s.bytesOut.Add(uint64(o.BytesOut))
	}

	if o.ByGateway {
		s.byGateway.Add(1)
	}
	if o.Code != 0 {
		if i, ok := apierror.Position(o.Code); ok {
			s.rejections[i].Add(1)
		}
	}
	if o.Status >= 500 {
		s.serverErrors.Add(1)
	}

	// Update these last, so that a reader that sees the request also sees its other values.
	if o.Status < 400 {
		s.successes.Add(1)
	} else {
		s.failures.Add(1)
	}

	// The recorder sets dropped before its final read, so either it sees this request or we see the flag.
	if s.dropped.Load() {
		s.recorder.adopt(s)
	}
}

func (s *Series) count(bucket int) {
	octave := &s.times[bucket/perOctave]
	counts := octave.Load()
	if counts == nil {
		octave.CompareAndSwap(nil, new([perOctave]atomic.Uint32))
		counts = octave.Load()
	}
	counts[bucket%perOctave].Add(1)
}

// adopt resumes tracking a dropped series after a late request.
func (r *Recorder) adopt(s *Series) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.dropped.Store(false)
	r.live[s] = true
}

// Take reports and resets all counts. A request that completes concurrently is counted by either this call or
// the next, and its latency and bytes may be reported by a different call than its count. The same endpoint may
// be reported more than once.
func (r *Recorder) Take(visit func(api, endpoint string, c *Counts)) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for s, retired := range r.live {
		if s.isIdle() {
			if !retired {
				continue
			}
			delete(r.live, s)
			s.dropped.Store(true)
		}
		if c := s.counts(swap64, swap32); !c.Empty() {
			visit(s.api, s.endpoint, &c)
		}
	}
}

// Read reports an API's counts since the last Take without resetting them. The same endpoint may be reported
// more than once.
func (r *Recorder) Read(api string, visit func(endpoint string, c *Counts)) {
	r.read(func(s *Series) bool { return s.api == api }, func(_, endpoint string, c *Counts) { visit(endpoint, c) })
}

// ReadAll is like Read, for all APIs.
func (r *Recorder) ReadAll(visit func(api, endpoint string, c *Counts)) {
	r.read(func(*Series) bool { return true }, visit)
}

func (r *Recorder) read(wanted func(*Series) bool, visit func(api, endpoint string, c *Counts)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for s := range r.live {
		if wanted(s) && !s.isIdle() {
			c := s.counts((*atomic.Uint64).Load, (*atomic.Uint32).Load)
			visit(s.api, s.endpoint, &c)
		}
	}
}

func (s *Series) isIdle() bool { return s.successes.Load()|s.failures.Load() == 0 }

func swap64(a *atomic.Uint64) uint64 { return a.Swap(0) }

// swap32 avoids dirtying the cache line if the value is zero.
func swap32(a *atomic.Uint32) uint32 {
	if a.Load() == 0 {
		return 0
	}
	return a.Swap(0)
}

// counts reads the series using the given load or swap functions.
func (s *Series) counts(get64 func(*atomic.Uint64) uint64, get32 func(*atomic.Uint32) uint32) Counts {
	c := Counts{
		Successes:    get64(&s.successes),
		Failures:     get64(&s.failures),
		ByGateway:    get64(&s.byGateway),
		ServerErrors: get64(&s.serverErrors),
		Micros:       get64(&s.micros),
		BytesOut:     get64(&s.bytesOut),
	}

	for i, code := range apierror.Codes { // in ascending order
		if n := get32(&s.rejections[i]); n > 0 {
			c.Rejections = append(c.Rejections, Count{uint32(code), uint64(n)})
		}
	}

	for octave := range s.times {
		counts := s.times[octave].Load()
		if counts == nil {
			continue
		}
		for rest := range counts {
			if n := get32(&counts[rest]); n > 0 {
				c.Times = append(c.Times, Count{uint32(octave*perOctave + rest), uint64(n)})
			}
		}
	}
	return c
}

// Counts holds a series' statistics for some period. Counts can be added together.
type Counts struct {
	// Successes counts responses with a status below 400, and Failures counts the rest. ByGateway counts the
	// responses, successful or not, that didn't come from a backend.
	Successes, Failures, ByGateway uint64
	// ServerErrors counts the failures with a status of 500 or above.
	ServerErrors uint64
	// Micros is the total latency in microseconds, and BytesOut the total size of response bodies.
	Micros, BytesOut uint64
	// Rejections is keyed by result code and Times by bucket. Both are sorted and omit zero counts.
	Rejections, Times []Count
}

// Count is the count for one result code or bucket.
type Count struct {
	Of uint32
	N  uint64
}

// Total returns the number of requests.
func (c *Counts) Total() uint64 { return c.Successes + c.Failures }

// Empty reports whether nothing was counted.
func (c *Counts) Empty() bool {
	return c.Successes|c.Failures|c.ByGateway|c.Micros|c.BytesOut == 0 && len(c.Rejections)+len(c.Times) == 0
}

// Add adds other to c without retaining its slices.
func (c *Counts) Add(other *Counts) {
	c.Successes += other.Successes
	c.Failures += other.Failures
	c.ByGateway += other.ByGateway
	c.ServerErrors += other.ServerErrors
	c.Micros += other.Micros
	c.BytesOut += other.BytesOut
	c.Rejections = merge(c.Rejections, other.Rejections)
	c.Times = merge(c.Times, other.Times)
}

// merge sums two sorted lists. The result never shares memory with b.
func merge(a, b []Count) []Count {
	if len(b) == 0 {
		return a
	}

	sum := make([]Count, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		switch cmp.Compare(a[0].Of, b[0].Of) {
		case -1:
			sum = append(sum, a[0])
			a = a[1:]
		case 1:
			sum = append(sum, b[0])
			b = b[1:]
		default:
			sum = append(sum, Count{a[0].Of, a[0].N + b[0].N})
			a, b = a[1:], b[1:]
		}
	}
	return append(append(sum, a...), b...)
}

// Mean returns the average latency, or 0 if there were no requests.
func (c *Counts) Mean() time.Duration {
	if c.Total() == 0 {
		return 0
	}
	return time.Duration(float64(c.Micros) / float64(c.Total()) * float64(time.Microsecond))
}

// Quantile returns the q-quantile of the latency, for q from 0 to 1, or 0 if there were no requests. The result
// is a bucket's midpoint, which is accurate to within 1/32.
func (c *Counts) Quantile(q float64) time.Duration {
	var n uint64
	for _, b := range c.Times {
		n += b.N
	}

	rank := uint64(math.Ceil(q * float64(n)))
	for _, b := range c.Times {
		if b.N >= rank {
			return midpoint(int(b.Of))
		}
		rank -= b.N
	}
	return 0
}

// The histogram is log-linear: a latency in microseconds is assigned to a bucket by its five leading bits. The
// first buckets are 1 µs wide and the width doubles with each later octave, so a bucket spans at most 1/16 of
// its value. All histograms use the same buckets, so they can be added together.
const (
	// octaves covers up to 2^36 µs, or 19 hours. Longer latencies are clamped.
	octaves = 33
	// perOctave is the number of buckets per octave. An octave's 32-bit counters fill one cache line.
	perOctave = 16
	maxMicros = 1<<36 - 1

	// Buckets is the total number of buckets.
	Buckets = octaves * perOctave
)

// bucketOf returns the bucket for a latency in microseconds.
func bucketOf(micros uint64) int {
	micros = min(micros, maxMicros)
	octave := max(0, bits.Len64(micros)-4) // from octave 1 on, the leading bit is always set
	if octave == 0 {
		return int(micros)
	}
	return octave*perOctave + int(micros>>(octave-1)) - perOctave
}

// midpoint returns a bucket's midpoint.
func midpoint(bucket int) time.Duration {
	octave := bucket / perOctave
	rest := bucket % perOctave
	if octave == 0 {
		return time.Duration(rest) * time.Microsecond
	}

	low := uint64(perOctave+rest) << (octave - 1)
	width := uint64(1) << (octave - 1)
	return time.Duration(low)*time.Microsecond + time.Duration(width-1)*time.Microsecond/2
}
