package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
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
const rewindsBalances = "a restore rewinds prepaid balances to the time of the backup, so it forgets later payments, " +
	"and you must repeat later top-ups"

func (s *server) getBalance(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}

	b, prepaid, err := s.Control.Balance(r.Context(), key, id)
	switch {
	case err != nil:
		return nil, noConsumer(key, id, err)
	case !prepaid && describe.IsUnused(&b) && !r.query.is("optional"):
		return nil, noBalances(key)
	}
	return describe.Balance(key, id, &b, s.Control.Units(r.Context()).OfCost(key), prepaid, true), nil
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

	used := prepaid
	unit := s.Control.Units(r.Context()).OfCost(key)
	for i := range list {
		b := &list[i]
		used = used || !describe.IsUnused(b)
		if b.Lost+b.LostAllowance > 0 || !r.query.is("lost") {
			page.Balances = append(page.Balances, describe.Balance(key, b.Consumer, b, unit, prepaid, false))
		}
	}

	if !used && after == "" && page.Next == "" {
		return nil, noBalances(key)
	}
	return page, nil
}

// refund refunds the lost units of the consumer in the path, or of all consumers if the path has none.
func (s *server) refund(r *request) (any, error) {
	var command store.RefundCommand
	var err error
	if r.PathValue("id") == "" {
		command.Product, err = r.apiName()
	} else {
		command.Product, command.Consumer, err = r.consumer()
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

	list, pending, err := s.Control.Refund(r.Context(), command)
	if err != nil {
		return nil, noConsumer(command.Product, command.Consumer, err)
	}

	done := newRefunds(list, pending, s.Control.Units(r.Context()).OfCost(command.Product))
	if command.Consumer != "" && len(done.Failed) > 0 {
		return nil, &Rejection{Conflict: true, Message: done.Failed[0].Message}
	}
	return done, nil
}

func newRefunds(list []store.Refunded, pending []string, unit config.Unit) api.Refunds {
	done := api.Refunds{
		Refunds: []api.Refund{},
		Failed:  []api.FailedRefund{},
		Pending: append([]string{}, pending...),
		Unit:    unit,
	}

	for _, refund := range list {
		if refund.Err != nil {
			done.Failed = append(done.Failed, api.FailedRefund{Consumer: refund.Consumer, Message: refund.Err.Error()})
			continue
		}
		done.Refunds = append(done.Refunds, api.Refund{
			Consumer:  refund.Consumer,
			Reserved:  refund.Reserved,
			Allowance: refund.Allowance,
		})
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

	subject := fmt.Sprintf("the consumers of %q are", product)
	if consumer != "" {
		subject = fmt.Sprintf("consumer %q is", consumer)
	}
	amount := s.Control.Units(r.Context()).OfCost(product).Format(owed)
	return []config.Problem{problemf("$", "%s still owed lost units (%s), which the deletion discards without a refund",
		subject, amount)}
}

func (s *server) topUp(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}

	command := store.TopUpCommand{Product: key, Consumer: id}
	var amount json.RawMessage
	var stated statedUnit
	problems, err := r.command(field{"id", &command.ID}, field{"amount", (*rawValue)(&amount)}, stated.field())
	if err != nil {
		return nil, err
	}

	if command.ID == "" || len(command.ID) > quota.MaxTopUpIDBytes || strings.ContainsFunc(command.ID, unicode.IsControl) {
		problems = append(problems, problemf("$.id",
			"must identify the payment, as an invoice number does, in 1 to %d bytes without control characters",
			quota.MaxTopUpIDBytes))
	}
	command.Amount, err = strconv.ParseInt(string(amount), 10, 64)
	if err != nil || command.Amount == 0 || command.Amount > quota.MaxTopUp || command.Amount < -quota.MaxTopUp {
		problems = append(problems, problemf("$.amount", "must be a non-zero integer from -%d to %[1]d",
			int64(quota.MaxTopUp)))
	}
	if problems != nil {
		return nil, invalidInput("the top-up", problems)
	}
	if err := s.checkTopUpUnit(r, stated, &command); err != nil {
		return nil, err
	}

	done, err := s.Control.TopUp(r.Context(), command)
	if err != nil {
		return nil, noConsumer(key, id, s.inUnitOf(r, key, err))
	}

	unit := s.Control.Units(r.Context()).OfCost(key)
	balance := describe.Balance(key, id, &done.Balance, unit, done.Prepaid, !r.query.is("withoutTopUps"))
	return api.ToppedUp{Balance: balance, Repeated: done.Repeated, Pending: append([]string{}, done.Pending...)}, nil
}
