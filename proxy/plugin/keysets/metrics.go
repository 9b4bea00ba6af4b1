package keysets

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const labelProvider = "provider" // the issuer, or the URL of the keys

var ageDesc = prometheus.NewDesc("tollgate_proxy_key_set_age_seconds",
	"Time since the node last fetched the keys of an identity provider. Without any keys, time since a domain needs them.", []string{labelProvider}, nil)

// Describe implements prometheus.Collector.
func (s *Sets) Describe(to chan<- *prometheus.Desc) {
	to <- ageDesc
	s.failures.Describe(to)
}

// Collect implements prometheus.Collector.
func (s *Sets) Collect(to chan<- prometheus.Metric) {
	s.mu.Lock()
	ages := map[string]float64{} // an issuer may be the URL of another provider's keys
	for source, set := range s.users {
		set.mu.Lock()
		ages[source.String()] = max(ages[source.String()], time.Since(set.fresh).Seconds())
		set.mu.Unlock()
	}
	s.mu.Unlock()
	for provider, age := range ages {
		to <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, age, provider)
	}
	s.failures.Collect(to)
}
