package api

import (
	"context"
	"net/http"

	"github.com/tollgate/tollgate/store/config"
)

// QuotaRefundPath returns the path for refunding what an API or product has lost with failed nodes.
func QuotaRefundPath(key string) string { return QuotaPath(key) + "/refund" }

// Loss is what one limit's current windows have lost with failed nodes.
type Loss struct {
	// Endpoint, Target and By are as in Condition. Window is resetTimeSeconds, or the period's unit.
	Endpoint *string `json:"endpoint"`
	Target   string  `json:"target,omitempty"`
	By       string  `json:"by,omitempty"`
	Window   any     `json:"window"`
	Lost     uint64  `json:"lost"`
	// Callers lists up to 100 callers, starting with the largest loss. The response to a refund omits it.
	Callers []CallerLoss `json:"callers,omitempty"`
	// Unit is set if the amounts are millionths of a dollar.
	Unit config.Unit `json:"unit,omitempty"`
}

// CallerLoss is one caller's part of a Loss.
type CallerLoss struct {
	// Caller is the caller's name, if known. The log only stores digests.
	Caller string `json:"caller,omitempty"`
	Digest string `json:"digest"`
	Lost   uint64 `json:"lost"`
}

// QuotaRefund is the request to refund an API's or product's losses.
type QuotaRefund struct {
	// Caps includes the spending caps of the API's targets.
	Caps bool `json:"caps,omitempty"`
}

// QuotaRefunded is the response to a QuotaRefund.
type QuotaRefunded struct {
	// Limits lists what was refunded to limits, and SkippedCaps what spending caps still have lost.
	Limits      []Loss `json:"limits"`
	SkippedCaps []Loss `json:"skippedCaps"`
	// Budgets is the total that was refunded to key budgets, in the Unit of Refunds.
	Budgets uint64 `json:"budgets"`
	// Refunds describes the refunds to prepaid balances.
	Refunds
}

// RefundQuota refunds what an API or product has lost with failed nodes. It is safe to retry. Check Failed as well as the
// error.
func (c *Client) RefundQuota(ctx context.Context, key string, refund QuotaRefund) (done QuotaRefunded, err error) {
	err = c.Call(ctx, http.MethodPost, QuotaRefundPath(key), refund, &done)
	return done, err
}
