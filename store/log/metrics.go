package log

import (
	"errors"
	"math"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// gauges are read when somebody collects the metrics.
var gauges = []struct {
	name, help string
	read       func(*Log) float64
}{
	{"tollgate_raft_leader", "1 on the leader, 0 on the other nodes.",
		func(l *Log) float64 { return boolean(l.IsLeader()) }},
	{"tollgate_raft_leader_known", "1 while the node knows a leader. Without a leader, the cluster decides no quotas.",
		func(l *Log) float64 { id, _ := l.Leader(); return boolean(id != "") }},
	{"tollgate_raft_term", "Current term; it rises with each election.",
		func(l *Log) float64 { return float64(l.Term()) }},
	{"tollgate_raft_last_contact_seconds", "Time since the node heard from the leader; 0 on the leader, NaN before the first time.",
		(*Log).lastContact},
	{"tollgate_raft_last_index", "Newest entry in the log of the node.",
		func(l *Log) float64 { return float64(l.raft.LastIndex()) }},
	{"tollgate_raft_commit_index", "Newest log entry that the node knows to be committed.",
		func(l *Log) float64 { return float64(l.raft.CommitIndex()) }},
	{"tollgate_raft_applied_index", "Newest log entry that the node has taken to apply it.",
		func(l *Log) float64 { return float64(l.raft.AppliedIndex()) }},
	{"tollgate_raft_apply_lag_entries", "Committed log entries that the node has not applied yet.",
		func(l *Log) float64 { return lag(l.raft.CommitIndex(), l.raft.AppliedIndex()) }},
	{"tollgate_raft_disk_busy_seconds", "How long the running write to the log has taken; 0 without one. A rising value is a disk that hangs.",
		func(l *Log) float64 { return l.disk.busy().Seconds() }},
	{"tollgate_raft_log_bytes", "Size of the log files. Those of boltdb do not shrink; free space in them is used again.",
		func(l *Log) float64 { return float64(logBytes(l.cfg.Dir)) }},
	{"tollgate_raft_log_since_snapshot_bytes", "Growth of the log since the newest snapshot. A restart reads this part.",
		func(l *Log) float64 { index, _ := l.snapshots.latest(); return float64(l.recent.bytesSince(index)) }},
	{"tollgate_raft_snapshot_index", "Newest log entry in the newest snapshot; 0 without one.",
		func(l *Log) float64 { index, _ := l.snapshots.latest(); return float64(index) }},
	{"tollgate_raft_snapshot_bytes", "Size of the newest snapshot.",
		func(l *Log) float64 { _, size := l.snapshots.latest(); return float64(size) }},
	{"tollgate_raft_snapshot_duration_seconds", "Time to write the newest snapshot; 0 if this process has written none.",
		func(l *Log) float64 { return l.snapshots.duration().Seconds() }},
}

// followerLag exists on the leader, once for each other member.
var followerLag = prometheus.NewDesc("tollgate_raft_follower_lag_entries",
	"On the leader: log entries that a member has not confirmed.", []string{"member"}, nil)

// timings are the histograms.
type timings struct{ commit, fsync prometheus.Histogram }

func newTimings() timings {
	histogram := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(0.0005, 2, 14)})
	}
	return timings{
		commit: histogram("tollgate_raft_commit_duration_seconds", "On the leader: time until a new log entry is committed and applied."),
		fsync:  histogram("tollgate_raft_fsync_duration_seconds", "Time to write log entries to the disk."),
	}
}

// register registers all metrics, if Config has a Registerer.
func (l *Log) register() error {
	if l.cfg.Registerer == nil {
		return nil
	}
	errs := []error{
		l.cfg.Registerer.Register(l.timings.commit), l.cfg.Registerer.Register(l.timings.fsync),
		l.cfg.Registerer.Register(followers{l}), l.cfg.Registerer.Register(l.earlyElections),
	}
	for _, g := range gauges {
		errs = append(errs, l.cfg.Registerer.Register(prometheus.NewGaugeFunc(
			prometheus.GaugeOpts{Name: g.name, Help: g.help}, func() float64 { return g.read(l) })))
	}
	return errors.Join(errs...)
}

func boolean(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

// lag returns how many entries at is behind end.
func lag(end, at uint64) float64 { return float64(end - min(end, at)) }

func (l *Log) lastContact() float64 {
	if l.IsLeader() {
		return 0
	}
	last := l.raft.LastContact()
	if last.IsZero() {
		return math.NaN()
	}
	return time.Since(last).Seconds()
}

// followers collects the metrics of the other members.
type followers struct{ l *Log }

// Describe implements prometheus.Collector.
func (followers) Describe(ch chan<- *prometheus.Desc) { ch <- followerLag }

// Collect implements prometheus.Collector.
func (f followers) Collect(ch chan<- prometheus.Metric) {
	if f.l.raft.State() != raft.Leader {
		return
	}
	last, term := f.l.raft.LastIndex(), f.l.Term()
	for _, m := range f.l.others() {
		behind := lag(last, f.l.replication.progress(m.ID, term).matched)
		ch <- prometheus.MustNewConstMetric(followerLag, prometheus.GaugeValue, behind, string(m.ID))
	}
}
