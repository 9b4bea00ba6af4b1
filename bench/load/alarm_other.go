//go:build !linux

package load

import "time"

// alarm falls back to time.Sleep.
type alarm struct{}

func newAlarm() (*alarm, error) { return &alarm{}, nil }

// sleep blocks for d. It returns immediately if d is not positive.
func (a *alarm) sleep(d time.Duration) error {
	time.Sleep(d)
	return nil
}

func (a *alarm) close() {}
