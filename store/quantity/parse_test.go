package quantity

import "testing"

func TestParseWindow(t *testing.T) {
	for text, want := range map[string]string{
		"month": "month", "minute": "minute", "s": "1", "second": "1", "m": "60", "min": "60", "h": "3600",
		"15m": "900", "15min": "900", "30d": "2592000", "3_600s": "3600", "2000ms": "2", "60": "60", "86_400": "86400",
		"": "", "d": "", "0": "", "-1d": "", "500ms": "", "1_s": "", "4294967296": "", "213504d": "", "year": "",
	} {
		got := ""
		if window, ok := ParseWindow(text); ok {
			got = AdminWindow(window)
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
