package cluster

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// service implements the RPCs that peers call. It never forwards them, because finding the leader is the
// caller's job.
type service struct {
	clusterpb.UnimplementedClusterServer
	c *Cluster
}

func (s *service) Identify(ctx context.Context, r *clusterpb.IdentifyRequest) (*clusterpb.IdentifyResponse, error) {
	if addr := r.GetAskerAddress(); addr != "" {
		// If this fails, the caller's address in the Raft configuration still applies.
		_ = s.c.redirect(ctx, r.GetAsker(), addr)
	}

	identity := s.c.identity(r.GetAsker())
	if r.GetLog() {
		identity.LastIndex, identity.LastTerm = s.c.store.Last()
	}
	return identity, nil
}

func (s *service) Digest(ctx context.Context, r *clusterpb.DigestRequest) (*clusterpb.DigestResponse, error) {
	var expected []byte
	if len(r.GetDigest()) > 0 {
		expected = r.GetDigest()
	}
	return &clusterpb.DigestResponse{Digest: s.c.compareDigest(ctx, r.GetIndex(), expected)}, nil
}

func (s *service) Served(ctx context.Context, r *clusterpb.ServedRequest) (*clusterpb.ServedResponse, error) {
	return &clusterpb.ServedResponse{}, toWire(s.c.cfg.Local.AwaitServed(ctx, r.GetIndex()))
}

func (s *service) Stats(ctx context.Context, r *clusterpb.StatsRequest) (*clusterpb.StatsResponse, error) {
	points, err := s.c.cfg.Local.Stats(ctx, StatsQuery{
		API: r.GetDomain(), Endpoint: r.GetEndpoint(), From: r.GetFrom(), To: r.GetTo(), Step: r.GetStep(),
	})
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.StatsResponse{Points: points}, nil
}

func (s *service) SubmitFrame(
	ctx context.Context, r *clusterpb.SubmitFrameRequest,
) (*clusterpb.SubmitFrameResponse, error) {
	batch, err := quota.DecodeBatch(r.GetFrame(), s.c.store.BatchVersion())
	if err != nil {
		return nil, toWire(reject("%v", err))
	}
	if !s.c.store.IsLeader() {
		return nil, toWire(store.ErrNotLeader)
	}
	if s.c.store.Servers().Find(batch.Node) == nil {
		return nil, toWire(ErrNotMember)
	}

	waiting := s.c.merger.queue(r.GetFrame(), r.GetPeriodic())
	s.c.ledger.Notice(batch)
	res, err := waiting.wait(ctx)
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.SubmitFrameResponse{Result: res.Append(nil)}, nil
}

func (s *service) SubmitPlaces(
	ctx context.Context, r *clusterpb.SubmitPlacesRequest,
) (*clusterpb.SubmitPlacesResponse, error) {
	batch, err := slots.DecodeBatch(r.GetFrame())
	switch {
	case err != nil:
		return nil, toWire(reject("%v", err))
	case s.c.store.BatchVersion() < quota.VersionCommonLeases:
		return nil, toWire(store.ErrUpgrading)
	case !s.c.store.IsLeader():
		return nil, toWire(store.ErrNotLeader)
	case s.c.store.Servers().Find(batch.Node) == nil:
		return nil, toWire(ErrNotMember)
	}

	res, err := s.c.merger.submitSlots(ctx, batch)
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.SubmitPlacesResponse{Result: res.Append(nil)}, nil
}

func (s *service) Relay(stream grpc.BidiStreamingServer[clusterpb.RelayRequest, clusterpb.RelayResponse]) error {
	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		res, err := s.serve(r)
		if err != nil {
			return toWire(err)
		}
		if err := stream.Send(&clusterpb.RelayResponse{Result: res.Append(nil)}); err != nil {
			return err
		}
	}
}

// serve handles one request on a Relay stream.
func (s *service) serve(r *clusterpb.RelayRequest) (quota.Result, error) {
	batch, err := quota.DecodeBatch(r.GetFrame(), s.c.store.BatchVersion())
	switch {
	case err != nil:
		return quota.Result{}, reject("%v", err)
	case s.c.hasDiverged.Load():
		return quota.Result{}, store.ErrNotLeader
	case s.c.store.Servers().Find(batch.Node) == nil:
		return quota.Result{}, ErrNotMember
	}
	return s.c.ledger.Serve(batch, r.GetAnswered()), nil
}

func (s *service) Report(ctx context.Context, r *clusterpb.ReportRequest) (*clusterpb.ReportResponse, error) {
	if slices.Contains(r.GetRecall(), stayProbe) {
		return s.c.answerStayProbe()
	}

	if keys := r.GetRecall(); len(keys) > 0 {
		s.c.ledger.Recall(ctx, keys...)
	}
	s.c.ledger.ReportSpent(ctx, r.GetDomain())
	return &clusterpb.ReportResponse{}, nil
}

func (s *service) Apply(ctx context.Context, r *clusterpb.ApplyRequest) (*clusterpb.ApplyResponse, error) {
	cmd, err := store.DecodeCommand(r.GetCommand())
	if err != nil {
		return nil, toWire(reject("%v", err))
	}
	done, err := s.c.applyHere(ctx, cmd)
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.ApplyResponse{Index: done.Index, Revision: done.Revision, Serial: done.Serial}, nil
}

func (s *service) ReadIndex(ctx context.Context, _ *clusterpb.ReadIndexRequest) (*clusterpb.ReadIndexResponse, error) {
	index, now, err := s.c.store.ReadIndex(ctx)
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.ReadIndexResponse{Index: index, Now: now}, nil
}

func (s *service) Join(ctx context.Context, r *clusterpb.JoinRequest) (*clusterpb.JoinResponse, error) {
	index, err := s.c.joinHere(ctx, store.Member{
		ID:             r.GetId(),
		ClusterAddress: r.GetClusterAddress(),
		AdminAddress:   r.GetAdminAddress(),
		ProxyAddress:   r.GetProxyAddress(),
		Voter:          r.GetVoter(),
	}, r.GetAnnounce())
	if err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.JoinResponse{Index: index}, nil
}

func (s *service) Leave(ctx context.Context, r *clusterpb.LeaveRequest) (*clusterpb.LeaveResponse, error) {
	if err := s.c.leaveHere(ctx, r.GetId()); err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.LeaveResponse{}, nil
}

func (s *service) Transfer(_ context.Context, r *clusterpb.TransferRequest) (*clusterpb.TransferResponse, error) {
	if err := s.c.transferHere(r.GetId()); err != nil {
		return nil, toWire(err)
	}
	return &clusterpb.TransferResponse{}, nil
}
