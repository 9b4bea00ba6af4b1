package usage

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// rows sums the records, and formats each group as "KEY PREFIX COLUMNS UNITS+PREPAID PROVISIONAL".
func rows(t *testing.T, f *Files, q Query, by Group, p people) (list []string, _ Sums) {
	t.Helper()
	sums, err := f.Sum(q, by, time.UTC, p)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sums.Groups {
		list = append(list, fmt.Sprintf("%s %s %v %d+%d %t", s.Key, s.APIKey.Prefix, s.Columns, s.Units, s.Prepaid, s.Provisional))
	}
	return list, sums
}

// A consumer that changed its plan gets a row for each, so that neither is billed at the other's price.
func TestColumns(t *testing.T) {
	daily, balance := monthly, monthly
	daily.Name.Period.Unit = quota.Day
	balance.Rule, balance.Name.Prepaid = 3, true
	labels := []catalog.Label{{Name: "org", Value: "x"}, {Name: "team", Value: "y"}}
	f := open(t, t.TempDir())
	f.Add(Batch{Index: 1, At: december.AddDate(0, 0, 1).UnixMilli() + 1, Records: []quota.Record{used(daily, "acme", december.AddDate(0, 0, 1), 10)}})
	f.Add(Batch{Index: 2, At: january.Add(-time.Hour).UnixMilli(), Former: []*catalog.Consumer{{Owner: "d", ID: "acme", Plan: "free", Labels: labels}}})
	f.Add(batch(3, used(daily, "acme", january, 5)))
	live := people{{Owner: "d", ID: "acme", Plan: "pro", Labels: labels}}
	for text, want := range map[string]string{
		"":                 "[] [acme  <nil> 15+0 false] 0",
		"plan":             "[plan] [acme  &{free []} 10+0 false acme  &{pro []} 5+0 false] 1",
		"label:team":       "[label:team] [acme  &{ [{team y}]} 15+0 false] 0",
		"label:zip,labels": "[label:zip label:org label:team] [acme  &{ [{org x} {team y}]} 15+0 false] 0",
	} {
		columns, err := ParseColumns(text)
		list, sums := rows(t, f, Query{Columns: columns}, GroupCaller, live)
		if got := fmt.Sprint(columns.Names(sums.Groups), list, sums.Changes); err != nil || got != want {
			t.Errorf("%q: got %s, %v, want %s", text, got, err, want)
		}
	}

	f.Add(batch(4, used(balance, "acme", january, 12)))
	got, _ := rows(t, f, Query{Columns: Columns{Plan: true}}, GroupCaller, live)
	if want := []string{"acme  &{free []} 3+0 false", "acme  &{pro []} 0+12 false"}; !slices.Equal(got, want) {
		t.Errorf("with prepaid units: got %q, want %q", got, want)
	}
}

// A window that is recorded after the running usage was captured must not count twice.
func TestRunning(t *testing.T) {
	f, live := open(t, t.TempDir()), people{{Owner: "d", ID: "acme"}, {Owner: "d", ID: "kim"}}
	f.Add(batch(1, used(monthly, "acme", january, 3), used(monthly, "kim", january, 1)))
	open := used(monthly, "acme", january, 4)
	f.Add(batch(2, open))
	running := &Running{Index: 1, At: january.UnixMilli(), Records: slices.Values(slices.Repeat([]quota.Record{open}, runningBatchSize+1))}
	got, _ := rows(t, f, Query{Running: running}, GroupCaller, live)
	if want := []string{fmt.Sprintf("acme  <nil> %d+0 true", 3+4*(runningBatchSize+1)), "kim  <nil> 1+0 false"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The records of a per-key limit name the consumer and the key, even if the key has been deleted.
func TestKeys(t *testing.T) {
	perKey := monthly
	perKey.Name.By = quota.ByKey
	kept, deleted, foreign := catalog.Key{Prefix: "kept", Created: 1}, catalog.Key{Prefix: "deleted", Created: 2}, catalog.Key{Prefix: "foreign", Created: 3}
	acme := &catalog.Consumer{Owner: "d", ID: "acme", Plan: "pro", Keys: []catalog.Key{kept}}
	live := people{acme, {Owner: "p", ID: "kim", Keys: []catalog.Key{foreign}}}
	dir := t.TempDir()
	f := open(t, dir)
	f.Add(Batch{Index: 1, At: december.UnixMilli(), FormerKeys: RemovedKeys(&catalog.Consumer{Owner: "d", ID: "acme", Keys: []catalog.Key{kept, deleted}}, acme)})
	f.Add(batch(2, used(perKey, kept.CounterID(), january, 1), used(perKey, deleted.CounterID(), january, 2), used(perKey, foreign.CounterID(), january, 4)))
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	f = open(t, dir)
	for name, c := range map[string]struct {
		q    Query
		by   Group
		want []string
	}{
		"by key":      {Query{}, GroupKey, []string{"acme deleted <nil> 2+0 false", "acme kept <nil> 1+0 false", "p/kim foreign <nil> 4+0 false"}},
		"by consumer": {Query{}, GroupCaller, []string{"acme  <nil> 3+0 false", "p/kim  <nil> 4+0 false"}},
		"one caller":  {Query{Caller: "acme"}, GroupPlan, []string{"pro  <nil> 3+0 false"}},
		"out of scope": {Query{Hides: func(c string) bool { return c == "p/kim" }, Columns: Columns{Plan: true}}, GroupKey,
			[]string{Hidden + "  <nil> 4+0 false", "acme deleted &{pro []} 2+0 false", "acme kept &{pro []} 1+0 false"}},
	} {
		if got, _ := rows(t, f, c.q, c.by, live); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
