package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node/admin/api"
)

// Prepaid units get a separate column, so that they are not invoiced. Reports without any keep their columns.
func TestPrepaidColumn(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		prepaid    int64
		table, csv string
	}{
		{0, "CONSUMER UNITS LOST acme 10 1 kim 5 0 (sum) 15 1 Windows", "consumer,name,units,lost\nacme,,10,1\nkim,,5,0\n"},
		{30, "CONSUMER UNITS LOST PREPAID acme 10 1 30 kim 5 0 0 (sum) 15 1 30 Windows", "consumer,name,units,lost,prepaid\nacme,,10,1,30\nkim,,5,0,0\n"},
	} {
		u := &api.Usage{
			Domain: "llm", By: "consumer", Units: 15, Lost: 1, Prepaid: c.prepaid,
			Groups: []api.UsageGroup{{Key: "acme", Units: 10, Lost: 1, Prepaid: c.prepaid}, {Key: "kim", Units: 5}},
		}
		var table, csv bytes.Buffer
		if err := showUsage(u, &table); err != nil || !strings.HasPrefix(strings.Join(words(table.String()), " "), c.table) {
			t.Errorf("got %v and the table\n%s\nwant %s", err, &table, c.table)
		}
		if err := consumercsv.WriteUsage(&csv, u); err != nil || strings.TrimPrefix(csv.String(), "\ufeff") != c.csv {
			t.Errorf("got %v and %q, want %q", err, &csv, c.csv)
		}
	}
}

func TestEventLineNamesOverflowCounter(t *testing.T) {
	line := eventLine(&api.Event{Domain: "shop", By: "consumer", Window: "month", Percent: 80, Used: 4, MaxUsageQuota: 5})
	if want := "by consumer others: 80 %"; !strings.Contains(line, want) {
		t.Errorf("the line is %q, want it to contain %q", line, want)
	}
}
