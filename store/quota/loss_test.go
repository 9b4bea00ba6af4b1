package quota

import "testing"

// newLossTill returns a product "p" with one limit per consumer and no balance.
func newLossTill(t *testing.T, version Version, limit uint64) till {
	d := till{newDesk(t, 3), t}
	d.Upgrade(version)
	d.BeginBatches(testLeases)
	d.SetLimits("p", []Limit{{Max: limit, ResetSeconds: 3600, By: ByConsumer, MaxCallers: 1, AdmittedOnly: true}}, "")
	return d
}

// refunds checks the amount of a refund, and that repeating it adds nothing.
func (d till) refunds(units uint64) {
	d.t.Helper()
	for _, want := range []uint64{units, 0} {
		var got uint64
		for _, loss := range d.RefundLosses("p", false) {
			got += loss.Units
		}
		if err := d.Check(); got != want || err != nil {
			d.t.Fatalf("refunded %d units (%v), want %d", got, err, want)
		}
	}
}

// admits checks how many of 1,000 requests for one unit are admitted.
func (d till) admits(want uint32) {
	d.t.Helper()
	if got, _ := d.reserve("n3", 1000, 1); got.Admitted != want {
		d.t.Fatalf("admitted %d requests, want %d", got.Admitted, want)
	}
}

func TestLossesFromBeforeTheUpgradeAreRefunded(t *testing.T) {
	d := newLossTill(t, VersionBudgets, 100)
	d.reserve("n1", 1, 30)
	d.silence()
	d.refunds(0)

	d.Upgrade(VersionRefunds)
	d.refunds(30)
	d.admits(100)
}

func TestRefundReopensAnExhaustedWindow(t *testing.T) {
	d := newLossTill(t, VersionRefunds, 100)
	d.reserve("n1", 1, 100)
	d.Forget("n1")
	d.admits(0)

	d.refunds(100)
	d.admits(100)
}

func TestLossesEndWithTheirWindow(t *testing.T) {
	d := newLossTill(t, VersionRefunds, 100)
	d.reserve("n1", 1, 30)
	d.Advance(d.Now() + 3600_000)
	d.refunds(0)

	d.reserve("n2", 1, 40)
	d.refunds(0)
	d.admits(60)
}

func TestOverflowCounterIsRefundedOnce(t *testing.T) {
	d := newLossTill(t, VersionRefunds, 100)
	d.from("n2", Batch{Takes: []Take{calling(1, d.lastID, 1)}}) // takes the only counter
	_, reservation := d.reserve("n1", 1, 30)
	d.silence()

	d.refunds(30)
	d.settle("n1", reservation, 25, 0)
	d.admits(95)
}

func TestReservationsInABackupAreRefunded(t *testing.T) {
	d := newLossTill(t, VersionRefunds, 100)
	d.reserve("n1", 1, 30)
	backup, err := DecodeState(d.Append(nil), VersionRefunds)
	if err != nil {
		t.Fatal(err)
	}

	d.Replace(backup, true)
	d.refunds(30)
	d.admits(100)
}

func TestLoweredDollarLimitRenewsNoLargeLease(t *testing.T) {
	d := newLossTill(t, VersionRefunds, 300_000)
	_, s := d.reserve("n1", 1, 1)
	lease := func(back, want uint64) {
		t.Helper()
		report := Report{Counter: s.Counter, Window: s.Window, Back: back, Want: 5000, Renew: true, Dollars: true}
		if got := d.from("n1", Batch{Reports: []Report{report}}).Grants[0].Units; got != want {
			t.Fatalf("the node may spend %d units, want %d", got, want)
		}
	}
	lease(0, 1000)

	target := Target{Owner: "p", Name: d.Rules("p")[0].Name(), Caller: s.Counter.Caller}
	if err := d.Adjust(target, -270_000); err != nil {
		t.Fatal(err)
	}
	lease(0, 0)
	lease(1000, 100)
}
