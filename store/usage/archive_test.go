package usage

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
)

// TestArchive: the records of another cluster stand beside those of this one, whose entries have the same
// numbers. An archive replaces one that covers less.
func TestArchive(t *testing.T) {
	from, dir := open(t, t.TempDir()), t.TempDir()
	to := open(t, dir)
	from.Add(Batch{Index: 1, At: december.UnixMilli() + 1, Former: []*catalog.Consumer{{Domain: "d", ID: "gone", Plan: "old"}}})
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
	if got := all(t, to, Query{}, people{{Domain: "d", ID: "here"}}); !slices.Equal(got, want) {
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
