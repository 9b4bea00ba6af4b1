package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// judge is a backend that counts its open event streams.
type judge struct {
	*httptest.Server
	mu         sync.Mutex
	open, most int
	finish     chan struct{} // closed to end the long streams
}

func newJudge(t *testing.T) *judge {
	j := &judge{finish: make(chan struct{})}
	j.Server = httptest.NewServer(j)
	t.Cleanup(j.Close)
	return j
}

func (j *judge) count(change int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.open += change
	j.most = max(j.most, j.open)
}

// counted returns the current and peak number of open streams.
func (j *judge) counted() (open, most int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.open, j.most
}

// ServeHTTP sends one event at the start and one at the end. /short lasts 20 ms, and /long lasts until finish
// is closed.
func (j *judge) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	j.count(1)
	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = io.WriteString(w, "data: begin\n\n")
	_ = http.NewResponseController(w).Flush()
	until := (<-chan time.Time)(nil)
	if r.URL.Path == "/short" {
		until = time.After(20 * time.Millisecond)
	}
	select {
	case <-until:
	case <-j.finish:
	case <-r.Context().Done():
	}
	j.count(-1) // before the gateway can see the end
	_, _ = io.WriteString(w, "data: end\n\n")
}

// TestCallsInFlight checks that three nodes use all of a concurrency limit's slots but never more, and that a
// killed node's slots are reassigned.
func TestCallsInFlight(t *testing.T) {
	const most = 8
	c, backend := run3(t), newJudge(t)
	document := fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Reports","version":"1"},"basePath":"/reports","schemes":["http"],
		"paths":{"/short":{"get":{}},"/long":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},"CONCURRENCY":{"limits":[{"max":%d,"waitMillis":60000}]}}}}`, backend.URL, most)
	c.publish(document)
	var streams sync.WaitGroup
	for i := range 200 {
		streams.Go(func() {
			r, err := fetch(patient, "GET", c.all[i%3].listen, "/reports/short", "")
			if err != nil || r.status != http.StatusOK || !strings.HasSuffix(r.body, "data: end\n\n") {
				t.Errorf("stream %d: %d %q, %v", i, r.status, r.body, err)
			}
		})
	}
	streams.Wait()
	if open, peak := backend.counted(); open != 0 || peak != most {
		t.Errorf("%d streams are open, and %d were; want 0 and %d", open, peak, most)
	}

	ctx, leave := context.WithCancel(t.Context())
	defer streams.Wait()
	defer leave()
	begun := map[*process]*atomic.Int64{}
	for _, p := range c.all {
		begun[p] = new(atomic.Int64)
	}
	hold := func(p *process) {
		streams.Go(func() {
			r, err := http.NewRequestWithContext(ctx, "GET", "http://"+p.listen+"/reports/long", nil)
			if err != nil {
				t.Error(err)
				return
			}
			if a, err := patient.Do(r); err == nil { // a killed node never ends the stream
				begun[p].Add(1)
				_, _ = io.Copy(io.Discard, a.Body)
				_ = a.Body.Close()
			}
		})
	}
	leader, others := c.leader(c.all...)
	for range 5 {
		hold(leader)
	}
	poll.Until(t, "the first five streams are open", func() error {
		open, _ := backend.counted()
		return poll.Equal(open, 5)
	})
	for range most {
		hold(others[0])
	}
	poll.Until(t, "all slots are used", func() error { open, _ := backend.counted(); return poll.Equal(open, most) })
	poll.Until(t, "the status shows 8 running and 5 waiting requests", func() error {
		var q api.Quota
		err := others[1].api(patient).Call(t.Context(), "GET", api.QuotaPath("reports"), nil, &q)
		return poll.That(err == nil && len(q.InFlight) == 1 && q.InFlight[0].Running == most && q.InFlight[0].Waiting == 5, err, q)
	})
	leader.kill()
	begin := time.Now()
	poll.Until(t, "the other node has all slots", func() error { return poll.Equal(begun[others[0]].Load(), most) })
	t.Logf("all slots were in use again %v after the leader was killed", time.Since(begin).Round(time.Millisecond))
	close(backend.finish)
	poll.Until(t, "all streams have ended", func() error { open, _ := backend.counted(); return poll.Equal(open, 0) })
	if _, peak := backend.counted(); peak != most {
		t.Errorf("%d streams were open at the same time, at most %d are allowed", peak, most)
	}
}

// TestPausedNodeLeavesSlots checks that a paused follower with waiting requests gets at most one freed slot,
// leaving the rest to the other nodes.
func TestPausedNodeLeavesSlots(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	const most = 8
	c, backend := run3(t), newJudge(t)
	c.publish(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Reports","version":"1"},"basePath":"/reports","schemes":["http"],
		"paths":{"/long":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},"CONCURRENCY":{"limits":[{"max":%d,"waitMillis":60000}]}}}}`, backend.URL, most))
	var streams sync.WaitGroup
	defer streams.Wait()
	hold := func(p *process) context.CancelFunc {
		ctx, leave := context.WithCancel(t.Context())
		for range most {
			streams.Go(func() {
				r, _ := http.NewRequestWithContext(ctx, "GET", "http://"+p.listen+"/reports/long", nil)
				if a, err := patient.Do(r); err == nil {
					_, _ = io.Copy(io.Discard, a.Body)
					_ = a.Body.Close()
				}
			})
		}
		return leave
	}
	isOpen := func(least int) func() error {
		return func() error {
			open, _ := backend.counted()
			return poll.AtLeast(open, least)
		}
	}
	leader, others := c.leader(c.all...)
	finishFirst := hold(leader)
	defer finishFirst()
	poll.Until(t, "the leader uses all slots", isOpen(most))
	defer hold(others[0])()
	poll.Until(t, "the follower's requests wait", func() error {
		var q api.Quota
		err := leader.api(patient).Call(t.Context(), "GET", api.QuotaPath("reports"), nil, &q)
		return poll.That(err == nil && len(q.InFlight) == 1 && q.InFlight[0].Waiting == most, err, q)
	})
	others[0].signal(syscall.SIGSTOP)
	defer others[0].signal(syscall.SIGCONT)
	finishFirst()
	poll.Until(t, "the first streams have ended", func() error {
		open, _ := backend.counted()
		return poll.That(open <= 1, open)
	})
	defer hold(others[1])()
	poll.Until(t, "the healthy follower uses the other slots", isOpen(most-1))
}
