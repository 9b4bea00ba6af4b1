package ledger

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// newRunningRig returns a rig at the latest version whose ledger sends its own batches.
func newRunningRig(t *testing.T, limits ...quota.Limit) *rig {
	g := newRig(t)
	g.version = quota.VersionCaps
	g.state.Upgrade(quota.VersionCaps)
	g.deploy(limits...)
	g.start()
	t.Cleanup(func() { g.Close(t.Context()) })
	return g
}

// takeVerdict returns the verdict on a request to "d".
func (g *rig) takeVerdict(request quota.Request) quota.Verdict {
	request.Owner = "d"
	v, err := g.Take(&request)
	if err != nil {
		g.t.Error(err)
	}
	return v
}

// wantUsed checks the usage of each limit, in the order of their windows.
func (g *rig) wantUsed(want ...uint64) {
	g.t.Helper()
	g.Close(g.t.Context()) // sends everything that is pending
	var used []uint64
	for _, r := range g.state.Readings("d", g.clusterTime()) {
		used = append(used, r.Used-r.Reserved)
	}
	if !slices.Equal(used, want) {
		g.t.Errorf("used %v, want %v", used, want)
	}
}

// TestRejectedRequestsNeverExhaust races rejected requests against the end of a quota. The simulation cannot
// do that, because it never interrupts a request between two leases.
func TestRejectedRequestsNeverExhaust(t *testing.T) {
	t.Parallel()
	for range 30 {
		g := newRunningRig(t, quota.Limit{Max: 300, ResetSeconds: 3600, AdmittedOnly: true},
			quota.Limit{Endpoint: "e", Max: 1, ResetSeconds: 3600, AdmittedOnly: true})
		var done atomic.Bool
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for !done.Load() { // a cost of 2 never fits, but isn't cached as exhaustion either
					g.takeVerdict(quota.Request{Endpoint: "e", Units: 2})
				}
			})
		}
		admitted := 0
		for g.takeVerdict(quota.Request{}).Admitted {
			admitted++
		}
		done.Store(true)
		wg.Wait()
		if admitted != 300 {
			t.Fatalf("admitted %d requests, want 300", admitted)
		}
	}
}

func TestShadowsIgnoreRejectedRequests(t *testing.T) {
	g := newRunningRig(t, quota.Limit{Max: 4, ResetSeconds: 10, AdmittedOnly: true},
		quota.Limit{Max: 99, ResetSeconds: 20, Shadow: true, AdmittedOnly: true},
		quota.Limit{Max: 99, ResetSeconds: 30, Shadow: true, AdmittedOnly: true, CountsRequests: true},
		quota.Limit{Max: 99, ResetSeconds: 40, Shadow: true})
	for range 5 {
		g.takeVerdict(quota.Request{Units: 2})
	}
	g.wantUsed(4, 4, 2, 10)
}

func TestRequestLimitsIgnoreReservations(t *testing.T) {
	g := newRunningRig(t, quota.Limit{Max: 3, ResetSeconds: 60, AdmittedOnly: true, CountsRequests: true},
		quota.Limit{Max: 1000, ResetSeconds: 3600, AdmittedOnly: true})
	g.takeVerdict(quota.Request{Units: 50, Reserve: true, Provisional: true}).Reservation.Refund(false)
	early := g.takeVerdict(quota.Request{Units: 50, Reserve: true, Provisional: true}).Reservation
	early.Split().Settle(1)
	g.takeVerdict(quota.Request{Units: 50, Reserve: true}).Reservation.Settle(0)
	running := g.takeVerdict(quota.Request{Units: 50, Reserve: true}).Reservation
	if v := g.takeVerdict(quota.Request{Units: 50, Reserve: true}); v.Admitted || v.RetryAfter.Seconds() != 60 {
		t.Errorf("got %+v, want a rejection for the whole minute although two requests are running", v)
	}
	early.Settle(70)
	running.Settle(7)
	g.wantUsed(3, 77)
}

// TestMovedLimitStillCounts sends requests as a proxy does that has not seen the latest deploy.
func TestMovedLimitStillCounts(t *testing.T) {
	g := newRunningRig(t, quota.Limit{Max: 9, ResetSeconds: 60}, quota.Limit{Max: 9, ResetSeconds: 120, AfterAuth: true})
	g.takeVerdict(quota.Request{Stage: quota.BeforeAuth, OnlyStage: true})
	g.takeVerdict(quota.Request{Stage: quota.AfterAuth, OnlyStage: true})
	g.takeVerdict(quota.Request{Stage: quota.AfterAuth})
	g.wantUsed(2, 3)
}
