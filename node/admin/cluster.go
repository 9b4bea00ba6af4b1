package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

func (s *server) getCluster(r *request) (any, error) { return s.status(r), nil }

func (s *server) getSelf(*request) (any, error) { return s.Control.Self(), nil }

// status returns the current cluster status, which is the response to membership requests.
func (s *server) status(r *request) api.ClusterStatus {
	status := s.Control.Cluster(r.Context())
	if status.Members == nil {
		status.Members = []api.MemberStatus{}
	}
	if !r.query.is("clocks") {
		for i := range status.Members {
			status.Members[i].ClockAheadSeconds = nil
		}
	}
	return status
}

func (s *server) join(r *request) (any, error) {
	var m store.Member
	var voter *bool
	problems, err := r.command(
		field{"id", &m.ID},
		field{"clusterAddress", &m.ClusterAddress},
		field{"adminAddress", &m.AdminAddress},
		field{"proxyAddress", &m.ProxyAddress},
		field{"voter", &voter},
	)
	if err != nil {
		return nil, err
	}
	m.Voter = voter == nil || *voter
	problems = merge(problems, problemsOf(m))
	if problems != nil {
		return nil, invalidInput("the join request", problems)
	}
	if caller := callerOf(r.Request); caller.Role == roleNode && caller.Name != m.ID {
		return nil, rejection(http.StatusForbidden, "the certificate belongs to node %s, so it cannot be used to join as %s", caller.Name, m.ID)
	}
	if err := s.Control.Join(r.Context(), m); err != nil {
		return nil, err
	}
	return s.status(r), nil
}

func (s *server) leave(r *request) (any, error) {
	id, err := memberID(r, "the leave request", true)
	if err != nil {
		return nil, err
	}
	if err := s.Control.Leave(r.Context(), id); err != nil {
		return nil, noMember(id, err)
	}
	return s.status(r), nil
}

func (s *server) transfer(r *request) (any, error) {
	id, err := memberID(r, "the transfer request", false)
	if err != nil {
		return nil, err
	}
	if err := s.Control.Transfer(r.Context(), id); err != nil {
		return nil, noMember(id, err)
	}
	return s.status(r), nil
}

// memberID reads the id field from the request body.
func memberID(r *request, what string, required bool) (string, error) {
	var id *string
	problems, err := r.command(field{"id", &id})
	if err != nil {
		return "", err
	}
	given := id != nil
	if !given {
		id = new(string)
	}
	if given || required {
		if message := checkID(*id); message != "" {
			problems = merge(problems, []config.Problem{{Path: "$.id", Message: message}})
		}
	}
	if problems != nil {
		return "", invalidInput(what, problems)
	}
	return *id, nil
}

func noMember(id string, err error) error {
	if errors.Is(err, ErrNoMember) {
		return notFound("no member has the id %q", id)
	}
	return err
}

// merge appends the problems in the later list to the first list. It skips paths that the first list already
// has, so that a field with the wrong type is not also reported as missing.
func merge(first, later []config.Problem) []config.Problem {
	all := slices.Clip(first)
	for _, p := range later {
		if !slices.ContainsFunc(first, func(q config.Problem) bool { return q.Path == p.Path }) {
			all = append(all, p)
		}
	}
	return all
}

// Regions is the part of Control that manages other regions.
type Regions interface {
	// Regions returns this node's view of the other regions. It needs no quorum.
	Regions() RegionsReading
	// RemoveRegion stops the cluster from waiting for a lost region. It may return ErrNoRegion.
	RemoveRegion(ctx context.Context, name string) error
}

// ErrNoRegion means that the region does not exist (HTTP 404).
var ErrNoRegion = errors.New("no such region")

// RegionsReading is a node's view of the other regions.
type RegionsReading struct {
	quota.RegionsReading
	// Contacts are this node's contacts, sorted by region.
	Contacts []link.Contact
	// Windows contains the current window for each entry in Limits.
	Windows []quota.Reading
}

func (s *server) getRegions(r *request) (any, error) {
	reading := s.Control.Regions()
	out := api.Regions{Region: reading.Self, Others: []api.Region{}, Conditions: make([]api.SharedCondition, len(reading.Limits))}
	for _, o := range reading.Others {
		out.Others = append(out.Others, api.Region{Name: o.Name, Removed: o.Removed, OnTheWay: o.OnTheWay})
	}
	for _, c := range reading.Contacts {
		i, known := slices.BinarySearchFunc(out.Others, c.Region, func(o api.Region, name string) int { return cmp.Compare(o.Name, name) })
		if !known {
			out.Others = slices.Insert(out.Others, i, api.Region{Name: c.Region})
		}
		o := &out.Others[i]
		o.Addresses, o.RoundTripMillis, o.Error = c.Addresses, float64(c.RoundTrip.Microseconds())/1000, c.Err
		if !c.Last.IsZero() {
			at := c.Last.UTC().Format(timeForm)
			o.LastContactAt = &at
		}
	}
	units := s.Control.Units(r.Context())
	for i, c := range reading.Limits {
		out.Conditions[i] = api.SharedCondition{
			Domain: c.Owner, Share: c.Share, NextShare: c.Next, WaitsFor: append([]string{}, c.WaitsFor...), Hint: shareHint(reading.Self, &c, out.Others),
			Condition: newLimit(reading.Windows[i], units.OfLimit(c.Owner, &c.Limit)),
		}
	}
	return out, nil
}

// shareHint explains why a quota's shares differ from the deployed ones, and how to fix that. It blames
// unreachable regions first, because the reachable regions may be waiting for them too.
func shareHint(self string, c *quota.SharedReading, others []api.Region) string {
	waitsFor := c.WaitsFor
	if len(waitsFor) == 0 {
		if c.Share == 0 && c.Next == 0 && hasUnits(self, &c.Limit) {
			return fmt.Sprintf("%s: the region has lost its state or was renamed. Until the current window ends it has no share, and gets its units from other regions", self)
		}
		return ""
	}
	var silent []string
	for _, o := range others {
		if slices.Contains(waitsFor, o.Name) && (o.Error != "" || o.Addresses == nil) {
			silent = append(silent, o.Name)
		}
	}
	if silent == nil {
		return fmt.Sprintf("%s: the link is up, but the change is not confirmed. If this lasts more than a few seconds, deploy the same config in every region and check `tollgate regions` there",
			strings.Join(waitsFor, ", "))
	}
	return fmt.Sprintf("%s: unreachable, so the change is waiting for the region to return. If it is permanently lost, stop all its nodes and run `tollgate regions remove %s` in every other region",
		strings.Join(silent, ", "), silent[0])
}

// hasUnits reports whether a region's share of the limit is at least one unit.
func hasUnits(region string, c *quota.Limit) bool {
	own, all := uint64(0), uint64(0)
	for _, r := range c.Regions {
		all += uint64(r.Weight)
		if r.Name == region {
			own = uint64(r.Weight)
		}
	}
	return own > 0 && c.Max >= all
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

// unknownRegions finds quotas that name a region to which there is no link. Such a quota would wait for that
// region forever.
func (s *server) unknownRegions(doc *reader.Document) (problems []config.Problem) {
	reading := sync.OnceValue(s.Control.Regions)
	eachShared(doc, func(c *quota.Limit, path string) {
		here := reading()
		for _, r := range c.Regions {
			known := here.Self == "" || here.Self == r.Name || // a cluster with no region name rejects the quota anyway
				slices.ContainsFunc(here.Others, func(o quota.RegionReading) bool { return o.Name == r.Name }) ||
				slices.ContainsFunc(here.Contacts, func(o link.Contact) bool { return o.Region == r.Name })
			if !known {
				problems = append(problems, config.Problem{Path: path + step(r.Name), Message: "is a region without a --link, so the quota would wait for it and fail every request. Correct the name, or connect the region first"})
			}
		}
	})
	return problems
}

// regionWarnings warns about quotas that give this region no share, or that depend on an unreachable region.
func (s *server) regionWarnings(doc *reader.Document) (warnings []config.Problem) {
	reading := sync.OnceValue(s.Control.Regions)
	eachShared(doc, func(c *quota.Limit, path string) {
		self := reading().Self
		if self != "" && !slices.ContainsFunc(c.Regions, func(r quota.RegionShare) bool { return r.Name == self }) {
			warnings = append(warnings, config.Problem{Path: path, Message: fmt.Sprintf("gives no share to this region, %s, so its requests must wait for units from other regions", self)})
		}
		here := reading()
		agreed := slices.ContainsFunc(here.Limits, func(live quota.SharedReading) bool {
			return live.Owner == doc.API.Key && live.Limit.Equal(*c) && len(live.WaitsFor) == 0
		})
		for _, name := range here.unreachable() {
			effect := "the new limit and shares cannot take effect before it responds, and requests that this region has no units for fail with HTTP 503 (error 50300)"
			if agreed && (c.RejectAtEnd || !slices.ContainsFunc(c.Regions, func(r quota.RegionShare) bool { return r.Name == name })) {
				continue
			} else if agreed {
				effect = "once this region has used its share, requests fail with HTTP 503 (error 50300) until it responds"
			}
			warnings = append(warnings, config.Problem{Path: path, Message: fmt.Sprintf("region %s is unreachable: %s; see `tollgate regions`", name, effect)})
		}
	})
	return warnings
}

// unreachable returns the regions that this node or its leader cannot reach, except for removed ones.
func (r *RegionsReading) unreachable() (names []string) {
	for _, o := range r.Others {
		failing := slices.ContainsFunc(r.Contacts, func(c link.Contact) bool { return c.Region == o.Name && (c.Err != "" || c.Last.IsZero()) })
		if !o.Removed && (o.Unreachable || failing) {
			names = append(names, o.Name)
		}
	}
	return names
}

// eachShared calls visit for each limit that is shared between regions, passing the JSON path of the limit's
// regions field.
func eachShared(doc *reader.Document, visit func(c *quota.Limit, path string)) {
	d := dialectOf(doc)
	at := map[string]int{} // limits seen so far, by endpoint
	for _, c := range doc.API.AllLimits() {
		i := at[c.Endpoint]
		at[c.Endpoint]++
		if len(c.Regions) == 0 {
			continue
		}
		list := d.limitsPath(&c)
		if !d.product && !d.native {
			list += ".usageQuotaBeans"
		}
		visit(&c, fmt.Sprintf("%s[%d].regions", list, i))
	}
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
	out.RegionMax, out.CameFrom, out.WentTo = &q.Here, map[string]uint64{}, map[string]uint64{}
	for _, m := range q.Moves {
		if m.Units > 0 {
			out.WentTo[m.Region] = uint64(m.Units)
		} else if m.Units < 0 {
			out.CameFrom[m.Region] = uint64(-m.Units)
		}
	}
	return out
}
