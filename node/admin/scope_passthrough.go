package admin

import (
	"context"
	"io"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// This file lists the methods that scopedControl passes through unfiltered, grouped by what keeps a scoped token from
// seeing or changing too much. Check that reason again before you call one from another route. The filtered methods
// are in scope_filter.go.

// These serve only unscopedOnly routes, which reject every scoped token before their handler runs.

func (c scopedControl) Join(ctx context.Context, m store.Member) error {
	return c.node.Join(ctx, m)
}

func (c scopedControl) Leave(ctx context.Context, id string) error {
	return c.node.Leave(ctx, id)
}

func (c scopedControl) Transfer(ctx context.Context, id string) error {
	return c.node.Transfer(ctx, id)
}

func (c scopedControl) RemoveRegion(ctx context.Context, name string) error {
	return c.node.RemoveRegion(ctx, name)
}

func (c scopedControl) Secrets(ctx context.Context) ([]api.Secret, error) {
	return c.node.Secrets(ctx)
}

func (c scopedControl) PutSecret(ctx context.Context, name string, to api.SecretChange) (pending []string, err error) {
	return c.node.PutSecret(ctx, name, to)
}

func (c scopedControl) DeleteSecret(ctx context.Context, name string) error {
	return c.node.DeleteSecret(ctx, name)
}

func (c scopedControl) AdoptSecrets(b *store.Restorable, backupKey string) error {
	return c.node.AdoptSecrets(b, backupKey)
}

func (c scopedControl) NewUsageSpool() *usage.Spool { return c.node.NewUsageSpool() }

func (c scopedControl) Backup(ctx context.Context, w io.Writer, begin func()) error {
	return c.node.Backup(ctx, w, begin)
}

func (c scopedControl) KeyChanges(
	ctx context.Context, b *store.Restorable,
) (list []store.KeyChange, restored, ended int, err error) {
	return c.node.KeyChanges(ctx, b)
}

func (c scopedControl) SuspensionChanges(b *store.Restorable) store.SuspensionChanges {
	return c.node.SuspensionChanges(b)
}

func (c scopedControl) Restore(ctx context.Context, b *store.Restorable) (index uint64, pending []string, err error) {
	return c.node.Restore(ctx, b)
}

// These describe the node or the cluster as a whole. Self is open to any scope, and Ready needs no token at all.

func (c scopedControl) Self() api.Self {
	return c.node.Self()
}

func (c scopedControl) Ready() (checks []Check, ready bool) {
	return c.node.Ready()
}

func (c scopedControl) SupportsChangeSets(ctx context.Context) bool {
	return c.node.SupportsChangeSets(ctx)
}

func (c scopedControl) HasBalances() bool {
	return c.node.HasBalances()
}

// These concern only the API or product that they are given. Its name comes from a byPath route, has passed
// request.checkScope, or is taken from the filtered list of APIs. The same goes for the product of a move, and for the
// consumers whose budgets are read.

func (c scopedControl) Consumers(
	ctx context.Context, owner string, search catalog.ConsumerSearch, n int,
) ([]*catalog.Consumer, error) {
	return c.node.Consumers(ctx, owner, search, n)
}

func (c scopedControl) Consumer(ctx context.Context, key, id string) (*catalog.Consumer, error) {
	return c.node.Consumer(ctx, key, id)
}

func (c scopedControl) ChangeConsumer(
	ctx context.Context, command catalog.ConsumerCommand,
) (pending []string, err error) {
	return c.node.ChangeConsumer(ctx, command)
}

func (c scopedControl) MoveConsumers(ctx context.Context, key, product string) (moved int, late []string, err error) {
	return c.node.MoveConsumers(ctx, key, product)
}

func (c scopedControl) Budgets(ctx context.Context, ids []string) (map[string]quota.Budget, error) {
	return c.node.Budgets(ctx, ids)
}

func (c scopedControl) Balance(
	ctx context.Context, product, consumer string,
) (b quota.Balance, prepaid bool, err error) {
	return c.node.Balance(ctx, product, consumer)
}

func (c scopedControl) Balances(
	ctx context.Context, product, after string, n int,
) (list []quota.Balance, prepaid bool, err error) {
	return c.node.Balances(ctx, product, after, n)
}

func (c scopedControl) TopUp(ctx context.Context, command store.TopUpCommand) (ToppedUp, error) {
	return c.node.TopUp(ctx, command)
}

func (c scopedControl) Refund(
	ctx context.Context, command store.RefundCommand,
) (list []store.Refunded, pending []string, err error) {
	return c.node.Refund(ctx, command)
}

func (c scopedControl) Owed(ctx context.Context, product, consumer string) uint64 {
	return c.node.Owed(ctx, product, consumer)
}

func (c scopedControl) CheckDelete(ctx context.Context, key string) error {
	return c.node.CheckDelete(ctx, key)
}

func (c scopedControl) Quota(ctx context.Context, key string) ([]quota.Reading, error) {
	return c.node.Quota(ctx, key)
}

func (c scopedControl) HasPrepaidLosses(product string) bool {
	return c.node.HasPrepaidLosses(product)
}

func (c scopedControl) Backends(
	ctx context.Context, key string,
) (traffic []cluster.TargetTraffic, down []DownTarget, missing []string) {
	return c.node.Backends(ctx, key)
}

func (c scopedControl) Stats(ctx context.Context, q stats.Query) (points []stats.Point, missing []string, err error) {
	return c.node.Stats(ctx, q)
}

// This serves a byPath route, and names only the owner's own consumers. It does refund every caller of the owner's
// limits, including the consumers of other teams' products, but only what they have lost there.

func (c scopedControl) RefundLosses(
	ctx context.Context, command store.RefundLossesCommand,
) (done *store.RefundedLosses, pending []string, err error) {
	return c.node.RefundLosses(ctx, command)
}

// These take a caller of an API in scope, who may belong to another team's product. Handlers first resolve the caller
// with findCaller, findKey or counterToChange, which check its owner, and callerLimits omits hidden counters.

func (c scopedControl) Callers(ctx context.Context, key string, value func(quota.By) []byte) ([]quota.Reading, error) {
	return c.node.Callers(ctx, key, value)
}

func (c scopedControl) ResetQuota(ctx context.Context, t quota.Target, value []byte) error {
	return c.node.ResetQuota(ctx, t, value)
}

func (c scopedControl) AdjustQuota(ctx context.Context, t quota.Target, value []byte, add int64) error {
	return c.node.AdjustQuota(ctx, t, value, add)
}

func (c scopedControl) ChangeOverride(
	ctx context.Context, command store.OverrideCommand,
) (pending []string, err error) {
	return c.node.ChangeOverride(ctx, command)
}

// These can affect other APIs, through URLs and products. Handlers first check a draft with checkOutlineScope, and a deploy or
// a deletion with Caller.denied. They pass the error of a deploy through redactRejection.

func (c scopedControl) PutAPI(ctx context.Context, doc *reader.Document, opts PutOptions) (Saved, error) {
	return c.node.PutAPI(ctx, doc, opts)
}

func (c scopedControl) DeployAPI(
	ctx context.Context, key string, revision uint64, cond catalog.Precondition,
) (Saved, error) {
	return c.node.DeployAPI(ctx, key, revision, cond)
}

func (c scopedControl) DeleteAPI(ctx context.Context, key string, cond catalog.Precondition) error {
	return c.node.DeleteAPI(ctx, key, cond)
}

func (c scopedControl) ApplyChangeSet(ctx context.Context, set cluster.ChangeSet) (pending []string, err error) {
	return c.node.ApplyChangeSet(ctx, set)
}

// These take the scope as their visible argument, and are what callerFilter and counterToChange are built on.

func (c scopedControl) LabelValues(
	key, label string, visible func(product string) bool,
) (values map[string]bool, all bool) {
	return c.node.LabelValues(key, label, visible)
}

func (c scopedControl) SharesLabelValue(key, label, value string, visible func(product string) bool) bool {
	return c.node.SharesLabelValue(key, label, value, visible)
}

// The remaining methods DO return data from outside the scope, so each new use must filter it. The current uses are:
//
//   - Catalog, Units and View: handlers look up names that are in scope, and check any others that they find.
//   - Deployable and URLOwner: conflictWarnings redacts or skips foreign names.
//   - SecretsFor: checkSecrets mentions only the document's own references.
//   - StoredOverrides: a review.Comparison looks up only the consumers that the request changes.
//   - FindCaller and FindKeys: findCaller and findKey check the owner, and usageReport leaves that to Usage.
//   - RunningUsage: the result only goes into Usage, which is filtered.
//   - Listen and RecentEvents: each event passes through eventFilter.
//   - Explain: the result passes through permitExplanation.
//   - Regions: its route is unscopedOnly, and a review reveals only the regions' names and whether they are reachable.

func (c scopedControl) Catalog(ctx context.Context) (*catalog.State, error) {
	return c.node.Catalog(ctx)
}

func (c scopedControl) StoredOverrides(key string) []quota.Override {
	return c.node.StoredOverrides(key)
}

func (c scopedControl) Units(ctx context.Context) *currency.Index {
	return c.node.Units(ctx)
}

func (c scopedControl) View(ctx context.Context, settle ...string) (View, error) {
	return c.node.View(ctx, settle...)
}

func (c scopedControl) Deployable(doc *reader.Document) error {
	return c.node.Deployable(doc)
}

func (c scopedControl) URLOwner(url string) string {
	return c.node.URLOwner(url)
}

func (c scopedControl) SecretsFor(owner *config.API) (all store.Secrets, unusable error) {
	return c.node.SecretsFor(owner)
}

func (c scopedControl) FindCaller(ctx context.Context, key, name string) (*catalog.Consumer, error) {
	return c.node.FindCaller(ctx, key, name)
}

func (c scopedControl) FindKeys(key, name string) []catalog.OwnedKey {
	return c.node.FindKeys(key, name)
}

func (c scopedControl) RunningUsage(ctx context.Context, key string) (*usage.Running, error) {
	return c.node.RunningUsage(ctx, key)
}

func (c scopedControl) Listen() (events <-chan api.Event, stop func()) {
	return c.node.Listen()
}

func (c scopedControl) RecentEvents() []api.RecentEvent {
	return c.node.RecentEvents()
}

func (c scopedControl) Explain(ctx context.Context, r proxy.ExplainRequest) (proxy.Explanation, error) {
	return c.node.Explain(ctx, r)
}

func (c scopedControl) Regions() RegionsReading {
	return c.node.Regions()
}
