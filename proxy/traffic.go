package proxy

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// TargetTraffic counts what the proxy has sent to one backend since it started.
type TargetTraffic struct {
	// API is the API name, and Target is the label in metrics.
	API, Target string
	// Failures counts the requests that got no usable response.
	Requests, Failures uint64
}

// Traffic lists the backends that have been sent requests, in no particular order.
func (p *Proxy) Traffic() (list []TargetTraffic) {
	failures := sumByTarget(p.metrics.targets.failures)
	for name, requests := range sumByTarget(p.metrics.targets.requests) {
		list = append(list, TargetTraffic{API: name.api, Target: name.target, Requests: requests, Failures: failures[name]})
	}
	return list
}

type targetName struct{ api, target string }

// sumByTarget sums a counter's series per target, and omits the targets whose sum is zero.
func sumByTarget(counters *prometheus.CounterVec) map[targetName]uint64 {
	series := make(chan prometheus.Metric, 64)
	go func() {
		defer close(series)
		counters.Collect(series)
	}()

	sums := map[targetName]uint64{}
	for metric := range series {
		var m dto.Metric
		if metric.Write(&m) != nil || m.GetCounter().GetValue() == 0 {
			continue
		}

		var name targetName
		for _, l := range m.GetLabel() {
			switch l.GetName() {
			case labelAPI:
				name.api = l.GetValue()
			case labelTarget:
				name.target = l.GetValue()
			}
		}
		sums[name] += uint64(m.GetCounter().GetValue())
	}
	return sums
}
