package usage

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// watchedPeople calls a function before each scan.
type watchedPeople struct {
	people
	onScan func()
}

func (w watchedPeople) Narrow(*quota.Source, []quota.Digest, []string) Consumers { return w }

func (w watchedPeople) CallersOf(owner string, visit func(string, *catalog.Consumer) bool) {
	w.onScan()
	w.people.CallersOf(owner, visit)
}

func TestLargeSum(t *testing.T) {
	const consumers, days = 3000, 30
	daily := monthly
	daily.Name.Period.Unit = quota.Day
	everyone := people{{Owner: "d", ID: "late"}}
	for i := range consumers {
		everyone = append(everyone, &catalog.Consumer{Owner: "d", ID: fmt.Sprint(i)})
	}

	f := open(t, t.TempDir())
	for day := 1; day <= days; day++ {
		b := batch(uint64(day))
		for _, c := range everyone[1:] {
			b.Records = append(b.Records, used(daily, c.ID, december.AddDate(0, 0, day), 1))
		}
		f.Add(b)
	}
	sum := func(ctx context.Context, onScan func()) ([]Sum, error) {
		sums, err := f.Sum(Query{Owner: "d", Interrupted: ctx.Err}, GroupCaller, time.UTC, watchedPeople{everyone, onScan})
		return sums.Groups, err
	}

	t.Run("scans the consumers once", func(t *testing.T) {
		scans := 0
		groups, err := sum(t.Context(), func() { scans++ })
		if err != nil || scans != 1 || len(groups) != consumers || groups[0] != (Sum{Key: "0", Units: days}) {
			t.Errorf("got %d groups after %d scans, %v", len(groups), scans, err)
		}
	})
	t.Run("stops when interrupted", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		if _, err := sum(ctx, cancel); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	})
	t.Run("names a record that arrives meanwhile", func(t *testing.T) {
		groups, err := sum(t.Context(), func() { f.Add(batch(days+1, used(daily, "late", january, 7))) })
		if err != nil || groups[len(groups)-1] != (Sum{Key: "late", Units: 7}) {
			t.Errorf("got %d groups, %v", len(groups), err)
		}
	})
}
