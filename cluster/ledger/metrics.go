package ledger

import (
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics has the metrics of a ledger. Their names begin with tollgate_quota_.
type metrics struct {
	local, replica                  *tally
	strict, relayed, unavailable    prometheus.Counter
	leased, givenBack, lost, drains prometheus.Counter
	batches, signaturesFull         prometheus.Counter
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
			Name:        "tollgate_quota_decisions_total",
			Help:        "Requests by the way their quota was decided: local (leased units), relayed (units that the leader has leased for all nodes), strict (the log), replica (known to be exhausted) or unavailable (no decision within --quota-wait).",
			ConstLabels: prometheus.Labels{"way": way},
		}
	}
	m := &metrics{
		local:          newTally(),
		replica:        newTally(),
		strict:         prometheus.NewCounter(decisions("strict")),
		relayed:        prometheus.NewCounter(decisions("relayed")),
		unavailable:    prometheus.NewCounter(decisions("unavailable")),
		leased:         counter("tollgate_quota_units_leased_total", "Units that the node has leased."),
		givenBack:      counter("tollgate_quota_units_given_back_total", "Leased units that the node returned unused."),
		lost:           counter("tollgate_quota_units_lost_total", "Leased units that count as used, because the node hung or was cut off and did not report them in time."),
		drains:         counter("tollgate_quota_drains_total", "Leases that the leader called back, because a quota came near its end."),
		signaturesFull: counter("tollgate_quota_claims_full_total", "Requests refused because the cluster cannot remember more signatures for singleUse."),
		batches:        counter("tollgate_quota_frames_total", "Frames (batches of quota changes) that the leader has decided for the node."),
		waiting: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tollgate_quota_wait_seconds",
			Help:    "Time that requests waited for the leader to decide their quota.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 13),
		}),
	}
	reg.MustRegister(
		prometheus.NewCounterFunc(decisions("local"), m.local.sum),
		prometheus.NewCounterFunc(decisions("replica"), m.replica.sum),
		m.strict, m.relayed, m.unavailable, m.waiting,
	)
	return m
}

// tally is a counter that many cores can increase without competing for one number.
type tally struct{ stripes []stripe }

func newTally() *tally { return &tally{make([]stripe, runtime.GOMAXPROCS(0))} }

func (t *tally) add(core int) { t.stripes[core%len(t.stripes)].units.Add(1) }

func (t *tally) sum() float64 {
	n := int64(0)
	for i := range t.stripes {
		n += t.stripes[i].units.Load()
	}
	return float64(n)
}

// waited counts a call that waited for the log, decided or not.
func (m *metrics) waited(a response, d time.Duration) {
	m.waiting.Observe(d.Seconds())
	switch {
	case a.err != nil:
		m.unavailable.Inc()
	case a.relayed:
		m.relayed.Inc()
	default:
		m.strict.Inc()
	}
}
