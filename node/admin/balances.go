package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Balances is the part of Control that manages prepaid balances.
type Balances interface {
	// Balance returns a consumer's balance, including all completed requests, and whether the live product is prepaid.
	// It may return ErrNotFound or catalog.ErrNoConsumer.
	Balance(ctx context.Context, product, consumer string) (b quota.Balance, prepaid bool, err error)
	// TopUp applies a top-up unless its ID is known, and waits until the reachable members have applied it.
	TopUp(ctx context.Context, c store.TopUpCommand) (ToppedUp, error)
	// CheckDelete returns the error that deleting an API or product would fail with: ErrNotFound, or a Rejection because
	// of a balance.
	CheckDelete(ctx context.Context, key string) error
	// HasBalances reports whether any consumer has ever been topped up. It only consults the local replica.
	HasBalances() bool
}

// ToppedUp is the result of a top-up.
type ToppedUp struct {
	Balance           quota.Balance
	Prepaid, Repeated bool
	// Pending lists the members that have not confirmed the top-up.
	Pending []string
}

// rewindsBalances is the warning about a restore that involves balances.
const rewindsBalances = "a restore rewinds prepaid balances to the time of the backup, so it forgets later payments, and you must repeat later top-ups"

func (s *server) getBalance(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	b, prepaid, err := s.Control.Balance(r.Context(), key, id)
	switch {
	case err != nil:
		return nil, noConsumer(key, id, err)
	case !prepaid && b.Added == 0 && len(b.TopUps) == 0 && !r.query.is("optional"):
		return nil, notFound("%q has no balances, because it is not a live product with prepaid: true", key)
	}
	return newBalance(key, id, &b, prepaid), nil
}

func newBalance(product, consumer string, b *quota.Balance, prepaid bool) api.Balance {
	out := api.Balance{
		Product: product, Consumer: consumer, Prepaid: prepaid, Balance: b.Free, Added: b.Added, Paid: b.Paid, Reserved: b.Reserved, Lost: b.Lost,
		Unpaid: b.Unpaid, LostAllowance: b.LostAllowance, LowBalance: b.LowBalance, TopUps: make([]api.TopUp, len(b.TopUps)),
	}
	for i, t := range b.TopUps {
		out.TopUps[i] = api.TopUp{ID: t.ID, Amount: t.Amount, At: time.UnixMilli(t.At).UTC()}
	}
	return out
}

func (s *server) topUp(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	c := store.TopUpCommand{Product: key, Consumer: id}
	var amount json.RawMessage
	problems, err := r.command(field{"id", &c.ID}, field{"amount", (*rawValue)(&amount)})
	if err != nil {
		return nil, err
	}
	if c.ID == "" || len(c.ID) > quota.MaxTopUpIDBytes || strings.ContainsFunc(c.ID, unicode.IsControl) {
		problems = append(problems, config.Problem{Path: "$.id", Message: fmt.Sprintf("must identify the payment, as an invoice number does, in 1 to %d bytes without control characters", quota.MaxTopUpIDBytes)})
	}
	if c.Amount, err = strconv.ParseInt(string(amount), 10, 64); err != nil || c.Amount == 0 || c.Amount > quota.MaxTopUp || c.Amount < -quota.MaxTopUp {
		problems = append(problems, config.Problem{Path: "$.amount", Message: fmt.Sprintf("must be a non-zero integer from -%d to %[1]d", int64(quota.MaxTopUp))})
	}
	if problems != nil {
		return nil, invalidInput("the top-up", problems)
	}
	done, err := s.Control.TopUp(r.Context(), c)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	return api.ToppedUp{Balance: newBalance(key, id, &done.Balance, done.Prepaid), Repeated: done.Repeated, Pending: append([]string{}, done.Pending...)}, nil
}
