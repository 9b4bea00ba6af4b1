package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/tollgate/tollgate/store/config"
)

// BalancePath returns the path of a consumer's prepaid balance.
func BalancePath(product, consumer string) string {
	return ConsumerPath(product, consumer) + "/balance"
}

// BalancesPath returns the path that lists a product's prepaid balances.
func BalancesPath(product string) string { return DomainPath(product) + "/balances" }

// RefundPath returns the path for refunding a consumer's lost units, or those of all consumers if consumer is empty.
func RefundPath(product, consumer string) string {
	if consumer == "" {
		return BalancesPath(product) + "/refund"
	}
	return BalancePath(product, consumer) + "/refund"
}

// EventLostUnits is the Type of the Event that is sent when the units that a product's consumers have lost with failed
// nodes have grown. Such an event has only Domain and Lost, unless it is about one limit of an API or product, which
// Window, Endpoint, Target and By then identify. A new leader sends it again.
const EventLostUnits = "lostUnits"

// EventLowBalance is the Type of the Event that is sent when a balance falls below its product's lowBalance. Such an
// event has only Domain, Consumer, Balance, LowBalance and WindowID, which identifies it.
const EventLowBalance = "lowBalance"

// Balance is a consumer's prepaid balance, in units. Added − Paid − Reserved − Lost is always equal to Balance.
type Balance struct {
	Product  string `json:"product"`
	Consumer string `json:"consumer"`
	// Prepaid is false if the live product no longer charges its consumers' balances.
	Prepaid bool `json:"prepaid"`
	// Balance is what new requests can spend.
	Balance uint64 `json:"balance"`
	// Added is the sum of all top-ups, including the negative ones.
	Added uint64 `json:"added"`
	Paid  uint64 `json:"paid"`
	// Reserved is held for requests that are not settled yet, and Lost was reserved on nodes that failed.
	Reserved uint64 `json:"reserved"`
	Lost     uint64 `json:"lost"`
	// Unpaid is the cost beyond reservations that the balance could not cover.
	Unpaid uint64 `json:"unpaid"`
	// LostAllowance counts the units of allowances that were lost with nodes, even in earlier windows.
	LostAllowance uint64 `json:"lostAllowance"`
	// LowBalance is the product's threshold for EventLowBalance.
	LowBalance uint64 `json:"lowBalance,omitempty"`
	// TopUps lists the top-ups whose IDs the cluster remembers, oldest first. It is nil if the response omits them.
	TopUps []TopUp `json:"topUps,omitzero"`
	// Unit is set if the amounts are millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
}

// Balances is one page of a product's balances, sorted by consumer and without their top-ups.
type Balances struct {
	Balances []Balance `json:"balances"`
	// Next is the after parameter for the next page, or empty on the last one.
	Next string `json:"next,omitempty"`
}

// Refunds is the response to a refund of lost units.
type Refunds struct {
	Refunds []Refund `json:"refunds"`
	// Failed lists the consumers whose balances could not take the refund. Their units are still listed as lost.
	Failed []FailedRefund `json:"failed"`
	// Pending lists the members that have not confirmed the refund.
	Pending []string `json:"pending"`
	// Unit is set if the amounts are millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
}

// Refund is what one consumer got back.
type Refund struct {
	Consumer string `json:"consumer"`
	// Reserved is the former Balance.Lost, and Allowance is the top-up that replaces the former Balance.LostAllowance.
	Reserved  uint64 `json:"reserved"`
	Allowance uint64 `json:"allowance"`
}

// FailedRefund says why a consumer was not refunded.
type FailedRefund struct {
	Consumer string `json:"consumer"`
	Message  string `json:"message"`
}

// TopUp adds units to a balance, or removes them if Amount is negative. Repeating its ID has no effect.
type TopUp struct {
	ID     string `json:"id"`
	Amount int64  `json:"amount"`
	// At is set by the cluster, and must be zero in a request.
	At time.Time `json:"at,omitzero"`
	// Unit optionally states the unit of Amount in a request. See StatedUnit.
	Unit config.Unit `json:"unit,omitempty"`
}

// ToppedUp is the response to a TopUp.
type ToppedUp struct {
	Balance
	// Repeated is true if the top-up had already been applied, so that nothing was added this time.
	Repeated bool `json:"repeated"`
	// Pending lists the members that have not confirmed the top-up.
	Pending []string `json:"pending"`
}

// Balance returns a consumer's prepaid balance.
func (c *Client) Balance(ctx context.Context, product, consumer string) (b Balance, err error) {
	err = c.Call(ctx, http.MethodGet, BalancePath(product, consumer), nil, &b)
	return b, err
}

// TopUp changes a consumer's prepaid balance, and waits until the reachable members have applied the change. It is
// safe to retry with the same id.
func (c *Client) TopUp(ctx context.Context, product, consumer, id string, amount int64) (done ToppedUp, err error) {
	err = c.Call(ctx, http.MethodPost, BalancePath(product, consumer), TopUp{ID: id, Amount: amount}, &done)
	return done, err
}

// Balances returns a page of a product's balances. Pass an empty after for the first page, and then the page's Next.
func (c *Client) Balances(ctx context.Context, product, after string) (page Balances, err error) {
	rq := Request{Method: http.MethodGet, Path: BalancesPath(product)}
	if after != "" {
		rq.Query = url.Values{"after": {after}}
	}

	got, err := c.Do(ctx, rq)
	if err != nil {
		return page, err
	}
	if err := json.Unmarshal(got.Body, &page); err != nil {
		return page, fmt.Errorf("reading the response to %s %s: %w", rq.Method, rq.Path, err)
	}
	return page, nil
}

// RefundLost refunds a consumer's lost units, or those of all the product's consumers if consumer is empty. It is safe
// to retry. Check Refunds.Failed as well as the error.
func (c *Client) RefundLost(ctx context.Context, product, consumer string) (done Refunds, err error) {
	err = c.Call(ctx, http.MethodPost, RefundPath(product, consumer), nil, &done)
	return done, err
}
