package console

import (
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

// TestRegions checks that the cluster page shows the other regions and the shared quotas.
func TestRegions(t *testing.T) {
	f := newFake()
	last := time.Now().UTC().Format(time.RFC3339)
	weights := map[string]uint32{"ap": 1, "eu": 2, "us": 2}
	here, day := uint64(430_000), &api.Period{Unit: "day", TimeZone: "UTC"}
	f.tell("/v1/cluster", api.ClusterStatus{ClusterID: "c", Leader: "n2", Term: 3, Members: members(3)})
	f.say("/readyz", 200, "member: ok\n")
	f.tell("GET "+api.RegionsPath, api.Regions{
		Region: "eu",
		Others: []api.Region{
			{Name: "ap", Addresses: []string{"https://gw1.ap.example:9443"}, Error: "connection refused"},
			{Name: "us", Addresses: []string{"https://gw1.us.example:9443"}, LastContactAt: &last, RoundTripMillis: 150.4},
		},
		Conditions: []api.SharedCondition{
			{Domain: "shop", Share: 400_000, NextShare: 500_000, WaitsFor: []string{"ap"}, Condition: api.Condition{
				MaxUsageQuota: 1_000_000, Used: 390_000, Period: day, SharedUnits: api.SharedUnits{Regions: weights, RegionMax: &here, CameFrom: map[string]uint64{"us": 50_000}, WentTo: map[string]uint64{"ap": 20_000}},
			}},
			{Domain: "partners", Share: 400, NextShare: 400, WaitsFor: []string{}, Condition: api.Condition{MaxUsageQuota: 1000, By: "consumer", Period: day, SharedUnits: api.SharedUnits{Regions: weights}}},
		},
	})
	b, url := f.open(t)
	b.goes(url + "/console/#/cluster")
	for _, text := range []string{"Region eu", "connection refused", "150.4 ms", "shared by ap 1, eu 2, us 2", "400,000 of 1,000,000", "500,000 starting with the next window", "us 50,000", "ap 20,000", "waiting for ap", "all regions agree"} {
		b.sees(text)
	}
	b.each("regions")
	b.sound(host(url))
}
