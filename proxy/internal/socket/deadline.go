package socket

import (
	"errors"
	"os"
	"sync"
	"time"
)

// deadline is the time when a Read or Write fails. Most deadlines are later than the one before,
// and never come. The timer of the runtime then stays as it is, because setting it costs four
// times as much. If the timer expires before the deadline, it is set again.
type deadline struct {
	set func(time.Time) error

	mu sync.Mutex
	// by is the deadline, and timer the time that the runtime has, which is never later. The
	// zero Time means never.
	by, timer time.Time
}

func (d *deadline) change(t time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.by = t
	if t.IsZero() || !d.timer.IsZero() && !t.Before(d.timer) {
		return nil
	}
	d.timer = t
	return d.set(t)
}

// early reports whether a Read or Write has failed because the timer expired before the
// deadline. The caller then tries again.
func (d *deadline) early(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.by.IsZero() && !time.Now().Before(d.by) {
		return false
	}
	d.timer = d.by
	return d.set(d.by) == nil
}
