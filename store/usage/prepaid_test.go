package usage

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// TestPrepaidIsNotInvoiced sums 10 units to invoice and 30 prepaid ones, whichever other limits have counted them.
func TestPrepaidIsNotInvoiced(t *testing.T) {
	balance, allowance, meter := monthly, monthly, monthly
	balance.Rule, balance.Name.Prepaid, balance.Name.Period.Unit = 3, true, quota.Day
	allowance.Allowance = true
	meter.Rule, meter.Name.Period.Unit = 4, quota.Day
	paid := used(balance, "acme", january, 30)
	for name, c := range map[string]struct {
		others []quota.Record
		units  int64
	}{
		"only a balance":       {nil, 0},
		"an allowance":         {[]quota.Record{used(allowance, "acme", january, 10)}, 10},
		"a meter":              {[]quota.Record{used(meter, "acme", january, 40)}, 10},
		"both":                 {[]quota.Record{used(allowance, "acme", january, 10), used(meter, "acme", january, 40)}, 10},
		"an unfinished window": {[]quota.Record{used(meter, "acme", january, 5)}, 0},
	} {
		f := open(t, t.TempDir())
		f.Add(batch(1, append(c.others, paid)...))
		sums, err := f.Sum(Query{}, GroupCaller, time.UTC, people{{Owner: "d", ID: "acme"}})
		if want := []Sum{{Key: "acme", Units: c.units, Prepaid: 30}}; err != nil || !slices.Equal(sums.Groups, want) {
			t.Errorf("%s: got %+v, %v, want %+v", name, sums.Groups, err, want)
		}
	}
	if series := (&Record{Record: paid}).Series(); !strings.HasSuffix(series, ",prepaid") {
		t.Errorf("the series %s is not marked", series)
	}
}
