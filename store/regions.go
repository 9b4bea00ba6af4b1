package store

import (
	"context"

	"github.com/tollgate/tollgate/store/quota"
)

// The log of each region knows what has moved between it and the others: package quota has the rules.

// ApplyRegions proposes an entry about the regions, and returns the answer to the question in it.
func (s *Store) ApplyRegions(ctx context.Context, e quota.RegionEntry) (quota.TransferResponse, error) {
	res, err := s.Apply(ctx, Command{Kind: KindRegions, Region: e})
	return res.Region, err
}

// Region returns the name that the log has for this region. It is empty if the log does not know all linked
// regions.
func (s *Store) Region(linked []string) string {
	return read(s, func(st *state) string { return st.quota.Region(linked) })
}

// RegionSays is what this region tells another one, and the number of its next question there.
type RegionSays struct {
	quota.Statement
	Epoch, Number uint64
}

// SayRegion returns what this region tells another one.
func (s *Store) SayRegion(to string) RegionSays {
	return read(s, func(st *state) RegionSays {
		epoch, number := st.quota.NextTransferRequest(to)
		return RegionSays{st.quota.Say(to), epoch, number}
	})
}

// IsRegionNews reports whether a statement says something that the log does not have.
func (s *Store) IsRegionNews(st *quota.Statement) bool {
	return read(s, func(own *state) bool { return own.quota.IsNews(st) })
}

// HeldUnits returns the counters of another region's question whose nodes must give units back before the
// answer. coming: some do so already, or a window is about to begin.
func (s *Store) HeldUnits(wants []quota.Want) (held []quota.Target, coming bool) {
	stamp, err := s.Stamp()
	if err != nil { // this node does not lead, and cannot answer
		return nil, false
	}
	read(s, func(st *state) (none struct{}) { held, coming = st.quota.Held(wants, stamp.Time); return })
	return held, coming
}

// UnsettledWants returns the counters of a transfer request for which this region cannot say that it has
// nothing left.
func (s *Store) UnsettledWants(wants []quota.Want) []quota.Target {
	return read(s, func(st *state) []quota.Target { return st.quota.Unsettled(wants) })
}

// UnconfirmedTransfer returns the latest response to a region if the region has not confirmed its units.
func (s *Store) UnconfirmedTransfer(to string) *quota.TransferResponse {
	return read(s, func(st *state) *quota.TransferResponse { return st.quota.Unconfirmed(to) })
}

// ReachableRegions returns the regions that the log considers reachable. tracked is false before feature
// level 7.
func (s *Store) ReachableRegions() (names []string, tracked bool) {
	names = read(s, func(st *state) []string { tracked = st.quota.TracksRegions(); return st.quota.Reachable() })
	return names, tracked
}

// Regions returns what this region knows of the others.
func (s *Store) Regions() quota.RegionsReading {
	return read(s, func(st *state) quota.RegionsReading { return st.quota.ReadRegions() })
}

// OnRegionWants sets who is told of counters that need units of other regions. It is called under the state
// machine's lock, at the leader and at other nodes.
func (s *Store) OnRegionWants(tell func([]quota.Want)) { s.machine.wants.Store(&tell) }
