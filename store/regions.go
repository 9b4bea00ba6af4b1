package store

import (
	"context"

	"github.com/tollgate/tollgate/store/quota"
)

// Each region's log records its transfers to and from other regions. Package quota implements the protocol.

// ApplyRegions proposes a region entry and returns the response to its transfer request.
func (s *Store) ApplyRegions(ctx context.Context, e quota.RegionEntry) (quota.TransferResponse, error) {
	res, err := s.Apply(ctx, Command{Kind: KindRegions, Region: e})
	return res.Region, err
}

// Region returns this region's name according to the log, or "" if the log doesn't list all linked regions yet.
func (s *Store) Region(linked []string) string {
	return read(s, func(st *state) string { return st.quota.Region(linked) })
}

// RegionStatement is this region's statement for another region, along with the number of the next transfer request
// to it.
type RegionStatement struct {
	quota.Statement
	Epoch, Number uint64
}

// RegionStatement returns this region's statement for another region.
func (s *Store) RegionStatement(to string) RegionStatement {
	return read(s, func(st *state) RegionStatement {
		epoch, number := st.quota.NextTransferRequest(to)
		return RegionStatement{st.quota.StatementFor(to), epoch, number}
	})
}

// IsRegionNews reports whether a statement contains anything that is not in the log yet.
func (s *Store) IsRegionNews(statement *quota.Statement) bool {
	return read(s, func(st *state) bool { return st.quota.IsNews(statement) })
}

// HeldUnits returns the counters in a transfer request whose leases must be recalled before responding. The
// coming result is true if a recall is already in progress or a window is about to begin.
func (s *Store) HeldUnits(wants []quota.Want) (held []quota.Target, coming bool) {
	stamp, err := s.Stamp()
	if err != nil { // only the leader can respond
		return nil, false
	}

	held = read(s, func(st *state) (targets []quota.Target) {
		targets, coming = st.quota.Held(wants, stamp.Time)
		return targets
	})
	return held, coming
}

// UnsettledWants returns the counters in a transfer request for which this region may still have units.
func (s *Store) UnsettledWants(wants []quota.Want) []quota.Target {
	return read(s, func(st *state) []quota.Target { return st.quota.Unsettled(wants) })
}

// UnconfirmedTransfer returns the latest response sent to a region, if that region has not confirmed receiving
// the units.
func (s *Store) UnconfirmedTransfer(to string) *quota.TransferResponse {
	return read(s, func(st *state) *quota.TransferResponse { return st.quota.Unconfirmed(to) })
}

// ReachableRegions returns the regions that the log considers reachable. The tracked result is false before
// feature level 7.
func (s *Store) ReachableRegions() (names []string, tracked bool) {
	names = read(s, func(st *state) []string {
		tracked = st.quota.TracksRegions()
		return st.quota.Reachable()
	})
	return names, tracked
}

// Regions returns this region's view of the other regions.
func (s *Store) Regions() quota.RegionsReading {
	return read(s, func(st *state) quota.RegionsReading { return st.quota.ReadRegions() })
}

// OnRegionWants sets the callback for counters that need units from other regions. It is called on every node,
// with the state machine's lock held.
func (s *Store) OnRegionWants(notify func([]quota.Want)) { s.machine.wants.Store(&notify) }
