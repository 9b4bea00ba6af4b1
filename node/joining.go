package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// joinAttempt limits a request to join. The leader answers when this node has caught up.
	joinAttempt = 40 * time.Second
	// askTimeout limits a request for the state of a node.
	askTimeout = 2 * time.Second
	// joinInterval is the time between two attempts with all URLs of --join.
	joinInterval = 500 * time.Millisecond
	// maxResponse limits the response of another node, in bytes.
	maxResponse = 64 << 10
)

// join tries the URLs of --join until this node is a member. With --bootstrap, if no node belongs
// to a cluster, one of them creates it.
func (n *Node) join(ctx context.Context) {
	last := ""
	for {
		err := n.joinOnce(ctx)
		if ctx.Err() != nil {
			return
		}
		if n.setJoinFailure(err); err == nil {
			return
		}
		if err.Error() != last { // log each reason once
			last = err.Error()
			n.cfg.Logger.Warn("could not join; trying again", "error", err)
		}
		if !pause(ctx, joinInterval) {
			return
		}
	}
}

func (n *Node) joinOnce(ctx context.Context) error {
	if n.cfg.Bootstrap && n.store.Fresh() {
		isFounder, err := n.isFounder(ctx)
		if err == nil && isFounder {
			return n.createCluster(ctx)
		} else if err != nil {
			return err
		}
	}
	var errs []error
	for _, url := range n.cfg.Join {
		err := n.joinThrough(ctx, url)
		if err == nil {
			n.cfg.Logger.Info("joined", "through", url)
			return nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", url, err))
	}
	return errors.Join(errs...)
}

// joinThrough sends a request to join to one member.
func (n *Node) joinThrough(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, joinAttempt)
	defer cancel()
	member, err := n.adminClient(url)
	if err != nil {
		return err
	}
	return member.Join(ctx, n.Self())
}

// askSelf asks the node at an admin URL for its state.
func (n *Node) askSelf(ctx context.Context, url string) (who api.Self, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	other, err := n.adminClient(url)
	if err != nil {
		return who, err
	}
	return other.Self(ctx)
}

// askAll asks all nodes of --join for their state at the same time.
func (n *Node) askAll(ctx context.Context) ([]api.Self, error) {
	responses, errs := make([]api.Self, len(n.cfg.Join)), make([]error, len(n.cfg.Join))
	var wg sync.WaitGroup
	for i, url := range n.cfg.Join {
		wg.Go(func() {
			if responses[i], errs[i] = n.askSelf(ctx, url); errs[i] != nil {
				errs[i] = fmt.Errorf("%s: %w", url, errs[i])
			}
		})
	}
	wg.Wait()
	return responses, errors.Join(errs...)
}
