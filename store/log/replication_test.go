package log

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// faultyLog is a log that can fail or delay writes.
type faultyLog struct {
	raft.LogStore
	reject atomic.Int64 // the number of writes to fail
	delay  atomic.Int64 // added to each write, in ns
	held   atomic.Pointer[chan struct{}]
}

var errFull = errors.New("no space left on device")

func (f *faultyLog) StoreLogs(l []*raft.Log) error {
	if held := f.held.Load(); held != nil {
		<-*held
	}
	time.Sleep(time.Duration(f.delay.Load()))
	if f.reject.Add(-1) >= 0 {
		return errFull
	}
	return f.LogStore.StoreLogs(l)
}

// startFaulty starts a replica with a faultyLog. Without a disk timeout, its disk may take any time.
func startFaulty(t *testing.T, id string, disk time.Duration) (*replica, *faultyLog) {
	t.Helper()
	f := &faultyLog{}
	return start(t, id, t.TempDir(), func(cfg *Config) {
		cfg.DiskTimeout = disk
		cfg.wrapLog = func(l raft.LogStore) raft.LogStore {
			f.LogStore = l
			return f
		}
	}), f
}

// startThree starts three replicas as one group, which n1 has created.
func startThree(t *testing.T, disk time.Duration) (group [3]*replica, logs [3]*faultyLog) {
	t.Helper()
	for i, id := range []string{"n1", "n2", "n3"} {
		group[i], logs[i] = startFaulty(t, id, disk)
	}
	joinThree(t, group)
	return group, logs
}

// joinThree adds the second and the third replica to the group of the first.
func joinThree(t *testing.T, group [3]*replica) {
	t.Helper()
	if err := group[0].Bootstrap(); err != nil {
		t.Fatal(err)
	}
	lead(t, group[0])
	for _, r := range group[1:] {
		poll.Until(t, r.cfg.ID+" is a member", func() error {
			return leaderOf(t, group[:]).Add(Server{ID: r.cfg.ID, Address: r.cfg.Address, Voter: true}, 0)
		})
	}
}

// leaderOf waits until one of the replicas leads.
func leaderOf(t *testing.T, group []*replica) (leader *replica) {
	t.Helper()
	poll.Until(t, "a leader", func() error {
		for _, s := range group {
			if s.IsLeader() {
				leader = s
			}
		}
		return poll.That(leader != nil, leader)
	})
	return leader
}

// TestRejectedEntry checks that when a follower rejects entries under load, for example because its disk is
// full, they are resent and the load continues. With raft's pipelining, the follower would get no further
// entries, and two such followers would block all commits.
func TestRejectedEntry(t *testing.T) {
	t.Parallel()
	group, logs := startThree(t, 0)
	stop := make(chan struct{})
	var load sync.WaitGroup
	var committed atomic.Int64
	for range 64 {
		load.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				tried := false
				for _, s := range group {
					if s.IsLeader() {
						tried = true
						if _, err := s.add(t.Context(), 1); err == nil {
							committed.Add(1)
						}
					}
				}
				if !tried {
					time.Sleep(time.Millisecond) // yield the CPU to the election
				}
			}
		})
	}
	for range 300 {
		for i, s := range group {
			if !s.IsLeader() {
				logs[i].reject.Store(1)
			}
		}
		before := committed.Load()
		poll.Until(t, "the load goes on", func() error { return poll.Above(committed.Load(), before+5) })
	}
	close(stop)
	load.Wait()
	for i := range logs {
		logs[i].reject.Store(0)
	}
	poll.Until(t, "every node has the whole log", func() error {
		for _, s := range group[1:] {
			if err := poll.Equal(s.toy.state(), group[0].toy.state()); err != nil {
				return err
			}
		}
		return nil
	})
}

// TestStalls checks that a member is reported, once, only if it responds but stores no entries while the log
// grows.
func TestStalls(t *testing.T) {
	t.Parallel()
	members := []raft.Server{{ID: "n2"}}
	for _, c := range []struct {
		name string
		// matched and last return the member's index and the log's last index at second s. A silent member does
		// not respond.
		matched, last func(s uint64) uint64
		silent        bool
		found         bool
	}{
		{"it follows", func(s uint64) uint64 { return 10 * s }, func(s uint64) uint64 { return 10*s + 5 }, false, false},
		{"it stands still", func(uint64) uint64 { return 7 }, func(s uint64) uint64 { return 10 + s }, false, true},
		{"it has all", func(uint64) uint64 { return 7 }, func(uint64) uint64 { return 7 }, false, false},
		{"nothing is written", func(uint64) uint64 { return 7 }, func(uint64) uint64 { return 9 }, false, false},
		{"it is down", func(uint64) uint64 { return 7 }, func(s uint64) uint64 { return 10 + s }, true, false},
		{"it moves now and then", func(s uint64) uint64 { return s / 2 }, func(s uint64) uint64 { return 10 + s }, false, false},
	} {
		var seen stalls
		var found int
		begin := time.Now()
		for s := range uint64(20) {
			now := begin.Add(time.Duration(s) * time.Second)
			newly, standing := seen.update(now, 3, c.last(s), members, func(raft.ServerID, uint64) peerProgress {
				p := peerProgress{term: 3, matched: c.matched(s), responded: now}
				if c.silent {
					p.responded = begin.Add(-time.Hour)
				}
				return p
			})
			found += len(newly)
			if c.found && s > 10 && standing != 1 {
				t.Errorf("%s: %d are stalled", c.name, standing)
			}
		}
		if want := map[bool]int{true: 1}[c.found]; found != want {
			t.Errorf("%s: found %d times, want %d", c.name, found, want)
		}
	}
}

// TestReset checks that reset closes only the connections to one node.
func TestReset(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	n := newRaftNetwork(Config{ID: "n1", Network: tcp{ln}}, nil)
	dial := func(id string) net.Conn {
		c, err := n.Dial(raft.ServerAddress(withID(id, ln.Addr().String())), timeout)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	reset, other := dial("n2"), dial("n3")
	n.reset("n2")
	if _, err := reset.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after the reset: %v", err)
	}
	if _, err := other.Write([]byte("x")); err != nil {
		t.Errorf("the other node's: %v", err)
	}
	if _, err := n.Dial("127.0.0.1:1", timeout); !errors.Is(err, errNoServer) {
		t.Errorf("an address without an ID: %v", err)
	}
}

// TestHungDisk checks that a hung disk makes a leader fail, but not a follower, because nothing waits for a
// follower.
func TestHungDisk(t *testing.T) {
	t.Parallel()
	group, logs := startThree(t, 3*time.Second) // longer than a real disk takes on a busy machine
	leader := leaderOf(t, group[:])
	for i, s := range group {
		if s == leader {
			held := make(chan struct{})
			logs[i].held.Store(&held)
			defer close(held)
			defer logs[i].held.Store(nil)
		}
	}
	go func() { _, _ = leader.add(t.Context(), 1) }()
	select {
	case err := <-leader.Failed():
		if !errors.Is(err, ErrDiskHung) {
			t.Error(err)
		}
	case <-time.After(timeout):
		t.Error("the leader remains the leader")
	}
	for _, s := range group {
		if s != leader && len(s.Failed()) > 0 {
			t.Errorf("%s was given up", s.cfg.ID)
		}
	}
}

// TestTransferToMemberThatIsDown checks that transferring leadership to a dead member fails, and that the
// leader keeps accepting entries however often it is tried. On its own, raft would wait for that member's
// sender and accept no entries during the transfer.
func TestTransferToMemberThatIsDown(t *testing.T) {
	t.Parallel()
	group, _ := startThree(t, 0)
	leader := leaderOf(t, group[:])
	var down *replica
	for _, r := range group {
		if r != leader {
			down = r
		}
	}
	if err := down.Close(); err != nil {
		t.Fatal(err)
	}
	to := Server{ID: down.cfg.ID, Address: down.cfg.Address, Voter: true}
	for range 4 {
		term, rejected := uint64(0), 0
		poll.Until(t, "an entry is taken", func() error {
			leader = leaderOf(t, group[:])
			if _, err := leader.add(t.Context(), 1); err == nil {
				return nil
			}
			if now := leader.Term(); now != term {
				term, rejected = now, 0
			}
			rejected++
			if rejected > 1000 { // a transfer ends within 300 ms
				t.Fatalf("%s leads in term %d, and takes no entries", leader.cfg.ID, term)
			}
			return fmt.Errorf("%d entries were rejected in term %d", rejected, term)
		})
		if err := leader.Transfer(&to); err == nil && leader.IsLeader() {
			t.Error("leadership went to a member that is down")
		}
	}
}

// deadlines is a connection that remembers its last deadline.
type deadlines struct {
	net.Conn
	latest time.Time
}

func (d *deadlines) SetDeadline(t time.Time) error {
	d.latest = t
	return nil
}

func (*deadlines) Write(b []byte) (int, error) { return len(b), nil }

// TestLargeRequestsHaveTime checks that a larger request gets a longer deadline, which does not carry over to
// the next request.
func TestLargeRequestsHaveTime(t *testing.T) {
	t.Parallel()
	var c deadlines
	d := &dialedConn{Conn: &c}
	exchange := func(timeout time.Duration, sizes ...int) time.Duration {
		t.Helper()
		began := time.Now()
		if err := d.SetDeadline(began.Add(timeout)); err != nil {
			t.Fatal(err)
		}
		for _, n := range sizes {
			if _, err := d.Write(make([]byte, n)); err != nil {
				t.Fatal(err)
			}
		}
		return c.latest.Sub(began)
	}
	const large = 20 * raft.DefaultTimeoutScale
	if got := exchange(transportTimeout, large/2, large/2); got < 20*transportTimeout {
		t.Errorf("%d bytes have %v", large, got)
	}
	if got := exchange(transportTimeout, 1000); got != transportTimeout {
		t.Errorf("1000 bytes have %v", got)
	}
	if got := exchange(time.Hour, large); got != time.Hour {
		t.Errorf("a snapshot of an hour has %v", got)
	}
	if err := d.SetDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Write(make([]byte, large)); err != nil || !c.latest.IsZero() {
		t.Errorf("what has no deadline was given one: %v, %v", c.latest, err)
	}
}
