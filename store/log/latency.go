package log

import (
	"sync"
	"time"
)

// runClock measures the time for which the process has been running. It advances by at most diskPoll between two calls
// to tick, so a pause of the whole process isn't mistaken for a slow write.
type runClock struct {
	mu       sync.Mutex
	lastTick time.Time
	atTick   time.Duration
}

func newRunClock() *runClock { return &runClock{lastTick: time.Now()} }

func (c *runClock) now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.atTick + min(time.Since(c.lastTick), diskPoll)
}

func (c *runClock) tick() {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	c.atTick += min(now.Sub(c.lastTick), diskPoll)
	c.lastTick = now
}

const (
	// slowWrite is the duration from which a write counts as slow. A request can need several writes in a row, and by
	// default it waits for one second.
	slowWrite = 200 * time.Millisecond
	// slowScore is the score at which a disk counts as slow.
	slowScore = 2500 * time.Millisecond
	// maxScorePerWrite keeps a single long write from reaching slowScore.
	maxScorePerWrite = 1500 * time.Millisecond
)

// writeLatency tracks the consecutive writes to one node's disk. Its times come from a runClock.
//
// Slow writes add their duration to a score, and a fast write subtracts half of the time since the previous write. The
// score therefore also finds a disk that spends over a third of its time on a few slow writes among many fast ones.
type writeLatency struct {
	writing      bool
	began, ended time.Duration
	score        time.Duration
	// latest is the duration of the latest write or, while the score is above zero, of the latest slow one.
	latest time.Duration
	// slow is set from when the score reaches slowScore until it is back at zero.
	slow bool
}

func (w *writeLatency) begin(now time.Duration) {
	w.writing = true
	w.began = now
}

func (w *writeLatency) end(now time.Duration) {
	took := now - w.began
	if took >= slowWrite {
		w.score = min(w.score+min(took, maxScorePerWrite), slowScore)
		w.latest = took
	} else {
		w.score = max(w.score-(now-w.ended)/2, 0)
	}

	switch w.score {
	case 0:
		w.slow = false
		w.latest = took
	case slowScore:
		w.slow = true
	}

	w.writing = false
	w.ended = now
}

// busy returns how long the current write has taken, or 0 if there is none.
func (w *writeLatency) busy(now time.Duration) time.Duration {
	if !w.writing {
		return 0
	}
	return now - w.began
}

// expected returns how long the next write is likely to take.
func (w *writeLatency) expected(now time.Duration) time.Duration { return max(w.latest, w.busy(now)) }
