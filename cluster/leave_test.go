package cluster_test

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestLeave checks which members cannot leave and why, and that a rejected attempt changes nothing.
func TestLeave(t *testing.T) {
	// Not parallel, because a member that takes 500 ms to respond counts as unreachable.
	ctx := timeout(t)
	c := nodetest.Start(t, 3)
	leader := c.Leader()
	var followers []*nodetest.Node
	for _, n := range c.Nodes {
		if n != leader {
			followers = append(followers, n)
		}
	}
	c.Raised()
	before := pictureOf(leader)
	for _, via := range c.Nodes {
		err := under(t, c, leader, func() error { return via.Cluster().Leave(ctx, "n99") })
		if !errors.Is(err, cluster.ErrNoMember) {
			t.Errorf("an unknown member, via %s: %v", via.ID, err)
		}
		for _, n := range c.Nodes {
			if err != nil && !strings.Contains(err.Error(), n.ID) {
				t.Errorf("%q does not name the member %s", err, n.ID)
			}
		}
	}

	// With one of three down, neither of the others may leave, since only one of two voters would be alive. The
	// leader stays in place.
	down := followers[1]
	down.Kill()
	for _, id := range []string{followers[0].ID, leader.ID} {
		for _, via := range []*nodetest.Node{leader, followers[0]} {
			err := under(t, c, leader, func() error { return via.Cluster().Leave(ctx, id) })
			refusal(t, "breaking the majority", err, true, "without "+id, "only 1 of the 2 remaining voters are reachable", "not a quorum")
		}
	}
	if after := pictureOf(leader); !reflect.DeepEqual(after, before) {
		t.Errorf("rejected leaves changed the cluster:\nbefore %+v\nafter  %+v", before, after)
	}
	// The member that is down may leave.
	if err := leave(ctx, followers[0], down.ID); err != nil {
		t.Fatalf("the member that is down leaves: %v", err)
	}
	if _, known := leader.Store().Members()[down.ID]; known || leader.Store().Servers().Find(down.ID) != nil {
		t.Error("it is still known")
	}
	if err := under(t, c, leader, func() error { return leader.Cluster().Leave(ctx, down.ID) }); !errors.Is(err, cluster.ErrNoMember) {
		t.Errorf("it leaves again: %v", err)
	}
	// A leader can remove itself, but the last voter cannot.
	if err := leave(ctx, leader, leader.ID); err != nil {
		t.Fatalf("the leader leaves by itself: %v", err)
	}
	poll.Until(t, "the leader that left is not ready", func() error { return poll.That(!leader.Ready()) })
	last := followers[0]
	poll.Until(t, "the last one leads", func() error { return poll.That(last.Store().IsLeader()) })
	before = pictureOf(last)
	refusal(t, "the last voter", last.Cluster().Leave(ctx, last.ID), true, last.ID+" is the last voter and cannot leave", "stop the node instead")
	if after := pictureOf(last); !reflect.DeepEqual(after, before) {
		t.Errorf("the rejected leave changed the cluster:\nbefore %+v\nafter  %+v", before, after)
	}
	last.WaitReady()
}

// TestRemovedNode checks that a removed member decides nothing and does not disrupt the cluster, whether or not
// it saw its removal, and even after a restart.
func TestRemovedNode(t *testing.T) {
	t.Parallel()
	ctx := timeout(t)
	var cfg *nodetest.Config
	c := nodetest.Start(t, 3, config(&cfg), func(cfg *nodetest.Config) { cfg.QuotaWait = 200 * time.Millisecond })
	c.Deploy(document(1000))
	removed := c.Nodes[2]
	var rest []*nodetest.Node
	rest = append(rest, c.Nodes[:2]...)
	poll.Until(t, "another leads", func() error {
		return poll.That(c.Leader() != removed || removed.Cluster().Transfer(ctx, rest[0].ID) == nil && c.Leader() != removed)
	})
	// The member is removed while it is down. The leader that removed it restarts, and so stops sending it
	// the change. Nothing tells the member that it was removed.
	removed.Kill()
	poll.Until(t, "the others let it go", func() error { return leave(ctx, rest[0], removed.ID) })
	remover := c.Leader()
	remover.Stop()
	remover.Start()
	remover.WaitReady()
	c.Leader()
	cfg.Join = nil // otherwise it would rejoin
	removed.Start()
	check := func(when string) {
		t.Helper()
		poll.Until(t, when+", it is not ready", func() error { return poll.That(!removed.Ready()) })
		poll.Until(t, when+", it knows why", func() error {
			_, gone := removed.Cluster().Membership()
			return poll.That(gone)
		})
		for range 3 {
			if v, err := removed.Cluster().Take(&quota.Request{Owner: "d"}); err == nil {
				t.Errorf("%s, it decides: %+v", when, v)
			}
		}
	}
	check("removed")
	removed.Stop()
	removed.Start()
	check("restarted")
	for _, n := range rest {
		poll.Until(t, n.ID+" decides", func() error {
			v, err := n.Cluster().Take(&quota.Request{Owner: "d"})
			return poll.That(err == nil && v.Admitted, err, v)
		})
	}
	if was, now := removed.Store().Term(), rest[0].Store().Term(); was > now {
		t.Errorf("the removed node made elections: its term is %d, the cluster's %d", was, now)
	}
	// When asked to rejoin, it catches up on the state that it missed.
	if err := join(ctx, rest[1], removed.Self()); err != nil {
		t.Fatal(err)
	}
	removed.WaitReady()
	poll.Until(t, "back, it decides", func() error {
		v, err := removed.Cluster().Take(&quota.Request{Owner: "d"})
		return poll.That(err == nil && v.Admitted, err, v)
	})
	c.Digest()
}

// TestTransfer checks that leadership either moves to the requested node or stays where it is.
func TestTransfer(t *testing.T) {
	t.Parallel()
	ctx := timeout(t)
	c := nodetest.Start(t, 3)
	leader := c.Leader()
	var followers []*nodetest.Node
	for _, n := range c.Nodes {
		if n != leader {
			followers = append(followers, n)
		}
	}
	for _, via := range c.Nodes {
		// under retries if leadership has moved, which occasionally happens on a busy machine.
		err := under(t, c, leader, func() error { return via.Cluster().Transfer(ctx, "n99") })
		if !errors.Is(err, cluster.ErrNoMember) || !strings.Contains(err.Error(), "n1") {
			t.Errorf("to an unknown node, via %s: %v", via.ID, err)
		}
		if err := under(t, c, leader, func() error { return via.Cluster().Transfer(ctx, leader.ID) }); err != nil {
			t.Errorf("to the leader itself, via %s: %v", via.ID, err)
		}
	}
	for i, to := range []*nodetest.Node{followers[0], followers[1], leader} {
		via := c.Nodes[i]
		poll.Until(t, to.ID+" leads", func() error {
			if err := via.Cluster().Transfer(ctx, to.ID); err != nil {
				t.Logf("to %s via %s: %v", to.ID, via.ID, err)
				return err
			}
			return poll.Equal(c.Leader().ID, to.ID)
		})
	}
	poll.Until(t, "another leads", func() error {
		if c.Leader() != leader {
			return nil
		}
		if err := followers[0].Cluster().Transfer(ctx, ""); err != nil {
			t.Logf("to anybody: %v", err)
		}
		return poll.That(c.Leader() != leader)
	})
	// Leadership cannot move to a member that is down. The leader keeps leading.
	leader = c.Leader()
	var down *nodetest.Node
	for _, n := range c.Nodes {
		if n != leader {
			down = n
		}
	}
	down.Kill()
	err := under(t, c, leader, func() error { return leader.Cluster().Transfer(ctx, down.ID) })
	refusal(t, "to a member that is down", err, true, down.ID)
	poll.Until(t, "the cluster goes on", func() error {
		_, err := c.Leader().Store().Apply(ctx, store.Command{Kind: store.KindBatches})
		return err
	})
	alone := nodetest.Start(t, 1)
	refusal(t, "from the only member", alone.Nodes[0].Cluster().Transfer(ctx, ""), true, "the only member")
}

// TestAddressChangesHands checks that no data is exchanged with another cluster's node that has taken over a
// member's address and name.
func TestAddressChangesHands(t *testing.T) {
	t.Parallel()
	ctx := timeout(t)
	c := nodetest.Start(t, 3)
	c.Deploy(document(100))
	gone := c.Nodes[2]
	addr := gone.Self().ClusterAddress
	gone.Stop()
	other := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.ID = gone.ID })
	stranger := other.Nodes[0]
	stranger.Stop()
	stranger.Config().Cluster = addr
	stranger.Start()
	poll.Until(t, "its own cluster has it there", func() error {
		s := stranger.Store().Servers()
		return poll.That(s.Find(gone.ID).Address == addr && s.Index > 0 && stranger.Store().Members()[gone.ID].ID == gone.ID, s)
	})
	id, term := stranger.Store().ClusterID(), stranger.Store().Term()
	mine := func() picture { // ignores the progress of its own log
		p := pictureOf(stranger)
		return picture{servers: store.Servers{List: p.servers.List}, members: p.members}
	}
	before := mine()
	// Keep the leader sending entries to the member.
	for end := time.Now().Add(time.Second); time.Now().Before(end); {
		if _, err := c.Leader().Store().Apply(ctx, store.Command{Kind: store.KindBatches}); err != nil && !moved(err) {
			t.Fatal(err)
		}
	}
	leader := c.Leader()
	for _, m := range leader.Cluster().Status(ctx).Members {
		if m.ID == gone.ID && m.Reachable {
			t.Errorf("the foreign node is identified as %+v", m)
		}
	}
	if after := mine(); !reflect.DeepEqual(after, before) || stranger.Store().ClusterID() != id || stranger.Store().Term() != term {
		t.Errorf("something of ours got there:\nbefore %+v, term %d\nafter  %+v, term %d", before, term, after, stranger.Store().Term())
	}
	if got := len(stranger.Store().APIs()); got != 0 {
		t.Errorf("the foreign node has %d APIs", got)
	}
}

// TestMinorityCommitsNothing checks that two of five nodes cannot commit, even if two other members' addresses
// lead to one of them.
func TestMinorityCommitsNothing(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 5)
	leader := c.Leader()
	var others []*nodetest.Node
	for _, n := range c.Nodes {
		if n != leader {
			others = append(others, n)
		}
	}
	double := others[0]
	for _, n := range others[1:] {
		n.Isolate()
	}
	for _, n := range others[2:] {
		c.Misdirect(n, double)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		for _, n := range []*nodetest.Node{leader, double} {
			if _, err := n.Store().Apply(ctx, store.Command{Kind: store.KindBatches}); err == nil {
				t.Fatalf("%s has committed something with two of five", n.ID)
			}
		}
	}
}
