package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
)

// statsWait bounds how long statistics wait for a member.
const statsWait = 2 * time.Second

// StatsQuery asks a member for the statistics of a domain, as node/stats does: times are
// Unix seconds and whole steps, Step is in seconds, and no Endpoint is all of them.
type StatsQuery struct {
	Domain, Endpoint string
	From, To, Step   int64
}

// Stats asks all members at once. Missing are the IDs, in order, of those that have not
// answered, or not within 2 s. The error is a *Refusal of one of them, and nothing else.
func (c *Cluster) Stats(ctx context.Context, q StatsQuery) (responses [][]byte, missing []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, statsWait)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			response, failed := c.statsOf(ctx, s, q)
			mu.Lock()
			defer mu.Unlock()
			var refused *Rejection
			switch {
			case errors.As(failed, &refused):
				err = refused
			case failed != nil:
				missing = append(missing, s.ID)
			default:
				responses = append(responses, response)
			}
		})
	}
	wg.Wait()
	slices.Sort(missing)
	return responses, missing, err
}

// statsOf asks one member.
func (c *Cluster) statsOf(ctx context.Context, s store.Server, q StatsQuery) ([]byte, error) {
	if s.ID == c.cfg.ID {
		return c.cfg.Local.Stats(ctx, q)
	}
	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil, err
	}
	r, err := peer.Stats(ctx, &clusterpb.StatsRequest{Domain: q.Domain, Endpoint: q.Endpoint, From: q.From, To: q.To, Step: q.Step})
	return r.GetPoints(), fromWire(err)
}
