package ratelimit

import (
	"slices"
	"strings"
	"sync"

	pb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/catalog"
)

// metrics count calls by their answers, and hits by limit.
type metrics struct {
	ok, over, failed prometheus.Counter
	hits             *prometheus.CounterVec
	named            *names
}

// names are the limits that have metrics of their own.
type names struct {
	most int
	mu   sync.RWMutex
	// seen has a descriptor for each domain and name.
	seen map[[2]string][][2]string
}

// otherLimits counts the hits on all further limits.
const otherLimits = "other"

func newMetrics(r prometheus.Registerer, most int) metrics {
	calls := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_ratelimit_calls_total", Help: "Calls of the rate limit service, by answer: ok, over_limit or error.",
	}, []string{"answer"})
	hits := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_ratelimit_hits_total", Help: "Hits on a limit of the rate limit service, by verdict: ok, over_limit or shadow.",
	}, []string{"domain", "limit", "verdict"})
	r.MustRegister(calls, hits)
	return metrics{
		ok: calls.WithLabelValues("ok"), over: calls.WithLabelValues("over_limit"), failed: calls.WithLabelValues("error"),
		hits: hits, named: &names{most: most, seen: map[[2]string][][2]string{}},
	}
}

func (m *metrics) responded(response *pb.RateLimitResponse, err error) {
	switch {
	case err != nil:
		m.failed.Inc()
	case response.GetOverallCode() == pb.RateLimitResponse_OVER_LIMIT:
		m.over.Inc()
	default:
		m.ok.Inc()
	}
}

func (m *metrics) counted(domain *catalog.Domain, h *hit) {
	verdict := "ok"
	if h.over {
		verdict = "over_limit"
		if h.found != nil && h.found.Limit.Shadow {
			verdict = "shadow"
		}
	}
	name := h.call.Endpoint
	if h.found != nil {
		name = domain.Limits.MetricName(h.entries)
	}
	of, limit := m.named.label(domain.Limits.Domain, name, h.entries)
	m.hits.WithLabelValues(of, limit, verdict).Add(float64(h.hits))
}

// keep forgets the limits that are gone, so that others can have metrics of their own. domains are
// those that hold, by name.
func (m *metrics) keep(domains map[string]*catalog.Domain) {
	m.named.mu.Lock()
	defer m.named.mu.Unlock()
	for key, entries := range m.named.seen {
		if domain := domains[key[0]]; domain != nil {
			if strings.HasPrefix(key[1], ".") { // that of descriptors that bring their own
				continue
			}
			if found, _ := domain.Limits.Find(entries, nil); found != nil && domain.Limits.MetricName(entries) == key[1] {
				continue
			}
		}
		delete(m.named.seen, key)
		m.hits.DeletePartialMatch(prometheus.Labels{"domain": key[0], "limit": key[1]})
	}
}

// label returns the labels of the limit for a descriptor, which are those of all others once there
// are too many.
func (n *names) label(domain, limit string, entries [][2]string) (ofDomain, name string) {
	key := [2]string{domain, limit}
	n.mu.RLock()
	_, seen := n.seen[key]
	full := len(n.seen) >= n.most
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
