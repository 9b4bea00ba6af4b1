package quota

// RegionsReading is what this region knows of the others, for people to read.
type RegionsReading struct {
	// Self is the name of this region; empty if it has none.
	Self string
	// Others are the regions that have said something, or that shared conditions name, sorted.
	Others []RegionReading
	// Limits are the shared ones, those of a domain together.
	Limits []SharedReading
}

// RegionReading is another region.
type RegionReading struct {
	Name string
	// Heard: the region has said what it has deployed. Removed: it counts as lost, until it comes back.
	Heard, Removed bool
	// Unreachable is set while the region does not respond to this region's leader.
	Unreachable bool
	// OnTheWay is the number of units that were given to the region, and that it has not confirmed.
	OnTheWay uint64
}

// SharedReading is a condition whose units belong to several regions.
type SharedReading struct {
	Domain string
	Limit
	// Share is what this region has of Max at the beginning of the running window, and Next the same of the next
	// window.
	Share, Next uint64
	// WaitsFor are the regions that have not confirmed the deployed maximum and shares.
	WaitsFor []string
}

// RegionMove is the number of units that a region has given, less what it has got. It is below zero if it has got
// more.
type RegionMove struct {
	Region string
	Units  int64
}

// ReadRegions returns what this region knows of the others.
func (s *State) ReadRegions() RegionsReading {
	g := &s.regions
	out := RegionsReading{Self: g.self}
	names := map[string]bool{}
	for name := range g.peers {
		names[name] = true
	}
	for _, id := range g.rules {
		r := s.rules[id]
		for _, name := range s.partners(r) {
			names[name] = true
		}
		if r.isGone() {
			continue
		}
		end := max(r.end(s.now), 1)
		out.Limits = append(out.Limits, SharedReading{
			Domain: r.domain, Limit: r.limit, Share: r.limit.Max - r.elsewhere(r.limit.Max, end),
			Next: r.limit.Max - r.elsewhere(r.limit.Max, max(r.sharing.until, end)+1), WaitsFor: s.waitsFor(r),
		})
	}
	for _, name := range sorted(names) {
		one := RegionReading{Name: name}
		if p := g.peers[name]; p != nil {
			one.Heard, one.Removed = p.heard.Epoch != 0, p.isRemoved()
			one.OnTheWay, one.Unreachable = p.onTheWay(s.now), p.unreachable
		}
		out.Others = append(out.Others, one)
	}
	return out
}

// onTheWay returns the units of running windows that the region has not confirmed. If it has begun a new epoch, they are
// lost.
func (p *remoteRegion) onTheWay(now int64) (units uint64) {
	if p.hasReceived(p.heard.Taken) {
		return 0
	}
	for _, g := range p.response.Given {
		if g.Window > now {
			units += g.Units
		}
	}
	return units
}

// waitsFor returns the regions that have not confirmed the deployed terms.
func (s *State) waitsFor(r *rule) (names []string) {
	if r.isAgreed() {
		return nil
	}
	for _, name := range s.partners(r) {
		if does, _ := s.stance(r, name); does < keeps {
			names = append(names, name)
		}
	}
	return names
}
