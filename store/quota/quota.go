// Package quota implements the replicated state machine that counts requests against quotas and rate limits.
//
// It is deterministic: it reads no clock, does no I/O, draws no random numbers and never depends on map order.
// Replicas that apply the same commands in the same order therefore have byte-identical states (see
// State.Append). It does not depend on Raft or on the rest of Tollgate.
//
// All times are cluster time, which is the milliseconds since the Unix epoch that leaders stamp on log entries.
// Cluster time can pause but never runs backward.
package quota

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
)

// Phase is the state of a window. It only moves forward.
type Phase uint8

const (
	// Leasing means that nodes hold blocks of units and spend them locally.
	Leasing Phase = iota
	// Draining means that no new leases are granted, and nodes are returning their unspent units.
	Draining
	// Strict means that no node holds units, so every request is decided in the log.
	Strict
	// Exhausted means that a request was rejected permanently, so the window admits no more, even if units are
	// returned. Raising the limit continues the window under a new ID (see counter.raise).
	Exhausted
)

func (p Phase) String() string {
	return [...]string{"leasing", "draining", "strict", "exhausted"}[p]
}

// Params bound the size and duration of leases. Every log entry with batches carries them, so that replicas
// agree even if their nodes are configured differently.
type Params struct {
	// LeaseMillis is the lease duration when a counter is close to its limit, from 10 to 60,000. It is capped
	// at a tenth of the window.
	LeaseMillis uint32
	// LongLeaseMillis is the longest lease duration, which applies while most units are left. It is at most
	// 60,000, and is treated as at least LeaseMillis.
	LongLeaseMillis uint32
	// MinLease is the smallest useful lease, from 1 to 10^6 units. A counter starts draining when a node's
	// share falls below it.
	MinLease uint32
}

// Bounds and defaults for Params. When a limit is nearly reached, requests must wait for a lost node's lease to
// expire, and also for an election if that node was the leader. With the defaults, the two together usually
// take less than a second.
const (
	DefaultLeaseMillis     = 200
	DefaultLongLeaseMillis = 2000
	MinLeaseMillis         = 10
	MaxLeaseMillis         = 60_000

	DefaultMinLease = 16
	MaxMinLease     = 1_000_000
)

// ID identifies a counter. IDs are never reused.
type ID struct {
	// Rule is the ID of the deployed limit.
	Rule uint64
	// Caller is zero for a limit-wide counter.
	Caller Digest
}

// Digest identifies a caller in the log, which never contains addresses or keys.
type Digest [16]byte

// Seed salts a rule's digests, so that they cannot be matched with another rule's.
type Seed [16]byte

// DigestOf returns the digest of a caller's identifying value. A value of up to 39 bytes needs only one SHA-256
// block.
func DigestOf(seed Seed, value []byte) Digest {
	var buf [128]byte
	sum := sha256.Sum256(append(append(buf[:0], seed[:]...), value...))
	return Digest(sum[:])
}

// compare orders digests as bytes.Compare does, but faster, because every lookup of a caller runs it about twenty times.
func (d Digest) compare(o Digest) int {
	a, b := binary.BigEndian.Uint64(d[:]), binary.BigEndian.Uint64(o[:])
	if a == b {
		a, b = binary.BigEndian.Uint64(d[8:]), binary.BigEndian.Uint64(o[8:])
	}
	return cmp.Compare(a, b)
}

// Rule is a deployed limit, as a node's ledger sees it.
type Rule struct {
	ID uint64
	Limit
	// Seed salts the callers' digests.
	Seed Seed
	// Revision changes whenever a deploy changes the values of a per-caller limit.
	Revision uint16
	// Overrides lists the callers with their own limits.
	Overrides Overrides
	// Info describes the limit-wide counter. It is zero for a per-caller limit.
	Info
}

// Info is a counter's state, as a node's ledger sees it.
type Info struct {
	ID ID
	// Phase, Window and Ends describe the current window. Window is its ID, or 0 if none was ever opened.
	Phase  Phase
	Window int64
	Ends   int64 // cluster time, ms
	// Max is the window's limit, and Added is the part of it that adjustments have added.
	Max, Added uint64
	// BulkRecalled is the entry that recalled the window's units from bulk leases, or 0; see BulkReport.Seen.
	BulkRecalled uint64
}

// Reading is a limit's state, for display.
type Reading struct {
	Limit
	// Used counts the units admitted or charged in the current window, as far as nodes have reported them. It
	// can exceed Max if Max was lowered.
	Used uint64
	// Lost is the part of Used that was leased to nodes that did not report in time, so it may never have been
	// spent.
	Lost uint64
	// Leased counts the units that nodes hold and may already have spent. Holders breaks it down by node.
	Leased  uint64
	Holders []Holding
	// Reserved is the part of Used that is not settled yet.
	Reserved uint64
	// Stranded is the part of Reserved that silent nodes hold.
	Stranded uint64
	// Abandoned counts the units that failed nodes still hold, which Lost leaves out; see WithAbandonedAsLost.
	Abandoned Abandoned
	// Pool counts the units that are neither used nor leased.
	Pool uint64
	// RejectedCost is the lowest cost that the window rejects until it ends or its limit is raised, or 0.
	RejectedCost uint32
	// WindowMax is the current window's limit, including adjustments. If regions share the limit, the Here
	// field is this region's current part of it, and Moves lists this region's net transfers to the others.
	WindowMax uint64
	Here      uint64
	Moves     []RegionMove
	// Override is set if the caller that was read has its own limit, which WindowMax and Pool then follow.
	Override Override
	// Adjusted is the part of WindowMax that administrators have added.
	Adjusted int64
	// Debt is how long a bucket takes to fill, in ns, at its current pace. For a bucket, WindowMax is the burst.
	Debt int64
	pace Pace
	// Phase is meaningless unless a window is open.
	Phase Phase
	// Window is the current window's ID, or zero.
	Window int64
	// WindowEnds is the current window's end in cluster time, or zero.
	WindowEnds int64
	// Callers is the number of callers with their own counter. Shared is set while callers share the overflow
	// counter. In a result of State.CallerViews, it is set if that caller is one of them.
	Callers int
	Shared  bool
}

// Abandoned counts the units that failed nodes hold in a window. It is zero before VersionRefunds.
type Abandoned struct {
	// Leased is a part of Reading.Leased, and Reserved is a part of Reading.Used.
	Leased, Reserved uint64
	// Silent is the part of Reserved that is also in Reading.Reserved, because its holders may return.
	Silent uint64
}

// Holding is the size of one node's lease.
type Holding struct {
	Node  string
	Units uint64
}

// ErrAwaitsRegions means that a request was not decided because this region has no units for it and another
// region is unreachable, slow or not ready. The local cluster is healthy, so the request must not fail open.
var ErrAwaitsRegions = errors.New("this region has no units left and is waiting for another region; see `tollgate regions`")

// Request describes a client request to the limits that decide it.
type Request struct {
	// Owner is the API's name, or empty if only the product's limits apply. Endpoint is the endpoint's ID, and
	// is set if the endpoint has limits too.
	Owner, Endpoint string
	// Product is the name of the consumer's product, if any. The API's and the product's limits are decided
	// together.
	Product string
	// API is the API's name, even if Owner is empty. The product's limits compare it with Limit.Except.
	API string
	// Stage selects the limits to apply.
	Stage Stage
	// OnlyStage is set if the request is not decided at the other stage too. A deploy reaches the ledger before it
	// reaches the proxy, so a limit that has just moved to the other stage is applied here, if that is possible.
	OnlyStage bool
	// Units is the request's cost under each limit that doesn't count requests, up to MaxUnits. Zero means 1.
	Units uint32
	// Reserve keeps an admitted request's units reserved until they are settled.
	Reserve bool
	// Provisional, together with Reserve, means that a later stage or a queue may still reject the request. Only then do
	// limits that count requests reserve their unit.
	Provisional bool
	// Refundable, together with Reserve, means that the response may make the request free, and that the client then sends
	// another one at once.
	Refundable bool
	// Statuses, if not empty, makes the request free unless its response has one of them. That applies to the limits that
	// count its cost, and to an allowance.
	Statuses Statuses
	// Dollars is set if the cost is in dollars, which keeps the leases that pay it small; see DollarLeaseParts.
	Dollars bool
	// Budget is set if the request also counts against its key's budget, which Caller identifies with ByKey.
	Budget bool
	// Waited is set once the request has waited for one of its limits. If the API has none by now, they were removed,
	// rather than not replicated yet.
	Waited bool
	// Receipt may be nil. Otherwise, if the request is admitted, Receipt is filled with the recorded windows in
	// which it was counted.
	Receipt *Receipt
	// Caller identifies the caller to per-caller limits. It is not used after the decision returns.
	Caller Caller
	// ProductCaller identifies the caller to the product's limits, under which the consumer has a different
	// name and a plan. It is nil without a Product.
	ProductCaller Caller
}

// Cost returns the request's cost, which is at least 1.
func (r *Request) Cost() uint32 { return max(r.Units, 1) }

// Scope is the scope of a limit, ordered from widest to narrowest.
type Scope uint8

const (
	NoScope Scope = iota
	ScopeProduct
	ScopeAPI
	ScopeEndpoint
)

// Widest returns the wider of two scopes, ignoring NoScope.
func (s Scope) Widest(other Scope) Scope {
	if s == NoScope || (other != NoScope && other < s) {
		return other
	}
	return s
}

// Stage is the point in the request pipeline at which a limit applies.
type Stage uint8

const (
	BeforeAuth Stage = iota
	AfterAuth
	// AtTarget comes just before a request is sent to a backend target. It applies only the spending caps of the
	// target that Request.Endpoint names (see TargetEndpoint), and admits the request if that target has none.
	AtTarget
)

// Caller identifies the caller of a request. Its methods must not block or allocate.
type Caller interface {
	// CallerBy returns the value that identifies the caller, such as an address or a header value, or nothing
	// if the request lacks it. The result is read-only and valid until the next call.
	CallerBy(By) []byte
	// CallerPlan returns the caller's plan, if any. It comes from the given claim in the verified JWT, or from
	// the consumer if claim is empty.
	CallerPlan(claim string) string
}

// Standing is what a client is told about one limit: how much is left, and for how long.
type Standing struct {
	Name  LimitName
	Scope Scope
	// Max is the limit of the caller's window.
	Max uint64
	// Remaining is a lower bound on the units left. It is 0 only if there really are none.
	Remaining uint64
	// ResetMillis is the time until more units may be available, either because the window ends or because this
	// node gets a new lease. It is 0 if no window is open.
	ResetMillis int64
	// Known is false if this node cannot tell how much remains.
	Known bool
	// Estimate is the limit minus the usage that this node knows of, with the end of the window. Other nodes' latest
	// requests may be missing from it.
	Estimate Estimate
}

// Estimate has the fields of Standing, except that Remaining is not a lower bound. It is still 0 only if no units are left.
type Estimate struct {
	Remaining   uint64
	ResetMillis int64
	Known       bool
}

// Receipt lists the recorded windows in which an admitted request was counted. If the gateway rejects the
// request later, the receipt is used to remove its units from the usage records. Unlike a Reservation, a
// Receipt takes no lock and needs no further action when the request is served. The zero Receipt is empty.
type Receipt struct {
	// Issuer is the ledger that added the items.
	Issuer Voider
	Items  []ReceiptItem
}

// ReceiptItem is one counter that counted the request.
type ReceiptItem struct {
	Counter ID
	// Window is the window's ID. It is 0 for a shadow limit, because nodes charge those without learning the
	// window.
	Window int64
	// Single is set if the counter was charged one unit instead of the request's cost.
	Single bool
	// Bulk is set if a bulk lease paid. Window then holds BulkUse.Ends instead of an ID.
	Bulk bool
}

// Units returns what a request's cost amounts to on the item's counter.
func (i ReceiptItem) Units(cost uint64) uint64 {
	if i.Single {
		return 1
	}
	return cost
}

// Voider corrects usage records. Its methods may be called concurrently, do not block, and do not keep items.
type Voider interface {
	Void(items []ReceiptItem, units uint64)
	Postpone(items []ReceiptItem, units uint64) (resume func())
}

// Postpone takes a queued request's units out of the usage records until resume is called, so that they aren't billed
// if the node crashes. The units must not be reserved, and none of the items may be an allowance. If units is 0, it
// applies only to the limits that count requests. Call resume before Void.
func (r *Receipt) Postpone(units uint64) (resume func()) {
	if len(r.Items) == 0 {
		return func() {}
	}
	return r.Issuer.Postpone(r.Items, units)
}

// Void removes the request's units from the usage records and empties the receipt. The units still count
// against the limits. If the request has a Reservation, settle it first and pass the settled units.
func (r *Receipt) Void(units uint64) {
	if len(r.Items) > 0 {
		r.Issuer.Void(r.Items, units)
	}
	r.Clear()
}

// ClearRefunded removes the items of a request whose Reservation was refunded, which already corrects their usage
// records. Unless the request was Provisional, that reservation doesn't cover the limits that count requests, so their
// items stay.
func (r *Receipt) ClearRefunded(provisional bool) {
	r.Items = slices.DeleteFunc(r.Items, func(item ReceiptItem) bool { return provisional || !item.Single })
}

// Clear empties the receipt and keeps its memory.
func (r *Receipt) Clear() { r.Items = r.Items[:0] }
