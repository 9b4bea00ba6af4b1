// Package midnight keeps tests that run on the real clock within one day. At midnight, daily and monthly quotas reset
// and reports move to the next period, which would change a test's counts halfway through.
package midnight

import (
	"sync"
	"testing"
	"time"
)

const (
	// A test must finish within these times, with and without -short.
	shortTest = 2 * time.Minute
	longTest  = 5 * time.Minute

	// grace allows for clocks that a test sets slightly behind.
	grace = 5 * time.Second
)

// checked holds a check for each running test that has called Avoid.
var checked sync.Map

type check struct {
	test testing.TB
	zone string
}

// Avoid returns at once, unless the day in the given time zone could end during the test. It then waits for the next
// day. Both nodetest.Start and program.Path call it for UTC, so a test only needs it for other zones, or before it
// starts a timer. Only a test's first call for a zone waits, so that a second cluster never pauses it halfway through.
func Avoid(t testing.TB, zone string) {
	t.Helper()
	key := check{t, zone}
	if _, repeated := checked.LoadOrStore(key, true); repeated {
		return
	}
	t.Cleanup(func() { checked.Delete(key) })

	location, err := time.LoadLocation(zone)
	if err != nil {
		t.Fatal(err)
	}

	length := longTest
	if testing.Short() {
		length = shortTest
	}

	if wait := delay(time.Now().In(location), length); wait > 0 {
		t.Logf("waiting %v until midnight has passed in %s", wait.Round(time.Second), zone)
		time.Sleep(wait)
	}
}

// delay returns how long a test of the given length must wait before it starts.
func delay(now time.Time, length time.Duration) time.Duration {
	year, month, day := now.Add(length).Date()
	earliest := time.Date(year, month, day, 0, 0, 0, 0, now.Location()).Add(grace)
	return max(earliest.Sub(now), 0)
}
