package plugin

import (
	"errors"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/waitroom"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/quota"
)

// wait is the state of one stage's decision, during which the request may wait for a limit.
type wait struct {
	needs *charge.Needs
	// since is zero unless the request has waited, because of limit in scope, or an insufficient balance.
	since        time.Time
	limit        *quota.Limit
	scope        quota.Scope
	insufficient bool
}

var errReconfigured = errors.New("a deploy has changed the route while the request was waiting")

// waitingClient adapts an Exchange for the waiting room.
type waitingClient Exchange

// BeginWait implements waitroom.Client.
func (w *waitingClient) BeginWait(r *quota.Request, v quota.Verdict) error {
	e := (*Exchange)(w)
	if !e.Bodies.BeginWait(e.customer()) {
		return waitroom.ErrNoRoom
	}

	accounts := &e.state.accounts
	accounts.wait = wait{
		needs:        accounts.wait.needs,
		since:        time.Now(),
		limit:        v.By,
		scope:        v.Scope,
		insufficient: v.Insufficient,
	}
	accounts.charge.BeginWait(r, accounts.wait.needs)
	return e.Bodies.ReadAhead()
}

// Check implements waitroom.Client.
func (w *waitingClient) Check() error {
	e := (*Exchange)(w)
	if e.Route.HasChanged() {
		return errReconfigured
	}
	if err := e.verifyAgain(); err != nil || e.Upstream.Client == nil {
		return err
	}

	if hasLeft(e.Upstream.Client) {
		return upstream.ErrLeft
	}
	return nil
}

// hasLeft reports whether a client has disconnected. It may block briefly to find out.
func hasLeft(client upstream.Client) bool {
	left, again := client.Look()
	if again > 0 { // the client has stopped sending, and its reaction will show whether it is still listening
		time.Sleep(again)
		left, _ = client.Look()
	}
	return left
}

// endsWait reports whether an error comes from a waitingClient, rather than from an undecided request.
func endsWait(err error) bool {
	_, rejected := err.(*apierror.Sealed)
	return rejected || err == upstream.ErrLeft
}

// decide decides accounting.request, and adds the verdict to the charge. The request waits if its limits allow that,
// and otherwise for up to llmWait for other requests' reservations. If it is admitted, the caller must call retake.
func (e *Exchange) decide(env *Env, needs *charge.Needs, llmWait time.Duration) (quota.Verdict, error) {
	accounts := &e.state.accounts
	accounts.wait = wait{needs: needs}

	v, err := e.ask(env, llmWait)
	if err == nil {
		accounts.charge.Add(&accounts.request, needs, &v)
	}
	if accounts.wait.since.IsZero() {
		return v, err
	}

	e.Bodies.EndWait()
	e.addWait(time.Since(accounts.wait.since))

	// The request may have been admitted only because a deploy has just renamed its limit.
	if err == errReconfigured || (v.Admitted && e.Route.HasChanged()) {
		e.Cause = errReconfigured
		return quota.Verdict{
			Reason:       quota.Reconfigured,
			RetryAfter:   quota.RejectedForNow,
			ByCaller:     true,
			By:           accounts.wait.limit,
			Scope:        accounts.wait.scope,
			Insufficient: accounts.wait.insufficient,
		}, nil
	}
	return v, err
}

// ask returns the final verdict on accounting.request.
func (e *Exchange) ask(env *Env, llmWait time.Duration) (quota.Verdict, error) {
	request := &e.state.accounts.request
	limits := env.Quota
	if env.WaitingRoom == nil {
		return limits.Take(request)
	}
	if e.LLM != nil && env.Funds != nil {
		limits = llmLimits{limits, e, env.Funds}
	}

	v, err := env.WaitingRoom.Take(limits, request, (*waitingClient)(e))
	if llmWait > 0 && err == nil && v.AwaitsReservations() && (v.Insufficient || v.By.Wait == 0) {
		return env.WaitingRoom.Outlast(limits, request, (*waitingClient)(e), v, time.Now().Add(llmWait))
	}
	return v, err
}

// addWait records a wait, which counts towards the client's deadline.
func (e *Exchange) addWait(waited time.Duration) {
	e.Waited += waited
	if e.Upstream.Timeout > 0 {
		e.Upstream.Timeout = max(e.Upstream.Timeout-waited, time.Millisecond)
	}
}

// retake decides the stages before the given one again, if their units were returned for a wait.
func (e *Exchange) retake(before quota.Stage) error {
	accounts := &e.state.accounts
	needs := accounts.charge.Returned(before)
	if needs == nil {
		return nil
	}

	current := accounts.request
	accounts.charge.Standings = accounts.charge.Standings[:0]
	for ; needs != nil; needs = accounts.charge.Returned(before) {
		if _, err := accounts.steps[needs.Request.Stage].take(e, needs); err != nil {
			return err
		}
	}
	accounts.request = current
	return nil
}
