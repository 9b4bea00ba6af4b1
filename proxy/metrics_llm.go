package proxy

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/store/config"
)

// llmMetrics counts what the requests to LLM providers use and cost. The model label is the entry of llm.prices, so clients
// cannot add series.
type llmMetrics struct {
	requests, tokens, dollars *prometheus.CounterVec
}

func newLLMMetrics() *llmMetrics {
	const provider, model = "provider", "model"
	return &llmMetrics{
		requests: counter("llm_requests_total",
			"LLM requests that a provider has taken, by whether their cost was estimated.",
			labelAPI, provider, model, "estimated"),
		tokens: counter("llm_tokens_total",
			"Tokens charged, by kind: input, cachedInput, cacheWrite, cacheWrite1h, output or reasoning.",
			labelAPI, provider, model, "kind"),
		dollars: counter("llm_cost_dollars_total",
			"Dollars charged for LLM requests. The model is the entry of llm.prices.", labelAPI, provider, model),
	}
}

func (m *llmMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{m.requests, m.tokens, m.dollars}
}

// forAPI returns an API's plugin.Env.Spent.
func (m *llmMetrics) forAPI(key string) func(provider, model string, bill *accesslog.LLM) {
	return func(provider, model string, bill *accesslog.LLM) {
		m.requests.WithLabelValues(key, provider, model, strconv.FormatBool(bill.Estimated)).Inc()
		m.dollars.WithLabelValues(key, provider, model).Add(float64(bill.Units) / config.UnitsPerDollar)
		for kind, count := range bill.Tokens.All {
			m.tokens.WithLabelValues(key, provider, model, kind).Add(float64(count))
		}
	}
}

// forget deletes an API's series.
func (m *llmMetrics) forget(key string) {
	for _, c := range []*prometheus.CounterVec{m.requests, m.tokens, m.dollars} {
		c.DeletePartialMatch(prometheus.Labels{labelAPI: key})
	}
}
