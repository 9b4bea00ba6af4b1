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

// Query selects records. The zero value selects all of them.
type Query struct {
	// Owner is the name of an API or product, or empty for all.
	Owner string
	// From and To select the windows that begin in [From, To). A zero time leaves that side unbounded.
	From, To time.Time
	// Caller selects one caller by Record.Value, or is empty for all.
	Caller string
	// Window restricts the limits that Sum chooses from. The zero value allows all.
	Window Window
	// Limits selects limits by name, or is nil for all. A request usually counts against several limits, so
	// their units must not simply be added; if Limits is nil, Sum picks a suitable set.
	Limits []quota.LimitName
	// Hides, if set, reports whether a consumer must stay anonymous, given the value under which per-consumer limits
	// count it. Sum puts such consumers, their plans and the label values that only they have in the group Hidden.
	Hides func(consumer string) bool
	// Running, if set, adds the usage that has no records yet.
	Running *Running
	// Columns adds attributes of the consumers to the sums. It requires a Group for which IsPerConsumer is true.
	Columns Columns
	// Interrupted, if set, is called regularly, and stops the query by returning an error.
	Interrupted func() error
}

func (q *Query) hides(consumer string) bool { return q.Hides != nil && q.Hides(consumer) }

func (q *Query) interrupted() error {
	if q.Interrupted == nil {
		return nil
	}
	return q.Interrupted()
}

// Hidden is the key of the group for the records that Query.Hides conceals.
const Hidden = "(out of scope)"

// Window is a window length, given either in seconds or as a calendar unit.
type Window struct {
	ResetSeconds uint32
	Unit         quota.Unit
}

// Matches reports whether a limit has this window. The zero Window matches any limit.
func (w Window) Matches(name quota.LimitName) bool {
	return w == Window{} || w == Window{name.ResetSeconds, name.Period.Unit}
}

// Group is how Sum groups records. It is one of the constants below, or a result of GroupLabel.
type Group string

const (
	GroupNone     Group = ""
	GroupCaller   Group = "consumer"
	GroupKey      Group = "key"
	GroupEndpoint Group = "endpoint"
	GroupPlan     Group = "plan"
	GroupDay      Group = "day"
	GroupMonth    Group = "month"

	groupLabel = "label:"
)

// GroupLabel groups consumers by the value of a label.
func GroupLabel(name string) Group { return Group(groupLabel + name) }

// ParseGroup parses a Group from user input.
func ParseGroup(s string) (Group, error) {
	switch g := Group(s); g {
	case GroupNone, GroupCaller, GroupKey, GroupEndpoint, GroupPlan, GroupDay, GroupMonth:
		return g, nil
	}
	if name, ok := strings.CutPrefix(s, groupLabel); ok && name != "" {
		return Group(s), nil
	}
	return "", fmt.Errorf("cannot group by %q: use consumer, key, endpoint, plan, day, month or label:NAME", s)
}

// IsPerConsumer reports whether each group belongs to a single consumer.
func (g Group) IsPerConsumer() bool { return g == GroupCaller || g == GroupKey }

// byConsumer reports whether the grouping requires per-consumer records.
func (g Group) byConsumer() bool {
	return g.IsPerConsumer() || g == GroupPlan || strings.HasPrefix(string(g), groupLabel)
}

// Sum is the usage of one group.
type Sum struct {
	// Key is the caller (Record.CallerName), endpoint, plan, day ("2026-12-24"), month ("2026-12") or label value. It
	// is empty for records that have none.
	Key string
	// Name is the consumer's name when grouping by GroupCaller or GroupKey.
	Name string
	// APIKey is set when grouping by GroupKey, unless the key is unknown.
	APIKey Key
	// Columns is set if the query has Columns and the group belongs to a known consumer.
	Columns *Attributes
	// Units and Lost are as in quota.Record.
	Units, Lost int64
	// Prepaid counts the units that balances paid for, which Units doesn't include.
	Prepaid int64
	// Provisional is true if the sum includes a window that is not recorded yet.
	Provisional bool
}

// MaxSums is the maximum number of groups that Sum returns.
const MaxSums = 1 << 20

// ErrManySums means that there are more than MaxSums groups.
var ErrManySums = errors.New("more than a million groups: choose a shorter time range or a different grouping")

// ErrHiddenCaller means that Query.Caller selects records that Query.Hides conceals.
var ErrHiddenCaller = errors.New("the caller is hidden")

// Sums is the result of Files.Sum.
type Sums struct {
	// Groups are sorted by key.
	Groups []Sum
	// Limits lists the limits whose records were summed.
	Limits []quota.LimitName
	// Others lists limits that count the same callers over a different window. They were left out because they
	// usually count the same requests.
	Others []quota.LimitName
	Caveats
}

// Sum totals an API's or product's units by group. A window belongs to the day or month in which it begins, in
// the given time zone. If q.Limits is nil, Sum uses Choose to pick limits that count each request once.
func (f *Files) Sum(q Query, by Group, zone *time.Location, consumers Consumers) (Sums, error) {
	var others []quota.LimitName
	if q.Limits == nil {
		all, err := f.Limits(q)
		if err != nil {
			return Sums{}, err
		}
		all, prepaid := splitPrepaid(all)
		if q.Window != (Window{}) {
			all = slices.DeleteFunc(all, func(c RecordedLimit) bool { return !q.Window.Matches(c.Name) })
		}
		q.Limits = Choose(all, by, q.Caller != "")
		others = unchosen(all, q.Limits)
		q.Limits = withPrepaid(q.Limits, prepaid, by.byConsumer() || q.Caller != "")
	}

	t := &totals{query: &q, by: by, zone: zone, groups: map[row]*Sum{}, caveats: newCaveatFinder(q, by, zone)}
	if err := f.Records(q, consumers, t.add); err != nil {
		return Sums{}, err
	}
	return Sums{t.sorted(), q.Limits, others, t.caveats.Caveats}, nil
}

// unchosen returns the limits that differ from a chosen one only in their window.
func unchosen(all []RecordedLimit, chosen []quota.LimitName) (others []quota.LimitName) {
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

// key returns a record's group key, and the consumer's name when grouping by consumer.
func (r *Record) key(by Group, zone *time.Location) (key, name string) {
	if r.hidden && by.byConsumer() {
		return Hidden, ""
	}

	switch by {
	case GroupNone:
		return "", ""
	case GroupCaller, GroupKey:
		if r.Consumer != nil {
			name = r.Consumer.Name
		}
		return r.CallerName(), name
	case GroupEndpoint:
		return r.Name.Endpoint, ""
	case GroupDay:
		return r.Begin().In(zone).Format(time.DateOnly), ""
	case GroupMonth:
		return r.Begin().In(zone).Format("2006-01"), ""
	}

	if string(by) == string(r.Name.By) { // the limit is keyed by this label
		return r.Value, ""
	}
	if r.Consumer == nil {
		return "", ""
	}
	return by.valueOf(r.Consumer), ""
}

// valueOf returns a consumer's plan, or the value of the group's label.
func (g Group) valueOf(c *catalog.Consumer) string {
	if g == GroupPlan {
		return c.Plan
	}
	return c.Label(strings.TrimPrefix(string(g), groupLabel))
}

// RecordedLimit is a quota or meter that has usage records.
type RecordedLimit struct {
	Name  quota.LimitName
	Meter bool
	// Units is the total usage in those of the limit's windows that lie entirely within the query's time range.
	Units int64
}

// Limits returns an API's or product's limits that have records, sorted by name.
func (f *Files) Limits(q Query) ([]RecordedLimit, error) {
	found := map[quota.LimitName]*RecordedLimit{}
	var limit *RecordedLimit
	err := f.each(q, func(b *Batch, i int) error {
		r := &b.Records[i]
		if limit == nil || limit.Name != r.Name { // consecutive records usually share a limit
			limit = found[r.Name]
		}
		if limit == nil {
			limit = &RecordedLimit{Name: r.Name}
			found[r.Name] = limit
		}

		limit.Meter = r.Meter
		ends := r.Ends
		if b.provisional {
			ends = min(ends, b.At)
		}
		if q.To.IsZero() || ends <= q.To.UnixMilli() { // otherwise some requests may be outside the range
			limit.Units += r.Units
		}
		return nil
	})

	list := make([]RecordedLimit, 0, len(found))
	for _, match := range found {
		list = append(list, *match)
	}
	slices.SortFunc(list, func(a, b RecordedLimit) int {
		return cmp.Or(
			strings.Compare(a.Name.Endpoint, b.Name.Endpoint),
			strings.Compare(string(a.Name.By), string(b.Name.By)),
			cmp.Compare(a.seconds(), b.seconds()),
			strings.Compare(fmt.Sprint(a.Name), fmt.Sprint(b.Name)),
		)
	})
	return list, err
}

// day is the length of a day in seconds.
const day = 24 * 60 * 60

func (l *RecordedLimit) seconds() uint32 {
	return max(l.Name.ResetSeconds, l.Name.Period.Unit.Seconds())
}

// Choose picks limits that together count each request exactly once, since several of an API's limits usually
// count the same requests.
//
// It prefers per-consumer limits and then per-key limits, which exclude requests that failed authentication. When
// grouping by day, it next prefers windows of a day or less. After that it picks the limit with the most units,
// which has the longest history. Endpoint limits are used only when grouping by endpoint or when the API has no
// API-level limit.
func Choose(list []RecordedLimit, by Group, oneCaller bool) []quota.LimitName {
	better := func(a, b *RecordedLimit) bool {
		return cmp.Or(
			compareBools(a.Name.By == quota.ByConsumer, b.Name.By == quota.ByConsumer),
			compareBools(a.Name.By == quota.ByKey, b.Name.By == quota.ByKey),
			compareBools(!a.Name.Shadow, !b.Name.Shadow),
			compareBools(by == GroupDay && a.seconds() <= day, by == GroupDay && b.seconds() <= day),
			cmp.Compare(a.Units, b.Units),
			compareBools(a.Meter, b.Meter),
			cmp.Compare(b.seconds(), a.seconds()),
		) > 0
	}

	best := map[string]*RecordedLimit{} // by endpoint
	for i := range list {
		limit := &list[i]
		lacksCallers := (by.byConsumer() || oneCaller) && limit.Name.By == quota.ByAll
		lacksKeys := by == GroupKey && limit.Name.By != quota.ByKey
		if lacksCallers || lacksKeys {
			continue
		}
		if known := best[limit.Name.Endpoint]; known == nil || better(limit, known) {
			best[limit.Name.Endpoint] = limit
		}
	}

	if apiWide := best[""]; apiWide != nil && (by != GroupEndpoint || len(best) == 1) {
		return []quota.LimitName{apiWide.Name}
	}
	delete(best, "")
	names := []quota.LimitName{} // non-nil, because nil selects all limits
	for _, endpoint := range slices.Sorted(maps.Keys(best)) {
		names = append(names, best[endpoint].Name)
	}
	return names
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// Caveats are the reasons why Sums may be misleading. A record covers a whole window, so Sum cannot split it
// between days, months, plans or label values.
type Caveats struct {
	// Misaligned names a limit whose window doesn't fit the query: it either extends past the query's end or,
	// when grouping by day or month, spans several groups. It is nil if there is no such limit.
	Misaligned *quota.LimitName
	// Changes counts the records whose consumer moved to another plan or label group during the window, or whose
	// columns changed.
	// FirstChange describes the first one.
	Changes     int
	FirstChange Change
	// Pending is true if windows have ended but are not recorded yet. Only the replicated state knows this, so
	// Sum leaves it to its caller.
	Pending bool
}

// Change is a change of a consumer's plan or label, which Of identifies.
type Change struct {
	Of                 Group
	Consumer, From, To string
}

// caveatFinder collects the Caveats of one Sum.
type caveatFinder struct {
	Caveats
	to   time.Time
	by   Group
	zone *time.Location
	// perConsumer is true if the groups are plans or label values.
	perConsumer bool
	columns     Columns
}

func newCaveatFinder(q Query, by Group, zone *time.Location) *caveatFinder {
	return &caveatFinder{
		to:          q.To,
		columns:     q.Columns,
		by:          by,
		zone:        zone,
		perConsumer: by == GroupPlan || strings.HasPrefix(string(by), groupLabel),
	}
}

// checkWindow checks the window of a record that is summed under key.
func (f *caveatFinder) checkWindow(r *Record, key string) {
	if f.Misaligned == nil && !r.Late && f.crossesBoundary(r, key) {
		name := r.Name
		f.Misaligned = &name
	}
}

// checkConsumer checks whether a record's consumer changed during the window.
func (f *caveatFinder) checkConsumer(r *Record) {
	if r.hidden {
		return
	}

	for _, c := range r.earlier {
		shown := f.columns.groups(c, r.Consumer)
		if f.perConsumer {
			shown = append(shown, f.by)
		}
		for _, g := range shown {
			if before, after := g.valueOf(c), g.valueOf(r.Consumer); before != after {
				f.Changes++
				f.FirstChange = cmp.Or(f.FirstChange, Change{g, r.Value, before, after})
				return
			}
		}
	}
}

// crossesBoundary reports whether a record's window extends beyond the query or beyond its group.
func (f *caveatFinder) crossesBoundary(r *Record, key string) bool {
	if !f.to.IsZero() && r.ActualEnd().After(f.to) {
		return true
	}

	end := r.ActualEnd()
	if r.Name.Period.Unit != quota.NoUnit { // all of the limit's windows are misaligned, even if this one ended early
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

// SplitsWindow reports whether a time falls inside one of a limit's calendar windows rather than on a boundary.
func SplitsWindow(name quota.LimitName, at time.Time) bool {
	if name.Period.Unit == quota.NoUnit {
		return false
	}
	zone, err := calendar.Load(name.Period.Zone)
	return err == nil && !calendar.Next(name.Period.Unit, zone, at.Add(-time.Millisecond)).Equal(at)
}

// Selects reports whether the query includes one of a limit's windows. The window is identified by its end in
// cluster time, in ms.
func (q Query) Selects(name quota.LimitName, ends int64) bool {
	if !q.Window.Matches(name) {
		return false
	}
	at := begin(name, ends)
	return !at.Before(q.From) && (q.To.IsZero() || at.Before(q.To))
}
