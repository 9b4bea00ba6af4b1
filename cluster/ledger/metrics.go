package ledger

import (
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	local, replica                  *stripedCounter
	strict, relayed, unavailable    prometheus.Counter
	leased, givenBack, lost, drains prometheus.Counter
	batches, signaturesFull         prometheus.Counter
	bulkLeases                      prometheus.Gauge
	waiting                         prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		reg.MustRegister(c)
		return c
	}
	decisions := func(way string) prometheus.CounterOpts {
		return prometheus.CounterOpts{
			Name: "tollgate_quota_decisions_total",
			Help: "Requests by how their quota was decided: local (from leased units), " +
				"relayed (from units that the leader leased for all nodes), strict (through the log), " +
				"replica (already known to be exhausted) or unavailable (no decision within --quota-wait).",
			ConstLabels: prometheus.Labels{"way": way},
		}
	}

	m := &metrics{
		local:       newStripedCounter(),
		replica:     newStripedCounter(),
		strict:      prometheus.NewCounter(decisions("strict")),
		relayed:     prometheus.NewCounter(decisions("relayed")),
		unavailable: prometheus.NewCounter(decisions("unavailable")),
		leased:      counter("tollgate_quota_units_leased_total", "Units that the node has leased."),
		givenBack:   counter("tollgate_quota_units_given_back_total", "Leased units that the node returned unused."),
		lost: counter("tollgate_quota_units_lost_total",
			"Leased units that count as used because the node stalled or was partitioned and did not report them in time."),
		drains: counter("tollgate_quota_drains_total",
			"Leases that the leader recalled because a quota was nearly exhausted."),
		signaturesFull: counter("tollgate_quota_claims_full_total",
			"Requests rejected because the cluster cannot remember any more signatures for singleUse."),
		batches: counter("tollgate_quota_frames_total", "Quota batches from this node that the leader has decided."),
		bulkLeases: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tollgate_quota_bulk_leases",
			Help: "Limits on which the node holds a bulk lease, because many rare callers are using them.",
		}),
		waiting: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tollgate_quota_wait_seconds",
			Help:    "Time that requests waited for the leader to decide their quota.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 13),
		}),
	}

	reg.MustRegister(
		prometheus.NewCounterFunc(decisions("local"), m.local.sum),
		prometheus.NewCounterFunc(decisions("replica"), m.replica.sum),
		m.strict, m.relayed, m.unavailable, m.waiting, m.bulkLeases,
	)
	return m
}

// stripedCounter is a counter that is striped across cores to avoid contention.
type stripedCounter struct{ stripes []stripe }

func newStripedCounter() *stripedCounter {
	return &stripedCounter{make([]stripe, runtime.GOMAXPROCS(0))}
}

func (t *stripedCounter) add(core int) { t.stripes[core%len(t.stripes)].units.Add(1) }

func (t *stripedCounter) sum() float64 {
	n := int64(0)
	for i := range t.stripes {
		n += t.stripes[i].units.Load()
	}
	return float64(n)
}

// observeWait counts a request that waited for the log, whatever the outcome.
func (m *metrics) observeWait(resp response, d time.Duration) {
	m.waiting.Observe(d.Seconds())
	switch {
	case resp.err != nil:
		m.unavailable.Inc()
	case resp.relayed:
		m.relayed.Inc()
	default:
		m.strict.Inc()
	}
}
