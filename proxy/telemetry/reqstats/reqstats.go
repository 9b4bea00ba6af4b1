// Package reqstats counts calls for statistics: what happened to them, how long they
// took and what they carried, by domain and endpoint, until somebody takes it.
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

// Other is the endpoint of what is not told apart by endpoint.
const Other = "other"

// maxEndpoint bounds an endpoint's name in bytes. Calls of one that is longer count as
// Other: names are kept with each minute.
const maxEndpoint = 8 << 10

// Recorder has the series that are counted now. All methods may be called at any time
// from any goroutine, and those of a nil one do nothing.
type Recorder struct {
	mu sync.Mutex
	// live has the series that may have calls; the value tells whether the series
	// is retired.
	live map[*Series]bool
}

// New is a Recorder without series.
func New() *Recorder { return &Recorder{live: map[*Series]bool{}} }

// Outcome is what is counted of one call.
type Outcome struct {
	// Status is that of the answer, Code the result code of a refusal or 0.
	Status, Code int
	// ByGateway: no backend has given the answer.
	ByGateway bool
	// Took is the time of the whole call, BytesOut is bytes of its answer's body.
	Took     time.Duration
	BytesOut int64
}

// Series counts the calls of one endpoint since they were last taken. A nil one counts
// nothing.
type Series struct {
	recorder         *Recorder
	domain, endpoint string

	successes, failures, byGateway atomic.Uint64
	serverErrors                   atomic.Uint64
	micros, bytesOut               atomic.Uint64
	// rejections is by apierror.Place.
	rejections [apierror.MaxCodes]atomic.Uint32
	// times has the buckets by octave; one is nil before it has a time.
	times [octaves]atomic.Pointer[[perOctave]atomic.Uint32]
	// dropped: the recorder does not look here any more.
	dropped atomic.Bool
}

// Series begins a series. An endpoint is METHOD /pattern, or empty for the calls of a
// domain without one.
func (r *Recorder) Series(domain, endpoint string) *Series {
	if r == nil {
		return nil
	}
	if len(endpoint) > maxEndpoint {
		endpoint = Other
	}
	s := &Series{recorder: r, domain: domain, endpoint: endpoint}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.live[s] = false
	return s
}

// Retire says that a series gets no new calls. Those under way still count, however
// long they take; the recorder lets go of the series when it is quiet.
func (r *Recorder) Retire(s *Series) {
	if r == nil || s == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.live[s] = true
}

// Record counts a call that has ended. It allocates nothing, but for the first time in
// an octave.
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
	// These come last: a series whose calls are seen has the rest of them, too.
	if o.Status < 400 {
		s.successes.Add(1)
	} else {
		s.failures.Add(1)
	}
	// The recorder sets this before it looks for the last time, so that either it has
	// seen the call or the call sees this.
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

// adopt takes a series back that a call has outlived.
func (r *Recorder) adopt(s *Series) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.dropped.Store(false)
	r.live[s] = true
}

// Take hands out what was counted since the last time, and counts anew. A call that
// ends meanwhile is in one of the two, though its time and its bytes may be in the
// other. A domain and an endpoint may come more than once.
func (r *Recorder) Take(each func(domain, endpoint string, c *Counts)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for s, retired := range r.live {
		if s.quiet() {
			if !retired {
				continue
			}
			delete(r.live, s)
			s.dropped.Store(true)
		}
		if c := s.counts(swap64, swap32); !c.Empty() {
			each(s.domain, s.endpoint, &c)
		}
	}
}

// Read hands out what was counted of a domain since it was last taken, and leaves it
// there. An endpoint may come more than once.
func (r *Recorder) Read(domain string, each func(endpoint string, c *Counts)) {
	r.read(func(s *Series) bool { return s.domain == domain }, func(_, endpoint string, c *Counts) { each(endpoint, c) })
}

// ReadAll is Read for all domains.
func (r *Recorder) ReadAll(each func(domain, endpoint string, c *Counts)) {
	r.read(func(*Series) bool { return true }, each)
}

func (r *Recorder) read(wanted func(*Series) bool, each func(domain, endpoint string, c *Counts)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for s := range r.live {
		if wanted(s) && !s.quiet() {
			c := s.counts((*atomic.Uint64).Load, (*atomic.Uint32).Load)
			each(s.domain, s.endpoint, &c)
		}
	}
}

func (s *Series) quiet() bool { return s.successes.Load()|s.failures.Load() == 0 }

func swap64(a *atomic.Uint64) uint64 { return a.Swap(0) }

// swap32 leaves a line of the cache alone where there is nothing to take.
func swap32(a *atomic.Uint32) uint32 {
	if a.Load() == 0 {
		return 0
	}
	return a.Swap(0)
}

// counts is what has been counted, got as the two functions get it.
func (s *Series) counts(get64 func(*atomic.Uint64) uint64, get32 func(*atomic.Uint32) uint32) Counts {
	c := Counts{Successes: get64(&s.successes), Failures: get64(&s.failures), ByGateway: get64(&s.byGateway), ServerErrors: get64(&s.serverErrors), Micros: get64(&s.micros), BytesOut: get64(&s.bytesOut)}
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

// Counts is what is kept of the calls of one series in some time. Two of them add up.
type Counts struct {
	// Successes are answers with a status below 400, Failures the others.
	// ByGateway are those of both that no backend has given.
	Successes, Failures, ByGateway uint64
	// ServerErrors are the Failures with a status from 500 on.
	ServerErrors uint64
	// Micros is the time of all calls together, in µs; BytesOut is bytes of the
	// bodies of their answers.
	Micros, BytesOut uint64
	// Rejections is by result code, Times by bucket: in ascending order, and none of
	// them is 0.
	Rejections, Times []Count
}

// Count is how many there are of a result code or of a bucket.
type Count struct {
	Of uint32
	N  uint64
}

// Total is how many calls there were.
func (c *Counts) Total() uint64 { return c.Successes + c.Failures }

// Empty tells whether there is nothing to be kept.
func (c *Counts) Empty() bool {
	return c.Successes|c.Failures|c.ByGateway|c.Micros|c.BytesOut == 0 && len(c.Rejections)+len(c.Times) == 0
}

// Add adds the other's calls. The lists of the other stay its own.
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

// merge is the sum of two lists in ascending order, in a list of its own.
func merge(a, b []Count) []Count {
	if len(b) == 0 {
		return a
	}
	sum := make([]Count, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		switch cmp.Compare(a[0].Of, b[0].Of) {
		case -1:
			sum, a = append(sum, a[0]), a[1:]
		case 1:
			sum, b = append(sum, b[0]), b[1:]
		default:
			sum = append(sum, Count{a[0].Of, a[0].N + b[0].N})
			a, b = a[1:], b[1:]
		}
	}
	return append(append(sum, a...), b...)
}

// Mean is how long a call took on average; 0 without calls.
func (c *Counts) Mean() time.Duration {
	if c.Total() == 0 {
		return 0
	}
	return time.Duration(float64(c.Micros) / float64(c.Total()) * float64(time.Microsecond))
}

// Quantile is the time that the part q of the calls, 0 to 1, took at most: the middle
// of the bucket of that call, at most 1/32 off. It is 0 without calls.
func (c *Counts) Quantile(q float64) time.Duration {
	var n uint64
	for _, b := range c.Times {
		n += b.N
	}
	rank := uint64(math.Ceil(q * float64(n)))
	for _, b := range c.Times {
		if b.N >= rank {
			return middle(int(b.Of))
		}
		rank -= b.N
	}
	return 0
}

// A time in µs has its bucket by its five leading bits: buckets of octave 0 are 1 µs
// wide, those of each further octave twice as wide as those of the one before. So a
// bucket is at most 1/16 of its times wide. Histograms with the same buckets add up.
const (
	// octaves end at 2^36 µs, 19 hours; what takes longer counts as that.
	octaves = 33
	// perOctave is how many buckets an octave has: as 32-bit counters, a line of a
	// CPU's cache.
	perOctave = 16
	maxMicros = 1<<36 - 1

	// Buckets is how many buckets there are.
	Buckets = octaves * perOctave
)

// bucketOf is the bucket of a time in µs.
func bucketOf(micros uint64) int {
	micros = min(micros, maxMicros)
	octave := max(0, bits.Len64(micros)-4) // of the five bits, the first is always set from octave 1 on
	if octave == 0 {
		return int(micros)
	}
	return octave*perOctave + int(micros>>(octave-1)) - perOctave
}

// middle is the time in the middle of a bucket.
func middle(bucket int) time.Duration {
	octave, rest := bucket/perOctave, bucket%perOctave
	if octave == 0 {
		return time.Duration(rest) * time.Microsecond
	}
	low := uint64(perOctave+rest) << (octave - 1)
	width := uint64(1) << (octave - 1)
	return time.Duration(low)*time.Microsecond + time.Duration(width-1)*time.Microsecond/2
}
