package proxy

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/quota"
)

// runningMetrics are the metrics of CONCURRENCY.
type runningMetrics struct {
	running, waiting *prometheus.GaugeVec
	waited           *prometheus.HistogramVec
	rejected         *prometheus.CounterVec
}

func newRunningMetrics() *runningMetrics {
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Namespace: "tollgate", Subsystem: "proxy", Name: name, Help: help}, []string{labelDomain})
	}
	return &runningMetrics{
		running:  gauge("concurrency_running", "Requests of this node that hold a place (CONCURRENCY)."),
		waiting:  gauge("concurrency_waiting", "Requests of this node that wait for a place."),
		waited:   histogram("concurrency_wait_seconds", "Time that requests have waited for a place; requests that found one at once are not counted.", labelDomain),
		rejected: counter("concurrency_refused_total", "Requests without a place, by the level of the limit (product, domain or endpoint) and by the product of the consumer.", labelDomain, labelLevel, labelProduct),
	}
}

func (m *runningMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.running, m.waiting, m.waited, m.rejected}
}

func (m *runningMetrics) forget(domain prometheus.Labels) {
	m.running.DeletePartialMatch(domain)
	m.waiting.DeletePartialMatch(domain)
	m.waited.DeletePartialMatch(domain)
	m.rejected.DeletePartialMatch(domain)
}

// runningRequests implements plugin.SlotObserver for a domain.
type runningRequests struct {
	running, waiting prometheus.Gauge
	waited           prometheus.Observer
	rejected         func(product string, level quota.Level)
}

func (m *runningMetrics) domain(key string) runningRequests {
	return runningRequests{
		running: m.running.WithLabelValues(key), waiting: m.waiting.WithLabelValues(key), waited: m.waited.WithLabelValues(key),
		rejected: func(product string, level quota.Level) { m.rejected.WithLabelValues(key, levels[level], product).Inc() },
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

func (r *runningRequests) Rejected(product string, level quota.Level) { r.rejected(product, level) }
