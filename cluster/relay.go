package cluster

import (
	"context"

	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// relay brings calls to the ledger of the leader. It keeps one stream open, because a call of its own
// for each request would cost three times as much CPU time.
type relay struct {
	c      *Cluster
	to     string // the node at the other end of stream
	stream grpc.BidiStreamingClient[clusterpb.RelayRequest, clusterpb.RelayResponse]
	life   context.Context // of stream
	cancel context.CancelFunc
}

// Relay implements ledger.Relay.
func (r *relay) Relay(ctx context.Context, to string, request []byte, responded uint64) (quota.Result, error) {
	if r.stream == nil || r.to != to {
		r.close()
	}
	life := r.life
	if life == nil {
		life, r.cancel = context.WithCancel(context.Background())
		r.life = life
	}
	stop := context.AfterFunc(ctx, r.cancel) // before open, which waits for a connection
	err := r.open(life, to)
	var res quota.Result
	if err == nil {
		res, err = r.exchange(&clusterpb.RelayRequest{Frame: request, Answered: responded})
	}
	if !stop() || err != nil { // a later answer would be taken for that to the next request
		r.close()
	}
	return res, err
}

func (r *relay) exchange(request *clusterpb.RelayRequest) (quota.Result, error) {
	if err := r.stream.Send(request); err != nil {
		return quota.Result{}, fromWire(err)
	}
	res, err := r.stream.Recv()
	if err != nil {
		return quota.Result{}, fromWire(err)
	}
	return quota.DecodeResult(res.GetResult())
}

// open opens a stream to a node, unless it is open. The stream ends with life.
func (r *relay) open(life context.Context, to string) error {
	if r.stream != nil {
		return nil
	}
	member := r.c.store.Servers().Find(to)
	if member == nil {
		return store.ErrNoLeader
	}
	peer, err := r.c.peers.at(to, member.Address)
	if err != nil {
		return err
	}
	stream, err := peer.Relay(life)
	if err != nil {
		return fromWire(err)
	}
	r.to, r.stream = to, stream
	return nil
}

func (r *relay) close() {
	if r.cancel != nil {
		r.cancel()
	}
	r.stream, r.life, r.cancel = nil, nil, nil
}
