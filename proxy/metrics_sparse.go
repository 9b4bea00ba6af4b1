package proxy

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// sparseCounters is a counter with the API's name and two more labels, whose series are created on first use. It indexes
// them by API, because the vector's own DeletePartialMatch scans the series of all APIs, which would make a change to
// many APIs take quadratic time. It is safe for concurrent use.
type sparseCounters struct {
	*prometheus.CounterVec
	mu     sync.RWMutex
	series map[string]map[[2]string]prometheus.Counter
}

func newSparseCounters(name, help, first, second string) *sparseCounters {
	return &sparseCounters{
		CounterVec: counter(name, help, labelAPI, first, second),
		series:     map[string]map[[2]string]prometheus.Counter{},
	}
}

func (s *sparseCounters) inc(api, first, second string) {
	labels := [2]string{first, second}
	s.mu.RLock()
	c := s.series[api][labels]
	s.mu.RUnlock()
	if c == nil {
		c = s.create(api, labels)
	}
	c.Inc()
}

func (s *sparseCounters) create(api string, labels [2]string) prometheus.Counter {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.series[api] == nil {
		s.series[api] = map[[2]string]prometheus.Counter{}
	}
	c := s.WithLabelValues(api, labels[0], labels[1])
	s.series[api][labels] = c
	return c
}

// forget deletes an API's series that have the given first label, or all of them if that is empty.
func (s *sparseCounters) forget(api, first string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for labels := range s.series[api] {
		if first == "" || labels[0] == first {
			s.DeleteLabelValues(api, labels[0], labels[1])
			delete(s.series[api], labels)
		}
	}
	if len(s.series[api]) == 0 {
		delete(s.series, api)
	}
}
