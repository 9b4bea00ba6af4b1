package usage

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
)

// TestArchive checks that another cluster's records coexist with this one's despite equal entry numbers, and
// that an archive replaces one that covers less.
func TestArchive(t *testing.T) {
	from, dir := open(t, t.TempDir()), t.TempDir()
	to := open(t, dir)
	from.Add(Batch{Index: 1, At: december.UnixMilli() + 1, Former: []*catalog.Consumer{{Owner: "d", ID: "gone", Plan: "old"}}})
	from.Add(batch(2, used(monthly, "gone", january, 5)))
	to.Add(batch(2, used(monthly, "here", january, 7)))
	copyTo := func() {
		t.Helper()
		var sent bytes.Buffer
		if err := from.Export(&sent, Span{To: from.latest().To}); err != nil {
			t.Fatal(err)
		}
		if err := to.ImportArchive("other", &sent); err != nil {
			t.Fatal(err)
		}
	}
	copyTo()
	var early bytes.Buffer
	if err := to.ExportArchive(&early, "other"); err != nil {
		t.Fatal(err)
	}
	from.Add(batch(3, used(monthly, "gone", january, 1)))
	copyTo()
	if err := to.ImportArchive("other", &early); err != nil {
		t.Fatal(err)
	}
	if err := to.Close(); err != nil {
		t.Fatal(err)
	}
	to = open(t, dir)
	want := []string{"other-2-0 gone 5", "other-3-0 gone 1", "2-0 here 7"}
	if got := all(t, to, Query{}, people{{Owner: "d", ID: "here"}}); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := to.Archives(); !slices.Equal(got, []Archive{{"other", 3}}) {
		t.Errorf("archives: %v", got)
	}
	if got, err := to.Next(0, 0, 9, people{}); err != nil || len(got) != 1 {
		t.Errorf("a receiver gets records of another cluster: %v, %v", got, err)
	}
	if err := to.ImportArchive("../evil", &early); err == nil {
		t.Error("a cluster's ID leads out of the directory")
	}
	if err := to.Expire(time.Now().AddDate(10, 0, 0)); err != nil {
		t.Fatal(err)
	}
	if got := all(t, to, Query{}, nil); len(got) != 1 {
		t.Errorf("after ten years: %q", got)
	}
}

func indexesAfter(t *testing.T, f *Files, index uint64) (indexes []uint64) {
	t.Helper()
	list, err := f.Next(index, 0, 10, people{})
	if err != nil {
		t.Fatal(err)
	}
	for i := range list {
		indexes = append(indexes, list[i].Index)
	}
	return indexes
}

// TestNextStopsAtEveryGap checks that the webhook's position never moves past records that may still be copied.
func TestNextStopsAtEveryGap(t *testing.T) {
	f := open(t, t.TempDir())
	for _, step := range []Span{{100, 150}, {1000, 1001}} {
		if err := f.Restored(step.From); err != nil {
			t.Fatal(err)
		}
		f.Add(batch(step.To, used(total, "", january, 1)))
	}
	for after, want := range map[uint64][]uint64{0: nil, 100: nil, 120: {150}, 150: nil, 1000: nil} { // 100 and 1000 may have more records
		if got := indexesAfter(t, f, after); !slices.Equal(got, want) {
			t.Errorf("after entry %d: %v, want %v", after, got, want)
		}
	}
	if err := f.GiveUp(Span{150, 1000}); err != nil {
		t.Fatal(err)
	}
	if got := indexesAfter(t, f, 150); !slices.Equal(got, []uint64{1001}) {
		t.Errorf("after the gap is closed: %v, want 1001", got)
	}
}

// TestExportOmitsUnwrittenEntries checks that a node whose disk fails does not tell its peers that the entries
// it could not write have no records.
func TestExportOmitsUnwrittenEntries(t *testing.T) {
	broken, fresh := open(t, t.TempDir()), open(t, t.TempDir())
	broken.Add(batch(1, used(total, "", january, 1)))
	if err := broken.out.Close(); err != nil {
		t.Fatal(err)
	}
	broken.Add(batch(2, used(total, "", january, 1)))
	broken.Add(batch(3))
	var sent bytes.Buffer
	if err := broken.Export(&sent, Span{0, 3}); err != nil {
		t.Fatal(err)
	}
	if err := fresh.Restored(3); err != nil {
		t.Fatal(err)
	}
	if _, err := fresh.Import(&sent); err != nil {
		t.Fatal(err)
	}
	if gap, _ := fresh.Missing(); gap != (Span{1, 3}) {
		t.Errorf("missing: %v, want the entries 2 and 3", gap)
	}
}
