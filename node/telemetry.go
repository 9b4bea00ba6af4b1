package node

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/telemetry/tracing"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// registerProcess registers the process, runtime and build metrics.
func (n *Node) registerProcess() {
	version := n.cfg.Version
	if version == "" {
		version = "unknown"
	}

	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "tollgate_build_info",
		Help:        "Always 1. The labels hold the Tollgate and Go versions.",
		ConstLabels: prometheus.Labels{"version": version, "goversion": runtime.Version()},
	})
	build.Set(1)

	process := collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})
	n.registry.MustRegister(build, collectors.NewGoCollector(), process)
}

// quotaMetrics exports quota usage from the local replica, without contacting other nodes.
type quotaMetrics struct {
	store *store.Store
	// now returns the Unix time in milliseconds. Windows that have ended are reported as empty.
	now func() int64
	// limit is the maximum number of limits to export.
	limit int
}

var (
	quotaLabels  = []string{"domain", "endpoint", "window"}
	callerLabels = slices.Concat(quotaLabels, []string{"by", "shadow"})

	quotaUsed = prometheus.NewDesc("tollgate_quota_used",
		"Units used in the current window, as last reported by the nodes, or 0 if no window is open. "+
			"The endpoint label is empty for an API-wide limit and target:NAME for a spending cap, "+
			"and window is in seconds or a calendar unit with its time zone.", quotaLabels, nil)
	quotaMaximum = prometheus.NewDesc("tollgate_quota_maximum", "A quota's limit per window, in units.", quotaLabels, nil)
	shadowUsed   = prometheus.NewDesc("tollgate_quota_shadow_used",
		"Units that a shadow limit has counted in the current window, including any above the limit.", quotaLabels, nil)
	quotaCallers = prometheus.NewDesc("tollgate_quota_callers",
		"Callers that have their own counter, for each per-caller limit.", callerLabels, nil)
	quotaShared = prometheus.NewDesc("tollgate_quota_callers_shared",
		"1 while callers beyond maxCallers share a counter, which means they may be rejected early.", callerLabels, nil)
)

// Describe implements prometheus.Collector.
func (q *quotaMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- quotaUsed
	ch <- quotaMaximum
	ch <- shadowUsed
	ch <- quotaCallers
	ch <- quotaShared
}

// Collect implements prometheus.Collector.
func (q *quotaMetrics) Collect(ch chan<- prometheus.Metric) {
	left := q.limit
	now := q.now()
	for _, key := range q.store.QuotaOwners() {
		for _, r := range withoutBalances(q.store.Readings(key, now)) {
			// Skip unused limits, of which the rate limit service has seven per domain.
			if r.TakesMaxFromRequest() && r.Callers == 0 {
				continue
			}
			left--
			if left < 0 {
				return
			}

			labels := []string{key, r.Endpoint, windowLabel(&r.Limit)}
			if r.By != quota.ByAll {
				collectCallers(ch, &r, append(labels, string(r.By), strconv.FormatBool(r.Shadow)))
				continue
			}
			if r.Shadow { // a limit can exist in both enforced and shadow form
				ch <- prometheus.MustNewConstMetric(shadowUsed, prometheus.GaugeValue, float64(r.Used), labels...)
				continue
			}
			ch <- prometheus.MustNewConstMetric(quotaUsed, prometheus.GaugeValue, float64(r.Used), labels...)
			ch <- prometheus.MustNewConstMetric(quotaMaximum, prometheus.GaugeValue, float64(r.Max), labels...)
		}
	}
}

func collectCallers(ch chan<- prometheus.Metric, r *quota.Reading, labels []string) {
	shared := 0.0
	if r.Shared {
		shared = 1
	}
	ch <- prometheus.MustNewConstMetric(quotaCallers, prometheus.GaugeValue, float64(r.Callers), labels...)
	ch <- prometheus.MustNewConstMetric(quotaShared, prometheus.GaugeValue, shared, labels...)
}

// windowLabel returns the value of a limit's window label.
func windowLabel(limit *quota.Limit) string {
	if limit.Period.Unit != quota.NoUnit {
		return limit.Period.Unit.String() + " " + limit.Period.Zone
	}
	if limit.IsBucket() { // a window can have the same length
		return strconv.Itoa(int(limit.ResetSeconds)) + " bucket"
	}
	return strconv.Itoa(int(limit.ResetSeconds))
}

// Registry returns the node's metrics registry. The tables in docs/reference/metrics.md are generated from it.
func (n *Node) Registry() *prometheus.Registry { return n.registry }

// accessLogOff is the --access-log value that disables the log.
const accessLogOff = "off"

// openAccessLog opens the access log if it is enabled.
func (n *Node) openAccessLog() (stopFunc, error) {
	if n.cfg.AccessLogTo != nil {
		n.accessLog = accesslog.New(n.cfg.AccessLogTo, n.cfg.Logger)
		return n.accessLog.Close, n.accessLog.Register(n.registry)
	}

	path := n.cfg.AccessLog
	if path == "" || path == accessLogOff {
		return nil, nil
	}

	log, err := accesslog.Open(path, n.cfg.Logger)
	if err != nil {
		return nil, fmt.Errorf("--access-log: %w", err)
	}
	n.accessLog = log
	return log.Close, log.Register(n.registry)
}

// reopenAccessLog reopens the file after log rotation.
func (n *Node) reopenAccessLog() error {
	if n.accessLog == nil {
		return nil
	}
	if err := n.accessLog.Reopen(); err != nil {
		n.cfg.Logger.Error("cannot reopen the access log; still writing to the old file", "error", err)
		return fmt.Errorf("--access-log: %w", err)
	}
	return nil
}

// openTraces starts exporting traces if a collector is configured.
func (n *Node) openTraces() (stopFunc, error) {
	if n.cfg.OTLPEndpoint == "" {
		return nil, nil
	}

	var err error
	n.tracer, err = tracing.Open(context.Background(), tracing.Config{
		Endpoint: n.cfg.OTLPEndpoint,
		Ratio:    n.cfg.TraceRatio,
		NodeID:   n.cfg.ID,
		Version:  n.cfg.Version,
		Logger:   n.cfg.Logger,
	})
	if err != nil {
		return nil, fmt.Errorf("--otlp-endpoint: %w", err)
	}
	return n.closeTraces, n.tracer.Register(n.registry)
}

// flushTime is how long shutdown waits for the trace collector.
const flushTime = time.Second

// closeTraces flushes the remaining spans. A failure is logged but does not fail the shutdown.
func (n *Node) closeTraces(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	if err := n.tracer.Close(ctx); err != nil {
		n.cfg.Logger.Warn("trace spans were dropped", "error", err)
	}
	return nil
}

// openStats starts recording request statistics.
func (n *Node) openStats() (stopFunc, error) {
	var err error
	n.recorder = reqstats.New()
	n.stats, err = stats.Open(stats.Config{
		Dir:        n.cfg.DataDir,
		MaxBytes:   n.cfg.StatsMaxBytes,
		Recorder:   n.recorder,
		Clock:      n.cfg.Clock,
		Logger:     n.cfg.Logger,
		Registerer: n.registry,
	})
	if err != nil {
		return nil, err
	}
	return func(context.Context) error { return n.stats.Close() }, nil // ignores ctx; Node.Close abandons it if the disk hangs
}

// Stats implements cluster.Local.
func (l local) Stats(_ context.Context, q cluster.StatsQuery) ([]byte, error) {
	n := l.n
	if !n.isPrepared() {
		return nil, cluster.ErrStarting
	}

	points, err := n.stats.Query(stats.Query{API: q.API, Endpoint: q.Endpoint, From: q.From, To: q.To, Step: q.Step})
	if errors.Is(err, stats.ErrTooMany) {
		return nil, &cluster.Rejection{Message: err.Error()}
	}
	if err != nil {
		n.cfg.Logger.Debug("cannot return statistics to another member", "error", err) // already logged elsewhere
		return nil, err
	}
	return stats.EncodePoints(points), nil
}

// Overview implements cluster.Local.
func (l local) Overview(context.Context) (o cluster.Overview, err error) {
	n := l.n
	if !n.isPrepared() {
		return o, cluster.ErrStarting
	}

	o.Hours = stats.EncodeHours(n.stats.Hour())
	for _, t := range n.proxy.Down() {
		o.Down = append(o.Down, cluster.DownTarget(t))
	}
	for _, t := range n.proxy.Traffic() {
		o.Traffic = append(o.Traffic, cluster.TargetTraffic(t))
	}
	o.Certificates = n.certificates()
	return o, nil
}
