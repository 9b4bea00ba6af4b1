package usage

import (
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/quota"
)

// Caveats are the reasons why Sums may be misleading. A record covers a whole window, so Sum cannot split it
// between days, months, plans or label values.
type Caveats struct {
	// Misaligned is a condition with a window that spans several of the days or months that are the groups, or
	// that extends beyond the query's end. It is nil if there is none.
	Misaligned *quota.LimitName
	// Changes is the number of records whose consumer changed the plan or label that is the group within the
	// window. FirstChange describes the first of them.
	Changes     int
	FirstChange Change
	// Pending is true if windows have ended but are not recorded yet. Only the replicated state knows this, so
	// Sum leaves it to its caller.
	Pending bool
}

// Change is a change of a consumer's plan or label.
type Change struct{ Consumer, From, To string }

// caveatFinder collects the Caveats of one Sum.
type caveatFinder struct {
	Caveats
	to   time.Time
	by   Group
	zone *time.Location
	// perConsumer is true if the groups are plans or label values.
	perConsumer bool
}

func newCaveatFinder(q Query, by Group, zone *time.Location) *caveatFinder {
	return &caveatFinder{to: q.To, by: by, zone: zone, perConsumer: by == GroupPlan || strings.HasPrefix(string(by), groupLabel)}
}

// add looks at a record that is summed in the group key.
func (f *caveatFinder) add(r *Record, key string) {
	if f.Misaligned == nil && !r.Late && f.crossesBoundary(r, key) {
		name := r.Name
		f.Misaligned = &name
	}
	if !f.perConsumer {
		return
	}
	for _, c := range r.earlier {
		if before := f.by.of(c); before != key {
			if f.Changes++; f.Changes == 1 {
				f.FirstChange = Change{r.Value, before, key}
			}
			return
		}
	}
}

// crossesBoundary reports whether a record's window extends beyond the query or beyond its group.
func (f *caveatFinder) crossesBoundary(r *Record, key string) bool {
	if !f.to.IsZero() && r.Over().After(f.to) {
		return true
	}
	end := r.Over()
	if r.Name.Period.Unit != quota.NoUnit { // all windows of the condition are misaligned, even if this one ended early
		end = r.End()
	}
	switch last := end.Add(-time.Millisecond); f.by {
	case GroupDay:
		return last.In(f.zone).Format(time.DateOnly) != key
	case GroupMonth:
		return last.In(f.zone).Format("2006-01") != key
	}
	return false
}

// SplitsWindow reports whether a time lies inside a calendar window of a condition, rather than between two.
func SplitsWindow(name quota.LimitName, at time.Time) bool {
	if name.Period.Unit == quota.NoUnit {
		return false
	}
	zone, err := calendar.Load(name.Period.Zone)
	return err == nil && !calendar.Next(name.Period.Unit, zone, at.Add(-time.Millisecond)).Equal(at)
}

// Selects reports whether the query's Window and time range include a condition's window that ends at that
// cluster time, in ms.
func (q Query) Selects(name quota.LimitName, ends int64) bool {
	if !q.Window.Matches(name) {
		return false
	}
	at := begin(name, ends)
	return !at.Before(q.From) && (q.To.IsZero() || at.Before(q.To))
}
