package quota

import (
	"fmt"
	"slices"
	"testing"
)

// latestDesk returns a desk at the latest version, whose only limit is rule 1.
func latestDesk(t *testing.T, limit Limit) *desk {
	d := recordDesk(t, limit)
	d.Upgrade(VersionLatest)
	return d
}

// reserves asks for a reservation on a counter, and returns the function that settles it.
func (d *desk) reserves(node string, id ID, units uint64) (settle func(cost uint64)) {
	one := Take{Items: []Item{{ID: id}}, N: 1, Units: uint32(units), Reserve: true}
	window := d.from(node, Batch{Takes: []Take{one}}).Decisions[0].Taken[0].Window

	return func(cost uint64) {
		covered := min(cost, units)
		d.from(node, Batch{Settles: []Settle{{id, window, units, units - covered, cost - covered}}})
	}
}

func (d *desk) expectAlerts(after string, want ...string) {
	d.t.Helper()

	var got []string
	for _, e := range d.TakeEvents() {
		got = append(got, fmt.Sprintf("%d%% at %d", e.Percent, e.Used))
	}
	if !slices.Equal(got, want) {
		d.t.Errorf("after %s, the alerts are %q, want %q", after, got, want)
	}
}

func TestAlertsFollowSpending(t *testing.T) {
	for name, endpoint := range map[string]string{"quota": "", "cap": TargetEndpoint("provider")} {
		t.Run(name, func(t *testing.T) {
			d := latestDesk(t, hourly(Limit{Endpoint: endpoint, Max: 10_000, AdmittedOnly: true, Alerts: []uint8{80, 100}}))

			d.reserves("n1", of(1), 9000)(1)
			d.expectAlerts("a cheap request with a large reservation")

			settle := d.reserves("n1", of(1), 9000)
			d.reserves("n1", of(1), 9000)
			d.expectAlerts("a rejection because of a reservation")

			settle(1499)
			d.reserves("n1", of(1), 10_001)
			d.expectAlerts("a request that exceeds the whole limit")

			d.reserves("n1", of(1), 9000)
			d.reserves("n1", of(1), 9000)
			d.expectAlerts("rejections because of spending", "100% at 1500")

			d.reserves("n1", of(1), 8500)(8500)
			d.expectAlerts("spending the rest", "80% at 10000")
		})
	}
}

func TestAlertsIgnoreFailedNodes(t *testing.T) {
	d := latestDesk(t, hourly(Limit{Max: 100, AdmittedOnly: true, Alerts: []uint8{50, 100}}))
	d.reserves("n1", of(1), 1)(1)
	d.reserves("n2", of(1), 60)
	d.records(60) // n2 is silent

	d.reserves("n1", of(1), 60)
	d.expectAlerts("a rejection because of the loss alone")

	d.reserves("n1", of(1), 30)(30)
	d.reserves("n1", of(1), 30)
	d.expectAlerts("spending what the loss has left", "100% at 31")
}

func TestAlertsCountReservationsBeforeSeventh(t *testing.T) {
	d := recordDesk(t, hourly(Limit{Max: 10, Alerts: []uint8{80, 100}}))
	d.Upgrade(VersionBudgets)

	d.reserves("n1", of(1), 9)(2)
	d.reserves("n1", of(1), 9)
	d.expectAlerts("a reservation and a rejection", "80% at 9")
}
