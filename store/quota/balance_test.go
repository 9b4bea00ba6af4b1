package quota

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"
)

// till is a prepaid product "p" whose consumer "acme" has 100 units.
type till struct {
	*desk
	t *testing.T
}

func newTill(t *testing.T, more ...Limit) till {
	d := till{newDesk(t, 3), t}
	d.Upgrade(VersionCaps)
	d.BeginBatches(testLeases)
	balance := BalanceLimit(Period{}, 50)
	balance.ResetSeconds = 3600
	d.SetLimits("p", append(more, balance), "")
	d.add("first", 100, nil)
	return d
}

func (d till) add(id string, amount int64, want error) {
	d.t.Helper()
	if _, err := d.TopUp("p", "acme", TopUp{ID: id, Amount: amount}); !errors.Is(err, want) {
		d.t.Fatalf("top-up %s of %d: %v, want %v", id, amount, err, want)
	}
}

// reserve asks for n requests of that cost, and returns the decision after a round trip through its encoding. The
// settlement is for one request, on the counter that paid.
func (d till) reserve(node string, n, units uint32) (Decision, Settle) {
	take := Take{N: n, Units: units, Reserve: true}
	for id := range d.lastID + 1 {
		if r := d.rules[id]; r != nil {
			take.Items = append(take.Items, Item{ID: ID{id, DigestOf(r.seed, []byte("acme"))}})
		}
	}
	res, err := DecodeResult(d.from(node, Batch{Takes: []Take{take}}).Append(nil))
	if err != nil {
		d.t.Fatal(err)
	}
	var s Settle
	for i, taken := range res.Decisions[0].Taken {
		if taken.Window != 0 {
			s = Settle{Counter: take.Items[i].ID, Window: taken.Window, Reserved: uint64(units)}
		}
	}
	return res.Decisions[0], s
}

func (d till) settle(node string, s Settle, back, over uint64) {
	s.Back, s.Over = back, over
	d.from(node, Batch{Settles: []Settle{s}})
}

// want compares the balance's terms, both in the state and in a copy from its snapshot.
func (d till) want(terms string) {
	d.t.Helper()
	again, err := DecodeState(d.Append(nil), d.version)
	if err != nil {
		d.t.Fatal(err)
	}
	b := d.Balance("p", "acme")
	if got := fmt.Sprintf("%d - %d - %d - %d = %d, unpaid %d", b.Added, b.Paid, b.Reserved, b.Lost, b.Free, b.Unpaid); got != terms {
		d.t.Fatalf("got %s, want %s", got, terms)
	}
	if got := again.Balance("p", "acme"); !reflect.DeepEqual(got, b) {
		d.t.Fatalf("the snapshot has %+v, want %+v", got, b)
	}
}

func TestBalanceReservesAndSettles(t *testing.T) {
	d := newTill(t)
	earlier, want := d.Snapshot(), d.Append(nil)
	got, s := d.reserve("n1", 4, 30)
	if got.Decided != 4 || got.Admitted != 3 || !got.Insufficient || got.RetryAfter != 0 {
		t.Fatalf("got %+v, want 3 of 4 admitted and an insufficient balance", got)
	}
	d.want("100 - 0 - 90 - 0 = 10, unpaid 0")
	d.add("too much", -11, ErrOverdraft)
	d.settle("n1", s, 25, 0)
	d.settle("n1", s, 0, 50) // the third reservation is safe from the excess
	d.want("100 - 70 - 30 - 0 = 0, unpaid 15")
	d.Forget("n1")
	d.settle("n1", s, 30, 0)
	d.want("100 - 70 - 0 - 30 = 0, unpaid 15")
	var b bytes.Buffer
	if _, err := earlier.WriteTo(&b); err != nil || !bytes.Equal(b.Bytes(), want) {
		t.Errorf("an earlier snapshot has changed: %v", err)
	}
}

func TestBalanceOutlivesItsLimit(t *testing.T) {
	d := newTill(t)
	_, s := d.reserve("n1", 1, 30)
	d.SetLimits("p", nil, "")
	d.settle("n1", s, 10, 0)
	d.add("first", 100, nil)
	d.add("second", 1, ErrNotPrepaid)
	d.add("refund", -80, nil)
	d.want("20 - 20 - 0 - 0 = 0, unpaid 0")
}

func TestAllowancePaysFirst(t *testing.T) {
	allowance := Limit{Max: 1000, ResetSeconds: 7200, By: ByConsumer, MaxCallers: 10, AfterAuth: true, AdmittedOnly: true, ThenPrepaid: true}
	if balance := BalanceLimit(Period{Day, "UTC"}, 0); allowance.AllowsBulk(testLeases, VersionBudgets) || balance.AllowsBulk(testLeases, VersionBudgets) {
		t.Error("an allowance or a balance can have a bulk lease")
	}
	d := newTill(t, allowance)
	_, s := d.reserve("n1", 1, 980)
	if got, _ := d.reserve("n2", 1, 30); got.Admitted != 0 || got.Insufficient || got.RetryAfter != rejectedForNowMillis {
		t.Fatalf("got %+v, want a temporary rejection while the reservation may come back", got)
	}
	d.settle("n1", s, 0, 0)
	_, s = d.reserve("n2", 1, 30) // the balance pays all of it
	d.settle("n2", s, 0, 0)
	d.reserve("n1", 1, 20) // the allowance still pays for this one
	d.want("100 - 30 - 0 - 0 = 70, unpaid 0")
	d.Forget("n1")
	if d.Balance("p", "acme").LostAllowance != 20 {
		t.Errorf("got %+v, want 20 lost units of the allowance", d.Balance("p", "acme"))
	}
	d.Advance(d.Now() + 3*3600*1000)
	d.BeginBatches(testLeases)
	records := map[[2]bool]int64{}
	for _, r := range d.TakeRecords() {
		records[[2]bool{r.Allowance, r.Name.Prepaid}] += r.Units
	}
	if want := map[[2]bool]int64{{true, false}: 980, {false, true}: 30}; !reflect.DeepEqual(records, want) {
		t.Errorf("the records by allowance and prepaid are %v, want %v", records, want)
	}
}

func TestLowBalanceIsReportedOncePerTopUp(t *testing.T) {
	d := newTill(t)
	spend := func(reserved uint32, back uint64, want ...LowBalance) {
		t.Helper()
		_, s := d.reserve("n1", 1, reserved)
		d.settle("n1", s, back, 0)
		var got []LowBalance
		for _, e := range d.TakeEvents() {
			got = append(got, *e.Low)
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got the events %+v, want %+v", got, want)
		}
	}
	spend(90, 40)
	spend(1, 0, LowBalance{"acme", 49, 50})
	spend(1, 0)
	d.add("second", 10, nil)
	spend(20, 0, LowBalance{"acme", 38, 50})
}

func TestTopUpsAreBounded(t *testing.T) {
	d := newTill(t)
	a := d.accountOf("p", "acme")
	for i := range maxTopUps - 1 {
		a.topUps = append(a.topUps, TopUp{ID: fmt.Sprint(i), Amount: 1, At: d.Now()})
		a.added++
	}
	d.balances.accounts.Set(a)
	d.add("more", 1, ErrBalanceFull)
	d.add("less", -1, ErrBalanceFull)
	d.add("all", -int64(a.added), nil)
	d.want("0 - 0 - 0 - 0 = 0, unpaid 0")
	d.Advance(d.Now() + (topUpDays+1)*86_400_000)
	d.add("more", 1, nil)
	if n := len(d.Balance("p", "acme").TopUps); n != maxTopUps {
		t.Errorf("the balance remembers %d top-ups, want %d", n, maxTopUps)
	}
}
