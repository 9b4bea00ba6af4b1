package slots

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Request asks for a place in each InFlight condition that applies to a call.
type Request struct {
	// Domain, Endpoint, Product, Caller and ProductCaller are as in quota.Call. The callers are only
	// used until Enter returns.
	Domain, Endpoint, Product string
	Caller, ProductCaller     quota.Caller
	// Gone is closed when the client has left: the call then stops waiting. It may be nil.
	Gone <-chan struct{}
	// End closes the connection to the backend, because the call has lost its place: the cluster no
	// longer hears this node. End may come at any time between Enter and Leave, from another
	// goroutine. It must not block.
	End func()
}

// Verdict says whether a call may run.
type Verdict struct {
	Admitted bool
	// Pass is what an admitted call holds; nil if no condition applies.
	Pass Pass
	// Waited is how long the call has waited for its places.
	Waited time.Duration
	// Rejected is the condition that has refused the call, and Level what it belongs to.
	Rejected *quota.Limit
	Level    quota.Level
	// RetryAfter is when a refused call may try again.
	RetryAfter time.Duration
	// Shadowed is true if a shadow condition would have refused the call.
	Shadowed bool
}

// Pass is the places of a running call.
type Pass interface {
	// Leave frees the places. The call's connection to the backend must be idle or closed. Leave must
	// be called once, and does not block.
	Leave()
}

// Use is how a node uses one counter: the places of all calls, or of one caller.
type Use struct {
	Limit quota.LimitName
	// Caller is the caller's name, or its digest if the condition counts by something else than the
	// consumer or a label. It is empty for a condition without By.
	Caller string
	// Max is the maximum for this caller.
	Max uint64
	// Running is the number of calls that run at this node, and Waiting the number that wait.
	Running, Waiting int
	// Waited is how long the first waiting call has waited.
	Waited time.Duration
}
