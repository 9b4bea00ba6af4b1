package proxy

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/upstream"
)

// targetMetrics holds the per-target metrics of all APIs.
type targetMetrics struct {
	requests, failures, ejections *prometheus.CounterVec
	failovers                     *sparseCounters
}

func newTargetMetrics() *targetMetrics {
	return &targetMetrics{
		requests: counter("target_calls_total",
			"Requests sent to a backend target, whatever the result.", labelAPI, labelTarget),
		failures: counter("target_failures_total",
			"Requests to a target that got no usable response, by reason. Another target may have served them.",
			labelAPI, labelTarget, labelReason),
		ejections: counter("target_ejections_total",
			"Times that a target was ejected after consecutive failures.", labelAPI, labelTarget),
		failovers: newSparseCounters("target_overflows_total",
			"Requests that moved past a target in order, by reason: cap, backoff, overloaded or unreachable.",
			labelTarget, labelReason),
	}
}

func (m *targetMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.requests, m.failures, m.ejections, m.failovers}
}

// forget deletes the metric series of removed targets, that is, those listed in before but not in kept.
func (m *targetMetrics) forget(api string, before, kept []string) {
	for _, target := range before {
		if slices.Contains(kept, target) {
			continue
		}
		m.requests.DeleteLabelValues(api, target)
		m.ejections.DeleteLabelValues(api, target)
		m.failovers.forget(api, target)
		for r := range upstream.Reasons {
			m.failures.DeleteLabelValues(api, target, r.String())
		}
	}
}

func (m *targetMetrics) observer(api, target string, log *slog.Logger) *targetObserver {
	o := &targetObserver{
		api:       api,
		target:    target,
		log:       log,
		failovers: m.failovers,
		failures:  failureLog{log: log, msg: "a backend failed; trying another target", api: api},
		requests:  m.requests.WithLabelValues(api, target),
		ejections: m.ejections.WithLabelValues(api, target),
	}
	for r := range upstream.Reasons {
		if r != upstream.NoTarget {
			o.byReason[r] = m.failures.WithLabelValues(api, target, r.String())
		}
	}
	return o
}

// targetObserver implements upstream.TargetObserver for one target.
type targetObserver struct {
	api, target         string
	log                 *slog.Logger
	failures            failureLog
	requests, ejections prometheus.Counter
	failovers           *sparseCounters // most targets never need these series
	byReason            [upstream.Reasons]prometheus.Counter
	lines               [upstream.Events]logThrottle
}

// Called implements upstream.TargetObserver.
func (o *targetObserver) Called(err error, triesAnother bool) {
	o.requests.Inc()
	failed, ok := err.(*upstream.Error)
	if !ok {
		return
	}
	o.byReason[failed.Reason].Inc()
	if triesAnother { // the final failure is logged with the request
		o.failures.add(o.target, failed, time.Now())
	}
}

// FailedOver implements upstream.TargetObserver.
func (o *targetObserver) FailedOver(why upstream.FailoverReason) {
	o.failovers.inc(o.api, o.target, string(why))
}

// eventLines holds the log message for each health event.
var eventLines = [upstream.Events]string{
	upstream.Ejected:  "ejected a target after consecutive failures",
	upstream.Returned: "an ejected target is back in rotation",
	upstream.Failing:  "a target failed its health check",
	upstream.Passing:  "a target passed its health check again",
}

// Changed implements upstream.TargetObserver.
func (o *targetObserver) Changed(c upstream.Change) {
	if c.Event == upstream.Ejected {
		o.ejections.Inc()
	}

	omitted, due := o.lines[c.Event].allow(time.Now())
	if !due {
		return
	}

	args := []any{keyAPI, o.api, keyServer, o.target}
	if c.Cause != nil {
		args = append(args, keyError, c.Cause)
	}
	if c.For > 0 {
		args = append(args, keySeconds, c.For.Seconds())
	}

	level := slog.LevelInfo
	if c.Cause != nil {
		level = slog.LevelWarn
	}
	o.log.Log(context.Background(), level, eventLines[c.Event], append(args, keyOmitted, omitted)...)
}

// healthyTargets is a gauge that is computed at scrape time, because an ejection expires without triggering an
// event.
type healthyTargets struct{ proxy *Proxy }

var healthyDesc = prometheus.NewDesc("tollgate_proxy_target_healthy",
	"1 if a target is in rotation, or 0 after consecutive failures or a failed health check.",
	[]string{labelAPI, labelTarget}, nil)

// Describe implements prometheus.Collector.
func (healthyTargets) Describe(to chan<- *prometheus.Desc) { to <- healthyDesc }

// Collect implements prometheus.Collector.
func (h healthyTargets) Collect(to chan<- prometheus.Metric) {
	for key, api := range h.proxy.table.Load().apis {
		for target, healthy := range api.backends.healthy() {
			value := 0.0
			if healthy {
				value = 1
			}
			to <- prometheus.MustNewConstMetric(healthyDesc, prometheus.GaugeValue, value, key, target)
		}
	}
}
