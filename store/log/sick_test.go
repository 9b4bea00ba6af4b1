package log

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tollgate/tollgate/store/log/clocks"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestSlowLeaderYields checks that a leader with a slow disk finds no successor until a majority is fast, and then
// gives way.
func TestSlowLeaderYields(t *testing.T) {
	t.Parallel()
	group, logs := startThree(t, 0)
	for _, f := range logs {
		f.delay.Store(int64(700 * time.Millisecond))
	}

	var leader *replica
	writeUntil := func(what string, holds func() bool) {
		poll.Until(t, what, func() error {
			leader = leaderOf(t, group[:])
			_, err := leader.add(t.Context(), 1)
			return poll.That(err == nil && holds(), err)
		})
	}

	writeUntil("the leader's disk counts as slow", func() bool { return leader.DiskSlow() != "" })
	if next := leader.fastSuccessor(slowWrite); next != nil {
		t.Errorf("%s would take over, although all disks are slow", next.ID)
	}

	sick := slices.Index(group[:], leader)
	first, second := (sick+1)%3, (sick+2)%3
	logs[first].delay.Store(0)
	writeUntil("one follower has recovered", func() bool {
		return leader.replication.progress(raft.ServerID(group[first].cfg.ID), leader.Term()).writes.score == 0
	})
	if next := leader.fastSuccessor(slowWrite); next != nil {
		t.Errorf("%s would take over, although a majority is slow", next.ID)
	}

	logs[second].delay.Store(0)
	writeUntil("another node leads", func() bool { return leader != group[sick] })
}

// slowInstaller is a toy that takes longer than stallTime to restore a snapshot.
type slowInstaller struct {
	toy
	restores atomic.Int64
}

func (m *slowInstaller) Restore(r io.Reader) (uint64, error) {
	m.restores.Add(1)
	time.Sleep(stallTime + 3*stallPoll)
	return m.toy.Restore(r)
}

// TestSlowSnapshotIsInstalledOnce checks that neither the stall watchdog nor raft's deadline interrupts a snapshot.
func TestSlowSnapshotIsInstalledOnce(t *testing.T) {
	t.Parallel()
	leader := start(t, "n1", t.TempDir(), func(cfg *Config) {
		cfg.bounds = defaultBounds
		cfg.bounds.trailing = 1
	})
	if err := leader.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	lead(t, leader)

	grow := func() {
		if _, err := leader.add(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
	}
	for range 10 {
		grow()
	}
	if err := leader.Snapshot(); err != nil {
		t.Fatal(err)
	}
	snapshot := leader.Applied()

	machine := &slowInstaller{}
	follower := openLog(t, "n2", t.TempDir(), nil)
	if err := follower.Start(machine); err != nil {
		t.Fatal(err)
	}
	if err := leader.Add(Server{ID: "n2", Address: follower.cfg.Address}, 0); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the follower is past the snapshot", func() error {
		grow()
		return poll.That(follower.Applied() > snapshot || machine.restores.Load() > 1)
	})
	if n := machine.restores.Load(); n != 1 {
		t.Errorf("the snapshot was installed %d times", n)
	}
}

// twoOfThreeClocks is an Others for which two of three voters respond. The fields are their clocks' errors in ms.
type twoOfThreeClocks struct{ first, second atomic.Int64 }

func (c *twoOfThreeClocks) Clocks(_ []Server, now time.Time) clocks.Survey {
	right := now.UnixMilli()
	return clocks.Survey{Voters: 3, Clocks: []int64{right + c.first.Load(), right + c.second.Load()}}
}

func (*twoOfThreeClocks) End(context.Context, string, string) (End, bool) { return End{}, false }

// TestTimeIsCorrectedInNewTerm checks where time starts while clocks are an hour behind, and that a leader adopts the
// right time once they are corrected, but never within a term.
func TestTimeIsCorrectedInNewTerm(t *testing.T) {
	t.Parallel()
	const minute, hour = 60_000, 3_600_000

	for name, c := range map[string]struct{ second, wantLate int64 }{
		"one slow clock":  {0, 10 * minute},
		"a slow majority": {-hour, hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			others := &twoOfThreeClocks{}
			others.first.Store(-hour)
			others.second.Store(c.second)

			r := start(t, "n1", t.TempDir(), func(cfg *Config) { cfg.Others = others })
			r.toy.time.Store(time.Now().UnixMilli() - 10*minute)
			if err := r.Bootstrap(); err != nil {
				t.Fatal(err)
			}
			lead(t, r)

			before, err := r.Stamp()
			if late := time.Now().UnixMilli() - before.Time; err != nil || late < c.wantLate-minute || late > c.wantLate+minute {
				t.Fatalf("cluster time is %d ms late, want %d: %v", late, c.wantLate, err)
			}

			others.first.Store(0)
			others.second.Store(0)
			var after Stamp
			poll.Until(t, "the time is right", func() (err error) {
				after, err = r.Stamp()
				return poll.That(time.Now().UnixMilli()-after.Time < minute, after, err)
			})
			if after.Term == before.Term {
				t.Error("time has jumped within a term")
			}
		})
	}
}
