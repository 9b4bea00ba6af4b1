package store

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// TestEventIDsChangeWithLevelSeven checks that a record keeps its short ID if an entry before level 7 produced
// it, because a node of release 1.0 may already have sent it.
func TestEventIDsChangeWithLevelSeven(t *testing.T) {
	files, err := usage.Open(t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	m := newMachine(func(string, uint64) {}, func(err error) { t.Error(err) })
	m.usage = files
	q := m.state.quota
	q.Upgrade(quota.VersionCommonLeases)
	q.Advance(1_000_000)
	q.SetLimits("d", []quota.Limit{{Max: 1, ResetSeconds: 3600}}, "")
	for i, level := range []FeatureLevel{Level6, Level7} {
		take := quota.Take{Items: []quota.Item{{ID: quota.ID{Rule: q.Rules("d")[0].ID}}}, N: 1, Units: 1}
		q.Apply(&quota.Batch{Node: "n1", Seq: uint64(i + 1), Takes: []quota.Take{take}})
		q.Advance(q.Now() + 4_000_000)
		applied(t, m, uint64(i+1), Command{Kind: KindBatches, Level: level, Leases: quota.Params{LeaseMillis: 200, LongLeaseMillis: 200, MinLease: 2}})
	}
	list, err := files.Next(0, 0, 9, (&Store{machine: m}).usageConsumers())
	var ids []string
	for i := range list {
		ids = append(ids, list[i].EventID("c"))
	}
	if want := []string{"1-0", "c-1-2-0"}; err != nil || !slices.Equal(ids, want) {
		t.Errorf("IDs %q, %v; want %q", ids, err, want)
	}
}
