package ratelimit

import (
	"slices"
	"strings"
	"sync"

	pb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/config"
)

// metrics counts requests by result and hits by limit.
type metrics struct {
	ok, over, failed prometheus.Counter
	hits             *prometheus.CounterVec
	labels           *labelSet
}

// labelSet tracks which limits have their own metric labels.
type labelSet struct {
	maxLimits int
	mu        sync.RWMutex
	// seen maps each domain and limit name to a sample descriptor.
	seen map[[2]string][][2]string
}

// otherLimits is the label for limits beyond the cap.
const otherLimits = "other"

func newMetrics(r prometheus.Registerer, maxLimits int) metrics {
	calls := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_ratelimit_calls_total",
		Help: "Calls to the rate limit service, by answer: ok, over_limit or error.",
	}, []string{"answer"})
	hits := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_ratelimit_hits_total",
		Help: "Hits counted against the rate limit service's limits, by verdict: ok, over_limit or shadow.",
	}, []string{"domain", "limit", "verdict"})
	r.MustRegister(calls, hits)

	return metrics{
		ok:     calls.WithLabelValues("ok"),
		over:   calls.WithLabelValues("over_limit"),
		failed: calls.WithLabelValues("error"),
		hits:   hits,
		labels: &labelSet{maxLimits: maxLimits, seen: map[[2]string][][2]string{}},
	}
}

func (m *metrics) countResponse(response *pb.RateLimitResponse, err error) {
	switch {
	case err != nil:
		m.failed.Inc()
	case response.GetOverallCode() == pb.RateLimitResponse_OVER_LIMIT:
		m.over.Inc()
	default:
		m.ok.Inc()
	}
}

func (m *metrics) countHits(domain *config.API, h *hit) {
	verdict := "ok"
	if h.over {
		verdict = "over_limit"
		if h.descriptor != nil && h.descriptor.Limit.Shadow {
			verdict = "shadow"
		}
	}

	name := h.request.Endpoint
	if h.descriptor != nil {
		name = domain.Limits.MetricName(h.entries)
	}
	domainLabel, limitLabel := m.labels.label(domain.Limits.Domain, name, h.entries)
	m.hits.WithLabelValues(domainLabel, limitLabel, verdict).Add(float64(h.hits))
}

// prune drops the metrics of limits that no longer exist, which makes room for others. Its argument contains the
// deployed domains by name.
func (m *metrics) prune(domains map[string]*config.API) {
	m.labels.mu.Lock()
	defer m.labels.mu.Unlock()

	for key, entries := range m.labels.seen {
		domainName, limitName := key[0], key[1]
		if domain := domains[domainName]; domain != nil {
			if strings.HasPrefix(limitName, ".") { // used for descriptors that override the limit
				continue
			}
			found, _ := domain.Limits.Find(entries, nil)
			if found != nil && domain.Limits.MetricName(entries) == limitName {
				continue
			}
		}

		delete(m.labels.seen, key)
		m.hits.DeletePartialMatch(prometheus.Labels{"domain": domainName, "limit": limitName})
	}
}

// label returns a limit's metric labels, or otherLimits once the cap is reached.
func (n *labelSet) label(domain, limit string, entries [][2]string) (domainLabel, limitLabel string) {
	key := [2]string{domain, limit}
	n.mu.RLock()
	_, seen := n.seen[key]
	full := len(n.seen) >= n.maxLimits
	n.mu.RUnlock()

	if seen {
		return domain, limit
	}
	if full {
		return otherLimits, otherLimits
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	n.seen[key] = slices.Clone(entries)
	return domain, limit
}
