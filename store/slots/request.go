package slots

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Request asks for a slot in every concurrency limit that applies to an HTTP request.
type Request struct {
	// API, Endpoint, Product, Caller and ProductCaller are as in quota.Request. The callers are not used
	// after Enter returns.
	API, Endpoint, Product string
	Caller, ProductCaller  quota.Caller
	// FailClosed makes the request ignore Limit.Uncounted, so it never runs without its slots.
	FailClosed bool
	// Gone, if set, is closed when the request must leave the queue, for example because its client has disconnected.
	// The request can still be admitted if a slot turns out to be free.
	Gone <-chan struct{}
	// End closes the backend connection. It is called if the request loses its slot because this node is
	// partitioned. The call comes from another goroutine, at any time between Enter and Leave. End must not
	// block.
	End func()
}

// Verdict is the decision on a Request.
type Verdict struct {
	Admitted bool
	// Pass holds an admitted request's slots. It is nil if no limit applies.
	Pass Pass
	// Waited is how long the request waited for its slots.
	Waited time.Duration
	// Rejected is the limit that rejected the request, and Scope is where that limit is defined.
	Rejected *quota.Limit
	Scope    quota.Scope
	// RetryAfter is how long a rejected client should wait before retrying.
	RetryAfter time.Duration
	// Shadowed is true if a shadow limit would have rejected the request.
	Shadowed bool
}

// Pass holds the slots of an in-flight request.
type Pass interface {
	// Leave releases the slots without blocking. Call it exactly once, when the request's backend connection is
	// idle or closed.
	Leave()
}

// Use describes a node's usage of one counter.
type Use struct {
	Limit quota.LimitName
	// Caller is the consumer ID or label value, or the digest for other kinds of caller. It is empty for a
	// limit that all callers share.
	Caller string
	// Max is the limit for this caller.
	Max uint64
	// Running and Waiting count the in-flight and waiting requests on this node.
	Running, Waiting int
	// Waited is how long the oldest waiting request has waited.
	Waited time.Duration
}
