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

// otherEndpoints is the label for endpoints beyond the MetricsEndpoints limit.
const otherEndpoints = reqstats.Other

// Metrics is a prometheus.Collector for per-API and per-endpoint metrics. Series are looked up at deploy time,
// not per request.
type Metrics struct {
	// Unknown counts the requests that match no API.
	Unknown *Series
	// limit caps the number of endpoints with separate series.
	limit int
	// stats, if set, creates a statistics series for each metric series.
	stats *reqstats.Recorder

	mu sync.Mutex
	// series is keyed by API and endpoint.
	series map[string]map[string]*Series
	// counted is the number of series that count against the limit.
	counted int
}

func NewMetrics(limit int, stats *reqstats.Recorder) *Metrics {
	return &Metrics{Unknown: &Series{}, limit: limit, stats: stats, series: map[string]map[string]*Series{}}
}

// Of returns the series for an API's unrouted requests and for each endpoint, creating them if necessary.
func (m *Metrics) Of(api string, endpoints []string) (unrouted *Series, routed []*Series) {
	m.mu.Lock()
	defer m.mu.Unlock()

	routed = make([]*Series, len(endpoints))
	for i, endpoint := range endpoints {
		routed[i] = m.find(api, endpoint)
	}
	return m.find(api, ""), routed
}

// find returns or creates one series. The caller must hold mu.
func (m *Metrics) find(api, endpoint string) *Series {
	byEndpoint := m.series[api]
	if byEndpoint == nil {
		byEndpoint = map[string]*Series{}
		m.series[api] = byEndpoint
	}

	if byEndpoint[endpoint] == nil && countsAgainstLimit(endpoint) {
		if m.counted == m.limit {
			endpoint = otherEndpoints
		} else {
			m.counted++
		}
	}

	if byEndpoint[endpoint] == nil {
		byEndpoint[endpoint] = &Series{api: api, endpoint: endpoint, stats: m.stats.Series(api, endpoint)}
	}
	return byEndpoint[endpoint]
}

// countsAgainstLimit reports whether a series counts against the limit.
func countsAgainstLimit(endpoint string) bool { return endpoint != "" && endpoint != otherEndpoints }

// KeepOnly deletes the series of removed APIs and endpoints. It calls the live function for each API, which
// reports whether the API is still deployed and whether its endpoints may have changed. If they may have, the
// function also returns the current endpoint IDs.
func (m *Metrics) KeepOnly(live func(api string) (endpoints []string, deployed, changed bool)) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for key, byEndpoint := range m.series {
		endpoints, deployed, changed := live(key)
		if deployed && !changed {
			continue
		}

		keep := map[string]bool{"": deployed}
		for _, id := range endpoints {
			keep[id] = true
		}
		if !deployed {
			delete(m.series, key)
		}

		for endpoint, s := range byEndpoint {
			if keep[endpoint] {
				continue
			}
			if countsAgainstLimit(endpoint) {
				m.counted--
			}
			if endpoint != otherEndpoints || !deployed {
				delete(byEndpoint, endpoint)
				m.stats.Retire(s.stats)
			}
		}
	}
}

// Metric labels. Each has a bounded set of values.
const (
	labelDomain   = "domain"   // empty if the request matched no API
	labelEndpoint = "endpoint" // "METHOD /pattern", otherEndpoints, or empty without a match
	labelClass    = "class"    // 1xx to 5xx, where 1xx means an upgrade
	labelCode     = "code"     // an HTTP status or a five-digit result code
	labelTarget   = "target"   // a backend's host and port
)

// Buckets holds the latency histogram bounds, in seconds.
var Buckets = []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

func requestDesc(name, help string, labels ...string) *prometheus.Desc {
	labels = append([]string{labelDomain, labelEndpoint}, labels...)
	return prometheus.NewDesc(prometheus.BuildFQName("tollgate", "proxy", name), help, labels, nil)
}

var (
	requestsDesc = requestDesc("requests_total",
		"Requests by HTTP status. "+
			"The endpoint label is METHOD /pattern, empty if no route matched, or other beyond --metrics-endpoints.",
		labelClass, labelCode)
	rejectionsDesc = requestDesc("refusals_total", "Requests that the gateway rejected, by error code.", labelCode)
	secondsDesc    = requestDesc("request_seconds",
		"Time from receiving the request headers to the end of the response, "+
			"or to its start for a WebSocket or event stream.")
	inDesc     = requestDesc("received_bytes_total", "Request body bytes read.")
	outDesc    = requestDesc("sent_bytes_total", "Response body bytes sent.")
	targetDesc = requestDesc("upstream_requests_total",
		"Backend requests by HTTP status, or by error code if there was no usable response. "+
			"499 means that the client disconnected first.",
		labelCode, labelTarget)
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
	for _, byEndpoint := range m.series {
		for _, s := range byEndpoint {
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
		values := append([]string{s.api, s.endpoint}, labels...)
		ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n), values...)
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
		ch <- prometheus.MustNewConstHistogram(secondsDesc, n, sum, buckets, s.api, s.endpoint)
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

// eachStatus calls the given function for each status that has occurred.
func eachStatus(statuses *[6]atomic.Pointer[[100]atomic.Uint64], visit func(status int, n uint64)) {
	for class := range statuses {
		counts := statuses[class].Load()
		if counts == nil {
			continue
		}
		for rest := range counts {
			if n := counts[rest].Load(); n > 0 {
				visit(100*class+rest, n)
			}
		}
	}
}

// Series holds one endpoint's metrics. Every request updates several of them, so they are plain atomics that
// are only converted at scrape time.
type Series struct {
	api, endpoint string
	// stats is the matching statistics series, if any.
	stats *reqstats.Series

	// statuses counts responses, indexed by status/100 and status%100. Each class is allocated on first use.
	statuses [6]atomic.Pointer[[100]atomic.Uint64]
	// rejections is indexed by apierror.Position.
	rejections [apierror.MaxCodes]atomic.Uint64
	seconds    histogram
	// in and out count body bytes.
	in, out atomic.Uint64
	targets atomic.Pointer[[]*target]
}

func (s *Series) countResponse(status int) { countStatus(&s.statuses, status) }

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

func (s *Series) countRejection(code int) {
	if i, ok := apierror.Position(code); ok {
		s.rejections[i].Add(1)
	}
}

// ended records the latency and sizes of a completed response.
func (s *Series) ended(took time.Duration, in, out int64) {
	s.seconds.observe(took)
	if in > 0 {
		s.in.Add(uint64(in))
	}
	if out > 0 {
		s.out.Add(uint64(out))
	}
}

// target counts one endpoint's requests to one backend.
type target struct {
	name     string
	statuses [6]atomic.Pointer[[100]atomic.Uint64]
	// failed counts gateway errors, indexed by apierror.Position.
	failed [apierror.MaxCodes]atomic.Uint64
}

// maxTargets limits the number of targets tracked per endpoint.
const maxTargets = 256

// countBackendRequest counts a backend request. code is the gateway's error code if there was no usable response, and 0
// otherwise.
func (s *Series) countBackendRequest(name string, status, code int) {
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

// target finds or creates a target. It returns nil if there are too many.
func (s *Series) target(name string) *target {
	for {
		current := s.targets.Load()
		var list []*target
		if current != nil {
			list = *current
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
		if s.targets.CompareAndSwap(current, &next) {
			return t
		}
	}
}

// histogram is a latency histogram.
type histogram struct {
	// buckets is indexed like Buckets, followed by an overflow bucket.
	buckets [maxBuckets]atomic.Uint64
	nanos   atomic.Int64
}

// maxBuckets must be greater than len(Buckets).
const maxBuckets = 16

// bounds is Buckets as durations.
var bounds = func() (b []time.Duration) {
	for _, seconds := range Buckets {
		b = append(b, time.Duration(seconds*float64(time.Second)))
	}
	return b
}()

func (t *histogram) observe(took time.Duration) {
	i := 0
	for i < len(bounds) && took > bounds[i] {
		i++
	}
	t.buckets[i].Add(1)
	t.nanos.Add(int64(took))
}

// read returns the values for a Prometheus histogram.
func (t *histogram) read() (count uint64, sum float64, cumulative map[float64]uint64) {
	cumulative = make(map[float64]uint64, len(Buckets))
	for i := range len(Buckets) + 1 {
		count += t.buckets[i].Load()
		if i < len(Buckets) {
			cumulative[Buckets[i]] = count
		}
	}
	return count, time.Duration(t.nanos.Load()).Seconds(), cumulative
}
