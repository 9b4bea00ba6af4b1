package link

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// relay simulates the network path to one address.
type relay struct {
	net.Listener
	to string
	// delay is the latency in each direction, and rate the bandwidth in bytes per second. Zero disables either.
	delay time.Duration
	rate  int
	// cut makes the relay silently drop all data.
	cut atomic.Bool
	// closed makes the relay close new connections immediately.
	closed atomic.Bool
	conns  atomic.Int64 // connections so far

	wg   sync.WaitGroup
	mu   sync.Mutex
	open []net.Conn
}

func newRelay(t *testing.T, to string, delay time.Duration, rate int) *relay {
	t.Helper()
	r := &relay{Listener: listen(t), to: to, delay: delay, rate: rate}
	r.wg.Go(func() {
		for {
			c, err := r.Accept()
			if err != nil {
				return
			}
			r.conns.Add(1)
			if r.closed.Load() {
				_ = c.Close()
				continue
			}
			there, err := net.Dial("tcp", to)
			if err != nil {
				_ = c.Close()
				continue
			}
			r.mu.Lock()
			r.open = append(r.open, c, there)
			r.mu.Unlock()
			r.wg.Go(func() { r.forward(c, there) })
			r.wg.Go(func() { r.forward(there, c) })
		}
	})
	t.Cleanup(func() {
		_ = r.Close()
		r.drop()
		r.wg.Wait()
	})
	return r
}

// drop closes all connections.
func (r *relay) drop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.open {
		_ = c.Close()
	}
	r.open = nil
}

// forward forwards data from one end to the other.
func (r *relay) forward(from, to net.Conn) {
	type part struct {
		bytes []byte
		due   time.Time
	}
	parts := make(chan part, 1024)
	r.wg.Go(func() {
		defer to.Close()
		var busy time.Time // when the path will have sent its backlog
		for p := range parts {
			if r.rate > 0 { // oversleeping on a busy machine must not accumulate
				if busy.Before(p.due) {
					busy = p.due
				}
				busy = busy.Add(time.Duration(len(p.bytes)) * time.Second / time.Duration(r.rate))
				p.due = busy
			}
			time.Sleep(time.Until(p.due))
			if _, err := to.Write(p.bytes); err != nil {
				break
			}
		}
		for range parts {
		}
	})
	defer close(parts)
	for {
		b := make([]byte, 16<<10)
		n, err := from.Read(b)
		if r.cut.Load() {
			_, _ = io.Copy(io.Discard, from) // until the test ends, or this end gives up
			return
		}
		if n > 0 {
			parts <- part{b[:n], time.Now().Add(r.delay)}
		}
		if err != nil {
			return
		}
	}
}
