package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	history "github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/usage"
)

// fakeControl is an in-memory Control. If err is set, every fallible method returns it. calls records the
// method calls.
type fakeControl struct {
	ChangeSets // only an empty apply works here; the others are tested on real nodes
	mu         sync.Mutex
	err        error
	calls      []string
	domains    map[string]catalog.Entry
	readings   []quota.Reading
	limits     []quota.Limit
	// usageZone is the time zone of the limits with usage records. It defaults to UTC.
	usageZone   string
	usageOthers []quota.LimitName
	uses        []slots.Use
	status      api.ClusterStatus

	explanation proxy.Explanation
	points      []stats.Point
	overview    Overview

	pending []string
	checks  []Check
	block   bool // block until ctx is done, then return its error
}

func (f *fakeControl) note(ctx context.Context, format string, args ...any) error {
	f.mu.Lock()
	f.calls = append(f.calls, fmt.Sprintf(format, args...))
	block := f.block
	f.mu.Unlock()
	if block {
		<-ctx.Done()
		return ctx.Err()
	}
	return f.err
}

func (f *fakeControl) Cluster(context.Context) api.ClusterStatus { return f.status }

func (f *fakeControl) Units(context.Context) *currency.Index { return nil }

func (f *fakeControl) Self() api.Self {
	return api.Self{Member: store.Member{ID: "n1", ClusterAddress: "127.0.0.1:7001", AdminAddress: "127.0.0.1:9001", ProxyAddress: "127.0.0.1:8001"}, ClusterID: "c"}
}

func (f *fakeControl) Join(ctx context.Context, m store.Member) error {
	return f.note(ctx, "join %+v", m)
}

func (f *fakeControl) Leave(ctx context.Context, id string) error {
	return f.note(ctx, "leave %s", id)
}

func (f *fakeControl) Transfer(ctx context.Context, id string) error {
	return f.note(ctx, "transfer %q", id)
}

func (f *fakeControl) APIs(ctx context.Context) ([]catalog.Summary, error) {
	var list []catalog.Summary
	for _, key := range slices.Sorted(maps.Keys(f.domains)) {
		e := f.domains[key]
		s := catalog.Summary{Key: e.Key, Name: e.Name, DraftRevision: e.Draft.Number, Endpoints: e.Endpoints, Offer: e.Draft.Offer}
		if e.Deployed.Number > 0 {
			s.DeployedRevision = &e.Deployed.Number
		}
		list = append(list, s)
	}
	return list, f.note(ctx, "domains")
}

func (f *fakeControl) API(ctx context.Context, key string) (catalog.Entry, error) {
	if err := f.note(ctx, "domain %s", key); err != nil {
		return catalog.Entry{}, err
	}
	e, ok := f.domains[key]
	if !ok {
		return e, ErrNotFound
	}
	return e, nil
}

func (f *fakeControl) PutAPI(ctx context.Context, doc *reader.Document, opts PutOptions) (Saved, error) {
	key, from := doc.API.Key, ""
	if opts.Files != nil {
		from = fmt.Sprintf(" from %q", opts.Files)
	}
	if err := f.note(ctx, "put %s {Deploy:%t MustBeNew:%t}%s %s", key, opts.Deploy, opts.MustBeNew, from, doc.JSON); err != nil {
		return Saved{}, err
	}
	e, taken := f.domains[key]
	if !opts.If.Holds(e.Draft.Serial) {
		return Saved{}, ErrPrecondition
	}
	if taken && opts.MustBeNew {
		return Saved{}, &Rejection{Conflict: true, Message: fmt.Sprintf("there is a domain %q already", key)}
	}
	return Saved{Revision: e.Draft.Number + 1, Serial: 100, Pending: f.pending}, nil
}

func (f *fakeControl) Deployable(*reader.Document) error { return nil }

func (f *fakeControl) URLOwner(string) string { return "" }

func (f *fakeControl) DeployAPI(ctx context.Context, key string, revision uint64, cond catalog.Precondition) (Saved, error) {
	asked := "deploy " + key
	if revision != 0 {
		asked += fmt.Sprintf(", revision %d", revision)
	}
	if err := f.note(ctx, "%s", asked); err != nil {
		return Saved{}, err
	}
	e, ok := f.domains[key]
	if !ok {
		return Saved{}, ErrNotFound
	}
	if !cond.Holds(e.Draft.Serial) {
		return Saved{}, ErrPrecondition
	}
	rev := e.Draft
	if revision != 0 {
		past, ok := e.Past(revision)
		if !ok {
			return Saved{}, catalog.ErrNoRevision
		}
		rev = past.Revision
	}
	e.Deployed = rev
	f.domains[key] = e
	return Saved{Revision: rev.Number, Serial: e.Draft.Serial, Pending: f.pending}, nil
}

func (f *fakeControl) Backup(ctx context.Context, w io.Writer, begin func()) error {
	if err := f.note(ctx, "backup"); err != nil {
		return err
	}
	begin()
	_, err := io.WriteString(w, "a backup")
	return err
}

func (f *fakeControl) KeyChanges(ctx context.Context, b *store.Restorable) ([]store.KeyChange, int, int, error) {
	return []store.KeyChange{{Domain: "shop", Consumer: "kim", Prefix: "tg_abcd", Valid: true}, {Domain: "shop", Consumer: "lee", Prefix: "tg_efgh"}}, 1, 1, f.note(ctx, "keys of %s", b.Info.ClusterID)
}

func (f *fakeControl) SuspensionChanges(*store.Restorable) store.SuspensionChanges {
	return store.SuspensionChanges{}
}

func (f *fakeControl) Restore(ctx context.Context, b *store.Restorable) (uint64, []string, error) {
	return 77, nil, f.note(ctx, "restore %s", b.Info.ClusterID)
}

func (f *fakeControl) Rejections(ctx context.Context, q RejectionsQuery) (history.Result, []string, error) {
	return history.Result{}, nil, f.note(ctx, "rejections %s %s", q.APIOrProduct, q.ID)
}

func (f *fakeControl) Audit(ctx context.Context, n int) ([]store.Audit, error) {
	by := Origin(ctx)
	list := []store.Audit{
		{At: 1700000000000, Name: by.Name, Role: by.Role, Address: by.Address, Action: store.ActionDeploy, Subject: "shop", Revision: 3},
		{At: 1600000000000, Name: "kim", Role: "admin", Address: "192.0.2.1", Action: store.ActionLeave, Subject: "n3"},
	}
	return list[:min(n, len(list))], f.note(ctx, "audit %d", n)
}

func (f *fakeControl) DeleteAPI(ctx context.Context, key string, cond catalog.Precondition) error {
	if err := f.note(ctx, "delete %s", key); err != nil {
		return err
	}
	e, ok := f.domains[key]
	if !ok {
		return fmt.Errorf("delete: %w", ErrNotFound)
	}
	if !cond.Holds(e.Draft.Serial) {
		return ErrPrecondition
	}
	return nil
}

func (f *fakeControl) Quota(ctx context.Context, key string) ([]quota.Reading, error) {
	if err := f.note(ctx, "quota %s", key); err != nil {
		return nil, err
	}
	if _, ok := f.domains[key]; !ok {
		return nil, ErrNotFound
	}
	return f.readings, nil
}

func (f *fakeControl) Explain(ctx context.Context, r proxy.ExplainRequest) (proxy.Explanation, error) {
	return f.explanation, f.note(ctx, "explain {Method:%s URL:%s Headers:%v ClientIP:%v}", r.Method, r.URL, r.Headers, r.ClientIP)
}

func (f *fakeControl) Ready() ([]Check, bool) {
	failed := func(c Check) bool { return c.Problem != "" }
	return f.checks, !slices.ContainsFunc(f.checks, failed)
}

func (f *fakeControl) Callers(ctx context.Context, key string, value func(quota.By) []byte) ([]quota.Reading, error) {
	var list []quota.Reading
	for _, r := range f.readings {
		if r.By != quota.ByAll && len(value(r.By)) > 0 {
			r.Used++
			list = append(list, r)
		}
	}
	return list, f.note(ctx, "callers %s", key)
}

func (f *fakeControl) Top(ctx context.Context, key string, n int, nearest bool) ([]quota.CallerReading, error) {
	return nil, f.note(ctx, "top %s %d %t", key, n, nearest)
}

func (f *fakeControl) LabelValues(string, string, func(string) bool) (map[string]bool, bool) {
	return map[string]bool{"ours": true}, false
}

func (f *fakeControl) SharesLabelValue(string, string, string, func(string) bool) bool { return false }

func (f *fakeControl) FindCaller(_ context.Context, key, name string) (*catalog.Consumer, error) {
	if name != kim.ID {
		return nil, nil
	}
	who := *kim
	who.Owner = key
	return &who, nil
}

func (f *fakeControl) InFlight(_ context.Context, _ string) ([]quota.Limit, []slots.Use, []string) {
	return f.limits, f.uses, nil
}

func (f *fakeControl) ResetQuota(ctx context.Context, t quota.Target, value []byte) error {
	return f.note(ctx, "reset %s %+v %x of %d", t.Owner, t.Name, value, t.Window)
}

func (f *fakeControl) AdjustQuota(ctx context.Context, t quota.Target, value []byte, add int64) error {
	return f.note(ctx, "adjust %s %+v %x of %d by %d", t.Owner, t.Name, value, t.Window, add)
}

func (f *fakeControl) Consumers(ctx context.Context, domain string, by catalog.ConsumerSearch, n int) ([]*catalog.Consumer, error) {
	return []*catalog.Consumer{kim}, f.note(ctx, "consumers %s behind %q, %d", domain, by.After, n)
}

// kim is a consumer with a key.
var kim = &catalog.Consumer{Owner: "shop", ID: "kim", Plan: "pro", Keys: []catalog.Key{{Prefix: "tg_12345678", Created: 1_500_000_000_000}}}

func (f *fakeControl) Consumer(ctx context.Context, domain, id string) (*catalog.Consumer, error) {
	if id != kim.ID {
		return nil, catalog.ErrNoConsumer
	}
	return kim, f.note(ctx, "consumer %s", domain)
}

func (f *fakeControl) ChangeConsumer(ctx context.Context, c catalog.ConsumerCommand) ([]string, error) {
	if c.Op == catalog.AddKey && f.err == nil { // store the key for the response
		own := *kim
		own.Keys = append(own.Keys[:1:1], catalog.Key{Prefix: c.Prefix, Digest: c.Digest, Created: 1_600_000_000_000})
		kim = &own
	}
	return f.pending, f.note(ctx, "change %d of %s in %s", c.Op, c.ID, c.Owner)
}

func (f *fakeControl) TakeIn(ctx context.Context, domain string, list []catalog.ConsumerImport, dryRun bool) (Imported, error) {
	return Imported{Pending: f.pending}, f.note(ctx, "take %d consumers into %s, dry run %t", len(list), domain, dryRun)
}

func (f *fakeControl) MoveConsumers(ctx context.Context, domain, product string) (int, []string, error) {
	return 2, nil, f.note(ctx, "move the consumers of %s to %s", domain, product)
}

func (f *fakeControl) Usage(ctx context.Context, q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, bool, error) {
	if err := f.note(ctx, "usage %s of %s from %s to %s by %q in %s", q.Caller, q.Owner, q.From.Format(time.RFC3339), q.To.Format(time.RFC3339), by, zone); err != nil {
		return usage.Sums{}, false, err
	}
	return usage.Sums{
		Groups: []usage.Sum{{Key: "acme", Name: "Acme", Units: 7, Lost: 1}, {Key: "globex", Units: 5}},
		Limits: []quota.LimitName{{Period: quota.Period{Unit: quota.Day, Zone: cmp.Or(f.usageZone, "UTC")}, By: quota.ByConsumer}},
		Others: f.usageOthers,
	}, true, nil
}

func (f *fakeControl) Stats(ctx context.Context, q stats.Query) ([]stats.Point, []string, error) {
	if err := f.note(ctx, "stats %+v", q); err != nil {
		return nil, nil, err
	}
	if _, ok := f.domains[q.API]; !ok {
		return nil, nil, ErrNotFound
	}
	return f.points, f.pending, nil
}

func (f *fakeControl) Overview(ctx context.Context) (Overview, error) {
	f.overview.Missing = f.pending
	return f.overview, f.note(ctx, "overview")
}

func (f *fakeControl) RecentEvents() []api.RecentEvent {
	return []api.RecentEvent{{At: 7, Event: api.Event{Type: "quotaAlert", Domain: "shop"}}}
}

func (f *fakeControl) Listen() (<-chan api.Event, func()) {
	events := make(chan api.Event, 1)
	events <- api.Event{Type: "quotaAlert", Domain: "shop", Window: 60, Percent: 80}
	return events, func() {}
}

func (f *fakeControl) SupportsChangeSets(context.Context) bool { return true }

func (f *fakeControl) Catalog(context.Context) (*catalog.State, error) {
	return catalog.NewState(), f.err
}

func (f *fakeControl) Overrides(context.Context, string) []store.Override { return nil }

func (f *fakeControl) StoredOverrides(string) []quota.Override { return nil }

func (f *fakeControl) ChangeOverride(ctx context.Context, c store.OverrideCommand) ([]string, error) {
	return nil, f.note(ctx, "override %v", c)
}

func (f *fakeControl) FindKeys(string, string) []catalog.OwnedKey { return nil }

func (f *fakeControl) Budgets(context.Context, []string) (map[string]quota.Budget, error) {
	return nil, nil
}

func (f *fakeControl) Backends(context.Context, string) ([]cluster.TargetTraffic, []DownTarget, []string) {
	return nil, nil, nil
}

func (f *fakeControl) View(context.Context, ...string) (View, error) { return emptyView{}, f.err }

// emptyView is a replica without consumers or counters.
type emptyView struct{ View }

func (emptyView) Version() store.Version { return store.Version{} }

func (emptyView) FreeUnits(string) map[string]uint64 { return nil }

func (emptyView) Now() int64 { return 0 }

func (emptyView) Consumers(string, catalog.ConsumerSearch) []*catalog.Consumer { return nil }

func (emptyView) FindCaller(string, string) *catalog.Consumer { return nil }

func (emptyView) Balance(string, string) quota.Balance { return quota.Balance{} }
