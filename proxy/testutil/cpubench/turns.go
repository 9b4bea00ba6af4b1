//go:build unix

package cpubench

import (
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"
)

// In each round, all clients run concurrently and each of them sends the same number of requests.
const (
	clients           = 8
	requestsPerClient = 500
)

// Load is a set of clients that repeatedly send the same request.
type Load struct {
	// Clients' connections may be replaced before the first round.
	Clients      []*Client
	request, end []byte
}

// NewLoad connects clients to addr. Each response must end with the given suffix.
func NewLoad(b *testing.B, addr, request, end string) *Load {
	l := &Load{request: []byte(request), end: []byte(end)}
	for range clients {
		c := Dial(b, addr)
		b.Cleanup(func() { _ = c.Close() })
		l.Clients = append(l.Clients, c)
	}
	return l
}

// round runs one round and returns the process's CPU time per request, in microseconds.
func (l *Load) round(b *testing.B) float64 {
	before := CPUTime(b)
	var wg sync.WaitGroup
	for _, c := range l.Clients {
		wg.Go(func() {
			for range requestsPerClient {
				c.Ask(b, l.request, l.end)
			}
		})
	}
	wg.Wait()
	return float64((CPUTime(b) - before).Microseconds()) / float64(requestsPerClient*len(l.Clients))
}

// Take alternates between the loads until the benchmark ends. After each round, it passes every load's CPU time
// per request, in microseconds, to the callback. Use -benchtime 50x or more.
func Take(b *testing.B, kinds []*Load, round func(us []float64)) {
	us := make([]float64, len(kinds))
	for _, l := range kinds {
		l.round(b) // warm up the buffers
	}

	for b.Loop() {
		for i, l := range kinds {
			us[i] = l.round(b)
		}
		round(us)
	}
	b.ReportMetric(0, "ns/op")
}

// Compare reports the median cost of a request without and with a feature, and their ratio. It subtracts the
// cost of the direct load, which measures the client and backend alone.
func Compare(b *testing.B, direct, without, with *Load, nameWithout, nameWith string) {
	var off, on, ratio []float64
	Take(b, []*Load{direct, without, with}, func(us []float64) {
		off = append(off, us[1]-us[0])
		on = append(on, us[2]-us[0])
		ratio = append(ratio, 100*(us[2]-us[0])/(us[1]-us[0]))
	})

	b.ReportMetric(Median(off), nameWithout+"-cpu-µs/req")
	b.ReportMetric(Median(on), nameWith+"-cpu-µs/req")
	b.ReportMetric(Median(ratio), nameWith+"-%-of-"+nameWithout)
}

// Median returns the median of list, which it sorts in place.
func Median(list []float64) float64 {
	slices.Sort(list)
	return list[len(list)/2]
}

// CPUTime returns the CPU time that the process has used so far.
func CPUTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
