package cluster

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// rpcFaults is a network that disturbs a node's new outgoing RPC connections, and leaves Raft's alone.
type rpcFaults struct {
	cluster.TCP
	stall, reset atomic.Bool
}

func (f *rpcFaults) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := f.TCP.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return rpcFaultConn{conn, f}, nil
}

type rpcFaultConn struct {
	net.Conn
	faults *rpcFaults
}

func (c rpcFaultConn) Write(b []byte) (int, error) {
	isRPCHandshake := bytes.HasPrefix(b, []byte("TGT2G"))
	switch {
	case isRPCHandshake && c.faults.reset.Load():
		return 0, syscall.ECONNRESET
	case isRPCHandshake && c.faults.stall.Load():
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// stoppedFollower starts a leader on the given network, and returns a member that has joined it and then stopped.
func stoppedFollower(t *testing.T, leaderNetwork cluster.Network) *nodetest.Node {
	t.Helper()
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) {
		if cfg.ID == "n1" {
			cfg.Network = leaderNetwork
		} else {
			cfg.Nonvoter = true
		}
	})

	follower := c.Nodes[1]
	follower.Stop()
	return follower
}

// TestFailedAnnouncementKeepsThePortOpen restarts a member, which catches up while the leader is still checking its
// address. Neither a timeout nor a failed connection in that check may take the member out of service.
func TestFailedAnnouncementKeepsThePortOpen(t *testing.T) {
	t.Parallel()
	var faults rpcFaults
	follower := stoppedFollower(t, &faults)
	var log e2e.LogBuffer
	follower.Config().Logger = log.Logger()

	faults.stall.Store(true)
	follower.Start()
	follower.WaitReady()

	faults.reset.Store(true)
	poll.Until(t, "the check has failed", func() error { return poll.Contains(log.String(), "cannot be reached") })
	poll.Until(t, "the member is still ready", func() error {
		r := readyz(t, follower)
		return poll.That(r.Status == 200, r)
	})
}

// TestUnreachableNewAddressIsRejected checks that a mistyped --advertise-cluster is reported, although Raft still reaches
// the member at its former address.
func TestUnreachableNewAddressIsRejected(t *testing.T) {
	t.Parallel()
	for name, mistyped := range map[string]string{
		"refused": nodetest.FreeAddr(t),
		"silent":  e2e.Listen(t).Addr().String(),
	} {
		t.Run(name, func(t *testing.T) {
			follower := stoppedFollower(t, cluster.TCP{})
			var log e2e.LogBuffer
			follower.Config().Logger = log.Logger()
			follower.Config().AdvertiseCluster = mistyped
			follower.Start()

			poll.Until(t, "the rejection", func() error {
				return poll.Contains(readyz(t, follower).Body, "the cluster rejected this node: cluster address "+mistyped)
			})
			if strings.Contains(log.String(), "msg=ready") {
				t.Error("the node opened its client port before it was rejected")
			}
		})
	}
}

// TestJoinUnderAnotherAddress adds a node under an address other than the one that it advertises, such as its DNS name.
func TestJoinUnderAnotherAddress(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	joiner := c.Add(func(cfg *nodetest.Config) { cfg.AdvertiseCluster = nodetest.FreeAddr(t) })
	joiner.Start()

	member := joiner.Self()
	member.ClusterAddress = joiner.ClusterAddr()
	if err := c.Nodes[0].Cluster().Join(t.Context(), member); err != nil {
		t.Fatal(err)
	}
	joiner.WaitReady()
}
