package node

import (
	"context"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// InFlight implements admin.Quotas.
func (c control) InFlight(ctx context.Context, key string) (limits []quota.Limit, uses []slots.Use, missing []string) {
	e, _ := c.n.store.Domain(key)
	limits = slices.DeleteFunc(slices.Clone(e.Deployed.Limits), func(of quota.Limit) bool { return !of.InFlight })
	if len(limits) > 0 {
		uses, missing = c.n.cluster.SlotsInUse(ctx, key)
	}
	return limits, uses, missing
}
