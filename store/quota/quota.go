// Package quota is the state machine that counts calls against usage quotas.
//
// A state and a command give a new state and a result. The package reads no clock, does no
// I/O, draws no random numbers and depends on no map order. It knows nothing of Raft or of
// the rest of Tollgate. Replicas that apply the same commands in the same order have equal
// states, byte for byte (State.Append).
//
// Time is cluster time: milliseconds since the Unix epoch, as leaders stamp them into the
// log. Cluster time never runs back; it stands still instead.
package quota

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"time"
)

// Verdict is the decision on one call.
type Verdict struct {
	// Admitted is true when no condition was exceeded.
	Admitted bool
	// RetryAfter is the time until the last of the exceeded windows ends; zero when
	// admitted. It is one second if the call may succeed earlier: other calls have reserved
	// units and may return some of them.
	RetryAfter time.Duration
	// ByCaller is true when a condition with By refused the call.
	ByCaller bool
	// Level is the widest level with a condition that refused the call; NoLevel when admitted.
	Level Level
	// Shadowed is true when a shadow condition would have refused the call.
	Shadowed bool
	// Reservation is set when the call was admitted and had asked to Reserve; else it is
	// nil.
	Reservation Reservation
}

// Reservation is the units that a call has taken before the final number is known. The
// owner must call one of the methods, once. The methods do not block.
type Reservation interface {
	// Settle gives the final number of units. If the call reserved more, the rest returns
	// to the window, unless the window is exhausted. If the call reserved less, the
	// difference is charged.
	Settle(units uint64)
	// Refund says that a later condition has refused the call. The call then does not count
	// on conditions with By. If the later condition has By, the call does not count on
	// conditions without By either.
	Refund(byCaller bool)
}

// Phase is the state of a counter's window. Within a window, the phase only moves forward.
type Phase uint8

const (
	// Leasing: nodes hold blocks of units and spend them without asking.
	Leasing Phase = iota
	// Draining: no node gets new units, and all nodes return their unspent units.
	Draining
	// Strict: no node holds units. Each call takes its units in the log.
	Strict
	// Exhausted: a call has been refused for good. The window admits no further call until
	// its end. Neither returned units nor a deployment of a higher Max reopen the window.
	// An adjustment or a higher plan continues it under a new serial (counter.raise).
	Exhausted
)

func (p Phase) String() string {
	return [...]string{"leasing", "draining", "strict", "exhausted"}[p]
}

// Params bound the leases. Each log entry of frames carries them, so replicas use the same
// values even if their nodes are configured differently.
type Params struct {
	// LeaseMillis is the time, in ms, for which a node may spend a lease when the counter
	// is near its maximum: 10 to 60,000. If a window is shorter than ten leases, a lease
	// lasts a tenth of the window.
	LeaseMillis uint32
	// LongLeaseMillis is the longest time of a lease, in ms, while most units are left: up
	// to 60,000. A value below LeaseMillis counts as LeaseMillis.
	LongLeaseMillis uint32
	// MinLease is the smallest useful lease, in units: 1 to 10^6. A counter starts draining
	// when a node's share falls below MinLease.
	MinLease uint32
}

// Bounds and defaults of Params. A lease outlives a lost node, and near the maximum all
// calls wait until the lease has expired. If the lost node was the leader, the calls also
// wait for an election. With the defaults, both together usually take less than a second.
const (
	DefaultLeaseMillis, MinLeaseMillis, MaxLeaseMillis = 200, 10, 60_000
	DefaultLongLeaseMillis                             = 2000
	DefaultMinLease, MaxMinLease                       = 16, 1_000_000
)

// ID names a counter. No other counter ever gets the same ID.
type ID struct {
	// Rule is the ID of the deployed condition.
	Rule uint64
	// Caller is the caller whose calls are counted; zero for the counter of all calls.
	Caller Digest
}

// Digest stands for a caller. The log contains digests in place of addresses and keys.
type Digest [16]byte

// Seed makes the digests of each rule different, so that digests of two rules cannot be
// compared.
type Seed [16]byte

// DigestOf returns the digest of a caller's value. Up to 39 bytes cost one block of
// SHA-256.
func DigestOf(seed Seed, value []byte) Digest {
	var few [128]byte
	sum := sha256.Sum256(append(append(few[:0], seed[:]...), value...))
	return Digest(sum[:])
}

func (d Digest) compare(o Digest) int { return bytes.Compare(d[:], o[:]) }

// Rule is what the ledger of a node needs to know about a condition.
type Rule struct {
	ID uint64
	Limit
	// Seed is the seed of the callers' digests.
	Seed Seed
	// Info describes the counter of all calls. It is zero if the condition has By.
	Info
}

// Info is what the ledger of a node needs to know about a counter.
type Info struct {
	ID ID
	// Phase, Window and Ends describe the running window. Window is the serial of the
	// window: unique, and greater than all earlier ones. It is 0 if no window has run.
	Phase  Phase
	Window int64
	Ends   int64 // cluster time, ms
	// Max is the window's maximum.
	Max uint64
}

// Reading is the state of one condition, for people to read.
type Reading struct {
	Limit
	// Used is the number of units that the running window has admitted or charged, as far
	// as the nodes have reported; zero when no window runs. Used exceeds Max if Max was
	// lowered below it.
	Used uint64
	// Lost is the part of Used that was leased to nodes that did not report in time. Those
	// nodes may or may not have admitted calls with these units.
	Lost uint64
	// Leased is the number of units that nodes hold and may have spent. Holders lists the
	// units of each node.
	Leased  uint64
	Holders []Holding
	// Reserved is the part of Used that calls have reserved and not settled yet.
	Reserved uint64
	// Pool is the number of units that are neither used nor leased.
	Pool uint64
	// WindowMax is the maximum of the running window, adjustments included. If regions share the units,
	// Here is what belongs to this region now, and Moves is what it has given to the others since the window began.
	WindowMax uint64
	Here      uint64
	Moves     []RegionMove
	// Phase is meaningless when no window runs.
	Phase Phase
	// Window is the serial of the running window; zero when none runs.
	Window int64
	// WindowEnds is the cluster time, in milliseconds since the Unix epoch,
	// at which the running window ends; zero when none runs.
	WindowEnds int64
	// Callers is the number of callers with a counter of their own. Shared is true while
	// further callers share one counter.
	Callers int
	Shared  bool
}

// Holding is the number of units that a node holds of a window.
type Holding struct {
	Node  string
	Units uint64
}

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

// Receipt lists the recorded windows in which an admitted request was counted, so that its units can be
// removed from the usage records if the gateway rejects the request later. Unlike a Reservation, it takes
// no lock and needs no further action when the request is served. The zero Receipt is empty.
type Receipt struct {
	// Issuer is the ledger that added the items.
	Issuer Voider
	Items  []ReceiptItem
}

// ReceiptItem is one counter that counted the request.
type ReceiptItem struct {
	Counter ID
	// Window is the serial of the window. It is 0 for a shadow limit, because nodes charge those without
	// learning the window.
	Window int64
}

// Voider corrects usage records. Void may be called concurrently, does not block, and does not keep items.
type Voider interface {
	Void(items []ReceiptItem, units uint64)
}

// Void removes the request's units from the usage records and empties the receipt. The units still count
// against the limits. If the request has a Reservation, settle it first and pass the settled units.
func (r *Receipt) Void(units uint64) {
	if len(r.Items) > 0 && units > 0 {
		r.Issuer.Void(r.Items, units)
	}
	r.Clear()
}

// Clear empties the receipt and keeps its memory.
func (r *Receipt) Clear() { r.Items = r.Items[:0] }
