package telemetry

import (
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// otherEndpoints is the label of a domain's endpoints beyond MetricsEndpoints.
const otherEndpoints = reqstats.Other

// Metrics is what is counted by domain and endpoint. It implements
// prometheus.Collector. A series is looked up at deploy, not with every call.
type Metrics struct {
	// Unknown is for the requests without a domain.
	Unknown *Series
	// limit is how many endpoints have series of their own.
	limit int
	// stats begins the series of statistics that go with these; nil: none do.
	stats *reqstats.Recorder

	mu sync.Mutex
	// by has the series by domain and endpoint; own is how many of them count
	// against limit.
	by  map[string]map[string]*Series
	own int
}

func NewMetrics(limit int, stats *reqstats.Recorder) *Metrics {
	return &Metrics{Unknown: &Series{}, limit: limit, stats: stats, by: map[string]map[string]*Series{}}
}

// Of returns the series for a domain's calls without an endpoint, and for those
// of its endpoints: the ones that there are already, or new ones.
func (m *Metrics) Of(domain string, endpoints []string) (unrouted *Series, routed []*Series) {
	m.mu.Lock()
	defer m.mu.Unlock()
	routed = make([]*Series, len(endpoints))
	for i, endpoint := range endpoints {
		routed[i] = m.find(domain, endpoint)
	}
	return m.find(domain, ""), routed
}

// find returns one series. mu is held.
func (m *Metrics) find(domain, endpoint string) *Series {
	of := m.by[domain]
	if of == nil {
		of = map[string]*Series{}
		m.by[domain] = of
	}
	if of[endpoint] == nil && isOwn(endpoint) {
		if m.own == m.limit {
			endpoint = otherEndpoints
		} else {
			m.own++
		}
	}
	if of[endpoint] == nil {
		of[endpoint] = &Series{domain: domain, endpoint: endpoint, stats: m.stats.Series(domain, endpoint)}
	}
	return of[endpoint]
}

// isOwn tells whether a series counts against the limit.
func isOwn(endpoint string) bool { return endpoint != "" && endpoint != otherEndpoints }

// KeepOnly drops the series of domains and endpoints that are gone. live is asked for each
// domain that has series: whether it is deployed, and the IDs of its endpoints if they may
// have changed.
func (m *Metrics) KeepOnly(live func(domain string) (endpoints []string, deployed, changed bool)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, of := range m.by {
		endpoints, deployed, changed := live(key)
		if deployed && !changed {
			continue
		}
		stay := map[string]bool{"": deployed}
		for _, id := range endpoints {
			stay[id] = true
		}
		if !deployed {
			delete(m.by, key)
		}
		for endpoint, s := range of {
			if stay[endpoint] {
				continue
			}
			if isOwn(endpoint) {
				m.own--
			}
			if endpoint != otherEndpoints || !deployed {
				delete(of, endpoint)
				m.stats.Retire(s.stats)
			}
		}
	}
}

// Labels have bounded values: keys of deployed domains, classes, codes.
const (
	labelDomain   = "domain"   // empty while no domain is known
	labelEndpoint = "endpoint" // "METHOD /pattern", empty where none was found, or otherEndpoints
	labelClass    = "class"    // 1xx to 5xx; 1xx is a 101, after which another protocol begins
	labelCode     = "code"     // an HTTP status, or a result code of five digits
	labelTarget   = "target"   // host and port of a backend of a deployed domain
)

// Buckets are those of the histograms of times, in seconds.
var Buckets = []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

func requestDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName("tollgate", "proxy", name), help, append([]string{labelDomain, labelEndpoint}, labels...), nil)
}

var (
	requestsDesc   = requestDesc("requests_total", "Requests by HTTP status. The endpoint is METHOD /pattern, empty without a match, and other beyond --metrics-endpoints.", labelClass, labelCode)
	rejectionsDesc = requestDesc("refusals_total", "Requests that the gateway refused, by error code.", labelCode)
	secondsDesc    = requestDesc("request_seconds", "Time from the header of a request to the end of the response; for a WebSocket or an event stream, to its beginning.")
	inDesc         = requestDesc("received_bytes_total", "Bytes of request bodies that the node has read.")
	outDesc        = requestDesc("sent_bytes_total", "Bytes of response bodies.")
	targetDesc     = requestDesc("upstream_requests_total", "Requests to backends by HTTP status, or by error code if there was no usable response; 499: the client left first.", labelCode, labelTarget)
)

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{requestsDesc, rejectionsDesc, secondsDesc, inDesc, outDesc, targetDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	m.mu.Lock()
	all := []*Series{m.Unknown}
	for _, of := range m.by {
		for _, s := range of {
			all = append(all, s)
		}
	}
	m.mu.Unlock()
	for _, s := range all {
		s.collect(ch)
	}
}

func (s *Series) collect(ch chan<- prometheus.Metric) {
	count := func(desc *prometheus.Desc, n uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n), append([]string{s.domain, s.endpoint}, labels...)...)
	}
	eachStatus(&s.statuses, func(status int, n uint64) {
		count(requestsDesc, n, strconv.Itoa(status/100)+"xx", strconv.Itoa(status))
	})
	for i, code := range apierror.Codes {
		if n := s.rejections[i].Load(); n > 0 {
			count(rejectionsDesc, n, strconv.Itoa(code))
		}
	}
	if n, sum, buckets := s.seconds.read(); n > 0 {
		ch <- prometheus.MustNewConstHistogram(secondsDesc, n, sum, buckets, s.domain, s.endpoint)
		count(inDesc, s.in.Load())
		count(outDesc, s.out.Load())
	}
	if targets := s.targets.Load(); targets != nil {
		for _, t := range *targets {
			eachStatus(&t.statuses, func(status int, n uint64) { count(targetDesc, n, strconv.Itoa(status), t.name) })
			for i, code := range apierror.Codes {
				if n := t.failed[i].Load(); n > 0 {
					count(targetDesc, n, strconv.Itoa(code), t.name)
				}
			}
		}
	}
}

// eachStatus tells the statuses that have occurred.
func eachStatus(statuses *[6]atomic.Pointer[[100]atomic.Uint64], tell func(status int, n uint64)) {
	for class := range statuses {
		counts := statuses[class].Load()
		if counts == nil {
			continue
		}
		for rest := range counts {
			if n := counts[rest].Load(); n > 0 {
				tell(100*class+rest, n)
			}
		}
	}
}

// Series is what is counted of the requests of one endpoint. Its numbers are plain
// atomics, which Prometheus reads when it asks: every call changes several.
type Series struct {
	domain, endpoint string
	// stats counts them for statistics; nil: nobody keeps any.
	stats *reqstats.Series

	// statuses counts answers, by class and then by the rest of the status. A
	// class is nil before it has occurred.
	statuses [6]atomic.Pointer[[100]atomic.Uint64]
	// rejections is by apierror.Place.
	rejections [apierror.MaxCodes]atomic.Uint64
	seconds    timing
	// in and out are bytes of bodies.
	in, out atomic.Uint64
	targets atomic.Pointer[[]*target]
}

// responded counts an answer.
func (s *Series) responded(status int) { countStatus(&s.statuses, status) }

func countStatus(statuses *[6]atomic.Pointer[[100]atomic.Uint64], status int) {
	class := status / 100
	if class < 1 || class >= len(statuses) {
		return
	}
	counts := statuses[class].Load()
	if counts == nil {
		statuses[class].CompareAndSwap(nil, new([100]atomic.Uint64))
		counts = statuses[class].Load()
	}
	counts[status%100].Add(1)
}

// rejected counts a refusal by the gateway.
func (s *Series) rejected(code int) {
	if i, ok := apierror.Position(code); ok {
		s.rejections[i].Add(1)
	}
}

// ended counts what is known at the end of an answer.
func (s *Series) ended(took time.Duration, in, out int64) {
	s.seconds.observe(took)
	if in > 0 {
		s.in.Add(uint64(in))
	}
	if out > 0 {
		s.out.Add(uint64(out))
	}
}

// target is a backend as the calls of one endpoint have seen it.
type target struct {
	name     string
	statuses [6]atomic.Pointer[[100]atomic.Uint64]
	// failed is by the place of the code that was answered instead.
	failed [apierror.MaxCodes]atomic.Uint64
}

// maxTargets bounds the targets of one endpoint that are told apart.
const maxTargets = 256

// called counts a call of a backend; code is that of the refusal where
// no answer came that could be passed on, or 0.
func (s *Series) called(name string, status, code int) {
	t := s.target(name)
	if t == nil {
		return
	}
	if i, ok := apierror.Position(code); ok {
		t.failed[i].Add(1)
		return
	}
	countStatus(&t.statuses, status)
}

// target finds one by its name, or makes it; nil: there are too many.
func (s *Series) target(name string) *target {
	for {
		had := s.targets.Load()
		var list []*target
		if had != nil {
			list = *had
		}
		for _, t := range list {
			if t.name == name {
				return t
			}
		}
		if len(list) == maxTargets {
			return nil
		}
		t := &target{name: name}
		next := append(append([]*target(nil), list...), t)
		if s.targets.CompareAndSwap(had, &next) {
			return t
		}
	}
}

// timing is a histogram of times.
type timing struct {
	// buckets are by the places of Buckets, the last is beyond those.
	buckets [maxBuckets]atomic.Uint64
	nanos   atomic.Int64
}

// maxBuckets is at least one more than there are bounds.
const maxBuckets = 16

// bounds are Buckets as times.
var bounds = func() (b []time.Duration) {
	for _, seconds := range Buckets {
		b = append(b, time.Duration(seconds*float64(time.Second)))
	}
	return b
}()

func (t *timing) observe(took time.Duration) {
	i := 0
	for i < len(bounds) && took > bounds[i] {
		i++
	}
	t.buckets[i].Add(1)
	t.nanos.Add(int64(took))
}

// read returns what a Prometheus histogram consists of.
func (t *timing) read() (count uint64, sum float64, cumulative map[float64]uint64) {
	cumulative = make(map[float64]uint64, len(Buckets))
	for i := range len(Buckets) + 1 {
		count += t.buckets[i].Load()
		if i < len(Buckets) {
			cumulative[Buckets[i]] = count
		}
	}
	return count, time.Duration(t.nanos.Load()).Seconds(), cumulative
}
