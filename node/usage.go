package node

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/usage"
)

// Usage implements admin.Usage.
func (c control) Usage(ctx context.Context, q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, bool, error) {
	now, err := c.n.cluster.Refresh(ctx)
	if err != nil {
		return usage.Sums{}, false, err
	}
	// Both are checked before the sum, which would otherwise miss what arrives in between without a warning.
	pending := c.n.store.UsagePending(q, now)
	_, missing := c.n.store.Usage().Missing()
	sums, err := c.n.store.UsageSum(q, by, zone)
	if err != nil {
		return usage.Sums{}, false, err
	}
	if _, known := c.n.store.Domain(q.Domain); !known && len(sums.Groups) == 0 && !pending { // a deleted domain has records
		return usage.Sums{}, false, catalog.ErrNotFound
	}
	sums.Pending = pending
	return sums, !missing, nil
}
