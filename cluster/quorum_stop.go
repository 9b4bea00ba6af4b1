package cluster

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/ledger"
	"github.com/tollgate/tollgate/store"
)

// A node that outlives the quorum can't return its leases, and the others may write them off before it is back with its
// backlog. The node whose stop ends the quorum therefore recalls them first. Each node marks itself as closing before it
// probes its peers, so if several stop at once, the last of them sees all the others.

const (
	// stayProbe takes the place of an API's name in a recall, and asks only whether the peer keeps running. Older
	// releases find no such API, which means yes.
	stayProbe = "?"
	// stayProbeTimeout is how long a peer has to respond before it counts as gone.
	stayProbeTimeout = 100 * time.Millisecond
)

// errClosing is a stopping node's response to stayProbe.
var errClosing = status.Error(codes.FailedPrecondition, "the node is stopping")

// recallBeforeQuorumEnds makes the peers return all their leases, unless they keep a quorum without this node.
func (c *Cluster) recallBeforeQuorumEnds(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, bulkRecallTimeout)
	defer cancel()
	probeCtx, cancelProbe := context.WithTimeout(ctx, stayProbeTimeout)
	defer cancelProbe()

	c.closing.Store(true)
	members := c.store.Servers().List
	voters := slices.DeleteFunc(slices.Clone(members), func(s store.Server) bool { return !s.Voter })

	if staying := c.recallFromPeers(probeCtx, voters, stayProbe); staying <= len(voters)/2 {
		c.recallFromPeers(ctx, members, ledger.AllLeases)
	}
}

// recallFromPeers sends a recall to the members other than this node, and returns how many have confirmed it.
func (c *Cluster) recallFromPeers(ctx context.Context, members []store.Server, key string) int {
	var confirmed atomic.Int32
	var wg sync.WaitGroup
	for _, s := range members {
		if s.ID == c.cfg.ID {
			continue
		}

		wg.Go(func() {
			peer, err := c.peers.at(s.ID, s.Address)
			if err == nil {
				_, err = peer.Report(ctx, &clusterpb.ReportRequest{Recall: []string{key}})
			}
			if err == nil {
				confirmed.Add(1)
			}
		})
	}

	wg.Wait()
	return int(confirmed.Load())
}

// answerStayProbe fails if this node is stopping.
func (c *Cluster) answerStayProbe() (*clusterpb.ReportResponse, error) {
	if c.closing.Load() {
		return nil, errClosing
	}
	return &clusterpb.ReportResponse{}, nil
}
