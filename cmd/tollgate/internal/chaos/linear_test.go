package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Two exact, linear-time checks apply to a single window. P1: admissions never exceed the limit. P2: once any
// node reports exhaustion, no later request is admitted anywhere.

// checkNeverOver finds more admissions than limit.
func checkNeverOver(name string, limit int, h history) []violation {
	in := h.only(admitted)
	if len(in) <= limit {
		return nil
	}
	slices.SortFunc(in, func(a, b op) int { return cmp.Compare(a.ret, b.ret) })
	return []violation{{fmt.Sprintf("never over: %s admitted %d calls in a window of %d; these are past it:", name, len(in), limit), in[limit:]}}
}

// checkConsistent finds admitted requests that started after a 20004 was returned.
func checkConsistent(name string, h history) []violation {
	no := h.only(refused)
	if len(no) == 0 {
		return nil
	}
	first := slices.MinFunc(no, func(a, b op) int { return cmp.Compare(a.ret, b.ret) })
	late := history{first}
	for _, o := range h {
		if o.verdict == admitted && o.call > first.ret {
			late = append(late, o)
		}
	}
	if len(late) == 1 {
		return nil
	}
	return []violation{{fmt.Sprintf("consistent: %s admitted %d calls begun after a 20004; it comes first:", name, len(late)-1), late}}
}

// clockSlack is how much shorter a window may appear from outside. Windows start on whole milliseconds, and the
// nodes use the wall clock while this process uses the monotonic one.
const clockSlack = 10 * time.Millisecond

// checkSpans bounds short windows' admissions in real time. Windows are consecutive, so n·limit+1 admissions
// touch at least n+1 windows, with n-1 whole windows between the first and the last. Counting from the very
// first request, which opened the first window, there are n.
func checkSpans(t *target, h history) []violation {
	in := h.only(admitted)
	if len(in) == 0 {
		return nil
	}
	byReturn := slices.SortedFunc(slices.Values(in), func(a, b op) int { return cmp.Compare(a.ret, b.ret) })
	begin := slices.MinFunc(h, func(a, b op) int { return cmp.Compare(a.call, b.call) }).call
	for n := 1; n*t.limit < len(byReturn); n++ {
		o := byReturn[n*t.limit]
		if took, least := o.ret-begin, time.Duration(n)*t.window; took < least-clockSlack {
			return []violation{{fmt.Sprintf("never over: %v admitted %d calls within %v of the first call, windows of %v admit %d; the first too many:",
				t, n*t.limit+1, took, t.window, n*t.limit), history{o}}}
		}
	}
	return checkSlidingSpans(t, in)
}

// checkSlidingSpans is like checkSpans but starts from every admission, checking runs of 2·limit+1 and
// 3·limit+1 at any alignment.
func checkSlidingSpans(t *target, in history) []violation {
	slices.SortFunc(in, func(a, b op) int { return cmp.Compare(a.call, b.call) })
	for _, whole := range []int{1, 2} {
		n := (whole + 1) * t.limit // n+1 admissions have whole windows between them
		span := time.Duration(whole)*t.window - clockSlack
		for i := range in {
			// Collect the admissions that lie entirely within span of in[i].call.
			var inside history
			for _, o := range in[i:] {
				if o.call > in[i].call+span {
					break
				}
				if o.ret < in[i].call+span {
					inside = append(inside, o)
				}
			}
			if len(inside) > n {
				return []violation{{fmt.Sprintf("never over: %v admitted %d calls within %v, windows of %v admit %d of %d each; the last:",
					t, len(inside), span, t.window, whole+1, t.limit), inside[n:]}}
			}
		}
	}
	return nil
}

// checkRetryAfter is checkConsistent for short windows. Retry-After is rounded up to whole seconds, so the
// window lasts more than Retry-After minus one second from the request's start. Any request that starts after
// the response and ends before then is in the same window.
func checkRetryAfter(t *target, h history) []violation {
	var no history
	for _, o := range h.only(refused) {
		if o.retryAfter > time.Second {
			no = append(no, o)
		}
	}
	for _, r := range no {
		certain := r.call + r.retryAfter - time.Second - clockSlack
		for _, o := range h {
			if o.verdict == admitted && o.call > r.ret && o.ret < certain {
				return []violation{{fmt.Sprintf("consistent: %v admitted a call after a 20004 of the same window:", t), history{r, o}}}
			}
		}
	}
	return nil
}

// checkBounded finds requests that exceeded the decision timeout at a node that was running throughout.
func checkBounded(most time.Duration, h history, paused func(op) bool) []violation {
	var hung history
	for _, o := range h {
		if o.ret-o.call > most && o.timeout > most && !paused(o) {
			hung = append(hung, o)
		}
	}
	if hung == nil {
		return nil
	}
	return []violation{{fmt.Sprintf("bounded: %d calls took more than %v at a node that ran:", len(hung), most), hung}}
}

// checkResponses finds responses that should never occur.
func checkResponses(h history) []violation {
	if bad := h.only(wrong); bad != nil {
		return []violation{{fmt.Sprintf("%d calls got an answer that no call of the load should get:", len(bad)), bad}}
	}
	return nil
}

// checkNeverEarly finds unaccounted units: a request was rejected although the limit cannot have been reached,
// even counting the units reported as lost.
func checkNeverEarly(t *target, h history, lost int) []violation {
	no := h.only(refused)
	if no == nil {
		return nil
	}
	in, perhaps := h.count(admitted), h.perhaps()
	if in+perhaps+lost >= t.limit {
		return nil
	}
	first := slices.MinFunc(no, func(a, b op) int { return cmp.Compare(a.ret, b.ret) })
	return []violation{{fmt.Sprintf("never early: %v refused calls when only %d of %d were admitted, %d more perhaps, and %d are lost with their holders; the first:",
		t, in, t.limit, perhaps, lost), history{first}}}
}
