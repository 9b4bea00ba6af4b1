package node

import (
	"context"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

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
	if err := c.n.publisher.await(ctx, done.Index); err != nil {
		return nil, err
	}
	return c.n.cluster.AwaitServed(ctx, done.Index), nil
}
