package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// regionsSince are the rules of the log by which members know conditions of several regions.
const regionsSince = 6

// regions reads which regions share the units of a condition, and what happens to a call when its region
// has none left.
func (o *object) regions(b *config.UsageQuotaBean) {
	const want = `an object of regions and their weights, such as {"eu":2,"us":1}`
	b.AtEnd = o.oneOf("atEnd", config.AtEndAsk, config.AtEndRefuse)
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
		if fault := config.RegionFault(m.Key); fault != "" {
			o.p.fail(m.Value, "%s, as --region has it", fault)
		}
		b.Regions[strings.Clone(m.Key)] = uint32(in.integer(m.Key, 1, quota.MaxWeight))
	}
}

// rejectRegions reports regions at a limit of calls in flight.
func (o *object) rejectRegions() {
	o.list = slices.DeleteFunc(slices.Clone(o.list), func(m source.Field) bool {
		if m.Key != "regions" && m.Key != "atEnd" {
			return false
		}
		o.p.fail(m.Value, "does not go with calls in flight, which each region counts for itself: leave it out, and give max for one region")
		return true
	})
}
