package node

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/telemetry/tracing"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// registerProcess registers the metrics of the process and its version.
func (n *Node) registerProcess() {
	version := n.cfg.Version
	if version == "" {
		version = "unknown"
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tollgate_build_info", Help: "1, with the versions of Tollgate and Go.",
		ConstLabels: prometheus.Labels{"version": version, "goversion": runtime.Version()},
	})
	build.Set(1)
	n.registry.MustRegister(build, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
}

// quotas reports the use of the quotas, as this replica knows it, without asking other nodes. It
// implements prometheus.Collector.
type quotas struct {
	store *store.Store
	// now returns the time in ms. Windows that have ended since then count as empty.
	now func() int64
	// limit is the number of conditions that have metrics.
	limit int
}

var (
	quotaLabels  = []string{"domain", "endpoint", "window"}
	callerLabels = append(quotaLabels[:3:3], "by", "shadow")
	quotaUsed    = prometheus.NewDesc("tollgate_quota_used",
		"Used units of the running window, as far as nodes have reported them; 0 without a window. The endpoint is empty for the whole domain; the window is in seconds, or a calendar unit with its time zone.", quotaLabels, nil)
	quotaMaximum = prometheus.NewDesc("tollgate_quota_maximum", "Maximum of a quota window in units.", quotaLabels, nil)
	shadowUsed   = prometheus.NewDesc("tollgate_quota_shadow_used", "Units that a shadow condition has counted in the running window, also above its maximum.", quotaLabels, nil)
	quotaCallers = prometheus.NewDesc("tollgate_quota_callers", "Callers with a counter of their own, for each condition with by.", callerLabels, nil)
	quotaShared  = prometheus.NewDesc("tollgate_quota_callers_shared", "1 while callers beyond maxCallers share a counter; they may be refused early.", callerLabels, nil)
)

// Describe implements prometheus.Collector.
func (q *quotas) Describe(ch chan<- *prometheus.Desc) {
	ch <- quotaUsed
	ch <- quotaMaximum
	ch <- shadowUsed
	ch <- quotaCallers
	ch <- quotaShared
}

// Collect implements prometheus.Collector.
func (q *quotas) Collect(ch chan<- prometheus.Metric) {
	left, now := q.limit, q.now()
	for _, key := range q.store.QuotaDomains() {
		for _, r := range q.store.Readings(key, now) {
			if r.IsForOwn() && r.Callers == 0 { // a domain of the rate limit service has seven such conditions
				continue
			}
			if left--; left < 0 {
				return
			}
			labels := []string{key, r.Endpoint, windowOf(&r.Limit)}
			if r.By != quota.ByAll {
				collectCallers(ch, &r, append(labels, string(r.By), strconv.FormatBool(r.Shadow)))
				continue
			}
			if r.Shadow { // the same condition can exist twice, once as a shadow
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

// windowOf returns the label for the window of a condition.
func windowOf(c *quota.Limit) string {
	if c.Period.Unit != quota.NoUnit {
		return c.Period.Unit.String() + " " + c.Period.Zone
	}
	return strconv.Itoa(int(c.ResetSeconds))
}

// Registry returns all metrics of the node. The tables in docs/monitor.md come from it.
func (n *Node) Registry() *prometheus.Registry { return n.registry }

// accessLogOff is the value of --access-log that switches the log off.
const accessLogOff = "off"

// openAccessLog opens the access log, unless it is off.
func (n *Node) openAccessLog() (func(context.Context) error, error) {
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

// reopenAccessLog opens the file again, after somebody has renamed the old one.
func (n *Node) reopenAccessLog() error {
	if n.accessLog == nil {
		return nil
	}
	if err := n.accessLog.Reopen(); err != nil {
		n.cfg.Logger.Error("cannot reopen the access log; the file that was open stays in use", "error", err)
		return fmt.Errorf("--access-log: %w", err)
	}
	return nil
}

// openTraces starts to send traces, if there is a collector.
func (n *Node) openTraces() (func(context.Context) error, error) {
	if n.cfg.OTLPEndpoint == "" {
		return nil, nil
	}
	var err error
	n.tracer, err = tracing.Open(context.Background(), tracing.Config{
		Endpoint: n.cfg.OTLPEndpoint, Ratio: n.cfg.TraceRatio,
		NodeID: n.cfg.ID, Version: n.cfg.Version, Logger: n.cfg.Logger,
	})
	if err != nil {
		return nil, fmt.Errorf("--otlp-endpoint: %w", err)
	}
	return n.closeTraces, n.tracer.Register(n.registry)
}

// flushTime limits how long a stop waits for the collector.
const flushTime = time.Second

// closeTraces sends the remaining spans. If the collector does not accept them, the log has a
// warning, and the stop continues.
func (n *Node) closeTraces(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	if err := n.tracer.Close(ctx); err != nil {
		n.cfg.Logger.Warn("spans are lost", "error", err)
	}
	return nil
}

// openStats starts the statistics.
func (n *Node) openStats() (func(context.Context) error, error) {
	var err error
	n.calls = reqstats.New()
	n.stats, err = stats.Open(stats.Config{
		Dir: n.cfg.DataDir, MaxBytes: n.cfg.StatsMaxBytes, Recorder: n.calls,
		Clock: n.cfg.Clock, Logger: n.cfg.Logger, Registerer: n.registry,
	})
	if err != nil {
		return nil, err
	}
	return func(context.Context) error { return n.stats.Close() }, nil // without ctx: Close does not wait for a disk that hangs
}

// Stats implements cluster.Local.
func (l local) Stats(_ context.Context, q cluster.StatsQuery) ([]byte, error) {
	n := l.n
	if !n.isPrepared() {
		return nil, cluster.ErrStarting
	}
	points, err := n.stats.Query(stats.Query{Domain: q.Domain, Endpoint: q.Endpoint, From: q.From, To: q.To, Step: q.Step})
	if errors.Is(err, stats.ErrTooMany) {
		return nil, &cluster.Rejection{Message: err.Error()}
	}
	if err != nil {
		n.cfg.Logger.Debug("no statistics for a member that asks", "error", err) // the log already has this error
		return nil, err
	}
	return stats.EncodePoints(points), nil
}

// Stats implements admin.Stats. It needs no leader if this node knows the domain.
func (c control) Stats(ctx context.Context, q stats.Query) ([]stats.Point, []string, error) {
	if _, known := c.n.store.Domain(q.Domain); !known {
		if _, err := c.Domain(ctx, q.Domain); err != nil {
			return nil, nil, err
		}
	}
	responses, missing, err := c.n.cluster.Stats(ctx, cluster.StatsQuery{Domain: q.Domain, Endpoint: q.Endpoint, From: q.From, To: q.To, Step: q.Step})
	if err != nil {
		return nil, nil, err
	}
	perNode := make([][]stats.Point, len(responses))
	for i, response := range responses {
		if perNode[i], err = stats.DecodePoints(response); err != nil {
			return nil, nil, err
		}
	}
	points, err := stats.Merge(q, perNode)
	if errors.Is(err, stats.ErrTooMany) {
		return nil, nil, &cluster.Rejection{Message: err.Error()}
	}
	return points, missing, err
}

// maxCallersSeen limits the callers that an overview compares to find those that have used most of
// their quotas. If there are more, it shows no callers of the remaining domains.
const maxCallersSeen = 100_000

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
	o.Certificates = n.certificates()
	return o, nil
}

// Overview implements admin.Overviews. Domains and quotas come from the replica of this node.
func (c control) Overview(ctx context.Context) (admin.Overview, error) {
	responses, missing := c.n.cluster.Overview(ctx)
	out := admin.Overview{Domains: c.n.store.Domains(), Quotas: c.runningQuotas(), Missing: missing}
	hours := make([][]stats.Hour, 0, len(responses))
	for _, response := range responses {
		decoded, err := stats.DecodeHours(response.Hours)
		if err != nil {
			return out, err
		}
		hours = append(hours, decoded)
		for _, t := range response.Down {
			out.Down = append(out.Down, admin.DownTarget{Domain: t.Domain, Target: t.Target, Node: response.Node, Since: t.Since})
		}
		for _, cert := range response.Certificates {
			out.Certificates = append(out.Certificates, admin.NodeCertificate{Node: response.Node, Certificate: cert})
		}
	}
	for _, s := range c.n.standings() {
		if s.Failures > 0 || s.Ends.IsZero() {
			out.Orders = append(out.Orders, admin.CertificateOrder{Host: s.Host, Failures: s.Failures, Failed: s.Failed, Next: s.Next, Error: s.Error})
		}
	}
	out.Hours = stats.MergeHours(hours)
	return out, nil
}

// runningQuotas returns the running windows that can refuse calls, by domain.
func (c control) runningQuotas() map[string][]quota.Reading {
	all, now := map[string][]quota.Reading{}, c.n.cfg.Clock().UnixMilli()
	seen := 0
	var some []string // domains with a counter for each caller
	for _, key := range c.n.store.QuotaDomains() {
		callers := 0
		for _, r := range c.n.store.Readings(key, now) {
			switch {
			case r.Shadow || r.Meter:
			case r.By != quota.ByAll:
				callers += r.Callers
			case r.WindowEnds > now:
				all[key] = append(all[key], r)
			}
		}
		if callers > 0 && seen+callers <= maxCallersSeen {
			seen += callers
			some = append(some, key)
		}
	}
	for key, list := range c.n.store.FirstCallers(some, now) {
		for _, r := range list {
			if !r.Shadow && !r.Meter {
				all[key] = append(all[key], r.Reading)
			}
		}
	}
	return all
}
