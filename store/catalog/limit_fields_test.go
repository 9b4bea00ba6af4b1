package catalog

import (
	"reflect"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// exampleLimits returns valid limits that together set every field.
func exampleLimits() []quota.Limit {
	monthly := quota.Period{Unit: quota.Month, Zone: "UTC"}
	return []quota.Limit{
		{Endpoint: "GET /a", Max: 5, ResetSeconds: 60, Shadow: true, Fixed: true, Alerts: []uint8{80}},
		{Max: 5, ResetSeconds: 60, Wait: 100, CountsRequests: true, Statuses: quota.Statuses{{From: 200, To: 299}}},
		{Max: 5, Period: monthly, Regions: []quota.RegionShare{{Name: "eu", Weight: 1}, {Name: "us", Weight: 2}}, RejectAtEnd: true},
		{Max: 5, Period: monthly, By: quota.ByConsumer, MaxCallers: 10, ThenPrepaid: true, Except: []string{"free"}},
		{Max: 5, InFlight: true, Uncounted: true, AfterAuth: true, Wait: 100},
		{
			Max: 5, ResetSeconds: 60, Burst: 9, AdmittedOnly: true, By: quota.ByConsumer, MaxCallers: 10,
			Plans: []quota.Plan{{Name: "gold", Max: 50, Burst: 90}}, PlanClaim: "tier",
		},
		quota.BalanceLimit(monthly, 100),
	}
}

// A new field of quota.Limit fails this test until exampleLimits, Equal and IsPlain have it.
func TestEveryLimitFieldIsCompared(t *testing.T) {
	plainFields := []string{"Endpoint", "Max", "ResetSeconds"}
	examples := exampleLimits()

	for field := range reflect.TypeFor[quota.Limit]().Fields() {
		valueIn := func(l *quota.Limit) reflect.Value { return reflect.ValueOf(l).Elem().FieldByIndex(field.Index) }
		i := slices.IndexFunc(examples, func(l quota.Limit) bool { return !valueIn(&l).IsZero() })
		if i < 0 {
			t.Errorf("none of exampleLimits sets %s", field.Name)
			continue
		}

		var limit quota.Limit
		valueIn(&limit).Set(valueIn(&examples[i]))
		if limit.Equal(quota.Limit{}) {
			t.Errorf("Equal ignores %s", field.Name)
		}
		if want := slices.Contains(plainFields, field.Name); limit.IsPlain() != want {
			t.Errorf("with %s set, IsPlain = %t, want %t", field.Name, limit.IsPlain(), want)
		}
	}
}

func TestEveryLimitFieldReachesTheLog(t *testing.T) {
	for _, limit := range exampleLimits() {
		d := decoder{wire.NewReader(appendLimit(nil, &limit))}
		got := d.limit()
		if err := d.Done(); err != nil || !reflect.DeepEqual(got, limit) {
			t.Errorf("got %+v and error %v, want %+v", got, err, limit)
		}
	}
}

func TestEveryLimitFieldReachesTheSnapshot(t *testing.T) {
	for _, limit := range exampleLimits() {
		if limit.InFlight { // package slots counts it
			continue
		}

		state := quota.NewState()
		state.Upgrade(quota.VersionLatest)
		state.SetLimits("shop", []quota.Limit{limit}, "cluster")

		decoded, err := quota.DecodeState(state.Append(nil), quota.VersionLatest)
		if err != nil {
			t.Fatal(err)
		}
		if got := decoded.Rules("shop"); len(got) != 1 || !reflect.DeepEqual(got[0].Limit, limit) {
			t.Errorf("got %+v, want %+v", got, limit)
		}
	}
}
