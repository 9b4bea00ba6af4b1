package cluster

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store"
)

// metrics covers the submission of batches to the log. The ledger provides the other tollgate_quota_ metrics.
type metrics struct {
	batchRetries, entries, slotsLost prometheus.Counter
	entryBatches                     prometheus.Histogram
	diverged                         prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		batchRetries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_quota_frame_retries_total",
			Help: "Quota batches that the node resent, for example because there was no leader.",
		}),
		entries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tollgate_quota_log_entries_total",
			Help: "Log entries that contain quota batches (leader only).",
		}),
		entryBatches: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tollgate_quota_log_entry_frames",
			Help:    "Quota batches per log entry (leader only).",
			Buckets: prometheus.ExponentialBuckets(1, 2, 8),
		}),
	}
	m.diverged = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tollgate_state_diverged",
		Help: "1 if this node's replicated state has diverged from the other nodes', in which case it stops " +
			"deciding quotas. Please report this as a bug.",
	})
	m.slotsLost = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "tollgate_in_flight_ended_total",
		Help: "In-flight requests that the node aborted while it was partitioned, so that their slots could be reassigned.",
	})

	reg.MustRegister(m.batchRetries, m.entries, m.slotsLost, m.entryBatches, m.diverged)
	return m
}

// registerMembership registers the metrics about cluster members.
func registerMembership(reg prometheus.Registerer, t *Transport, s *store.Store) {
	reg.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tollgate_cluster_claims_total",
			Help: "Connections from nodes of another cluster that mistake this node for one of their members.",
		}, t.conflicts.total),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tollgate_raft_stalled_followers",
			Help: "Members that respond but are not storing new log entries (leader only).",
		}, func() float64 { return float64(s.Stalled()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tollgate_cluster_time_behind_seconds",
			Help: "How far the leader's clock is behind cluster time, after an earlier leader's clock ran ahead. " +
				"No quota window ends until it catches up (leader only).",
		}, func() float64 { return s.TimeBehind().Seconds() }),
	)
}
