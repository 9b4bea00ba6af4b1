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
	// since is zero unless the request has waited, because of the limit in by and level, or an insufficient balance.
	since        time.Time
	by           *quota.Limit
	level        quota.Scope
	insufficient bool
}

var errReconfigured = errors.New("a deploy has changed the route while the request was waiting")

// waitingClient adapts an Exchange for the waiting room.
type waitingClient Exchange

// BeginWait implements waitroom.Client.
func (w *waitingClient) BeginWait(r *quota.Request, v quota.Verdict) error {
	c := (*Exchange)(w)
	if !c.Bodies.BeginWait(c.customer()) {
		return waitroom.ErrNoRoom
	}

	n := c.accounts
	n.wait = wait{needs: n.wait.needs, since: time.Now(), by: v.By, level: v.Scope, insufficient: v.Insufficient}
	n.charge.BeginWait(r, n.wait.needs)
	return c.Bodies.ReadAhead()
}

// Check implements waitroom.Client.
func (w *waitingClient) Check() error {
	c := (*Exchange)(w)
	if c.Route.HasChanged() {
		return errReconfigured
	}
	if err := c.verifyAgain(); err != nil || c.Upstream.Client == nil {
		return err
	}

	if hasLeft(c.Upstream.Client) {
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
func (c *Exchange) decide(env *Env, needs *charge.Needs, llmWait time.Duration) (quota.Verdict, error) {
	n := c.accounts
	n.wait = wait{needs: needs}

	v, err := c.ask(env, llmWait)
	if err == nil {
		n.charge.Add(&n.request, needs, &v)
	}
	if n.wait.since.IsZero() {
		return v, err
	}

	c.Bodies.EndWait()
	c.addWait(time.Since(n.wait.since))

	// The request may have been admitted only because a deploy has just renamed its limit.
	if err == errReconfigured || (v.Admitted && c.Route.HasChanged()) {
		c.Cause = errReconfigured
		return quota.Verdict{
			Reason: quota.Reconfigured, RetryAfter: quota.RejectedForNow, ByCaller: true,
			By: n.wait.by, Scope: n.wait.level, Insufficient: n.wait.insufficient,
		}, nil
	}
	return v, err
}

// ask returns the final verdict on accounting.request.
func (c *Exchange) ask(env *Env, llmWait time.Duration) (quota.Verdict, error) {
	request, limits := &c.accounts.request, env.Quota
	if env.WaitingRoom == nil {
		return limits.Take(request)
	}
	if c.LLM != nil && env.Funds != nil {
		limits = llmLimits{limits, c, env.Funds}
	}

	v, err := env.WaitingRoom.Take(limits, request, (*waitingClient)(c))
	if llmWait > 0 && err == nil && v.AwaitsReservations() && (v.Insufficient || v.By.Wait == 0) {
		return env.WaitingRoom.Outlast(limits, request, (*waitingClient)(c), v, time.Now().Add(llmWait))
	}
	return v, err
}

// addWait records a wait, which counts towards the client's deadline.
func (c *Exchange) addWait(waited time.Duration) {
	c.Waited += waited
	if c.Upstream.Timeout > 0 {
		c.Upstream.Timeout = max(c.Upstream.Timeout-waited, time.Millisecond)
	}
}

// retake decides the stages before the given one again, if their units were returned for a wait.
func (c *Exchange) retake(before quota.Stage) error {
	n := c.accounts
	needs := n.charge.Returned(before)
	if needs == nil {
		return nil
	}

	own := n.request
	n.charge.Standings = n.charge.Standings[:0]
	for ; needs != nil; needs = n.charge.Returned(before) {
		if _, err := n.steps[needs.Request.Stage].take(c, needs); err != nil {
			return err
		}
	}
	n.request = own
	return nil
}
