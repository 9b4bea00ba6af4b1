package consumercsv

import (
	"bytes"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
)

// TestWriteUsage: IDs, names and labels are written as they are, unless a spreadsheet would run them as a formula.
func TestWriteUsage(t *testing.T) {
	odd := []api.UsageGroup{{Key: "007", Name: "=SUM(A1:A9)", Units: 5}, {Key: "+49 30 1", Name: "-1", Units: -3, Lost: 2}, {Key: "kim@globex.example", Name: `@a, "b"`}}
	for by, c := range map[string]struct {
		groups []api.UsageGroup
		want   string
	}{
		"consumer":    {odd, "consumer,name,units,lost\n007,'=SUM(A1:A9),5,0\n'+49 30 1,-1,-3,2\nkim@globex.example,\"'@a, \"\"b\"\"\",0,0\n"},
		"label:since": {[]api.UsageGroup{{Units: 1}, {Key: "2026-12", Units: 9}}, "label:since,units,lost\n,1,0\n2026-12,9,0\n"},
		"plan":        {[]api.UsageGroup{{Key: "1004"}, {Key: "true"}, {Key: "a;=1+1;"}, {Key: "-1+1"}, {Key: "a-b=c"}, {Key: "\t=1"}}, "plan,units,lost\n1004,0,0\ntrue,0,0\na;'=1+1;,0,0\n'-1+1,0,0\na-b=c,0,0\n\"\t'=1\",0,0\n"},
		"day":         {[]api.UsageGroup{{Key: "2026-12-24", Units: 9}}, "day,units,lost\n2026-12-24,9,0\n"},
		"month":       {[]api.UsageGroup{{Key: "2026-12", Units: 9}}, "month,units,lost\n2026-12,9,0\n"},
		"":            {[]api.UsageGroup{{Units: 9}}, "domain,units,lost\n2026,9,0\n"},
	} {
		var out bytes.Buffer
		if err := WriteUsage(&out, &api.Usage{Domain: "2026", By: by, Groups: c.groups}); err != nil {
			t.Fatal(err)
		}
		if got := out.String(); got != "\ufeff"+c.want {
			t.Errorf("by %q: %q, want %q", by, got, c.want)
		}
	}
}
