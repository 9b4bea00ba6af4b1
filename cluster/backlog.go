package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/ledger"
)

// This file carries a ledger's backlog from a node's graceful stop to its next start.

// ErrBacklog means that the batches from the node's last stop are not committed yet, so Resume must be called again.
var ErrBacklog = errors.New("the quota usage that was saved at the last shutdown has not been submitted yet")

// slotReturnTimeout is how long a node that stops tries to return its slots. They are also freed once it has exited.
const slotReturnTimeout = 400 * time.Millisecond

// closeLimits returns the node's slots and leases, and saves what it cannot commit unless ctx was canceled.
func (c *Cluster) closeLimits(ctx context.Context) (committed bool, err error) {
	var wg sync.WaitGroup
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, slotReturnTimeout)
		defer cancel()
		c.limiter.Close(ctx)
	})
	wg.Go(func() { c.recallBeforeQuorumEnds(ctx) })
	c.RecallBulkLeases(ctx) // the others may lose their quorum with this node
	wg.Wait()

	backlog := c.ledger.Close(ctx)
	if backlog == nil || errors.Is(ctx.Err(), context.Canceled) {
		return backlog == nil, nil
	}

	if err := c.store.SaveBacklog(backlog.Encode()); err != nil {
		return false, err
	}
	c.cfg.Logger.Info("saved the quota usage that could not be committed; this node will submit it at its next start")
	return false, nil
}

// hasBacklog reports whether an earlier process may have left a backlog. Resume reports any error.
func (c *Cluster) hasBacklog() bool {
	saved, err := c.store.Backlog()
	return err != nil || len(saved) > 0
}

// submitBacklog commits what an earlier process has saved. It discards a backlog that can never be applied, so that
// the node still starts, as it would after a crash.
func (c *Cluster) submitBacklog(ctx context.Context) error {
	saved, err := c.store.Backlog()
	if err != nil || len(saved) == 0 {
		return err
	}

	backlog, err := ledger.DecodeBacklog(saved)
	if err == nil && !backlog.Continues(c.store) {
		err = errors.New("this node was removed or restored from a copy, or the cluster was recovered from an older log")
	}
	if err != nil {
		c.cfg.Logger.Warn("discarding the quota usage that was saved at the last shutdown", "error", err)
		return c.store.SaveBacklog([]byte{})
	}

	err = backlog.Submit(ctx, batchSender{c}, c.store.SaveBacklog)
	switch {
	case err == nil:
		c.cfg.Logger.Info("submitted the quota usage that was saved at the last shutdown")
	case ctx.Err() != nil || errors.Is(err, ErrNotMember):
		return fmt.Errorf("%w: %w", ErrBacklog, err)
	}
	return err
}
