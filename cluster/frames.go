package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// batchAttempt bounds one attempt to have a frame decided, so that nobody waits for a
// leader that has gone silent once another leads.
const batchAttempt = time.Second

// batchSender brings frames to the leader.
type batchSender struct{ c *Cluster }

// Send implements ledger.BatchSender.
func (s batchSender) Send(ctx context.Context, batch []byte) (quota.Result, error) {
	return send(ctx, s.c,
		func(ctx context.Context) (quota.Result, error) {
			// The log keeps the frame; its buffer is the ledger's.
			return s.c.merger.submit(ctx, append([]byte(nil), batch...))
		},
		func(ctx context.Context, leader clusterpb.ClusterClient) (quota.Result, error) {
			r, err := leader.SubmitFrame(ctx, &clusterpb.SubmitFrameRequest{Frame: batch})
			if err != nil {
				return quota.Result{}, fromWire(err)
			}
			return quota.DecodeResult(r.GetResult())
		})
}

// SendSlots implements inflight.Sender.
func (s batchSender) SendSlots(ctx context.Context, f *slots.Batch) (slots.Result, error) {
	return send(ctx, s.c,
		func(ctx context.Context) (slots.Result, error) { return s.c.merger.submitSlots(ctx, f) },
		func(ctx context.Context, leader clusterpb.ClusterClient) (slots.Result, error) {
			r, err := leader.SubmitPlaces(ctx, &clusterpb.SubmitPlacesRequest{Frame: f.Append(nil)})
			if err != nil {
				return slots.Result{}, fromWire(err)
			}
			return slots.DecodeResult(r.GetResult(), f)
		})
}

// send tries whoever leads until a frame is decided: here, or remotely. Sending a frame
// again is harmless.
func send[R any](ctx context.Context, c *Cluster, here func(context.Context) (R, error), remote func(context.Context, clusterpb.ClusterClient) (R, error)) (R, error) {
	for {
		moved := c.leaderMoved.next()
		res, err := sendOnce(ctx, c, moved, here, remote)
		if err == nil || errors.Is(err, ErrNotMember) || ctx.Err() != nil {
			return res, err
		}
		c.metrics.batchRetries.Inc()
		pause := time.NewTimer(retryInterval)
		select {
		case <-moved:
		case <-pause.C:
		case <-ctx.Done():
		}
		pause.Stop()
	}
}

// sendOnce makes one attempt, and gives it up when the leader moves.
func sendOnce[R any](ctx context.Context, c *Cluster, moved <-chan struct{}, here func(context.Context) (R, error), remote func(context.Context, clusterpb.ClusterClient) (R, error)) (none R, err error) {
	id, addr := c.leader()
	if id == "" {
		return none, store.ErrNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, batchAttempt)
	defer cancel()
	go func() {
		select {
		case <-moved:
			cancel()
		case <-ctx.Done():
		}
	}()
	if id == c.cfg.ID {
		return here(ctx)
	}
	peer, err := c.peers.at(id, addr)
	if err != nil {
		return none, err
	}
	return remote(ctx, peer)
}
