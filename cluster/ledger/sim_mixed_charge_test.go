package ledger

import (
	"slices"

	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/quota"
)

// This file states what each request of a mixed schedule should cost, without asking its Charge, and checks that.

// noteAdmission records what a verdict has taken.
func (stage *mixedStage) noteAdmission(v *quota.Verdict) {
	stage.counted = slices.Concat(stage.Receipt.Items, conditionalItems(*v))
	stage.Receipt.Items = slices.DeleteFunc(stage.Receipt.Items, func(item quota.ReceiptItem) bool {
		rule := stage.parent.m.byID[item.Counter.Rule]
		return !rule.IsRecorded() && !rule.ThenPrepaid
	})

	if v.Payment != nil {
		stage.parent.payment = v.Payment
		stage.reservations = append(stage.reservations, v.Payment.(*reservation))
	}
	if v.Conditional != nil {
		stage.reservations = append(stage.reservations, &v.Conditional.(*conditional).reservation)
	}
	if v.Reservation != nil {
		stage.reservations = append(stage.reservations, v.Reservation.(*reservation))
		v.Reservation = splitWatcher{v.Reservation, stage}
	}
}

// splitWatcher adds the result of Split to an ask's reservations.
type splitWatcher struct {
	quota.Reservation
	ask *mixedStage
}

func (w splitWatcher) Split() quota.Reservation {
	split := w.Reservation.Split()
	if split != nil {
		w.ask.reservations = append(w.ask.reservations, split.(*reservation))
	}
	return split
}

// counts reports whether the ask was admitted and should not have been refunded.
func (stage *mixedStage) counts() bool { return stage.verdict.Admitted && !stage.refunded }

func (stage *mixedStage) holdsUnits() bool {
	return slices.ContainsFunc(stage.reservations, func(r *reservation) bool { return len(r.parts) > 0 })
}

// reservesAllowance reports whether a running request's cost should still be reserved on its allowance.
func (r *mixedRequest) reservesAllowance() bool {
	return r.route.Pricing == charge.Variable || (r.m.has[withQueue] && r.hasAllowance() && !r.hasSlot)
}

func (stage *mixedStage) noteRefund() {
	stage.settled = stage.parent.m.now
	stage.refunded = true
	if stage.verdict.Payment != nil {
		stage.parent.payment = nil
	}
}

// noteWait checks that a request that waits at one stage holds nothing of the earlier ones.
func (r *mixedRequest) noteWait(stage quota.Stage) {
	for _, a := range r.asks {
		if !a.counts() || a.Stage >= stage {
			continue
		}
		if a.holdsUnits() || !a.Provisional {
			r.m.check.fail("charge: a request that waits at stage %d has kept its units of stage %d", stage, a.Stage)
		}
		a.noteRefund()
	}
}

// hasPassed reports whether a stage counts the request, or has nothing to count.
func (r *mixedRequest) hasPassed(stage quota.Stage) bool {
	asked := slices.ContainsFunc(r.asks, func(a *mixedStage) bool { return a.Stage == stage })
	return !asked || slices.ContainsFunc(r.asks, func(a *mixedStage) bool { return a.Stage == stage && a.counts() })
}

// checkStages checks that every stage counts a request that is about to be forwarded.
func (r *mixedRequest) checkStages() {
	for stage := range quota.AtTarget + 1 {
		if !r.hasPassed(stage) {
			r.m.check.fail("never over: a request was forwarded without its units of stage %d", stage)
		}
	}
}

// noteEnd records what each stage should have charged, and checks that nothing is still reserved.
func (r *mixedRequest) noteEnd() {
	undelivered := r.outcome == charge.Undelivered || r.outcome == charge.NoCapacity
	rejected := r.outcome == charge.OverOwnLimit || r.outcome == charge.OverSharedLimit
	units := r.cost
	if r.forwarded || r.metered || (undelivered && r.reservesAllowance()) {
		units = r.reported
	}

	for _, a := range r.asks {
		if a.holdsUnits() {
			r.m.check.fail("charge: a request has ended with outcome %d, but stage %d is unsettled", r.outcome, a.Stage)
		}

		premature := !r.hasPassed(quota.BeforeAuth) || (a.Stage == quota.AtTarget && !r.hasPassed(quota.AfterAuth))
		switch {
		case !a.counts():
		case a.verdict.Reservation == nil && a.verdict.Conditional == nil && !premature:
			a.units = r.cost
		case rejected || premature:
			a.noteRefund()
		default:
			a.settled = r.m.now
			a.units = units
		}
	}
}

// checkCounts checks that the windows which outlast a schedule without faults count exactly what their requests should
// cost. It leaves out those that have come near their limit, because an exhausted window takes nothing back.
func (m *simMixed) checkCounts() {
	if m.hadFaults || m.check.crashes > 0 {
		return
	}

	for _, rule := range m.rules {
		isPlain := rule.AdmittedOnly && !rule.Shadow && !rule.has[withOverflow]
		if !isPlain || rule.ResetSeconds != longSeconds || !(rule.has[withQuota] || rule.has[withCap]) {
			continue
		}
		for _, who := range m.callers {
			m.checkCount(rule, who)
		}
	}
}

func (m *simMixed) checkCount(rule *mixedRule, who simCaller) {
	windows := rule.windows[rule.counterOf(who)]
	if len(windows) != 1 || windows[0].room == 0 {
		return
	}

	want := uint64(0)
	for _, r := range m.requests {
		for _, a := range r.asks {
			switch {
			case !a.appliesTo(rule, who):
			case a.undecided, a.refunded && !a.Provisional: // it may or may not be counted
				return
			case a.counts():
				want += a.kept(rule)
			}
		}
	}

	for _, got := range slices.Concat(m.logState.Readings(rule.owner(), 0), m.logState.Callers(rule.owner(), 0, who.CallerBy)) {
		if got.Name() == rule.Name() && got.Window != 0 && got.Used != want {
			m.check.fail("charge: rule %d counts %d units for %s, but its requests cost %d", rule.id, got.Used, who.name, want)
		}
	}
	m.outcomes.exact++
}
