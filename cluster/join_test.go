package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// rest is a node whose statistics the test sets. Until then, it reports that it is starting.
type rest struct {
	stats func(q StatsQuery) ([]byte, error)
	all   *Overview
}

func (*rest) AwaitServed(context.Context, uint64) error { return ErrStarting }

func (r *rest) Stats(_ context.Context, q StatsQuery) ([]byte, error) {
	if r.stats == nil {
		return nil, ErrStarting
	}
	return r.stats(q)
}

func (r *rest) Rejections(context.Context, RejectionsQuery) ([]byte, error) { return nil, ErrStarting }

func (r *rest) Overview(context.Context) (Overview, error) {
	if r.all == nil {
		return Overview{}, ErrStarting
	}
	return *r.all, nil
}

// testCluster is a cluster of one real node.
func testCluster(t *testing.T) *Cluster {
	t.Helper()
	s, tr := testStore(t, true)
	c := Open(Config{
		ID: "n1", Store: s, Transport: tr, PeerClient: NewPeerClient(tr, time.Now), Local: &rest{}, QuotaWait: patience, Leases: strictly, Clock: time.Now,
		Registerer: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(func() {
		if err := c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	poll.Until(t, "the founder names its cluster", func() error { return poll.That(s.ReplicatedClusterID() != "") })
	return c
}

// raised waits until the cluster reaches the latest feature level, after which it makes no changes on its own.
func raised(t *testing.T, c *Cluster) {
	t.Helper()
	poll.Until(t, "the rules are raised", func() error {
		return poll.Equal(c.store.Level(), store.KnownLevels().Latest)
	})
}

// impostor responds only to Identify, and never to Raft.
type impostor struct {
	clusterpb.UnimplementedClusterServer
	says *clusterpb.IdentifyResponse
}

func (i impostor) Identify(context.Context, *clusterpb.IdentifyRequest) (*clusterpb.IdentifyResponse, error) {
	return i.says, nil
}

// newImpostor starts an impostor and returns the member that it would join as.
func newImpostor(t *testing.T, says *clusterpb.IdentifyResponse) store.Member {
	t.Helper()
	p := portOf(t, says.GetId(), says.GetClusterId(), "")
	server := grpc.NewServer()
	clusterpb.RegisterClusterServer(server, impostor{says: says})
	go func() { _ = server.Serve(p.rpc) }()
	t.Cleanup(server.Stop)
	return store.Member{ID: "n2", ClusterAddress: p.Addr(), AdminAddress: "127.0.0.1:1", ProxyAddress: "127.0.0.1:2", Voter: true}
}

// outage is a network on which dialing fails for a while.
type outage struct {
	TCP
	over   atomic.Bool
	dialed atomic.Int64
}

func (o *outage) Dial(ctx context.Context, addr string) (net.Conn, error) {
	o.dialed.Add(1)
	if !o.over.Load() {
		return nil, syscall.ECONNREFUSED
	}
	return o.TCP.Dial(ctx, addr)
}

// TestReturnIsNoticed checks that a node that comes back is reached immediately, however many dials failed
// meanwhile. Otherwise it would be told that it is not accepted.
func TestReturnIsNoticed(t *testing.T) {
	t.Parallel()
	back := newImpostor(t, &clusterpb.IdentifyResponse{Id: "n2", ClusterId: "red"})
	o := &outage{}
	from, err := Listen(o, "127.0.0.1:0", "n1", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	from.Serve(someone("red"))
	peers := newPeers(from)
	defer func() {
		if err := peers.close(); err != nil {
			t.Error(err)
		}
	}()
	peer, err := peers.at(back.ID, back.ClusterAddress)
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(patience); o.dialed.Load() < 7; time.Sleep(time.Millisecond) { // polling interval
		if _, err := peer.Identify(t.Context(), &clusterpb.IdentifyRequest{}); err == nil || time.Now().After(deadline) {
			t.Fatalf("after %d attempts: %v", o.dialed.Load(), err)
		}
	}
	o.over.Store(true)
	who, err := identify(t.Context(), from, peers, back.ID, back.ClusterAddress, forRPC, &clusterpb.IdentifyRequest{})
	if err != nil || who.GetId() != "n2" {
		t.Errorf("back again, it is %v, %v", who, err)
	}
}

// TestJoinThatFails checks that a failed join leaves the cluster unchanged, even if it fails only after the
// node was added.
func TestJoinThatFails(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	latest := store.KnownLevels().Latest
	raised(t, c)
	servers := c.store.Servers().List
	index, digest := c.store.Digest()
	for name, j := range map[string]struct {
		is   *clusterpb.IdentifyResponse
		says string
	}{
		"an older version":     {&clusterpb.IdentifyResponse{Id: "n2", Fresh: true}, "n2 uses version 0 of the cluster protocol, but this cluster uses version 1"},
		"a newer version":      {&clusterpb.IdentifyResponse{Id: "n2", Fresh: true, Protocol: 2}, "n2 uses version 2 of the cluster protocol, but this cluster uses version 1"},
		"an older release":     {&clusterpb.IdentifyResponse{Id: "n2", Fresh: true, Protocol: protocol}, fmt.Sprint("n2 supports feature level 1, but this cluster is at feature level ", latest)},
		"another name":         {&clusterpb.IdentifyResponse{Id: "n3", Fresh: true, Protocol: protocol}, "is n3, not n2"},
		"no name":              {&clusterpb.IdentifyResponse{}, "is , not n2"},
		"never catches up":     {&clusterpb.IdentifyResponse{Id: "n2", Fresh: true, Protocol: protocol, RulesOldest: 1, RulesNewest: uint32(latest)}, "n2 did not catch up with the log in time"},
		"ours, but never does": {&clusterpb.IdentifyResponse{Id: "n2", Protocol: protocol, RulesOldest: 1, RulesNewest: uint32(latest), ClusterId: c.store.ClusterID(), AppliedIndex: 1}, "it has applied 1 of"},
	} {
		var refused *Rejection
		var err error
		for wait := time.Second; ; wait *= 2 { // a busy machine takes longer to start waiting for the log
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			err = c.Join(ctx, newImpostor(t, j.is))
			cancel()
			if errors.As(err, &refused) && strings.Contains(err.Error(), j.says) || wait > time.Minute {
				break
			}
		}
		if !errors.As(err, &refused) || refused.Conflict || !strings.Contains(err.Error(), j.says) {
			t.Errorf("%s: %v, want a rejection that says %q", name, err, j.says)
		}
		if after := c.store.Servers().List; !reflect.DeepEqual(after, servers) {
			t.Errorf("%s: members are %v, were %v", name, after, servers)
		}
	}
	if i, d := c.store.Digest(); i != index || d != digest {
		t.Error("joins that failed changed the state")
	}
	if _, err := c.Refresh(t.Context()); err != nil {
		t.Errorf("afterwards, the cluster does not respond: %v", err)
	}
}

// TestApplyOversized checks that a change too large to be read back from the log is rejected before it is
// proposed.
func TestApplyOversized(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	d := config.Draft{Key: "d", Document: []byte("{}")}
	for i := range 26_000 {
		d.Limits = append(d.Limits, quota.Limit{Endpoint: fmt.Sprintf("%01000d", i), Max: 1, ResetSeconds: 1})
	}
	put := catalog.Put(d, true)
	var refused *Rejection
	if _, err := c.Apply(t.Context(), store.Command{Kind: store.KindCatalog, Catalog: &put}); !errors.As(err, &refused) || refused.Conflict || !strings.Contains(err.Error(), "the limit is 25165824") {
		t.Errorf("oversized: %v", err)
	}
	// The leader may have appended its own entries meanwhile.
	if _, err := c.Refresh(t.Context()); err != nil || len(c.store.APIs()) > 0 {
		t.Errorf("the rejected change altered the state: %v, %v", c.store.APIs(), err)
	}
}

// TestChangesOneAtATime checks that a membership change waits for the one in progress, and says so if it times
// out.
func TestChangesOneAtATime(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	done, err := c.beginMembershipChange(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	for name, err := range map[string]error{
		"join":  c.Join(ctx, newImpostor(t, &clusterpb.IdentifyResponse{Id: "n2", Fresh: true, Protocol: protocol})),
		"leave": c.Leave(ctx, "n9"),
	} {
		var refused *Rejection
		if !errors.As(err, &refused) || !refused.Conflict || !strings.Contains(err.Error(), "another membership change is in progress") {
			t.Errorf("%s: %v", name, err)
		}
	}
	// A member announcing its address must not see a rejection, so that it retries immediately.
	var refused *Rejection
	if err := c.Announce(ctx, store.Member{ID: "n1"}); err == nil || errors.As(err, &refused) {
		t.Errorf("announce: %v", err)
	}
	done()
	if err := c.Leave(t.Context(), "n9"); !errors.Is(err, ErrNoMember) {
		t.Errorf("when it is done, a leave: %v", err)
	}
}

// TestRulesWaitForAll checks that the feature level is not raised until every member supports it.
func TestRulesWaitForAll(t *testing.T) {
	t.Parallel()
	latest := store.KnownLevels().Latest
	for _, r := range []struct {
		name string
		says *clusterpb.IdentifyResponse
		want store.FeatureLevel
	}{
		{"an older release", &clusterpb.IdentifyResponse{}, store.Level1},
		{"this one", &clusterpb.IdentifyResponse{RulesOldest: 1, RulesNewest: uint32(latest)}, latest},
		{"a newer one", &clusterpb.IdentifyResponse{RulesOldest: 2, RulesNewest: 9}, latest},
	} {
		if got := commonLevel([]*clusterpb.IdentifyResponse{{RulesOldest: 1, RulesNewest: uint32(latest)}, r.says}); got != r.want {
			t.Errorf("%s: %d, want %d", r.name, got, r.want)
		}
	}
	if got := commonLevel([]*clusterpb.IdentifyResponse{{RulesOldest: 1, RulesNewest: uint32(latest)}, nil}); got != 0 {
		t.Errorf("with a member that does not respond: %d", got)
	}
}

// TestRightDigest checks that the majority's digest is taken as correct. Without a majority the leader's is,
// because its responses are the ones that count.
func TestRightDigest(t *testing.T) {
	t.Parallel()
	servers := []store.Server{{ID: "n1", Voter: true}, {ID: "n2", Voter: true}, {ID: "n3", Voter: true}, {ID: "n4"}}
	a, b := []byte("a"), []byte("b")
	for _, c := range []struct {
		name    string
		digests [][]byte
		self    string
		want    []byte
	}{
		{"all agree", [][]byte{a, a, a, a}, "n1", a},
		{"one differs", [][]byte{a, b, a, a}, "n1", a},
		{"the leader differs", [][]byte{b, a, a, a}, "n1", a},
		{"one voter is silent, the other differs", [][]byte{a, b, nil, b}, "n1", a},
		{"who has no vote has none here", [][]byte{a, a, nil, b}, "n2", a},
	} {
		if got := expectedDigest(servers, c.digests, c.self); string(got) != string(c.want) {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// TestBusyMemberHasNotMoved checks that a clone cannot replace a member that is merely too busy to respond,
// however short the clone's deadline.
func TestBusyMemberHasNotMoved(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	busy, err := net.Listen("tcp", "127.0.0.1:0") // the kernel still accepts its connections
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	if err := c.store.Add(store.Server{ID: "n2", Address: busy.Addr().String()}, 0); err != nil {
		t.Fatal(err)
	}
	moved := newImpostor(t, &clusterpb.IdentifyResponse{
		Id: "n2", ClusterId: c.store.ClusterID(), Protocol: protocol, RulesOldest: 1, RulesNewest: uint32(store.KnownLevels().Latest),
	})
	var refused *Rejection
	if err := c.Announce(t.Context(), moved); !errors.As(err, &refused) || !strings.Contains(err.Error(), "n2 is still running at "+busy.Addr().String()) {
		t.Errorf("the copy got: %v", err)
	}
}

// TestSlowMemberIsNotRejected checks that an announcement that runs out of time can be retried at once.
func TestSlowMemberIsNotRejected(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	busy, err := net.Listen("tcp", "127.0.0.1:0") // the kernel still accepts its connections
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()

	member := store.Member{ID: "n2", ClusterAddress: busy.Addr().String()}
	if err := c.store.Add(store.Server{ID: member.ID, Address: member.ClusterAddress}, 0); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	var rejected *Rejection
	if err := c.Announce(ctx, member); err == nil || errors.As(err, &rejected) {
		t.Errorf("got %#v, want a timeout", err)
	}
}

// TestLeaderWithoutRegions checks that the error is actionable when the leader runs a release that does not
// support messages from other regions.
func TestLeaderWithoutRegions(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	old := newImpostor(t, &clusterpb.IdentifyResponse{Id: "n2", ClusterId: c.store.ClusterID()})
	_, err := attempt(c, old.ID, old.ClusterAddress, nil, func(p clusterpb.ClusterClient) ([]byte, error) {
		return forwardRegionMessage(t.Context(), p, "us", []byte("m"))
	})
	var refused *Rejection
	if !errors.As(err, &refused) || !refused.Conflict || !strings.Contains(err.Error(), "older release") || !strings.Contains(err.Error(), "upgrade all nodes") {
		t.Errorf("%v", err)
	}
}
