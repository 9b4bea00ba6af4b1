package http1

import (
	"net"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/server/clientlimit"
)

// lastGauge is a gauge that looks whether the end of the listener was told too early.
type lastGauge struct {
	prometheus.Gauge
	t *testing.T
	l *listener
}

func (g *lastGauge) Dec() {
	select {
	case <-g.l.left:
		g.t.Error("Shutdown can return while a connection is still counted")
	default:
	}
	g.Gauge.Dec()
}

// TestForgetInOrder: the listener tells its end after the last connection is no longer counted.
func TestForgetInOrder(t *testing.T) {
	count := &lastGauge{Gauge: prometheus.NewGauge(prometheus.GaugeOpts{}), t: t}
	s := &Server{cfg: Config{Clients: clientlimit.New(1, 1), Metrics: Metrics{Connections: count}}}
	count.l = newListener(nil, s)
	near, far := net.Pipe()
	defer far.Close()
	c := count.l.admit(near)
	_ = count.l.Close()
	_ = c.Close()
	<-count.l.left
	if _, conns := s.cfg.Clients.Known(); conns != 0 {
		t.Errorf("%d connections are left", conns)
	}
}
