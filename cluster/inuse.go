package cluster

import (
	"context"
	"strings"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// SlotsInUse asks all members at once how they use the places of a domain or product. Missing are the
// IDs, in order, of those that have not answered within 2 s. It needs no quorum.
func (c *Cluster) SlotsInUse(ctx context.Context, key string) (uses []slots.Use, missing []string) {
	responses, missing := askEach(ctx, c, func(ctx context.Context, s store.Server) ([]slots.Use, error) { return c.slotsOf(ctx, s, key) })
	for _, of := range responses {
		uses = merged(uses, of)
	}
	return uses, missing
}

// merged adds the uses of a node to those of others.
func merged(all, more []slots.Use) []slots.Use {
	type counter struct {
		quota.LimitName
		caller string
	}
	at := make(map[counter]int, len(all))
	for i, u := range all {
		at[counter{u.Limit, u.Caller}] = i
	}
	for _, u := range more {
		i, known := at[counter{u.Limit, u.Caller}]
		if !known {
			all = append(all, u)
			continue
		}
		sum := &all[i]
		sum.Running, sum.Waiting = sum.Running+u.Running, sum.Waiting+u.Waiting
		sum.Max, sum.Waited = max(sum.Max, u.Max), max(sum.Waited, u.Waited)
	}
	return all
}

// slotsOf asks one member.
func (c *Cluster) slotsOf(ctx context.Context, s store.Server, key string) (uses []slots.Use, err error) {
	if s.ID == c.cfg.ID {
		return c.Slots(key), nil
	}
	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil, err
	}
	r, err := peer.Places(ctx, &clusterpb.PlacesRequest{Key: key})
	if err != nil {
		return nil, fromWire(err)
	}
	for _, u := range r.GetUses() {
		uses = append(uses, slots.Use{
			Limit:  quota.LimitName{Endpoint: u.GetEndpoint(), By: quota.By(u.GetBy()), Shadow: u.GetShadow(), InFlight: true},
			Caller: u.GetCaller(), Max: u.GetMax(), Running: int(u.GetRunning()), Waiting: int(u.GetWaiting()),
			Waited: time.Duration(u.GetWaited()) * time.Millisecond,
		})
	}
	return uses, nil
}

// Places answers a member that asks for this node's part.
func (s *service) Places(_ context.Context, r *clusterpb.PlacesRequest) (*clusterpb.PlacesResponse, error) {
	response := &clusterpb.PlacesResponse{}
	for _, u := range s.c.Slots(r.GetKey()) {
		response.Uses = append(response.Uses, &clusterpb.PlaceUse{
			Endpoint: u.Limit.Endpoint, By: string(u.Limit.By), Shadow: u.Limit.Shadow,
			Caller: strings.ToValidUTF8(u.Caller, "\uFFFD"), Max: u.Max, Running: uint32(u.Running), Waiting: uint32(u.Waiting), Waited: u.Waited.Milliseconds(),
		})
	}
	return response, nil
}
