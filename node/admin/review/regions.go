package review

import (
	"fmt"
	"slices"
	"sync"

	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// RegionsReading is a node's view of the other regions.
type RegionsReading struct {
	quota.RegionsReading
	// Contacts are this node's contacts, sorted by region.
	Contacts []link.Contact
	// Windows contains the current window for each entry in Limits.
	Windows []quota.Reading
}

// UnknownRegions finds quotas that name a region to which there is no link. Such a quota would wait for that
// region forever, so these problems prevent a deploy.
func UnknownRegions(limits Limits, doc *reader.Document) (problems []config.Problem) {
	readRegions := sync.OnceValue(limits.Regions)
	eachShared(doc, func(limit *quota.Limit, path string) {
		regions := readRegions()
		if regions.Self == "" { // a cluster with no region name rejects the quota anyway
			return
		}

		for _, share := range limit.Regions {
			if !regions.knows(share.Name) {
				problems = append(problems, describe.Problemf(path+describe.PathSegment(share.Name),
					"is a region without a --link, so the quota would wait for it and fail every request. "+
						"Correct the name, or connect the region first"))
			}
		}
	})
	return problems
}

// regionWarnings warns about quotas that give this region no share, or that depend on an unreachable region.
func (r *Reviewer) regionWarnings(doc *reader.Document) (warnings []config.Problem) {
	readRegions := sync.OnceValue(r.Limits.Regions)
	eachShared(doc, func(limit *quota.Limit, path string) {
		regions := readRegions()
		if regions.Self != "" && !hasShare(limit, regions.Self) {
			warnings = append(warnings, describe.Problemf(path,
				"gives no share to this region, %s, so its requests must wait for units from other regions",
				regions.Self))
		}

		agreed := slices.ContainsFunc(regions.Limits, func(live quota.SharedReading) bool {
			return live.Owner == doc.API.Key && live.Limit.Equal(*limit) && len(live.WaitsFor) == 0
		})
		for _, name := range regions.unreachable() {
			var effect string
			switch {
			case !agreed:
				effect = "the new limit and shares cannot take effect before it responds, " +
					"and requests that this region has no units for fail with HTTP 503 (error 50300)"
			case limit.RejectAtEnd || !hasShare(limit, name):
				continue
			default:
				effect = "once this region has used its share, requests fail with HTTP 503 (error 50300) until it responds"
			}
			warnings = append(warnings, describe.Problemf(path,
				"region %s is unreachable: %s; see `tollgate regions`", name, effect))
		}
	})
	return warnings
}

func hasShare(limit *quota.Limit, region string) bool {
	return slices.ContainsFunc(limit.Regions, func(share quota.RegionShare) bool { return share.Name == region })
}

// knows reports whether a region is this one, is recorded in the cluster's state, or has a link.
func (r *RegionsReading) knows(region string) bool {
	return r.Self == region ||
		slices.ContainsFunc(r.Others, func(o quota.RegionReading) bool { return o.Name == region }) ||
		slices.ContainsFunc(r.Contacts, func(c link.Contact) bool { return c.Region == region })
}

// unreachable returns the regions that this node or its leader cannot reach, except for removed ones.
func (r *RegionsReading) unreachable() (names []string) {
	for _, o := range r.Others {
		failing := slices.ContainsFunc(r.Contacts, func(c link.Contact) bool {
			return c.Region == o.Name && (c.Err != "" || c.Last.IsZero())
		})
		if !o.Removed && (o.Unreachable || failing) {
			names = append(names, o.Name)
		}
	}
	return names
}

// eachShared calls visit for each limit that is shared between regions, passing the JSON path of the limit's
// regions field.
func eachShared(doc *reader.Document, visit func(limit *quota.Limit, path string)) {
	d := DialectOf(doc)
	seen := map[string]int{} // limits seen so far, by endpoint
	for _, c := range doc.API.AllLimits() {
		i := seen[c.Endpoint]
		seen[c.Endpoint]++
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
