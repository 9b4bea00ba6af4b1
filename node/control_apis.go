package node

import (
	"context"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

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
	put.MustBeNew = opts.MustBeNew
	put.If = opts.If
	put.By.Note = opts.Note
	put.Files = opts.Files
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
func (c control) DeployAPI(
	ctx context.Context, key string, revision uint64, cond catalog.Precondition,
) (admin.Saved, error) {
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
	if err != nil || !live {
		return saved, err
	}

	saved.Pending, err = c.awaitPublished(ctx, done.Index)
	return saved, err
}

// awaitPublished waits until this node, and then all reachable members, serve the APIs as of a log index. It returns
// the members that did not confirm that.
func (c control) awaitPublished(ctx context.Context, index uint64) (pending []string, err error) {
	if err := c.n.publisher.await(ctx, index); err != nil {
		return nil, err
	}
	return c.n.cluster.AwaitServed(ctx, index), nil
}

// Catalog implements admin.ChangeSets.
func (c control) Catalog(ctx context.Context) (*catalog.State, error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return nil, err
	}
	return c.n.store.Catalog(), nil
}

// SupportsChangeSets implements admin.ChangeSets.
func (c control) SupportsChangeSets(ctx context.Context) bool {
	return c.n.cluster.Supports(ctx, store.Level8)
}

// ApplyChangeSet implements admin.ChangeSets.
func (c control) ApplyChangeSet(ctx context.Context, set cluster.ChangeSet) (pending []string, err error) {
	done, err := c.n.cluster.ApplyChangeSet(ctx, set)
	if err != nil {
		return nil, err
	}

	return c.awaitPublished(ctx, done.Index)
}

// Explain implements admin.Control.
func (c control) Explain(ctx context.Context, r proxy.ExplainRequest) (proxy.Explanation, error) {
	if c.n.currentPhase() == starting {
		return proxy.Explanation{}, admin.ErrNotServing
	}

	r.Counters = func(apiName string, caller func(quota.By) []byte) (int64, []quota.Reading, error) {
		return c.counters(ctx, apiName, caller)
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
	if r.Consumer != "" {
		scope := admin.ScopeOf(ctx)
		r.FindConsumer = func(apiName string) (consumer *catalog.Consumer) {
			if scope.Includes(apiName) { // otherwise, the error would name an API that the caller may not know about
				consumer, err = c.explainedConsumer(apiName, r.Consumer, scope.Includes)
			}
			return consumer
		}
	}

	e := c.n.proxy.Explain(r)
	return e, err
}

// counters implements plugin.Counters. It uses a short timeout so that a missing leader does not delay the rest
// of the explanation.
func (c control) counters(
	ctx context.Context, key string, caller func(quota.By) []byte,
) (now int64, list []quota.Reading, err error) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	c.n.cluster.Settle(ctx, key)
	if now, err = c.n.cluster.Refresh(ctx); err != nil {
		return 0, nil, err
	}

	callerReadings := c.n.store.CallerReadings(key, now, caller)
	for _, r := range c.n.store.Readings(key, now) {
		i := slices.IndexFunc(callerReadings, func(other quota.Reading) bool { return other.Name() == r.Name() })
		if i >= 0 {
			r = callerReadings[i]
		}
		list = append(list, r)
	}
	return now, list, nil
}

// explainedConsumer finds the consumer that an explain request for an API names, as ID or PRODUCT/ID. The API's own
// consumer comes first. The visible function says which APIs and products the caller may know about.
func (c control) explainedConsumer(apiName, name string, visible func(key string) bool) (*catalog.Consumer, error) {
	owner, id, qualified := strings.Cut(name, "/")
	if !qualified {
		id = name
	}

	found := slices.DeleteFunc(c.n.store.ConsumersFor(apiName, id), func(consumer *catalog.Consumer) bool {
		hasOtherOwner := qualified && consumer.Owner != owner
		return hasOtherOwner || !visible(consumer.Owner)
	})

	switch {
	case len(found) == 0:
		return nil, invalidf("neither the API %q nor a product that includes it has a consumer %q", apiName, name)
	case len(found) > 1 && found[0].Owner != apiName:
		return nil, invalidf("several products have a consumer %q: write %s/%[1]s or %[3]s/%[1]s",
			id, found[0].Owner, found[1].Owner)
	}
	return found[0], nil
}
