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
	// Balances returns the balances of up to n of a product's consumers whose IDs follow after, sorted by ID.
	Balances(ctx context.Context, product, after string, n int) (list []quota.Balance, prepaid bool, err error)
	// Refund refunds lost units. It returns the consumers that were owed some, and the members that have not confirmed it.
	Refund(ctx context.Context, c store.RefundCommand) (list []store.Refunded, pending []string, err error)
	// Owed returns the lost units of a consumer, or of a whole product if consumer is empty.
	Owed(ctx context.Context, product, consumer string) uint64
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
	case !prepaid && isUnused(&b) && !r.query.is("optional"):
		return nil, noBalances(key)
	}
	return newBalance(key, id, &b, s.Control.Units(r.Context()).OfCost(key), prepaid, true), nil
}

// isUnused reports whether a balance has never been topped up and is owed nothing.
func isUnused(b *quota.Balance) bool {
	return b.Added == 0 && len(b.TopUps) == 0 && b.LostAllowance == 0
}

func noBalances(key string) error {
	return notFound("%q has no balances, because it is not a live product with prepaid: true", key)
}

// listBalances returns a page of balances. The limit bounds the consumers that it examines, so a filtered page can be
// empty without being the last.
func (s *server) listBalances(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	n, err := r.consumersPerPage()
	if err != nil {
		return nil, err
	}
	after := r.query["after"]
	list, prepaid, err := s.Control.Balances(r.Context(), key, after, n)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	page := api.Balances{Balances: []api.Balance{}}
	if len(list) == n {
		page.Next = list[n-1].Consumer
	}
	used, unit := prepaid, s.Control.Units(r.Context()).OfCost(key)
	for i := range list {
		b := &list[i]
		used = used || !isUnused(b)
		if b.Lost+b.LostAllowance > 0 || !r.query.is("lost") {
			page.Balances = append(page.Balances, newBalance(key, b.Consumer, b, unit, prepaid, false))
		}
	}
	if !used && after == "" && page.Next == "" {
		return nil, noBalances(key)
	}
	return page, nil
}

// refund refunds the lost units of the consumer in the path, or of all consumers if the path has none.
func (s *server) refund(r *request) (any, error) {
	var c store.RefundCommand
	var err error
	if r.PathValue("id") == "" {
		c.Product, err = r.apiName()
	} else {
		c.Product, c.Consumer, err = r.consumer()
	}
	if err != nil {
		return nil, err
	}
	problems, err := r.command()
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the refund", problems)
	}
	list, pending, err := s.Control.Refund(r.Context(), c)
	if err != nil {
		return nil, noConsumer(c.Product, c.Consumer, err)
	}

	done := newRefunds(list, pending, s.Control.Units(r.Context()).OfCost(c.Product))
	if c.Consumer != "" && len(done.Failed) > 0 {
		return nil, &Rejection{Conflict: true, Message: done.Failed[0].Message}
	}
	return done, nil
}

func newRefunds(list []store.Refunded, pending []string, unit config.Unit) api.Refunds {
	done := api.Refunds{Refunds: []api.Refund{}, Failed: []api.FailedRefund{}, Pending: append([]string{}, pending...), Unit: unit}
	for _, one := range list {
		if one.Err != nil {
			done.Failed = append(done.Failed, api.FailedRefund{Consumer: one.Consumer, Message: one.Err.Error()})
			continue
		}
		done.Refunds = append(done.Refunds, api.Refund{Consumer: one.Consumer, Reserved: one.Reserved, Allowance: one.Allowance})
	}
	return done
}

// owedWarnings warns if a consumer that is about to be deleted is still owed lost units. If consumer is empty, it is
// about a whole product.
func (s *server) owedWarnings(r *request, product, consumer string) []config.Problem {
	owed := s.Control.Owed(r.Context(), product, consumer)
	if owed == 0 {
		return nil
	}
	who := fmt.Sprintf("the consumers of %q are", product)
	if consumer != "" {
		who = fmt.Sprintf("consumer %q is", consumer)
	}
	amount := s.Control.Units(r.Context()).OfCost(product).Format(owed)
	return []config.Problem{{Path: "$", Message: fmt.Sprintf("%s still owed lost units (%s), which the deletion discards without a refund", who, amount)}}
}

func newBalance(product, consumer string, b *quota.Balance, unit config.Unit, prepaid, withTopUps bool) api.Balance {
	out := api.Balance{
		Product: product, Consumer: consumer, Prepaid: prepaid, Balance: b.Free, Added: b.Added, Paid: b.Paid, Reserved: b.Reserved, Lost: b.Lost,
		Unpaid: b.Unpaid, LostAllowance: b.LostAllowance, LowBalance: b.LowBalance, Unit: unit,
	}
	if !withTopUps {
		return out
	}
	out.TopUps = make([]api.TopUp, len(b.TopUps))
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
	var stated statedUnit
	problems, err := r.command(field{"id", &c.ID}, field{"amount", (*rawValue)(&amount)}, stated.field())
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
	if err := s.checkTopUpUnit(r, stated, &c); err != nil {
		return nil, err
	}
	done, err := s.Control.TopUp(r.Context(), c)
	if err != nil {
		return nil, noConsumer(key, id, s.inUnitOf(r, key, err))
	}
	balance := newBalance(key, id, &done.Balance, s.Control.Units(r.Context()).OfCost(key), done.Prepaid, !r.query.is("withoutTopUps"))
	return api.ToppedUp{Balance: balance, Repeated: done.Repeated, Pending: append([]string{}, done.Pending...)}, nil
}
