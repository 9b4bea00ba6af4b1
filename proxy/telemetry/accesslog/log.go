package accesslog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxQueue limits the queued lines, in bytes.
	maxQueue = 4 << 20
	// batchInterval is how long the writer waits for more lines before writing a batch.
	batchInterval = 20 * time.Millisecond
	// fileMode is the mode of a new log file.
	fileMode = 0o640
)

// Stdout is the path for standard output.
const Stdout = "-"

// Log is an access log. It is safe for concurrent use.
type Log struct {
	path   string
	slog   *slog.Logger
	warned time.Time // time of the last warning

	mu     sync.Mutex
	queue  []byte // lines for the next write
	queued int
	closed bool

	wake     chan struct{} // signals the writer
	reopened atomic.Pointer[output]
	done     chan struct{} // closed when the writer has ended
	stop     chan struct{} // closed by Close
	once     sync.Once

	records sync.Pool // of *Record

	written, full, failed atomic.Uint64
}

// output is the destination of the lines.
type output struct {
	io.Writer
	close func() error
	// partial is true if a failed write has left the last line incomplete.
	partial bool
}

// Open opens the log at path, and creates the file if it is missing.
func Open(path string, log *slog.Logger) (*Log, error) {
	out, err := open(path)
	if err != nil {
		return nil, err
	}
	return start(path, out, log), nil
}

// New returns a log that writes to w. It never closes w.
func New(w io.Writer, log *slog.Logger) *Log {
	return start(Stdout, &output{Writer: w, close: func() error { return nil }}, log)
}

func start(path string, out *output, log *slog.Logger) *Log {
	l := &Log{
		path: path,
		slog: log,
		wake: make(chan struct{}, 1),
		done: make(chan struct{}),
		stop: make(chan struct{}),
	}
	l.records.New = func() any { return new(Record) }
	go l.run(out) // ends after Close
	return l
}

func open(path string) (*output, error) {
	if path == Stdout {
		return &output{Writer: os.Stdout, close: func() error { return nil }}, nil
	}
	// With O_NONBLOCK, opening a pipe without a reader fails instead of blocking startup.
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, fileMode)
	if err != nil {
		return nil, err
	}
	return &output{Writer: f, close: f.Close}, nil
}

// Register registers the log's metrics.
func (l *Log) Register(reg prometheus.Registerer) error {
	counter := func(name, help string, labels prometheus.Labels, n *atomic.Uint64) error {
		return reg.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels},
			func() float64 { return float64(n.Load()) }))
	}

	const dropped = "Requests missing from the access log, by reason: full (the disk is too slow) or failed (a write failed)."
	return errors.Join(
		counter("tollgate_access_log_lines_total", "Lines written to the access log.", nil, &l.written),
		counter("tollgate_access_log_dropped_total", dropped, prometheus.Labels{"reason": "full"}, &l.full),
		counter("tollgate_access_log_dropped_total", dropped, prometheus.Labels{"reason": "failed"}, &l.failed))
}

// Record is a deep copy of an Entry, which can outlive its request.
type Record struct {
	Entry
	text, line []byte
}

// Record returns a copy of the entry, for Put.
func (l *Log) Record(e *Entry) *Record {
	r := l.records.Get().(*Record)
	r.Entry = *e

	r.text = append(r.text[:0], e.RequestID...)
	r.text = append(r.text, e.ClientAddress...)
	r.text = append(r.text, e.Path...)
	r.text = append(r.text, e.TraceID...)

	rest := r.text
	for _, part := range [...]*[]byte{&r.RequestID, &r.ClientAddress, &r.Path, &r.TraceID} {
		n := len(*part)
		*part = rest[:n]
		rest = rest[n:]
	}
	return r
}

// maxReused is the largest buffer that a Record keeps for the next entry.
const maxReused = 8 << 10

// Put writes a record. The caller must not use it afterwards.
func (l *Log) Put(r *Record) {
	r.line = r.Append(r.line[:0])
	l.add(r.line)
	if cap(r.line) <= maxReused {
		*r = Record{text: r.text[:0], line: r.line[:0]}
		l.records.Put(r)
	}
}

// add queues a line. If the queue is full, add drops the line.
func (l *Log) add(line []byte) {
	l.mu.Lock()
	before := len(l.queue)
	if l.closed || before+len(line) > maxQueue {
		l.mu.Unlock()
		l.full.Add(1)
		return
	}
	l.queue = append(l.queue, line...)
	l.queued++
	l.mu.Unlock()

	// Wake the writer for the first line, and when a quarter of the queue is full.
	reachedQuarter := before < maxQueue/4 && before+len(line) >= maxQueue/4
	if before == 0 || reachedQuarter {
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
}

// Reopen reopens the file after log rotation. Queued lines may go to either file, but none are lost. On
// failure, logging continues to the old file.
func (l *Log) Reopen() error {
	if l.path == Stdout {
		return nil
	}

	out, err := open(l.path)
	if err != nil {
		return err
	}
	if unused := l.reopened.Swap(out); unused != nil {
		_ = unused.close() // a second Reopen came before the first write
	}

	select {
	case l.wake <- struct{}{}:
	default:
	}
	return nil
}

// Close flushes and closes the log. If ctx expires first, the remaining lines are lost and it returns an error.
func (l *Log) Close(ctx context.Context) error {
	l.once.Do(func() {
		l.mu.Lock()
		l.closed = true
		l.mu.Unlock()
		close(l.stop)
	})

	select {
	case <-l.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("access log %s: lines were not written in time: %w", l.path, ctx.Err())
	}
}

// run writes the queued lines until Close.
func (l *Log) run(out *output) {
	defer close(l.done)
	defer func() { _ = out.close() }() // all lines are written or counted as lost

	timer := time.NewTimer(0)
	<-timer.C

	var spare []byte
	for closing := false; ; {
		if !closing {
			closing = l.awaitBatch(timer)
		}

		if next := l.reopened.Swap(nil); next != nil {
			_ = out.close() // all lines are written or counted as lost
			out = next
		}

		l.mu.Lock()
		lines := l.queue
		n := l.queued
		l.queue = spare[:0]
		l.queued = 0
		l.mu.Unlock()

		if n > 0 {
			l.flush(out, lines, n)
		} else if closing {
			return
		}
		spare = lines
	}
}

// awaitBatch waits for a line, and then up to batchInterval for more. It returns true if Close ended the wait.
func (l *Log) awaitBatch(timer *time.Timer) (closing bool) {
	select {
	case <-l.wake:
	case <-l.stop:
		return true
	}

	timer.Reset(batchInterval)
	select {
	case <-timer.C:
	case <-l.wake:
		timer.Stop()
	case <-l.stop:
		return true
	}
	return false
}

// flush writes n lines. It drops them if the write fails, because requests must not wait for a full disk.
func (l *Log) flush(out *output, lines []byte, n int) {
	if out.partial {
		// Terminate the incomplete line so that it doesn't corrupt the next one.
		if _, err := out.Write([]byte{'\n'}); err != nil {
			l.countLost(n, err)
			return
		}
		out.partial = false
	}

	wrote, err := out.Write(lines)
	if err == nil {
		l.written.Add(uint64(n))
		return
	}

	whole := bytes.Count(lines[:wrote], []byte{'\n'})
	out.partial = wrote > 0 && lines[wrote-1] != '\n'
	l.written.Add(uint64(whole))
	l.countLost(n-whole, err)
}

// countLost counts lost lines, and logs an error at most once per minute.
func (l *Log) countLost(n int, err error) {
	l.failed.Add(uint64(n))
	if time.Since(l.warned) < time.Minute {
		return
	}
	l.warned = time.Now()
	l.slog.Error("cannot write the access log; dropping lines", "path", l.path, "error", err)
}
