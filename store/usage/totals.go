package usage

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// totals adds up records by group. A group depends either on the caller or on the window, and both repeat across millions
// of records, so it is looked up only once for each.
type totals struct {
	query   *Query
	by      Group
	zone    *time.Location
	groups  map[row]*Sum
	caveats *caveatFinder
	// isAllowance is set if any record is from an allowance.
	isAllowance bool

	// window and sum belong to the previous record.
	window recordedWindow
	sum    *Sum
}

// recordedWindow has the fields of a record that determine its start and end.
type recordedWindow struct {
	ends, at int64
	late     bool
	limit    quota.LimitName
}

func (t *totals) add(r *Record) error {
	if r.hidden && t.query.Caller != "" {
		return ErrHiddenCaller
	}

	window := recordedWindow{r.Ends, r.At.UnixMilli(), r.Late, r.Name}
	isNewWindow := t.sum == nil || window != t.window
	if t.by.byConsumer() {
		t.sum = t.groupOfCaller(r)
	} else if isNewWindow {
		t.sum = t.groupOf(r)
	}
	if len(t.groups) > MaxSums {
		return ErrManySums
	}

	sum := t.sum
	if isNewWindow {
		t.window = window
		t.caveats.checkWindow(r, sum.Key)
	}
	t.caveats.checkConsumer(r)

	sum.Provisional = sum.Provisional || r.Provisional
	if r.Name.Prepaid {
		sum.Prepaid += r.Units
		return nil
	}
	t.isAllowance = t.isAllowance || r.Allowance
	sum.Units += r.Units
	sum.Lost += r.Lost
	return nil
}

// groupOfCaller is groupOf for a grouping that depends only on the caller.
func (t *totals) groupOfCaller(r *Record) *Sum {
	c := r.caller
	if c == nil {
		return t.groupOf(r)
	}
	if c.sum == nil || c.summedAs != r.Consumer {
		c.sum = t.groupOf(r)
		c.summedAs = r.Consumer
	}
	return c.sum
}

// groupOf returns a record's group, creating it if necessary.
func (t *totals) groupOf(r *Record) *Sum {
	key, name := r.key(t.by, t.zone)
	var apiKey Key
	var columns *Attributes
	if !r.hidden {
		columns = t.query.Columns.valuesOf(r.Consumer)
	}
	if !r.hidden && t.by == GroupKey {
		apiKey = r.Key
	}

	at := row{key, apiKey.Prefix, apiKey.CounterID, columns.id()}
	sum := t.groups[at]
	if sum == nil {
		sum = &Sum{Key: key, APIKey: apiKey, Columns: columns}
		t.groups[at] = sum
	}
	sum.Name = cmp.Or(name, sum.Name) // prefer the latest name
	return sum
}

// sorted returns the final sums.
func (t *totals) sorted() []Sum {
	list := make([]Sum, 0, len(t.groups))
	for _, sum := range t.groups {
		list = append(list, *sum)
	}
	t.groups = nil

	slices.SortFunc(list, func(a, b Sum) int {
		if order := strings.Compare(a.Key, b.Key); order != 0 {
			return order
		}
		return cmp.Or(
			strings.Compare(a.APIKey.Prefix, b.APIKey.Prefix),
			strings.Compare(a.APIKey.CounterID, b.APIKey.CounterID),
			strings.Compare(a.Columns.id(), b.Columns.id()),
		)
	})
	if !t.isAllowance {
		deductPrepaid(list)
	}
	return list
}
