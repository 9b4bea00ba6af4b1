package midnight

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAvoid(t *testing.T) {
	for _, c := range []struct{ zone, now, want string }{
		{"UTC", "2026-12-31 23:54:00", "2026-12-31 23:54:00"},
		{"UTC", "2026-12-31 23:59:00", "2027-01-01 00:00:05"},
		{"UTC", "2027-01-01 00:00:01", "2027-01-01 00:00:05"},
		{"UTC", "2027-01-01 00:00:06", "2027-01-01 00:00:06"},
		{"Asia/Seoul", "2026-12-31 14:59:00", "2026-12-31 15:00:05"},
		{"Asia/Seoul", "2026-12-31 23:59:00", "2026-12-31 23:59:00"},
	} {
		synctest.Test(t, func(t *testing.T) {
			now, err := time.Parse(time.DateTime, c.now)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Until(now))

			Avoid(t, c.zone)
			if got := time.Now().UTC().Format(time.DateTime); got != c.want {
				t.Errorf("at %s UTC, a test for %s starts at %s, want %s", c.now, c.zone, got, c.want)
			}
		})
	}
}

func TestAvoidWaitsOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		Avoid(t, "UTC") // the fake clock starts at midnight
		time.Sleep(24*time.Hour - time.Minute)

		start := time.Now()
		Avoid(t, "UTC")
		if waited := time.Since(start); waited > 0 {
			t.Errorf("the second call waited %v", waited)
		}
	})
}
