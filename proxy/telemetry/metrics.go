package telemetry

import (
	"strconv"
	"sync"
	"sync/atomic"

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
