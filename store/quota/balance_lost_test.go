package quota

import (
	"slices"
	"testing"
)

func newBookkeepingFixture(t *testing.T, more ...Limit) prepaidFixture {
	f := newPrepaidFixture(t, more...)
	f.Upgrade(VersionBudgets)
	return f
}

// silence lets enough time pass for every node to count as silent.
func (f prepaidFixture) silence() {
	f.Advance(f.Now() + SilenceMillis + 1)
	f.BeginBatches(testLeases)
}

func TestSilentNodeLosesItsReservationsUntilItReturns(t *testing.T) {
	f := newBookkeepingFixture(t)
	_, s := f.reserve("n1", 1, 30)
	if lost := f.LostUnits(f.Now() + SilenceMillis + 1)["p"]; lost != 30 {
		t.Errorf("an idle cluster lists %d lost units, want 30", lost)
	}
	f.silence()
	f.expectBalance("100 - 0 - 0 - 30 = 70, unpaid 0")
	f.BeginTerm(f.terms.latest + 1)
	f.expectBalance("100 - 0 - 0 - 30 = 70, unpaid 0")
	f.settle("n1", s, 10, 0)
	f.expectBalance("100 - 20 - 0 - 0 = 80, unpaid 0")
}

func TestRefundedRequestStillPays(t *testing.T) {
	f := newBookkeepingFixture(t)
	_, s := f.reserve("n1", 1, 30)
	f.silence()
	for _, want := range []Refund{{Reserved: 30}, {}} {
		if got, err := f.RefundLost("p", "acme", 1); got != want || err != nil {
			t.Fatalf("refunded %+v (%v), want %+v", got, err, want)
		}
		f.expectBalance("100 - 0 - 0 - 0 = 100, unpaid 0")
	}
	f.settle("n1", s, 10, 0)
	f.expectBalance("100 - 20 - 0 - 0 = 80, unpaid 0")
}

func TestTopUpIDsOutliveTheirConsumer(t *testing.T) {
	f := newBookkeepingFixture(t)
	f.topUp("emptied", -100, nil)
	f.DropBalance("p", "acme")
	if list := f.Balances("p"); len(list) > 0 {
		t.Errorf("a deleted consumer is listed: %+v", list)
	}
	f.topUp("first", 100, nil)
	f.expectBalance("0 - 0 - 0 - 0 = 0, unpaid 0")
	f.topUp("second", 5, nil)
	f.expectBalance("5 - 0 - 0 - 0 = 5, unpaid 0")
	if history := f.Balance("p", "acme").TopUps; len(history) != 1 {
		t.Errorf("the new consumer's history is %+v, want only its own top-up", history)
	}
}

// TestLostAllowanceSurvivesUpgradeAndRestore starts with a loss from before there were books.
func TestLostAllowanceSurvivesUpgradeAndRestore(t *testing.T) {
	f := newPrepaidFixture(t, Limit{Max: 50, ResetSeconds: 3600, By: ByConsumer, MaxCallers: 10, ThenPrepaid: true, AdmittedOnly: true})
	f.reserve("n1", 1, 30)
	f.Upgrade(VersionBudgets)
	backup, err := DecodeState(f.Append(nil), VersionBudgets)
	if err != nil {
		t.Fatal(err)
	}
	f.Replace(backup, true)
	f.Advance(f.Now() + 2*3_600_000)
	f.BeginBatches(testLeases)
	f.expectBalance("100 - 0 - 0 - 0 = 100, unpaid 0")
	if lost := f.Balance("p", "acme").LostAllowance; lost != 30 {
		t.Errorf("%d units of the allowance are listed, want 30", lost)
	}
	if err := f.Check(); err != nil {
		t.Error(err)
	}
}

func TestHoldsUnitsUntilTheyAreSettled(t *testing.T) {
	f := newBookkeepingFixture(t)
	_, s := f.reserve("n1", 1, 30)
	if !f.HoldsUnits("n1") || f.HoldsUnits("n2") {
		t.Error("only n1 should have reservations")
	}
	f.settle("n1", s, 10, 0)
	if f.HoldsUnits("n1") {
		t.Error("n1 still has reservations after settling")
	}
}

func TestCreditorsAreFoundWithoutScanning(t *testing.T) {
	f := newBookkeepingFixture(t)
	expect := func(want ...string) {
		t.Helper()
		got := f.Creditors("p", func(func(string) bool) { t.Error("the consumers were scanned") })
		if !slices.Equal(got, want) {
			t.Errorf("the creditors are %q, want %q", got, want)
		}
	}

	f.reserve("n1", 1, 30)
	expect()
	f.silence()
	expect("acme")
	if _, err := f.RefundLost("p", "acme", 1); err != nil {
		t.Fatal(err)
	}
	expect()
}
