package admin

import (
	"context"

	"github.com/tollgate/tollgate/store"
)

func (f *fakeControl) Losses(context.Context, string) []store.NamedLoss { return nil }

func (f *fakeControl) HasPrepaidLosses(string) bool { return false }

func (f *fakeControl) RefundLosses(ctx context.Context, c store.RefundLossesCommand) (*store.RefundedLosses, []string, error) {
	return &store.RefundedLosses{}, nil, f.note(ctx, "refund losses %v", c)
}

// Losses names another team's consumer, which TestScopeHidesNames must not see.
func (c crowded) Losses(ctx context.Context, key string) []store.NamedLoss {
	callers, _ := c.Top(ctx, key, 1, false)
	return []store.NamedLoss{{Callers: callers}}
}
