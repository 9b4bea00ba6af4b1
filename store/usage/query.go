package usage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// Query chooses records. The zero Query chooses all.
type Query struct {
	// Domain is the key of a domain or product; empty for all.
	Domain string
	// From and To choose windows that begin at From or later, and before To. Zero times do not bound.
	From, To time.Time
	// Caller chooses one caller by its Record.Value; empty for all.
	Caller string
	// Window chooses the conditions that Sum chooses from; the zero Window is all.
	Window Window
	// Limits chooses conditions by their names; nil for all. One call counts on several conditions, so
	// their units must not be added up. Sum chooses by itself.
	Limits []quota.LimitName
}

// Window is the window of conditions: either ResetSeconds, or the unit of a period.
type Window struct {
	ResetSeconds uint32
	Unit         quota.Unit
}

// Matches reports whether a condition has this window. The zero Window matches all.
func (w Window) Matches(name quota.LimitName) bool {
	return w == Window{} || w == Window{name.ResetSeconds, name.Period.Unit}
}

// Group is what Sum adds up: GroupNone, one of the others, or the result of GroupLabel.
type Group string

const (
	GroupNone     Group = ""
	GroupCaller   Group = "consumer"
	GroupEndpoint Group = "endpoint"
	GroupPlan     Group = "plan"
	GroupDay      Group = "day"
	GroupMonth    Group = "month"

	groupLabel = "label:"
)

// GroupLabel adds up the consumers with the same value of a label.
func GroupLabel(name string) Group { return Group(groupLabel + name) }

// ParseGroup reads a Group from a user.
func ParseGroup(s string) (Group, error) {
	switch g := Group(s); g {
	case GroupNone, GroupCaller, GroupEndpoint, GroupPlan, GroupDay, GroupMonth:
		return g, nil
	}
	if name, ok := strings.CutPrefix(s, groupLabel); ok && name != "" {
		return Group(s), nil
	}
	return "", fmt.Errorf("%q is no group: use consumer, endpoint, plan, day, month or label:NAME", s)
}

// byConsumer reports whether only records of consumers tell the key of a group.
func (g Group) byConsumer() bool {
	return g == GroupCaller || g == GroupPlan || strings.HasPrefix(string(g), groupLabel)
}

// Sum is the usage of one group.
type Sum struct {
	// Key is the caller (Record.Who), the endpoint, the plan, the day ("2026-12-24"), the month ("2026-12") or
	// the value of the label. It is empty for records without one.
	Key string
	// Name is the name of the consumer, with GroupCaller.
	Name string
	// Units and Lost are as in quota.Record.
	Units, Lost int64
}

// MaxSums is the largest number of groups that Sum returns.
const MaxSums = 1 << 20

// ErrManySums means that there are more than MaxSums groups.
var ErrManySums = errors.New("more than a million groups: choose a shorter time, or another group")

// Sums is the result of Files.Sum.
type Sums struct {
	// Groups are sorted by key.
	Groups []Sum
	// Limits are the conditions that were added up.
	Limits []quota.LimitName
	// Others are conditions with another window that count the same callers. They were not added up: mostly, they
	// have counted the same calls.
	Others []quota.LimitName
	Caveats
}

// Sum adds up the units of a domain or product by group. Days and months are those of a time
// zone in which the windows begin. Without q.Conditions, Sum uses conditions that together count each call
// once (Choose).
func (f *Files) Sum(q Query, by Group, zone *time.Location, people People) (Sums, error) {
	var others []quota.LimitName
	if q.Limits == nil {
		all, err := f.Limits(q)
		if err != nil {
			return Sums{}, err
		}
		if q.Window != (Window{}) {
			all = slices.DeleteFunc(all, func(c Limit) bool { return !q.Window.Matches(c.Name) })
		}
		q.Limits = Choose(all, by, q.Caller != "")
		others = unchosen(all, q.Limits)
	}
	sums, caveats := map[string]*Sum{}, newCaveatFinder(q, by, zone)
	err := f.Records(q, people, func(r *Record) error {
		key, name := r.key(by, zone)
		caveats.add(r, key)
		one := sums[key]
		if one == nil {
			if len(sums) == MaxSums {
				return ErrManySums
			}
			one = &Sum{Key: key}
			sums[key] = one
		}
		one.Name = cmp.Or(name, one.Name) // the newest
		one.Units += r.Units
		one.Lost += r.Lost
		return nil
	})
	if err != nil {
		return Sums{}, err
	}
	list := make([]Sum, 0, len(sums))
	for _, key := range slices.Sorted(maps.Keys(sums)) {
		list = append(list, *sums[key])
	}
	return Sums{list, q.Limits, others, caveats.Caveats}, nil
}

// unchosen lists the conditions that differ from a chosen one only in the window.
func unchosen(all []Limit, chosen []quota.LimitName) (others []quota.LimitName) {
	for _, c := range all {
		differs := func(from quota.LimitName) bool {
			from.ResetSeconds, from.Period = c.Name.ResetSeconds, c.Name.Period
			return from == c.Name
		}
		if !slices.Contains(chosen, c.Name) && slices.ContainsFunc(chosen, differs) {
			others = append(others, c.Name)
		}
	}
	return others
}

// key returns the key of a record's group, and the name of the consumer if that is the group.
func (r *Record) key(by Group, zone *time.Location) (key, name string) {
	switch by {
	case GroupNone:
		return "", ""
	case GroupCaller:
		if r.Consumer != nil {
			name = r.Consumer.Name
		}
		return r.Who(), name
	case GroupEndpoint:
		return r.Name.Endpoint, ""
	case GroupDay:
		return r.Begin().In(zone).Format(time.DateOnly), ""
	case GroupMonth:
		return r.Begin().In(zone).Format("2006-01"), ""
	}
	if string(by) == string(r.Name.By) { // the condition counts by the label
		return r.Value, ""
	}
	if r.Consumer == nil {
		return "", ""
	}
	return by.of(r.Consumer), ""
}

// of returns a consumer's plan, or the value of the group's label.
func (g Group) of(c *catalog.Consumer) string {
	if g == GroupPlan {
		return c.Plan
	}
	return c.Label(strings.TrimPrefix(string(g), groupLabel))
}

// Limit is a condition that has records.
type Limit struct {
	Name  quota.LimitName
	Meter bool
	// Units is how many it has recorded in windows that lie in the time of the query.
	Units int64
}

// Limits lists the conditions with records of one domain or product, sorted by name.
func (f *Files) Limits(q Query) ([]Limit, error) {
	found := map[quota.LimitName]*Limit{}
	err := f.each(q, func(b *Batch, i int) error {
		r := &b.Records[i]
		one := found[r.Name]
		if one == nil {
			one = &Limit{Name: r.Name}
			found[r.Name] = one
		}
		one.Meter = r.Meter
		if q.To.IsZero() || r.Ends <= q.To.UnixMilli() { // else the calls may be later
			one.Units += r.Units
		}
		return nil
	})
	list := make([]Limit, 0, len(found))
	for _, one := range found {
		list = append(list, *one)
	}
	slices.SortFunc(list, func(a, b Limit) int {
		return cmp.Or(strings.Compare(a.Name.Endpoint, b.Name.Endpoint), strings.Compare(string(a.Name.By), string(b.Name.By)),
			cmp.Compare(a.seconds(), b.seconds()), strings.Compare(fmt.Sprint(a.Name), fmt.Sprint(b.Name)))
	})
	return list, err
}

// day is the length of a day in seconds.
const day = 24 * 60 * 60

func (c *Limit) seconds() uint32 { return max(c.Name.ResetSeconds, c.Name.Period.Unit.Seconds()) }

// Choose returns conditions that together count each call once. Several conditions of a domain count the
// same calls. Those by consumer come first: they count no calls that authentication has refused. If days are
// the groups, windows of a day or less are next. Then the one with the most units has the longest history.
// Conditions of endpoints count only if the endpoints are the groups, or if the domain has no condition of its own.
func Choose(list []Limit, by Group, oneCaller bool) []quota.LimitName {
	better := func(a, b *Limit) bool {
		return cmp.Or(
			cmp.Compare(flag(a.Name.By == quota.ByConsumer, 1), flag(b.Name.By == quota.ByConsumer, 1)),
			cmp.Compare(flag(!a.Name.Shadow, 1), flag(!b.Name.Shadow, 1)),
			cmp.Compare(flag(by == GroupDay && a.seconds() <= day, 1), flag(by == GroupDay && b.seconds() <= day, 1)),
			cmp.Compare(a.Units, b.Units), cmp.Compare(flag(a.Meter, 1), flag(b.Meter, 1)), cmp.Compare(b.seconds(), a.seconds()),
		) > 0
	}
	best := map[string]*Limit{} // by endpoint
	for i := range list {
		one := &list[i]
		if (by.byConsumer() || oneCaller) && one.Name.By == quota.ByAll {
			continue
		}
		if known := best[one.Name.Endpoint]; known == nil || better(one, known) {
			best[one.Name.Endpoint] = one
		}
	}
	if own := best[""]; own != nil && (by != GroupEndpoint || len(best) == 1) {
		return []quota.LimitName{own.Name}
	}
	delete(best, "")
	names := []quota.LimitName{} // not nil: nil chooses all
	for _, endpoint := range slices.Sorted(maps.Keys(best)) {
		names = append(names, best[endpoint].Name)
	}
	return names
}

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
