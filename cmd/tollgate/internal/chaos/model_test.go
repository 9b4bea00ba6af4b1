package chaos

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"
)

// As an independent check, porcupine verifies that each window is linearizable.

const (
	// mostChecked caps the requests per window given to porcupine, whose worst case is exponential.
	mostChecked = 500
	// checkTimeout is porcupine's timeout. An inconclusive result is a failure.
	checkTimeout = 3 * time.Minute
	// mostPerhaps caps the requests with unknown outcomes under the exact model, because each one multiplies
	// the search space.
	mostPerhaps = 6
)

// window is the model's state.
type window struct {
	admitted int
	closed   bool
}

// windowModel is the sequential model of one window. If exact is set, a request can only be rejected after
// limit admissions. Otherwise early rejections are allowed, as when a node fails while holding leases.
func windowModel(limit int, exact bool) porcupine.Model {
	model := porcupine.NondeterministicModel{
		Init: func() []any { return []any{window{}} },
		Step: func(state, _, output any) []any {
			w := state.(window)
			var next []any
			v := output.(verdict)
			if (v == admitted || v == unknown) && !w.closed && w.admitted < limit {
				next = append(next, window{w.admitted + 1, false})
			}
			if (v == refused || v == unknown) && (!exact || w.closed || w.admitted == limit) {
				next = append(next, window{w.admitted, true})
			}
			if v == unknown { // it was never decided
				next = append(next, w)
			}
			return next
		},
		DescribeOperation: func(_, output any) string { return output.(verdict).String() },
		DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
	}
	return model.ToModel()
}

// operations converts a history for the model. An unknown or undecided request may have used a unit at any time
// after it started, or had no effect. Such requests cannot change the result under a model that allows early
// rejections, so only the exact model includes them.
func operations(h history, exact bool) []porcupine.Operation {
	var list []porcupine.Operation
	last := time.Duration(0)
	for _, o := range h {
		last = max(last, o.ret)
	}
	for _, o := range h {
		end := o.ret
		switch {
		case o.verdict == admitted || o.verdict == refused:
		case exact && (o.verdict == unknown || o.verdict == undecided):
			end, o.verdict = last+1, unknown
		default:
			continue
		}
		list = append(list, porcupine.Operation{ClientId: o.client, Call: int64(o.call), Return: int64(end), Output: o.verdict})
	}
	return list
}

// checkLinearizable checks that one window's requests across all nodes are equivalent to sequential operations
// on one counter. If draw is set, a failing history is visualized there.
func checkLinearizable(t *target, h history, exact bool, draw string) []violation {
	ops := operations(h, exact)
	if len(ops) > mostChecked {
		return []violation{{fmt.Sprintf("the test gave porcupine %d calls of %v, more than %d", len(ops), t, mostChecked), nil}}
	}
	model := windowModel(t.limit, exact)
	result, info := porcupine.CheckOperationsVerbose(model, ops, checkTimeout)
	if result == porcupine.Ok {
		return nil
	}
	what := fmt.Sprintf("linearizable: porcupine finds the history of %v (limit %d) %s", t, t.limit, result)
	if draw != "" && porcupine.VisualizePath(model, info, draw) == nil {
		what += "; drawn in " + draw
	}
	return []violation{{what + "; its last calls:", h[max(0, len(h)-mostShown):]}}
}
