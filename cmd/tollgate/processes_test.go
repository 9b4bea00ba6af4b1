package main

import (
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestProcesses subjects three real nodes to restarts, kills and pauses. The subtests run in order on one
// cluster.
func TestProcesses(t *testing.T) {
	t.Parallel()
	c := run3(t)
	part := func(name string, f func(t *testing.T)) {
		ok := t.Run(name, func(t *testing.T) {
			c.t = t
			for _, p := range c.all {
				p.t = t
			}
			f(t)
		})
		c.t = t
		if !ok {
			t.FailNow() // later subtests depend on this one
		}
	}
	part("data directory in use", func(t *testing.T) { testDirectoryInUse(t, c) })
	part("all killed", func(t *testing.T) { testAllKilled(t, c) })
	part("all stopped", func(t *testing.T) { testAllStopped(t, c) })
	part("leader killed", func(t *testing.T) { testLeaderKilled(t, c) })
	part("leader stopped", func(t *testing.T) { testLeaderStopped(t, c) })
	part("follower suspended", func(t *testing.T) { testFollowerSuspended(t, c) })
}

// testDirectoryInUse checks that a second process on the same data directory exits with status 1 and an
// explanation, without disturbing the first.
func testDirectoryInUse(t *testing.T, c *processes) {
	p := c.all[1]
	args := append([]string{}, p.args...)
	for i, a := range args {
		if a == p.listen || a == p.admin || a == p.peers {
			args[i] = "127.0.0.1:0"
		}
	}
	var stderr bytes.Buffer
	second := exec.Command(p.binary, args...)
	second.Stderr = &stderr
	err := second.Run()
	var exit *exec.ExitError
	dir := filepath.Join(filepath.Dir(p.log), p.id)
	if !errors.As(err, &exit) || exit.ExitCode() != cli.Failed || !strings.Contains(stderr.String(), "--data-dir "+dir+": ") || !strings.Contains(stderr.String(), "is in use by another process") {
		t.Errorf("the second process: %v\n%s", err, stderr.String())
	}
	poll.Until(t, "the first is still ready", p.ready) // it may briefly lose the leader
}

// testAllKilled checks that the cluster, its APIs and its exact counts survive kill -9 of all nodes.
func testAllKilled(t *testing.T, c *processes) {
	const limit, before = 60, 25
	c.deploy("killed", limit)
	c.spend("killed", before)
	id := c.status(c.all[0]).ClusterID
	domains := c.domains(c.all[2])
	for _, p := range c.all {
		p.signal(syscall.SIGKILL)
	}
	for _, p := range c.all {
		p.wait()
	}
	for _, p := range c.all {
		p.start()
	}
	c.settle(c.all...)
	for _, p := range c.all {
		if got := c.status(p).ClusterID; got != id || id == "" {
			t.Errorf("%s belongs to the cluster %q, was %q", p.id, got, id)
		}
		if got := c.used(p, "killed"); got != before {
			t.Errorf("%s reads %d used, want %d", p.id, got, before)
		}
		if got := c.domains(p); got != domains {
			t.Errorf("%s lists %s, want %s", p.id, got, domains)
		}
	}
	if got := c.drain("killed"); got != limit-before {
		t.Errorf("%d of %d were admitted before, %d after: want %d", before, limit, got, limit-before)
	}
	if got := c.used(c.all[0], "killed"); got != limit {
		t.Errorf("%d of %d are used", got, limit)
	}
}

// testAllStopped checks that SIGTERM exits every node with status 0 and preserves exact counts.
func testAllStopped(t *testing.T, c *processes) {
	const limit, before = 60, 31
	c.deploy("stopped", limit)
	c.spend("stopped", before)
	for _, p := range c.all {
		p.signal(syscall.SIGTERM)
	}
	for _, p := range c.all {
		if got := p.wait(); got != cli.Done {
			t.Errorf("%s ends with %d after SIGTERM", p.id, got)
		}
	}
	for _, p := range c.all {
		p.start()
	}
	c.settle(c.all...)
	if got := c.drain("stopped"); got != limit-before {
		t.Errorf("%d of %d were admitted before, %d after: want %d", before, limit, got, limit-before)
	}
}

// testLeaderKilled kills the leader under load. The quota must never be exceeded, nothing may be admitted after
// a 20004, and only the dead node's units may be lost.
func testLeaderKilled(t *testing.T, c *processes) {
	const limit, perNode = 3000, 8
	c.deploy("leader", limit)
	leader, others := c.leader(c.all...)
	got, wg := c.load("leader", perNode, c.all, nil)
	poll.Until(t, "a third of the quota is used", func() error { return poll.Above(got.admitted.Load(), limit/3) })
	if got.exhausted.Load() {
		t.Fatal("the quota was used up before the leader died")
	}
	leader.kill()
	wg.Wait()
	next, _ := c.leader(others...)
	if next == leader {
		t.Errorf("%s leads, and is dead", next.id)
	}
	n := got.admitted.Load()
	if n > limit || got.late.Load() > 0 {
		t.Errorf("%d of %d admitted, %d of them begun after a 20004", n, limit, got.late.Load())
	}
	// The dead node's in-flight and leased units count as used. Each of three nodes leases at most a sixth of
	// the pool at a time.
	if n < limit*2/3 {
		t.Errorf("%d of %d admitted: more is lost than one node of three can hold", n, limit)
	}
	if got.lost.Load() > perNode {
		t.Errorf("%d requests got no response; the dead node had %d clients", got.lost.Load(), perNode)
	}
	leader.start()
	c.settle(c.all...)
	for _, p := range c.all {
		poll.Until(t, "back to three, "+p.id+" returns 20004", func() error { // leadership may move again
			v := p.take(patient, "leader")
			if v == admitted {
				t.Errorf("back to three, %s admits a request", p.id)
			}
			return poll.Equal(v, rejected)
		})
		if used := c.used(p, "leader"); used != limit {
			t.Errorf("%s reads %d of %d used", p.id, used, limit)
		}
	}
}

// testLeaderStopped checks that SIGTERM to the leader exits with status 0 and doesn't affect requests at other
// nodes.
func testLeaderStopped(t *testing.T, c *processes) {
	c.deploy("rolling", 1_000_000)
	leader, others := c.leader(c.all...)
	quit := make(chan struct{})
	got, wg := c.load("rolling", 4, others, quit)
	poll.Until(t, "the load runs", func() error { return poll.Above(got.admitted.Load(), 100) })
	leader.signal(syscall.SIGTERM)
	if status := leader.wait(); status != cli.Done {
		t.Errorf("%s ends with %d after SIGTERM", leader.id, status)
	}
	c.leader(others...)
	then := got.admitted.Load()
	poll.Until(t, "the load goes on", func() error { return poll.Above(got.admitted.Load(), then+100) })
	leader.start()
	c.settle(c.all...)
	close(quit)
	wg.Wait()
	if got.undecided.Load() > 0 || got.lost.Load() > 0 || got.rejected.Load() > 0 {
		t.Errorf("%d requests admitted, %d undecided, %d rejected, %d without a response; the shutdown must not affect clients",
			got.admitted.Load(), got.undecided.Load(), got.rejected.Load(), got.lost.Load())
	}
}

// testFollowerSuspended pauses a follower for longer than an election timeout. The others must not be
// disturbed, and the follower must not admit from an exhausted quota when it resumes. A busy machine can also
// cause an election, but not every time.
func testFollowerSuspended(t *testing.T, c *processes) {
	for i := range 5 {
		if before, after := suspendFollower(t, c, fmt.Sprint("suspended", i)); before == after {
			return
		} else {
			t.Logf("%s; before, %s", after, before)
		}
	}
	t.Error("each time, there was an election")
}

// suspendFollower returns the leader before and after the pause.
func suspendFollower(t *testing.T, c *processes, key string) (before, after string) {
	const limit = 60
	c.deploy(key, limit)
	leader, others := c.leader(c.all...)
	suspended, awake := others[0], []*process{leader, others[1]}
	c.spend(key, 9) // it has served some requests
	leads := func() string {
		now := c.status(leader)
		return fmt.Sprintf("%s leads in term %d", now.Leader, now.Term)
	}
	before = leads()
	suspended.signal(syscall.SIGSTOP)
	begin := time.Now()
	poll.Until(t, "the leader misses it", func() error {
		for _, m := range c.status(leader).Members {
			if m.ID == suspended.id {
				return poll.That(!m.Reachable)
			}
		}
		return errors.New("the node is not a member")
	})
	n := 9
	for _, p := range awake {
		for more := true; more; {
			switch p.take(patient, key) {
			case admitted:
				n++
			case rejected:
				more = false
			default:
				t.Fatalf("with one of three suspended, %s does not decide", p.id)
			}
		}
	}
	if n != limit {
		t.Errorf("%d of %d admitted", n, limit)
	}
	poll.Until(t, "it was suspended for three elections", func() error {
		for _, p := range awake {
			if p.take(patient, key) != rejected {
				t.Fatalf("%s does not reject requests", p.id)
			}
		}
		return poll.Above(time.Since(begin), 1500*time.Millisecond)
	})
	suspended.signal(syscall.SIGCONT)
	// It must reject from its very first response.
	for range 50 {
		if v := suspended.take(patient, key); v == admitted {
			t.Fatal("after resuming, it admits a request in an exhausted window")
		} else if v == lost {
			t.Error("after resuming, it does not respond")
		}
	}
	c.settle(c.all...)
	poll.Until(t, "it rejects requests like the others", func() error {
		return poll.Equal(suspended.take(patient, key), rejected)
	})
	if got := c.used(suspended, key); got != limit {
		t.Errorf("it reads %d of %d used", got, limit)
	}
	return before, leads()
}
