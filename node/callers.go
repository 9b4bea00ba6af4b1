package node

import (
	"context"

	"github.com/tollgate/tollgate/store/catalog"
)

// FindCaller implements admin.Quotas.
func (c control) FindCaller(ctx context.Context, key, name string) (*catalog.Consumer, error) {
	if _, err := c.n.cluster.Refresh(ctx); err != nil {
		return nil, err
	}
	return c.n.store.FindCaller(key, name), nil
}

// LabelValues implements admin.Quotas.
func (c control) LabelValues(key, label string, visible func(product string) bool) (map[string]bool, bool) {
	return c.n.store.LabelValues(key, label, visible)
}

// SharesLabelValue implements admin.Quotas.
func (c control) SharesLabelValue(key, label, value string, visible func(product string) bool) bool {
	return c.n.store.SharesLabelValue(key, label, value, visible)
}
