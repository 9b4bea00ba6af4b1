// Package stats stores a node's per-endpoint request statistics on disk, at resolutions of one minute, ten
// minutes and one day. Queries cover only the local node, and Merge combines the results from several.
//
// See DESIGN.md.
package stats

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

const (
	// fileName is the database's name in the data directory.
	fileName = "stats.db"
	// clockPollInterval is how often the clock is polled, in case it jumps.
	clockPollInterval = time.Second
	// maxPending is the number of minutes buffered in memory while the disk is failing.
	maxPending = 10
)

// Config configures Open. All fields are required.
type Config struct {
	// Dir is the node's data directory.
	Dir string
	// MaxBytes is the file's size limit.
	MaxBytes int64
	// Recorder counts the requests. Nothing else may call its Take method.
	Recorder *reqstats.Recorder
	// Clock returns the node's time.
	Clock      func() time.Time
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Stats stores one node's statistics. It is safe for concurrent use. A disk failure loses statistics but
// affects nothing else.
type Stats struct {
	cfg     Config
	metrics metrics

	// The writing mutex serializes writers. It must be acquired before mu.
	writing sync.Mutex

	// mu guarantees that its holder sees each request exactly once: in the recorder, in a pending batch or in
	// the file.
	mu        sync.Mutex
	minute    int64 // the current minute, in Unix seconds
	lastBatch uint64
	pending   []*batch // unwritten or just-written batches, oldest first
	hours     hours    // includes what the file contained at startup
	file      *file    // nil if it cannot be opened; to change it, also hold the writing mutex
	failing   bool     // whether the last write failed
	damage    error    // set if the file must be set aside

	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

// Open starts recording statistics. It only fails if the metrics are already registered. A corrupt file is set
// aside, and a file that cannot be opened is retried every minute.
func Open(cfg Config) (*Stats, error) {
	ctx, stop := context.WithCancel(context.Background())
	s := &Stats{cfg: cfg, stop: stop, minute: floor(cfg.Clock().Unix(), minute), hours: hours{}}
	if err := s.metrics.register(cfg.Registerer, s.size); err != nil {
		stop()
		return nil, err
	}

	s.writing.Lock()
	defer s.writing.Unlock()
	if err := s.open(); err != nil {
		s.logFailure(err)
	} else if s.file.completeUntil > 0 {
		cfg.Logger.Warn("this node did not shut down cleanly, so its most recent statistics are missing",
			"since", time.Unix(s.file.completeUntil, 0).UTC())
	}

	s.wg.Go(func() { s.run(ctx) })
	return s, nil
}

func (s *Stats) path() string { return filepath.Join(s.cfg.Dir, fileName) }

// open opens the file, replacing it if it is corrupt. The caller must hold s.writing.
func (s *Stats) open() error {
	f, err := s.openAndLoad()
	if errors.Is(err, errDamaged) {
		if err = s.setAside(err); err == nil {
			f, err = s.openAndLoad()
		}
	}
	if err != nil {
		return err
	}
	_ = f.markOpen(s.cfg.Clock()) // the first write will report a failing disk

	s.mu.Lock()
	defer s.mu.Unlock()
	s.file = f
	s.damage = nil
	if s.lastBatch < f.lastBatch { // renumber pending batches so that they follow the file's
		s.lastBatch = f.lastBatch
		for _, b := range s.pending {
			s.lastBatch++
			b.number = s.lastBatch
		}
	}
	return nil
}

// openAndLoad opens the file and loads its last hour. The caller must hold s.writing.
func (s *Stats) openAndLoad() (*file, error) {
	f, err := openFile(s.path(), s.cfg.MaxBytes)
	if err == nil {
		err = s.loadLastHour(f) // a corrupt file must not be closed; see guarded
	}
	return f, err
}

// setAside renames a corrupt file, overwriting any earlier one.
func (s *Stats) setAside(damage error) error {
	to := s.path() + damagedSuffix
	s.cfg.Logger.Error("the statistics file is damaged; moved it aside and started a new one",
		"file", s.path(), "setAside", to, "error", damage)
	if err := os.Rename(s.path(), to); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil // the file is already gone
}

// run flushes at the end of each minute.
func (s *Stats) run(ctx context.Context) {
	for {
		now := s.cfg.Clock()
		rest := time.Unix(floor(now.Unix(), minute)+minute, 0).Sub(now)
		timer := time.NewTimer(min(clockPollInterval, rest))
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-timer.C:
		}
		s.Flush(false)
	}
}

// Flush writes the finished minutes. If the all argument is true, it also writes the current minute.
func (s *Stats) Flush(all bool) {
	s.writing.Lock()
	defer s.writing.Unlock()

	now := s.cfg.Clock()
	s.mu.Lock()
	ended := all || floor(now.Unix(), minute) != s.minute
	if ended {
		s.finishMinute(floor(now.Unix(), minute))
	}
	todo := slices.Clone(s.pending)
	healthy := s.file != nil && s.damage == nil
	s.mu.Unlock()

	upToDate := len(todo) == 0 && healthy
	if !ended || upToDate {
		return // failed writes are only retried once per minute
	}

	if err := s.write(todo, now); err != nil {
		s.metrics.failures.Inc()
		s.logFailure(err)
	} else if s.failing {
		s.failing = false
		s.cfg.Logger.Info("writing statistics succeeded again", "file", s.path())
	}
}

// finishMinute turns the current minute's counts into a batch and starts the next minute. The caller must hold s.mu.
func (s *Stats) finishMinute(next int64) {
	counts := map[string]*reqstats.Counts{}
	s.cfg.Recorder.Take(func(api, endpoint string, c *reqstats.Counts) {
		s.hours.add(s.minute, api, c)
		key := seriesKey(api, endpoint)
		if sum := counts[key]; sum != nil {
			sum.Add(c)
		} else {
			counts[key] = c
		}
	})
	if len(counts) > 0 {
		s.lastBatch++
		s.pending = append(s.pending, &batch{s.lastBatch, s.minute, counts})
	}

	s.minute = next
	s.hours.forget(next)
	if excess := len(s.pending) - maxPending; excess > 0 {
		s.metrics.lost.Add(float64(excess))
		s.pending = slices.Delete(s.pending, 0, excess)
	}
}

// write writes batches until one fails. The caller must hold s.writing.
func (s *Stats) write(todo []*batch, now time.Time) error {
	s.mu.Lock()
	damage := s.damage
	s.mu.Unlock()

	if damage != nil {
		if err := s.setAside(damage); err != nil {
			return err
		}
		s.mu.Lock()
		s.file = nil // must not be closed; see guarded
		s.damage = nil
		s.mu.Unlock()
	}

	if s.file == nil {
		if err := s.open(); err != nil {
			return err
		}
	}

	for _, b := range todo {
		if err := s.file.write(b, now); err != nil {
			s.noteDamage(err)
			return err
		}

		// Until the batch is removed here, readers skip it because the file already records its batch number.
		s.mu.Lock()
		s.pending = slices.DeleteFunc(s.pending, func(p *batch) bool { return p == b })
		s.mu.Unlock()
	}
	return nil
}

// noteDamage schedules a corrupt file to be set aside at the next write.
func (s *Stats) noteDamage(err error) {
	if errors.Is(err, errDamaged) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.damage = err
	}
}

// logFailure logs the start of a write outage. The caller must hold s.writing.
func (s *Stats) logFailure(err error) {
	if !s.failing {
		s.failing = true
		s.cfg.Logger.Error("cannot write statistics; retrying every minute, requests are unaffected",
			"file", s.path(), "keptMinutes", maxPending, "error", err)
	}
}

// Query returns this node's points, including counts that have not been written yet. It may return ErrTooMany.
func (s *Stats) Query(q Query) ([]Point, error) {
	if !q.isValid() {
		return nil, fmt.Errorf("invalid statistics query: %+v", q)
	}

	result := newAccumulator(q)
	s.mu.Lock()
	if s.file == nil || s.damage != nil {
		s.mu.Unlock()
		return nil, errors.New("this node's statistics are temporarily unavailable")
	}
	tx, err := s.file.begin()
	if err != nil {
		s.mu.Unlock()
		s.noteDamage(err)
		return nil, err
	}

	pending := slices.Clone(s.pending)
	running := s.minute
	s.cfg.Recorder.Read(q.API, func(endpoint string, c *reqstats.Counts) {
		if err == nil {
			err = result.add(running, endpoint, c)
		}
	})
	s.mu.Unlock()

	if err == nil {
		err = collect(tx, result, pending)
	}
	if errors.Is(err, errDamaged) {
		s.noteDamage(err) // the transaction must not be rolled back; see guarded
		return nil, err
	}
	if err := errors.Join(err, tx.Rollback()); err != nil {
		return nil, err
	}
	return result.points(), nil
}

// collect reads points from tx and from the pending batches that tx does not include.
func collect(tx *bbolt.Tx, result *accumulator, pending []*batch) error {
	written, err := lastBatchIn(tx)
	if err != nil {
		return err
	}

	for _, b := range pending {
		if b.number <= written {
			continue
		}
		for key, c := range b.counts {
			if api, endpoint := splitKey(key); api == result.query.API {
				if err := result.add(b.at, endpoint, c); err != nil {
					return err
				}
			}
		}
	}
	return read(tx, result)
}

// Close flushes the remaining counts, however long the disk takes. Requests counted afterwards are lost. It is
// idempotent.
func (s *Stats) Close() error {
	s.closeOnce.Do(func() {
		s.stop()
		s.wg.Wait()
		s.Flush(true)
		s.closeErr = s.close()
	})
	return s.closeErr
}

func (s *Stats) close() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()

	f := s.file
	s.file = nil
	if f == nil || s.damage != nil {
		return nil
	}
	return f.close()
}

// size returns the file's size in bytes.
func (s *Stats) size() float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil {
		return 0
	}
	return float64(s.file.size())
}

type metrics struct{ failures, lost prometheus.Counter }

func (m *metrics) register(reg prometheus.Registerer, size func() float64) error {
	m.failures = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "tollgate_stats_write_failures_total",
		Help: "Failed writes to the statistics file. The node retries a minute later.",
	})
	m.lost = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "tollgate_stats_lost_minutes_total",
		Help: "Minutes of statistics lost because writes kept failing.",
	})
	bytes := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tollgate_stats_file_bytes",
		Help: "Size of the statistics file (limit: --stats-max-bytes).",
	}, size)
	return errors.Join(reg.Register(m.failures), reg.Register(m.lost), reg.Register(bytes))
}
