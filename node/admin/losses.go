package admin

import (
	"context"
	"encoding/hex"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
)

// Losses is the part of Control that lists and refunds what limits have lost with failed nodes.
type Losses interface {
	// Losses returns the refundable losses of an API or product.
	Losses(ctx context.Context, key string) []store.NamedLoss
	// HasPrepaidLosses reports whether a product's balances or allowances have refundable losses.
	HasPrepaidLosses(product string) bool
	// RefundLosses returns what it has refunded, and the members that have not confirmed it. It may return ErrNotFound.
	RefundLosses(ctx context.Context, c store.RefundLossesCommand) (done *store.RefundedLosses, pending []string, err error)
}

// listLosses returns an API's or product's losses. It also adds them to the readings of the per-caller limits, which
// describe no single window.
func (s *server) listLosses(r *request, key string, readings []quota.Reading) (list []api.Loss) {
	if _, oneCaller := r.query["caller"]; oneCaller {
		return nil
	}

	units := s.Control.Units(r.Context())
	totals := map[quota.LimitName]uint64{}
	for _, loss := range s.Control.Losses(r.Context(), key) {
		out := NewLoss(loss.Loss, units)
		for _, c := range loss.Callers {
			digest := hex.EncodeToString(c.Digest[:])
			out.Callers = append(out.Callers, api.CallerLoss{Caller: c.Value, Digest: digest, Lost: c.Lost})
		}

		list = append(list, out)
		totals[loss.Limit.Name()] = loss.Units
	}

	for i := range readings {
		if q := &readings[i]; q.By != quota.ByAll {
			q.Lost = totals[q.Name()]
		}
	}
	return list
}

// NewLoss converts a loss to its admin API form, without the callers.
func NewLoss(loss quota.Loss, units *currency.Index) api.Loss {
	limit := &loss.Limit
	out := api.Loss{
		Target: limit.TargetName(),
		By:     string(limit.By),
		Window: limit.ResetSeconds,
		Lost:   loss.Units,
		Unit:   units.OfLimit(loss.Owner, limit),
	}

	if limit.Endpoint != "" {
		out.Endpoint = &limit.Endpoint
	}
	if limit.Period.Unit != quota.NoUnit {
		out.Window = limit.Period.Unit.String()
	}
	return out
}

func newLosses(losses []quota.Loss, units *currency.Index) []api.Loss {
	list := make([]api.Loss, len(losses))
	for i, loss := range losses {
		list[i] = NewLoss(loss, units)
	}
	return list
}

func (s *server) refundLosses(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}

	var caps *bool
	problems, err := r.command(field{"caps", &caps})
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the refund", problems)
	}

	command := store.RefundLossesCommand{Owner: key, Caps: caps != nil && *caps}
	done, pending, err := s.Control.RefundLosses(r.Context(), command)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}

	units := s.Control.Units(r.Context())
	return api.QuotaRefunded{
		Limits:      newLosses(done.Limits, units),
		SkippedCaps: newLosses(done.SkippedCaps, units),
		Budgets:     done.Budgets,
		Refunds:     newRefunds(done.Balances, pending, units.OfCost(key)),
	}, nil
}
