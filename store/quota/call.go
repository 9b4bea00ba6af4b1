package quota

import "errors"

// ErrAwaitsRegions means that a request was not decided because this region has no units for it and another
// region is unreachable, slow or not ready. The local cluster is healthy, so the request must not fail open.
var ErrAwaitsRegions = errors.New("this region has no units left and is waiting for another region; see `tollgate regions`")

// Request is what conditions need to know about a call.
type Request struct {
	// Domain is the key of the domain; empty if only the conditions of the product apply.
	// Endpoint is the ID of the endpoint whose conditions also apply; empty if the endpoint has
	// none.
	Domain, Endpoint string
	// Product is the key of the product whose consumer calls; empty if there is none. The
	// conditions of domain and product decide the call together.
	Product string
	// Stage selects the conditions that decide the call now.
	Stage Stage
	// Units is the cost of the call on each condition: up to MaxUnits. 0 means 1.
	Units uint32
	// Reserve reserves the units of an admitted call until they are settled.
	Reserve bool
	// Receipt, if it is not nil, gets the recorded windows that count the call if it is admitted.
	Receipt *Receipt
	// Caller identifies the caller. Only conditions with By use it, and only until the
	// decision returns.
	Caller Caller
	// ProductCaller is Caller for the conditions of the product, where the consumer has another
	// name and a plan. It is nil without a Product.
	ProductCaller Caller
}

// Cost returns the units that the call takes: at least 1.
func (c *Request) Cost() uint32 { return max(c.Units, 1) }

// Level is what a condition belongs to. The widest level comes first.
type Level uint8

const (
	NoLevel Level = iota
	OfProduct
	OfDomain
	OfEndpoint
)

// Widest returns the wider one of two levels. NoLevel counts for nothing.
func (l Level) Widest(other Level) Level {
	if l == NoLevel || other != NoLevel && other < l {
		return other
	}
	return l
}

// Stage is the place in the path of a request at which the call is decided.
type Stage uint8

const (
	BeforeAuth Stage = iota
	AfterAuth
)

// Caller identifies the caller of a request. Its methods must not block or allocate.
type Caller interface {
	// CallerBy returns the value that identifies the caller to a condition, such as an
	// address or the value of a header; empty if the call has none. The value is read-only
	// and valid until the next call of CallerBy.
	CallerBy(By) []byte
	// CallerPlan returns the name of the caller's plan; empty if there is none. The plan is
	// the value of that claim of the verified JWT. Without a claim, it is the plan of the
	// consumer.
	CallerPlan(claim string) string
}

// Standing is what the client is told about one condition: how much is left, and until
// when.
type Standing struct {
	Name  LimitName
	Level Level
	// Max is the maximum of the caller's window.
	Max uint64
	// Remaining is the number of units that are certainly left. It is 0 only if none is
	// left.
	Remaining uint64
	// ResetMillis is the time, in ms, until more units may be left: until the window ends,
	// or until this node gets more units. It is 0 if no window runs.
	ResetMillis int64
	// Known is false if this node cannot tell what remains.
	Known bool
}
