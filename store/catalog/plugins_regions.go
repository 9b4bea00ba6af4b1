package catalog

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// Values of UsageQuotaBean.AtEnd.
const (
	AtEndAsk    = "ask"
	AtEndRefuse = "refuse"
)

// regionsSince are the rules of the log by which members know conditions of several regions.
const regionsSince = 6

const maxRegionBytes = 64

// RegionFault says what is wrong with the name of a region; empty: nothing.
func RegionFault(name string) string {
	isOther := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_' && r != '.'
	}
	if len(name) < 1 || len(name) > maxRegionBytes || strings.ContainsFunc(name, isOther) {
		return fmt.Sprintf("a region has a name of 1 to %d letters, digits, -, _ and .", maxRegionBytes)
	}
	return ""
}

// regions reads which regions share the units of a condition, and what happens to a call when its region
// has none left.
func (o *object) regions(b *UsageQuotaBean) {
	const want = `an object of regions and their weights, such as {"eu":2,"us":1}`
	b.AtEnd = o.oneOf("atEnd", AtEndAsk, AtEndRefuse)
	v, ok := o.take("regions")
	if !ok {
		if at, ok := o.take("atEnd"); ok {
			o.p.fail(at, "needs regions: without them there is no other region to ask")
		}
		return
	}
	o.p.needs = max(o.p.needs, regionsSince)
	if b.Period == nil && !b.Meter {
		o.p.fail(v, `needs period, such as {"unit":"day","timeZone":"UTC"}: only windows of the calendar end at the same time in all regions`)
	}
	in, ok := o.p.object(v, want)
	if !ok {
		return
	}
	if len(in.list) == 0 || len(in.list) > quota.MaxRegions {
		o.p.fail(v, "has %d regions, must have 1 to %d", len(in.list), quota.MaxRegions)
	}
	b.Regions = map[string]uint32{}
	for _, m := range in.list {
		if fault := RegionFault(m.key); fault != "" {
			o.p.fail(m.value, "%s, as --region has it", fault)
		}
		b.Regions[strings.Clone(m.key)] = uint32(in.integer(m.key, 1, quota.MaxWeight))
	}
}

// rejectRegions reports regions at a limit of calls in flight.
func (o *object) rejectRegions() {
	o.list = slices.DeleteFunc(slices.Clone(o.list), func(m field) bool {
		if m.key != "regions" && m.key != "atEnd" {
			return false
		}
		o.p.fail(m.value, "does not go with calls in flight, which each region counts for itself: leave it out, and give max for one region")
		return true
	})
}

// shares is the list for the state, sorted by name.
func (b *UsageQuotaBean) shares() (list []quota.RegionShare) {
	for _, name := range slices.Sorted(maps.Keys(b.Regions)) {
		list = append(list, quota.RegionShare{Name: name, Weight: b.Regions[name]})
	}
	return list
}

// appendRegions appends what flagRegions announces, if anything.
func appendRegions(b []byte, c *quota.Limit) []byte {
	if len(c.Regions) == 0 {
		return b
	}
	b = wire.AppendUints(b, uint64(len(c.Regions)))
	for _, r := range c.Regions {
		b = wire.AppendUints(wire.AppendString(b, r.Name), uint64(r.Weight))
	}
	reject := uint64(0)
	if c.RejectAtEnd {
		reject = 1
	}
	return wire.AppendUints(b, reject)
}

func (d *decoder) regions(c *quota.Limit) {
	c.Regions = wire.List(d.Reader, "regions", quota.MaxRegions, func() quota.RegionShare {
		return quota.RegionShare{Name: d.String("region", 1, maxRegionBytes), Weight: uint32(d.Uint("region's weight", 1, quota.MaxWeight))}
	})
	if d.Err() == nil && len(c.Regions) == 0 {
		d.Fail("a list of no regions")
	}
	c.RejectAtEnd = d.Uint("refuse at the end", 0, 1) == 1
}

// checkRegions checks the regions of a condition.
func checkRegions(c *quota.Limit) error {
	switch {
	case len(c.Regions) == 0 && c.RejectAtEnd:
		return errors.New("a condition of one region that does not ask the others")
	case len(c.Regions) == 0:
		return nil
	case len(c.Regions) > quota.MaxRegions:
		return fmt.Errorf("%d regions, at most %d are allowed", len(c.Regions), quota.MaxRegions)
	case c.Period.Unit == quota.NoUnit || c.Meter || c.InFlight || c.Fixed:
		return errors.New("regions of a condition without a calendar window or without a maximum")
	}
	for i, r := range c.Regions {
		fault := RegionFault(r.Name)
		switch {
		case fault != "":
			return fmt.Errorf("the region %q: %s", r.Name, fault)
		case r.Weight < 1 || r.Weight > quota.MaxWeight:
			return fmt.Errorf("the region %q has the weight %d, must be 1 to %d", r.Name, r.Weight, quota.MaxWeight)
		case i > 0 && cmp.Compare(c.Regions[i-1].Name, r.Name) >= 0:
			return errors.New("regions are not in the order of their names")
		}
	}
	return nil
}
