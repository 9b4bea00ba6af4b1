package quota

import "testing"

// newLossFixture returns a product "p" with one limit per consumer and no balance.
func newLossFixture(t *testing.T, version Version, limit uint64) prepaidFixture {
	f := prepaidFixture{newFixture(t, 3), t}
	f.Upgrade(version)
	f.BeginBatches(testLeases)
	f.SetLimits("p", []Limit{{Max: limit, ResetSeconds: 3600, By: ByConsumer, MaxCallers: 1, AdmittedOnly: true}}, "")
	return f
}

// expectRefund checks the amount of a refund, and that repeating it adds nothing.
func (f prepaidFixture) expectRefund(units uint64) {
	f.t.Helper()
	for _, want := range []uint64{units, 0} {
		var got uint64
		for _, loss := range f.RefundLosses("p", false) {
			got += loss.Units
		}
		if err := f.Check(); got != want || err != nil {
			f.t.Fatalf("refunded %d units (%v), want %d", got, err, want)
		}
	}
}

// expectAdmitted checks how many of 1,000 requests for one unit are admitted.
func (f prepaidFixture) expectAdmitted(want uint32) {
	f.t.Helper()
	if got, _ := f.reserve("n3", 1000, 1); got.Admitted != want {
		f.t.Fatalf("admitted %d requests, want %d", got.Admitted, want)
	}
}

func TestLossesFromBeforeTheUpgradeAreRefunded(t *testing.T) {
	f := newLossFixture(t, VersionBudgets, 100)
	f.reserve("n1", 1, 30)
	f.silence()
	f.expectRefund(0)

	f.Upgrade(VersionRefunds)
	f.expectRefund(30)
	f.expectAdmitted(100)
}

func TestRefundReopensAnExhaustedWindow(t *testing.T) {
	f := newLossFixture(t, VersionRefunds, 100)
	f.reserve("n1", 1, 100)
	f.Forget("n1")
	f.expectAdmitted(0)

	f.expectRefund(100)
	f.expectAdmitted(100)
}

func TestLossesEndWithTheirWindow(t *testing.T) {
	f := newLossFixture(t, VersionRefunds, 100)
	f.reserve("n1", 1, 30)
	f.Advance(f.Now() + 3600_000)
	f.expectRefund(0)

	f.reserve("n2", 1, 40)
	f.expectRefund(0)
	f.expectAdmitted(60)
}

func TestOverflowCounterIsRefundedOnce(t *testing.T) {
	f := newLossFixture(t, VersionRefunds, 100)
	f.send("n2", Batch{Takes: []Take{callerTake(1, f.lastID, 1)}}) // takes the only counter
	_, reservation := f.reserve("n1", 1, 30)
	f.silence()

	f.expectRefund(30)
	f.settle("n1", reservation, 25, 0)
	f.expectAdmitted(95)
}

func TestReservationsInABackupAreRefunded(t *testing.T) {
	f := newLossFixture(t, VersionRefunds, 100)
	f.reserve("n1", 1, 30)
	backup, err := DecodeState(f.Append(nil), VersionRefunds)
	if err != nil {
		t.Fatal(err)
	}

	f.Replace(backup, true)
	f.expectRefund(30)
	f.expectAdmitted(100)
}

func TestLoweredDollarLimitRenewsNoLargeLease(t *testing.T) {
	f := newLossFixture(t, VersionRefunds, 300_000)
	_, s := f.reserve("n1", 1, 1)
	lease := func(back, want uint64) {
		t.Helper()
		report := Report{Counter: s.Counter, Window: s.Window, Back: back, Want: 5000, Renew: true, Dollars: true}
		if got := f.send("n1", Batch{Reports: []Report{report}}).Grants[0].Units; got != want {
			t.Fatalf("the node may spend %d units, want %d", got, want)
		}
	}
	lease(0, 1000)

	target := Target{Owner: "p", Name: f.Rules("p")[0].Name(), Caller: s.Counter.Caller}
	if err := f.Adjust(target, -270_000); err != nil {
		t.Fatal(err)
	}
	lease(0, 0)
	lease(1000, 100)
}
