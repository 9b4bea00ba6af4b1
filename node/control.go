package node

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// control implements admin.Control, the admin API's only access to the node.
type control struct{ n *Node }

// Cluster implements admin.Control.
func (c control) Cluster(ctx context.Context) api.ClusterStatus {
	return c.n.cluster.Status(ctx)
}

// Join implements admin.Control.
func (c control) Join(ctx context.Context, m store.Member) error {
	_, known := c.n.store.Members()[m.ID] // members also call Join after a restart
	err := c.n.cluster.Join(ctx, m)
	if err == nil && !known {
		c.audit(ctx, store.ActionJoin, m.ID)
	}
	return err
}

// Leave implements admin.Control.
func (c control) Leave(ctx context.Context, id string) error {
	if id == c.n.cfg.ID { // audit first, because a node that has left cannot propose
		c.audit(ctx, store.ActionLeave, id)
		return c.n.cluster.Leave(ctx, id)
	}

	err := c.n.cluster.Leave(ctx, id)
	if err == nil {
		c.audit(ctx, store.ActionLeave, id)
	}
	return err
}

// Transfer implements admin.Control.
func (c control) Transfer(ctx context.Context, id string) error {
	err := c.n.cluster.Transfer(ctx, id)
	if err == nil {
		c.audit(ctx, store.ActionTransfer, id)
	}
	return err
}

// Audit implements admin.Audit.
func (c control) Audit(ctx context.Context, n int) ([]store.Audit, error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return nil, err
	}
	return c.n.store.Audit(n), nil
}

// Backup implements admin.Backups.
func (c control) Backup(ctx context.Context, w io.Writer, begin func()) error {
	if err := c.n.cluster.AwaitUsage(ctx); err != nil {
		return err
	}

	c.n.cluster.RecallBulkLeases(ctx)
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return err
	}

	c.audit(ctx, store.ActionBackup, "")
	begin()
	_, err := c.n.store.Backup(w, c.n.cfg.Version, c.n.cfg.Clock())
	return err
}

// NewUsageSpool implements admin.Backups.
func (c control) NewUsageSpool() *usage.Spool { return c.n.store.Usage().NewSpool() }

// Restore implements admin.Backups.
func (c control) Restore(ctx context.Context, b *store.Restorable) (uint64, []string, error) {
	done, err := c.n.cluster.Restore(ctx, b, admin.Origin(ctx))
	if err != nil {
		return 0, nil, err
	}
	if err := c.n.store.RestoreUsage(b); err != nil {
		return 0, nil, fmt.Errorf("APIs, quotas and consumers were restored, but usage records were not: %w", err)
	}

	if err := c.n.publisher.await(ctx, done.Index); err != nil {
		return 0, nil, err
	}
	return done.Index, c.n.cluster.AwaitServed(ctx, done.Index), nil
}

// audit records an admin action in the audit log. A failure is only logged, because the action itself has
// already succeeded.
func (c control) audit(ctx context.Context, action, subject string) {
	if c.n.store.Level() < store.Level3 {
		return
	}

	cmd := store.Command{Kind: store.KindAudit, By: admin.Origin(ctx), Action: action, Subject: subject}
	if _, err := c.n.cluster.Apply(ctx, cmd); err != nil {
		c.n.cfg.Logger.Warn("cannot record an admin action in the audit log",
			"action", action, "of", subject, "name", cmd.By.Name, "error", err)
	}
}

// Self implements admin.Control.
func (c control) Self() api.Self {
	return api.Self{
		Member:    c.n.Self(),
		ClusterID: c.n.store.ClusterID(),
		Fresh:     c.n.store.Fresh(),
		Region:    c.n.cfg.Links.Region,
	}
}

// lostAfter is how long a region must be silent before it can be removed. Regions exchange heartbeats every
// second.
const lostAfter = 5 * time.Second

// Regions implements admin.Regions.
func (c control) Regions() (out admin.RegionsReading) {
	now := c.n.cfg.Clock().UnixMilli()
	out.RegionsReading = c.n.store.Regions()
	out.Contacts = c.n.Contacts()
	out.Self = c.n.cfg.Links.Region

	windows := map[string][]quota.Reading{} // by API name
	for _, shared := range out.Limits {
		if windows[shared.Owner] == nil {
			windows[shared.Owner] = c.n.store.Readings(shared.Owner, now)
		}
		window := quota.Reading{Limit: shared.Limit}
		for _, r := range windows[shared.Owner] {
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
	hasName := func(r quota.RegionReading) bool { return r.Name == name }
	if linked < 0 && !slices.ContainsFunc(c.n.store.Regions().Others, hasName) {
		return admin.ErrNoRegion
	}
	if linked >= 0 && time.Since(contacts[linked].Last) < lostAfter {
		return conflictf("region %s is still running: it was in contact within the last %v, and only a lost region "+
			"can be removed. To withdraw its share, deploy the quotas without it in every region", name, lostAfter)
	}

	done, err := c.n.cluster.Apply(ctx, store.Command{
		Kind:   store.KindRegions,
		Region: quota.RegionEntry{Remove: name},
		By:     admin.Origin(ctx),
	})
	if err == nil {
		c.n.cluster.AwaitServed(ctx, done.Index)
	}
	return err
}

// refreshFor brings the replica up to date, checks that a product exists, and returns the cluster time.
func (c control) refreshFor(ctx context.Context, product string) (now int64, err error) {
	now, err = c.n.cluster.Refresh(ctx)
	if err != nil {
		return 0, err
	}
	if _, ok := c.n.store.API(product); !ok {
		return 0, catalog.ErrNotFound
	}
	return now, nil
}

// conflictf rejects a request that conflicts with the cluster's current state.
func conflictf(format string, args ...any) error {
	return &admin.Rejection{Conflict: true, Message: fmt.Sprintf(format, args...)}
}

// invalidf rejects a request as invalid.
func invalidf(format string, args ...any) error {
	return &admin.Rejection{Message: fmt.Sprintf(format, args...)}
}

// Ready implements admin.Control.
func (c control) Ready() ([]admin.Check, bool) {
	n := c.n
	checks := []admin.Check{
		{Name: "member", Problem: n.membershipProblem()},
		{Name: "leader", Problem: n.leaderProblem()},
		{Name: "serving", Problem: n.servingProblem()},
	}

	if problem, stale := n.cluster.DiskProblem(); stale {
		checks = append(checks, admin.Check{Name: "disk", Problem: problem})
	} else if problem != "" {
		checks = append(checks, admin.Check{Name: "disk", Note: problem})
	}
	if note := n.brokenFiles(); note != "" {
		checks = append(checks, admin.Check{Name: "files", Note: note})
	}
	if note := n.events.sharedCounters(); note != "" {
		checks = append(checks, admin.Check{Name: "callers", Note: note})
	}

	failing := slices.ContainsFunc(checks, func(check admin.Check) bool { return check.Problem != "" })
	return checks, !failing
}
