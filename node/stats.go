package node

import (
	"context"
	"errors"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

// openStats starts the statistics.
func (n *Node) openStats() (func(context.Context) error, error) {
	var err error
	n.calls = reqstats.New()
	n.stats, err = stats.Open(stats.Config{
		Dir: n.cfg.DataDir, MaxBytes: n.cfg.StatsMaxBytes, Recorder: n.calls,
		Clock: n.cfg.Clock, Logger: n.cfg.Logger, Registerer: n.registry,
	})
	if err != nil {
		return nil, err
	}
	return func(context.Context) error { return n.stats.Close() }, nil // without ctx: Close does not wait for a disk that hangs
}

// Stats implements cluster.Local.
func (l local) Stats(_ context.Context, q cluster.StatsQuery) ([]byte, error) {
	n := l.n
	if !n.isPrepared() {
		return nil, cluster.ErrStarting
	}
	points, err := n.stats.Query(stats.Query{Domain: q.Domain, Endpoint: q.Endpoint, From: q.From, To: q.To, Step: q.Step})
	if errors.Is(err, stats.ErrTooMany) {
		return nil, &cluster.Rejection{Message: err.Error()}
	}
	if err != nil {
		n.cfg.Logger.Debug("no statistics for a member that asks", "error", err) // the log already has this error
		return nil, err
	}
	return stats.EncodePoints(points), nil
}

// Stats implements admin.Stats. It needs no leader if this node knows the domain.
func (c control) Stats(ctx context.Context, q stats.Query) ([]stats.Point, []string, error) {
	if _, known := c.n.store.Domain(q.Domain); !known {
		if _, err := c.Domain(ctx, q.Domain); err != nil {
			return nil, nil, err
		}
	}
	responses, missing, err := c.n.cluster.Stats(ctx, cluster.StatsQuery{Domain: q.Domain, Endpoint: q.Endpoint, From: q.From, To: q.To, Step: q.Step})
	if err != nil {
		return nil, nil, err
	}
	perNode := make([][]stats.Point, len(responses))
	for i, response := range responses {
		if perNode[i], err = stats.DecodePoints(response); err != nil {
			return nil, nil, err
		}
	}
	points, err := stats.Merge(q, perNode)
	if errors.Is(err, stats.ErrTooMany) {
		return nil, nil, &cluster.Rejection{Message: err.Error()}
	}
	return points, missing, err
}
