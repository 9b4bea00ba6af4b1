package link

import "github.com/prometheus/client_golang/prometheus"

var (
	messagesDesc = prometheus.NewDesc("tollgate_link_messages_total",
		"Messages that the node has sent to another region.", []string{"region"}, nil)
	failuresDesc = prometheus.NewDesc("tollgate_link_failures_total",
		"Messages to another region that got no answer.", []string{"region"}, nil)
	roundTripDesc = prometheus.NewDesc("tollgate_link_round_trip_seconds",
		"Time that the newest greeting of another region took; 0 if there was none.", []string{"region"}, nil)
	contactDesc = prometheus.NewDesc("tollgate_link_last_contact_seconds",
		"Unix time of the newest message or answer from another region; 0 if there was none.", []string{"region"}, nil)
)

// Describe implements prometheus.Collector.
func (l *Links) Describe(ch chan<- *prometheus.Desc) {
	ch <- messagesDesc
	ch <- failuresDesc
	ch <- roundTripDesc
	ch <- contactDesc
}

// Collect implements prometheus.Collector.
func (l *Links) Collect(ch chan<- prometheus.Metric) {
	for region, p := range l.peers {
		p.mu.Lock()
		sent, failures, roundTrip, last := p.sent, p.failures, p.roundTrip, 0.0
		if !p.last.IsZero() {
			last = float64(p.last.UnixMilli()) / 1000
		}
		p.mu.Unlock()
		ch <- prometheus.MustNewConstMetric(messagesDesc, prometheus.CounterValue, float64(sent), region)
		ch <- prometheus.MustNewConstMetric(failuresDesc, prometheus.CounterValue, float64(failures), region)
		ch <- prometheus.MustNewConstMetric(roundTripDesc, prometheus.GaugeValue, roundTrip.Seconds(), region)
		ch <- prometheus.MustNewConstMetric(contactDesc, prometheus.GaugeValue, last, region)
	}
}
