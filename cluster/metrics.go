package cluster

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store"
)

// metrics is what the cluster counts of the frames on their way to the log; the
// ledger counts the rest of tollgate_quota_.
type metrics struct {
	batchRetries, entries, slotsLost prometheus.Counter
	entryBatches                     prometheus.Histogram
	diverged                         prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		batchRetries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_quota_frame_retries_total",
			Help: "Frames that the node sent again, for example because there was no leader.",
		}),
		entries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_quota_log_entries_total",
			Help: "On the leader: log entries with frames.",
		}),
		entryBatches: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tollgate_quota_log_entry_frames",
			Help:    "On the leader: frames in one log entry.",
			Buckets: prometheus.ExponentialBuckets(1, 2, 8),
		}),
	}
	m.diverged = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tollgate_state_diverged",
		Help: "1 if the replicated state of the node differs from that of the others. The node then decides no quotas. Report this as a bug.",
	})
	m.slotsLost = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "tollgate_in_flight_ended_total",
		Help: "Calls that the node has ended because the cluster did not hear the node, so that their places could go to others.",
	})
	reg.MustRegister(m.batchRetries, m.entries, m.slotsLost, m.entryBatches, m.diverged)
	return m
}

// registerMembership registers what is counted of the nodes themselves.
func registerMembership(reg prometheus.Registerer, t *Transport, s *store.Store) {
	reg.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tollgate_cluster_claims_total",
			Help: "Connections from nodes of another cluster that take this node for one of their own.",
		}, t.conflicts.total),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tollgate_raft_stalled_followers",
			Help: "On the leader: members that answer, but store no new log entries.",
		}, func() float64 { return float64(s.Stalled()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tollgate_cluster_time_behind_seconds",
			Help: "On the leader: time until its clock reaches the time of the cluster. Until then, no quota window ends, because a clock was far ahead.",
		}, func() float64 { return s.TimeBehind().Seconds() }),
	)
}
