package body

import (
	"testing"
	"time"
)

// TestPace: how long a client is waited for.
func TestPace(t *testing.T) {
	const s = time.Second
	for _, tc := range []struct {
		moved  int64
		waited time.Duration
		want   time.Duration
	}{
		{0, 0, 10 * s}, {0, 4 * s, 6 * s}, {0, 10 * s, 0}, {239, 9 * s, s}, {2400, 10 * s, 0}, {2640, 10 * s, s},
		{24_000, 10 * s, 30 * s}, {10 << 20, 10_000 * s, 30 * s}, {240, 11 * s, -s},
	} {
		p := Pace{Timeout: 30 * s, moved: tc.moved, waited: tc.waited}
		if got := p.NextTimeout(); got.Round(time.Millisecond) != tc.want {
			t.Errorf("%d bytes in %v: %v left, want %v", tc.moved, tc.waited, got, tc.want)
		}
	}
	p := Pace{Timeout: s}
	p.Note(300, s)
	if got := p.NextTimeout(); got != s {
		t.Errorf("a pause of %v is left, want the timeout", got)
	}
}
