package plugin

import (
	"fmt"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/llm"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// An SDK only shows the reason for an error if that has its provider's shape. This file writes such errors, and explains a lack
// of money.

// noteShortfall records what an LLM request needs and what remains, if a limit in dollars has rejected it.
func (q *usageQuota) noteShortfall(c *Exchange, v *quota.Verdict) {
	if c.LLM == nil || !v.Insufficient && (v.By == nil || v.By.CountsRequests) {
		return
	}
	text := "this request may cost up to " + config.FormatDollars(uint64(c.accounts.bill.units))
	source, left, known := q.remaining(c, v)
	switch {
	case v.AwaitsReservations():
		text += fmt.Sprintf(", but running requests have reserved too much of %s; retry when they have finished", source)
	case v.Insufficient && c.product.HasAllowance:
		text += fmt.Sprintf(", which is more than what remains of the allowance, and than the balance of %s; a shorter prompt or a lower token limit needs less", config.FormatDollars(left))
	case known && left == 0:
		text += fmt.Sprintf(", but $0 of %s remains", source)
	case known:
		text += fmt.Sprintf(", but only %s of %s remains; a shorter prompt or a lower token limit needs less", config.FormatDollars(left), source)
	default:
		text += fmt.Sprintf(", which is more than what remains of %s", source)
	}
	c.LLM.shortfall = text
	c.LLM.hopeless = !v.AwaitsReservations() && (v.Insufficient || v.Reason == quota.ExceedsBurst || !v.By.IsBucket())
}

// remaining names what has rejected the request, and returns its free units if this node knows them.
func (q *usageQuota) remaining(c *Exchange, v *quota.Verdict) (source string, left uint64, known bool) {
	funds, now := c.LLM.step.env.Funds, time.Now().UnixMilli()
	switch {
	case funds == nil:
		return "the limit", 0, false
	case v.Insufficient:
		b, _ := funds.Balance(c.product.Key, c.Consumer.ID)
		return "the balance", b.Free, true
	case v.By.IsBudget():
		b := funds.Budget(string(c.keyName()), now)
		return "the key's budget of " + config.FormatDollars(b.Units), b.Left(), true
	}

	source = "the limit of "
	if label, isShared := v.By.By.Label(); isShared {
		source = "your " + label + "'s shared limit of "
	}

	r, found := c.readingOf(funds, v, now)
	if !found || v.By.IsBucket() {
		return source + config.FormatDollars(q.valueOf(c, v)), 0, false
	}
	rest := r.For(c.planUnder(v))
	return source + config.FormatDollars(rest.Max), rest.Left, true
}

// planUnder returns the caller's plan under the limit that a verdict blames.
func (c *Exchange) planUnder(v *quota.Verdict) string {
	if v.Scope == quota.ScopeProduct {
		return (*productCaller)(c).CallerPlan(v.By.PlanClaim)
	}
	return c.CallerPlan(v.By.PlanClaim)
}

// Explained adds the reason for a lack of money to an error, and reports whether retrying soon is pointless. The receiver may
// be nil.
func (call *LLMCall) Explained(e *apierror.Sealed) (_ *apierror.Sealed, hopeless bool) {
	if call == nil || call.shortfall == "" {
		return e, false
	}
	return e.Because(call.shortfall), call.hopeless
}

// LLMError returns an error's body in the shape of the provider that the request is meant for.
func (c *Exchange) LLMError(e *apierror.Sealed, status int) []byte {
	message := e.Reason()
	if limit, isPublic := c.Exceeded(); isPublic && c.LLM != nil && c.LLM.shortfall == "" {
		message += ": the limit is " + string(limit)
	}
	if e.Detail != "" {
		message += ": " + e.Detail
	}
	return llm.ErrorBody(llm.ProviderOf(string(c.Request.Route), c.providerHint()), status, e.Code, message)
}
