package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
)

// lostAfter is how long a region must have been silent before it can be removed. Regions greet each other
// every second.
const lostAfter = 5 * time.Second

// Regions implements admin.Regions.
func (c control) Regions() (out admin.RegionsReading) {
	now := c.n.cfg.Clock().UnixMilli()
	out.RegionsReading, out.Contacts = c.n.store.Regions(), c.n.Contacts()
	out.Self = c.n.cfg.Links.Region
	windows := map[string][]quota.Reading{} // by domain
	for _, shared := range out.Limits {
		if windows[shared.Domain] == nil {
			windows[shared.Domain] = c.n.store.Readings(shared.Domain, now)
		}
		window := quota.Reading{Limit: shared.Limit}
		for _, r := range windows[shared.Domain] {
			if r.Name() == shared.Name() {
				window = r
			}
		}
		out.Windows = append(out.Windows, window)
	}
	return out
}

// RemoveRegion implements admin.Regions.
func (c control) RemoveRegion(ctx context.Context, name string) error {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return err
	}
	contacts := c.n.Contacts()
	linked := slices.IndexFunc(contacts, func(c link.Contact) bool { return c.Region == name })
	if linked < 0 && !slices.ContainsFunc(c.n.store.Regions().Others, func(r quota.RegionReading) bool { return r.Name == name }) {
		return admin.ErrNoRegion
	}
	if linked >= 0 && time.Since(contacts[linked].Last) < lostAfter {
		return &cluster.Rejection{Conflict: true, Message: fmt.Sprintf("region %s runs: it was in contact in the last %v. Only a lost region can be removed. To end its share, deploy the quotas without it in all regions", name, lostAfter)}
	}
	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindRegions, Region: quota.RegionEntry{Remove: name}, By: admin.Origin(ctx)})
	if err == nil {
		c.n.cluster.AwaitServed(ctx, done.Index)
	}
	return err
}
