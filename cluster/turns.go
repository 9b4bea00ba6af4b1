package cluster

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store/turns"
)

// CompareTurns sends reports about this node's waiting requests to the leader, and returns the node's positions. It
// fails if the leader runs an older release.
func (c *Cluster) CompareTurns(ctx context.Context, reports []turns.Report) ([]turns.Position, error) {
	local := func() ([]turns.Position, error) { return c.turns.Compare(c.cfg.ID, reports, time.Now()), nil }

	remote := func(leader clusterpb.ClusterClient) (positions []turns.Position, _ error) {
		request := &clusterpb.TurnsRequest{Node: c.cfg.ID}
		for _, r := range reports {
			request.Reports = append(request.Reports, &clusterpb.TurnReport{
				Rule: r.Counter.Rule, Caller: r.Counter.Caller[:], Admitted: r.Admitted, Blocked: r.Blocked,
			})
		}

		response, err := leader.Turns(ctx, request)
		for _, p := range response.GetPositions() {
			positions = append(positions, turns.Position{Contested: p.GetContested(), Lead: p.GetLead()})
		}
		return positions, err
	}

	return onLeader(ctx, c, local, remote)
}

// Turns handles another node's CompareTurns.
func (s *service) Turns(_ context.Context, request *clusterpb.TurnsRequest) (*clusterpb.TurnsResponse, error) {
	var reports []turns.Report
	for _, r := range request.GetReports() {
		report := turns.Report{Admitted: r.GetAdmitted(), Blocked: r.GetBlocked()}
		report.Counter.Rule = r.GetRule()
		copy(report.Counter.Caller[:], r.GetCaller())
		reports = append(reports, report)
	}

	response := new(clusterpb.TurnsResponse)
	for _, p := range s.c.turns.Compare(request.GetNode(), reports, time.Now()) {
		response.Positions = append(response.Positions, &clusterpb.TurnPosition{Contested: p.Contested, Lead: p.Lead})
	}
	return response, nil
}
