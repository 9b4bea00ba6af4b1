package quota

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Limit caps the requests to an API or one of its endpoints in each window. Within an API, a limit is
// identified by its LimitName. Its fields determine its Kind.
type Limit struct {
	// Endpoint is an endpoint ID such as "GET /x/**". It is empty if the limit covers the whole API, and a
	// TargetEndpoint if the limit is a spending cap.
	Endpoint string
	// Max is the number of units per window, from 1 to 10^12.
	Max uint64
	// ResetSeconds is the window length, from 1 to 31,536,000, or 0 if Period is set.
	ResetSeconds uint32
	// Burst, if not 0, makes the limit a token bucket of that size, which refills by Max units per ResetSeconds. It
	// needs feature level 7.
	Burst uint32
	// Period is set for calendar windows.
	Period Period
	// By gives each caller a separate counter. If it is empty, all requests count together.
	By By
	// Shadow makes the limit count requests without ever rejecting one.
	Shadow bool
	// Fixed aligns windows to multiples of ResetSeconds since the Unix epoch. A rejected request then uses up
	// the window's remaining units, whatever its cost, unless it was only reserving units. A Fixed limit is
	// always the only limit on a request.
	Fixed bool
	// InFlight makes this a concurrency limit: Max is the number of simultaneous requests, and there is no
	// window. Package slots enforces such limits. InFlight needs feature level 6.
	InFlight bool
	// Wait is how long a request may wait for a slot or for units, in ms. Without InFlight, it is at most MaxWaitMillis and
	// needs feature level 8, and a request that the limit rejects counts against no other limit.
	Wait uint32
	// Uncounted lets requests run without a slot while the cluster is unavailable. It applies only with
	// InFlight.
	Uncounted bool

	// Meter counts usage without limiting it, in windows of at least an hour. Max is then MeterMax. It needs
	// feature level 6.
	Meter bool

	// Regions lists the regions that share each calendar window, sorted by name. If it is empty, this cluster
	// has all the units. It needs feature level 6.
	Regions []RegionShare
	// RejectAtEnd rejects requests without first asking other regions for units.
	RejectAtEnd bool

	// AdmittedOnly exempts the limit from counting requests that another limit rejects. It needs feature level 7.
	AdmittedOnly bool
	// CountsRequests charges one unit per request, whatever the request costs. It needs feature level 7.
	CountsRequests bool
	// Statuses, if not empty, makes the limit count only the requests whose response has one of them. It needs feature
	// level 8.
	Statuses Statuses

	// Prepaid makes a product's meter charge each request to the consumer's balance; see BalanceLimit. An Event is
	// emitted when a balance falls below LowBalance. Both need feature level 7.
	Prepaid    bool
	LowBalance uint64
	// ThenPrepaid makes the limit an allowance: the balance pays only for the requests that this limit would reject
	// until its window ends. It needs feature level 7.
	ThenPrepaid bool

	// Except lists the APIs whose requests a product's limit ignores, in the order of CompareAPIs. A * matches zero
	// or more characters. It needs feature level 7.
	Except []string

	// AfterAuth applies the limit after authentication.
	AfterAuth bool
	// Plans override Max for some callers, and are sorted by name. Only limits by consumer, by key or by claim can
	// have them.
	Plans []Plan
	// PlanClaim is the JWT claim that names the caller's plan. If it is empty, the consumer's plan applies.
	PlanClaim string
	// MaxCallers is how many callers get their own counter, from 1 to MaxMaxCallers. It is 0 if By is empty.
	// Any further callers share an overflow counter. See State.maxCallers for consumers and keys.
	MaxCallers uint32
	// Alerts lists up to MaxAlerts percentages of the limit, from 1 to 100 in ascending order. A window emits
	// an Event when it reaches one.
	Alerts []uint8
}

// Bounds on the fields of a Limit.
const (
	DefaultMaxCallers = 1_000_000
	MaxMaxCallers     = 10_000_000
	MaxAlerts         = 8
	MaxPlans          = 64
	MaxRegions        = 16
	MaxWeight         = 1000
	MaxExcept         = 50_000
	// MaxUnits is the highest cost of one request.
	MaxUnits = 1_000_000_000
	// MeterMax is a meter's limit, which is too high to be reached.
	MeterMax = 1 << 60
	// Unlimited is the Max of a plan or an override without a limit. A bucket has MaxBurst as its Max and Burst instead.
	Unlimited = 1<<valueBits - 1
	// MaxWaitMillis is the longest that a request may wait for units.
	MaxWaitMillis = 60_000
)

// RegionShare is a region's share of each window's units. The region gets the fraction Weight / (sum of all
// weights).
type RegionShare struct {
	Name   string // 1 to 64 bytes
	Weight uint32 // 1 to MaxWeight
}

// Plan is the limit for callers on one plan.
type Plan struct {
	Name string // 1 to 64 bytes
	Max  uint64 // same range as Limit.Max
	// Burst replaces Limit.Burst unless it is 0.
	Burst uint32
}

// CompareAPIs sorts patterns before names, so that Excepts can try the former and search the latter.
func CompareAPIs(a, b string) int {
	return cmp.Or(cmp.Compare(bit(!isPattern(a)), bit(!isPattern(b))), strings.Compare(a, b))
}

func isPattern(api string) bool { return strings.Contains(api, "*") }

// Excepts reports whether the limit ignores requests to an API.
func (l *Limit) Excepts(api string) bool {
	names := l.Except
	for ; len(names) > 0 && isPattern(names[0]); names = names[1:] {
		if ok, _ := path.Match(names[0], api); ok { // no other character of a name is special to Match
			return true
		}
	}
	_, ok := slices.BinarySearch(names, api)
	return ok
}

// PlanLimit returns the limit for a caller on that plan, or Max if the plan is unknown.
func (l *Limit) PlanLimit(plan string) uint64 {
	if l.TakesMaxFromRequest() { // the plan's name is the limit
		limitValue, err := strconv.ParseUint(plan, 10, 32)
		if err != nil {
			return l.Max
		}
		return max(limitValue, 1)
	}

	byName := func(p Plan, name string) int { return strings.Compare(p.Name, name) }
	if i, ok := slices.BinarySearchFunc(l.Plans, plan, byName); ok {
		return l.Plans[i].Max
	}
	return l.Max
}

// IsUnlimited reports whether a value of Max stands for no limit. That includes an unlimited window that was adjusted.
func (l *Limit) IsUnlimited(value uint64) bool {
	return (value >= Unlimited && !l.Meter) || (l.IsBucket() && value == MaxBurst)
}

// TakesMaxFromRequest reports whether each request supplies its own limit.
func (l *Limit) TakesMaxFromRequest() bool { return l.Fixed && len(l.Plans) > 0 }

// LowestMax returns the lowest limit that any caller can have.
func (l *Limit) LowestMax() uint64 {
	lowest := l.Max
	for _, p := range l.Plans {
		lowest = min(lowest, p.Max)
	}
	return lowest
}

// HighestMax returns the highest limit that any caller can have.
func (l *Limit) HighestMax() uint64 {
	highest := l.Max
	for _, p := range l.Plans {
		highest = max(highest, p.Max)
	}
	return highest
}

// A limit gets a common lease if it is both small and fast. Small means that it has fewer units than
// commonLeases times the minimum lease, so ordinary leases would be too small. Fast means that it allows at
// least commonRate units per second; at lower rates, the lease would mostly go unused.
const (
	commonLeases = 24
	commonRate   = 5
)

// IsCommon reports whether the leader leases the limit's units on behalf of all nodes. Limits that produce usage
// records are excluded, since each node must account for its own units.
func (l *Limit) IsCommon(p Params) bool {
	if kind := l.Kind().Traits(); !kind.CommonLeases || !kind.Leases { // there is no choice
		return kind.CommonLeases
	}
	if l.IsRecorded() || len(l.Regions) > 0 {
		return false
	}

	isSmall := l.HighestMax() < commonLeases*uint64(p.MinLease)
	return isSmall && l.LowestMax() >= commonRate*uint64(l.Seconds())
}

// Seconds returns the nominal window length.
func (l *Limit) Seconds() int64 {
	return int64(max(l.ResetSeconds, l.Period.Unit.Seconds()))
}

// IsPlain reports whether the limit is supported at feature level 1. Such a limit counts all requests before
// authentication, in windows of ResetSeconds, and has no other option.
func (l *Limit) IsPlain() bool {
	plainWindow := l.Period == Period{} && l.Burst == 0 && !l.Fixed && !l.InFlight && !l.Meter
	noCallers := l.By == ByAll && !l.AfterAuth && len(l.Plans) == 0 && l.PlanClaim == "" && l.MaxCallers == 0
	noRegions := len(l.Regions) == 0 && !l.RejectAtEnd
	noBalance := !l.Prepaid && l.LowBalance == 0 && !l.ThenPrepaid
	countsAll := !l.AdmittedOnly && !l.CountsRequests && len(l.Except) == 0 && len(l.Statuses) == 0
	onlyRejects := !l.Shadow && !l.Uncounted && l.Wait == 0 && len(l.Alerts) == 0
	return plainWindow && noCallers && noRegions && noBalance && countsAll && onlyRejects
}

// Equal reports whether two limits are identical.
func (l Limit) Equal(o Limit) bool {
	return l.Name() == o.Name() &&
		l.Max == o.Max &&
		l.Burst == o.Burst &&
		l.Fixed == o.Fixed &&
		l.Wait == o.Wait &&
		l.Uncounted == o.Uncounted &&
		l.Meter == o.Meter &&
		slices.Equal(l.Regions, o.Regions) &&
		l.RejectAtEnd == o.RejectAtEnd &&
		l.AdmittedOnly == o.AdmittedOnly &&
		l.CountsRequests == o.CountsRequests &&
		slices.Equal(l.Statuses, o.Statuses) &&
		l.LowBalance == o.LowBalance &&
		l.ThenPrepaid == o.ThenPrepaid &&
		slices.Equal(l.Except, o.Except) &&
		l.AfterAuth == o.AfterAuth &&
		slices.Equal(l.Plans, o.Plans) &&
		l.PlanClaim == o.PlanClaim &&
		l.MaxCallers == o.MaxCallers &&
		slices.Equal(l.Alerts, o.Alerts)
}

// LimitName identifies a limit within its API.
type LimitName struct {
	Endpoint     string
	ResetSeconds uint32
	Period       Period
	By           By
	Shadow       bool
	InFlight     bool
	Bucket       bool
	Prepaid      bool
}

func (l *Limit) Name() LimitName {
	return LimitName{
		Endpoint:     l.Endpoint,
		ResetSeconds: l.ResetSeconds,
		Period:       l.Period,
		By:           l.By,
		Shadow:       l.Shadow,
		InFlight:     l.InFlight,
		Bucket:       l.IsBucket(),
		Prepaid:      l.Prepaid,
	}
}

// Period describes calendar windows. The zero value means that windows do not follow the calendar.
type Period struct {
	Unit Unit
	// Zone is an IANA time zone such as "Asia/Seoul", 1 to 64 bytes long.
	Zone string
}

// Unit is the length of a calendar window.
type Unit uint8

// Weeks begin on Monday. These values are stored in the log and must not change.
const (
	NoUnit Unit = iota
	Minute
	Hour
	Day
	Week
	Month
)

var unitNames = [...]string{"", "minute", "hour", "day", "week", "month"}

func (u Unit) String() string { return unitNames[u] }

// ParseUnit is the inverse of Unit.String.
func ParseUnit(s string) (u Unit, ok bool) {
	i := slices.Index(unitNames[:], s)
	return Unit(max(i, 0)), i > 0
}

// Seconds returns the unit's nominal length. A month counts as 30 days.
func (u Unit) Seconds() uint32 {
	return [...]uint32{0, 60, 3600, 86_400, 7 * 86_400, 30 * 86_400}[u]
}

// By says what identifies a caller. It is "ip", "consumer", "key", "header:NAME", "label:NAME", or "claim:NAME" for a
// claim in the verified JWT. Header and label names are in lower case.
type By string

const (
	// ByAll counts all requests together.
	ByAll      By = ""
	ByIP       By = "ip"
	ByConsumer By = "consumer"
	// ByKey counts each API key, together with the keys that have replaced it. It needs feature level 8.
	ByKey By = "key"

	byHeader = "header:"
	byClaim  = "claim:"
	byLabel  = "label:"
)

// ByHeader identifies callers by a header. The name must be in lower case.
func ByHeader(name string) By { return By(byHeader + name) }

// ByClaim identifies callers by a claim in the verified JWT.
func ByClaim(name string) By { return By(byClaim + name) }

// ByLabel identifies callers by a consumer label. The name must be in lower case. It needs feature level 6.
func ByLabel(name string) By { return By(byLabel + name) }

// NeedsAuth reports whether callers are known only after authentication.
func (b By) NeedsAuth() bool {
	_, isClaim := b.Claim()
	_, isLabel := b.Label()
	return isClaim || isLabel || b == ByConsumer || b == ByKey
}

// Stored returns the canonical form of b, in which header and label names are in lower case.
func (b By) Stored() By {
	if name, ok := b.Header(); ok {
		return ByHeader(strings.ToLower(name))
	}
	if name, ok := b.Label(); ok {
		return ByLabel(strings.ToLower(name))
	}
	return b
}

// Header returns the header name if b identifies callers by a header.
func (b By) Header() (name string, ok bool) { return strings.CutPrefix(string(b), byHeader) }

// Claim returns the claim name if b identifies callers by a claim.
func (b By) Claim() (name string, ok bool) { return strings.CutPrefix(string(b), byClaim) }

// Label returns the label name if b identifies callers by a label.
func (b By) Label() (name string, ok bool) { return strings.CutPrefix(string(b), byLabel) }
