package quota

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"
)

// prepaidFixture is a prepaid product "p" whose consumer "acme" has 100 units.
type prepaidFixture struct {
	*fixture
	t *testing.T
}

func newPrepaidFixture(t *testing.T, more ...Limit) prepaidFixture {
	f := prepaidFixture{newFixture(t, 3), t}
	f.Upgrade(VersionCaps)
	f.BeginBatches(testLeases)
	balance := BalanceLimit(Period{}, 50)
	balance.ResetSeconds = 3600
	f.SetLimits("p", append(more, balance), "")
	f.topUp("first", 100, nil)
	return f
}

func (f prepaidFixture) topUp(id string, amount int64, want error) {
	f.t.Helper()
	if _, err := f.TopUp("p", "acme", TopUp{ID: id, Amount: amount}); !errors.Is(err, want) {
		f.t.Fatalf("top-up %s of %d: %v, want %v", id, amount, err, want)
	}
}

// reserve asks for n requests of that cost, and returns the decision after a round trip through its encoding. The
// settlement is for one request, on the counter that paid.
func (f prepaidFixture) reserve(node string, n, units uint32) (Decision, Settle) {
	take := Take{N: n, Units: units, Reserve: true}
	for id := range f.lastID + 1 {
		if r := f.rules[id]; r != nil {
			take.Items = append(take.Items, Item{ID: ID{id, DigestOf(r.seed, []byte("acme"))}})
		}
	}
	res, err := DecodeResult(f.send(node, Batch{Takes: []Take{take}}).Append(nil))
	if err != nil {
		f.t.Fatal(err)
	}
	var s Settle
	for i, taken := range res.Decisions[0].Taken {
		if taken.Window != 0 {
			s = Settle{Counter: take.Items[i].ID, Window: taken.Window, Reserved: uint64(units)}
		}
	}
	return res.Decisions[0], s
}

func (f prepaidFixture) settle(node string, s Settle, back, over uint64) {
	s.Back, s.Over = back, over
	f.send(node, Batch{Settles: []Settle{s}})
}

// expectBalance compares the balance's terms, both in the state and in a copy from its snapshot.
func (f prepaidFixture) expectBalance(terms string) {
	f.t.Helper()
	again, err := DecodeState(f.Append(nil), f.version)
	if err != nil {
		f.t.Fatal(err)
	}
	b := f.Balance("p", "acme")
	if got := fmt.Sprintf("%d - %d - %d - %d = %d, unpaid %d", b.Added, b.Paid, b.Reserved, b.Lost, b.Free, b.Unpaid); got != terms {
		f.t.Fatalf("got %s, want %s", got, terms)
	}
	if got := again.Balance("p", "acme"); !reflect.DeepEqual(got, b) {
		f.t.Fatalf("the snapshot has %+v, want %+v", got, b)
	}
}

func TestBalanceReservesAndSettles(t *testing.T) {
	f := newPrepaidFixture(t)
	earlier, want := f.Snapshot(), f.Append(nil)
	got, s := f.reserve("n1", 4, 30)
	if got.Decided != 4 || got.Admitted != 3 || !got.Insufficient || got.RetryAfter != 0 {
		t.Fatalf("got %+v, want 3 of 4 admitted and an insufficient balance", got)
	}
	f.expectBalance("100 - 0 - 90 - 0 = 10, unpaid 0")
	f.topUp("too much", -11, ErrOverdraft)
	f.settle("n1", s, 25, 0)
	f.settle("n1", s, 0, 50) // the third reservation is safe from the excess
	f.expectBalance("100 - 70 - 30 - 0 = 0, unpaid 15")
	f.Forget("n1")
	f.settle("n1", s, 30, 0)
	f.expectBalance("100 - 70 - 0 - 30 = 0, unpaid 15")
	var b bytes.Buffer
	if _, err := earlier.WriteTo(&b); err != nil || !bytes.Equal(b.Bytes(), want) {
		t.Errorf("an earlier snapshot has changed: %v", err)
	}
}

func TestBalanceOutlivesItsLimit(t *testing.T) {
	f := newPrepaidFixture(t)
	_, s := f.reserve("n1", 1, 30)
	f.SetLimits("p", nil, "")
	f.settle("n1", s, 10, 0)
	f.topUp("first", 100, nil)
	f.topUp("second", 1, ErrNotPrepaid)
	f.topUp("refund", -80, nil)
	f.expectBalance("20 - 20 - 0 - 0 = 0, unpaid 0")
}

func TestAllowancePaysFirst(t *testing.T) {
	allowance := Limit{Max: 1000, ResetSeconds: 7200, By: ByConsumer, MaxCallers: 10, AfterAuth: true, AdmittedOnly: true, ThenPrepaid: true}
	if balance := BalanceLimit(Period{Day, "UTC"}, 0); allowance.AllowsBulk(testLeases, VersionBudgets) || balance.AllowsBulk(testLeases, VersionBudgets) {
		t.Error("an allowance or a balance can have a bulk lease")
	}
	f := newPrepaidFixture(t, allowance)
	_, s := f.reserve("n1", 1, 980)
	if got, _ := f.reserve("n2", 1, 30); got.Admitted != 0 || got.Insufficient || got.RetryAfter != rejectedForNowMillis {
		t.Fatalf("got %+v, want a temporary rejection while the reservation may come back", got)
	}
	f.settle("n1", s, 0, 0)
	_, s = f.reserve("n2", 1, 30) // the balance pays all of it
	f.settle("n2", s, 0, 0)
	f.reserve("n1", 1, 20) // the allowance still pays for this one
	f.expectBalance("100 - 30 - 0 - 0 = 70, unpaid 0")
	f.Forget("n1")
	if f.Balance("p", "acme").LostAllowance != 20 {
		t.Errorf("got %+v, want 20 lost units of the allowance", f.Balance("p", "acme"))
	}
	f.Advance(f.Now() + 3*3600*1000)
	f.BeginBatches(testLeases)
	records := map[[2]bool]int64{}
	for _, r := range f.TakeRecords() {
		records[[2]bool{r.Allowance, r.Name.Prepaid}] += r.Units
	}
	if want := map[[2]bool]int64{{true, false}: 980, {false, true}: 30}; !reflect.DeepEqual(records, want) {
		t.Errorf("the records by allowance and prepaid are %v, want %v", records, want)
	}
}

func TestLowBalanceIsReportedOncePerTopUp(t *testing.T) {
	f := newPrepaidFixture(t)
	spend := func(reserved uint32, back uint64, want ...LowBalance) {
		t.Helper()
		_, s := f.reserve("n1", 1, reserved)
		f.settle("n1", s, back, 0)
		var got []LowBalance
		for _, e := range f.TakeEvents() {
			got = append(got, *e.Low)
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got the events %+v, want %+v", got, want)
		}
	}
	spend(90, 40)
	spend(1, 0, LowBalance{"acme", 49, 50})
	spend(1, 0)
	f.topUp("second", 10, nil)
	spend(20, 0, LowBalance{"acme", 38, 50})
}

func TestTopUpsAreBounded(t *testing.T) {
	f := newPrepaidFixture(t)
	a := f.accountOf("p", "acme")
	for i := range maxTopUps - 1 {
		a.topUps = append(a.topUps, TopUp{ID: fmt.Sprint(i), Amount: 1, At: f.Now()})
		a.added++
	}
	f.balances.accounts.Set(a)
	f.topUp("more", 1, ErrBalanceFull)
	f.topUp("less", -1, ErrBalanceFull)
	f.topUp("all", -int64(a.added), nil)
	f.expectBalance("0 - 0 - 0 - 0 = 0, unpaid 0")
	f.Advance(f.Now() + (topUpDays+1)*86_400_000)
	f.topUp("more", 1, nil)
	if n := len(f.Balance("p", "acme").TopUps); n != maxTopUps {
		t.Errorf("the balance remembers %d top-ups, want %d", n, maxTopUps)
	}
}
