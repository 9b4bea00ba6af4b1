package log

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// diskPoll is the interval between disk checks.
const diskPoll = 100 * time.Millisecond

// ErrDiskHung means that a write on the leader took longer than Config.DiskTimeout. A leader cannot commit
// without its disk, yet raft does not step down (hashicorp/raft#503, #666), so the process must exit.
var ErrDiskHung = errors.New("the disk is unresponsive")

// Failed delivers an error when this node cannot continue: ErrDiskHung, a write error, or the error passed to
// Fail. Close closes the channel.
func (l *Log) Failed() <-chan error { return l.failed }

// Fail lets the state machine report that this node cannot continue. Only the first error is kept.
func (l *Log) Fail(err error) {
	select {
	case <-l.closed:
		return
	default:
	}
	select {
	case l.failed <- err:
	default:
	}
}

// disk times the writes to the log and stable stores. Raft writes from one goroutine at a time.
type disk struct {
	raft.LogStore
	stable       raft.StableStore
	clock        *runClock
	writeSeconds prometheus.Observer // observes log writes only

	mu     sync.Mutex
	writes writeLatency
}

func newDisk(log raft.LogStore, stable raft.StableStore, writeSeconds prometheus.Observer) *disk {
	return &disk{LogStore: log, stable: stable, clock: newRunClock(), writeSeconds: writeSeconds}
}

// timed performs a write and records its duration.
func (d *disk) timed(op func() error) error {
	d.mu.Lock()
	d.writes.begin(d.clock.now())
	d.mu.Unlock()

	err := op()

	d.mu.Lock()
	d.writes.end(d.clock.now())
	d.mu.Unlock()
	return err
}

// latency returns the record of the writes so far.
func (d *disk) latency() writeLatency {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writes
}

// busy returns how long the current write has taken, or 0 if there is none.
func (d *disk) busy() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writes.busy(d.clock.now())
}

// IsMonotonic implements raft.MonotonicLogStore.
func (d *disk) IsMonotonic() bool { return isMonotonic(d.LogStore) }

// StoreLog implements raft.LogStore.
func (d *disk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (d *disk) StoreLogs(l []*raft.Log) error {
	begin := time.Now()
	err := d.timed(func() error { return d.LogStore.StoreLogs(l) })
	d.writeSeconds.Observe(time.Since(begin).Seconds())
	return err
}

// Set implements raft.StableStore.
func (d *disk) Set(key, val []byte) error {
	return d.timed(func() error { return d.stable.Set(key, val) })
}

// SetUint64 implements raft.StableStore.
func (d *disk) SetUint64(key []byte, val uint64) error {
	return d.timed(func() error { return d.stable.SetUint64(key, val) })
}

// Get implements raft.StableStore.
func (d *disk) Get(key []byte) ([]byte, error) { return d.stable.Get(key) }

// GetUint64 implements raft.StableStore.
func (d *disk) GetUint64(key []byte) (uint64, error) { return d.stable.GetUint64(key) }

// otherVoters reports whether the cluster has any other voter.
func (l *Log) otherVoters() bool {
	return slices.ContainsFunc(l.others(), func(m raft.Server) bool { return m.Suffrage == raft.Voter })
}

// DiskHung describes the current write if it has exceeded Config.DiskTimeout, and returns "" otherwise.
func (l *Log) DiskHung() string {
	if busy := l.disk.busy(); l.cfg.DiskTimeout > 0 && busy > l.cfg.DiskTimeout {
		return fmt.Sprintf("a write to %s has taken %.1f s, more than the --disk-timeout of %v",
			l.cfg.Dir, busy.Seconds(), l.cfg.DiskTimeout)
	}
	return ""
}

// DiskSlow describes the disk's latency if its recent writes have been slow, and returns "" otherwise.
func (l *Log) DiskSlow() string {
	if writes := l.disk.latency(); writes.slow {
		return fmt.Sprintf("a write to %s takes %.1f s", l.cfg.Dir, writes.latest.Seconds())
	}
	return ""
}

// HasSlowWrites reports whether any recent write was slow. Only further writes can change that.
func (l *Log) HasSlowWrites() bool { return l.disk.latency().score > 0 }

// watchDisk logs when the disk hangs. If this node is the leader and another voter could take over, it also
// fails the node. A follower just waits, because it is not holding anything up.
func (l *Log) watchDisk() {
	tick := time.NewTicker(diskPoll)
	defer tick.Stop()

	reported := false
	for {
		select {
		case <-l.closed:
			return
		case <-tick.C:
			l.disk.clock.tick()
		}

		problem := l.DiskHung()
		if problem != "" && l.IsLeader() && l.otherVoters() {
			l.Fail(fmt.Errorf("%w: %s, while this node is the leader", ErrDiskHung, problem))
			return
		}

		switch {
		case problem != "" && !reported:
			l.cfg.Logger.Warn("the disk is unresponsive; this node cannot apply log entries until it recovers",
				"dataDir", l.cfg.Dir, "diskTimeoutSeconds", l.cfg.DiskTimeout.Seconds())
		case problem == "" && reported:
			l.cfg.Logger.Info("the disk has recovered", "dataDir", l.cfg.Dir)
		}
		reported = problem != ""
	}
}
