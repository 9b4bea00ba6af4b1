package quota

// Kind says how a limit counts. It is derived from the limit's fields, and is not stored.
type Kind uint8

// The kinds of limit. All but KindConcurrency keep their count in the window type, even if they have no windows.
const (
	// KindWindow admits up to Max units in each window. It is the kind of ordinary rate limits and quotas.
	KindWindow Kind = iota
	// KindFixed is a window that is aligned to the Unix epoch, and counts another gateway's requests.
	KindFixed
	// KindBucket is a token bucket; see bucket.go.
	KindBucket
	// KindMeter counts usage without limiting it.
	KindMeter
	// KindAllowance is a window that lets the balance pay for the requests that it would reject.
	KindAllowance
	// KindBalance charges the consumers' prepaid accounts; see balance.go.
	KindBalance
	// KindCap limits what an API sends to one backend target; see cap.go.
	KindCap
	// KindConcurrency limits simultaneous requests. Package slots enforces it.
	KindConcurrency
	// KindBudget holds the totals of API keys; see budget.go.
	KindBudget
)

// Kind returns the limit's kind.
func (l *Limit) Kind() Kind {
	switch {
	case l.InFlight:
		return KindConcurrency
	case l.Fixed:
		return KindFixed
	case l.Burst > 0:
		return KindBucket
	case l.Prepaid:
		return KindBalance
	case l.ThenPrepaid:
		return KindAllowance
	case l.Meter:
		return KindMeter
	case l.IsCap():
		return KindCap
	case l.IsBudget():
		return KindBudget
	}
	return KindWindow
}

// Traits lists what a kind of limit allows. A particular limit may still be too small or too short to use it.
type Traits struct {
	Name string
	// Leases lets each node lease a part of the units, CommonLeases lets the leader lease them on behalf of all nodes,
	// and BulkLeases lets a node lease a few units for every caller. The log decides whatever is not leased.
	Leases, CommonLeases, BulkLeases bool
	// Records makes long windows produce usage records.
	Records bool
	// RemembersRejection makes a window that has rejected a cost keep rejecting it, whatever comes back (guarantee 3).
	RemembersRejection bool
	// NodesReject lets a node repeat such a rejection without asking the log.
	NodesReject bool
	// Overrides lets a caller have its own limit.
	Overrides bool
	// Money makes requests that are never served free, and lists what failed nodes had reserved as lost.
	Money bool
}

var traits = [...]Traits{
	KindWindow: {
		Name:               "window",
		Leases:             true,
		CommonLeases:       true,
		BulkLeases:         true,
		Records:            true,
		RemembersRejection: true,
		NodesReject:        true,
		Overrides:          true,
	},
	// Its clients return units, which only the log can accept, and another gateway serves its requests.
	KindFixed: {Name: "fixed window", Leases: true, RemembersRejection: true, NodesReject: true},
	// A bucket cannot be split between nodes. Its rejections last only until the next request is due.
	KindBucket: {Name: "bucket", CommonLeases: true, BulkLeases: true, Overrides: true},
	KindMeter:  {Name: "meter", Leases: true, BulkLeases: true, Records: true},
	// Every unit that it loses costs the customer money, and only the log can choose between it and the balance.
	KindAllowance: {
		Name:               "allowance",
		Leases:             true,
		Records:            true,
		RemembersRejection: true,
		Overrides:          true,
		Money:              true,
	},
	// A top-up must apply to the next request on every node.
	KindBalance: {Name: "balance", Records: true, Money: true},
	// A failed node must lose nothing but its reservations, and the customer's own limits have recorded the request.
	KindCap:         {Name: "cap"},
	KindConcurrency: {Name: "concurrency limit"},
	// A leased unit that is lost would never renew.
	KindBudget: {Name: "budget", Money: true},
}

// Traits returns what the kind allows.
func (k Kind) Traits() Traits { return traits[k] }

func (k Kind) String() string { return traits[k].Name }

func (c *counter) kind() Kind { return c.rule.limit.Kind() }
