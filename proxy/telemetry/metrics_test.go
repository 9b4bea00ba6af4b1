package telemetry

import (
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// TestSeries: numbers are right when many count at the same time, statuses that
// are none do no harm, and targets are bounded.
func TestSeries(t *testing.T) {
	s := &Series{api: "d", endpoint: "GET /a"}
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for i := range 1000 {
				s.countResponse(200 + i%5)
				s.countBackendRequest("t", 0, 50200)
				s.ended(time.Duration(i)*time.Millisecond, 1, 2)
			}
		})
	}
	wg.Wait()
	for _, status := range []int{0, 99, 600, -1, 1 << 40} {
		s.countResponse(status)
	}
	s.countRejection(12345)
	for i := range 2 * maxTargets {
		s.countBackendRequest(string(rune(0x4e00+i)), 200, 0)
	}
	if n := len(*s.targets.Load()); n != maxTargets {
		t.Errorf("%d targets", n)
	}
	total := uint64(0)
	eachStatus(&s.statuses, func(_ int, n uint64) { total += n })
	count, sum, buckets := s.seconds.read()
	if total != 4000 || s.in.Load() != 4000 || s.out.Load() != 8000 || count != 4000 || sum < 1997.9 || sum > 1998.1 ||
		buckets[.001] != 8 || buckets[.1] != 404 || buckets[.5] != 2004 || buckets[30] != 4000 {
		t.Errorf("%d responses, %d and %d bytes, %d times of %v s, %v", total, s.in.Load(), s.out.Load(), count, sum, buckets)
	}
	m := NewMetrics(1, nil)
	m.series["d"] = map[string]*Series{"GET /a": s}
	if err := prometheus.NewPedanticRegistry().Register(m); err != nil {
		t.Fatal(err)
	}
}
