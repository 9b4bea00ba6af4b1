package provider

import (
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

func TestRequestedWait(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for lines, want := range map[string]time.Duration{
		"":                                   DefaultBackoff,
		"Retry-After: 7":                     7 * time.Second,
		"Retry-After: 0":                     0,
		"Retry-After: 7|retry-after-ms: 1.5": 1500 * time.Microsecond,
		"Retry-After: 7|Retry-After-Ms: NaN": 7 * time.Second,
		"Retry-After: -1":                    DefaultBackoff,
		"Retry-After: 1e30":                  longestBackoff,
		"Retry-After: Thu, 01 Jan 2026 00:00:09 GMT": 9 * time.Second,
		"Retry-After: Wed, 31 Dec 2025 00:00:00 GMT": 0,
		"Retry-After: Fri, 02 Jan 2026 00:00:00 GMT": longestBackoff,
	} {
		var fields header.List
		for line := range strings.SplitSeq(lines, "|") {
			name, value, _ := strings.Cut(line, ": ")
			fields = append(fields, header.Field{Name: []byte(name), Value: []byte(value)})
		}
		if got := RequestedWait(fields, now); got != want {
			t.Errorf("%q: got %v, want %v", lines, got, want)
		}
	}
}
