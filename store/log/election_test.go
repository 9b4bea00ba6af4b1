package log

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tollgate/tollgate/store/log/clocks"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// namedNetwork is a Network in which each connection starts with a line containing the dialer's ID.
type namedNetwork struct {
	tcp
	id string
}

func (n namedNetwork) Dial(id, addr string, timeout time.Duration) (net.Conn, error) {
	c, err := n.tcp.Dial(id, addr, timeout)
	if err == nil {
		_, err = fmt.Fprintln(c, n.id)
	}
	return c, err
}

func (n namedNetwork) Accept() (net.Conn, error) {
	c, err := n.tcp.Accept()
	if err != nil {
		return nil, err
	}
	r := bufio.NewReader(c)
	id, err := r.ReadString('\n')
	return &namedPeer{c, r, strings.TrimSpace(id)}, err
}

// namedPeer is a Peer.
type namedPeer struct {
	net.Conn
	r  *bufio.Reader
	id string
}

func (g *namedPeer) Read(b []byte) (int, error) { return g.r.Read(b) }
func (g *namedPeer) Peer() string               { return g.id }

// ends implements Others by reporting where each log ends.
type ends struct{ of atomic.Pointer[[3]*replica] }

func (*ends) Clocks(_ []Server, now time.Time) clocks.Survey {
	return clocks.Survey{Voters: 1, Clocks: []int64{now.UnixMilli()}}
}

func (e *ends) End(_ context.Context, id, _ string) (end End, ok bool) {
	if group := e.of.Load(); group != nil {
		for _, r := range group {
			if r.cfg.ID == id {
				end.Index, end.Term = r.Last()
				return end, true
			}
		}
	}
	return End{}, false
}

// TestLeaderGone checks that if a leader's connections close and it stays silent, the others elect a new one
// before their timeouts.
func TestLeaderGone(t *testing.T) {
	t.Parallel()
	var group [3]*replica
	var ends ends
	for i := range group {
		id := fmt.Sprint("n", i+1)
		group[i] = start(t, id, t.TempDir(), func(c *Config) {
			c.Network, c.ElectionTimeout, c.Others = namedNetwork{c.Network.(tcp), id}, 3*time.Second, &ends
		})
	}
	joinThree(t, group)
	ends.of.Store(&group)
	leader := leaderOf(t, group[:])
	var others []*replica
	for _, r := range group {
		if r != leader {
			others = append(others, r)
		}
	}
	for _, r := range others {
		poll.Until(t, "all know the leader", func() error { id, _ := r.Leader(); return poll.Equal(id, leader.cfg.ID) })
	}
	// No election starts if a connection closes while the leader is up.
	for _, r := range others {
		at := time.Now()
		poll.Until(t, "the leader is heard of", func() error { return poll.That(r.raft.LastContact().After(at)) })
		r.electEarly(endedConn{leader.cfg.ID, at.Add(-time.Hour)})
		r.electEarly(endedConn{"n9", at.Add(-time.Hour)})
		if n := testutil.ToFloat64(r.earlyElections); n != 0 {
			t.Errorf("%s began %v elections under a leader that is there", r.cfg.ID, n)
		}
	}
	if err := leader.Close(); err != nil {
		t.Fatal(err)
	}
	next := leaderOf(t, others)
	if n := testutil.ToFloat64(next.earlyElections); n == 0 {
		t.Errorf("%s leads after a timeout only", next.cfg.ID)
	}
	for _, r := range others {
		for _, m := range group {
			if members := r.Servers(); members.Find(m.cfg.ID) == nil {
				t.Errorf("%s knows the members %v, and not %s", r.cfg.ID, members.List, m.cfg.ID)
			}
		}
	}
}

// TestElectionTurns checks that the member with the longest log goes last, with ties going to the greater ID.
func TestElectionTurns(t *testing.T) {
	t.Parallel()
	voters := []raft.Server{{ID: "n3"}, {ID: "n1"}, {ID: "n2"}}
	for _, c := range []struct {
		ends []End
		want map[string]int
	}{
		{[]End{{2, 9}, {2, 9}, {2, 9}}, map[string]int{"n1": 0, "n2": 1, "n3": 2, "n9": -1}},
		{[]End{{2, 8}, {2, 9}, {2, 9}}, map[string]int{"n3": 0, "n1": 1, "n2": 2}},
		{[]End{{2, 9}, {3, 1}, {}}, map[string]int{"n2": 0, "n3": 1, "n1": 2}},
	} {
		for self, want := range c.want {
			if got := turnAmong(voters, c.ends, self); got != want {
				t.Errorf("%v: %s has turn %d, want %d", c.ends, self, got, want)
			}
		}
	}
}

// TestAloneLeadsAtOnce checks that a group's only member skips the election timeout, both initially and after a
// restart.
func TestAloneLeadsAtOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	long := func(c *Config) { c.ElectionTimeout = time.Hour }
	r := start(t, "n1", dir, long)
	if err := r.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	lead(t, r)
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	lead(t, start(t, "n1", dir, long))
}

// TestHeartbeatOfLaterTerm checks that raft only receives heartbeats that change neither a node's term nor its
// role. Otherwise a suspended leader could write an entry with the next leader's term.
func TestHeartbeatOfLaterTerm(t *testing.T) {
	const term = 3
	for role, follower := range map[string]bool{"a follower": true, "a former leader": false} {
		r := &replication{follows: func(t uint64) bool { return follower && t == term }}
		for _, at := range []uint64{term - 1, term, term + 1} {
			handled := false
			response := make(chan raft.RPCResponse, 1)
			r.guarded(func(rpc raft.RPC) {
				handled = true
				rpc.Respond(nil, nil)
			})(raft.RPC{Command: &raft.AppendEntriesRequest{Term: at}, RespChan: response})
			if want := follower && at == term; handled != want || ((<-response).Error == nil) != want {
				t.Errorf("%s in term %d handles a heartbeat of term %d: %v, want %v", role, term, at, handled, want)
			}
		}
	}
}
