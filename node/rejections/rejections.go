// Package rejections keeps a node's history of rejected requests: how many of each consumer's requests got which error, per
// minute, for seven days. Queries cover only the local node, and Merge combines the results from several.
//
// A rejection passes through three stages. The request's goroutine increments a counter in the recorder, without locks. Every
// two seconds, the counters are drained into the history, which is in memory and serves the queries. The increments are then
// appended to a journal, from which the history is rebuilt at startup.
package rejections

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"
)

const (
	// Retention is how long counts are kept.
	Retention = 7 * 24 * time.Hour
	// saveInterval bounds what a crash can lose.
	saveInterval = 2 * time.Second
	// retryInterval is the backoff after a failed write.
	retryInterval = time.Minute
	// expireInterval is how often expired counts are deleted. Queries skip them in the meantime.
	expireInterval = time.Hour
	// maxUnsavedBytes bounds the frames that wait for a slow disk. Beyond it, they are dropped in favor of a rewrite.
	maxUnsavedBytes = 16 << 20
)

// Config configures Open. All fields are required.
type Config struct {
	// Dir is the node's data directory.
	Dir string
	// Clock returns the node's time.
	Clock  func() time.Time
	Logger *slog.Logger
}

// Caller identifies a consumer by its API or product, and its ID.
type Caller struct{ Owner, ID string }

// Reason says where and why a request was rejected.
type Reason struct {
	API  string
	Code int
	// Limit describes the limit that rejected the request, if any.
	Limit string
}

// minute is a Unix time in minutes.
type minute uint32

func minuteOf(t time.Time) minute { return minute(min(max(t.Unix()/60, 0), int64(lastMinute))) }

// lastMinute is in the year 6053, and leaves room to add to a minute.
const lastMinute minute = 1<<31 - 1

func (m minute) time() time.Time { return time.Unix(int64(m)*60, 0).UTC() }

// Log stores one node's rejections. It is safe for concurrent use. A disk failure only loses what a restart would have restored.
type Log struct {
	cfg      Config
	recorder *recorder

	// mu guards the next three fields. It is never held while using the disk.
	mu      sync.Mutex
	history *history
	unsaved []byte // frames that the history includes, but the journal does not
	stale   bool   // whether the journal must be rewritten from the history

	// These belong to the goroutine that saves, and then to Close.
	journal  journal
	failedAt time.Time // zero unless the last write failed

	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
}

// Open restores the history from the data directory and starts recording. It cannot fail: whatever is unreadable is logged
// and skipped.
func Open(cfg Config) *Log { return open(cfg, defaultBounds) }

func open(cfg Config, b bounds) *Log {
	ctx, stop := context.WithCancel(context.Background())
	l := &Log{cfg: cfg, recorder: newRecorder(b.counters), history: newHistory(b), stop: stop}
	l.journal.path = filepath.Join(cfg.Dir, fileName)

	if err := l.journal.load(l.history); err != nil {
		cfg.Logger.Warn("cannot read all of the rejection history; continuing with the rest",
			"file", l.journal.path, "error", err)
		l.stale = true
	}
	l.expire()

	// Saving has its own goroutine, so that the recorder is still drained while the disk hangs.
	l.wg.Go(func() { every(ctx, saveInterval, l.collect) })
	l.wg.Go(func() { every(ctx, saveInterval, l.saveUnlessFailing) })
	l.wg.Go(func() { every(ctx, expireInterval, l.expire) })
	return l
}

func every(ctx context.Context, interval time.Duration, do func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			do()
		}
	}
}

// Record counts one rejected request. Only the first rejection per minute with the same arguments allocates, and it doesn't
// keep limit.
func (l *Log) Record(caller Caller, api string, code int, limit []byte) {
	l.recorder.record(minuteOf(l.cfg.Clock()), caller, api, code, limit)
}

// collect moves the recorder's counts to the history, and queues them for the journal.
func (l *Log) collect() {
	l.mu.Lock()
	defer l.mu.Unlock()

	w := frameWriter{out: l.unsaved}
	overflowed := l.recorder.drain(minuteOf(l.cfg.Clock()), func(caller Caller, r row) {
		l.history.add(caller, 0, r)
		w.add(caller, 0, r)
	})
	if overflowed > l.history.incomplete {
		l.history.incomplete = overflowed
		w.markIncomplete(overflowed)
	}

	l.unsaved = w.finish()
	if l.stale || len(l.unsaved) > maxUnsavedBytes {
		l.unsaved = nil
		l.stale = true
	}
}

// expire deletes the counts that are older than Retention.
func (l *Log) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	deleted := l.history.deleteBefore(l.oldest())
	l.stale = l.stale || deleted
}

// oldest returns the first minute that has not expired.
func (l *Log) oldest() minute { return minuteOf(l.cfg.Clock().Add(-Retention)) }

func (l *Log) saveUnlessFailing() {
	if time.Since(l.failedAt) >= retryInterval {
		l.save()
	}
}

// save brings the journal up to date, and logs the start and end of an outage.
func (l *Log) save() {
	l.collect()
	err := l.write()

	switch failing := !l.failedAt.IsZero(); {
	case err != nil && !failing:
		l.cfg.Logger.Error("cannot write the rejection history; retrying every minute, requests are unaffected",
			"file", l.journal.path, "error", err)
	case err == nil && failing:
		l.cfg.Logger.Info("writing the rejection history succeeded again", "file", l.journal.path)
	}

	l.failedAt = time.Time{}
	if err != nil {
		l.failedAt = time.Now()
	}
}

// write appends the unsaved frames, or rewrites the journal if it is stale or has grown too much.
func (l *Log) write() error {
	l.mu.Lock()
	frames := l.unsaved
	write := l.journal.append
	if l.stale || !l.failedAt.IsZero() || l.journal.isBloatedBy(len(frames)) {
		frames = l.history.encode()
		write = l.journal.replace
	}
	l.unsaved = nil
	l.stale = false
	l.mu.Unlock()

	return write(frames)
}

// Close saves the remaining counts, however long the disk takes. Requests recorded afterwards are lost. It is idempotent.
func (l *Log) Close() {
	l.closeOnce.Do(func() {
		l.stop()
		l.wg.Wait()
		l.save()
	})
}
