package log

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestSlowDisks checks which sequences of writes make a disk count as slow.
func TestSlowDisks(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond

	for name, c := range map[string]struct {
		pattern []time.Duration // repeated ten times
		idle    time.Duration   // before each write
		slow    bool
	}{
		"fast":                    {[]time.Duration{ms}, 0, false},
		"mediocre":                {[]time.Duration{150 * ms}, 0, false},
		"slow":                    {[]time.Duration{700 * ms}, 0, true},
		"slow and mostly idle":    {[]time.Duration{700 * ms}, time.Minute, true},
		"every fifth one is slow": {[]time.Duration{ms, ms, ms, ms, 700 * ms}, ms, true},
		"occasional long writes":  {[]time.Duration{ms, 20 * time.Second}, 5 * time.Second, false},
	} {
		var w writeLatency
		var now time.Duration
		write := func(idle, took time.Duration) {
			w.begin(now + idle)
			now += idle + took
			w.end(now)
		}

		for i := range 10 * len(c.pattern) {
			write(c.idle, c.pattern[i%len(c.pattern)])
		}
		if w.slow != c.slow {
			t.Errorf("%s: slow is %v", name, w.slow)
		}

		for range 5 {
			write(time.Second, ms)
		}
		if w.slow || w.expected(now) != ms {
			t.Errorf("%s: five seconds after the disk has recovered: %+v", name, w)
		}
	}
}

// TestPauseIsNoHungDisk checks that a write's duration omits the time for which the watchdog didn't run either.
func TestPauseIsNoHungDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &Log{cfg: Config{DiskTimeout: 3 * time.Second}, disk: newDisk(nil, nil, nil)}

		_ = l.disk.timed(func() error {
			time.Sleep(time.Minute)
			l.disk.clock.tick()
			if hung := l.DiskHung(); hung != "" {
				t.Errorf("after a pause: %s", hung)
			}

			for range l.cfg.DiskTimeout / diskPoll {
				time.Sleep(diskPoll)
				l.disk.clock.tick()
			}
			if l.DiskHung() == "" {
				t.Error("a write that outlasts the timeout is not reported")
			}
			return nil
		})
	})
}
