package cluster_test

import (
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
	"github.com/tollgate/tollgate/store/usage"
)

// TestCopyUsageSkipsUnfillableGap checks that a gap which only a stopped member might fill does not keep a node
// from filling later gaps, and that the node does not give up on that gap while the member may return.
func TestCopyUsageSkipsUnfillableGap(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Nodes[2].Stop()
	const far = 1 << 30 // beyond the real log
	has, lacks := c.Nodes[0].Store().Usage(), c.Nodes[1].Store().Usage()
	for _, files := range []*usage.Files{has, lacks} {
		if err := files.Restored(far); err != nil {
			t.Fatal(err)
		}
		files.Add(usage.Batch{Index: far + 1})
	}
	now := time.Now().UnixMilli() // an old record could expire as soon as it is copied
	has.Add(usage.Batch{Index: far + 2, At: now, Records: []quota.Record{{Source: quota.Source{Owner: "d"}, Units: 7}}})
	if err := lacks.Restored(far + 2); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the later gap is filled", func() error {
		if err := c.Nodes[1].Cluster().CopyUsage(t.Context()); err == nil {
			t.Fatal("copying succeeded although a member is down")
		}
		list, err := c.Nodes[1].Store().UsageSum(usage.Query{Owner: "d"}, usage.GroupNone, nil)
		return poll.That(err == nil && len(list.Groups) == 1 && list.Groups[0].Units == 7, err, list)
	})
	if gap, ok := lacks.Missing(); !ok || gap.To != far {
		t.Errorf("the first gap is %v, %v; want it to end at %d", gap, ok, far)
	}
}

// TestFastClockKeepsUsage checks that a node whose clock is far ahead doesn't take its usage records for old ones.
func TestFastClockKeepsUsage(t *testing.T) {
	t.Parallel()
	const years = 50 // the files' times come from the kernel, which make test-clock leaves behind

	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) {
		cfg.UsageDays = years * 365
		if cfg.ID == "n2" {
			cfg.Clock = func() time.Time { return time.Now().AddDate(years+1, 0, 0) }
		}
	})
	fast := c.Nodes[1]

	const far = 1 << 30 // beyond the real log
	files := fast.Store().Usage()
	record := quota.Record{Source: quota.Source{Owner: "d"}, Units: 7}
	files.Add(usage.Batch{Index: far, At: time.Now().UnixMilli(), Records: []quota.Record{record}})
	if err := files.Restored(2 * far); err != nil { // closes the file, which lets it expire
		t.Fatal(err)
	}

	if err := fast.Cluster().ExpireUsage(); err != nil {
		t.Fatal(err)
	}
	list, err := fast.Store().UsageSum(usage.Query{Owner: "d"}, usage.GroupNone, nil)
	if err != nil || len(list.Groups) != 1 {
		t.Errorf("the usage is %+v, %v; want one record", list, err)
	}
}
