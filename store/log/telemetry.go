package log

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// gauges are evaluated on each scrape.
var gauges = []struct {
	name, help string
	read       func(*Log) float64
}{
	{"tollgate_raft_leader", "1 on the leader, 0 on the other nodes.",
		func(l *Log) float64 { return boolean(l.IsLeader()) }},
	{"tollgate_raft_leader_known", "1 while the node knows the leader. Without a leader, the cluster cannot decide quotas.",
		func(l *Log) float64 { id, _ := l.Leader(); return boolean(id != "") }},
	{"tollgate_raft_term", "Current Raft term, which increases with each election.",
		func(l *Log) float64 { return float64(l.Term()) }},
	{"tollgate_raft_last_contact_seconds", "Time since the node last heard from the leader: 0 on the leader, and NaN before first contact.",
		(*Log).lastContact},
	{"tollgate_raft_last_index", "Index of the latest entry in the node's Raft log.",
		func(l *Log) float64 { return float64(l.raft.LastIndex()) }},
	{"tollgate_raft_commit_index", "Index of the latest log entry that the node knows is committed.",
		func(l *Log) float64 { return float64(l.raft.CommitIndex()) }},
	{"tollgate_raft_applied_index", "Index of the latest log entry passed to the state machine.",
		func(l *Log) float64 { return float64(l.raft.AppliedIndex()) }},
	{"tollgate_raft_apply_lag_entries", "Committed log entries that the node has not applied yet.",
		func(l *Log) float64 { return lag(l.raft.CommitIndex(), l.raft.AppliedIndex()) }},
	{"tollgate_raft_disk_busy_seconds", "Duration so far of the log write in progress, or 0 if there is none. A rising value means that the disk is stalled.",
		func(l *Log) float64 { return l.disk.busy().Seconds() }},
	{"tollgate_raft_log_bytes", "Size of the Raft log files. With boltdb they never shrink, but free space is reused.",
		func(l *Log) float64 { return float64(logBytes(l.cfg.Dir)) }},
	{"tollgate_raft_log_since_snapshot_bytes", "Growth of the log since the latest snapshot, which is how much a restart has to replay.",
		func(l *Log) float64 { index, _ := l.snapshots.latest(); return float64(l.recent.bytesSince(index)) }},
	{"tollgate_raft_snapshot_index", "Index of the last log entry in the latest snapshot, or 0 if there is none.",
		func(l *Log) float64 { index, _ := l.snapshots.latest(); return float64(index) }},
	{"tollgate_raft_snapshot_bytes", "Size of the latest snapshot.",
		func(l *Log) float64 { _, size := l.snapshots.latest(); return float64(size) }},
	{"tollgate_raft_snapshot_duration_seconds", "Time taken to write the latest snapshot, or 0 if this process has not written one.",
		func(l *Log) float64 { return l.snapshots.duration().Seconds() }},
}

// followerLag is exported by the leader for each other member.
var followerLag = prometheus.NewDesc("tollgate_raft_follower_lag_entries",
	"Log entries that a member has not acknowledged (leader only).", []string{"member"}, nil)

type timings struct{ commit, fsync prometheus.Histogram }

func newTimings() timings {
	histogram := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    name,
			Help:    help,
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 14),
		})
	}
	return timings{
		commit: histogram("tollgate_raft_commit_duration_seconds", "Time to commit and apply a new log entry (leader only)."),
		fsync:  histogram("tollgate_raft_fsync_duration_seconds", "Time to write log entries to disk."),
	}
}

// register registers all metrics with Config.Registerer, if there is one.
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

func boolean(value bool) float64 {
	if value {
		return 1
	}
	return 0
}

// lag returns how many entries the index at is behind the index end.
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

// followers collects per-member metrics.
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

// raftLogger adapts a slog.Logger to the hclog interface that raft uses.
func raftLogger(l *slog.Logger) hclog.Logger {
	il := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	il.RegisterSink(&sink{l: l, lastWarned: map[string]time.Time{}})
	return il
}

// sink forwards hclog messages to slog.
type sink struct {
	l *slog.Logger

	mu sync.Mutex
	// lastWarned is when each message was last logged as a warning.
	lastWarned map[string]time.Time
}

// warnEvery rate-limits identical warnings, since raft reports an unreachable member several times per second.
const warnEvery = 10 * time.Second

// Accept implements hclog.SinkAdapter. Most of raft's errors are about unreachable members, so they are logged
// as warnings.
func (s *sink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	if level >= hclog.Warn && s.due(msg) {
		to = slog.LevelWarn
	}
	s.l.Log(context.Background(), to, "raft: "+msg, plainArgs(args)...)
}

// plainArgs converts raft's attributes to our conventions: camel-case keys, durations in seconds with the unit
// in the key, and readable server lists.
func plainArgs(args []any) []any {
	out := slices.Clone(args)
	for i := 1; i < len(out); i += 2 {
		key := plainKey(fmt.Sprint(out[i-1]))
		out[i-1] = key

		switch v := out[i].(type) {
		case time.Duration:
			out[i-1] = key + "Seconds"
			out[i] = v.Seconds()
		case raft.Server:
			out[i] = plainServer(v)
		case hclog.Format:
			out[i] = plainFormat(v)
		}
	}
	return out
}

// plainFormat evaluates a value that raft left for hclog to format.
func plainFormat(f hclog.Format) string {
	if len(f) < 2 {
		return fmt.Sprint(f...)
	}
	if servers, ok := f[1].([]raft.Server); ok {
		list := make([]string, len(servers))
		for i, s := range servers {
			list[i] = plainServer(s)
		}
		return strings.Join(list, ", ")
	}
	format, _ := f[0].(string)
	return fmt.Sprintf(format, f[1:]...)
}

// due reports whether msg was last logged as a warning more than warnEvery ago. Raft has few distinct messages,
// so the map stays small.
func (s *sink) due(msg string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.lastWarned[msg]) < warnEvery {
		return false
	}
	s.lastWarned[msg] = now
	return true
}

func plainServer(s raft.Server) string {
	return fmt.Sprintf("%s at %s (%s)", s.ID, s.Address, strings.ToLower(s.Suffrage.String()))
}

// plainKey converts a key such as "last-leader-id" to "lastLeaderId".
func plainKey(key string) string {
	words := strings.FieldsFunc(key, func(c rune) bool { return c == '-' || c == ' ' })
	for i := 1; i < len(words); i++ {
		words[i] = strings.ToUpper(words[i][:1]) + words[i][1:]
	}
	return strings.Join(words, "")
}
