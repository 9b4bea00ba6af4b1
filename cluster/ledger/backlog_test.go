package ledger

import (
	"fmt"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// stopAndSave stops the rig's ledger without a log, and returns its backlog as the next process reads it.
func (g *rig) stopAndSave() *Backlog {
	g.t.Helper()
	g.beginClose()
	inFlight, _ := g.abandon(&g.inFlight)

	backlog, err := DecodeBacklog(g.backlog(&g.inFlight, inFlight).Encode())
	if err != nil {
		g.t.Fatal(err)
	}
	return backlog
}

func (g *rig) submitBacklog(backlog *Backlog) {
	g.t.Helper()
	if err := backlog.Submit(g.t.Context(), g, func([]byte) error { return nil }); err != nil {
		g.t.Fatal(err)
	}
}

// outlastWindows lets the log run without the node until it has given up on everything, and has recorded all windows.
func (g *rig) outlastWindows() {
	for range 20 {
		g.now.mono += int64(time.Hour)
		g.decideForNode("n2", quota.Batch{})
	}
}

func (g *rig) restoreOwnBackup() {
	backup, err := quota.DecodeState(g.state.Append(nil), g.version)
	if err != nil {
		g.t.Fatal(err)
	}
	g.state.Replace(backup, true)
}

func TestBacklogBillsWhatWasServed(t *testing.T) {
	t.Parallel()

	// Each workload leaves something for the next batch, and returns the number of requests that it has served.
	workloads := map[string]func(*rig) int64{
		"a lease is being renewed": func(g *rig) (served int64) {
			g.requestAs("busy")
			g.requestAs("busy")
			g.sendAllBatches()
			for served = 2; len(g.marked)+len(g.deferred) == 0; served++ {
				g.requestAs("busy")
			}
			g.requestAs("late")
			return served
		},
		"many requests ask for a bulk lease": func(g *rig) int64 {
			g.requestAsNewCallers("late", 2*maxOthers)
			return 0
		},
		"a bulk lease is being renewed": func(g *rig) int64 {
			g.requestAsNewCallers("first", 100)
			g.sendAllBatches()
			g.requestAsNewCallers("second", 50)
			g.advance(200 * time.Millisecond)
			return 150
		},
	}
	downtimes := map[string]func(*rig){
		"a moment":  func(*rig) {},
		"a day":     (*rig).outlastWindows,
		"a restore": (*rig).restoreOwnBackup,
	}

	for workload, serve := range workloads {
		for downtime, pass := range downtimes {
			for _, applied := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, %s, applied %t", workload, downtime, applied), func(t *testing.T) {
					g := newBulkRig(t, 100_000)
					g.version = quota.VersionLatest
					g.state.Upgrade(g.version)

					served := serve(g)
					batch := g.collect()
					if applied {
						g.decide(batch)
					}

					backlog := g.stopAndSave()
					pass(g)
					g.submitBacklog(backlog)
					g.outlastWindows()

					var billed, lost int64
					for _, r := range g.state.TakeRecords() {
						billed += r.Units
						lost += r.Lost
					}
					if billed != served || lost != 0 {
						t.Errorf("%d units are billed and %d lost, but %d were served", billed, lost, served)
					}
				})
			}
		}
	}
}

func TestBacklogAfterARefund(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	g.version = quota.VersionLatest
	g.state.Upgrade(g.version)
	g.deploy(quota.Limit{Max: 50_000, ResetSeconds: 3600})
	g.takeOnOtherNode(10_000) // a second refund would come out of these

	request := g.startRequest(&quota.Request{Units: 3850, Reserve: true})
	g.sendAllBatches()
	wantOutcomes(t, "the request", []*testRequest{request}, admittedByLog)
	request.verdict.Reservation.Settle(35)
	backlog := g.stopAndSave()

	g.now.mono += int64(time.Minute)
	g.decideForNode("n2", quota.Batch{})
	if len(g.state.RefundLosses("d", false)) == 0 {
		t.Fatal("nothing was listed as lost")
	}
	g.submitBacklog(backlog)

	if r := g.state.Readings("d", 0)[0]; r.Used != 10_035 || r.Lost+r.Reserved+r.Leased != 0 {
		t.Errorf("got %+v, want 10035 units used and nothing open", r)
	}
}

func TestBacklogNeedsItsSession(t *testing.T) {
	t.Parallel()
	g := newRig(t, quota.Limit{Max: 1000, ResetSeconds: 60})
	g.request("")
	g.sendAllBatches()
	backlog := g.stopAndSave()

	if !backlog.Continues(g.state) {
		t.Error("the backlog doesn't continue its own log")
	}
	if backlog.Continues(newState()) {
		t.Error("the backlog continues a log that has lost the batches before it")
	}
	g.state.Forget("n1")
	if backlog.Continues(g.state) {
		t.Error("the backlog continues although its node was removed")
	}
}

func TestDamagedBacklog(t *testing.T) {
	t.Parallel()
	for _, data := range []string{`{"batches":["`, `{}`, `{"batches":[""]}`, `{"batches":["AAAA"]}`} {
		if _, err := DecodeBacklog([]byte(data)); err == nil {
			t.Errorf("%s was accepted", data)
		}
	}
}
