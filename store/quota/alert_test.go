package quota

import (
	"fmt"
	"slices"
	"testing"
)

// latestFixture returns a fixture at the latest version, whose only limit is rule 1.
func latestFixture(t *testing.T, limit Limit) *fixture {
	f := recordFixture(t, limit)
	f.Upgrade(VersionLatest)
	return f
}

// reserveUnits asks for a reservation on a counter, and returns the function that settles it.
func (f *fixture) reserveUnits(node string, id ID, units uint64) (settle func(cost uint64)) {
	one := Take{Items: []Item{{ID: id}}, N: 1, Units: uint32(units), Reserve: true}
	window := f.send(node, Batch{Takes: []Take{one}}).Decisions[0].Taken[0].Window

	return func(cost uint64) {
		covered := min(cost, units)
		f.send(node, Batch{Settles: []Settle{{id, window, units, units - covered, cost - covered}}})
	}
}

func (f *fixture) expectAlerts(after string, want ...string) {
	f.t.Helper()

	var got []string
	for _, e := range f.TakeEvents() {
		got = append(got, fmt.Sprintf("%d%% at %d", e.Percent, e.Used))
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("after %s, the alerts are %q, want %q", after, got, want)
	}
}

func TestAlertsFollowSpending(t *testing.T) {
	for name, endpoint := range map[string]string{"quota": "", "cap": TargetEndpoint("provider")} {
		t.Run(name, func(t *testing.T) {
			f := latestFixture(t, hourly(Limit{Endpoint: endpoint, Max: 10_000, AdmittedOnly: true, Alerts: []uint8{80, 100}}))

			f.reserveUnits("n1", counterID(1), 9000)(1)
			f.expectAlerts("a cheap request with a large reservation")

			settle := f.reserveUnits("n1", counterID(1), 9000)
			f.reserveUnits("n1", counterID(1), 9000)
			f.expectAlerts("a rejection because of a reservation")

			settle(1499)
			f.reserveUnits("n1", counterID(1), 10_001)
			f.expectAlerts("a request that exceeds the whole limit")

			f.reserveUnits("n1", counterID(1), 9000)
			f.reserveUnits("n1", counterID(1), 9000)
			f.expectAlerts("rejections because of spending", "100% at 1500")

			f.reserveUnits("n1", counterID(1), 8500)(8500)
			f.expectAlerts("spending the rest", "80% at 10000")
		})
	}
}

func TestAlertsIgnoreFailedNodes(t *testing.T) {
	f := latestFixture(t, hourly(Limit{Max: 100, AdmittedOnly: true, Alerts: []uint8{50, 100}}))
	f.reserveUnits("n1", counterID(1), 1)(1)
	f.reserveUnits("n2", counterID(1), 60)
	f.records(60) // n2 is silent

	f.reserveUnits("n1", counterID(1), 60)
	f.expectAlerts("a rejection because of the loss alone")

	f.reserveUnits("n1", counterID(1), 30)(30)
	f.reserveUnits("n1", counterID(1), 30)
	f.expectAlerts("spending what the loss has left", "100% at 31")
}

func TestAlertsCountReservationsBeforeSeventh(t *testing.T) {
	f := recordFixture(t, hourly(Limit{Max: 10, Alerts: []uint8{80, 100}}))
	f.Upgrade(VersionBudgets)

	f.reserveUnits("n1", counterID(1), 9)(2)
	f.reserveUnits("n1", counterID(1), 9)
	f.expectAlerts("a reservation and a rejection", "80% at 9")
}
