package store

import (
	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/quota"
)

var (
	genRegion = rapid.SampledFrom([]string{"eu", "us", "ap"})
	genEpoch  = rapid.SampledFrom([]uint64{0, 1, 2, 1_000_000, 1_010_000})
)

// genRegionEntry draws regions' statements, transfer requests and responses, in any order.
func genRegionEntry(t *rapid.T) (e quota.RegionEntry) {
	target := func() quota.Target {
		one := genTarget(t)
		one.Name.ResetSeconds, one.Name.Period = 0, quota.Period{Unit: quota.Hour, Zone: "UTC"}
		return one
	}
	number := rapid.Uint64Range(0, 4)
	switch rapid.IntRange(0, 4).Draw(t, "part") {
	case 0:
		e.Self, e.Linked = genRegion.Draw(t, "self"), []string{genRegion.Draw(t, "linked")}
	case 1:
		e.Remove = genRegion.Draw(t, "removed")
	case 2:
		e.Heard = &quota.Statement{
			From: genRegion.Draw(t, "from"), Epoch: genEpoch.Draw(t, "epoch"), Number: number.Draw(t, "number"),
			HeardEpoch: genEpoch.Draw(t, "heard epoch"), Heard: number.Draw(t, "heard"),
		}
	case 3:
		e.Ask = &quota.TransferRequest{From: genRegion.Draw(t, "from"), Epoch: genEpoch.Draw(t, "epoch"), Number: number.Draw(t, "number"), Wants: []quota.Want{{Target: target(), LimitValue: 5, Last: true}}}
	case 4:
		e.Response = &quota.TransferResponse{
			From: genRegion.Draw(t, "from"), ResponderEpoch: 9, Epoch: genEpoch.Draw(t, "epoch"), Number: number.Draw(t, "number"),
			Rejected: rapid.Bool().Draw(t, "refused"), Given: []quota.Given{{Target: target(), Units: 3}},
		}
		e.Settled = []quota.Settled{{Target: target(), Asked: rapid.Int64Range(0, 2).Draw(t, "asked")}}
	}
	return e
}
