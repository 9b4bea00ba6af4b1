package quota

import "testing"

func newSixthTill(t *testing.T, more ...Limit) till {
	d := newTill(t, more...)
	d.Upgrade(VersionBudgets)
	return d
}

// silence lets enough time pass for every node to count as silent.
func (d till) silence() {
	d.Advance(d.Now() + SilenceMillis + 1)
	d.BeginBatches(testLeases)
}

func TestSilentNodeLosesItsReservationsUntilItReturns(t *testing.T) {
	d := newSixthTill(t)
	_, s := d.reserve("n1", 1, 30)
	if lost := d.LostUnits(d.Now() + SilenceMillis + 1)["p"]; lost != 30 {
		t.Errorf("an idle cluster lists %d lost units, want 30", lost)
	}
	d.silence()
	d.want("100 - 0 - 0 - 30 = 70, unpaid 0")
	d.BeginTerm(d.terms.latest + 1)
	d.want("100 - 0 - 0 - 30 = 70, unpaid 0")
	d.settle("n1", s, 10, 0)
	d.want("100 - 20 - 0 - 0 = 80, unpaid 0")
}

func TestRefundedRequestStillPays(t *testing.T) {
	d := newSixthTill(t)
	_, s := d.reserve("n1", 1, 30)
	d.silence()
	for _, want := range []Refund{{Reserved: 30}, {}} {
		if got, err := d.RefundLost("p", "acme", 1); got != want || err != nil {
			t.Fatalf("refunded %+v (%v), want %+v", got, err, want)
		}
		d.want("100 - 0 - 0 - 0 = 100, unpaid 0")
	}
	d.settle("n1", s, 10, 0)
	d.want("100 - 20 - 0 - 0 = 80, unpaid 0")
}

func TestTopUpIDsOutliveTheirConsumer(t *testing.T) {
	d := newSixthTill(t)
	d.add("emptied", -100, nil)
	d.DropBalance("p", "acme")
	if list := d.Balances("p"); len(list) > 0 {
		t.Errorf("a deleted consumer is listed: %+v", list)
	}
	d.add("first", 100, nil)
	d.want("0 - 0 - 0 - 0 = 0, unpaid 0")
	d.add("second", 5, nil)
	d.want("5 - 0 - 0 - 0 = 5, unpaid 0")
	if history := d.Balance("p", "acme").TopUps; len(history) != 1 {
		t.Errorf("the new consumer's history is %+v, want only its own top-up", history)
	}
}

// TestLostAllowanceSurvivesUpgradeAndRestore starts with a loss from before there were books.
func TestLostAllowanceSurvivesUpgradeAndRestore(t *testing.T) {
	d := newTill(t, Limit{Max: 50, ResetSeconds: 3600, By: ByConsumer, MaxCallers: 10, ThenPrepaid: true, AdmittedOnly: true})
	d.reserve("n1", 1, 30)
	d.Upgrade(VersionBudgets)
	backup, err := DecodeState(d.Append(nil), VersionBudgets)
	if err != nil {
		t.Fatal(err)
	}
	d.Replace(backup, true)
	d.Advance(d.Now() + 2*3_600_000)
	d.BeginBatches(testLeases)
	d.want("100 - 0 - 0 - 0 = 100, unpaid 0")
	if lost := d.Balance("p", "acme").LostAllowance; lost != 30 {
		t.Errorf("%d units of the allowance are listed, want 30", lost)
	}
	if err := d.Check(); err != nil {
		t.Error(err)
	}
}

func TestHoldsUnitsUntilTheyAreSettled(t *testing.T) {
	d := newSixthTill(t)
	_, s := d.reserve("n1", 1, 30)
	if !d.HoldsUnits("n1") || d.HoldsUnits("n2") {
		t.Error("only n1 should have reservations")
	}
	d.settle("n1", s, 10, 0)
	if d.HoldsUnits("n1") {
		t.Error("n1 still has reservations after settling")
	}
}
