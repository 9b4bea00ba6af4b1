package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Regions is the part of Control that manages other regions.
type Regions interface {
	// Regions returns this node's view of the other regions. It needs no quorum.
	Regions() RegionsReading
	// RemoveRegion stops the cluster from waiting for a lost region. It may return ErrNoRegion.
	RemoveRegion(ctx context.Context, name string) error
}

// RegionsReading is a node's view of the other regions.
type RegionsReading = review.RegionsReading

// ErrNoRegion means that the region does not exist (HTTP 404).
var ErrNoRegion = errors.New("no such region")

func (s *server) getRegions(r *request) (any, error) {
	reading := s.Control.Regions()
	out := api.Regions{
		Region:     reading.Self,
		Others:     []api.Region{},
		Conditions: make([]api.SharedCondition, len(reading.Limits)),
	}

	for _, o := range reading.Others {
		out.Others = append(out.Others, api.Region{Name: o.Name, Removed: o.Removed, OnTheWay: o.OnTheWay})
	}
	for _, c := range reading.Contacts {
		i, known := slices.BinarySearchFunc(out.Others, c.Region, func(o api.Region, name string) int {
			return cmp.Compare(o.Name, name)
		})
		if !known {
			out.Others = slices.Insert(out.Others, i, api.Region{Name: c.Region})
		}

		o := &out.Others[i]
		o.Addresses = c.Addresses
		o.RoundTripMillis = float64(c.RoundTrip.Microseconds()) / 1000
		o.Error = c.Err
		if !c.Last.IsZero() {
			at := c.Last.UTC().Format(timeForm)
			o.LastContactAt = &at
		}
	}

	units := s.Control.Units(r.Context())
	for i, c := range reading.Limits {
		out.Conditions[i] = api.SharedCondition{
			Domain:    c.Owner,
			Share:     c.Share,
			NextShare: c.Next,
			WaitsFor:  append([]string{}, c.WaitsFor...),
			Hint:      shareHint(reading.Self, &c, out.Others),
			Condition: newLimit(reading.Windows[i], units.OfLimit(c.Owner, &c.Limit)),
		}
	}
	return out, nil
}

// shareHint explains why a quota's shares differ from the deployed ones, and how to fix that. It blames
// unreachable regions first, because the reachable regions may be waiting for them too.
func shareHint(self string, reading *quota.SharedReading, others []api.Region) string {
	waitsFor := reading.WaitsFor
	if len(waitsFor) == 0 {
		if reading.Share == 0 && reading.Next == 0 && hasUnits(self, &reading.Limit) {
			return fmt.Sprintf(
				"%s: the region has lost its state or was renamed. "+
					"Until the current window ends it has no share, and gets its units from other regions",
				self)
		}
		return ""
	}

	var unreachable []string
	for _, o := range others {
		if slices.Contains(waitsFor, o.Name) && (o.Error != "" || o.Addresses == nil) {
			unreachable = append(unreachable, o.Name)
		}
	}
	if unreachable == nil {
		return fmt.Sprintf(
			"%s: the link is up, but the change is not confirmed. "+
				"If this lasts more than a few seconds, "+
				"deploy the same config in every region and check `tollgate regions` there",
			strings.Join(waitsFor, ", "))
	}
	return fmt.Sprintf(
		"%s: unreachable, so the change is waiting for the region to return. "+
			"If it is permanently lost, stop all its nodes and run `tollgate regions remove %s` in every other region",
		strings.Join(unreachable, ", "), unreachable[0])
}

// hasUnits reports whether a region's share of the limit is at least one unit.
func hasUnits(region string, limit *quota.Limit) bool {
	var weight, totalWeight uint64
	for _, r := range limit.Regions {
		totalWeight += uint64(r.Weight)
		if r.Name == region {
			weight = uint64(r.Weight)
		}
	}
	return weight > 0 && limit.Max >= totalWeight
}

func (s *server) removeRegion(r *request) (any, error) {
	name := r.PathValue("name")
	err := s.Control.RemoveRegion(r.Context(), name)
	if errors.Is(err, ErrNoRegion) {
		return nil, notFound("unknown remote region %q", printable(name))
	} else if err != nil {
		return nil, err
	}
	return api.RemovedRegion{Name: name, Removed: true}, nil
}

// sharedUnits describes how a limit is split between regions.
func sharedUnits(q *quota.Reading) (out api.SharedUnits) {
	if len(q.Regions) == 0 {
		return out
	}

	out.Regions = map[string]uint32{}
	for _, r := range q.Regions {
		out.Regions[r.Name] = r.Weight
	}
	if q.RejectAtEnd {
		out.AtEnd = config.AtEndRefuse
	}
	if q.WindowEnds == 0 {
		return out
	}

	out.RegionMax = &q.Here
	out.CameFrom = map[string]uint64{}
	out.WentTo = map[string]uint64{}
	for _, m := range q.Moves {
		if m.Units > 0 {
			out.WentTo[m.Region] = uint64(m.Units)
		} else if m.Units < 0 {
			out.CameFrom[m.Region] = uint64(-m.Units)
		}
	}
	return out
}
