package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
)

// TestPausedNodeLeavesSlots: a paused follower with waiting requests gets at most one of the slots that are freed,
// and the other nodes serve with the rest.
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
	isOpen := func(least int) func() bool {
		return func() bool { open, _ := backend.counted(); return open >= least }
	}
	leader, others := c.leader(c.all...)
	finishFirst := hold(leader)
	defer finishFirst()
	eventually(t, "the leader uses all slots", isOpen(most))
	defer hold(others[0])()
	eventually(t, "the follower's requests wait", func() bool {
		var q api.Quota
		err := leader.api(patient).Call(t.Context(), "GET", api.QuotaPath("reports"), nil, &q)
		return err == nil && len(q.InFlight) == 1 && q.InFlight[0].Waiting == most
	})
	others[0].signal(syscall.SIGSTOP)
	defer others[0].signal(syscall.SIGCONT)
	finishFirst()
	eventually(t, "the first streams have ended", func() bool { open, _ := backend.counted(); return open <= 1 })
	defer hold(others[1])()
	eventually(t, "the healthy follower uses the other slots", isOpen(most-1))
}
