package cluster

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/store"
)

// Survivor describes a member's log during quorum recovery.
type Survivor struct {
	store.Server
	// Index and Term identify the last entry in the member's log.
	Index, Term uint64
	// Err is set if the member did not respond.
	Err error
}

// Ahead reports whether the survivor's log is more up to date than a log that ends at index and term.
func (s Survivor) Ahead(index, term uint64) bool {
	return s.Err == nil && (s.Term > term || (s.Term == term && s.Index > index))
}

// Survey asks the members for their last log entries on behalf of a stopped member, whose ID is self. The
// identity argument identifies the cluster. The authority is nil if there is no cluster key.
func Survey(ctx context.Context, self, identity string, authority *pki.Authority, members []store.Server) []Survivor {
	t := &Transport{
		network:   TCP{},
		id:        self,
		logger:    slog.New(slog.DiscardHandler),
		handshake: map[net.Conn]struct{}{},
		self:      stoppedIdentity(identity),
	}
	if authority != nil {
		t.certificates = &certificates{authority: authority, id: self}
	}

	peers := newPeers(t)
	defer func() { _ = peers.close() }() // all RPCs have finished

	responses := make([]Survivor, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			responses[i] = Survivor{Server: m}
			identity, err := identify(ctx, t, peers, m.ID, m.Address, forRPC, &clusterpb.IdentifyRequest{Asker: self, Log: true})
			switch {
			case err != nil:
				responses[i].Err = err
			case identity.GetId() != m.ID || identity.GetFresh():
				responses[i].Err = errors.New("it has none of the cluster's data")
			default:
				responses[i].Index = max(identity.GetLastIndex(), identity.GetAppliedIndex())
				responses[i].Term = identity.GetLastTerm()
			}
		})
	}

	wg.Wait()
	return responses
}

// stoppedIdentity is the Identity of a stopped node.
type stoppedIdentity string

func (a stoppedIdentity) Identity() string { return string(a) }
func (stoppedIdentity) Fresh() bool        { return false }
