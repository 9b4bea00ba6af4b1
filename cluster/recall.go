package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
)

// recallTimeout is how long RecallLeases waits for a member. It is shorter than the time for which the other
// members take no new leases.
const recallTimeout = 1500 * time.Millisecond

// RecallLeases makes every member return its leases for the per-consumer limits of an API and a product, so
// that the log has their exact counts. A member keeps its leases if it does not respond in time, or if it runs
// release 1.0, which only reports what it has spent. RecallLeases returns the members that did not respond.
func (c *Cluster) RecallLeases(ctx context.Context, domain, product string) (silent []string) {
	ctx, cancel := context.WithTimeout(ctx, recallTimeout)
	defer cancel()
	request := &clusterpb.ReportRequest{Domain: domain, Recall: []string{domain, product}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			if s.ID == c.cfg.ID {
				c.ledger.Recall(ctx, request.GetRecall()...)
				c.ledger.ReportSpent(ctx, domain)
				return
			}
			peer, err := c.peers.at(s.ID, s.Address)
			if err == nil {
				_, err = peer.Report(ctx, request)
			}
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				silent = append(silent, s.ID)
			}
		})
	}
	wg.Wait()
	return silent
}
