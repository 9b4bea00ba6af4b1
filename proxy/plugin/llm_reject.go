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
func (q *usageQuota) noteShortfall(e *Exchange, v *quota.Verdict) {
	lacksMoney := v.Insufficient || (v.By != nil && !v.By.CountsRequests)
	if e.LLM == nil || !lacksMoney {
		return
	}

	text := "this request may cost up to " + config.FormatDollars(uint64(e.state.accounts.bill.units))
	source, left, known := q.remaining(e, v)
	switch {
	case v.AwaitsReservations():
		text += fmt.Sprintf(", but running requests have reserved too much of %s; retry when they have finished", source)
	case v.Insufficient && e.product.HasAllowance:
		text += fmt.Sprintf(", which is more than what remains of the allowance, and than the balance of %s; "+
			"a shorter prompt or a lower token limit needs less", config.FormatDollars(left))
	case known && left == 0:
		text += fmt.Sprintf(", but $0 of %s remains", source)
	case known:
		text += fmt.Sprintf(", but only %s of %s remains; a shorter prompt or a lower token limit needs less",
			config.FormatDollars(left), source)
	default:
		text += fmt.Sprintf(", which is more than what remains of %s", source)
	}

	e.LLM.shortfall = text
	e.LLM.permanent = !v.AwaitsReservations() && (v.Insufficient || v.Reason == quota.ExceedsBurst || !v.By.IsBucket())
}

// remaining names what has rejected the request, and returns its free units if this node knows them.
func (q *usageQuota) remaining(e *Exchange, v *quota.Verdict) (source string, left uint64, known bool) {
	funds := e.LLM.step.env.Funds
	now := time.Now().UnixMilli()
	switch {
	case funds == nil:
		return "the limit", 0, false
	case v.Insufficient:
		b, _ := funds.Balance(e.product.Key, e.Consumer.ID)
		return "the balance", b.Free, true
	case v.By.IsBudget():
		b := funds.Budget(string(e.keyName()), now)
		return "the key's budget of " + config.FormatDollars(b.Units), b.Left(), true
	}

	source = "the limit of "
	if label, isShared := v.By.By.Label(); isShared {
		source = "your " + label + "'s shared limit of "
	}

	r, found := e.readingOf(funds, v, now)
	if !found || v.By.IsBucket() {
		return source + config.FormatDollars(q.valueOf(e, v)), 0, false
	}
	rest := r.For(e.planUnder(v))
	return source + config.FormatDollars(rest.Max), rest.Left, true
}

// planUnder returns the caller's plan under the limit that a verdict blames.
func (e *Exchange) planUnder(v *quota.Verdict) string {
	if v.Scope == quota.ScopeProduct {
		return (*productCaller)(e).CallerPlan(v.By.PlanClaim)
	}
	return e.CallerPlan(v.By.PlanClaim)
}

// Explained adds the reason for a lack of money to an error, and reports whether retrying soon is pointless. The receiver may
// be nil.
func (call *LLMCall) Explained(rejection *apierror.Sealed) (_ *apierror.Sealed, permanent bool) {
	if call == nil || call.shortfall == "" {
		return rejection, false
	}
	return rejection.Because(call.shortfall), call.permanent
}

// LLMError returns an error's body in the shape of the provider that the request is meant for.
func (e *Exchange) LLMError(rejection *apierror.Sealed, status int) []byte {
	message := rejection.Reason()
	if limit, isPublic := e.Exceeded(); isPublic && e.LLM != nil && e.LLM.shortfall == "" {
		message += ": the limit is " + string(limit)
	}
	if rejection.Detail != "" {
		message += ": " + rejection.Detail
	}

	return llm.ErrorBody(llm.ProviderOf(string(e.Request.Route), e.providerHint()), status, rejection.Code, message)
}
