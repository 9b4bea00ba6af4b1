package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// target is an endpoint together with the narrowest limit that applies to it.
type target struct {
	domain, path string
	// caller is the caller header's value if the API has per-caller counters.
	caller string
	// limit is the number of requests admitted per window.
	limit  int
	window time.Duration
	class  class
	// group is an optional API-level limit that several targets share.
	group *group

	// asked counts the requests sent, and refused those rejected with error 20004.
	asked, refused atomic.Int64
}

// group is a limit shared by several targets.
type group struct {
	name  string
	limit int
}

// class is a target's purpose.
type class int

const (
	// big targets are too large for porcupine. They are leased and then drained.
	big class = iota
	// small targets have few enough requests for porcupine to check.
	small
	// short targets have many windows of a few seconds each.
	short
	// pair targets are two endpoints with separate quotas under one API-level quota.
	pair
	classes
)

func (c class) String() string { return [...]string{"big", "small", "short", "pair"}[c] }

func (t *target) String() string {
	if t.caller != "" {
		return t.uri() + " by " + t.caller
	}
	return t.uri()
}

func (t *target) uri() string { return "/" + t.domain + t.path }

// oneWindow reports whether the target's window outlasts every run.
func (t *target) oneWindow() bool { return t.class != short }

// verdict is a request's outcome as seen by its client.
type verdict int

const (
	admitted  verdict = iota
	refused           // 20004
	undecided         // 50300: not admitted, but it may have used a unit
	notReady          // 50301 or connection refused: the node did not accept the request
	unknown           // no response in time, so it may have been admitted
	wrong             // a response that should never occur
)

func (v verdict) String() string {
	return [...]string{"200", "20004", "50300", "50301", "unknown", "wrong"}[v]
}

// op is one request. All times come from this process's clock.
type op struct {
	target    *target
	node      int // index
	client    int
	call, ret time.Duration
	verdict   verdict
	// retryAfter is the Retry-After of a 20004.
	retryAfter time.Duration
	// timeout is the client's timeout.
	timeout time.Duration
	// detail is the response or error for a wrong or unknown verdict.
	detail string
}

func (o op) String() string {
	s := fmt.Sprintf("%12.6f to %12.6f s  n%d  client %-3d %-20s %v", o.call.Seconds(), o.ret.Seconds(), o.node+1, o.client, o.target, o.verdict)
	if o.retryAfter > 0 {
		s += fmt.Sprintf(" (retry after %v)", o.retryAfter)
	}
	if o.detail != "" {
		s += " (" + o.detail + ")"
	}
	return s
}

// began is the origin for all times.
var began = time.Now()

func clock() time.Duration { return time.Since(began) }

// history is a list of requests.
type history []op

// byTarget splits a history by target, with each part sorted by start time.
func (h history) byTarget() map[*target]history {
	parts := map[*target]history{}
	for _, o := range h {
		parts[o.target] = append(parts[o.target], o)
	}
	for _, part := range parts {
		slices.SortFunc(part, func(a, b op) int { return cmp.Compare(a.call, b.call) })
	}
	return parts
}

// count returns the number of requests with a verdict.
func (h history) count(v verdict) (n int) {
	for _, o := range h {
		if o.verdict == v {
			n++
		}
	}
	return n
}

// perhaps counts the requests that may have used a unit, because they were undecided or got no response.
func (h history) perhaps() int { return h.count(unknown) + h.count(undecided) }

// only returns the requests with a verdict.
func (h history) only(v verdict) history {
	var some history
	for _, o := range h {
		if o.verdict == v {
			some = append(some, o)
		}
	}
	return some
}

// violation is a broken guarantee and the requests that demonstrate it.
type violation struct {
	what string
	ops  history
}

// mostShown is the maximum number of requests printed per violation.
const mostShown = 20

func (v violation) String() string {
	var b strings.Builder
	b.WriteString(v.what)
	for i, o := range v.ops {
		if i == mostShown {
			fmt.Fprintf(&b, "\n    and %d more", len(v.ops)-i)
			break
		}
		b.WriteString("\n    " + o.String())
	}
	return b.String()
}
