package proxy

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/plugin/waitroom"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/server/http1"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/quota"
)

// Metric labels. Each has a bounded set of values.
const (
	labelAPI    = "domain" // empty if the request matched no API
	labelTarget = "target" // a backend's host and port
	labelReason = "reason" // an upstream.Reason, or why a connection was rejected
	// labelLevel is a quota's level, and labelProduct is the caller's product, if any.
	labelLevel, labelProduct = "level", "product"
)

// metrics holds the data plane's metrics.
type metrics struct {
	requests          *telemetry.Metrics
	seconds           *prometheus.HistogramVec
	failures          *prometheus.CounterVec
	retries           *prometheus.CounterVec
	notRetried        *prometheus.CounterVec
	preSeconds        *prometheus.HistogramVec
	preFailures       *prometheus.CounterVec
	preEnded          *prometheus.CounterVec
	admitted          *prometheus.CounterVec
	shadowed          *prometheus.CounterVec
	overQuota         *sparseCounters
	unsettled         *prometheus.CounterVec
	overReserve       *prometheus.CounterVec
	invalid           *prometheus.CounterVec
	running           *runningMetrics
	llm               *llmMetrics
	panics            prometheus.Counter
	connections       prometheus.Gauge
	connsRejected     *prometheus.CounterVec
	handshakeFailures *prometheus.CounterVec
	bodyBytes         prometheus.GaugeFunc
	responseBytes     prometheus.GaugeFunc
	acceptPause       prometheus.Counter
	tunnels           *prometheus.GaugeVec
	targets           *targetMetrics
}

func counter(name, help string, labels ...string) *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: "tollgate",
		Subsystem: "proxy",
		Name:      name,
		Help:      help,
	}, labels)
}

func histogram(name, help string, labels ...string) *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Namespace: "tollgate",
		Subsystem: "proxy",
		Name:      name,
		Help:      help,
		Buckets:   telemetry.Buckets,
	}, labels)
}

// newMetrics creates and registers the metrics. The endpoints argument limits how many endpoints get separate
// labels, and the bodies and responses functions report memory use. If stats is not nil, requests are also
// recorded there.
func newMetrics(
	reg prometheus.Registerer, endpoints int, stats *reqstats.Recorder, bodies, responses func() int64,
) (*metrics, error) {
	m := &metrics{
		requests: telemetry.NewMetrics(endpoints, stats),
		seconds: histogram("upstream_seconds",
			"Time to receive a backend's response, excluding any part that is streamed.", labelAPI),
		failures: counter("upstream_failures_total",
			"Backend requests that got no usable response, by reason.", labelAPI, labelReason),
		retries: counter("upstream_retries_total",
			"Requests that the node retried, either because of the retries setting or because a reused connection "+
				"was closed.",
			labelAPI),
		notRetried: counter("upstream_retries_refused_total",
			"Retries that were skipped because a fifth of the API's in-flight requests were already retries.",
			labelAPI),
		preSeconds: histogram("pre_api_seconds",
			"Time to receive the complete response from a pre-check or forward auth service.", labelAPI),
		preFailures: counter("pre_api_failures_total",
			"Pre-check and forward auth requests that got no response, by reason.", labelAPI, labelReason),
		preEnded: counter("pre_api_answers_total",
			"Requests that a pre-check or forward auth service rejected with its own response.", labelAPI),
		admitted: counter("quota_unavailable_admitted_total",
			"Requests admitted without a quota decision because the limit fails open.", labelAPI),
		shadowed: counter("quota_shadow_refused_total",
			"Requests that a shadow limit would have rejected.", labelAPI),
		overQuota: newSparseCounters("quota_refused_total",
			"Requests rejected by a quota, by the quota's level (product, domain or endpoint) and the consumer's product.",
			labelLevel, labelProduct),
		unsettled: counter("quota_unsettled_total",
			"Responses that did not report their cost, so the whole reservation was charged.", labelAPI),
		overReserve: counter("quota_over_reserve_units_total",
			"Units charged in excess of the reservation.", labelAPI),
		invalid: counter("invalid_requests_total",
			"Requests that failed validation, whether they were rejected or only reported.", labelAPI),
		running: newRunningMetrics(),
		llm:     newLLMMetrics(),
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: "tollgate",
			Subsystem: "proxy",
			Name:      "panics_total",
			Help:      "Internal errors. Each affects one request, which is aborted or gets HTTP 500 (error 50000).",
		}),
		connections: prometheus.NewGauge(prometheus.GaugeOpts{
			Namespace: "tollgate",
			Subsystem: "proxy",
			Name:      "connections",
			Help:      "Open client connections (limit: --max-conns).",
		}),
		connsRejected: counter("connections_refused_total",
			"Rejected client connections, by reason: full (--max-conns), client (--max-conns-per-client) or stopping.",
			labelReason),
		handshakeFailures: counter("connections_unbegun_total",
			"Client connections that closed before their first request, by reason: tls (the handshake failed or "+
				"timed out) or proxyProtocol (the PROXY header was missing, invalid or late).",
			labelReason),
		bodyBytes: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Namespace: "tollgate",
			Subsystem: "proxy",
			Name:      "request_body_bytes",
			Help:      "Memory used by request bodies (limit: --body-memory).",
		}, func() float64 { return float64(bodies()) }),
		responseBytes: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Namespace: "tollgate",
			Subsystem: "proxy",
			Name:      "answer_bytes",
			Help:      "Memory used by responses larger than 4 KiB (limit: a quarter of --body-memory).",
		}, func() float64 { return float64(responses()) }),
		acceptPause: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: "tollgate",
			Subsystem: "proxy",
			Name:      "accept_pauses_total",
			Help:      "Times that the node paused accepting connections because it ran out of file descriptors or memory.",
		}),
		tunnels: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Namespace: "tollgate",
			Subsystem: "proxy",
			Name:      "upgraded_connections",
			Help:      "Open client connections that were upgraded to another protocol, such as WebSocket.",
		}, []string{labelAPI}),
	}

	for _, step := range []string{http1.FailedTLS, http1.FailedProxy} {
		m.handshakeFailures.WithLabelValues(step) // export the series from the start
	}
	for _, reason := range []string{clientlimit.Full, clientlimit.TooMany, clientlimit.Stopping} {
		m.connsRejected.WithLabelValues(reason) // so that the first rejection shows as an increase
	}

	m.targets = newTargetMetrics()
	var errs []error
	all := []prometheus.Collector{
		m.requests, m.seconds, m.failures, m.retries, m.notRetried,
		m.preSeconds, m.preFailures, m.preEnded,
		m.admitted, m.shadowed, m.overQuota, m.unsettled, m.overReserve,
		m.invalid, m.panics, m.connections, m.connsRejected, m.handshakeFailures,
		m.bodyBytes, m.responseBytes, m.acceptPause, m.tunnels,
	}
	for _, c := range slices.Concat(all, m.targets.collectors(), m.running.collectors(), m.llm.collectors()) {
		errs = append(errs, reg.Register(c))
	}
	return m, errors.Join(errs...)
}

// apiMetrics caches one API's series to avoid a label lookup per request.
type apiMetrics struct {
	upstream serverMetrics
	preAPI   serverMetrics
	preEnded prometheus.Counter
	admitted prometheus.Counter
	// See plugin.Env for these counters.
	shadowed, unsettled, overReserve prometheus.Counter
	notRetried                       prometheus.Counter
	invalid                          invalidRequests
	running                          runningRequests
	tunnels                          prometheus.Gauge
	// overQuota implements plugin.Env.OverQuota.
	overQuota func(product string, scope quota.Scope)
}

func (m *metrics) forAPI(key string, log *slog.Logger) *apiMetrics {
	series := &apiMetrics{
		upstream: serverMetrics{
			seconds: m.seconds.WithLabelValues(key),
			retries: m.retries.WithLabelValues(key),
			log:     failureLog{log: log, msg: "a backend failed", api: key},
		},
		preAPI: serverMetrics{
			seconds: m.preSeconds.WithLabelValues(key),
			log:     failureLog{log: log, msg: "a pre-check or forward auth request failed", api: key},
		},
		preEnded:    m.preEnded.WithLabelValues(key),
		admitted:    m.admitted.WithLabelValues(key),
		shadowed:    m.shadowed.WithLabelValues(key),
		unsettled:   m.unsettled.WithLabelValues(key),
		overReserve: m.overReserve.WithLabelValues(key),
		notRetried:  m.notRetried.WithLabelValues(key),
		overQuota: func(product string, scope quota.Scope) {
			m.overQuota.inc(key, scopeNames[scope], product)
		},
		tunnels: m.tunnels.WithLabelValues(key),
		invalid: invalidRequests{total: m.invalid.WithLabelValues(key), log: log, api: key},
		running: m.running.forAPI(key),
	}

	for r := range upstream.Reasons {
		series.upstream.failures[r] = m.failures.WithLabelValues(key, r.String())
		series.preAPI.failures[r] = m.preFailures.WithLabelValues(key, r.String())
	}
	return series
}

// forget deletes the series of an API that is no longer deployed, except for its targets' series.
func (m *metrics) forget(key string) {
	perAPI := []*prometheus.CounterVec{
		m.retries, m.notRetried, m.preEnded, m.admitted, m.shadowed, m.unsettled, m.overReserve, m.invalid,
	}
	for _, c := range perAPI {
		c.DeleteLabelValues(key)
	}
	for r := range upstream.Reasons {
		m.failures.DeleteLabelValues(key, r.String())
		m.preFailures.DeleteLabelValues(key, r.String())
	}
	m.seconds.DeleteLabelValues(key)
	m.preSeconds.DeleteLabelValues(key)
	m.tunnels.DeleteLabelValues(key)
	m.overQuota.forget(key, "")
	m.running.forget(key)
	m.llm.forget(key)
}

// serverMetrics implements plugin.Observer for an API's backends or Pre APIs.
type serverMetrics struct {
	seconds  prometheus.Observer
	failures [upstream.Reasons]prometheus.Counter
	retries  prometheus.Counter // nil for Pre APIs, which are never retried
	log      failureLog
}

// Responded implements plugin.Observer.
func (s *serverMetrics) Responded(took time.Duration) { s.seconds.Observe(took.Seconds()) }

// Failed implements plugin.Observer.
func (s *serverMetrics) Failed(server string, e *upstream.Error) {
	s.failures[e.Reason].Inc()
	s.log.add(server, e, time.Now())
}

// Retried implements plugin.Observer.
func (s *serverMetrics) Retried() { s.retries.Inc() }

// runningMetrics holds the CONCURRENCY plugin's metrics.
type runningMetrics struct {
	running, waiting *prometheus.GaugeVec
	waited           *prometheus.HistogramVec
	rejected         *sparseCounters
}

func newRunningMetrics() *runningMetrics {
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Namespace: "tollgate",
			Subsystem: "proxy",
			Name:      name,
			Help:      help,
		}, []string{labelAPI})
	}
	return &runningMetrics{
		running: gauge("concurrency_running", "Requests on this node that hold a concurrency slot."),
		waiting: gauge("concurrency_waiting", "Requests on this node that are waiting for a concurrency slot."),
		waited: histogram("concurrency_wait_seconds",
			"Time spent waiting for a concurrency slot, excluding requests that got one immediately.", labelAPI),
		rejected: newSparseCounters("concurrency_refused_total",
			"Requests rejected by a concurrency limit, by the limit's level (product, domain or endpoint) and the "+
				"consumer's product.",
			labelLevel, labelProduct),
	}
}

func (m *runningMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.running, m.waiting, m.waited, m.rejected}
}

func (m *runningMetrics) forget(key string) {
	m.running.DeleteLabelValues(key)
	m.waiting.DeleteLabelValues(key)
	m.waited.DeleteLabelValues(key)
	m.rejected.forget(key, "")
}

// runningRequests implements plugin.SlotObserver for one API.
type runningRequests struct {
	running, waiting prometheus.Gauge
	waited           prometheus.Observer
	rejected         func(product string, scope quota.Scope)
}

func (m *runningMetrics) forAPI(key string) runningRequests {
	return runningRequests{
		running:  m.running.WithLabelValues(key),
		waiting:  m.waiting.WithLabelValues(key),
		waited:   m.waited.WithLabelValues(key),
		rejected: func(product string, scope quota.Scope) { m.rejected.inc(key, scopeNames[scope], product) },
	}
}

func (r *runningRequests) Asked() { r.waiting.Inc() }

func (r *runningRequests) Decided(waited time.Duration) {
	r.waiting.Dec()
	if waited > 0 {
		r.waited.Observe(waited.Seconds())
	}
}

func (r *runningRequests) Began() { r.running.Inc() }
func (r *runningRequests) Ended() { r.running.Dec() }

func (r *runningRequests) Rejected(product string, scope quota.Scope) { r.rejected(product, scope) }

// registerWaiting registers the metrics of the requests that wait for a limit.
func registerWaiting(to prometheus.Registerer, room *waitroom.Room) error {
	waiting := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Namespace: "tollgate",
		Subsystem: "quota",
		Name:      "held_requests",
		Help:      "Requests that are held because of a limit's wait setting.",
	}, func() float64 { return float64(room.Waiting()) })
	turnedAway := prometheus.NewCounterFunc(prometheus.CounterOpts{
		Namespace: "tollgate",
		Subsystem: "quota",
		Name:      "wait_overflows_total",
		Help:      "Requests that were rejected instead of held, because too many were already waiting.",
	}, func() float64 { return float64(room.TurnedAway()) })
	return errors.Join(to.Register(waiting), to.Register(turnedAway))
}
