package api

import (
	"context"
	"net/http"
	"time"
)

// BalancePath returns the path of a consumer's prepaid balance.
func BalancePath(product, consumer string) string {
	return ConsumerPath(product, consumer) + "/balance"
}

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
	// LostAllowance counts the units of the current allowance that were lost with nodes.
	LostAllowance uint64 `json:"lostAllowance"`
	// LowBalance is the product's threshold for EventLowBalance.
	LowBalance uint64 `json:"lowBalance,omitempty"`
	// TopUps lists the top-ups whose IDs the cluster remembers, oldest first.
	TopUps []TopUp `json:"topUps"`
}

// TopUp adds units to a balance, or removes them if Amount is negative. Repeating its ID has no effect.
type TopUp struct {
	ID     string `json:"id"`
	Amount int64  `json:"amount"`
	// At is set by the cluster, and must be zero in a request.
	At time.Time `json:"at,omitzero"`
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
