package usage

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// people are the live consumers of all APIs in a test.
type people []*catalog.Consumer

func (p people) Narrow(*quota.Source, []quota.Digest, []string) Consumers { return p }

func (p people) CallersOf(domain string, visit func(string, *catalog.Consumer) bool) {
	for _, c := range p {
		value := c.ID
		if c.Owner != domain {
			value = c.Owner + "/" + c.ID
		}
		if !visit(value, c) {
			return
		}
	}
}

var (
	december = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	january  = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	monthly  = quota.Source{Rule: 1, Seed: quota.Seed{1}, Owner: "d", Name: quota.LimitName{By: quota.ByConsumer, Period: quota.Period{Unit: quota.Month, Zone: "UTC"}}}
	total    = quota.Source{Rule: 2, Owner: "d", Name: quota.LimitName{ResetSeconds: 3600}}
)

func used(s quota.Source, who string, ends time.Time, units int64) quota.Record {
	r := quota.Record{Source: s, Window: ends.UnixMilli() - 5, Ends: ends.UnixMilli(), Units: units}
	if who != "" {
		r.Caller = quota.DigestOf(s.Seed, []byte(who))
	}
	return r
}

func open(t *testing.T, dir string) *Files {
	t.Helper()
	f, err := Open(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// all lists the records as strings.
func all(t *testing.T, f *Files, q Query, p people) (list []string) {
	t.Helper()
	err := f.Records(q, p, func(r *Record) error {
		list = append(list, fmt.Sprintf("%s %s %d", r.ID(), r.CallerName(), r.Units))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func batch(index uint64, records ...quota.Record) Batch {
	return Batch{Index: index, At: january.UnixMilli() + int64(index), Records: records}
}

// TestReplay checks that entries replayed after a restart are stored only once.
func TestReplay(t *testing.T) {
	dir := t.TempDir()
	f := open(t, dir)
	for range 2 {
		for i := range uint64(9) {
			f.Add(batch(i+1, used(monthly, fmt.Sprint("c", i), january, int64(i)), used(total, "", january, 7)))
		}
		if got := all(t, f, Query{}, nil); len(got) != 18 {
			t.Fatalf("%d records, want 18: %q", len(got), got)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		f = open(t, dir)
	}
}

// TestCrash truncates the file at every byte. Only whole batches must remain, and the log then replays the
// rest.
func TestCrash(t *testing.T) {
	dir := t.TempDir()
	f := open(t, dir)
	batches := []Batch{
		batch(3, used(monthly, "a", january, 1)),
		{Index: 4, At: 5, Records: []quota.Record{used(total, "", january, 2)}, Former: []*catalog.Consumer{{Owner: "d", ID: "b", Labels: []catalog.Label{{Name: "x", Value: "y"}}}}},
		batch(9, used(total, "", january, 3), used(monthly, "b", january, -4)),
	}
	batches[0].At = time.Now().UnixMilli() // Sync would rotate a file that begins with an old batch
	for _, b := range batches {
		f.Add(b)
	}
	want := all(t, f, Query{}, nil)
	if err := f.Sync(9); err != nil {
		t.Fatal(err)
	}
	name := f.path(f.latest())
	whole, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for n := range whole {
		again := t.TempDir()
		if err := os.WriteFile(filepath.Join(again, filepath.Base(name)), whole[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		f := open(t, again)
		for _, b := range batches {
			f.Add(b)
		}
		if got := all(t, f, Query{}, nil); !slices.Equal(got, want) {
			t.Fatalf("truncated after %d of %d bytes: %q, want %q", n, len(whole), got, want)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCopy checks that a node that installed a snapshot copies the records it is missing.
func TestCopy(t *testing.T) {
	old, fresh := open(t, t.TempDir()), open(t, t.TempDir())
	for i := range uint64(30) {
		old.Add(batch(i+1, used(monthly, fmt.Sprint("c", i), january, 1)))
		if i == 10 {
			if err := old.rotate(old.latest().To); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := fresh.Restored(25); err != nil {
		t.Fatal(err)
	}
	for i := uint64(20); i < 32; i++ {
		fresh.Add(batch(i, used(monthly, fmt.Sprint("c", i-1), january, 1)))
	}
	gap, ok := fresh.Missing()
	if !ok || gap != (Span{0, 25}) {
		t.Fatalf("missing: %v %v", gap, ok)
	}
	var sent bytes.Buffer
	if err := old.Export(&sent, gap); err != nil {
		t.Fatal(err)
	}
	if _, err := fresh.Import(bytes.NewReader(sent.Bytes()[:sent.Len()/2])); err == nil {
		t.Error("half of a copy was taken for the whole")
	}
	for range 2 { // a second copy changes nothing
		if _, err := fresh.Import(bytes.NewReader(sent.Bytes())); err != nil {
			t.Fatal(err)
		}
	}
	if gap, ok := fresh.Missing(); ok {
		t.Errorf("still missing: %v", gap)
	}
	if got, want := all(t, fresh, Query{}, nil)[:30], all(t, old, Query{}, nil); !slices.Equal(got, want) {
		t.Errorf("the copy has %q, want %q", got, want)
	}
}

// TestNames checks that a record shows the consumer as of the window's end, even if it was later changed or
// deleted.
func TestNames(t *testing.T) {
	f := open(t, t.TempDir())
	consumer := func(id, plan string) *catalog.Consumer {
		return &catalog.Consumer{Owner: "d", ID: id, Name: "Name of " + id, Plan: plan, Labels: []catalog.Label{{Name: "team", Value: plan + "-team"}}}
	}
	f.Add(Batch{Index: 1, At: december.UnixMilli() + 1, Former: []*catalog.Consumer{consumer("gone", "early"), consumer("moved", "trial")}})
	f.Add(Batch{Index: 2, At: december.UnixMilli() + 2, Former: []*catalog.Consumer{consumer("gone", "last")}})
	f.Add(batch(3, used(monthly, "gone", january, 5), used(monthly, "moved", january, 7), used(monthly, "moved", december, 1), used(monthly, "stranger", january, 9)))
	f.Add(Batch{Index: 4, At: january.UnixMilli() + 9, Former: []*catalog.Consumer{consumer("moved", "gold")}})
	live := people{consumer("moved", "platinum")}
	sum := func(by Group, q Query) (got []string) {
		list, err := f.Sum(q, by, time.UTC, live)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range list.Groups {
			got = append(got, fmt.Sprintf("%s:%d", s.Key, s.Units))
		}
		return got
	}
	stranger := used(monthly, "stranger", january, 0)
	for _, c := range []struct {
		by   Group
		q    Query
		want []string
	}{
		{GroupPlan, Query{}, []string{":9", "gold:7", "last:5", "trial:1"}},
		{GroupLabel("team"), Query{}, []string{":9", "gold-team:7", "last-team:5", "trial-team:1"}},
		{GroupMonth, Query{}, []string{"2026-11:1", "2026-12:21"}},
		{GroupCaller, Query{From: december, To: january}, []string{(&Record{Record: stranger}).CallerName() + ":9", "gone:5", "moved:7"}},
		{GroupCaller, Query{Caller: "moved"}, []string{"moved:8"}},
	} {
		if got := sum(c.by, c.q); !slices.Equal(got, c.want) {
			t.Errorf("by %q of %+v: %q, want %q", c.by, c.q, got, c.want)
		}
	}
}

// TestNamesAfterReset checks that when a reset ends a window early, later changes to the consumer do not affect
// the record.
func TestNamesAfterReset(t *testing.T) {
	f := open(t, t.TempDir())
	reset := december.AddDate(0, 0, 9).UnixMilli()
	f.Add(Batch{Index: 1, At: reset, Records: []quota.Record{used(monthly, "acme", january, 5)}})
	f.Add(Batch{Index: 2, At: reset + 1, Former: []*catalog.Consumer{{Owner: "d", ID: "acme", Plan: "trial"}}})
	sums, err := f.Sum(Query{}, GroupPlan, time.UTC, people{{Owner: "d", ID: "acme", Plan: "gold"}})
	if err != nil || !slices.Equal(sums.Groups, []Sum{{Key: "trial", Units: 5}}) {
		t.Errorf("%+v, %v; want 5 units of the plan trial", sums.Groups, err)
	}
}

// TestSumWithinTime covers a month in another time zone that lies mostly after the queried period. Its units
// must not make its limit the one that is summed.
func TestSumWithinTime(t *testing.T) {
	f := open(t, t.TempDir())
	daily, seoul := monthly, monthly
	daily.Rule, daily.Name.Period = 3, quota.Period{Unit: quota.Day, Zone: "UTC"}
	seoul.Rule, seoul.Name.Period = 4, quota.Period{Unit: quota.Month, Zone: "Asia/Seoul"}
	f.Add(Batch{Index: 1, At: january.AddDate(0, 2, 0).UnixMilli(), Records: []quota.Record{
		used(daily, "acme", january, 5), used(seoul, "acme", january.AddDate(0, 1, 0).Add(-9*time.Hour), 70),
	}})
	q := Query{From: december, To: january}
	for range 2 {
		sums, err := f.Sum(q, GroupCaller, time.UTC, people{{Owner: "d", ID: "acme"}})
		if err != nil || !slices.Equal(sums.Groups, []Sum{{Key: "acme", Units: 5}}) {
			t.Errorf("December: %+v, %v; want 5 units", sums.Groups, err)
		}
		if q.Window == (Window{}) && !slices.Equal(sums.Others, []quota.LimitName{seoul.Name}) {
			t.Errorf("not added up: %v, want %v", sums.Others, seoul.Name)
		}
		q.Window.Unit = quota.Day
	}
	q.Window.Unit = quota.Month
	if sums, err := f.Sum(q, GroupNone, time.UTC, people{}); err != nil || len(sums.Groups) != 1 || sums.Groups[0].Units != 70 || sums.Others != nil {
		t.Errorf("the month in Seoul: %+v, %v; want 70 units", sums, err)
	}
}

// TestChoose checks that a request that counts against several limits is summed only once.
func TestChoose(t *testing.T) {
	hourly, monthly, endpoint := RecordedLimit{Name: total.Name, Units: 90}, RecordedLimit{Name: monthly.Name, Units: 50}, RecordedLimit{Name: total.Name, Units: 20}
	endpoint.Name.Endpoint = "GET /x"
	list := []RecordedLimit{hourly, monthly, endpoint}
	daily := RecordedLimit{Name: monthly.Name, Units: 49}
	daily.Name.Period.Unit = quota.Day
	for _, c := range []struct {
		by   Group
		from []RecordedLimit
		want []quota.LimitName
	}{
		{GroupNone, list, []quota.LimitName{monthly.Name}},
		{GroupCaller, list, []quota.LimitName{monthly.Name}},
		{GroupEndpoint, list, []quota.LimitName{endpoint.Name}},
		{GroupEndpoint, list[:2], []quota.LimitName{monthly.Name}},
		{GroupDay, list[2:], []quota.LimitName{endpoint.Name}},
		{GroupDay, []RecordedLimit{monthly, daily}, []quota.LimitName{daily.Name}},
		{GroupMonth, []RecordedLimit{monthly, daily}, []quota.LimitName{monthly.Name}},
		{GroupCaller, list[2:], []quota.LimitName{}},
	} {
		if got := Choose(c.from, c.by, false); !slices.Equal(got, c.want) || got == nil {
			t.Errorf("by %q of %v: %v, want %v", c.by, c.from, got, c.want)
		}
	}
}

// TestExpire checks that old files are deleted and not requested from peers again.
func TestExpire(t *testing.T) {
	f := open(t, t.TempDir())
	f.Add(batch(1, used(total, "", january, 1)))
	if err := f.rotate(1); err != nil {
		t.Fatal(err)
	}
	f.Add(batch(2, used(total, "", january, 2)))
	if err := f.Expire(time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if got := all(t, f, Query{}, nil); !slices.Equal(got, []string{"2-0 all 2"}) {
		t.Errorf("left: %q", got)
	}
	if gap, ok := f.Missing(); ok {
		t.Errorf("missing: %v", gap)
	}
}

// TestBegin checks that records follow the calendar, including 31-day months and 23-hour days.
func TestBegin(t *testing.T) {
	for _, c := range []struct {
		unit       quota.Unit
		zone       string
		begin, end string
	}{
		{quota.Month, "UTC", "2027-01-01T00:00:00Z", "2027-02-01T00:00:00Z"},
		{quota.Month, "Asia/Seoul", "2027-01-31T15:00:00Z", "2027-02-28T15:00:00Z"},
		{quota.Day, "Europe/Berlin", "2027-03-27T23:00:00Z", "2027-03-28T22:00:00Z"},
		{quota.Week, "UTC", "2026-12-21T00:00:00Z", "2026-12-28T00:00:00Z"},
		{quota.Hour, "Asia/Kolkata", "2026-12-21T00:30:00Z", "2026-12-21T01:30:00Z"},
	} {
		end, err := time.Parse(time.RFC3339, c.end)
		if err != nil {
			t.Fatal(err)
		}
		name := quota.LimitName{Period: quota.Period{Unit: c.unit, Zone: c.zone}}
		if got := begin(name, end.UnixMilli()).Format(time.RFC3339); got != c.begin {
			t.Errorf("the %v that ends at %s begins at %s, want %s", c.unit, c.end, got, c.begin)
		}
	}
}
