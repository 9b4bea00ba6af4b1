package plugin

import (
	"fmt"
	"net/http"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/provider"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/quota"
)

// try sends the request to one target, if its caps allow that. An empty skip means that the result is final.
func (f *failover) try(e *Exchange, t candidate, last bool) (skip, error) {
	accounts := e.accounting()
	v, err := f.reserve(e, t, last)
	switch {
	case err != nil:
		return skip{}, err
	case v.Reason == quota.Reconfigured: // the remaining targets are outdated too
		accounts.outcome = charge.RejectedBy(&v)
		e.RetryAfter = wholeSeconds(v.RetryAfter)
		return skip{}, apierror.NoTargetLeft
	case !v.Admitted:
		return skip{why: upstream.OverCap, wait: v.RetryAfter}, nil
	}
	if err := e.retake(quota.AtTarget); err != nil {
		return skip{}, err
	}

	// From here on, the cap is settled together with the customer's limits, however the request ends.
	accounts.charge.Forward()
	result := f.send(e, t)
	if result.problem.BlamesAccount { // a customer may be able to provoke this, so it must not affect later requests
		return t.skipRejectedAccount(e, &result), nil
	}
	t.recordHealth(e, &result)

	switch {
	case result.isUnsent():
		return t.skipUnreachable(e, &result), nil
	case result.err != nil: // the target may charge for the request
		f.reportUnseen(e, result.err)
		return skip{}, result.err
	case provider.IsOverloaded(e.Response.Status) && (f.account != nil || !last):
		s := f.noteOverload(e, t, &result)
		if result.final && f.account == nil { // the client gets this response, and its retry goes to the next target
			break
		}
		e.discardAttempt()
		return s, nil
	}

	f.report(e)
	f.account.HideProvider(&e.Response, t.keys)
	if e.LLM != nil { // an SDK would follow it with the prompt and the customer's key
		e.Response.Fields = e.Response.Fields.Without(header.Location)
	}
	return skip{}, nil
}

// attempt is the result of sending a request to one target.
type attempt struct {
	// err is the error for the client, and failed is its cause if the target gave no usable response.
	err    error
	failed *upstream.Error
	// clientTimeout is true if a gRPC client's own timeout has expired, which says nothing about the target.
	clientTimeout bool
	// final is as in skip.
	final bool
	// problem is set if a provider has responded with an error.
	problem provider.ErrorResponse
}

// isUnsent reports whether the request has certainly not reached the target.
func (a *attempt) isUnsent() bool { return a.failed != nil && a.failed.Unsent }

// send forwards the request to one target, and reads the response if it is a provider's error.
func (f *failover) send(e *Exchange, t candidate) attempt {
	e.Cause = nil
	streams := e.Upstream.Coming != nil
	result := attempt{err: e.LLM.send(e, t.httpProxy)}

	bodyConsumed := streams && e.Upstream.Coming == nil
	result.final = bodyConsumed || e.hasHungUp()
	result.failed, _ = e.Cause.(*upstream.Error)
	result.clientTimeout = result.failed != nil && result.failed.Reason == upstream.Timeout && e.Upstream.Timeout != 0
	if f.account == nil || e.Response.Status < http.StatusBadRequest {
		return result
	}

	if result.failed != nil && !result.failed.Unsent {
		// Only an error's body is missing, and its status shows that no work was done.
		result.failed = nil
		result.err = nil
		e.Cause = nil
	}
	if result.err == nil {
		result.problem = provider.ReadError(&e.Response, t.keys)
	}
	return result
}

// recordHealth counts an attempt for or against the target, if it says anything about the target's health.
func (t candidate) recordHealth(e *Exchange, result *attempt) {
	isMetered := e.LLM != nil && e.LLM.client != nil
	switch {
	case result.clientTimeout, result.isUnsent():
	case result.err == upstream.ErrLeft:
		if e.LLM != nil && e.LLM.request.Stream && e.ServerTook > silentStream {
			t.servers.Record(http.StatusGatewayTimeout, nil, e.customer)
		}
	case result.err == nil && e.Response.Status < http.StatusMultipleChoices && isMetered:
		e.LLM.servers = t.servers // only the body shows whether the request has succeeded
	default:
		t.servers.Record(e.Response.Status, e.Cause, e.customer)
	}
}

// skipRejectedAccount moves past a provider that has rejected the operator's key or account.
func (t candidate) skipRejectedAccount(e *Exchange, result *attempt) skip {
	err := fmt.Errorf("the provider responded with HTTP %d; check the target's key and its account's credit",
		e.Response.Status)
	cause := &upstream.Error{Reason: upstream.Broken, Err: err}

	e.discardAttempt()
	t.observer.Failed(e.Server, cause)
	return skip{why: upstream.AccountRejected, failure: cause, final: result.final}
}

// skipUnreachable moves past a target that the request has not reached.
func (t candidate) skipUnreachable(e *Exchange, result *attempt) skip {
	e.discardAttempt()

	targetTimeout := result.failed.Reason == upstream.Timeout && !result.clientTimeout
	if result.failed.Reason == upstream.Connect || targetTimeout {
		t.servers.BackOff(unreachableScope, upstream.Size{}, provider.DefaultBackoff)
	}
	return skip{why: upstream.Unreachable, wait: provider.DefaultBackoff, failure: result.err, final: result.final}
}

// noteOverload starts the backoff that an overloaded target has asked for, and returns the reason to move past it.
func (f *failover) noteOverload(e *Exchange, t candidate, result *attempt) skip {
	wait := provider.RequestedWait(e.Response.Fields, time.Now())
	s := skip{why: upstream.Overloaded, wait: wait, final: result.final}

	var size upstream.Size
	if e.Response.Status == http.StatusTooManyRequests && f.account != nil {
		size = e.size() // the request itself may be too large for the account's rate limit
		s.message = provider.WithoutAccountNames(result.problem.Message, e.Response.Fields)
	}

	if e.LLM == nil || e.LLM.request.IsOrdinary() {
		t.servers.BackOff(t.model, size, wait)
	}
	return s
}

// discardAttempt releases the caps and drops the response of a target that did no work.
func (e *Exchange) discardAttempt() {
	accounts := &e.state.accounts
	accounts.charge.ReleaseTarget()
	accounts.outcome = charge.Completed
	e.Broken = nil
	e.Response.DropBody()
}

// reserve takes the request's reservation from the target's caps. It never fails open,
// because a cap limits what the operator pays.
func (f *failover) reserve(e *Exchange, t candidate, last bool) (quota.Verdict, error) {
	if t.needs == nil {
		return quota.Verdict{Admitted: true}, nil
	}

	accounts := e.accounting()
	if accounts.undecided != nil { // the request has already waited in vain for the log, which decides every cap
		e.Cause = accounts.undecided
		return quota.Verdict{}, apierror.QuotaUndecided
	}

	accounts.charge.Ask(&accounts.request, t.needs, charge.Payer{Caller: e})
	llmWait := f.llmWait
	if !last { // the next target can take the request at once
		llmWait = 0
	}
	v, err := e.decide(f.env, t.needs, llmWait)
	if err != nil && !endsWait(err) {
		e.Cause = err
		err = apierror.QuotaUndecided
	}
	return v, err
}
