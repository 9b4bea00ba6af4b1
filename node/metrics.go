package node

import (
	"runtime"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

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
