package node

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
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

// APIs implements admin.Control.
func (c control) APIs(ctx context.Context) ([]catalog.Summary, error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return nil, err
	}
	return c.n.store.APIs(), nil
}

// API implements admin.Control.
func (c control) API(ctx context.Context, key string) (catalog.Entry, error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return catalog.Entry{}, err
	}
	e, ok := c.n.store.API(key)
	if !ok {
		return catalog.Entry{}, catalog.ErrNotFound
	}
	return e, nil
}

// PutAPI implements admin.Control.
func (c control) PutAPI(ctx context.Context, doc *reader.Document, opts admin.PutOptions) (admin.Saved, error) {
	put := catalog.Put(doc.Draft(), opts.Deploy)
	put.MustBeNew, put.If, put.By.Note, put.Files = opts.MustBeNew, opts.If, opts.Note, opts.Files
	return c.change(ctx, put, opts.Deploy)
}

// Deployable implements admin.Control.
func (c control) Deployable(doc *reader.Document) error {
	draft := doc.Draft()
	return c.n.store.Deployable(&draft)
}

// Units implements admin.Units.
func (c control) Units(ctx context.Context) *currency.Index {
	_ = c.n.publisher.await(ctx, c.n.store.Applied()) // this only fails once the request can't change anything
	return c.n.units.Load()
}

// URLOwner implements admin.Control.
func (c control) URLOwner(url string) string { return c.n.store.URLOwner(url) }

// DeployAPI implements admin.Control.
func (c control) DeployAPI(ctx context.Context, key string, revision uint64, cond catalog.Precondition) (admin.Saved, error) {
	deploy := catalog.RollBack(key, revision)
	deploy.If = cond
	return c.change(ctx, deploy, true)
}

// DeleteAPI implements admin.Control.
func (c control) DeleteAPI(ctx context.Context, key string, cond catalog.Precondition) error {
	remove := catalog.Delete(key)
	remove.If = cond
	_, err := c.change(ctx, remove, true)
	return err
}

// change applies a catalog command. If the live argument is true, it also waits until the members serve the
// result. Members that don't respond are listed in Saved.Pending.
func (c control) change(ctx context.Context, cmd catalog.Command, live bool) (admin.Saved, error) {
	note := cmd.By.Note
	cmd.By = admin.Origin(ctx)
	cmd.By.Note = note
	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindCatalog, Catalog: &cmd})
	saved := admin.Saved{Revision: done.Revision, Serial: done.Serial}
	if err == nil && live {
		if err = c.n.publisher.await(ctx, done.Index); err == nil {
			saved.Pending = c.n.cluster.AwaitServed(ctx, done.Index)
		}
	}
	return saved, err
}

// Quota implements admin.Control.
func (c control) Quota(ctx context.Context, key string) ([]quota.Reading, error) {
	c.n.cluster.Settle(ctx, key)
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	if _, ok := c.n.store.API(key); !ok {
		return nil, catalog.ErrNotFound
	}
	return withoutBalances(c.n.store.Readings(key, now)), nil
}

// Callers implements admin.Quotas.
func (c control) Callers(ctx context.Context, key string, value func(quota.By) []byte) ([]quota.Reading, error) {
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	return withoutBalances(c.n.store.CallerReadings(key, now, value)), nil
}

// Top implements admin.Quotas.
func (c control) Top(ctx context.Context, key string, n int, nearest bool) ([]quota.CallerReading, error) {
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	order := quota.MostUsed
	if nearest {
		order = quota.Nearest
	}
	top := slices.DeleteFunc(c.n.store.TopCallers(key, now, n, order), func(r quota.CallerReading) bool { return r.Prepaid })
	c.n.store.NameCallers(key, top)
	return top, nil
}

// ResetQuota implements admin.Quotas.
func (c control) ResetQuota(ctx context.Context, t quota.Target, value []byte) error {
	return c.changeWindow(ctx, store.Command{Kind: store.KindReset, Target: t}, value)
}

// AdjustQuota implements admin.Quotas.
func (c control) AdjustQuota(ctx context.Context, t quota.Target, value []byte, add int64) error {
	return c.changeWindow(ctx, store.Command{Kind: store.KindAdjust, Target: t, Add: add}, value)
}

// changeWindow resets or adjusts the current window, and waits until all reachable members have applied the
// change.
func (c control) changeWindow(ctx context.Context, cmd store.Command, value []byte) error {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return err
	}
	rule, ok := c.n.store.QuotaRule(cmd.Target.Owner, cmd.Target.Name)
	if !ok {
		if _, exists := c.n.store.API(cmd.Target.Owner); !exists {
			return catalog.ErrNotFound
		}
		return quota.ErrNoLimit
	}
	if rule.Meter && cmd.Kind == store.KindAdjust {
		return &admin.Rejection{Message: "this is a meter, which only counts and has no limit to adjust"}
	}
	if rule.IsBucket() && cmd.Kind == store.KindAdjust {
		return &admin.Rejection{Message: "this is a token bucket, which has no window to adjust; reset it to fill it"}
	}
	if store.HasNamedCallers(rule.By) && len(value) <= store.MaxCallerBytes {
		cmd.Caller = string(value)
	}
	if rule.By == quota.ByKey {
		c.n.store.NameKeys(cmd.Target.Owner, &cmd.Caller)
	}
	cmd.Target.Name = rule.Limit.Name()
	if rule.By != quota.ByAll {
		cmd.Target.Caller = quota.DigestOf(rule.Seed, value)
		c.n.cluster.Settle(ctx, cmd.Target.Owner) // the window may exist only in an unreported bulk lease
	}
	cmd.By = admin.Origin(ctx)
	done, err := c.n.cluster.Apply(ctx, cmd)
	if err == nil {
		c.n.cluster.AwaitServed(ctx, done.Index)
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
	c.n.cluster.RecallBulkLeases(ctx)
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return err
	}
	c.audit(ctx, store.ActionBackup, "")
	begin()
	_, err := c.n.store.Backup(w, c.n.cfg.Version, c.n.cfg.Clock())
	return err
}

// KeyChanges implements admin.Backups.
func (c control) KeyChanges(ctx context.Context, b *store.Restorable) (list []store.KeyChange, restored, ended int, err error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return nil, 0, 0, err
	}
	return c.n.store.KeyChanges(b)
}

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
func (c control) audit(ctx context.Context, action, of string) {
	if c.n.store.Level() < store.Level3 {
		return
	}
	act := store.Command{Kind: store.KindAudit, By: admin.Origin(ctx), Action: action, Subject: of}
	if _, err := c.n.cluster.Apply(ctx, act); err != nil {
		c.n.cfg.Logger.Warn("cannot record an admin action in the audit log", "action", action, "of", of, "name", act.By.Name, "error", err)
	}
}

// Listen implements admin.Events.
func (c control) Listen() (<-chan api.Event, func()) { return c.n.events.listen() }

// RecentEvents implements admin.Events.
func (c control) RecentEvents() []api.RecentEvent { return c.n.events.list() }

// Consumers implements admin.Consumers.
func (c control) Consumers(ctx context.Context, domain string, by catalog.ConsumerSearch, n int) ([]*catalog.Consumer, error) {
	if _, err := c.API(ctx, domain); err != nil {
		return nil, err
	}
	return c.n.store.FindConsumers(domain, by, n), nil
}

// Consumer implements admin.Consumers.
func (c control) Consumer(ctx context.Context, domain, id string) (*catalog.Consumer, error) {
	if _, err := c.API(ctx, domain); err != nil {
		return nil, err
	}
	if found := c.n.store.ConsumerOf(domain, id); found != nil {
		return found, nil
	}
	return nil, catalog.ErrNoConsumer
}

// ChangeConsumer implements admin.Consumers.
func (c control) ChangeConsumer(ctx context.Context, change catalog.ConsumerCommand) (pending []string, err error) {
	if _, err := c.API(ctx, change.Owner); err != nil {
		return nil, err
	}
	if c.n.store.Level() < store.Level6 { // older members cannot decode a partial update
		change = change.Resolved(c.n.store.ConsumerOf(change.Owner, change.ID))
	}
	done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindConsumer, Consumer: change, By: admin.Origin(ctx)})
	if err != nil {
		return nil, err
	}
	return c.n.cluster.AwaitServed(ctx, done.Index), nil
}

// TakeIn implements admin.Consumers.
func (c control) TakeIn(ctx context.Context, domain string, list []catalog.ConsumerImport, dryRun bool) (admin.Imported, error) {
	if _, err := c.API(ctx, domain); err != nil {
		return admin.Imported{}, err
	}
	rest, changes, faults := c.n.store.PlanConsumerImport(domain, list)
	if faults != nil || rest == nil {
		return admin.Imported{Changes: changes, Faults: faults}, nil
	}
	change := catalog.ImportConsumers(domain, rest)
	change.By = admin.Origin(ctx)
	cmd := store.Command{Kind: store.KindCatalog, Catalog: &change}
	if size := len(cmd.Append(nil)); size > store.MaxCommandBytes {
		parts := size/store.MaxCommandBytes + 1
		return admin.Imported{}, &admin.Rejection{Message: fmt.Sprintf("%d consumers are too many for one change: split the list into %d parts", len(rest), parts)}
	}
	if dryRun {
		return admin.Imported{Changes: changes}, nil
	}
	done, err := c.n.cluster.Apply(ctx, cmd)
	if err != nil {
		return admin.Imported{}, err
	}
	return admin.Imported{Changes: changes, Pending: c.n.cluster.AwaitServed(ctx, done.Index)}, nil
}

// MoveConsumers implements admin.Consumers.
func (c control) MoveConsumers(ctx context.Context, domain, product string) (moved int, late []string, err error) {
	for _, key := range []string{domain, product} {
		if _, err := c.API(ctx, key); err != nil {
			return 0, nil, err
		}
	}
	moved = c.n.store.CountConsumers(domain)
	change := func(cmd catalog.Command) (uint64, error) {
		cmd.By = admin.Origin(ctx)
		done, err := c.n.cluster.Apply(ctx, store.Command{Kind: store.KindCatalog, Catalog: &cmd})
		return done.Index, err
	}
	index, err := change(catalog.Move(domain, product))
	if err != nil || !c.n.store.Moving(domain, product) {
		return moved, nil, err
	}
	// A node that has not applied the move does not count requests against the product, so we don't carry the
	// counts over while such a node is serving. An unreachable node is different: it can only spend its leases,
	// which already count as used. Waiting for that node would give the consumers a fresh quota for as long as
	// it is down.
	late = c.n.cluster.AwaitServed(ctx, index)
	silent := c.n.cluster.RecallLeases(ctx, domain, product)
	if slices.ContainsFunc(late, func(id string) bool { return !slices.Contains(silent, id) }) {
		return moved, late, nil
	}
	index, err = change(catalog.Carry(domain, product))
	if err == nil {
		c.n.cluster.AwaitServed(ctx, index)
	}
	return moved, nil, err
}

// Explain implements admin.Control.
func (c control) Explain(ctx context.Context, r proxy.ExplainRequest) (proxy.Explanation, error) {
	if c.n.currentPhase() == starting {
		return proxy.Explanation{}, admin.ErrNotServing
	}
	r.Counters = func(domain string, caller func(quota.By) []byte) (int64, []quota.Reading, error) {
		return c.counters(ctx, domain, caller)
	}
	r.InFlight = func(key string) []slots.Use {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		_, uses, _ := c.slotsInUse(ctx, key)
		return uses
	}
	r.Native = func(key string) bool {
		e, _ := c.n.store.API(key)
		stored, err := e.Deployed.JSON()
		return err == nil && formats.IsNative(stored)
	}
	var err error
	if scope := admin.ScopeOf(ctx); r.Consumer != "" {
		r.FindConsumer = func(domain string) (who *catalog.Consumer) {
			if scope.Includes(domain) { // otherwise, the error would name an API that the caller may not know about
				who, err = c.explainedConsumer(domain, r.Consumer, scope.Includes)
			}
			return who
		}
	}
	e := c.n.proxy.Explain(r)
	return e, err
}

// counters implements plugin.Counters. It uses a short timeout so that a missing leader does not delay the rest
// of the explanation.
func (c control) counters(ctx context.Context, key string, caller func(quota.By) []byte) (now int64, list []quota.Reading, err error) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	c.n.cluster.Settle(ctx, key)
	if now, err = c.n.cluster.Refresh(ctx); err != nil {
		return 0, nil, err
	}
	own := c.n.store.CallerReadings(key, now, caller)
	for _, r := range c.n.store.Readings(key, now) {
		if at := slices.IndexFunc(own, func(o quota.Reading) bool { return o.Name() == r.Name() }); at >= 0 {
			r = own[at]
		}
		list = append(list, r)
	}
	return now, list, nil
}

// Ready implements admin.Control.
func (c control) Ready() ([]admin.Check, bool) {
	n := c.n
	checks := []admin.Check{{Name: "member"}, {Name: "leader"}, {Name: "serving"}}
	if member, removed := n.cluster.Membership(); removed {
		checks[0].Problem = "this node was removed from the cluster; restart it with --join to rejoin"
	} else if why := n.whyNotJoined(); !member && why != "" {
		checks[0].Problem = "this node is not in a cluster yet and is still trying to join: " + why
	} else if !member {
		checks[0].Problem = "this node is not in a cluster yet: add it with POST /v1/cluster/join on a member"
	} else if refused := n.rejectionReason(); refused != "" {
		checks[0].Problem = "the cluster rejected this node: " + refused
	} else if claimed := n.membershipConflict(); claimed != "" {
		checks[0].Problem = claimed
	} else if diverged := n.cluster.Diverged(); diverged != "" {
		checks[0].Problem = diverged
	}
	if leader, _ := n.store.Leader(); leader == "" {
		checks[1].Problem = "no known leader"
		if why := n.transport.UnexpectedPeer(); why != "" {
			checks[1].Problem += "; " + why
		}
	}
	checks[2].Problem = n.publisher.problem()
	switch n.currentPhase() {
	case starting:
		checks[2].Problem = n.whyStarting()
	case stopping:
		checks[2].Problem = "stopping"
	}
	if slow := n.store.DiskSlow(); slow != "" {
		checks = append(checks, admin.Check{Name: "disk", Problem: slow})
	}
	if note := n.brokenFiles(); note != "" {
		checks = append(checks, admin.Check{Name: "files", Note: note})
	}
	if note := n.events.sharedCounters(); note != "" {
		checks = append(checks, admin.Check{Name: "callers", Note: note})
	}
	ready := true
	for _, check := range checks {
		ready = ready && check.Problem == ""
	}
	return checks, ready
}

// InFlight implements admin.Quotas.
func (c control) InFlight(ctx context.Context, key string) (limits []quota.Limit, uses []slots.Use, missing []string) {
	limits, uses, missing = c.slotsInUse(ctx, key)
	var keys []*string
	for i := range uses {
		if uses[i].Limit.By == quota.ByKey {
			keys = append(keys, &uses[i].Caller)
		}
	}
	c.n.store.NameKeys(key, keys...)
	return limits, uses, missing
}

// slotsInUse is like InFlight, but identifies keys by their counter IDs.
func (c control) slotsInUse(ctx context.Context, key string) (limits []quota.Limit, uses []slots.Use, missing []string) {
	e, _ := c.n.store.API(key)
	limits = slices.DeleteFunc(slices.Clone(e.Deployed.Limits), func(of quota.Limit) bool { return !of.InFlight })
	if len(limits) > 0 {
		uses, missing = c.n.cluster.SlotsInUse(ctx, key)
	}
	return limits, uses, missing
}

// Usage implements admin.Usage.
func (c control) Usage(ctx context.Context, q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, bool, error) {
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return usage.Sums{}, false, err
	}
	// Check both before summing. Otherwise a record that arrived in between would be omitted without a warning.
	pending := c.n.store.UsagePending(q, now)
	_, missing := c.n.store.Usage().Missing()
	sums, err := c.n.store.UsageSum(q, by, zone)
	if err != nil {
		return usage.Sums{}, false, err
	}
	if _, known := c.n.store.API(q.Owner); !known && len(sums.Groups) == 0 && !pending { // a deleted API may still have records
		return usage.Sums{}, false, catalog.ErrNotFound
	}
	sums.Pending = pending
	return sums, !missing, nil
}
