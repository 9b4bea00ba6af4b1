package usage

import (
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

func TestMisalignedWindows(t *testing.T) {
	christmas := december.AddDate(0, 0, 24)
	for _, c := range []struct {
		unit quota.Unit
		by   Group
		zone string
		to   time.Time
		want bool
	}{
		{quota.Day, GroupDay, "UTC", january, false},
		{quota.Day, GroupDay, "Europe/London", january, false},
		{quota.Day, GroupDay, "Asia/Seoul", january, true},
		{quota.Day, GroupCaller, "UTC", christmas, false},
		{quota.Day, GroupCaller, "UTC", christmas.Add(-time.Hour), true},
		{quota.Hour, GroupDay, "Asia/Seoul", january, false},
		{quota.Month, GroupDay, "UTC", january, true},
		{quota.Month, GroupMonth, "UTC", january, false},
		{quota.Month, GroupMonth, "Asia/Seoul", time.Time{}, true},
	} {
		f, source, ends := open(t, t.TempDir()), monthly, january
		source.Name.Period.Unit = c.unit
		if c.unit != quota.Month {
			ends = christmas
		}
		f.Add(batch(1, used(source, "acme", ends, 1)))
		zone, _ := calendar.Load(c.zone)
		sums, err := f.Sum(Query{To: c.to}, c.by, zone, people{})
		if err != nil || len(sums.Groups) != 1 || (sums.Misaligned != nil) != c.want {
			t.Errorf("%+v: %+v, %v", c, sums, err)
		}
	}
}

// TestChangeWithinWindow checks that only changes of the grouping value, and only inside a window, are reported.
func TestChangeWithinWindow(t *testing.T) {
	consumer := func(id, plan, team string) *catalog.Consumer {
		return &catalog.Consumer{Owner: "d", ID: id, Plan: plan, Labels: []catalog.Label{{Name: "team", Value: team}}}
	}
	f := open(t, t.TempDir())
	f.Add(Batch{Index: 1, At: december.UnixMilli() - 1, Former: []*catalog.Consumer{consumer("before", "free", "x")}})
	f.Add(Batch{Index: 2, At: december.UnixMilli() + 1, Former: []*catalog.Consumer{consumer("upgraded", "free", "a"), consumer("relabeled", "team", "b")}})
	f.Add(Batch{Index: 3, At: january.UnixMilli() + 1, Former: []*catalog.Consumer{consumer("after", "free", "x")}})
	b, live := batch(4), people{}
	for _, id := range []string{"before", "upgraded", "relabeled", "after"} {
		b.Records, live = append(b.Records, used(monthly, id, january, 23)), append(live, consumer(id, "team", "a"))
	}
	f.Add(b)
	for by, want := range map[Group]Caveats{
		GroupPlan:           {Changes: 1, FirstChange: Change{GroupPlan, "upgraded", "free", "team"}},
		GroupLabel("team"):  {Changes: 1, FirstChange: Change{GroupLabel("team"), "relabeled", "b", "a"}},
		GroupLabel("other"): {},
		GroupCaller:         {},
	} {
		if sums, err := f.Sum(Query{}, by, time.UTC, live); err != nil || sums.Caveats != want {
			t.Errorf("by %s: %+v, %v; want %+v", by, sums.Caveats, err, want)
		}
	}
}
