package quantity

import (
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

func TestAmounts(t *testing.T) {
	for n, want := range map[uint64][3]string{
		0:          {"$0", "0", "0"},
		1005:       {"$0.001005", "1,005", "1005"},
		500_000:    {"$0.50", "500,000", "500_000"},
		50_000_000: {"$50", "50,000,000", "50_000_000"},
	} {
		if got := [3]string{Dollars(n), WithCommas(n), WithUnderscores(n)}; got != want {
			t.Errorf("%d: got %q, want %q", n, got, want)
		}
	}
}

func TestWindows(t *testing.T) {
	for seconds, want := range map[uint32][4]string{
		1:       {"per second", "s", "1s", "1"},
		90:      {"per 90 seconds", "90s", "90s", "90"},
		minute:  {"per minute", "m", "1m", "60"},
		day:     {"per 24 hours", "24h", "24h", "86400"},
		2 * day: {"per 2 days", "2d", "48h", "172800"},
	} {
		limit := quota.LimitName{ResetSeconds: seconds}
		got := [4]string{string(AppendPer(nil, seconds)), RateWindow(limit), ReportWindow(limit), AdminWindow(limit)}
		if got != want {
			t.Errorf("%d seconds: got %q, want %q", seconds, got, want)
		}
	}

	monthly := quota.LimitName{Period: quota.Period{Unit: quota.Month}}
	for _, got := range []string{RateWindow(monthly), ReportWindow(monthly), AdminWindow(monthly)} {
		if got != "month" {
			t.Errorf("a calendar month is spelled %q", got)
		}
	}
}
