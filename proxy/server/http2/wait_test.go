package http2

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestWait: a wait ends when its time is over, and only then.
func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Int32
		w := newWait(func() { ended.Add(1) })
		for range 3 { // stopped in time
			w.start(time.Second)
			time.Sleep(900 * time.Millisecond)
			w.stop()
			time.Sleep(time.Hour)
		}
		w.start(time.Minute)
		w.check() // the timer of an earlier wait does this if stop came too late
		if ended.Load() != 0 {
			t.Fatalf("ended %d times although nothing took too long", ended.Load())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if ended.Load() != 1 {
			t.Errorf("ended %d times, want once", ended.Load())
		}
		w.stop()
	})
}
