package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/midnight"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// document returns an API "d" with a global quota.
func document(limit int) string {
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":"d","version":"1"},"basePath":"/d","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
			"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":3600}]}}}}`, limit)
}

func timeout(t *testing.T) context.Context {
	midnight.Avoid(t, "UTC") // otherwise nodetest.Start could use up the timeout
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Timeout)
	t.Cleanup(cancel)
	return ctx
}

// config exposes a node's configuration, so that the test can change it between starts.
func config(to **nodetest.Config) nodetest.Option {
	return func(cfg *nodetest.Config) { *to = cfg }
}

// stray starts a node outside the cluster. If bootstrap is set, it forms a separate cluster.
func stray(t *testing.T, id string, bootstrap bool) *nodetest.Node {
	nd := nodetest.Start(t, 0).Add(func(cfg *nodetest.Config) { cfg.ID, cfg.Bootstrap = id, bootstrap })
	nd.Start()
	if bootstrap {
		nd.WaitReady()
	}
	return nd
}

// refusal checks that err is a *cluster.Rejection of the given kind that mentions every string in what.
func refusal(t *testing.T, name string, err error, isConflict bool, what ...string) {
	t.Helper()
	var r *cluster.Rejection
	if !errors.As(err, &r) {
		t.Errorf("%s: %v, want a rejection", name, err)
		return
	}
	if r.Conflict != isConflict {
		t.Errorf("%s: conflict is %t: %v", name, r.Conflict, err)
	}
	for _, w := range what {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("%s: %q does not say %q", name, err, w)
		}
	}
}

// moved reports whether a change failed because leadership moved.
func moved(err error) bool {
	return errors.Is(err, store.ErrNoLeader) || errors.Is(err, store.ErrNotLeader) || errors.Is(err, store.ErrUnknownOutcome)
}

// join asks a node to add m, retrying while leadership moves. Joins are idempotent.
func join(ctx context.Context, via *nodetest.Node, m store.Member) error {
	for {
		if err := via.Cluster().Join(ctx, m); !moved(err) || ctx.Err() != nil {
			return err
		}
	}
}

// leave removes a member, retrying while leadership moves. An attempt with an unknown outcome may have
// succeeded.
func leave(ctx context.Context, via *nodetest.Node, id string) error {
	err := via.Cluster().Leave(ctx, id)
	for moved(err) && ctx.Err() == nil {
		if err = via.Cluster().Leave(ctx, id); errors.Is(err, cluster.ErrNoMember) {
			return nil
		}
	}
	return err
}

// under runs a request while the given node leads. It retries if leadership moves meanwhile, as it can on a
// busy machine.
func under(t *testing.T, c *nodetest.Cluster, leader *nodetest.Node, ask func() error) error {
	t.Helper()
	for range 20 {
		poll.Until(t, leader.ID+" leads", func() error {
			now := c.Leader()
			return poll.That(now == leader || now.Cluster().Transfer(t.Context(), leader.ID) == nil && c.Leader() == leader, now)
		})
		term := leader.Store().Term()
		if err := ask(); leader.Store().IsLeader() && leader.Store().Term() == term {
			return err
		}
	}
	t.Fatalf("%s did not lead for as long as a question takes", leader.ID)
	return nil
}

// picture is the state that a rejected change must leave untouched.
type picture struct {
	servers store.Servers
	members map[string]store.Member
	index   uint64
	digest  [32]byte
}

func pictureOf(n *nodetest.Node) picture {
	p := picture{servers: n.Store().Servers(), members: n.Store().Members()}
	p.index, p.digest = n.Store().Digest()
	return p
}

// TestRefusedJoins checks that a node that does not match its description cannot join through any member, and
// that the cluster stays unchanged.
func TestRefusedJoins(t *testing.T) {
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
	foreign := nodetest.Start(t, 2, func(cfg *nodetest.Config) { cfg.ID = "f" + cfg.ID }).Nodes[1]
	founder := stray(t, "n8", true)
	fresh := stray(t, "n9", false)
	twin := stray(t, followers[0].ID, false)
	tokened := nodetest.Start(t, 0).Add(func(cfg *nodetest.Config) { cfg.ID, cfg.ClusterKey = "n6", strings.Repeat("t", 32) })
	tokened.Start()
	web, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer web.Close()
	go func() { // sends an invalid handshake
		for {
			conn, err := web.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
			conn.Close()
		}
	}()

	dead := nodetest.FreeAddr(t)
	at := func(n *nodetest.Node, id, clusterAddress string) store.Member {
		m := n.Self()
		m.ID, m.ClusterAddress = id, clusterAddress
		return m
	}
	c.Raised()
	before := pictureOf(leader)
	for name, j := range map[string]struct {
		member   store.Member
		conflict bool
		says     []string
	}{
		"nobody there":                 {at(fresh, "n9", dead), false, []string{dead, "cannot be reached from the leader " + leader.ID, "connection refused"}},
		"a web server there":           {at(fresh, "n9", web.Addr().String()), false, []string{web.Addr().String(), "the address is not a Tollgate node"}},
		"another node there":           {at(fresh, "n10", fresh.Self().ClusterAddress), false, []string{"is n9, not n10"}},
		"a member's ID, fresh":         {twin.Self(), true, []string{followers[0].ID + " is already a member, at " + followers[0].Self().ClusterAddress, "a different ID", "remove the old one"}},
		"a member's address":           {at(fresh, "n9", followers[1].Self().ClusterAddress), true, []string{followers[1].Self().ClusterAddress + " belongs to " + followers[1].ID}},
		"the leader's address":         {at(fresh, "n9", leader.Self().ClusterAddress), true, []string{leader.Self().ClusterAddress + " belongs to " + leader.ID}},
		"a member, nobody there":       {at(followers[0], followers[0].ID, dead), false, []string{dead}},
		"a member, another there":      {at(followers[0], followers[0].ID, fresh.Self().ClusterAddress), false, []string{"is n9, not " + followers[0].ID}},
		"a member, another's address":  {at(followers[0], followers[0].ID, followers[1].Self().ClusterAddress), true, []string{"belongs to " + followers[1].ID}},
		"the leader, nobody there":     {at(leader, leader.ID, dead), false, []string{dead}},
		"the leader, another there":    {at(leader, leader.ID, fresh.Self().ClusterAddress), false, []string{"is n9, not " + leader.ID}},
		"the leader, a member there":   {at(leader, leader.ID, followers[0].Self().ClusterAddress), true, []string{"belongs to " + followers[0].ID}},
		"of another cluster":           {foreign.Self(), true, []string{foreign.Self().ClusterAddress, "another cluster", "empty data directory"}},
		"its own founder":              {founder.Self(), true, []string{founder.Self().ClusterAddress, "another cluster"}},
		"of another cluster, as ours":  {at(foreign, followers[0].ID, foreign.Self().ClusterAddress), true, []string{"another cluster"}},
		"behind a token":               {tokened.Self(), false, []string{tokened.Self().ClusterAddress, "cluster key"}},
		"a member with a vote, demote": {func() store.Member { m := followers[0].Self(); m.Voter = false; return m }(), true, []string{"remove it first"}},
	} {
		for _, via := range []*nodetest.Node{leader, followers[0]} {
			err := under(t, c, leader, func() error { return via.Cluster().Join(ctx, j.member) })
			refusal(t, name+", via "+via.ID, err, j.conflict, j.says...)
		}
	}
	if after := pictureOf(leader); !reflect.DeepEqual(after, before) {
		t.Errorf("rejected joins changed the cluster:\nbefore %+v\nafter  %+v", before, after)
	}
	foreign.WaitReady()
	if foreign.Store().ClusterID() == leader.Store().ClusterID() || len(foreign.Store().Servers().List) != 2 {
		t.Error("the other cluster is not what it was")
	}
	if !fresh.Store().Fresh() || !twin.Store().Fresh() {
		t.Error("a rejected node has the cluster's state")
	}

	// A node rejected only for a wrong address can join at the right one.
	if err := join(ctx, followers[1], fresh.Self()); err != nil {
		t.Fatalf("joining a fresh node through a follower: %v", err)
	}
	fresh.WaitReady()
	poll.Until(t, "all that its joining writes is written", func() error {
		_, known := leader.Store().Members()["n9"]
		return poll.That(known)
	})
	c.Digest()
	joined := pictureOf(leader)
	if s := joined.servers.Find("n9"); s == nil || !s.Voter || s.Address != fresh.Self().ClusterAddress || joined.members["n9"].ProxyAddress != fresh.ProxyAddr() {
		t.Errorf("the new member is %+v, its listeners %+v", s, joined.members["n9"])
	}
	// A join is idempotent for every member.
	for _, n := range []*nodetest.Node{fresh, followers[0], leader} {
		for _, via := range []*nodetest.Node{leader, followers[1], fresh} {
			if err := join(ctx, via, n.Self()); err != nil {
				t.Errorf("joining %s again through %s: %v", n.Self().ID, via.Self().ID, err)
			}
		}
	}
	c.Digest()
	if again := pictureOf(leader); !reflect.DeepEqual(again, joined) {
		t.Errorf("joining again changed the cluster:\nbefore %+v\nafter  %+v", joined, again)
	}
}

// TestJoinsAtOnce checks that concurrent, repeated joins through different members all succeed.
func TestJoinsAtOnce(t *testing.T) {
	t.Parallel()
	ctx := timeout(t)
	c := nodetest.Start(t, 2)
	results := make(chan error)
	joins := 0
	for range 2 {
		nd := c.Add()
		nd.Start()
		for _, via := range c.Nodes[:2] {
			joins++
			go func() { results <- join(ctx, via, nd.Self()) }()
		}
	}
	for range joins {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	for _, n := range c.Nodes {
		n.WaitReady()
	}
	for _, s := range c.Leader().Store().Servers().List {
		if !s.Voter {
			t.Errorf("%s has no vote", s.ID)
		}
	}
	if got := len(c.Leader().Store().Servers().List); got != 4 {
		t.Errorf("%d members, want 4", got)
	}
	c.Digest()
}

// TestWipedNode covers a member that lost its state, and with it its votes and acknowledgments. The cluster
// does not use it under its old name until it asks to join, at which point it is removed and added as a new
// node. The quota that it held is not admitted twice.
func TestWipedNode(t *testing.T) {
	t.Parallel()
	ctx := timeout(t)
	c := nodetest.Start(t, 3)
	c.Deploy(document(100))
	wiped, admitted, perhaps := c.Nodes[2], 0, 0
	take := func(n *nodetest.Node) bool {
		v, err := n.Cluster().Take(&quota.Request{Owner: "d"})
		if err != nil {
			perhaps++
		} else if v.Admitted {
			admitted++
		}
		return err == nil && !v.Admitted
	}
	for range 10 {
		take(wiped)
	}
	wiped.Kill()
	if err := os.RemoveAll(wiped.Config().DataDir); err != nil {
		t.Fatal(err)
	}
	join := wiped.Config().Join
	wiped.Config().Join = nil
	wiped.Start()
	// Keep committing, so that the leader keeps sending it entries.
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
		// Leadership may move on a busy machine.
		if _, err := c.Nodes[1].Cluster().Apply(ctx, store.Command{Kind: store.KindBatches}); err != nil && !moved(err) {
			t.Fatal(err)
		}
		if wiped.Ready() || !wiped.Store().Fresh() {
			t.Fatalf("it is made use of: ready %t, fresh %t", wiped.Ready(), wiped.Store().Fresh())
		}
	}
	wiped.Stop()
	wiped.Config().Join = join
	wiped.Start()
	wiped.WaitReady()
	poll.Until(t, "it has a vote again", func() error {
		s := c.Nodes[1].Store().Servers().Find(wiped.ID)
		return poll.That(s != nil && s.Voter, s)
	})
	for _, n := range c.Nodes {
		poll.Until(t, "the quota is exhausted at "+n.ID, func() error { return poll.That(take(n)) })
	}
	if lost := int(c.Nodes[0].Store().Readings("d", 0)[0].Lost); admitted > 100 || admitted+perhaps+lost < 100 {
		t.Errorf("%d of 100 requests admitted, %d more perhaps, and %d units are lost", admitted, perhaps, lost)
	}
	c.Digest()
}

// TestNonvoter checks that a nonvoter serves requests like any other member but has no say in cluster
// decisions.
func TestNonvoter(t *testing.T) {
	t.Parallel()
	ctx := timeout(t)
	c := nodetest.Start(t, 1)
	c.Deploy(document(5))
	leader := c.Nodes[0]
	nd := c.Add(func(cfg *nodetest.Config) {
		cfg.Nonvoter, cfg.Join = true, []string{"http://" + leader.AdminAddr()}
	})
	nd.Start()
	nd.WaitReady()
	if s := leader.Store().Servers().Find(nd.ID); s == nil || s.Voter {
		t.Errorf("the member is %+v", s)
	}
	for i := range 6 {
		if v, err := nd.Cluster().Take(&quota.Request{Owner: "d"}); err != nil || v.Admitted != (i < 5) {
			t.Errorf("request %d of 5: %+v, %v", i+1, v, err)
		}
	}
	for _, via := range []*nodetest.Node{leader, nd} {
		refusal(t, "transfer to it", via.Cluster().Transfer(ctx, nd.ID), true, nd.ID+" is a non-voter")
	}
	// The nonvoter does not let the last voter leave.
	refusal(t, "leave of the last voter", leader.Cluster().Leave(ctx, leader.ID), true, leader.ID+" is the last voter and cannot leave")
	// A restart does not change whether a member votes, but a join can promote it.
	nd.Stop()
	nd.Start()
	nd.WaitReady()
	if s := leader.Store().Servers().Find(nd.ID); s == nil || s.Voter {
		t.Errorf("after a restart, the member is %+v", s)
	}
	m := nd.Self()
	m.Voter = true
	if err := join(ctx, nd, m); err != nil {
		t.Errorf("giving it a vote: %v", err)
	}
	if s := leader.Store().Servers().Find(nd.ID); s == nil || !s.Voter {
		t.Errorf("with a vote, the member is %+v", s)
	}
	// With two voters, either may leave.
	if err := leave(ctx, nd, nd.ID); err != nil {
		t.Errorf("leaving: %v", err)
	}
}
