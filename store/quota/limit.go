package quota

import (
	"slices"
	"strconv"
	"strings"
)

// Limit limits the calls of a domain, or of one of its endpoints, in each window.
// Endpoint, ResetSeconds or Period, By, Shadow and InFlight together are its name: no two conditions
// of a domain agree in all of them.
type Limit struct {
	// Endpoint is the ID of the endpoint, such as "GET /x/**"; empty for a condition of the
	// whole domain.
	Endpoint string
	// Max is the number of units that a window admits, 1 to 10^12.
	Max uint64
	// ResetSeconds is the length of a window, 1 to 31,536,000 s; 0 if Period is set.
	ResetSeconds uint32
	// Period is set if windows follow the calendar.
	Period Period
	// By gives each caller a counter of its own. Empty: one counter for all calls.
	By By
	// Shadow makes the condition count without ever refusing a call.
	Shadow bool
	// Fixed makes windows begin at the multiples of ResetSeconds since 1970, and a refused
	// call use up the rest of its window, whatever it costs, unless the call reserves its
	// units. No call has a Fixed condition beside another one.
	Fixed bool
	// InFlight makes Max the number of calls that may run at the same time. There is no window then.
	// Package places counts these conditions. By version 6 of store.Rules.
	InFlight bool
	// Wait is how long a call may wait for a place, in ms. Only InFlight conditions have it.
	Wait uint32
	// Uncounted lets calls run without a place while the cluster cannot decide. Only InFlight
	// conditions have it.
	Uncounted bool

	// Meter makes the condition count without a maximum: Max is MeterMax. Windows have at least an hour. By
	// version 6 of store.Rules.
	Meter bool

	// Regions share the units of each calendar window. The list is sorted by name. Empty: the units
	// belong to this cluster alone. By version 6 of store.Rules.
	Regions []RegionShare
	// RejectAtEnd refuses a call without asking the other Regions for units first.
	RejectAtEnd bool

	// AfterAuth applies the condition after authentication.
	AfterAuth bool
	// Plans give callers with these plans another maximum. The list is sorted by name. Only
	// conditions by consumer or by claim can have plans.
	Plans []Plan
	// PlanClaim is the JWT claim that names the caller's plan. Empty: the consumer has the
	// plan.
	PlanClaim string
	// MaxCallers is the number of callers with a counter of their own, 1 to MaxMaxCallers;
	// 0 without By. Further callers share one counter.
	MaxCallers uint32
	// Alerts are rising percentages of the maximum, 1 to 100. A window causes an Event when
	// it reaches one. There are at most MaxAlerts.
	Alerts []uint8
}

// Bounds of conditions.
const (
	DefaultMaxCallers, MaxMaxCallers = 1_000_000, 10_000_000
	MaxAlerts                        = 8
	// MaxPlans is the largest number of plans of a condition.
	MaxPlans = 64
	// MaxRegions is the largest number of regions that share a condition.
	MaxRegions = 16
	MaxWeight  = 1000
	// MaxUnits is the most units that one call may take.
	MaxUnits = 1_000_000_000
	// MeterMax is the maximum of a Meter. Nobody reaches it.
	MeterMax = 1 << 60
)

// RegionShare is the part of the units with which a region begins each window: Weight of the sum of all
// weights.
type RegionShare struct {
	Name   string // 1 to 64 bytes
	Weight uint32 // 1 to MaxWeight
}

// Plan is the maximum for callers with one plan.
type Plan struct {
	Name string // 1 to 64 bytes
	Max  uint64 // as Condition.Max
}

// PlanLimit returns the maximum for a caller with that plan. It is Max if the condition does
// not know the plan.
func (c *Limit) PlanLimit(plan string) uint64 {
	if c.IsForOwn() { // the name of the plan is the maximum
		limitValue, err := strconv.ParseUint(plan, 10, 32)
		if err != nil {
			return c.Max
		}
		return max(limitValue, 1)
	}
	if i, ok := slices.BinarySearchFunc(c.Plans, plan, func(p Plan, name string) int { return strings.Compare(p.Name, name) }); ok {
		return c.Plans[i].Max
	}
	return c.Max
}

// IsForOwn reports whether the callers bring their maximum.
func (c *Limit) IsForOwn() bool { return c.Fixed && len(c.Plans) > 0 }

// Least returns the smallest maximum that a caller can have.
func (c *Limit) Least() uint64 {
	least := c.Max
	for _, p := range c.Plans {
		least = min(least, p.Max)
	}
	return least
}

// Most returns the greatest maximum that a caller can have.
func (c *Limit) Most() uint64 {
	most := c.Max
	for _, p := range c.Plans {
		most = max(most, p.Max)
	}
	return most
}

// The leader leases units for all nodes if a condition has fewer units than commonLeases of the
// smallest leases, and at least commonRate of them for each second of a window. Ordinary leases of
// such a condition would be too small. With a lower rate, the lease would mostly be unused.
const (
	commonLeases = 24
	commonRate   = 5
)

// IsCommon reports whether only the leader leases units of the condition, and spends them for the
// calls of all nodes. Clients of Fixed conditions give units back, which only the log can take. Each
// node accounts itself for the units of recorded windows.
func (c *Limit) IsCommon(p Params) bool {
	return !c.Fixed && !c.IsRecorded() && len(c.Regions) == 0 && c.Most() < commonLeases*uint64(p.MinLease) && c.Least() >= commonRate*uint64(c.Seconds())
}

// Seconds returns the nominal length of a window, in seconds.
func (c *Limit) Seconds() int64 {
	return int64(max(c.ResetSeconds, c.Period.Unit.Seconds()))
}

// IsPlain reports whether version First can express the condition: it counts all calls, in
// windows of seconds, before authentication, and has no other option.
func (c *Limit) IsPlain() bool {
	return c.Period == Period{} && c.By == ByAll && !c.Shadow && !c.Fixed && !c.InFlight && !c.Meter && len(c.Regions) == 0 && !c.RejectAtEnd && !c.AfterAuth && len(c.Plans) == 0 && c.PlanClaim == "" && c.MaxCallers == 0 && len(c.Alerts) == 0
}

// Equal reports whether all fields of two conditions are equal.
func (c Limit) Equal(o Limit) bool {
	return c.Name() == o.Name() && c.Max == o.Max && c.Fixed == o.Fixed && c.Wait == o.Wait && c.Uncounted == o.Uncounted && c.Meter == o.Meter && slices.Equal(c.Regions, o.Regions) && c.RejectAtEnd == o.RejectAtEnd && c.AfterAuth == o.AfterAuth && c.PlanClaim == o.PlanClaim &&
		c.MaxCallers == o.MaxCallers && slices.Equal(c.Plans, o.Plans) && slices.Equal(c.Alerts, o.Alerts)
}

// LimitName names a condition within its domain.
type LimitName struct {
	Endpoint     string
	ResetSeconds uint32
	Period       Period
	By           By
	Shadow       bool
	InFlight     bool
}

func (c *Limit) Name() LimitName {
	return LimitName{c.Endpoint, c.ResetSeconds, c.Period, c.By, c.Shadow, c.InFlight}
}

// Period is a calendar window. The zero Period means none.
type Period struct {
	Unit Unit
	// Zone is the name of a time zone in the IANA database, such as "Asia/Seoul": 1 to 64
	// bytes.
	Zone string
}

// Unit is the length of a calendar window.
type Unit uint8

// The units. Weeks begin on Monday. The log contains these numbers, so they must not
// change.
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

// ParseUnit is the inverse of Unit.String. ok is false if s names no unit.
func ParseUnit(s string) (u Unit, ok bool) {
	i := slices.Index(unitNames[:], s)
	return Unit(max(i, 0)), i > 0
}

// Seconds returns the nominal length of a unit, in seconds. A month counts as 30 days.
func (u Unit) Seconds() uint32 {
	return [...]uint32{0, 60, 3600, 86_400, 7 * 86_400, 30 * 86_400}[u]
}

// By tells how to identify the callers of a condition: "ip", "consumer", "header:NAME" or
// "label:NAME" with the name in lower case, or "claim:NAME" for a claim of the verified JWT.
type By string

const (
	// ByAll counts all calls together.
	ByAll      By = ""
	ByIP       By = "ip"
	ByConsumer By = "consumer"

	byHeader = "header:"
	byClaim  = "claim:"
	byLabel  = "label:"
)

// ByHeader identifies callers by the value of a header. The name must be in lower case.
func ByHeader(name string) By { return By(byHeader + name) }

// ByClaim identifies callers by a claim of the verified JWT.
func ByClaim(name string) By { return By(byClaim + name) }

// ByLabel identifies callers by a label of their consumer. The name must be in lower case. By
// version 6 of store.Rules.
func ByLabel(name string) By { return By(byLabel + name) }

// Stored returns b as conditions have it: names of headers and labels are in lower case.
func (b By) Stored() By {
	if name, ok := b.Header(); ok {
		return ByHeader(strings.ToLower(name))
	}
	if name, ok := b.Label(); ok {
		return ByLabel(strings.ToLower(name))
	}
	return b
}

// Header returns the name of the header that identifies callers. ok is false if something
// else does.
func (b By) Header() (name string, ok bool) { return strings.CutPrefix(string(b), byHeader) }

// Claim returns the name of the claim that identifies callers. ok is false if something
// else does.
func (b By) Claim() (name string, ok bool) { return strings.CutPrefix(string(b), byClaim) }

// Label returns the name of the label that identifies callers. ok is false if something else
// does.
func (b By) Label() (name string, ok bool) { return strings.CutPrefix(string(b), byLabel) }
